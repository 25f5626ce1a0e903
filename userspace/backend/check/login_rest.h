/* SPDX-License-Identifier: MIT */
/*
 * The rest of a login whose check has been given up, after a timeout or for a reload. MySQL blocks
 * a host that often leaves in the middle of a login. Checks of a slow server would thus lock all
 * clients out, also after the server has recovered.
 *
 * A query is waited for as well. A pooler passes a request to cancel it on only while its client is
 * there. And MySQL ends the wait for a lock if the client has gone, but not if a goodbye is unread.
 */
#ifndef LB_BACKEND_CHECK_LOGIN_REST_H
#define LB_BACKEND_CHECK_LOGIN_REST_H

#include "backend/check/answer.h"

struct lb_login_rest;

/*
 * Returns a conversation that continues <a> up to the end of the login or query, and then says
 * goodbye. It may outlive a->config. NULL: the server does not mind being left now, or there is no
 * memory.
 */
struct lb_login_rest *lb_login_rest_new(const struct lb_answer *a);
struct lb_answer *lb_login_rest_answer(struct lb_login_rest *r);
/* Does nothing for NULL inside. */
void lb_login_rest_free(struct lb_login_rest **pr);

#endif
