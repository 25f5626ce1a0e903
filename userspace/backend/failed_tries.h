/* SPDX-License-Identifier: MIT */
/*
 * Failed tries to connect to a backend: what a flow remembers of its own for the access log, and
 * what the daemon's log says. A backend that fails under load must not fill the disk, so the log
 * has at most one line a minute for each backend and each kind of failure.
 */
#ifndef LB_BACKEND_FAILED_TRIES_H
#define LB_BACKEND_FAILED_TRIES_H

#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"

struct lb_backend;

enum lb_try_failure {
	LB_TRY_REFUSED,
	LB_TRY_TIMEOUT,
	LB_TRY_UNREACHABLE,
	LB_TRY_RESET,
	LB_TRY_NO_PORT, /* this host had no local port left */
	LB_TRY_TLS,
	LB_TRY_NO_WAY_BACK, /* see way_back.h */
	LB_TRY_OTHER,       /* another error of the system */
	LB_TRY_FAILURES_MAX_
};

struct lb_failed_try {
	struct lb_addr addr;
	enum lb_try_failure failure;
	int error; /* positive errno; 0: there is none */
};

/* Each address is remembered once for each error that it failed with. */
#define LB_FAILED_TRIES_MAX 8u

struct lb_failed_tries {
	uint32_t count;
	uint32_t more; /* tries that did not fit into <all> */
	struct lb_failed_try all[LB_FAILED_TRIES_MAX];
};

/* What the log last said about one kind of failure of a backend. All zero: nothing yet. */
struct lb_failures_told {
	uint64_t ns;    /* atomic: the time of the last line, lb_clock_ns() */
	uint64_t count; /* atomic: failures since then */
};

/* Returns what an error of connect(2) or of the socket means. <error> is a positive errno. */
enum lb_try_failure lb_try_failure_of(int error);
/* Says for people why a datagram has failed with the positive errno <error>. */
const char *lb_try_udp_cause(int error);

/* Adds <failed> to *tries, which is allocated if it is NULL. Without memory nothing is added. */
void lb_failed_tries_add(struct lb_failed_tries **tries, const struct lb_failed_try *failed);
/*
 * Writes the tries as "ADDRESS:FAILURE", with commas in between. "+N" at the end counts tries that
 * are not remembered. Returns <buf>, or NULL if <tries> is NULL.
 */
const char *lb_failed_tries_format(const struct lb_failed_tries *tries, char *buf, size_t size);
#define LB_FAILED_TRIES_TEXT_MAX 1024
/* Does nothing for NULL inside. */
void lb_failed_tries_free(struct lb_failed_tries **tries);

/*
 * Logs that <count> tries to connect to <b> have failed, unless it was logged less than a minute
 * ago. <cause> says why they failed; the views get it in any case. Any thread.
 */
void lb_failed_tries_log(const char *rule, struct lb_backend *b, enum lb_try_failure failure,
			 const char *cause, uint64_t count);

#endif
