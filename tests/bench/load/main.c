/* SPDX-License-Identifier: MIT */
/*
 * bench-load: the clients, the backends, the long cable and the CPU meter of the benchmark.
 * scripts/benchmarks/bench_load.py drives it. Each command prints one line when it is ready,
 * answers in lines of JSON, and ends with its parent.
 */
#include <err.h>
#include <errno.h>
#include <math.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/prctl.h>

#include "load.h"

static const struct command {
	const char *name, *usage;
	int words;
	int (*run)(char **words);
} commands[] = {
	{"client", "ADDR PORT plain|sni|proxy|tls|udp web|new|kept|bulk", 4, client_main},
	{"backend", "ADDR FIRST_PORT PORTS BALANCER", 4, backend_main},
	{"cable", "NAMESPACE DEVICE CLIENT_NAMESPACE CLIENT_DEVICE", 4, cable_main},
	{"meter", "", 0, meter_main},
};

double seconds_of(clockid_t clock)
{
	struct timespec ts;

	clock_gettime(clock, &ts);
	return (double)ts.tv_sec + (double)ts.tv_nsec / 1e9;
}

double now(void)
{
	return seconds_of(CLOCK_MONOTONIC);
}

double number_from(const char *text, double least, double most)
{
	char *end;
	double number = strtod(text, &end);

	if (end == text || *end || !(number >= least && number <= most))
		errx(2, "`%s` is no number from %g to %g", text, least, most);
	return number;
}

struct addrinfo *address_from(const char *host, const char *port)
{
	struct addrinfo *found, hints = {.ai_flags = AI_NUMERICHOST | AI_NUMERICSERV};

	if (getaddrinfo(host, port, &hints, &found))
		errx(2, "`%s` and `%s` are no address and port", host, port);
	return found;
}

void watch(int epoll, int operation, int fd, uint32_t events, void *owner)
{
	if (epoll_ctl(epoll, operation, fd, &(struct epoll_event){events, {.ptr = owner}}))
		err(1, "epoll_ctl");
}

void poll_until(struct pollfd *fds, nfds_t count, double until)
{
	struct timespec wait = {.tv_nsec = (long)(fmin(fmax(until - now(), 0), 0.1) * 1e9)};

	if (ppoll(fds, count, &wait, NULL) < 0 && errno != EINTR)
		err(1, "ppoll");
}

int main(int argc, char **argv)
{
	const struct command *end = commands + sizeof(commands) / sizeof(*commands);

	setlinebuf(stdout);
	signal(SIGPIPE, SIG_IGN);
	prctl(PR_SET_PDEATHSIG, SIGKILL);
	for (const struct command *c = commands; c < end; c++)
		if (argc == c->words + 2 && !strcmp(argv[1], c->name))
			return c->run(argv + 2);
	for (const struct command *c = commands; c < end; c++)
		fprintf(stderr, "usage: bench-load %s %s\n", c->name, c->usage);
	return 2;
}
