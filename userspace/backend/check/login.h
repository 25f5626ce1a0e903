/* SPDX-License-Identifier: MIT */
/*
 * What the checks of databases share. They exchange messages that have their length in a header,
 * and take these steps: log in, send the query, ask for the role, say goodbye.
 *
 * A server that refuses just this check is alive (login_refusal.h). That is enough, unless the
 * check has a password or a role: then it must get in.
 *
 * A server goes on with a query whose client has left, and keeps its session meanwhile. So a query
 * that takes too long is cancelled over a second connection: see lb_check_manner.cancels.
 */
#ifndef LB_BACKEND_CHECK_LOGIN_H
#define LB_BACKEND_CHECK_LOGIN_H

#include "backend/check/answer.h"
#include "backend/check/login_refusal.h"

#define LB_LOGIN_NO_TLS "the server does not offer it"

/* Values of lb_login_state.obstacle. */
#define LB_LOGIN_NO_METHOD  "the server's login method is not supported"
#define LB_LOGIN_CLEAR_TEXT "the server wants the password in clear text, without TLS"
#define LB_LOGIN_NO_CRYPTO  "OpenSSL cannot compute the login"

struct lb_login_protocol {
	uint32_t head; /* bytes of a header */
	/* Returns the length of the body. An invalid length must become a very large one. */
	uint32_t (*body_bytes)(const uint8_t *head);
	/*
	 * Judges a message, which is in a->message with its header. <body> has the first
	 * <len> of the body's a->number bytes, and a NUL after them.
	 */
	enum lb_verdict (*judge)(struct lb_answer *a, const char *body, size_t len);
	void (*say_query)(struct lb_answer *a, const char *query, size_t len);
	void (*say_goodbye)(struct lb_answer *a);
	const char *default_query; /* "": none */
	const char *role_query;    /* judge() sets a->login.role from its result */
	const char *strange;       /* the cause for an answer of another protocol */
};

/*
 * Cuts the answer into messages, and says goodbye with any verdict after the login. Fails when a
 * login or a result has more than 16 KiB.
 */
enum lb_verdict lb_login_feed(struct lb_answer *a, const struct lb_login_protocol *p,
			      const char *bytes, size_t n);
/* The login or a query has succeeded. Sends the next query, or returns the verdict. */
enum lb_verdict lb_login_go_on(struct lb_answer *a, const struct lb_login_protocol *p);
/* The server goes no further with this check, for the reason <format>. Returns the verdict. */
__attribute__((format(printf, 3, 4))) enum lb_verdict
lb_login_refused(struct lb_answer *a, enum lb_refusal refusal, const char *format, ...);
/* Appends a name of a user or database to the reply, with its terminating NUL. */
void lb_login_say_name(struct lb_answer *a, const char *name);
/* Returns the password; NULL: there is none, or this server must not get it. */
const char *lb_login_password(const struct lb_answer *a);
/* Notes the server's role. Rows that contradict each other make it a replica. */
void lb_login_note_role(struct lb_answer *a, bool primary);

#endif
