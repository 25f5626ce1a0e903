/* SPDX-License-Identifier: MIT */
/* See target.h. */
#include "admin/target.h"

#include <errno.h>
#include <string.h>

#include "admin/change.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "base/server_addr.h"

/* --- names ------------------------------------------------------------------------------------ */

/* How a name can mean a backend. */
enum match { NOT_MEANT, ADDRESS_MEANT, ENTRY_MEANT };

static bool target_is_called(const struct lb_pool_entry *e, const char *name)
{
	const char *own = lb_entry_name(e);

	return !strcmp(e->config.addr, name) || (own && !strcmp(own, name));
}

/* <name> is the `name` or the `addr` of lb.yaml, or an address with a port. */
static enum match target_match(const struct lb_backend *b, const char *name)
{
	struct lb_addr addr;

	if (target_is_called(b->entry, name))
		return ENTRY_MEANT;
	return !lb_server_addr_parse(name, &addr) && lb_addr_equal(&b->addr, &addr) ? ADDRESS_MEANT
										    : NOT_MEANT;
}

/* <name> is a server: a host name or an address, without a port. */
static enum match target_match_server(const struct lb_backend *b, const char *name)
{
	struct lb_addr server, own = b->addr;

	if (!strcmp(b->config->host, name))
		return ENTRY_MEANT;
	lb_addr_set_port(&own, 0);
	return !lb_addr_parse_host(own.sa.sa_family, name, &server) && lb_addr_equal(&server, &own)
		       ? ADDRESS_MEANT
		       : NOT_MEANT;
}

bool lb_backend_is_called(const struct lb_backend *b, const char *name)
{
	return target_match(b, name) != NOT_MEANT || target_match_server(b, name) != NOT_MEANT;
}

/* Whether the entry of the backend at <i> has an earlier backend, which stands for both. */
static bool target_is_again(const struct lb_target *t, uint32_t i)
{
	for (uint32_t j = 0; j < i; j++)
		if (t->all[j]->entry == t->all[i]->entry)
			return true;
	return false;
}

/* --- the search ------------------------------------------------------------------------------- */

/*
 * Reports the backends of <t> that <s> names: the first one of this name or address, or
 * else all of this server. False: there is none.
 */
static bool target_find_among(const struct lb_target_search *s, struct lb_target *t)
{
	static const struct {
		enum match (*match)(const struct lb_backend *b, const char *name);
		enum match how;
		bool all;
	} steps[] = {
		{target_match, ENTRY_MEANT, false},
		{target_match, ADDRESS_MEANT, false},
		{target_match_server, ENTRY_MEANT, true},
		{target_match_server, ADDRESS_MEANT, true},
	};
	bool found = false, named = false;

	for (size_t k = 0; k < LB_ARRAY_SIZE(steps) && !named; k++) {
		bool entry = steps[k].how == ENTRY_MEANT;

		for (uint32_t i = 0; i < t->count && !named; i++) {
			if (steps[k].match(t->all[i], s->name) != steps[k].how ||
			    (entry && target_is_again(t, i)))
				continue;
			t->entry = entry ? t->all[i]->entry : NULL;
			t->one = t->all[i];
			found = true;
			named = !steps[k].all;
			s->found(s->arg, t);
		}
	}
	return found;
}

/* Searches the backends of <rule>, or those that have <left> it. Returns 0, -ENOENT or -ENOMEM. */
static int target_find_in_pool(const struct lb_target_search *s, const struct lb_rule *rule,
			       bool left)
{
	struct lb_target t = {.rule = rule};
	int err = (left ? lb_pool_snapshot_left : lb_pool_snapshot)(rule->pool, &t.all, &t.count);

	if (!err && !target_find_among(s, &t))
		err = -ENOENT;
	lb_pool_snapshot_free(&t.all, t.count);
	return err;
}

/* Searches the addresses that host names of <rule> have lost, and that are kept. */
static int target_find_absent(const struct lb_target_search *s, const struct lb_rule *rule)
{
	struct lb_target t = {.rule = rule};
	int err = lb_pool_snapshot_left(rule->pool, &t.all, &t.count) ?: -ENOENT;

	for (uint32_t i = 0; i < t.count; i++) {
		t.one = t.all[i];
		if (!t.one->kept_until_ms || (target_match(t.one, s->name) != ADDRESS_MEANT &&
					      target_match_server(t.one, s->name) != ADDRESS_MEANT))
			continue;
		s->found(s->arg, &t);
		err = 0;
	}
	lb_pool_snapshot_free(&t.all, t.count);
	return err;
}

/* Searches the entries of <rule>, after none of its backends has matched. */
static int target_find_unresolved(const struct lb_target_search *s, const struct lb_rule *rule)
{
	lb_list_for_each (node, &rule->pool->entries) {
		struct lb_pool_entry *e = lb_container_of(node, struct lb_pool_entry, node);

		if (!target_is_called(e, s->name))
			continue;
		s->found(s->arg, &(struct lb_target){.rule = rule, .entry = e});
		return 0;
	}
	return -ENOENT;
}

static int target_find_in_rule(const struct lb_target_search *s, const struct lb_rule *rule)
{
	int err = target_find_in_pool(s, rule, false);

	if (err == -ENOENT)
		err = s->removed_too ? target_find_in_pool(s, rule, true)
				     : target_find_absent(s, rule);
	return err == -ENOENT ? target_find_unresolved(s, rule) : err;
}

int lb_targets_find(const struct lb_target_search *s, const char **why)
{
	const struct lb_rule *only = lb_backends_find_rule(s->backends, s->rule);
	struct lb_rule *rules;
	size_t count = lb_backends_rules(s->backends, &rules);
	int err = -ENOENT;

	/* A rule is often named after its servers: `drain web` may just lack its backend. */
	if (s->rule ? !only : lb_backends_find_rule(s->backends, s->name) != NULL) {
		*why = s->rule ? "no such rule"
			       : "that is the name of a rule: add a backend, or give the server "
				 "with its port";
		return -EINVAL;
	}
	for (size_t i = 0; i < count && err != -ENOMEM; i++) {
		int one;

		if (!lb_backends_is_served(s->backends, i) || (only && only != &rules[i]))
			continue;
		one = target_find_in_rule(s, &rules[i]);
		err = one == -ENOENT ? err : one;
	}
	if (err == -ENOENT)
		*why = only ? "no such backend in this rule" : "no rule has such a backend";
	else if (err)
		*why = "out of memory";
	return err;
}

int lb_targets_find_removed(const struct lb_target_search *s)
{
	struct lb_target t = {.rule = lb_backends_find_rule(s->backends, s->rule)};
	int err = -ENOENT;

	if (t.rule && lb_pool_snapshot_left(t.rule->pool, &t.all, &t.count))
		return -ENOMEM;
	for (uint32_t i = 0; i < t.count; i++) {
		t.one = t.all[i];
		if (!lb_backend_is_called(t.one, s->name))
			continue;
		s->found(s->arg, &t);
		err = 0;
	}
	lb_pool_snapshot_free(&t.all, t.count);
	return err;
}

/* --- reports ---------------------------------------------------------------------------------- */

json_t *lb_target_to_json(const struct lb_target *t)
{
	char addr[LB_ADDR_STR_MAX];

	return json_pack("{s:s,s:s,s:s*}", "rule", t->rule->config->name, "backend",
			 t->entry ? t->entry->config.addr : lb_addr_format(&t->one->addr, addr),
			 "name", lb_entry_name(t->entry ?: t->one->entry));
}

const char *lb_target_describe(const struct lb_target *t, char buf[LB_BACKEND_NAME_MAX])
{
	if (t->entry)
		return lb_entry_describe(t->entry, buf);
	return lb_backend_name(t->one) ? lb_backend_describe(t->one, buf)
				       : lb_addr_format(&t->one->addr, buf);
}

uint64_t lb_target_flows(const struct lb_target *t)
{
	uint64_t flows = 0;

	for (uint32_t i = 0; i < t->count; i++)
		if (lb_target_has(t, t->all[i]))
			flows += lb_backend_active(t->all[i]);
	return flows;
}

void lb_target_warn_if_last(const struct lb_rule *rule, json_t *head)
{
	char text[LB_LOG_LAST_MAX];
	uint32_t all, eligible;

	lb_pool_count(rule->pool, &all, &eligible);
	if (eligible)
		return;
	(void)snprintf(text, sizeof(text), "rule %s has no backend left that takes new clients",
		       rule->config->name);
	if (lb_admin_warn(head, text))
		lb_warn("%s", text);
}
