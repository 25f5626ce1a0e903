/* SPDX-License-Identifier: MIT */
/*
 * See loop.h. Decides the order of things in an iteration (I1). An iteration must never allocate,
 * read the clock twice, or make a system call besides the wait by itself.
 */
#include "loop/loop.h"

#include <errno.h>
#include <limits.h>
#include <stdatomic.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <sys/param.h>
#include <time.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "loop/wheel.h"

#define EVENTS_MAX 256
#define NS_PER_MS  1000000ull
#define STAMPS     20000 /* per iteration; a busy one accepts 64 clients for each event */

struct lb_loop {
	int epoll_fd;
	int wake_fd; /* eventfd that wakes the loop for posts and stop */
	bool running;
	uint64_t iteration; /* number of the current or last iteration */
	uint32_t load;      /* events of this iteration and tasks of the one before */
	uint32_t ran;       /* tasks of this iteration */
	uint64_t now_ns;
	uint64_t seen_ns;
	uint64_t stamp_ns;             /* the last result of lb_loop_stamp_ns() */
	struct lb_list again;          /* tasks for the next iteration */
	struct lb_list soon;           /* tasks for the next iteration, which may nap first */
	struct lb_list this_iteration; /* tasks that were queued before this iteration */
	struct lb_list deferred;
	struct lb_watch wake;
	struct lb_wheel wheel;
	struct epoll_event events[EVENTS_MAX];
	/* Other threads write these members, so they have cache lines of their own. */
	_Atomic(struct lb_loop_post *) posts __attribute__((aligned(64))); /* newest first */
	atomic_bool stop;
};

/* --- posts and stop: the part that other threads touch ---------------------------------------- */

static void loop_wake(struct lb_loop *loop)
{
	/* Fails only when the counter is full, and then the loop has been woken already. */
	eventfd_write(loop->wake_fd, 1);
}

static void loop_push(struct lb_loop *loop, struct lb_loop_post *post)
{
	struct lb_loop_post *head = atomic_load_explicit(&loop->posts, memory_order_relaxed);

	do {
		post->next = head;
	} while (!atomic_compare_exchange_weak_explicit(
		&loop->posts, &head, post, memory_order_release, memory_order_relaxed));
	/* The first post wakes the loop, which takes the whole list when it comes. */
	if (!head)
		loop_wake(loop);
}

int lb_loop_post(struct lb_loop *loop, void (*fn)(void *arg), void *arg)
{
	struct lb_loop_post *post = malloc(sizeof(*post));

	if (!post)
		return -ENOMEM;
	*post = (struct lb_loop_post){.fn = fn, .arg = arg};
	loop_push(loop, post);
	return 0;
}

void lb_loop_call_begin(struct lb_loop *loop, struct lb_loop_call *call, void (*fn)(void *arg),
			void *arg)
{
	call->done = LB_COMPLETION_INIT;
	call->post = (struct lb_loop_post){.fn = fn, .arg = arg, .done = &call->done};
	loop_push(loop, &call->post);
}

void lb_loop_call_wait(struct lb_loop_call *call)
{
	lb_completion_wait(&call->done, 1);
}

void lb_loop_call(struct lb_loop *loop, void (*fn)(void *arg), void *arg)
{
	struct lb_loop_call call;

	lb_loop_call_begin(loop, &call, fn, arg);
	lb_loop_call_wait(&call);
}

void lb_loop_stop(struct lb_loop *loop)
{
	int saved_errno = errno;

	atomic_store_explicit(&loop->stop, true, memory_order_release);
	loop_wake(loop);
	errno = saved_errno;
}

/* Takes all posts off the list, oldest first. */
static struct lb_loop_post *loop_take_posts(struct lb_loop *loop)
{
	struct lb_loop_post *newest =
		atomic_exchange_explicit(&loop->posts, NULL, memory_order_acquire);
	struct lb_loop_post *oldest = NULL;

	while (newest) {
		struct lb_loop_post *next = newest->next;

		newest->next = oldest;
		oldest = newest;
		newest = next;
	}
	return oldest;
}

static void loop_run_posts(struct lb_loop *loop)
{
	struct lb_loop_post *post = loop_take_posts(loop);

	while (post) {
		struct lb_loop_post *next = post->next;
		struct lb_completion *done = post->done;

		post->fn(post->arg);
		/* After lb_complete() the caller may have released the memory of <post>. */
		if (done)
			lb_complete(done);
		else
			free(post);
		post = next;
	}
}

static void loop_drop_posts(struct lb_loop *loop)
{
	struct lb_loop_post *post = loop_take_posts(loop);

	while (post) {
		struct lb_loop_post *next = post->next;

		if (!post->done)
			free(post);
		post = next;
	}
}

/*
 * The eventfd is edge-triggered: each write reports one event, and the loop never has to read the
 * counter. The event is fetched before the list of posts is taken. So a post that comes later finds
 * an empty list and writes again.
 */
static void loop_on_wake(struct lb_watch *w, uint32_t events)
{
	loop_run_posts(lb_container_of(w, struct lb_loop, wake));
}

/* --- life ------------------------------------------------------------------------------------- */

int lb_loop_new(struct lb_loop **ret)
{
	LB_AUTO_FREE struct lb_loop *loop = NULL;
	LB_AUTO_CLOSE int epoll_fd = -1;
	LB_AUTO_CLOSE int wake_fd = -1;
	int err;

	loop = aligned_alloc(_Alignof(struct lb_loop), sizeof(*loop));
	if (!loop)
		return -ENOMEM;
	*loop = (struct lb_loop){0};
	epoll_fd = epoll_create1(EPOLL_CLOEXEC);
	wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
	if (epoll_fd < 0 || wake_fd < 0)
		return -errno;

	loop->epoll_fd = epoll_fd;
	loop->wake_fd = wake_fd;
	loop->now_ns = lb_clock_ns();
	lb_list_init(&loop->again);
	lb_list_init(&loop->soon);
	lb_list_init(&loop->this_iteration);
	lb_list_init(&loop->deferred);
	lb_wheel_init(&loop->wheel, loop->now_ns / NS_PER_MS);
	err = lb_watch_add(loop, &loop->wake, wake_fd, EPOLLIN | EPOLLET, loop_on_wake);
	if (err)
		return err;

	LB_TAKE_FD(epoll_fd);
	LB_TAKE_FD(wake_fd);
	*ret = LB_TAKE_PTR(loop);
	return 0;
}

static void loop_run_deferred(struct lb_loop *loop);

void lb_loop_free(struct lb_loop *loop)
{
	if (!loop)
		return;
	while (!lb_list_empty(&loop->deferred))
		loop_run_deferred(loop);
	loop_drop_posts(loop);
	lb_wheel_check(&loop->wheel);
	close(loop->wake_fd);
	close(loop->epoll_fd);
	free(loop);
}

uint64_t lb_loop_now_ns(const struct lb_loop *loop)
{
	return loop->running ? loop->now_ns : lb_clock_ns();
}

uint64_t lb_loop_now_ms(const struct lb_loop *loop)
{
	return lb_loop_now_ns(loop) / NS_PER_MS;
}

uint64_t lb_loop_seen_ns(const struct lb_loop *loop)
{
	return loop->seen_ns;
}

uint64_t lb_loop_stamp_ns(struct lb_loop *loop)
{
	uint64_t now_ns = lb_loop_now_ns(loop);

	loop->stamp_ns = MIN(MAX(loop->stamp_ns + 1, now_ns - STAMPS), now_ns);
	return loop->stamp_ns;
}

uint32_t lb_loop_load(const struct lb_loop *loop)
{
	return loop->load;
}

/* --- watches ---------------------------------------------------------------------------------- */

int lb_watch_add(struct lb_loop *loop, struct lb_watch *w, int fd, uint32_t events, lb_watch_fn fn)
{
	struct epoll_event event = {.events = events, .data.ptr = w};

	if (w->fn)
		return -EEXIST;
	if (epoll_ctl(loop->epoll_fd, EPOLL_CTL_ADD, fd, &event))
		return -errno;
	w->fn = fn;
	w->fd = fd;
	w->events = events;
	w->iteration = loop->iteration;
	return 0;
}

int lb_watch_modify(struct lb_loop *loop, struct lb_watch *w, uint32_t events)
{
	struct epoll_event event = {.events = events, .data.ptr = w};

	if (epoll_ctl(loop->epoll_fd, EPOLL_CTL_MOD, w->fd, &event))
		return -errno;
	w->events = events;
	return 0;
}

/*
 * close(2) alone does not remove the registration while another process has a copy of the
 * descriptor. Every program that this one starts has copies of all until its execve(2).
 */
void lb_watch_remove(struct lb_loop *loop, struct lb_watch *w)
{
	if (!w->fn)
		return;
	epoll_ctl(loop->epoll_fd, EPOLL_CTL_DEL, w->fd, NULL);
	w->fn = NULL;
	w->fd = -1;
}

static void loop_dispatch(struct lb_loop *loop, int count)
{
	for (int i = 0; i < count; i++) {
		struct lb_watch *w = loop->events[i].data.ptr;
		uint32_t events;

		/* I2: removed in this iteration, or removed and added anew. */
		if (!w->fn || w->iteration == loop->iteration)
			continue;
		events = loop->events[i].events & (w->events | EPOLLERR | EPOLLHUP);
		if (events)
			w->fn(w, events);
	}
}

/* --- timers ----------------------------------------------------------------------------------- */

void lb_timer_init(struct lb_timer *t, lb_timer_fn fn)
{
	*t = (struct lb_timer){.fn = fn};
	lb_list_init(&t->node);
}

void lb_timer_start(struct lb_loop *loop, struct lb_timer *t, uint64_t delay_ms)
{
	uint64_t now_ms, due_ms = 0; /* long past: the wheel makes it the next iteration */

	if (delay_ms) {
		/* I3: rounded up, for this iteration may be at the very end of its millisecond. */
		now_ms = (lb_loop_now_ns(loop) + NS_PER_MS - 1) / NS_PER_MS;
		due_ms = delay_ms < UINT64_MAX - now_ms ? now_ms + delay_ms : UINT64_MAX;
	}
	lb_wheel_start(&loop->wheel, t, due_ms);
}

void lb_timer_stop(struct lb_loop *loop, struct lb_timer *t)
{
	lb_wheel_stop(&loop->wheel, t);
}

static void loop_fire_timers(struct lb_loop *loop)
{
	struct lb_timer *t;

	/*
	 * Callbacks put timers into the wheel's slots, never into the list that is popped here. So
	 * the loop ends.
	 */
	while ((t = lb_wheel_pop(&loop->wheel)))
		t->fn(t);
}

/* --- tasks ------------------------------------------------------------------------------------ */

static void loop_enqueue(struct lb_list *queue, struct lb_task *t, lb_task_fn fn)
{
	t->fn = fn;
	t->queued = true;
	lb_list_append(queue, &t->node);
}

static void loop_dequeue(struct lb_task *t)
{
	lb_list_remove(&t->node);
	t->queued = false;
}

void lb_loop_again(struct lb_loop *loop, struct lb_task *t, lb_task_fn fn)
{
	if (!t->queued)
		loop_enqueue(&loop->again, t, fn);
}

void lb_loop_soon(struct lb_loop *loop, struct lb_task *t, lb_task_fn fn)
{
	if (!t->queued)
		loop_enqueue(&loop->soon, t, fn);
}

void lb_loop_again_cancel(struct lb_loop *loop, struct lb_task *t)
{
	if (t->queued)
		loop_dequeue(t);
}

void lb_loop_defer(struct lb_loop *loop, struct lb_task *t, lb_task_fn fn)
{
	if (t->queued)
		loop_dequeue(t);
	loop_enqueue(&loop->deferred, t, fn);
}

/* Runs all tasks in <queue>; they cannot add tasks to it. Returns their number. */
static uint32_t loop_run_tasks(struct lb_list *queue)
{
	uint32_t n = 0;

	for (; !lb_list_empty(queue); n++) {
		struct lb_task *t = lb_container_of(queue->next, struct lb_task, node);

		loop_dequeue(t);
		t->fn(t);
	}
	return n;
}

static void loop_run_deferred(struct lb_loop *loop)
{
	struct lb_list now;

	lb_list_init(&now);
	lb_list_splice(&now, &loop->deferred);
	(void)loop_run_tasks(&now);
}

/* --- the iteration ---------------------------------------------------------------------------- */

/* The timeout for epoll_wait(2), in milliseconds. */
static int loop_wait_ms(const struct lb_loop *loop)
{
	uint64_t next_ms, ms;

	if (!lb_list_empty(&loop->again) || !lb_list_empty(&loop->deferred))
		return 0;
	next_ms = lb_wheel_next_ms(&loop->wheel);
	if (next_ms == LB_WHEEL_NEVER)
		return -1;
	if (next_ms * NS_PER_MS <= loop->now_ns)
		return 0;
	/* Rounded up: waking a fraction of a millisecond early would mean to spin until it is over.
	 */
	ms = (next_ms * NS_PER_MS - loop->now_ns + NS_PER_MS - 1) / NS_PER_MS;
	return ms < INT_MAX ? (int)ms : INT_MAX;
}

/* Like epoll_wait(2) with the timeout *ms. A nap shortens that. */
static int loop_wait(struct lb_loop *loop, int *ms)
{
	const struct timespec nap = {.tv_nsec = LB_LOOP_NAP_NS};

	if (*ms && !lb_list_empty(&loop->soon)) {
		int count = epoll_pwait2(loop->epoll_fd, loop->events, EVENTS_MAX, &nap, NULL);

		*ms = 0;
		/* epoll_pwait2(2) exists since Linux 5.11, and some seccomp filters refuse it. */
		if (count >= 0 || (errno != ENOSYS && errno != EPERM))
			return count;
		*ms = 1;
	}
	return epoll_wait(loop->epoll_fd, loop->events, EVENTS_MAX, *ms);
}

/* Returns the number of events, or -errno. */
static int loop_fetch_events(struct lb_loop *loop)
{
	int ms = loop_wait_ms(loop), count = loop_wait(loop, &ms);

	/* I1: the process may have been stopped, while events came and timers fell due. */
	if (count < 0 && errno == EINTR) {
		ms = 0;
		count = loop_wait(loop, &ms);
	}
	if (count < 0)
		return -errno;
	if (count < EVENTS_MAX)
		loop->seen_ns = loop->now_ns + (count ? 0 : (uint64_t)ms * NS_PER_MS);
	return count;
}

static int loop_run_iteration(struct lb_loop *loop)
{
	int count = loop_fetch_events(loop);

	if (count < 0)
		return count;
	loop->iteration++;
	loop->load = (uint32_t)count + loop->ran;
	loop->now_ns = lb_clock_ns();
	/*
	 * The wheel advances before the events are dispatched, so that their callbacks can still
	 * stop or restart a due timer.
	 */
	lb_wheel_advance(&loop->wheel, loop->now_ns / NS_PER_MS);
	lb_list_splice(&loop->this_iteration, &loop->again);
	lb_list_splice(&loop->this_iteration, &loop->soon);

	loop_dispatch(loop, count);
	loop_fire_timers(loop);
	loop->ran = loop_run_tasks(&loop->this_iteration);
	loop_run_deferred(loop);
	return 0;
}

int lb_loop_run(struct lb_loop *loop)
{
	int err;

	loop->now_ns = lb_clock_ns();
	loop->running = true;
	do {
		err = loop_run_iteration(loop);
	} while (!err && !atomic_load_explicit(&loop->stop, memory_order_acquire));
	atomic_store_explicit(&loop->stop, false, memory_order_relaxed);
	/* Runs posts that were made after the last wait, but before lb_loop_stop(). */
	loop_run_posts(loop);
	loop_run_deferred(loop);
	loop->running = false;
	return err;
}
