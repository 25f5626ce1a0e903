/* SPDX-License-Identifier: MIT */
/*
 * same_host_selftest: decides whether programs on this host can read what same_host_bypass gives
 * them.
 *
 * A bypassed socket has two queues: one for the bytes that skipped TCP, and one for the bytes that
 * came through TCP. A program that is woken once for all bytes that have come (EPOLLET) finds out
 * in one of two ways whether there are more:
 * - By FIONREAD. Before Linux 7.0 it counts only the queue of TCP, and since then (tcp_bpf_ioctl)
 *   only the other queue.
 * - By reading. epoll(7) promises that a read that returns less than was asked for has emptied the
 *   socket. But tcp_bpf_recvmsg returns at the end of the first queue.
 *
 * A program that learns of too few bytes waits for ever: nginx does, in the middle of an upload.
 *
 * Distributions backport fixes for this, so the self-test checks the kernel and ignores its
 * version.
 */
#include "kernel/same_host/selftest.h"

#include <errno.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <bpf/bpf.h>

#include <lb/same_host.h>

#include "base/addr.h"
#include "base/cleanup.h"

#define DEADLINE_MS 500

/* --- a connection under watch ----------------------------------------------------------------- */

static int selftest_connect_ends(int listener, const struct lb_addr *addr, int *sender, int *reader)
{
	const struct timeval limit = {.tv_usec = DEADLINE_MS * 1000};
	const struct linger reset = {.l_onoff = 1};
	LB_AUTO_CLOSE int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, IPPROTO_TCP);
	struct pollfd p = {.fd = listener, .events = POLLIN};
	int one = 1, accepted;

	if (fd < 0)
		return -errno;
	/* SO_SNDTIMEO limits the time of connect(2) too. */
	setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &limit, sizeof(limit));
	setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
	setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one));
	if (connect(fd, &addr->sa, lb_addr_len(addr)))
		return -errno;
	if (poll(&p, 1, DEADLINE_MS) <= 0)
		return -ETIMEDOUT;
	accepted = accept4(listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
	if (accepted < 0)
		return -errno;
	*sender = LB_TAKE_FD(fd);
	*reader = accepted;
	return 0;
}

static int selftest_watched_ends(int scope, int *sender, int *reader)
{
	struct lb_same_host_endpoint key = {.addr = {0, 0, LB_MAPPED_WORD, htonl(INADDR_LOOPBACK)}};
	LB_AUTO_CLOSE int listener = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, IPPROTO_TCP);
	struct lb_addr addr = {.in4 = {.sin_family = AF_INET, .sin_addr.s_addr = key.addr[3]}};
	socklen_t len = sizeof(addr.in4);
	uint32_t value = 0;
	int r;

	if (listener < 0 || bind(listener, &addr.sa, len) || listen(listener, 1) ||
	    getsockname(listener, &addr.sa, &len))
		return -errno;
	key.port = lb_addr_port(&addr);
	r = bpf_map_update_elem(scope, &key, &value, BPF_ANY);
	if (r)
		return r;
	r = selftest_connect_ends(listener, &addr, sender, reader);
	bpf_map_delete_elem(scope, &key);
	return r;
}

/* --- two bytes, two ways ---------------------------------------------------------------------- */

/* Removes all peers from their table. Bytes that are sent from now on go through TCP. */
static void selftest_forget_peers(int peers)
{
	struct lb_same_host_tuple t;

	while (!bpf_map_get_next_key(peers, NULL, &t) && !bpf_map_delete_elem(peers, &t))
		;
}

static uint64_t selftest_received_by_tcp(int fd)
{
	struct tcp_info info = {};
	socklen_t len = sizeof(info);

	return getsockopt(fd, IPPROTO_TCP, TCP_INFO, &info, &len) ? 0 : info.tcpi_bytes_received;
}

/* Sends one byte past TCP and one through it. 0 when each queue of the reader has a byte. */
static int selftest_send_both_ways(int sender, int reader, int peers)
{
	if (send(sender, "a", 1, MSG_NOSIGNAL) != 1)
		return -errno;
	selftest_forget_peers(peers);
	if (send(sender, "b", 1, MSG_NOSIGNAL) != 1)
		return -errno;
	for (int ms = 0; !selftest_received_by_tcp(reader); ms++) {
		if (ms == DEADLINE_MS)
			return -ETIMEDOUT;
		poll(NULL, 0, 1);
	}
	/* When memory is short, the program sends both bytes through TCP. */
	return selftest_received_by_tcp(reader) == 1 ? 0 : -ENOBUFS;
}

static int selftest_ask_reader(int fd, char *detail, size_t size)
{
	char buf[16];
	int removed = 0;
	ssize_t n;

	if (ioctl(fd, FIONREAD, &removed))
		return -errno;
	n = recv(fd, buf, sizeof(buf), MSG_DONTWAIT);
	if (removed == 2 && n == 2)
		return 0;
	snprintf(detail, size,
		 "this kernel hides received bytes from programs such as nginx, which would wait "
		 "for them for ever (of 2 bytes FIONREAD tells of %d, a read returns %zd)",
		 removed, n);
	return -EOPNOTSUPP;
}

int lb_same_host_selftest(int scope, int peers, char *detail, size_t size)
{
	LB_AUTO_CLOSE int sender = -1, reader = -1;
	int r;

	detail[0] = '\0';
	r = selftest_watched_ends(scope, &sender, &reader);
	if (!r)
		r = selftest_send_both_ways(sender, reader, peers);
	if (!r)
		r = selftest_ask_reader(reader, detail, size);
	if (r && !detail[0])
		snprintf(detail, size, "it cannot be tried over 127.0.0.1: %s", strerror(-r));
	return r;
}
