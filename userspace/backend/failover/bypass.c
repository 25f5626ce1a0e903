/* SPDX-License-Identifier: MIT */
/* See bypass.h. A removed backend is freed at once, so this file keeps a list of addresses. */
#include "backend/failover/bypass.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "backend/failover/backends.h"
#include "backend/source/origin.h"
#include "base/array.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "base/plural.h"
#include "base/server_addr.h"
#include "config/listen.h"
#include "host/conntrack_nat.h"

#define LOOK_MS 3000u
/* A server is given up when so many looks in a row have found it out of service. */
#define LOOKS_OUT 5u
/* Most walks through conntrack's table in one look. Health checks wait meanwhile. */
#define WALKS_MAX 4u

struct bypass_server {
	struct lb_addr addr;
	uint32_t looks_out;
	bool serves; /* in some rule, at this look */
	bool listed; /* in some rule, at this look */
	bool cleared;
};

struct lb_bypasses {
	struct lb_loop *loop;
	const struct lb_backends *backends;
	struct lb_timer look;
	struct bypass_server *all;
	size_t count;
};

/* Returns the rule with <index> if it is a UDP rule in service, else NULL. */
static const struct lb_rule *bypass_udp_rule(const struct lb_bypasses *p, size_t index)
{
	struct lb_rule *rules;

	(void)lb_backends_rules(p->backends, &rules);
	if (!lb_backends_is_served(p->backends, index) || !lb_config_is_udp(rules[index].config))
		return NULL;
	return &rules[index];
}

static size_t bypass_count_rules(const struct lb_bypasses *p)
{
	struct lb_rule *rules;

	return lb_backends_rules(p->backends, &rules);
}

/* --- the list of servers ---------------------------------------------------------------------- */

/* Appends the backends of <pool> that get their clients' addresses. Returns 0 or -ENOMEM. */
static int bypass_append(struct lb_bypasses *p, struct lb_pool *pool)
{
	struct lb_backend **all;
	uint32_t count;
	int err = lb_pool_snapshot(pool, &all, &count);

	if (err)
		return err;
	for (uint32_t i = 0; i < count && !err; i++) {
		const struct bypass_server s = {
			.addr = all[i]->addr,
			.serves = !(__atomic_load_n(&all[i]->out, __ATOMIC_RELAXED) &
				    (LB_BACKEND_DOWN | LB_BACKEND_EJECTED)),
			.listed = true,
		};

		if (lb_backend_keeps_clients(all[i]))
			err = LB_ARRAY_APPEND(p->all, p->count, s);
	}
	lb_pool_snapshot_free(&all, count);
	return err;
}

static int bypass_compare(const void *pa, const void *pb)
{
	const struct lb_addr *a = &((const struct bypass_server *)pa)->addr;
	const struct lb_addr *b = &((const struct bypass_server *)pb)->addr;
	uint8_t a_bytes[16], b_bytes[16];

	lb_addr_to_bytes(a, a_bytes);
	lb_addr_to_bytes(b, b_bytes);
	return memcmp(a_bytes, b_bytes, sizeof(a_bytes)) ?: lb_addr_port(a) - lb_addr_port(b);
}

/* Leaves one item for each address. */
static void bypass_merge(struct lb_bypasses *p)
{
	struct bypass_server *last = p->all;

	if (!p->count)
		return;
	qsort(p->all, p->count, sizeof(*p->all), bypass_compare);
	for (const struct bypass_server *s = p->all + 1; s < p->all + p->count; s++) {
		if (bypass_compare(last, s)) {
			*++last = *s;
			continue;
		}
		last->looks_out = MAX(last->looks_out, s->looks_out);
		last->serves |= s->serves;
		last->listed |= s->listed;
		last->cleared |= s->cleared;
	}
	p->count = (size_t)(last - p->all) + 1;
}

/* Brings the list up to date. Returns 0, or -ENOMEM if some servers are not marked. */
static int bypass_list(struct lb_bypasses *p)
{
	size_t kept = 0;
	int err = 0;

	for (size_t i = 0; i < p->count; i++) {
		struct bypass_server s = p->all[i];

		if (s.cleared && !s.listed)
			continue;
		s.serves = s.listed = false;
		p->all[kept++] = s;
	}
	p->count = kept;
	for (size_t i = 0; i < bypass_count_rules(p) && !err; i++) {
		const struct lb_rule *rule = bypass_udp_rule(p, i);

		if (rule && __atomic_load_n(&rule->pool->keeps_clients, __ATOMIC_RELAXED))
			err = bypass_append(p, rule->pool);
	}
	bypass_merge(p);
	return err;
}

/* --- clearing --------------------------------------------------------------------------------- */

static bool bypass_is_listener(void *arg, const struct lb_addr *own)
{
	const struct lb_bypasses *p = arg;

	for (size_t i = 0; i < bypass_count_rules(p); i++) {
		const struct lb_rule *rule = bypass_udp_rule(p, i);

		for (size_t l = 0; rule && l < rule->config->listen_on_count; l++)
			if (lb_config_listen_has(&rule->config->listen_on[l], own))
				return true;
	}
	return false;
}

static void bypass_clear(struct lb_bypasses *p, struct bypass_server *s)
{
	uint32_t count = lb_conntrack_forget_masqueraded(&s->addr, bypass_is_listener, p);
	char text[LB_ADDR_STR_MAX];

	s->cleared = true;
	if (count)
		lb_info("backend %s is out of service: masquerading no longer leads %s to it",
			lb_server_addr_format(&s->addr, text), LB_COUNTED(count, "UDP client"));
}

static void bypass_on_look(struct lb_timer *t)
{
	struct lb_bypasses *p = lb_container_of(t, struct lb_bypasses, look);
	uint32_t walks = 0;

	lb_timer_start(p->loop, t, LOOK_MS);
	if (bypass_list(p))
		return;
	for (size_t i = 0; i < p->count; i++) {
		struct bypass_server *s = &p->all[i];

		if (s->serves) {
			s->looks_out = 0;
			s->cleared = false;
		} else if (!s->cleared && ++s->looks_out > LOOKS_OUT && walks++ < WALKS_MAX) {
			bypass_clear(p, s);
		}
	}
}

int lb_bypasses_new(struct lb_bypasses **ret, struct lb_loop *loop, const struct lb_backends *b)
{
	struct lb_bypasses *p = calloc(1, sizeof(*p));

	if (!p)
		return -ENOMEM;
	p->loop = loop;
	p->backends = b;
	lb_timer_init(&p->look, bypass_on_look);
	lb_timer_start(loop, &p->look, 0);
	*ret = p;
	return 0;
}

void lb_bypasses_free(struct lb_bypasses **bypasses)
{
	struct lb_bypasses *p = LB_TAKE_PTR(*bypasses);

	if (!p)
		return;
	lb_timer_stop(p->loop, &p->look);
	free(p->all);
	free(p);
}
