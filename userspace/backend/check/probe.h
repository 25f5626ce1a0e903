/* SPDX-License-Identifier: MIT */
/*
 * A single health check of a backend: connects, sends the request, reads the answer and judges it.
 * The owner can start a probe again after it has ended. A probe ends by itself, at the latest after
 * `connect_timeout_ms` and `timeout_ms`. It holds one descriptor while it runs, and nothing
 * otherwise.
 *
 * When it has its result or is stopped, it says the goodbye of its protocol, and leaves the end of
 * the connection to hang_up.h. A probe that has nothing to send and needs no answer stays unseen
 * (lb_source_prepare_unseen()). Servers log a client that leaves without a word, and some block it.
 *
 * The loop's thread only.
 */
#ifndef LB_BACKEND_CHECK_PROBE_H
#define LB_BACKEND_CHECK_PROBE_H

#include "backend/check/answer.h"
#include "backend/check/hang_up.h"
#include "loop/loop.h"
#include "tls/backend.h"

/* Longest PROXY header: that of version 1 with two IPv6 addresses. */
#define LB_PROBE_HEADER_MAX 108u

enum lb_probe_result {
	LB_PROBE_GOOD,
	LB_PROBE_BAD,
	LB_PROBE_PAUSED, /* the backend has answered with a `pause_status` */
	/* alive, but it may fail some clients; it gets them only if no other backend passes */
	LB_PROBE_IMPAIRED,
	/* not checked: this host has no free descriptor, memory, port or address */
	LB_PROBE_SKIPPED,
};

struct lb_probe {
	/*
	 * The owner sets these members before the first start. <config> and <request> stay the
	 * owner's.
	 */
	struct lb_loop *loop;
	struct lb_hang_ups *hang_ups;
	const struct lb_health_check_config *config;
	struct lb_addr addr;
	const char *request;
	size_t request_len;
	/* version of the PROXY header at the start of the connection; OFF: no header */
	enum lb_proxy_protocol proxy;
	/* NULL: no TLS; else must outlive the probe */
	struct lb_backend_tls *tls;
	bool tls_within; /* the protocol says when TLS begins; else it does with the first byte */
	/* server name for lb_backend_tls_open_check(); stays the owner's */
	const char *server_name;
	/* the probe connects from its first source (source.h); NULL: from any address */
	const struct lb_backend *backend;
	/* the source if <addr> is of another family than <backend>; no family: any address */
	struct lb_addr other_source;
	/*
	 * Called once for every start, unless the probe is stopped before. <cause> says in a few
	 * words what went wrong; NULL: nothing. It is valid until the callback returns.
	 */
	void (*done)(struct lb_probe *p, enum lb_probe_result result, const char *cause);
	/* The owner may change this before each start. */
	struct lb_check_manner manner;
	/* Each start sets these three members, and the owner may read them. */
	struct lb_addr source; /* the configured address that it leaves from; no family: none */
	bool lacks_source;     /* this host has no configured address, so it leaves from another */
	/* The hang-up of a check that may keep a slot of the server (piles_up); 0: none. */
	uint64_t left;
	/* Only probe.c uses the members below. */
	struct lb_watch watch;
	struct lb_timer timer;
	struct lb_answer answer;
	struct ssl_st *ssl; /* NULL: the TLS handshake has not begun, or there is no TLS */
	char header[LB_PROBE_HEADER_MAX];
	size_t header_len;
	size_t sent;      /* bytes of header and request together */
	bool by_datagram; /* the socket is one of UDP */
	bool unseen;      /* it only makes a handshake */
	bool connected;
	bool talked;     /* a reply has been sent, or anything received */
	bool connecting; /* the timer runs for `connect_timeout_ms` */
	bool shaken;     /* the TLS handshake is complete */
	bool silent;   /* the request is sent; only replies to the backend's messages may follow */
	bool answered; /* the protocol has come to a verdict */
	bool broken;   /* the connection or its TLS has failed */
	int error;     /* errno value if the probe could not start, else 0 */
	uint64_t start_ms;
};

/* Prepares a probe for its first start. The owner has set its members before. */
void lb_probe_init(struct lb_probe *p);
/* Starts a probe that does not run. Never calls <done> before it returns. */
void lb_probe_start(struct lb_probe *p);
/* Whether the time of the probe has run out in a query that can be cancelled. */
bool lb_probe_has_overrun(const struct lb_probe *p);
/* Starts such a probe again, to cancel its query. The result then means nothing. */
void lb_probe_cancel_query(struct lb_probe *p);
/* Aborts the probe without calling <done>. Does nothing if it does not run. */
void lb_probe_stop(struct lb_probe *p);

#endif
