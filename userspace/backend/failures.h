/* SPDX-License-Identifier: MIT */
/*
 * Passes failed flows of a backend from many workers to one thread. The thread takes all of them at
 * once, so it is woken once, however many flows fail.
 */
#ifndef LB_BACKEND_FAILURES_H
#define LB_BACKEND_FAILURES_H

#include <stdint.h>

enum lb_failure_kind {
	LB_FAILURE_CONNECT = 0, /* a connect or a TLS handshake has failed */
	LB_FAILURE_RESET,       /* the backend has reset a flow without an answer, or is gone */
	LB_FAILURE_STALLED,     /* the backend does not acknowledge data */
};

/*
 * In place of a client: the backend's firewall may have refused just that client. The failure
 * counts only if the backend also fails a handshake from this host (failover/confirm.h).
 */
#define LB_FAILURE_UNCONFIRMED UINT64_MAX

struct lb_failure {
	struct lb_failure *next;
	uint64_t client; /* hash of the client that may have caused it; 0: no client can have */
};

/* The failures that the thread has not taken yet. All zero: none. */
struct lb_failures {
	struct lb_failure *newest; /* atomic */
};

/*
 * Adds a failed flow. Returns 1 if it is the first one, so that the caller must wake the thread;
 * else 0, or -ENOMEM. Any thread.
 */
int lb_failures_add(struct lb_failures *f, uint64_t client);
/* Takes all failures; NULL: there are none. The caller frees them with lb_failures_free(). */
struct lb_failure *lb_failures_take(struct lb_failures *f);
/* Frees a failure and all that follow it. Does nothing for NULL inside. */
void lb_failures_free(struct lb_failure **first);
/* Takes and frees all failures. */
void lb_failures_drop(struct lb_failures *f);

#endif
