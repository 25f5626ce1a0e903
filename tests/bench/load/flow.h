/* SPDX-License-Identifier: MIT */
/* The connections of the client. A job is a connection, or a request on a kept connection. */
#ifndef LB_TESTS_BENCH_FLOW_H
#define LB_TESTS_BENCH_FLOW_H

#include "load.h"

#define LATENCY_STEP    1.01 /* bucket n of the histogram begins at LATENCY_STEP^n microseconds */
#define LATENCY_BUCKETS 2000

enum protocol { PLAIN, SNI, PROXY, TLS, UDP, PROTOCOLS };

struct traffic {
	const char *name;
	unsigned int answer_bytes; /* the median, if the traffic is web-like */
	unsigned int kept;         /* connections that carry all jobs; 0: a new one for each job */
	bool is_web;               /* several answers of random sizes, with pauses */
};

struct tally {
	unsigned long running, served, failed, bytes;
	unsigned long latencies[LATENCY_BUCKETS]; /* from when a job was due to its first answer */
	int last_error;                           /* errno of the last job that failed */
};

extern struct tally tally;

/* Returns a descriptor that is readable when flows_work() has events to handle. */
int flows_init(const struct addrinfo *to, enum protocol protocol, const struct traffic *traffic);
/* Returns false if the job has to wait for a kept connection. Equal seeds give equal jobs. */
bool flows_begin(double due, uint64_t seed);
/* Handles events and timers, and fails the jobs that have waited too long. */
void flows_work(void);

#endif
