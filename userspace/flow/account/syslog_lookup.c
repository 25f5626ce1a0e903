/* SPDX-License-Identifier: MIT */
/* See syslog_lookup.h. */
#include "flow/account/syslog_lookup.h"

#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "backend/discovery/resolve.h"
#include "base/clock.h"

#define TIMEOUT_MS 5000u
/* An answer is used for its TTL within these bounds. A failure is repeated after the first. */
#define KEEP_MIN_S 2u
#define KEEP_MAX_S 30u

static void lookup_on_answer(void *arg, const struct lb_resolve_answer *answer)
{
	struct lb_syslog_lookup *l = arg;

	l->resolve = NULL;
	l->next_ms = lb_clock_ms() + 1000ull * MIN(MAX(answer->ttl_s, KEEP_MIN_S), KEEP_MAX_S);
	if (answer->cause || !answer->count) {
		(void)snprintf(l->cause, sizeof(l->cause), "its name cannot be looked up: %s",
			       answer->cause ? answer->cause : "no address");
		return;
	}
	l->cause[0] = '\0';
	l->count = MIN(answer->count, LB_SYSLOG_ADDRESSES_MAX);
	for (uint32_t i = 0; i < l->count; i++)
		l->found[i] = answer->found[i].addr;
}

static void lookup_begin(struct lb_syslog_lookup *l)
{
	struct lb_resolve_ask ask = {
		.host = l->server.host,
		.port = l->server.port,
		.config = {.family = LB_RESOLVE_FAMILY_ANY, .timeout_ms = TIMEOUT_MS},
		.done = lookup_on_answer,
		.arg = l,
	};
	int err = l->loop ? 0 : lb_loop_new(&l->loop);

	ask.loop = l->loop;
	if (!err)
		err = lb_resolve_start(&l->resolve, &ask);
	if (err)
		lookup_on_answer(l, &(struct lb_resolve_answer){.cause = strerror(-err)});
}

static void lookup_run_once(struct lb_syslog_lookup *l)
{
	lb_loop_stop(l->loop);
	(void)lb_loop_run(l->loop);
}

void lb_syslog_lookup_step(struct lb_syslog_lookup *l, bool wanted)
{
	if (l->server.addr.sa.sa_family) {
		l->found[0] = l->server.addr;
		l->count = 1;
		return;
	}
	if (wanted && !l->resolve && lb_clock_ms() >= l->next_ms)
		lookup_begin(l);
	if (l->resolve)
		lookup_run_once(l);
}

bool lb_syslog_lookup_has(const struct lb_syslog_lookup *l, const struct lb_addr *addr)
{
	for (uint32_t i = 0; i < l->count; i++)
		if (lb_addr_equal(&l->found[i], addr))
			return true;
	return false;
}

void lb_syslog_lookup_fini(struct lb_syslog_lookup *l)
{
	if (!l->loop)
		return;
	lb_resolve_cancel(&l->resolve);
	/* The loop frees what the lookup has deferred. */
	lookup_run_once(l);
	lb_loop_free(l->loop);
	l->loop = NULL;
}
