/* SPDX-License-Identifier: MIT */
/*
 * What the tests that need the kernel share. It checks for the necessary rights (without them,
 * tests are skipped with the reason). It gives each test program a mount and a network namespace of
 * its own. It opens real TCP connections over loopback, and counts descriptors and mappings to show
 * that none is left behind.
 */
#ifndef TESTS_SANDBOX_H
#define TESTS_SANDBOX_H

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/tcp.h>
#include <net/if.h>
#include <netinet/in.h>
#include <poll.h>
#include <sched.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/mount.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/addr.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "kernel/pin.h"
#include "kernel/probe.h"

/* Why the tests cannot run; "" when they can. */
static char sandbox_missing[256];

#define sandbox_skip(why)                            \
	do {                                         \
		print_message("skipped: %s\n", why); \
		skip();                              \
	} while (0)

#define sandbox_required()                             \
	do {                                           \
		if (sandbox_missing[0])                \
			sandbox_skip(sandbox_missing); \
	} while (0)

static inline int sandbox_loopback_up(void)
{
	LB_AUTO_CLOSE int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	struct ifreq ifr = {.ifr_name = "lo", .ifr_flags = IFF_UP | IFF_RUNNING};

	return fd < 0 || ioctl(fd, SIOCSIFFLAGS, &ifr) ? -errno : 0;
}

/* Group setup. From here on, nothing that is mounted, pinned or sent can be seen from outside. */
static inline int sandbox_enter(void **state)
{
	struct lb_probe probe;

	lb_log_set_level(LB_LOG_ERROR);
	lb_probe_run(&probe);
	if (lb_probe_check(&probe, sandbox_missing, sizeof(sandbox_missing)) != LB_WHY_NONE)
		return 0;
	if (unshare(CLONE_NEWNS | CLONE_NEWNET) ||
	    mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) ||
	    mount("bpf", LB_PIN_ROOT, "bpf", 0, "mode=0700") || sandbox_loopback_up())
		snprintf(sandbox_missing, sizeof(sandbox_missing), "no namespaces of our own: %s",
			 strerror(errno));
	return 0;
}

static inline int sandbox_socket(void)
{
	int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, IPPROTO_TCP), one = 1;

	assert_true(fd >= 0);
	assert_int_equal(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one)), 0);
	/* Every kernel has reno, and it does not pace. */
	assert_int_equal(setsockopt(fd, IPPROTO_TCP, TCP_CONGESTION, "reno", 4), 0);
	return fd;
}

/* Opens a connection over loopback. Both ends have buffers of <bytes>, which the kernel doubles. */
static inline void sandbox_connect(int bytes, int *active, int *passive)
{
	struct lb_addr addr = {
		.in4 = {.sin_family = AF_INET, .sin_addr.s_addr = htonl(INADDR_LOOPBACK)}};
	LB_AUTO_CLOSE int listener = sandbox_socket();
	socklen_t len = sizeof(addr.in4);

	*active = sandbox_socket();
	for (int i = 0; i < 2; i++) {
		int fd = i ? listener : *active;

		setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &bytes, sizeof(bytes));
		setsockopt(fd, SOL_SOCKET, SO_SNDBUF, &bytes, sizeof(bytes));
	}
	assert_int_equal(bind(listener, &addr.sa, len), 0);
	assert_int_equal(listen(listener, 1), 0);
	assert_int_equal(getsockname(listener, &addr.sa, &len), 0);
	assert_int_equal(connect(*active, &addr.sa, len), 0);
	*passive = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
	assert_true(*passive >= 0);
}

static inline void sandbox_connect_v6(int *active, int *passive)
{
	struct lb_addr addr = {
		.in6 = {.sin6_family = AF_INET6, .sin6_addr = IN6ADDR_LOOPBACK_INIT}};
	LB_AUTO_CLOSE int listener = socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0);
	socklen_t len = sizeof(addr.in6);

	*active = socket(AF_INET6, SOCK_STREAM | SOCK_CLOEXEC, 0);
	assert_int_equal(bind(listener, &addr.sa, len), 0);
	assert_int_equal(listen(listener, 1), 0);
	assert_int_equal(getsockname(listener, &addr.sa, &len), 0);
	assert_int_equal(connect(*active, &addr.sa, len), 0);
	*passive = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
	assert_true(*passive >= 0);
}

static inline uint64_t sandbox_cookie(int fd)
{
	uint64_t cookie = 0;
	socklen_t len = sizeof(cookie);

	assert_int_equal(getsockopt(fd, SOL_SOCKET, SO_COOKIE, &cookie, &len), 0);
	return cookie;
}

static inline struct tcp_info sandbox_tcp_info(int fd)
{
	struct tcp_info ti = {};
	socklen_t len = sizeof(ti);

	assert_int_equal(getsockopt(fd, IPPROTO_TCP, TCP_INFO, &ti, &len), 0);
	return ti;
}

static inline uint32_t sandbox_queue_seq(int fd, int queue)
{
	int on = TCP_REPAIR_ON, off = TCP_REPAIR_OFF_NO_WP;
	uint32_t seq = 0;
	socklen_t len = sizeof(seq);

	assert_int_equal(setsockopt(fd, IPPROTO_TCP, TCP_REPAIR, &on, sizeof(on)), 0);
	assert_int_equal(setsockopt(fd, IPPROTO_TCP, TCP_REPAIR_QUEUE, &queue, sizeof(queue)), 0);
	assert_int_equal(getsockopt(fd, IPPROTO_TCP, TCP_QUEUE_SEQ, &seq, &len), 0);
	assert_int_equal(setsockopt(fd, IPPROTO_TCP, TCP_REPAIR, &off, sizeof(off)), 0);
	return seq;
}

static inline bool sandbox_readable(int fd, int timeout_ms)
{
	struct pollfd p = {.fd = fd, .events = POLLIN};

	return poll(&p, 1, timeout_ms) == 1;
}

/* The clock of bpf_ktime_get_coarse_ns(). In a busy virtual machine it may be many ticks late. */
static inline uint64_t sandbox_coarse_ns(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC_COARSE, &now);
	return (uint64_t)now.tv_sec * 1000000000 + (uint64_t)now.tv_nsec;
}

static inline void sandbox_limit_fds(rlim_t soft)
{
	struct rlimit limit;

	assert_int_equal(getrlimit(RLIMIT_NOFILE, &limit), 0);
	limit.rlim_cur = soft;
	assert_int_equal(setrlimit(RLIMIT_NOFILE, &limit), 0);
}

static inline int sandbox_count_fds(void)
{
	DIR *dir = opendir("/proc/self/fd");
	int n = 0;

	assert_non_null(dir);
	while (readdir(dir))
		n++;
	closedir(dir);
	return n;
}

/*
 * Counts the shared mappings of BPF maps. A mapping keeps its map alive after the descriptor is
 * closed.
 */
static inline int sandbox_count_mappings(void)
{
	LB_AUTO_FCLOSE FILE *f = fopen("/proc/self/maps", "re");
	char line[512];
	int n = 0;

	assert_non_null(f);
	while (fgets(line, sizeof(line), f))
		n += strstr(line, "bpf-map") != NULL;
	return n;
}

/*
 * Runs <fn> in a child process, which may drop its rights or end without a clean-up. True when <fn>
 * returned true.
 */
static inline bool sandbox_in_child(bool (*fn)(void))
{
	int status;
	pid_t child = fork();

	if (!child)
		_exit(fn() ? 0 : 1);
	assert_int_equal(waitpid(child, &status, 0), child);
	return !status;
}

/*
 * Group setup for tests that each make a network namespace of their own: notes why they cannot.
 */
static inline int sandbox_try_network(void **state)
{
	if (unshare(CLONE_NEWNET))
		snprintf(sandbox_missing, sizeof(sandbox_missing),
			 "no network namespace of our own: %s", strerror(errno));
	return 0;
}

static inline void sandbox_run(const char *command)
{
	if (system(command))
		fail_msg("failed: %s", command);
	/*
	 * Even with `nodad`, the kernel adds the local route later (addrconf_dad_work). The flags
	 * 82 are IFA_F_PERMANENT and IFA_F_NODAD.
	 */
	if (strstr(command, "nodad") &&
	    system("timeout 20 sh -c 'while read a _ _ _ flags _; do [ $flags != 82 ] ||"
		   " until grep -q \"^$a 80 \" /proc/net/ipv6_route; do sleep 0.01; done;"
		   "done </proc/net/if_inet6'"))
		fail_msg("an address does not work after: %s", command);
}

#endif
