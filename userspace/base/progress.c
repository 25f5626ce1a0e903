/* SPDX-License-Identifier: MIT */
/* See progress.h. */
#include "base/progress.h"

static __thread void (*listener)(void *arg);
static __thread void *listener_arg;

void lb_progress_listen(void (*fn)(void *arg), void *arg)
{
	listener = fn;
	listener_arg = arg;
}

void lb_progress(void)
{
	if (listener)
		listener(listener_arg);
}
