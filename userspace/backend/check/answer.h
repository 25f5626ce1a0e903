/* SPDX-License-Identifier: MIT */
/*
 * Judges the answer of a backend to a health check. The answer may arrive in pieces of any size.
 * The protocol decides what counts:
 *
 *   http           the status of the first response that is not interim (1xx), in HTTP/1.0 or 1.1.
 *                  It is judged as soon as it has arrived; the rest of the response is ignored.
 *   tcp            With `expect`, the answer must begin with it. Without, no answer is needed.
 *   mysql, pgsql   whether the server accepts logins and answers a query (login.h)
 *
 * This file knows no descriptor and no clock. Any thread may call these functions.
 */
#ifndef LB_BACKEND_ANSWER_H
#define LB_BACKEND_ANSWER_H

#include <stddef.h>
#include <stdint.h>

#include "config/config.h"

enum lb_verdict { LB_VERDICT_MORE, LB_VERDICT_GOOD, LB_VERDICT_BAD };

/* What a check that logs in waits for. */
enum lb_login_stage {
	LB_LOGIN_LOGIN = 0, /* the end of the login */
	LB_LOGIN_RESULT,    /* the answer to the query */
	LB_LOGIN_COLUMNS,   /* mysql: the end of the result's columns */
	LB_LOGIN_ROWS,      /* mysql: the end of its rows */
};

struct lb_answer {
	const struct lb_health_check_config *config;
	uint32_t bytes;  /* received so far */
	uint32_t at;     /* position in the status line, in `expect`, or in a login message */
	uint32_t line;   /* http: length of the current header line of an interim response */
	bool in_headers; /* http: the headers of an interim response are being read */
	uint16_t status; /* http: the status code */
	char cause[128]; /* after LB_VERDICT_BAD: what was wrong, in a few words */
	bool strange;    /* <cause> does not say what the backend has sent */
	/*
	 * Bytes to send to the backend after lb_answer_init() and after each lb_answer_feed(),
	 * whatever the verdict. The caller sets <reply_len> to 0 when it has sent them.
	 */
	char reply[512];
	size_t reply_len;
	enum lb_login_stage stage;
	uint32_t size;     /* login: length of the message's body */
	char message[256]; /* login: the first bytes of the message, from its header on */
};

/* Prepares <a> for a new answer. <config> must outlive <a>. */
void lb_answer_init(struct lb_answer *a, const struct lb_health_check_config *config);
/*
 * Judges the next <n> bytes. Must not be called again after GOOD or BAD. With <n> 0 it returns GOOD
 * if no answer is needed.
 */
enum lb_verdict lb_answer_feed(struct lb_answer *a, const char *bytes, size_t n);
/* The backend has closed the connection. Returns BAD and sets a->cause. */
enum lb_verdict lb_answer_end(struct lb_answer *a);

#endif
