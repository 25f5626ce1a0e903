/* SPDX-License-Identifier: MIT */
/*
 * Logs in to a database without a password, as a health check. Supports the protocols of MySQL,
 * which MariaDB speaks too, and PostgreSQL. Only answer.c calls these functions, and answer.h
 * applies to them.
 *
 * The check succeeds when the server accepts logins: it has let the user in, asked for a password,
 * or refused just this user or its database. If the user is in, the server must also answer the
 * query. Any other error fails the check, and its text is the cause.
 */
#ifndef LB_BACKEND_LOGIN_H
#define LB_BACKEND_LOGIN_H

#include "backend/check/answer.h"

void lb_login_begin(struct lb_answer *a);
enum lb_verdict lb_login_feed(struct lb_answer *a, const char *bytes, size_t n);

#endif
