/* SPDX-License-Identifier: MIT */
/*
 * What the checks of databases share. They log in without a password, and exchange messages that
 * have their length in a header.
 *
 * The check succeeds when the server accepts logins: it has let the user in, asked for a password,
 * or refused just this user or its database. If the user is in, the server must also answer the
 * query. Any other error fails the check, and its text is the cause.
 */
#ifndef LB_BACKEND_CHECK_LOGIN_H
#define LB_BACKEND_CHECK_LOGIN_H

#include "backend/check/answer.h"

/* Values of lb_answer.stage. A protocol may add more, for the parts of a result. */
enum {
	LB_LOGIN_LOGIN = 0, /* waits for the end of the login */
	LB_LOGIN_RESULT,    /* waits for the answer to the query */
};

/* The messages of a protocol. */
struct lb_login_messages {
	uint32_t head; /* bytes of a header */
	/* Returns the length of the body. An invalid length must become a very large one. */
	uint32_t (*body_bytes)(const uint8_t *head);
	/*
	 * Judges a message, which is in a->message with its header. <body> has the first <len> of
	 * the body's a->number bytes, and a NUL after them.
	 */
	enum lb_verdict (*judge)(struct lb_answer *a, const char *body, size_t len);
	const char *strange; /* the cause for an answer of another protocol */
};

/* Cuts the answer into messages. Fails when a login or a result has more than 16 KiB. */
enum lb_verdict lb_login_feed(struct lb_answer *a, const struct lb_login_messages *m,
			      const char *bytes, size_t n);
/* Appends a name of a user or database to the reply, with its terminating NUL. */
void lb_login_say_name(struct lb_answer *a, const char *name);
/*
 * The server has let the user in. Returns the length of <query>, which the caller then sends; 0:
 * there is none, and the check can end.
 */
size_t lb_login_begin_query(struct lb_answer *a, const char *query);
/*
 * Whether an error is about the user or the database of the check. SQLSTATE class 28 is "invalid
 * authorization", 3D is "invalid catalog name" (SQL:2003). The server has looked at the login then,
 * so it accepts logins.
 */
bool lb_login_is_about_us(const char *state);

#endif
