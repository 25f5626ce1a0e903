/* SPDX-License-Identifier: MIT */
/*
 * Decides how much memory the sockets of a pair on sockmap may take: their buffers, and the receive
 * windows that their peers see. Rules S6 and S8 are explained in sockmap.c. This file moves no
 * byte.
 */
#include "tcp/sockets/sockmap/memory.h"

#include <errno.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include <lb/limits.h>

#include "tcp/sockets/sockmap/sockmap.h"
#include "tcp/sockets/throttle.h"

/* Receive window of a source: 8 Gbit/s at its round-trip time, within these bounds. */
#define WINDOW_BYTES_PER_US 1024u
#define WINDOW_MIN          (256u * 1024u)
#define WINDOW_MAX          (4u * 1024u * 1024u)
#define WINDOW_SHORT_MEMORY (32u * 1024u) /* window while TCP is short of memory (S6) */
#define WINDOWS_LEAVING     4u /* receive buffer in windows while verdicts are held up (exit.c) */
#define WINDOW_FREE         (1 << 30)
#define BUF_LOCK_RCVBUF     2 /* SOCK_RCVBUF_LOCK; <linux/socket.h> conflicts with libc's */
#define LOOK_NS             1000000000ull
#define LOOK_WORRIED_NS     50000000ull

/*
 * The kernel doubles the value, because it counts overhead too. <force> needs CAP_NET_ADMIN;
 * without it <plain> sets as much as the system's limits allow.
 */
static void memory_set_buffer(int fd, int force, int plain, uint32_t bytes)
{
	int half = (int)bytes;

	if (setsockopt(fd, SOL_SOCKET, force, &half, sizeof(half)))
		(void)setsockopt(fd, SOL_SOCKET, plain, &half, sizeof(half));
}

/*
 * Sets the receive buffer, which also locks its size. The kernel's auto-tuning takes bytes that the
 * gate has redirected for bytes that were read. It would grow the window to tcp_rmem's maximum (and
 * any TCP_WINDOW_CLAMP with it), and that window would be full of data when a sink stalls. A small
 * window also ends an episode in USER mode soon, because the daemon must carry what a source still
 * has in flight.
 */
static void memory_set_window(struct lb_leg *leg, uint32_t bytes)
{
	if (bytes == leg->sockmap.promised)
		return;
	leg->sockmap.promised = bytes;
	memory_set_buffer(leg->watch.fd, SO_RCVBUFFORCE, SO_RCVBUF, bytes);
}

/*
 * Sets the send buffer and then unlocks its size (S6). No send(2) meets the locked buffer, because
 * only this thread sends on the socket.
 */
static int memory_set_sndbuf(struct lb_leg *leg)
{
	int lock = BUF_LOCK_RCVBUF, granted;
	socklen_t len = sizeof(granted);

	memory_set_buffer(leg->watch.fd, SO_SNDBUFFORCE, SO_SNDBUF, LB_SNDBUF_BYTES / 2);
	if (setsockopt(leg->watch.fd, SOL_SOCKET, SO_BUF_LOCK, &lock, sizeof(lock)) ||
	    getsockopt(leg->watch.fd, SOL_SOCKET, SO_SNDBUF, &granted, &len))
		return -errno;
	leg->sockmap.sndbuf = (uint32_t)granted;
	return 0;
}

/*
 * The receive window for the path's round-trip time. It uses min_rtt, because other samples may
 * include the time that a burst of connections waited for the daemon.
 */
static uint32_t memory_window_for(const struct tcp_info *info)
{
	uint64_t rtt_us = info->tcpi_min_rtt < info->tcpi_rtt ? info->tcpi_min_rtt : info->tcpi_rtt;
	uint64_t window = rtt_us * WINDOW_BYTES_PER_US;

	if (window < WINDOW_MIN)
		return WINDOW_MIN;
	return window < WINDOW_MAX ? (uint32_t)window : WINDOW_MAX;
}

void lb_sockmap_memory_look(struct lb_pair *p, bool worried)
{
	uint64_t now = lb_loop_now_ns(p->env->loop);
	bool is_short = false;

	if (now - p->sockmap.memory_checked_ns < (worried ? LOOK_WORRIED_NS : LOOK_NS))
		return;
	p->sockmap.memory_checked_ns = now;
	if (p->sockmap.short_of_memory) {
		/*
		 * The shortage ends only when nothing is held. This bounds the bytes that sources
		 * may send plus those that are not written yet.
		 */
		if (p->dir[0].held || p->dir[1].held ||
		    now - p->sockmap.short_since_ns < LB_SHORT_MEMORY_MS * 1000000ull)
			return;
		p->sockmap.short_of_memory = false;
		for (unsigned int i = 0; i < 2; i++)
			(void)memory_set_sndbuf(&p->leg[i]);
		return;
	}
	for (unsigned int i = 0; i < 2; i++) {
		int sndbuf;
		socklen_t len = sizeof(sndbuf);

		if (!getsockopt(p->leg[i].watch.fd, SOL_SOCKET, SO_SNDBUF, &sndbuf, &len))
			is_short |= (uint32_t)sndbuf < p->leg[i].sockmap.sndbuf;
	}
	if (is_short) {
		p->sockmap.short_of_memory = true;
		p->sockmap.short_since_ns = now;
	}
}

/* The receive window of leg <i>: by its round-trip time, or less if its bandwidth limit says so. */
static uint32_t memory_window_of(const struct lb_pair *p, unsigned int i)
{
	uint32_t most = lb_throttle_window(p, i), window = p->leg[i].sockmap.window;

	return window < most ? window : most;
}

bool lb_sockmap_memory_steer(struct lb_pair *p, unsigned int i)
{
	struct lb_leg *leg = &p->leg[i];
	uint32_t window = memory_window_of(p, i);
	uint64_t most = leg->sockmap.promised == LB_WINDOW_SHUT ? window : 2ull * window;
	bool shut = lb_sockmap_is_in_map(p, i) && lb_sockmap_unread(p, i) > most;

	if (shut)
		memory_set_window(leg, LB_WINDOW_SHUT);
	else if (p->sockmap.short_of_memory)
		memory_set_window(leg, WINDOW_SHORT_MEMORY);
	else
		memory_set_window(leg, p->sockmap.leave_ns ? WINDOWS_LEAVING * window : window);
	return shut;
}

int lb_sockmap_memory_prepare(struct lb_pair *p, unsigned int i, const struct tcp_info *info)
{
	struct lb_leg *leg = &p->leg[i];
	int clamp, err = memory_set_sndbuf(leg);

	if (err)
		return err;
	leg->sockmap.window = memory_window_for(info);
	leg->sockmap.promised = 0;
	memory_set_window(leg, memory_window_of(p, i));
	/* The kernel does not adapt the clamp to a buffer whose size is locked. */
	clamp = (int)leg->sockmap.window;
	(void)setsockopt(leg->watch.fd, IPPROTO_TCP, TCP_WINDOW_CLAMP, &clamp, sizeof(clamp));
	return 0;
}

void lb_sockmap_memory_begin(struct lb_pair *p)
{
	p->sockmap.short_of_memory = false;
	p->sockmap.memory_checked_ns = lb_loop_now_ns(p->env->loop);
}

void lb_sockmap_memory_shut(struct lb_pair *p, unsigned int i)
{
	memory_set_window(&p->leg[i], LB_WINDOW_SHUT);
}

void lb_sockmap_memory_end(struct lb_pair *p)
{
	const int free_window = WINDOW_FREE, unlocked = 0;

	for (unsigned int i = 0; i < 2; i++) {
		struct lb_leg *leg = &p->leg[i];

		/* A window that was shut can grow again from this size. */
		memory_set_window(leg, leg->sockmap.window);
		(void)setsockopt(leg->watch.fd, IPPROTO_TCP, TCP_WINDOW_CLAMP, &free_window,
				 sizeof(free_window));
		(void)setsockopt(leg->watch.fd, SOL_SOCKET, SO_BUF_LOCK, &unlocked,
				 sizeof(unlocked));
		leg->sockmap.promised = leg->throttled = 0;
	}
	p->sockmap.short_of_memory = false;
}
