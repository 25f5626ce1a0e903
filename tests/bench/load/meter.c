/* SPDX-License-Identifier: MIT */
/*
 * Measures the time that interrupts take on one core, which most kernels only sample.
 *
 * The meter reads the clock in a loop, at idle priority. The kernel charges an interrupt to the
 * task that it interrupts. So the meter's CPU time, less the time that it has really spun, is the
 * time of interrupts. On SIGUSR1 it prints both sums, in seconds.
 */
#include <err.h>
#include <math.h>
#include <sched.h>
#include <signal.h>
#include <stdio.h>

#include "load.h"

#define STEP_MAX_S      4e-7 /* a longer step of the clock was interrupted */
#define INTERRUPT_MAX_S 5e-4 /* a longer interruption is the hypervisor's */

static volatile sig_atomic_t asked;

static void meter_on_signal(int number)
{
	asked = 1;
}

int meter_main(char **words)
{
	double spun = 0, interrupts = 0, not_spun = 0, before = now();

	if (sched_setscheduler(0, SCHED_IDLE, &(struct sched_param){0}))
		err(1, "SCHED_IDLE");
	signal(SIGUSR1, meter_on_signal);
	puts("{}");
	for (;;) {
		double after = now();

		if (after - before < STEP_MAX_S) {
			spun += after - before;
		} else {
			double lost = seconds_of(CLOCK_THREAD_CPUTIME_ID) - spun - not_spun;

			if (fabs(lost) < INTERRUPT_MAX_S)
				interrupts += lost;
			not_spun += lost;
			after = now();
		}
		before = after;
		if (asked) {
			asked = 0;
			printf("{\"interrupts\": %f, \"spun\": %f}\n", interrupts, spun);
		}
	}
}
