/* SPDX-License-Identifier: MIT */
/*
 * selftest: decides whether this kernel's redirect may carry the bytes of clients.
 *
 *	sender ~~~> source ==redirect==> sink ~~~> reader
 *
 * The test makes two loopback connections, with a small send buffer at the sink and a reader that
 * does not read. So the sink fills up, and the bytes behind it have to survive partial sends
 * (kernels below the minimum version send the part twice). Then the reader reads everything and
 * compares. At the end the sender closes, which hands a zero-length skb to the program. The program
 * drops it, as sk_verdict does. The source must see the end of file all the same, and the sink must
 * stay usable.
 *
 * It must never wait without a bound, and never leave a socket, a map or a program behind.
 */
#include "kernel/sockmap/selftest.h"

#include <errno.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <poll.h>
#include <stdbool.h>
#include <string.h>
#include <sys/socket.h>

#include <bpf/bpf.h>

#include "base/addr.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "kernel/note.h"
#include "kernel/object.h"
#include "selftest.skel.h"

/*
 * The test fails when no byte moves for DEADLINE_MS, or when it takes DEADLINES_MAX times as long
 * in all: a busy host may need more than DEADLINE_MS.
 */
#define DEADLINE_MS   2000
#define DEADLINES_MAX 5u
/*
 * Small against LB_SELFTEST_BYTES, so that the sink is full many times over. It is not smaller
 * because the kernel tries a full sink again only once per jiffy, and the test would take half a
 * second.
 */
#define SINK_SNDBUF (128 * 1024)
/*
 * Room for several of loopback's segments of 64 KB. With less room the receive window would keep
 * closing.
 */
#define READER_RCVBUF (256 * 1024)
#define SETTLE_MS     2
#define READ_CHUNK    65536
#define MARKER        0x5a
/* Slots of lb_test_socks, see bpf/selftest.bpf.c. */
#define SLOT_SOURCE 0u
#define SLOT_SINK   1u

struct selftest_run {
	struct lb_object object;
	struct selftest *skel;
	int sender, source, sink, reader;
	char *pattern;        /* LB_SELFTEST_BYTES */
	uint64_t deadline_ns; /* moves on while bytes do, until latest_ns */
	uint64_t latest_ns, patience_ns;
	enum lb_selftest_sabotage sabotage;
	struct lb_note note;
};

static int selftest_remaining_ms(const struct selftest_run *t)
{
	uint64_t now = lb_clock_ns();

	return now >= t->deadline_ns ? 0 : (int)((t->deadline_ns - now + 999999) / 1000000);
}

static void selftest_note_progress(struct selftest_run *t)
{
	uint64_t next = lb_clock_ns() + t->patience_ns;

	t->deadline_ns = next < t->latest_ns ? next : t->latest_ns;
}

/* 0 when <fd> is ready, -ETIMEDOUT at the deadline. */
static int selftest_wait_for(const struct selftest_run *t, int fd, short events)
{
	struct pollfd p = {.fd = fd, .events = events};
	int n;

	do {
		n = poll(&p, 1, selftest_remaining_ms(t));
	} while (n < 0 && errno == EINTR);
	if (n < 0)
		return -errno;
	return n ? 0 : -ETIMEDOUT;
}

/* False once the deadline is over; else sleeps a little. */
static bool selftest_sleep(const struct selftest_run *t)
{
	int left = selftest_remaining_ms(t);

	if (!left)
		return false;
	poll(NULL, 0, left < SETTLE_MS ? left : SETTLE_MS);
	return true;
}

static int selftest_stream_socket(sa_family_t family, int *ret)
{
	/* Not protocol 0: a host that turns plain TCP into MPTCP would void the test. */
	int fd = socket(family, SOCK_STREAM | SOCK_CLOEXEC | SOCK_NONBLOCK, IPPROTO_TCP);
	struct linger reset = {.l_onoff = 1};
	int one = 1;

	if (fd < 0)
		return -errno;
	/* Neither end may linger in TIME_WAIT for the sake of a test. */
	setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
	setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one));
	/* reno is available on every kernel, and unlike bbr it does not measure before it sends. */
	setsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, "reno", 4);
	*ret = fd;
	return 0;
}

/* Listens on a loopback address of <family>; *addr becomes the address to connect to. */
static int selftest_listen_loopback(sa_family_t family, int *ret, struct lb_addr *addr)
{
	LB_AUTO_CLOSE int fd = -1;
	struct lb_addr a = {};
	socklen_t len;
	int r;

	r = selftest_stream_socket(family, &fd);
	if (r)
		return r;
	a.sa.sa_family = family;
	if (family == AF_INET)
		a.in4.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
	else
		a.in6.sin6_addr = in6addr_loopback;
	len = lb_addr_len(&a);
	if (bind(fd, &a.sa, len) || listen(fd, 1) || getsockname(fd, &a.sa, &len))
		return -errno;
	*addr = a;
	*ret = LB_TAKE_FD(fd);
	return 0;
}

/*
 * Connects two sockets over loopback. The accepting one gets a fixed receive buffer, because hosts
 * have different defaults.
 */
static int selftest_connect_pair(struct selftest_run *t, sa_family_t family, int *active,
				 int *passive)
{
	LB_AUTO_CLOSE int listener = -1, a = -1, p = -1;
	const int rcvbuf = READER_RCVBUF;
	struct lb_addr addr;
	int r;

	r = selftest_listen_loopback(family, &listener, &addr);
	if (!r)
		r = selftest_stream_socket(family, &a);
	if (r)
		return r;
	setsockopt(listener, SOL_SOCKET, SO_RCVBUF, &rcvbuf, sizeof(rcvbuf));
	if (connect(a, &addr.sa, lb_addr_len(&addr)) && errno != EINPROGRESS)
		return -errno;
	r = selftest_wait_for(t, listener, POLLIN);
	if (r)
		return r;
	p = accept4(listener, NULL, NULL, SOCK_CLOEXEC | SOCK_NONBLOCK);
	if (p < 0)
		return -errno;
	*active = LB_TAKE_FD(a);
	*passive = LB_TAKE_FD(p);
	return 0;
}

static int selftest_connect_family(struct selftest_run *t, sa_family_t family)
{
	LB_AUTO_CLOSE int sender = -1, source = -1;
	int r;

	r = selftest_connect_pair(t, family, &sender, &source);
	if (!r)
		r = selftest_connect_pair(t, family, &t->sink, &t->reader);
	if (r)
		return r;
	t->sender = LB_TAKE_FD(sender);
	t->source = LB_TAKE_FD(source);
	return 0;
}

static int selftest_step_connect(struct selftest_run *t)
{
	const int sndbuf = SINK_SNDBUF;
	int r4, r6;

	r4 = selftest_connect_family(t, AF_INET);
	if (r4 && r4 != -ETIMEDOUT) {
		r6 = selftest_connect_family(t, AF_INET6);
		if (r6)
			return lb_note(
				t->note, -EADDRNOTAVAIL,
				"no loopback connection to test with: 127.0.0.1: %s, ::1: %s",
				strerror(-r4), strerror(-r6));
	} else if (r4) {
		return lb_note(t->note, r4,
			       "a connection over loopback was not established in time");
	}
	setsockopt(t->sink, SOL_SOCKET, SO_SNDBUF, &sndbuf, sizeof(sndbuf));
	return 0;
}

static int selftest_step_load(struct selftest_run *t)
{
	int r;

	t->skel = LB_OBJECT_OPEN(&t->object, selftest);
	if (!t->skel)
		return lb_note(t->note, -errno, "open: %s", strerror(errno));
	t->skel->rodata->lose_second = t->sabotage == LB_SELFTEST_LOSE;
	t->skel->rodata->hold_second = t->sabotage == LB_SELFTEST_HOLD;
	r = lb_object_load(&t->object, NULL, t->note.text, t->note.size);
	if (r)
		return r;
	/*
	 * libbpf loads the program without mapping its counters where it finds that arrays cannot
	 * be mapped, as before Linux 5.5.
	 */
	if (!t->skel->bss)
		return lb_note(t->note, -EOPNOTSUPP,
			       "the counters of its program cannot be mapped");
	r = bpf_prog_attach(bpf_program__fd(t->skel->progs.selftest),
			    bpf_map__fd(t->skel->maps.lb_test_socks), BPF_SK_SKB_STREAM_VERDICT, 0);
	if (r)
		return lb_note(t->note, r, "attach: %s", strerror(-r));
	return 0;
}

static int selftest_insert(struct selftest_run *t, uint32_t slot, int fd)
{
	uint64_t value = (uint64_t)fd;
	int r;

	r = bpf_map_update_elem(bpf_map__fd(t->skel->maps.lb_test_socks), &slot, &value,
				BPF_NOEXIST);
	return r ? lb_note(t->note, r, "a socket was refused by the sockmap: %s", strerror(-r)) : 0;
}

static int selftest_step_insert(struct selftest_run *t)
{
	int r = selftest_insert(t, SLOT_SINK, t->sink);

	return r ? r : selftest_insert(t, SLOT_SOURCE, t->source);
}

/* Reads a counter that the program may be changing on another CPU. */
static __u64 selftest_counter(const __u64 *c)
{
	return __atomic_load_n(c, __ATOMIC_RELAXED);
}

/* There is no backpressure: the kernel takes all of it although no socket reads. */
static int selftest_step_push(struct selftest_run *t)
{
	size_t sent = 0;

	while (sent < LB_SELFTEST_BYTES) {
		ssize_t n =
			send(t->sender, t->pattern + sent, LB_SELFTEST_BYTES - sent, MSG_NOSIGNAL);

		if (n > 0) {
			sent += (size_t)n;
			selftest_note_progress(t);
		} else if (errno != EAGAIN && errno != EINTR)
			return lb_note(t->note, -errno, "send: %s", strerror(errno));
		else if (selftest_wait_for(t, t->sender, POLLOUT))
			return lb_note(t->note, -ETIMEDOUT,
				       "the source took only %zu bytes in time", sent);
	}
	while (selftest_counter(&t->skel->bss->redirected) < LB_SELFTEST_BYTES)
		if (!selftest_sleep(t))
			return lb_note(t->note, -ETIMEDOUT,
				       "only %llu of %u bytes were redirected in time",
				       selftest_counter(&t->skel->bss->redirected),
				       LB_SELFTEST_BYTES);
	return 0;
}

/* Payload that ever entered the send queue of <fd>. */
static uint64_t selftest_written(int fd)
{
	struct tcp_info ti = {};
	socklen_t len = sizeof(ti);

	if (getsockopt(fd, IPPROTO_TCP, TCP_INFO, &ti, &len))
		return 0;
	return ti.tcpi_bytes_sent - ti.tcpi_bytes_retrans + ti.tcpi_notsent_bytes;
}

/*
 * Waits until the sink is full. Without that there are no partial sends, and the test would prove
 * nothing.
 */
static int selftest_step_stall(struct selftest_run *t)
{
	uint64_t before, now = selftest_written(t->sink);

	do {
		before = now;
		if (!selftest_sleep(t))
			return lb_note(t->note, -ETIMEDOUT,
				       "the sink did not come to rest in time");
		now = selftest_written(t->sink);
	} while (!now || now != before);
	if (now >= LB_SELFTEST_BYTES)
		return lb_note(t->note, -EINVAL,
			       "the sink took everything: nothing was put to the test");
	return 0;
}

static int selftest_step_drain(struct selftest_run *t)
{
	char buf[READ_CHUNK];
	size_t got = 0;

	while (got < LB_SELFTEST_BYTES) {
		size_t left = LB_SELFTEST_BYTES - got;
		ssize_t n = recv(t->reader, buf, left < sizeof(buf) ? left : sizeof(buf), 0);

		if (n > 0 && memcmp(buf, t->pattern + got, (size_t)n))
			return lb_note(t->note, -EILSEQ,
				       "the stream differs within %zd bytes after %zu", n, got);
		if (n > 0) {
			got += (size_t)n;
			selftest_note_progress(t);
		} else if (!n)
			return lb_note(t->note, -EILSEQ, "the stream ended after %zu bytes", got);
		else if (errno != EAGAIN && errno != EINTR)
			return lb_note(t->note, -errno, "recv: %s", strerror(errno));
		else if (selftest_wait_for(t, t->reader, POLLIN))
			return lb_note(t->note, -ETIMEDOUT, "only %zu of %u bytes arrived in time",
				       got, LB_SELFTEST_BYTES);
	}
	return 0;
}

/*
 * Sends a FIN without data. The program drops its skb, and the source must see the end of the
 * stream all the same.
 */
static int selftest_step_fin(struct selftest_run *t)
{
	char byte;

	if (shutdown(t->sender, SHUT_WR))
		return lb_note(t->note, -errno, "shutdown: %s", strerror(errno));
	while (!selftest_counter(&t->skel->bss->empty))
		if (!selftest_sleep(t))
			return lb_note(t->note, -ETIMEDOUT,
				       "the program did not see the FIN in time");
	while (recv(t->source, &byte, 1, 0) != 0) {
		if (errno != EAGAIN && errno != EINTR)
			return lb_note(t->note, -errno, "after the FIN: %s", strerror(errno));
		if (!selftest_sleep(t))
			return lb_note(t->note, -ETIMEDOUT, "the FIN was not seen by recv in time");
	}
	return 0;
}

/*
 * A byte that we write to the sink ourselves must arrive right behind the redirected bytes, with
 * nothing in between.
 */
static int selftest_step_marker(struct selftest_run *t)
{
	char sent = MARKER, got[2] = {};
	ssize_t n;

	if (send(t->sink, &sent, 1, MSG_NOSIGNAL) != 1)
		return lb_note(t->note, -errno, "the sink is dead: %s", strerror(errno));
	if (selftest_wait_for(t, t->reader, POLLIN))
		return lb_note(t->note, -ETIMEDOUT, "nothing follows the redirected bytes");
	n = recv(t->reader, got, sizeof(got), 0);
	if (n != 1 || got[0] != sent)
		return lb_note(t->note, -EILSEQ,
			       "there were bytes too many at the end of the stream");
	return 0;
}

/*
 * Makes a pattern in which no two words are the same, so that a piece that is missing, repeated or
 * moved is noticed.
 */
static char *selftest_make_pattern(void)
{
	uint64_t *words = malloc(LB_SELFTEST_BYTES);

	if (!words)
		return NULL;
	for (uint64_t i = 0; i < LB_SELFTEST_BYTES / sizeof(*words); i++)
		words[i] = (i + 1) * 0x9e3779b97f4a7c15ull;
	return (char *)words;
}

static int selftest_run_steps(struct selftest_run *t)
{
	static int (*const steps[])(struct selftest_run * t) = {
		selftest_step_load, selftest_step_connect, selftest_step_insert,
		selftest_step_push, selftest_step_stall,   selftest_step_drain,
		selftest_step_fin,  selftest_step_marker,
	};
	int r = 0;

	t->pattern = selftest_make_pattern();
	if (!t->pattern)
		return lb_note(t->note, -ENOMEM, "no memory");
	for (size_t i = 0; i < LB_ARRAY_SIZE(steps) && !r; i++)
		r = steps[i](t);
	return r;
}

/* The sockets are closed first: that is the only clean way to take a socket out of a sockmap. */
static void selftest_run_fini(struct selftest_run *t)
{
	int *fds[] = {&t->sender, &t->source, &t->sink, &t->reader};

	for (size_t i = 0; i < LB_ARRAY_SIZE(fds); i++)
		lb_cleanup_close(fds[i]);
	lb_object_close(&t->object);
	free(t->pattern);
}

int lb_selftest_run(unsigned int deadline_ms, enum lb_selftest_sabotage sabotage,
		    struct lb_selftest *ret)
{
	uint64_t start_ns = lb_clock_ns();
	uint64_t patience_ns = (deadline_ms ? deadline_ms : DEADLINE_MS) * 1000000ull;
	struct selftest_run t = {
		.sender = -1,
		.source = -1,
		.sink = -1,
		.reader = -1,
		.deadline_ns = start_ns + patience_ns,
		.latest_ns = start_ns + DEADLINES_MAX * patience_ns,
		.patience_ns = patience_ns,
		.sabotage = sabotage,
		.note = {ret->detail, sizeof(ret->detail)},
	};
	int r;

	*ret = (struct lb_selftest){};
	r = selftest_run_steps(&t);
	selftest_run_fini(&t);
	ret->ms = (double)(lb_clock_ns() - start_ns) / 1e6;
	return r;
}
