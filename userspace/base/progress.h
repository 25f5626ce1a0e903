/* SPDX-License-Identifier: MIT */
/*
 * Lets long work, such as reading thousands of files, show that it does not hang. Each thread has
 * its own listener, or none.
 */
#ifndef LB_BASE_PROGRESS_H
#define LB_BASE_PROGRESS_H

/* From now on, lb_progress() in this thread calls <fn>; NULL: nothing. */
void lb_progress_listen(void (*fn)(void *arg), void *arg);
/* To be called after each piece of the work. It is cheap, and takes no lock of the service. */
void lb_progress(void);

#endif
