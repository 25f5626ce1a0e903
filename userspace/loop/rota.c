/* SPDX-License-Identifier: MIT */
/*
 * See rota.h. Only the loop with the turn has the descriptor in its epoll set. To mask its events
 * would not do: a BPF ring buffer wakes its waiters without naming events (bpf_ringbuf_notify()),
 * and epoll then wakes the loop all the same.
 */
#include "loop/rota.h"

#include "base/cleanup.h"

/* While the kernel has no memory to watch the descriptor, the seat polls at this distance. */
#define RETRY_MS 10u

static void rota_on_readable(struct lb_watch *w, uint32_t events);

bool lb_rota_has_turn(const struct lb_rota_seat *seat)
{
	return __atomic_load_n(&seat->rota->turn, __ATOMIC_ACQUIRE) == seat->index;
}

/* Watches the descriptor, or stops that, as the seat's state demands. */
static void rota_follow(struct lb_rota_seat *seat)
{
	bool watches = seat->watch.fd >= 0;

	if (watches == (seat->joined && lb_rota_has_turn(seat) && !seat->pause.armed))
		return;
	if (watches)
		lb_watch_remove(seat->loop, &seat->watch);
	else if (lb_watch_add(seat->loop, &seat->watch, seat->fd, EPOLLIN, rota_on_readable))
		lb_timer_start(seat->loop, &seat->pause, RETRY_MS);
}

static void rota_run(struct lb_rota_seat *seat)
{
	if (!seat->joined)
		return;
	seat->fn(seat);
	rota_follow(seat);
}

static void rota_on_readable(struct lb_watch *w, uint32_t events)
{
	rota_run(lb_container_of(w, struct lb_rota_seat, watch));
}

static void rota_on_pause_end(struct lb_timer *t)
{
	rota_run(lb_container_of(t, struct lb_rota_seat, pause));
}

static void rota_on_message(void *arg)
{
	struct lb_rota_seat *seat = arg;

	/* An exchange, so that this thread sees all that the wakers have done before. */
	(void)__atomic_exchange_n(&seat->woken, false, __ATOMIC_ACQ_REL);
	rota_run(seat);
}

bool lb_rota_wake(struct lb_rota *rota, uint32_t index)
{
	struct lb_rota_seat *seat = __atomic_load_n(&rota->seats[index], __ATOMIC_ACQUIRE);

	if (!seat)
		return false;
	if (__atomic_exchange_n(&seat->woken, true, __ATOMIC_ACQ_REL) ||
	    !lb_loop_post(seat->loop, rota_on_message, seat))
		return true;
	__atomic_store_n(&seat->woken, false, __ATOMIC_RELEASE);
	return false;
}

static bool rota_move_turn(struct lb_rota *rota, uint32_t from, uint32_t to)
{
	return __atomic_compare_exchange_n(&rota->turn, &from, to, false, __ATOMIC_ACQ_REL,
					   __ATOMIC_ACQUIRE);
}

bool lb_rota_pass(struct lb_rota_seat *seat, uint32_t to)
{
	if (to == seat->index || !rota_move_turn(seat->rota, seat->index, to))
		return false;
	if (!lb_rota_wake(seat->rota, to) && rota_move_turn(seat->rota, to, seat->index))
		return false;
	lb_timer_stop(seat->loop, &seat->pause);
	rota_follow(seat);
	return true;
}

void lb_rota_pause(struct lb_rota_seat *seat, uint64_t ms)
{
	lb_timer_start(seat->loop, &seat->pause, ms);
	rota_follow(seat);
}

void lb_rota_init_seat(struct lb_rota_seat *seat, struct lb_rota *rota, uint32_t index,
		       struct lb_loop *loop, void (*fn)(struct lb_rota_seat *seat))
{
	*seat = (struct lb_rota_seat){rota, index, loop, fn, .watch.fd = -1};
	lb_timer_init(&seat->pause, rota_on_pause_end);
}

void lb_rota_join(struct lb_rota_seat *seat, int fd)
{
	seat->fd = fd;
	seat->joined = true;
	__atomic_store_n(&seat->rota->seats[seat->index], seat, __ATOMIC_RELEASE);
	rota_follow(seat);
}

void lb_rota_leave(struct lb_rota_seat *seat)
{
	if (!seat->joined)
		return;
	seat->joined = false;
	lb_timer_stop(seat->loop, &seat->pause);
	rota_follow(seat);
}
