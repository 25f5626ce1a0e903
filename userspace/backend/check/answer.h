/* SPDX-License-Identifier: MIT */
/*
 * What a protocol of health checks implements: it writes the request, and judges the backend's
 * answer, which may arrive in pieces of any size. backend/check/probe.c does the rest for all
 * protocols: the connection, the PROXY header, TLS and the time limit.
 *
 * A protocol is one file of this folder and one line of config/health_check.def. This folder knows
 * no descriptor and no clock. Any thread may call these functions.
 */
#ifndef LB_BACKEND_CHECK_ANSWER_H
#define LB_BACKEND_CHECK_ANSWER_H

#include "backend/check/login_state.h"
#include "config/config.h"

enum lb_verdict { LB_VERDICT_MORE, LB_VERDICT_GOOD, LB_VERDICT_BAD };

/* Bytes of an answer that the cause of a failure may quote. */
#define LB_ANSWER_SEEN_MAX 48u
/* Room for lb_answer_explain(). Each quoted byte may become an escape of four characters. */
#define LB_ANSWER_CAUSE_BYTES (160 + 4 * LB_ANSWER_SEEN_MAX)

/* What a conversation knows of the checks before it. All zero: it is an ordinary one. */
struct lb_check_manner {
	bool modest;  /* it leaves out what the server has denied: see lb_answer.denied */
	bool proven;  /* the server has let an earlier check in */
	bool overran; /* a query has timed out, and no check has passed since */
	bool holds;   /* it only connects, because the server is still busy with an earlier check */
	bool aside;   /* it asks only lb_answer.aside, after a connection without an answer */
	/* If this session is known, the conversation is no check, and only cancels its query. */
	struct lb_login_session cancels;
};

/* One check's conversation with a backend. */
struct lb_answer {
	const struct lb_health_check_config *config;
	struct lb_check_manner manner;
	char cause[128];     /* after LB_VERDICT_BAD: what was wrong, in a few words */
	const char *awaited; /* follows "no answer" in a cause; may be NULL */
	bool strange;        /* <cause> does not say what the backend has sent */
	bool late;           /* <cause> says that the time is over */
	bool starved;        /* BAD, because this host has no memory: the check does not count */
	bool pauses;         /* BAD, because the backend asks for a pause: see health.h */
	bool impaired;       /* BAD, but the backend is better than none: see LB_PROBE_IMPAIRED */
	bool denied;         /* GOOD, but the server has denied something, and may count that */
	bool secure;         /* the connection has TLS; set by the caller */
	char warning[384];   /* after LB_VERDICT_GOOD: what the operator should know, if anything */
	/*
	 * For protocols that begin TLS in their own way. The caller sets <wants_tls> until the
	 * handshake is complete. The protocol sets <start_tls> when the handshake is to follow its
	 * reply. After it, the caller clears both and feeds 0 bytes.
	 */
	bool wants_tls;
	bool start_tls;
	/* Why the server is not trusted, if so. The protocol ends in order, without secrets. */
	char tls_fault[96];
	/*
	 * Bytes to send to the backend after lb_answer_init() and after each lb_answer_feed(),
	 * whatever the verdict. The caller sets <reply_len> to 0 when it has sent them.
	 */
	char reply[LB_CHECK_TURN_MAX];
	size_t reply_len;
	char aside[32]; /* another question, for a backend that leaves the first one unanswered */
	size_t aside_len;
	char seen[LB_ANSWER_SEEN_MAX]; /* the first bytes of the answer */
	size_t seen_count;             /* a protocol sets it to 0 when another answer begins */
	/* The rest belongs to the protocol, and is zero at first. */
	uint32_t bytes;                    /* received so far */
	uint32_t at;                       /* position in the present message */
	uint32_t stage;                    /* what the protocol waits for */
	uint32_t number;                   /* from the present message: its status or its length */
	char message[1024];                /* the first bytes of the present message */
	uint32_t step;                     /* the step that a cause names, from 1; 0: none */
	bool mid_line;                     /* the answer before was left in the middle of a line */
	bool passes_at_end;                /* the answer is good if nothing more arrives */
	uint8_t found[LB_CHECK_STEPS_MAX]; /* flags: what the answer has shown so far */
	struct lb_text kept;               /* see search.h; freed with the verdict */
	size_t kept_room;
	/* By step: where the search for its pattern goes on. */
	uint32_t searched[LB_CHECK_STEPS_MAX];
	uint32_t work; /* of all searches for patterns (base/pattern.h) */
	struct lb_login_state login;
};

struct lb_check_ops {
	/*
	 * Writes what every check sends first; called once for each backend, which <host> names.
	 * NULL: nothing, or what begin() says.
	 */
	void (*request)(const struct lb_health_check_config *config, const char *host, FILE *out);
	/* Begins a conversation, as with lb_answer_say(). May be NULL. */
	void (*begin)(struct lb_answer *a);
	/* Whether the conversation that has just begun needs no answer. NULL: it always does. */
	bool (*needs_no_answer)(const struct lb_answer *a);
	/*
	 * See lb_answer_feed(). It must come to a verdict within a bounded number of bytes. NULL:
	 * the protocol works only by datagram.
	 */
	enum lb_verdict (*feed)(struct lb_answer *a, const char *bytes, size_t n);
	/* See lb_answer_take(). Only protocols that work by datagram have it. */
	enum lb_verdict (*take)(struct lb_answer *a, const char *datagram, size_t n);
	/*
	 * No more bytes will come: the backend has <closed> the connection, or the time is over.
	 * MORE, or no function: the check fails for just that cause.
	 */
	enum lb_verdict (*end)(struct lb_answer *a, bool closed);
	/* Says the protocol's goodbye, unless it has been said. May be NULL. */
	void (*goodbye)(struct lb_answer *a);
	const char *alpn;   /* what a check over TLS offers; NULL: nothing */
	bool server_closes; /* after a good answer, the check lets the backend close first */
	bool piles_up;      /* a check that has timed out may keep a scarce slot of the server */
	bool needs_whole_login; /* see login_rest.h */
};

#define LB_CHECK_PROTOCOL(symbol, name, tls, keys, help) \
	extern const struct lb_check_ops lb_check_##name;
#include "config/health_check.def"
#undef LB_CHECK_PROTOCOL
const struct lb_check_ops *lb_check_ops_of(const struct lb_health_check_config *config);

/* Prepares <a> for a new answer. <config> must outlive <a>. */
void lb_answer_init(struct lb_answer *a, const struct lb_health_check_config *config);
/* The same for a conversation that may be no ordinary one. */
void lb_answer_init_in(struct lb_answer *a, const struct lb_health_check_config *config,
		       struct lb_check_manner manner);
/* Frees what a conversation without a verdict holds. May be called again, and for a zeroed <a>. */
void lb_answer_fini(struct lb_answer *a);
/*
 * Judges the next <n> bytes. Must not be called again after GOOD or BAD. With <n> 0 it returns GOOD
 * if no answer is needed.
 */
enum lb_verdict lb_answer_feed(struct lb_answer *a, const char *bytes, size_t n);
/* The same for a check by datagram. MORE: this one is no answer to the check. */
enum lb_verdict lb_answer_take(struct lb_answer *a, const char *datagram, size_t n);
/* The backend has closed the connection. Returns GOOD, or BAD and sets a->cause. */
enum lb_verdict lb_answer_end(struct lb_answer *a);
/* The same when `timeout_ms` is over, and the request has been sent. */
enum lb_verdict lb_answer_expire(struct lb_answer *a);
/* The conversation is given up: appends the protocol's goodbye to the reply, if it has one. */
void lb_answer_goodbye(struct lb_answer *a);
/*
 * Writes <cause> for people: with the step that has failed, and with the beginning of a strange
 * answer, from which secrets are removed. Returns <buf>.
 */
const char *lb_answer_explain(const struct lb_answer *a, const char *cause,
			      char buf[LB_ANSWER_CAUSE_BYTES]);

/* --- for the protocols ------------------------------------------------------------------------ */

/*
 * Appends <bytes> to the reply. They always fit, unless the server sends further messages without
 * waiting for replies. Then they are dropped.
 */
void lb_answer_say(struct lb_answer *a, const void *bytes, size_t n);
/* Appends to a->seen as much as fits. lb_answer_feed() does so with all bytes. */
void lb_answer_see(struct lb_answer *a, const char *bytes, size_t n);
/* Sets a->warning. */
__attribute__((format(printf, 2, 3))) void lb_answer_warn(struct lb_answer *a, const char *format,
							  ...);
/* Sets a->cause, and returns BAD. */
__attribute__((format(printf, 2, 3))) enum lb_verdict lb_answer_bad(struct lb_answer *a,
								    const char *format, ...);
/* The same for a backend that is better than none. */
enum lb_verdict lb_answer_impaired(struct lb_answer *a, const char *cause);
/* The same for an answer that is not of the protocol. The log then quotes its first bytes. */
enum lb_verdict lb_answer_strange(struct lb_answer *a, const char *cause);

#endif
