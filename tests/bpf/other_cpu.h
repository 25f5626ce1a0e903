/* SPDX-License-Identifier: MIT */
/* Runs two functions at the same moment, one of them on another CPU. */
#ifndef TESTS_BPF_OTHER_CPU_H
#define TESTS_BPF_OTHER_CPU_H

#include <pthread.h>
#include <sched.h>
#include <semaphore.h>
#include <stdbool.h>
#include <stdint.h>

#include "base/clock.h"

/* The time for all races: a start, and a share for each that an idle machine never uses up. */
#define OTHER_CPU_START_NS 3000000000ull
#define OTHER_CPU_SHARE_NS 250000ull

struct cpu_job {
	void (*run)(void *arg);
	void *arg;
	uint32_t delay; /* turns of an empty loop before it begins */
};

static struct {
	bool exists;
	sem_t wanted, done;
	uint32_t arrived; /* atomic: counts both threads at each meeting */
	struct cpu_job job;
	uint64_t races, meetings, spent_ns;
} other_cpu;

/* Waking a thread takes far longer than a program runs. So both wait here until both are awake. */
static inline void other_cpu_meet(const struct cpu_job *job)
{
	uint32_t both = (__atomic_add_fetch(&other_cpu.arrived, 1, __ATOMIC_SEQ_CST) + 1) & ~1u;

	while (__atomic_load_n(&other_cpu.arrived, __ATOMIC_SEQ_CST) < both)
		;
	for (volatile uint32_t i = 0; i < job->delay; i++)
		;
	job->run(job->arg);
}

static inline void *other_cpu_serve(void *arg)
{
	while (!sem_wait(&other_cpu.wanted)) {
		other_cpu_meet(&other_cpu.job);
		sem_post(&other_cpu.done);
	}
	return NULL;
}

/* Starts a thread on those of <allowed> that the caller is not on. False: there is no such CPU. */
static inline bool other_cpu_start(cpu_set_t allowed)
{
	pthread_attr_t attr;
	pthread_t thread;

	CPU_CLR(sched_getcpu(), &allowed);
	other_cpu.exists = CPU_COUNT(&allowed) && !sem_init(&other_cpu.wanted, 0, 0) &&
			   !sem_init(&other_cpu.done, 0, 0) && !pthread_attr_init(&attr) &&
			   !pthread_attr_setaffinity_np(&attr, sizeof(allowed), &allowed) &&
			   !pthread_create(&thread, &attr, other_cpu_serve, NULL) &&
			   !pthread_attr_destroy(&attr) && !pthread_detach(thread);
	return other_cpu.exists;
}

/*
 * With one CPU they run one after the other. So do some of them on a busy machine, where each
 * meeting waits milliseconds for the scheduler.
 */
static inline void other_cpu_race(const struct cpu_job *here, const struct cpu_job *there)
{
	uint64_t allowed_ns = OTHER_CPU_START_NS + ++other_cpu.races * OTHER_CPU_SHARE_NS;
	uint64_t began_ns = lb_clock_ns();

	if (!other_cpu.exists || other_cpu.spent_ns > allowed_ns) {
		here->run(here->arg);
		there->run(there->arg);
		return;
	}
	other_cpu.job = *there;
	sem_post(&other_cpu.wanted);
	other_cpu_meet(here);
	sem_wait(&other_cpu.done);
	other_cpu.spent_ns += lb_clock_ns() - began_ns;
	other_cpu.meetings++;
}

#endif
