/* SPDX-License-Identifier: MIT */
/*
 * One event loop: epoll, timers, work for later. A loop belongs to one thread; only lb_loop_post(),
 * lb_loop_call() and lb_loop_stop() may be called from others.
 *
 * An iteration costs one wait of epoll and one look at the clock, whatever happens in it. Only
 * lb_loop_new() and lb_loop_post() allocate.
 *
 * Invariants
 *  I1  An iteration is: wait -> events -> due timers -> "again" tasks queued before this iteration
 *      -> deferred calls. Nothing queued in an iteration can keep that same iteration from ending.
 *  I2  After lb_watch_remove(w) returns, w's callback is not called again, also not for an event
 *      that was already fetched in this iteration; neither when w was added anew in the meantime.
 *      The memory of w must stay valid until the deferred calls of the iteration run (free it in
 *      one: lb_loop_defer).
 *  I3  Timers never fire early, counted from the time of the iteration that started them
 *      (lb_loop_now_ns). They fire at most two ticks late (1 ms each: the due time and the wait are
 *      both rounded up), plus the length of an iteration.
 */
#ifndef LB_LOOP_LOOP_H
#define LB_LOOP_LOOP_H

#include <stdbool.h>
#include <stdint.h>
#include <sys/epoll.h>

#include "base/list.h"
#include "loop/completion.h"

#define LB_LOOP_NAP_NS 50000

struct lb_loop;
struct lb_watch;
struct lb_timer;
struct lb_task;

typedef void (*lb_watch_fn)(struct lb_watch *w, uint32_t events);
typedef void (*lb_timer_fn)(struct lb_timer *t);
typedef void (*lb_task_fn)(struct lb_task *t);

/*
 * A watched descriptor, embedded in the struct of its owner. All zero with fd -1 is valid and means
 * "not watched".
 */
struct lb_watch {
	lb_watch_fn fn; /* NULL while not registered: the stale-event mark of I2 */
	int fd;         /* not owned */
	uint32_t events;
	uint64_t iteration; /* in which it was added; events fetched earlier are not for it */
};

/*
 * A timer, embedded in the struct of its owner. Call lb_timer_init() once, when the owner is made:
 * a second call on an armed timer corrupts the loop's other timers.
 */
struct lb_timer {
	struct lb_list node;
	lb_timer_fn fn;
	uint64_t due_ms; /* lb_clock_ms() scale */
	bool armed;      /* false again when <fn> is called */
};

/* A task, embedded in the struct of its owner. All zero is valid and means "not queued". */
struct lb_task {
	struct lb_list node;
	lb_task_fn fn;
	bool queued; /* false again when <fn> is called */
};

/* 0 or -errno with *ret untouched. */
int lb_loop_new(struct lb_loop **ret);
/*
 * Runs the tasks that are still deferred, so that nothing leaks, and drops posts that have not run.
 * Timers that are still armed must still exist. Called in the loop's thread, but not within an
 * iteration. NULL is fine.
 */
void lb_loop_free(struct lb_loop *loop);

/*
 * Runs iterations until lb_loop_stop(). If that was called before, one iteration runs. Posts that a
 * thread made before its lb_loop_stop() have run when this returns. 0, or -errno when epoll itself
 * fails.
 */
int lb_loop_run(struct lb_loop *loop);
/*
 * Makes lb_loop_run() return after the current iteration. Any thread may call it, also in a signal
 * handler and more than once.
 */
void lb_loop_stop(struct lb_loop *loop);

/*
 * The time of this iteration in milliseconds and nanoseconds, monotonic, taken after its wait.
 * Outside lb_loop_run(), the clock's current time.
 */
uint64_t lb_loop_now_ms(const struct lb_loop *loop);
uint64_t lb_loop_now_ns(const struct lb_loop *loop);
/*
 * What happened before this time has been reported to its watch when the timers fire. That does not
 * hold up to lb_loop_now_ns(), because the thread may have been held up after its wait.
 */
uint64_t lb_loop_seen_ns(const struct lb_loop *loop);
/*
 * Returns a time that tells apart what begins in one iteration: each of up to 20,000 calls gets a
 * later one. It is at most 20 microseconds before lb_loop_now_ns(), and never after it.
 */
uint64_t lb_loop_stamp_ns(struct lb_loop *loop);
/*
 * Approximate number of callbacks in this iteration: its events, and as many tasks as the iteration
 * before had. For callbacks that can do more or less work at once. Only the loop's thread calls
 * this.
 */
uint32_t lb_loop_load(const struct lb_loop *loop);

/* <events>: EPOLL*. 0 or -errno (w stays unregistered); -EEXIST when it is registered already. */
int lb_watch_add(struct lb_loop *loop, struct lb_watch *w, int fd, uint32_t events, lb_watch_fn fn);
/*
 * Changes the events that <w> waits for. 0 or -errno. An event that is not in <events> any more is
 * not reported, even if it was already fetched in this iteration; EPOLLERR and EPOLLHUP always are.
 * With EPOLLET, setting the same events again reports the current state again.
 */
int lb_watch_modify(struct lb_loop *loop, struct lb_watch *w, uint32_t events);
/*
 * Stops callbacks (I2). Call this before the descriptor is closed. Forgets the descriptor (w->fd =
 * -1). Harmless on a watch that is not registered.
 */
void lb_watch_remove(struct lb_loop *loop, struct lb_watch *w);

void lb_timer_init(struct lb_timer *t, lb_timer_fn fn);
/*
 * Arms the timer, or arms it again. The delay counts from the time of this iteration. 0 fires in
 * the next iteration, which will not sleep; delays beyond 4 hours are re-armed internally; no delay
 * is too long. Timers that are due in the same iteration fire in the order of their due times.
 */
void lb_timer_start(struct lb_loop *loop, struct lb_timer *t, uint64_t delay_ms);
/* Stops the timer, also when it is due in this iteration. Harmless on a timer that is not armed. */
void lb_timer_stop(struct lb_loop *loop, struct lb_timer *t);

/*
 * Runs <t> once in the next iteration, which will not sleep. Does nothing when <t> is queued
 * already.
 */
void lb_loop_again(struct lb_loop *loop, struct lb_task *t, lb_task_fn fn);
/*
 * Like lb_loop_again(), for delays that are too short for a timer: the next iteration sleeps for
 * LB_LOOP_NAP_NS at most, and less when an event comes. The kernel may add the timer slack of 50 us
 * (prctl(2)). Where epoll_pwait2(2) is refused, the iteration sleeps for up to 1 ms.
 */
void lb_loop_soon(struct lb_loop *loop, struct lb_task *t, lb_task_fn fn);
/* Takes <t> out of its queue, also when it was deferred. Harmless on a task that is not queued. */
void lb_loop_again_cancel(struct lb_loop *loop, struct lb_task *t);
/*
 * Runs <t> at the end of this iteration: the place to free memory that events of this iteration may
 * still point to. When a deferred task calls this, <t> runs at the end of the next iteration, which
 * will not sleep. A task that was queued with lb_loop_again() or lb_loop_soon() leaves that queue.
 */
void lb_loop_defer(struct lb_loop *loop, struct lb_task *t, lb_task_fn fn);

/*
 * Runs fn(arg) soon in the loop's thread. Any thread may call this; posts of one thread keep their
 * order. 0 or -ENOMEM. No thread may call it any more when lb_loop_free() is called.
 */
int lb_loop_post(struct lb_loop *loop, void (*fn)(void *arg), void *arg);

/*
 * Runs fn(arg) in the loop's thread, and returns when fn has returned. It needs no memory and
 * cannot fail. The loop must be running in another thread, and none of its callbacks may wait for
 * the caller. So the caller must not hold a lock that a callback takes.
 */
void lb_loop_call(struct lb_loop *loop, void (*fn)(void *arg), void *arg);

/* A function that another thread is to run; members belong to loop.c. */
struct lb_loop_post {
	struct lb_loop_post *next;
	void (*fn)(void *arg);
	void *arg;
	struct lb_completion *done; /* the caller waits for it and owns the memory; NULL: free it */
};
struct lb_loop_call {
	struct lb_loop_post post;
	struct lb_completion done;
};
/*
 * lb_loop_call() in two halves, so that several loops can work at the same time. <call> is the
 * caller's memory, and in use until lb_loop_call_wait() has returned.
 */
void lb_loop_call_begin(struct lb_loop *loop, struct lb_loop_call *call, void (*fn)(void *arg),
			void *arg);
void lb_loop_call_wait(struct lb_loop_call *call);

#endif
