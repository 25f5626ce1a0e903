/* SPDX-License-Identifier: MIT */
/*
 * See segments.h. Best effort: where the kernel does not tell or take a size, flows that would need
 * it are refused as grafts later (LB_WHY_MSS). This file must never make the kernel announce a
 * larger MSS than it would by itself.
 */
#include "tcp/sockets/segments.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

#include "base/cleanup.h"
#include "base/clock.h"

/*
 * TCP's timestamp option with its padding. getsockopt(TCP_MAXSEG) returns an mss without these
 * bytes.
 */
#define TIMESTAMP_BYTES 12
#define IPV4_HEADERS    40
#define IPV6_HEADERS    60
/*
 * No sender fills more than half a window with one segment (tcp_bound_to_half_wnd). This is just
 * below half of the first window.
 */
#define SEGMENT_MAX 32000
/* A little longer than the kernel of a backend stores an MTU (net.ipv4.route.mtu_expires). */
#define LOWER_MS (660u * 1000u)

static int segments_option(int fd, int level, int name)
{
	int value = 0;
	socklen_t len = sizeof(value);

	return getsockopt(fd, level, name, &value, &len) ? 0 : value;
}

static void segments_limit(int fd, int mss)
{
	if (mss > SEGMENT_MAX)
		mss = SEGMENT_MAX;
	(void)setsockopt(fd, IPPROTO_TCP, TCP_MAXSEG, &mss, sizeof(mss));
}

/* The MSS that the route to <addr> carries; 0: unknown. */
static int segments_carried_to(const struct lb_addr *addr)
{
	bool ipv6 = addr->sa.sa_family == AF_INET6;
	LB_AUTO_CLOSE int fd = -1;
	int mtu;

	/* Connecting a datagram socket sends nothing. */
	fd = socket(addr->sa.sa_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	if (fd < 0 || connect(fd, &addr->sa, lb_addr_len(addr)))
		return 0;
	mtu = ipv6 ? segments_option(fd, IPPROTO_IPV6, IPV6_MTU)
		   : segments_option(fd, IPPROTO_IP, IP_MTU);
	return mtu ? mtu - (ipv6 ? IPV6_HEADERS : IPV4_HEADERS) : 0;
}

int lb_segments_carried(struct lb_pool *pool)
{
	struct lb_backend **all = NULL;
	int least = SEGMENT_MAX;
	uint32_t count = 0;

	(void)lb_pool_snapshot(pool, &all, &count);
	for (uint32_t i = 0; i < count; i++) {
		int mss = segments_carried_to(&all[i]->addr);

		if (mss > 0 && mss < least)
			least = mss;
	}
	lb_pool_snapshot_free(&all, count);
	return least;
}

void lb_segments_limit_clients(int fd, int mss)
{
	segments_limit(fd, mss);
}

void lb_segments_lower(struct lb_segments *s, uint16_t port, int mss)
{
	uint64_t said = (lb_clock_ms() + LOWER_MS) << 16 | (uint16_t)mss;

	__atomic_store_n(&s->said[port % LB_SEGMENTS_PORTS], said, __ATOMIC_RELAXED);
}

void lb_segments_follow(const struct lb_segments *s, uint16_t port, int fd,
			struct lb_segments_promise *promise)
{
	uint64_t said = __atomic_load_n(&s->said[port % LB_SEGMENTS_PORTS], __ATOMIC_RELAXED);
	int mss;

	if (!said)
		return;
	if (!promise->first)
		promise->first = promise->now = segments_option(fd, IPPROTO_TCP, TCP_MAXSEG);
	mss = said >> 16 > lb_clock_ms() ? (int)(said & 0xffff) : promise->first;
	if (mss > promise->first)
		mss = promise->first;
	if (mss == promise->now)
		return;
	segments_limit(fd, mss);
	promise->now = mss;
}

void lb_segments_limit_backend(int fd, int client_fd)
{
	int mss = segments_option(client_fd, IPPROTO_TCP, TCP_MAXSEG);

	if (mss)
		segments_limit(fd, mss + TIMESTAMP_BYTES);
}
