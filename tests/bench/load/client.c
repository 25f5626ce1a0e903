/* SPDX-License-Identifier: MIT */
/*
 * The clients. Jobs arrive at random times (Poisson) and in an open loop: a slow balancer gets as
 * many as a fast one, and latency counts from when a job was due.
 *
 * Each line of the input is an order, "SECONDS RATE SEED". The client begins jobs for that long,
 * and prints how many. Equal orders give equal traffic. Jobs go on after their order has ended.
 * At the end of the input, the client waits for all jobs and prints their tally.
 */
#include <err.h>
#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include "flow.h"

#define BURST_MAX 16 /* jobs that begin before the client looks at its connections again */
#define LATE_S    5  /* a job that cannot begin so long after its order's end has failed */

static const char *const protocols[PROTOCOLS] = {
	[PLAIN] = "plain", [SNI] = "sni", [PROXY] = "proxy", [TLS] = "tls", [UDP] = "udp",
};

static const struct traffic traffics[] = {
	{"web", 4000, .is_web = true},
	{"new", 150, .kept = 0},
	{"kept", 150, .kept = 64},
	{"bulk", 1000000, .kept = 4},
};

static int flows_fd;

static enum protocol client_protocol(const char *name)
{
	for (enum protocol protocol = PLAIN; protocol < PROTOCOLS; protocol++)
		if (!strcmp(name, protocols[protocol]))
			return protocol;
	errx(2, "`%s` is no protocol", name);
}

static const struct traffic *client_traffic(const char *name)
{
	for (size_t i = 0; i < sizeof(traffics) / sizeof(*traffics); i++)
		if (!strcmp(name, traffics[i].name))
			return &traffics[i];
	errx(2, "`%s` is no kind of traffic", name);
}

/* Works until the next event or the time `until`. Returns whether `input` is readable. */
static bool client_work(double until, int input)
{
	struct pollfd fds[2] = {{flows_fd, POLLIN, 0}, {input, POLLIN, 0}};

	poll_until(fds, 2, fmin(until, timers_next()));
	flows_work();
	return fds[1].revents;
}

/* Returns the number of jobs. */
static unsigned long client_run(double seconds, double rate)
{
	double due = now(), end = due + seconds;
	uint64_t seed = 0;
	unsigned long jobs = 0;

	while (due < end || now() < end) {
		bool is_full = false;

		for (int i = 0; i < BURST_MAX && due < end && due <= now(); i++) {
			if (now() > end + LATE_S)
				tally.failed++;
			else if ((is_full = !flows_begin(due, seed)))
				break;
			jobs++;
			due -= log(1 - drand48()) / rate;
			seed = (uint64_t)(drand48() * 0x1p48) * 0x9e3779b97f4a7c15 >> 16;
		}
		client_work(is_full ? HUGE_VAL : fmin(due, end), -1);
	}
	return jobs;
}

/* Returns false at the end of the input. */
static bool client_obey(void)
{
	char line[100], seconds[32], rate[32], seed[32];

	while (!client_work(HUGE_VAL, STDIN_FILENO))
		continue;
	if (!fgets(line, sizeof(line), stdin))
		return false;
	if (sscanf(line, "%31s %31s %31s", seconds, rate, seed) != 3)
		errx(2, "an order is SECONDS RATE SEED");
	srand48((long)number_from(seed, 0, INT32_MAX));
	printf("{\"jobs\": %lu}\n",
	       client_run(number_from(seconds, 0, 3600), number_from(rate, 1, 1e6)));
	return true;
}

/* Returns the latency in ms that this share of the answered jobs did not exceed. */
static double client_latency(double share)
{
	unsigned long total = 0, seen = 0;

	for (int i = 0; i < LATENCY_BUCKETS; i++)
		total += tally.latencies[i];
	for (int i = 0; total && i < LATENCY_BUCKETS; i++) {
		seen += tally.latencies[i];
		if ((double)seen >= share * (double)total)
			return pow(LATENCY_STEP, i + 1) / 1e3;
	}
	return 0;
}

int client_main(char **words)
{
	flows_fd = flows_init(address_from(words[0], words[1]), client_protocol(words[2]),
			      client_traffic(words[3]));
	setvbuf(stdin, NULL, _IONBF, 0); /* a buffer would hide an order from poll() */
	puts("{}");
	while (client_obey())
		continue;
	while (tally.running)
		client_work(HUGE_VAL, -1);
	printf("{\"served\": %lu, \"failed\": %lu, \"errno\": %d, \"bytes\": %lu, "
	       "\"p50\": %f, \"p99\": %f}\n",
	       tally.served, tally.failed, tally.last_error, tally.bytes, client_latency(0.5),
	       client_latency(0.99));
	return 0;
}
