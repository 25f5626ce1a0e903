/* SPDX-License-Identifier: MIT */
/*
 * See rotation.h. Only the loop with the turn has the descriptor in its epoll set. To mask its
 * events would not do: a BPF ring buffer wakes its waiters without naming events
 * (bpf_ringbuf_notify()), and epoll then wakes the loop all the same.
 */
#include "loop/rotation.h"

#include "base/cleanup.h"

/* While the kernel has no memory to watch the descriptor, the seat polls at this distance. */
#define RETRY_MS 10u

static void rotation_on_readable(struct lb_watch *w, uint32_t events);

bool lb_rotation_has_turn(const struct lb_rotation_seat *seat)
{
	return __atomic_load_n(&seat->rotation->turn, __ATOMIC_ACQUIRE) == seat->index;
}

/* Watches the descriptor, or stops that, as the seat's state demands. */
static void rotation_follow(struct lb_rotation_seat *seat)
{
	bool watches = seat->watch.fd >= 0;

	if (watches == (seat->joined && lb_rotation_has_turn(seat) && !seat->pause.armed))
		return;
	if (watches)
		lb_watch_remove(seat->loop, &seat->watch);
	else if (lb_watch_add(seat->loop, &seat->watch, seat->fd, EPOLLIN, rotation_on_readable))
		lb_timer_start(seat->loop, &seat->pause, RETRY_MS);
}

static void rotation_run(struct lb_rotation_seat *seat)
{
	if (!seat->joined)
		return;
	seat->fn(seat);
	rotation_follow(seat);
}

static void rotation_on_readable(struct lb_watch *w, uint32_t events)
{
	rotation_run(lb_container_of(w, struct lb_rotation_seat, watch));
}

static void rotation_on_pause_end(struct lb_timer *t)
{
	rotation_run(lb_container_of(t, struct lb_rotation_seat, pause));
}

static void rotation_on_message(void *arg)
{
	struct lb_rotation_seat *seat = arg;

	/* An exchange, so that this thread sees all that the wakers have done before. */
	(void)__atomic_exchange_n(&seat->woken, false, __ATOMIC_ACQ_REL);
	rotation_run(seat);
}

bool lb_rotation_wake(struct lb_rotation *rotation, uint32_t index)
{
	struct lb_rotation_seat *seat = __atomic_load_n(&rotation->seats[index], __ATOMIC_ACQUIRE);

	if (!seat)
		return false;
	if (__atomic_exchange_n(&seat->woken, true, __ATOMIC_ACQ_REL) ||
	    !lb_loop_post(seat->loop, rotation_on_message, seat))
		return true;
	__atomic_store_n(&seat->woken, false, __ATOMIC_RELEASE);
	return false;
}

static bool rotation_move_turn(struct lb_rotation *rotation, uint32_t from, uint32_t to)
{
	return __atomic_compare_exchange_n(&rotation->turn, &from, to, false, __ATOMIC_ACQ_REL,
					   __ATOMIC_ACQUIRE);
}

bool lb_rotation_pass(struct lb_rotation_seat *seat, uint32_t to)
{
	if (to == seat->index || !rotation_move_turn(seat->rotation, seat->index, to))
		return false;
	if (!lb_rotation_wake(seat->rotation, to) &&
	    rotation_move_turn(seat->rotation, to, seat->index))
		return false;
	lb_timer_stop(seat->loop, &seat->pause);
	rotation_follow(seat);
	return true;
}

void lb_rotation_pause(struct lb_rotation_seat *seat, uint64_t ms)
{
	lb_timer_start(seat->loop, &seat->pause, ms);
	rotation_follow(seat);
}

void lb_rotation_init_seat(struct lb_rotation_seat *seat, struct lb_rotation *rotation,
			   uint32_t index, struct lb_loop *loop,
			   void (*fn)(struct lb_rotation_seat *seat))
{
	*seat = (struct lb_rotation_seat){rotation, index, loop, fn, .watch.fd = -1};
	lb_timer_init(&seat->pause, rotation_on_pause_end);
}

void lb_rotation_join(struct lb_rotation_seat *seat, int fd)
{
	seat->fd = fd;
	seat->joined = true;
	__atomic_store_n(&seat->rotation->seats[seat->index], seat, __ATOMIC_RELEASE);
	rotation_follow(seat);
}

void lb_rotation_exit(struct lb_rotation_seat *seat)
{
	if (!seat->joined)
		return;
	seat->joined = false;
	lb_timer_stop(seat->loop, &seat->pause);
	rotation_follow(seat);
}
