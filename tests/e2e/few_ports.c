/* SPDX-License-Identifier: MIT */
/*
 * Clients that open and close connections as fast as they can, each from few local ports:
 *
 *   few_ports ADDR PORT[-PORT] SECONDS FIRST LAST SOURCE..
 *
 * Every SOURCE is the address of one client, which is a process of its own. It has AT_ONCE
 * connections at a time, from its local ports FIRST to LAST in turn. Each connection gets one
 * answer from an HTTP server, which closes first. So the server has the TIME_WAIT, and the same
 * ports come back to it within seconds. With a range, each connection goes to a random port.
 *
 * Prints one JSON object: `count` connections that ended within <seconds>, how many connects were
 * `slow`, the longest connect, and the longest connection as a `whole`. The client of a proxy is
 * connected before the proxy is, so only the last one shows that a proxy waits for a backend.
 *
 * After SECONDS, or a SIGTERM, no connection begins, and open ones have WAIT_S to end. A connect
 * that has not ended even then is `unfinished`, and counts with the time that it has waited. Errors
 * are refused and reset connections, and those without an answer; stderr has the first ones. `good`
 * are all connections that were answered, also after the end. `whole_at` says when the longest
 * connection began, in seconds after the start.
 */
#include <arpa/inet.h>
#include <errno.h>
#include <inttypes.h>
#include <signal.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/prctl.h>
#include <sys/socket.h>
#include <sys/wait.h>
#include <time.h>
#include <unistd.h>

#define CLIENTS_MAX 64
#define AT_ONCE     8
#define WAIT_S      10
#define SLOW_S      0.2
#define ERRORS_MAX  1000u /* a client gives up after this many errors */
#define REQUEST     "GET / HTTP/1.1\r\nHost: load\r\nConnection: close\r\n\r\n"
#define GOOD        "HTTP/1.1 200 "
#define TOLD_MAX    3u /* errors of each client that stderr has */

struct tally {
	uint64_t count;      /* connections that ended in time */
	uint64_t good;       /* connections that were answered, also after the end */
	uint64_t slow;       /* connects that took longer than SLOW_S */
	uint64_t unfinished; /* connects */
	uint64_t errors;     /* connections */
	uint64_t refused;    /* connects, also in <errors> */
	double longest;      /* connect, s */
	double whole;        /* longest connection, from the connect to the end, s */
	double whole_at;     /* when that began, s after the start */
};

struct connection {
	int fd; /* -1: none */
	bool connected;
	bool answered;
	double begin; /* of the connect; CLOCK_MONOTONIC, s */
};

struct client {
	struct sockaddr_in to;
	struct sockaddr_in from; /* its port is the next one */
	uint16_t first, last;
	unsigned long to_first, to_last; /* the ports for <to> */
	double begin, end;               /* CLOCK_MONOTONIC, s */
	int epoll;
	struct tally *tally;
	struct connection connections[AT_ONCE];
};

/* Shared with the clients' processes: no connection is to begin any more. */
static volatile sig_atomic_t *over;

static void on_term(int number)
{
	*over = 1;
}

static double now(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (double)ts.tv_sec + (double)ts.tv_nsec / 1e9;
}

static void keep_longest(double *longest, double took)
{
	if (took > *longest)
		*longest = took;
}

static void note_connect(struct tally *t, double took)
{
	t->slow += took > SLOW_S;
	keep_longest(&t->longest, took);
}

/* --- one connection --------------------------------------------------------------------------- */

static void take_port(struct client *c, struct sockaddr_in *from)
{
	uint16_t port = ntohs(c->from.sin_port);

	*from = c->from;
	c->from.sin_port = htons(port == c->last ? c->first : (uint16_t)(port + 1));
}

/* Begins a connect from the next port. Returns the socket, or -1 with errno. */
static int begin_connect(struct client *c)
{
	int fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), one = 1, err;
	struct sockaddr_in from;

	take_port(c, &from);
	c->to.sin_port = htons(
		(uint16_t)(c->to_first + (unsigned long)random() % (c->to_last - c->to_first + 1)));
	if (fd >= 0 && !setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)) &&
	    !bind(fd, (struct sockaddr *)&from, sizeof(from)) &&
	    (!connect(fd, (struct sockaddr *)&c->to, sizeof(c->to)) || errno == EINPROGRESS))
		return fd;
	err = errno;
	if (fd >= 0)
		close(fd);
	errno = err;
	return -1;
}

/* Skips ports whose earlier connection still exists. */
static bool open_connection(struct client *c, struct connection *conn)
{
	struct epoll_event event = {.events = EPOLLOUT, .data.ptr = conn};
	int tries = c->last - c->first + 1;

	*conn = (struct connection){.begin = now()};
	do
		conn->fd = begin_connect(c);
	while (conn->fd < 0 && (errno == EADDRNOTAVAIL || errno == EADDRINUSE) && --tries);
	if (conn->fd < 0) {
		perror("few_ports: connect");
		return false;
	}
	return !epoll_ctl(c->epoll, EPOLL_CTL_ADD, conn->fd, &event);
}

/* The connect has ended: asks for the answer. Returns false if the connection has failed. */
static bool ask(struct client *c, struct connection *conn)
{
	struct epoll_event event = {.events = EPOLLIN, .data.ptr = conn};
	socklen_t size = sizeof(int);
	int err = 0;

	if (getsockopt(conn->fd, SOL_SOCKET, SO_ERROR, &err, &size) || err) {
		errno = err;
		return false;
	}
	note_connect(c->tally, now() - conn->begin);
	conn->connected = true;
	return send(conn->fd, REQUEST, sizeof(REQUEST) - 1, MSG_NOSIGNAL) == sizeof(REQUEST) - 1 &&
	       !epoll_ctl(c->epoll, EPOLL_CTL_MOD, conn->fd, &event);
}

/* Returns 1 while the connection goes on, 0 when it has ended well, and -1 when it has failed. */
static int hear(struct client *c, struct connection *conn)
{
	char got[4096];
	ssize_t n;

	if (!conn->connected)
		return ask(c, conn) ? 1 : -1;
	while ((n = recv(conn->fd, got, sizeof(got), 0)) > 0) {
		if (!conn->answered &&
		    ((size_t)n < strlen(GOOD) || memcmp(got, GOOD, strlen(GOOD)) != 0)) {
			errno = EBADMSG;
			return -1;
		}
		conn->answered = true;
	}
	if (n < 0)
		return errno == EAGAIN ? 1 : -1;
	errno = ENODATA;
	return conn->answered ? 0 : -1;
}

/* --- one client ------------------------------------------------------------------------------- */

static bool goes_on(const struct client *c)
{
	return !*over && now() < c->end && c->tally->errors < ERRORS_MAX;
}

static void tell_error(const struct client *c, const struct connection *conn, const char *what)
{
	struct sockaddr_in from = {0};
	socklen_t len = sizeof(from);
	char addr[INET_ADDRSTRLEN];

	if (c->tally->errors >= TOLD_MAX)
		return;
	(void)getsockname(conn->fd, (struct sockaddr *)&from, &len);
	fprintf(stderr, "few_ports: %s:%u: began at %.3f s, failed at %.3f s%s: %s\n",
		inet_ntop(AF_INET, &from.sin_addr, addr, sizeof(addr)), ntohs(from.sin_port),
		conn->begin - c->begin, now() - c->begin, conn->connected ? ", connected" : "",
		what);
}

/* Returns whether another connection has taken the place of this one. */
static bool replace(struct client *c, struct connection *conn, bool good)
{
	if (!good) {
		c->tally->refused += !conn->connected && errno == ECONNREFUSED;
		tell_error(c, conn, strerror(errno));
	}
	if (now() - conn->begin > c->tally->whole)
		c->tally->whole_at = conn->begin - c->begin;
	keep_longest(&c->tally->whole, now() - conn->begin);
	close(conn->fd);
	conn->fd = -1;
	c->tally->errors += !good;
	c->tally->good += good;
	if (!goes_on(c))
		return false;
	c->tally->count += good;
	if (open_connection(c, conn))
		return true;
	c->tally->errors = ERRORS_MAX;
	return false;
}

static int run_client(struct client *c)
{
	struct epoll_event events[AT_ONCE];
	int open = AT_ONCE;

	srandom((unsigned int)getpid());
	c->epoll = epoll_create1(0);
	for (int i = 0; i < AT_ONCE; i++)
		if (!open_connection(c, &c->connections[i]))
			return 1;
	while (open && now() < c->end + WAIT_S) {
		int n = epoll_wait(c->epoll, events, AT_ONCE, 100);

		if (*over && now() < c->end)
			c->end = now();
		for (int i = 0; i < n; i++) {
			struct connection *conn = events[i].data.ptr;
			int more = hear(c, conn);

			if (more <= 0 && !replace(c, conn, !more))
				open--;
		}
	}
	for (int i = 0; i < AT_ONCE; i++) {
		const struct connection *conn = &c->connections[i];

		if (conn->fd < 0)
			continue;
		keep_longest(&c->tally->whole, now() - conn->begin);
		tell_error(c, conn, "still open");
		if (conn->connected) {
			c->tally->errors++;
		} else {
			c->tally->unfinished++;
			note_connect(c->tally, now() - conn->begin);
		}
	}
	return 0;
}

/* ---------------------------------------------------------------------------------------------- */

static bool parse(struct client *c, char **argv)
{
	unsigned long first = strtoul(argv[4], NULL, 10), last = strtoul(argv[5], NULL, 10);
	char *rest;

	c->to = (struct sockaddr_in){.sin_family = AF_INET};
	c->to_first = strtoul(argv[2], &rest, 10);
	c->to_last = *rest == '-' ? strtoul(rest + 1, NULL, 10) : c->to_first;
	c->first = (uint16_t)first;
	c->last = (uint16_t)last;
	return inet_pton(AF_INET, argv[1], &c->to.sin_addr) == 1 && first && first <= last &&
	       last <= UINT16_MAX && last - first >= AT_ONCE && c->to_first <= c->to_last;
}

static void print_sum(const struct tally *tallies, int clients, double seconds)
{
	struct tally sum = {0};

	for (int i = 0; i < clients; i++) {
		sum.count += tallies[i].count;
		sum.good += tallies[i].good;
		sum.slow += tallies[i].slow;
		sum.unfinished += tallies[i].unfinished;
		sum.errors += tallies[i].errors;
		sum.refused += tallies[i].refused;
		keep_longest(&sum.longest, tallies[i].longest);
		if (tallies[i].whole > sum.whole)
			sum.whole_at = tallies[i].whole_at;
		keep_longest(&sum.whole, tallies[i].whole);
	}
	printf("{\"count\": %" PRIu64 ", \"seconds\": %.6f, \"slow\": %" PRIu64
	       ", \"longest_ms\": %.3f, \"whole_ms\": %.3f, \"unfinished\": %" PRIu64
	       ", \"errors\": %" PRIu64 ", \"refused\": %" PRIu64 ", \"good\": %" PRIu64
	       ", \"whole_at\": %.3f}\n",
	       sum.count, seconds, sum.slow, sum.longest * 1e3, sum.whole * 1e3, sum.unfinished,
	       sum.errors, sum.refused, sum.good, sum.whole_at);
}

int main(int argc, char **argv)
{
	/* One more, for <over>. */
	struct tally *tallies = mmap(NULL, (CLIENTS_MAX + 1) * sizeof(*tallies),
				     PROT_READ | PROT_WRITE, MAP_SHARED | MAP_ANONYMOUS, -1, 0);
	struct sigaction term = {.sa_handler = on_term, .sa_flags = SA_RESTART};
	int clients = argc - 6, failed = 0, status;
	double seconds = argc > 3 ? atof(argv[3]) : 0;
	struct client c = {0};

	if (clients < 1 || clients > CLIENTS_MAX || tallies == MAP_FAILED || seconds <= 0 ||
	    !parse(&c, argv)) {
		fprintf(stderr, "usage: few_ports ADDR PORT[-PORT] SECONDS FIRST LAST SOURCE..\n");
		return 2;
	}
	over = (volatile sig_atomic_t *)&tallies[CLIENTS_MAX];
	sigaction(SIGTERM, &term, NULL);
	c.begin = now();
	c.end = c.begin + seconds;
	for (int i = 0; i < clients; i++) {
		pid_t child;

		c.tally = &tallies[i];
		c.from = (struct sockaddr_in){.sin_family = AF_INET, .sin_port = htons(c.first)};
		if (inet_pton(AF_INET, argv[6 + i], &c.from.sin_addr) != 1) {
			fprintf(stderr, "few_ports: %s is no IPv4 address\n", argv[6 + i]);
			failed = 1;
			break;
		}
		child = fork();
		if (!child) {
			prctl(PR_SET_PDEATHSIG, SIGKILL);
			_exit(run_client(&c));
		}
		failed |= child < 0;
	}
	while (wait(&status) > 0)
		failed |= status;
	print_sum(tallies, clients, seconds);
	return failed ? 1 : 0;
}
