/* SPDX-License-Identifier: MIT */
/*
 * See watchdog.h. The workers are checked four times in the service manager's interval, and each
 * time are asked to answer before the next check. So a worker that was asked late, or is long in
 * one iteration, has three more chances. The main thread must never wait for a worker here.
 */
#include "daemon/watchdog.h"

#include "base/clock.h"
#include "base/log.h"
#include "base/notify.h"
#include "base/progress.h"
#include "service/service.h"

#define LOOKS 4

void lb_watchdog_init(struct lb_watchdog *w)
{
	uint64_t ms = lb_notify_watchdog_us() / 1000 / LOOKS;

	/* poll(2) takes its timeout as an int of milliseconds. */
	if (ms > 3600 * 1000)
		ms = 3600 * 1000;
	*w = (struct lb_watchdog){.every_ms = ms};
}

static void watchdog_on_progress(void *arg)
{
	struct lb_watchdog *w = arg;

	(void)lb_watchdog_look(w, w->service, lb_clock_ms());
}

int lb_watchdog_look(struct lb_watchdog *w, struct lb_service *s, uint64_t now_ms)
{
	if (!w->every_ms)
		return -1;
	w->service = s;
	lb_progress_listen(watchdog_on_progress, w);
	if (now_ms < w->due_ms)
		return (int)(w->due_ms - now_ms);
	w->due_ms = now_ms + w->every_ms;
	/*
	 * Another thread may have asked the workers just now. So an answer may be missing for a
	 * short time.
	 */
	if (lb_service_silent_ms(s) < w->every_ms / 2) {
		w->silent = false;
		(void)lb_notify("WATCHDOG=1");
	} else if (!w->silent) {
		w->silent = true;
		lb_warn("watchdog: a worker has not responded for %llu ms",
			(unsigned long long)w->every_ms);
	}
	return (int)w->every_ms;
}
