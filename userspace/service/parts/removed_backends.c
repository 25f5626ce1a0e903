/* SPDX-License-Identifier: MIT */
/*
 * See removed_backends.h. The list under KEY has items like those of failover/override_list.h. In
 * a takeover it also has backends that are in their rules, because the next file may lack them.
 */
#include "service/parts/removed_backends.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "backend/failover/absent.h"
#include "backend/failover/override_list.h"
#include "base/array.h"
#include "base/cleanup.h"
#include "base/server_addr.h"
#include "service/parts/part.h"

#define KEY "removed"

/* The backends that a start has made for flows that it has yet to meet. */
struct lb_removed_backends {
	struct kept {
		const struct lb_rule *rule;
		struct lb_backend *backend; /* with a reference, as <item> */
		json_t *item;
	} * all;
	size_t count;
};

/* A call that may run in the watching thread. */
struct work {
	struct lb_service *s;
	json_t *list;
	bool listed_too; /* backends that are in their rules count too */
	int err;
};

/* --- saving ----------------------------------------------------------------------------------- */

static void removed_add(struct work *w, const struct lb_rule *rule, const struct lb_backend *b)
{
	/* What is set for an address that its host name has lost is among the overrides. */
	bool drains = b->drain && b->out & LB_BACKEND_LEFT && !lb_backend_is_absent(b);
	char addr[LB_ADDR_STR_MAX];
	json_t *item;

	if (!lb_backend_active(b))
		return;
	lb_server_addr_format(&b->addr, addr);
	if (!drains && !lb_backend_name(b) && !strcmp(addr, b->config->addr))
		return;
	item = json_pack("{s:s,s:s,s:s*,s:s}", "rule", rule->config->name, "backend",
			 b->config->addr, "name", lb_backend_name(b), "address", addr);
	if (drains && lb_overrides_put_drain(w->s->backends, item, b))
		w->err = -ENOMEM;
	if (json_array_append_new(w->list, item))
		w->err = -ENOMEM;
}

static void removed_list_rule(struct work *w, const struct lb_rule *rule)
{
	struct lb_backend **left = NULL;
	uint32_t count = 0;

	if (lb_pool_snapshot_left(rule->pool, &left, &count))
		w->err = -ENOMEM;
	for (uint32_t i = 0; i < count; i++)
		removed_add(w, rule, left[i]);
	lb_pool_snapshot_free(&left, count);
	/* Only this thread changes the pool, so it may read it without the lock. */
	for (uint32_t i = 0; w->listed_too && i < rule->pool->count; i++)
		removed_add(w, rule, rule->pool->backends[i]);
}

static void removed_list(void *arg)
{
	struct work *w = arg;
	struct lb_rule *rules;
	size_t count = lb_backends_rules(w->s->backends, &rules);

	for (size_t i = 0; i < count; i++)
		if (lb_backends_is_served(w->s->backends, i))
			removed_list_rule(w, &rules[i]);
}

static int removed_save(struct lb_service *s, const struct lb_parcel *p)
{
	struct work w = {.s = s, .list = json_array(), .listed_too = p->at != LB_AT_FILE};

	lb_backends_call(s->backends, removed_list, &w);
	return lb_parcel_put(p, KEY, w.list) ?: p->at == LB_AT_FILE ? w.err : 0;
}

/* --- restoring -------------------------------------------------------------------------------- */

/* If memory is short, the backend is known by its address alone. */
static void removed_keep(struct lb_service *s, json_t *item)
{
	const char *rule, *entry, *text, *name = NULL;
	struct kept k = {.item = item};
	struct lb_addr addr;

	if (json_unpack(item, "{s:s,s:s,s:s,s?s}", "rule", &rule, "backend", &entry, "address",
			&text, "name", &name) ||
	    lb_server_addr_parse(text, &addr))
		return;
	k.rule = lb_backends_find_rule(s->backends, rule);
	k.backend = k.rule ? lb_pool_adopt(k.rule->pool, k.rule->config, entry, &addr) : NULL;
	if (!k.backend || !(k.backend->out & LB_BACKEND_LEFT) ||
	    LB_ARRAY_APPEND(s->removed->all, s->removed->count, k)) {
		lb_pool_put(&k.backend);
		return;
	}
	json_incref(item);
	if (!lb_backend_is_absent(k.backend))
		(void)lb_entry_rename(k.backend->entry, name);
}

static void removed_keep_all(void *arg)
{
	const struct work *w = arg;

	for (size_t i = 0; i < json_array_size(w->list); i++)
		removed_keep(w->s, json_array_get(w->list, i));
}

/* Before the commit no other thread runs, and no flow has been adopted. */
static int removed_restore(struct lb_service *s, const struct lb_parcel *p)
{
	struct work w = {.s = s, .list = json_object_get(p->json, KEY)};

	s->removed = s->removed ?: calloc(1, sizeof(*s->removed));
	if (s->removed && p->at == LB_AT_COMMIT)
		lb_backends_call(s->backends, removed_keep_all, &w);
	else if (s->removed)
		removed_keep_all(&w);
	return 0;
}

/* Earlier versions send no list, but the removal of a backend of lb.yaml has its name too. */
static void removed_name_by_edit(const struct lb_service *s, const struct lb_config_edit *edit)
{
	const struct lb_rule *rule = lb_backends_find_rule(s->backends, edit->rule);
	struct lb_backend **left = NULL;
	uint32_t count = 0;

	if (rule)
		(void)lb_pool_snapshot_left(rule->pool, &left, &count);
	for (uint32_t i = 0; i < count; i++)
		if (!lb_backend_name(left[i]) &&
		    lb_config_is_same_backend(left[i]->config->addr, edit->addr))
			(void)lb_entry_rename(left[i]->entry, edit->name);
	lb_pool_snapshot_free(&left, count);
}

/* A takeover has brought the drains along already. */
static void removed_resume(void *service)
{
	const struct lb_service *s = service;
	const struct lb_config_edits *edits = &s->config->edits;

	for (size_t i = 0; i < edits->count; i++)
		if (edits->all[i].remove && edits->all[i].name)
			removed_name_by_edit(s, &edits->all[i]);
	for (size_t i = 0; i < s->removed->count; i++) {
		const struct kept *k = &s->removed->all[i];

		if (!k->backend->drain && lb_backend_active(k->backend))
			lb_overrides_resume_drain(s->backends, k->item, k->rule, k->backend);
	}
}

void lb_removed_backends_let_go(struct lb_service *s)
{
	LB_AUTO_FREE struct lb_removed_backends *r = LB_TAKE_PTR(s->removed);

	if (!r)
		return;
	for (size_t i = 0; i < r->count; i++) {
		lb_pool_put(&r->all[i].backend);
		json_decref(r->all[i].item);
	}
	free(r->all);
}

static void removed_serve(struct lb_service *s)
{
	if (!s->removed || lb_service_is_up(s))
		return;
	lb_backends_call(s->backends, removed_resume, s);
	if (lb_service_state(s).role == LB_ROLE_STARTING)
		lb_removed_backends_let_go(s);
}

const struct lb_part lb_part_removed_backends = {
	.serve = removed_serve,
	.occasions = LB_AT_FILE | LB_AT_OFFER | LB_AT_COMMIT,
	.save = removed_save,
	.restore = removed_restore,
	.close = lb_removed_backends_let_go,
};
