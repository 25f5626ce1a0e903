/* SPDX-License-Identifier: MIT */
/* See sticky.h. */
#include "service/sticky.h"

#include <errno.h>
#include <string.h>

#include "backend/balance/sticky_update.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "config/shared.h"
#include "rule/sticky.h"
#include "service/parts/part.h"

struct lb_sticky_entry {
	struct lb_sticky_entry *next;
	struct lb_sticky *table;
	enum { STICKY_PREPARED, STICKY_USED, STICKY_EMPTIED } state;
	enum lb_hash_by naming;
	char name[]; /* "": the table of a single rule */
};

static int sticky_tables_add(struct lb_service *s, const char *name, enum lb_hash_by naming)
{
	LB_AUTO_FREE struct lb_sticky_entry *e = calloc(1, sizeof(*e) + strlen(name) + 1);
	int err = e ? lb_sticky_new(&e->table, naming) : -ENOMEM;

	if (err)
		return err;
	if (lb_config_shares_addresses(s->config))
		lb_sticky_join_cluster(e->table);
	memcpy(e->name, name, strlen(name) + 1);
	e->naming = naming;
	e->next = s->sticky_tables;
	s->sticky_tables = LB_TAKE_PTR(e);
	return 0;
}

static void sticky_tables_remove(struct lb_sticky_entry **link)
{
	struct lb_sticky_entry *e = *link;

	*link = e->next;
	lb_sticky_free(&e->table);
	free(e);
}

int lb_sticky_tables_prepare(struct lb_service *s, const struct lb_rule *rule,
			     const struct lb_rule_config *config, struct lb_sticky **ret)
{
	/* A rule without backends only passes its keys on to its routes, which may change them. */
	bool shares = config->sticky.table && config->backends_count;
	const char *name = shares ? config->sticky.table : "";
	enum lb_hash_by naming = shares ? lb_sticky_naming_of(config) : LB_HASH_BY_ADDR;
	int err;

	if (!config->sticky.enabled) {
		*ret = NULL;
		return 0;
	}
	for (const struct lb_sticky_entry *e = s->sticky_tables; e; e = e->next) {
		if (e->naming == naming &&
		    (*name ? !strcmp(e->name, name) : e->table == rule->sticky)) {
			*ret = e->table;
			return 0;
		}
	}
	err = sticky_tables_add(s, name, naming);
	if (err)
		lb_err("rule %s: sticky: %s", config->name, strerror(-err));
	else
		*ret = s->sticky_tables->table;
	return err;
}

/* Frees the tables that a failed reload has made. */
static void sticky_tables_abort(struct lb_service *s)
{
	while (s->sticky_tables && s->sticky_tables->state == STICKY_PREPARED)
		sticky_tables_remove(&s->sticky_tables);
}

static void sticky_tables_copy(const struct lb_rule *rule, struct lb_sticky *to)
{
	LB_AUTO_FREE struct lb_sticky_record *all = NULL;
	size_t count = 0;

	if (lb_sticky_save(rule->sticky, lb_clock_ms(), &all, &count) ||
	    lb_sticky_restore(to, all, count, rule->pool, false))
		lb_warn("reload: rule %s: no memory for its sticky clients", rule->config->name);
}

void lb_sticky_tables_commit(struct lb_service *s, struct lb_rule *rule, struct lb_sticky *table)
{
	for (struct lb_sticky_entry *e = s->sticky_tables; e; e = e->next)
		if (e->table == table)
			e->state = STICKY_USED;
	if (table)
		lb_sticky_configure(table, rule->config, lb_clock_ms());
	if (table && rule->sticky && table != rule->sticky)
		sticky_tables_copy(rule, table);
	__atomic_store_n(&rule->sticky, table, __ATOMIC_RELEASE);
}

static bool sticky_tables_is_used(const struct lb_service *s, const struct lb_sticky *table)
{
	for (size_t i = 0; i < s->rules_count; i++)
		if (s->rules[i].sticky == table)
			return true;
	return false;
}

void lb_sticky_tables_sweep(struct lb_service *s)
{
	static const struct lb_rule_config disabled;

	for (struct lb_sticky_entry **link = &s->sticky_tables; *link;) {
		struct lb_sticky_entry *e = *link;

		if (e->state == STICKY_EMPTIED && !lb_sticky_is_held(e->table)) {
			sticky_tables_remove(link);
			continue;
		}
		if (e->state == STICKY_USED && !sticky_tables_is_used(s, e->table)) {
			lb_sticky_configure(e->table, &disabled, lb_clock_ms());
			e->state = STICKY_EMPTIED;
		}
		link = &e->next;
	}
}

static void sticky_tables_close(struct lb_service *s)
{
	while (s->sticky_tables)
		sticky_tables_remove(&s->sticky_tables);
}

const struct lb_part lb_part_sticky_tables = {
	.abort = sticky_tables_abort,
	.close = sticky_tables_close,
};
