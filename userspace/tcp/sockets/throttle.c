/* SPDX-License-Identifier: MIT */
/* See throttle.h. This file must never take a byte out of a socket, only peek at it. */
#include "tcp/sockets/throttle.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include "base/clock.h"

/*
 * A receive window holds the bytes of a quarter of a second. So connections with a round-trip time
 * up to that reach the full rate.
 */
#define WINDOW_PARTS 4
/* The window that a new socket has announced already, by the default of net.ipv4.tcp_rmem. */
#define WINDOW_MIN (64u * 1024u)
/* The kernel gives no larger window by itself, so a limit above this would hold nothing back. */
#define WINDOW_MAX  (3u * 1024u * 1024u)
#define WINDOW_FREE (1 << 30)
/* A limited flow yields after this many bytes, or after its turn if that is shorter. */
#define PORTION_BYTES (64u * 1024u)

uint32_t lb_throttle_window(const struct lb_pair *p, unsigned int i)
{
	uint64_t rate = lb_budget_rate(p->dir[i].budget), window = rate / WINDOW_PARTS;

	if (!rate || window > WINDOW_MAX)
		return UINT32_MAX;
	return window < WINDOW_MIN ? WINDOW_MIN : (uint32_t)window;
}

/*
 * SO_RCVBUF keeps the kernel from growing the buffer. The kernel doubles the value to make space
 * for overhead; TCP_WINDOW_CLAMP keeps payload out of that space.
 */
static void throttle_set_window(int fd, uint32_t window)
{
	const int unlocked = 0;
	int bytes = window == UINT32_MAX ? WINDOW_FREE : (int)window;

	(void)setsockopt(fd, IPPROTO_TCP, TCP_WINDOW_CLAMP, &bytes, sizeof(bytes));
	if (window == UINT32_MAX)
		(void)setsockopt(fd, SOL_SOCKET, SO_BUF_LOCK, &unlocked, sizeof(unlocked));
	else if (setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &bytes, sizeof(bytes)))
		(void)setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &bytes, sizeof(bytes));
}

void lb_throttle_windows(struct lb_pair *p)
{
	for (unsigned int i = 0; i < 2; i++) {
		uint32_t window = lb_throttle_window(p, i);

		if (window == p->leg[i].throttled || (window == UINT32_MAX && !p->leg[i].throttled))
			continue;
		p->leg[i].throttled = window;
		throttle_set_window(p->leg[i].watch.fd, window);
	}
}

/*
 * Not the time of the iteration: other workers charge the same buckets, and after a stall of this
 * one their charges would look like a debt.
 */
static uint64_t throttle_now_ns(const struct lb_budget *b)
{
	return b ? lb_clock_ns() : 0;
}

size_t lb_throttle_allowance(struct lb_pair *p, unsigned int d, ssize_t *peeked)
{
	struct lb_budget *b = p->dir[d].budget;
	uint64_t now = throttle_now_ns(b), room = lb_budget_allowance(b, now);
	uint32_t turn;

	*peeked = 1;
	if (room)
		return room < SIZE_MAX ? room : SIZE_MAX;
	if (lb_budget_wait_ns(b, now))
		return 0;
	turn = lb_budget_turn(b, now);
	if (turn > LB_SCRATCH_BYTES)
		turn = LB_SCRATCH_BYTES;
	/* TCP copies nothing for MSG_TRUNC; other protocols need the buffer. */
	*peeked = recv(p->leg[d].watch.fd, p->env->scratch, turn, MSG_PEEK | MSG_TRUNC);
	if (*peeked <= 0)
		return 0;
	return lb_budget_reserve(b, (uint32_t)*peeked, now);
}

size_t lb_throttle_allowance_for(struct lb_pair *p, unsigned int d, uint32_t waiting)
{
	struct lb_budget *b = p->dir[d].budget;
	uint64_t now = throttle_now_ns(b), room = lb_budget_allowance(b, now);

	if (room)
		return room < SIZE_MAX ? room : SIZE_MAX;
	return lb_budget_wait_ns(b, now) ? 0 : lb_budget_reserve(b, waiting, now);
}

bool lb_throttle_yields(const struct lb_pair *p, unsigned int d, uint64_t bytes)
{
	const struct lb_budget *b = p->dir[d].budget;

	return lb_budget_rate(b) &&
	       (bytes >= PORTION_BYTES || lb_budget_turn(b, throttle_now_ns(b)) < PORTION_BYTES);
}

void lb_throttle_charge(struct lb_pair *p, unsigned int d, size_t bytes)
{
	lb_budget_charge(p->dir[d].budget, bytes, throttle_now_ns(p->dir[d].budget));
}

uint64_t lb_throttle_wait_ms(const struct lb_pair *p)
{
	uint64_t now = lb_loop_now_ns(p->env->loop), least = 0;

	for (unsigned int d = 0; d < 2; d++) {
		uint64_t ns = lb_budget_wait_ns(p->dir[d].budget, now);

		if (ns && (!least || ns < least))
			least = ns;
	}
	return (least + 999999) / 1000000;
}

void lb_throttle_wait(struct lb_pair *p)
{
	uint64_t ms = lb_throttle_wait_ms(p);

	if (ms)
		lb_timer_start(p->env->loop, &p->poll, ms);
	else
		lb_timer_stop(p->env->loop, &p->poll);
}
