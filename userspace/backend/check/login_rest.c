/* SPDX-License-Identifier: MIT */
/* See login_rest.h. */
#include "backend/check/login_rest.h"

#include <stdlib.h>

#include "base/cleanup.h"

struct lb_login_rest {
	struct lb_answer answer;
	struct lb_health_check_config config;
	char user[LB_CHECK_USER_MAX + 1];
	char password[LB_CHECK_PASSWORD_MAX + 1];
	char no_query[1];
};

struct lb_login_rest *lb_login_rest_new(const struct lb_answer *a)
{
	const char *password = lb_health_check_password(a->config);
	struct lb_login_rest *r;

	if (!lb_check_ops_of(a->config)->needs_whole_login && a->login.stage <= LB_LOGIN_LOGIN)
		return NULL;
	r = calloc(1, sizeof(*r));
	if (!r)
		return NULL;
	snprintf(r->user, sizeof(r->user), "%s", a->config->user);
	if (password)
		snprintf(r->password, sizeof(r->password), "%s", password);
	r->config = (struct lb_health_check_config){
		.protocol = a->config->protocol,
		.user = r->user,
		.password = *r->password ? r->password : NULL,
		.query = r->no_query,
	};
	r->answer = *a;
	r->answer.config = &r->config;
	r->answer.wants_tls = r->answer.manner.overran = false;
	/* The rest verifies no certificate, so it sends no password that was meant for TLS. */
	if (a->wants_tls)
		snprintf(r->answer.tls_fault, sizeof(r->answer.tls_fault), "not verified");
	return r;
}

struct lb_answer *lb_login_rest_answer(struct lb_login_rest *r)
{
	return &r->answer;
}

void lb_login_rest_free(struct lb_login_rest **pr)
{
	struct lb_login_rest *r = LB_TAKE_PTR(*pr);

	if (!r)
		return;
	explicit_bzero(r, sizeof(*r));
	free(r);
}
