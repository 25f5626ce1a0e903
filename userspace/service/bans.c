/* SPDX-License-Identifier: MIT */
/*
 * See bans.h. The kernel must never miss a ban that the list has, because the daemon does not see
 * the flows that begin there. So a ban that the kernel does not take is refused. The kernel knows
 * no owners: it has one key for a target, as long as the list has any ban of it.
 */
#include "service/bans.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include <lb/hash.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/plural.h"
#include "flow/visit.h"
#include "kernel/ban_maps.h"
#include "service/changes.h"
#include "service/parts/part.h"

/* Least time between two searches for bans that have ended. */
#define SWEEP_MS 100u
/* Longest wait for the next end, because the real time may be set meanwhile. */
#define LOOK_MS 1000u
/* With more bans than this, their changes are saved together, after SAVE_MS. */
#define SAVED_AT_ONCE_MAX 1000u
#define SAVE_MS           1000u
/* The end that a lifted ban has among the updates. */
#define LONG_AGO_MS 1u

_Static_assert(LB_RULES_MAX <= LB_BAN_RULES_MAX, "each rule has a scope in the kernel");

struct lb_bans {
	struct lb_service *s;
	struct lb_ban_list *list;
	pthread_mutex_t lock; /* for changes of <list>, and for the next three members */
	struct lb_ban_maps copies[LB_BANS_COPIES];
	uint64_t next_end_ms;        /* no ban ends earlier */
	struct lb_ban_list *updates; /* the bans that have changed since an offer; NULL: unknown */
	struct lb_ban_list *renamed[2]; /* during a rename: its bans with old and new names */
	bool in_transit;                /* atomic */
	struct lb_thread thread;
	struct lb_timer timer, save;
	bool unsaved; /* atomic: <save> runs, or is about to */
};

/* --- questions -------------------------------------------------------------------------------- */

struct lb_ban_list *lb_bans_list(const struct lb_service *s)
{
	return s->bans->list;
}

static bool bans_is_for(const struct lb_ban *ban, const char *rule)
{
	return !rule || (ban->rule && !strcmp(ban->rule, rule));
}

struct tally {
	const char *rule;
	size_t count;
};

static bool bans_count_one(void *arg, const struct lb_ban *ban)
{
	struct tally *t = arg;

	t->count += bans_is_for(ban, t->rule);
	return true;
}

size_t lb_bans_count(const struct lb_service *s, const char *rule)
{
	struct tally t = {.rule = rule};

	if (!s->bans)
		return 0;
	if (!rule)
		return lb_ban_list_count(s->bans->list);
	lb_ban_list_each(s->bans->list, bans_count_one, &t);
	return t.count;
}

struct lb_flow_visitor lb_bans_cutter(const struct lb_service *s, const struct lb_prefix *clients)
{
	const struct lb_flows which = {.clients = clients, .banned_by = s->bans->list};

	return LB_FLOW_CUTTER(which, LB_REASON_BANNED);
}

bool lb_bans_are_in_transit(const struct lb_service *s)
{
	return __atomic_load_n(&s->bans->in_transit, __ATOMIC_SEQ_CST) && !lb_service_successor(s);
}

/* --- changes, with the lock held -------------------------------------------------------------- */

static uint64_t bans_scope_of(const char *rule)
{
	return rule ? lb_hash(rule, strlen(rule)) : LB_BAN_ALL_RULES;
}

static struct lb_ban_key bans_key_of(const struct lb_ban *ban)
{
	struct lb_ban_key key = {.bits = LB_BAN_HEAD_BITS + ban->prefix.bits,
				 .ipv6 = ban->prefix.family == AF_INET6,
				 .scope = bans_scope_of(ban->rule)};

	if (key.ipv6) {
		memcpy(key.addr, &ban->prefix.in6, sizeof(key.addr));
	} else {
		lb_ip_map(key.addr, ban->prefix.in4.s_addr);
		key.bits += 128 - 32;
	}
	return key;
}

static void bans_remove_from_kernel(struct lb_bans *b, const struct lb_ban *ban)
{
	for (size_t i = 0; i < LB_BANS_COPIES; i++)
		lb_ban_maps_remove(&b->copies[i], bans_key_of(ban));
}

static void bans_note(struct lb_bans *b, struct lb_ban ban, uint64_t until_ms)
{
	ban.until_ms = until_ms;
	if (b->updates && lb_ban_list_put(b->updates, &ban) < 0)
		lb_ban_list_free(&b->updates);
}

static int bans_put(struct lb_bans *b, const struct lb_ban *ban)
{
	bool needs_key = !lb_ban_list_has_target(b->list, ban);
	int r = needs_key && lb_ban_list_count(b->list) == LB_BANS_MAX ? -ENOSPC : 0;

	for (size_t i = 0; needs_key && i < LB_BANS_COPIES && !r; i++)
		r = lb_ban_maps_add(&b->copies[i], bans_key_of(ban));
	if (!r)
		r = lb_ban_list_put(b->list, ban);
	if (r >= 0) {
		b->next_end_ms = MIN(b->next_end_ms, ban->until_ms);
		bans_note(b, *ban, ban->until_ms);
	} else if (needs_key) {
		bans_remove_from_kernel(b, ban);
	}
	return r;
}

/* Which bans go: those of <rule> and <owner> that end by <by_ms>, unless <kept> has them. */
struct removal {
	struct lb_bans *b;
	const char *rule;  /* NULL: any */
	const char *owner; /* NULL: any; "": none */
	uint64_t by_ms;
	struct lb_ban_list *only; /* just those that it has; NULL: any */
	struct lb_ban_list *kept;
	uint64_t next_end_ms; /* of those that stay */
};

static bool bans_goes(void *arg, const struct lb_ban *ban)
{
	struct removal *r = arg;
	bool goes = ban->until_ms <= r->by_ms && bans_is_for(ban, r->rule) &&
		    (!r->owner || !strcmp(r->owner, ban->by ?: "")) &&
		    (!r->only || lb_ban_list_has(r->only, ban)) &&
		    !(r->kept && lb_ban_list_has(r->kept, ban));

	if (goes)
		bans_note(r->b, *ban, LONG_AGO_MS);
	else
		r->next_end_ms = MIN(r->next_end_ms, ban->until_ms);
	return goes;
}

static void bans_on_vacated(void *arg, const struct lb_ban *ban)
{
	const struct removal *r = arg;

	bans_remove_from_kernel(r->b, ban);
}

/* --- the end of timed bans -------------------------------------------------------------------- */

/* The saved bans need no update for this: an import leaves out those that have ended. */
static void bans_on_time(struct lb_timer *t)
{
	struct lb_bans *b = lb_container_of(t, struct lb_bans, timer);
	uint64_t now_ms = lb_clock_real_ms(), next_ms;
	struct removal r = {.b = b, .by_ms = now_ms, .next_end_ms = LB_BAN_FOREVER};
	size_t ended = 0;

	pthread_mutex_lock(&b->lock);
	if (b->next_end_ms <= now_ms) {
		ended = lb_ban_list_remove(b->list, NULL, bans_goes, bans_on_vacated, &r);
		b->next_end_ms = r.next_end_ms;
	}
	next_ms = b->next_end_ms;
	pthread_mutex_unlock(&b->lock);
	if (ended)
		lb_debug("%s ended", LB_COUNTED(ended, "ban"));
	if (next_ms != LB_BAN_FOREVER)
		lb_timer_start(b->thread.loop, t,
			       MIN(MAX(next_ms - now_ms, ended ? SWEEP_MS : 0), LOOK_MS));
}

static void bans_look_now(void *arg)
{
	struct lb_bans *b = arg;

	lb_timer_start(b->thread.loop, &b->timer, 0);
}

/* --- changes ---------------------------------------------------------------------------------- */

int lb_bans_add(struct lb_service *s, const struct lb_ban *ban)
{
	struct lb_bans *b = s->bans;
	int r = 0;

	pthread_mutex_lock(&b->lock);
	/* The thread looks when it gets the lock. */
	if (ban->until_ms < b->next_end_ms)
		r = lb_loop_post(b->thread.loop, bans_look_now, b);
	if (!r)
		r = bans_put(b, ban);
	pthread_mutex_unlock(&b->lock);
	return r;
}

static size_t bans_remove(const struct lb_prefix *prefix, struct removal r)
{
	size_t gone;

	pthread_mutex_lock(&r.b->lock);
	gone = lb_ban_list_remove(r.b->list, prefix, bans_goes, bans_on_vacated, &r);
	pthread_mutex_unlock(&r.b->lock);
	return gone;
}

size_t lb_bans_unban(struct lb_service *s, const struct lb_prefix *prefix, const char *rule,
		     const char *by)
{
	const struct removal r = {.b = s->bans, .rule = rule, .owner = by, .by_ms = LB_BAN_FOREVER};

	return bans_remove(prefix, r);
}

size_t lb_bans_lift(struct lb_service *s, const struct lb_prefix *prefix, const char *rule)
{
	return lb_bans_unban(s, prefix, rule, "");
}

/* --- saving ----------------------------------------------------------------------------------- */

static void bans_on_save(struct lb_timer *t)
{
	struct lb_bans *b = lb_container_of(t, struct lb_bans, save);
	char problem[LB_CHANGES_PROBLEM_MAX];

	if (__atomic_exchange_n(&b->unsaved, false, __ATOMIC_SEQ_CST))
		(void)lb_changes_save(b->s, problem);
}

static void bans_start_saving(void *arg)
{
	struct lb_bans *b = arg;

	lb_timer_start(b->thread.loop, &b->save, SAVE_MS);
}

bool lb_bans_save_later(struct lb_service *s)
{
	struct lb_bans *b = s->bans;

	if (lb_ban_list_count(b->list) <= SAVED_AT_ONCE_MAX)
		return false;
	if (__atomic_exchange_n(&b->unsaved, true, __ATOMIC_SEQ_CST) ||
	    !lb_loop_post(b->thread.loop, bans_start_saving, b))
		return true;
	__atomic_store_n(&b->unsaved, false, __ATOMIC_SEQ_CST);
	return false;
}

/* --- the kernel's copies ---------------------------------------------------------------------- */

void lb_bans_cover_rule(struct lb_service *s, struct lb_rule *rule, const char *name)
{
	struct lb_bans *b = s->bans;
	int err = 0;

	rule->bans = b->list;
	for (size_t i = 0; i < LB_BANS_COPIES && !err; i++)
		err = lb_ban_maps_set_scope(&b->copies[i], rule->index, bans_scope_of(name));
	if (err)
		lb_warn("rule %s: the kernel does not know its bans: %s", name, strerror(-err));
}

struct copying {
	struct lb_ban_maps to;
	struct lb_ban_key latest; /* the bans of a target follow each other */
	int err;
};

static bool bans_copy_one(void *arg, const struct lb_ban *ban)
{
	struct copying *c = arg;
	const struct lb_ban_key key = bans_key_of(ban);

	if (memcmp(&key, &c->latest, sizeof(key)) != 0)
		c->err = lb_ban_maps_add(&c->to, key);
	c->latest = key;
	return !c->err;
}

int lb_bans_copy_to(struct lb_service *s, enum lb_bans_copy which, const struct lb_object *object)
{
	struct copying c = {.to.object = object};
	struct lb_bans *b = s->bans;

	for (uint32_t i = 0; i < s->rules_count && !c.err; i++)
		if (s->rules[i].config)
			c.err = lb_ban_maps_set_scope(&c.to, i,
						      bans_scope_of(s->rules[i].config->name));
	pthread_mutex_lock(&b->lock);
	if (!c.err)
		lb_ban_list_each(b->list, bans_copy_one, &c);
	if (!c.err)
		b->copies[which] = c.to;
	pthread_mutex_unlock(&b->lock);
	return c.err;
}

/* --- beginning and end ------------------------------------------------------------------------ */

static void bans_free(struct lb_bans **pb)
{
	LB_AUTO_FREE struct lb_bans *b = LB_TAKE_PTR(*pb);

	if (!b)
		return;
	lb_loop_free(b->thread.loop);
	lb_ban_list_free(&b->list);
	lb_ban_list_free(&b->updates);
	pthread_mutex_destroy(&b->lock);
}

/* Makes s->bans, unless an import or the opening of this part has done that. */
static int bans_provide(struct lb_service *s)
{
	LB_AUTO(bans_free) struct lb_bans *b = NULL;
	int err;

	if (s->bans)
		return 0;
	b = calloc(1, sizeof(*b));
	if (!b)
		return -ENOMEM;
	b->s = s;
	b->next_end_ms = LB_BAN_FOREVER;
	pthread_mutex_init(&b->lock, NULL);
	lb_timer_init(&b->timer, bans_on_time);
	lb_timer_init(&b->save, bans_on_save);
	err = lb_ban_list_new(&b->list) ?: lb_loop_new(&b->thread.loop);
	if (!err)
		s->bans = LB_TAKE_PTR(b);
	return err;
}

static int bans_report(int err)
{
	if (err)
		lb_err("bans: %s", strerror(-err));
	return err;
}

static int bans_part_begin(struct lb_service *s)
{
	int err = bans_provide(s);

	for (size_t i = 0; i < s->rules_count && !err; i++)
		lb_bans_cover_rule(s, &s->rules[i], s->rules[i].config->name);
	return bans_report(err);
}

static int bans_part_open(struct lb_service *s, struct lb_opening *o)
{
	if (!s->graft_table)
		return 0;
	return bans_report(
		lb_bans_copy_to(s, LB_BANS_OF_FORWARDING, lb_graft_table_object(s->graft_table)));
}

static int bans_part_start(struct lb_service *s)
{
	return bans_report(lb_thread_start(&s->bans->thread, s->bans->thread.loop, "bans"));
}

/* An earlier daemon may have saved a ban, and ended before it had cut the flows. */
static void bans_part_serve(struct lb_service *s)
{
	if (lb_ban_list_count(s->bans->list))
		lb_flows_visit(&s->limits.stores, lb_bans_cutter(s, NULL));
	__atomic_store_n(&s->bans->in_transit, false, __ATOMIC_SEQ_CST);
}

static void bans_part_release(struct lb_service *s)
{
	__atomic_store_n(&s->bans->in_transit, true, __ATOMIC_SEQ_CST);
}

static void bans_part_halt(struct lb_service *s)
{
	struct lb_bans *b = s->bans;

	if (!b)
		return;
	lb_thread_stop(&b->thread);
	bans_on_save(&b->save);
	pthread_mutex_lock(&b->lock);
	memset(b->copies, 0, sizeof(b->copies));
	pthread_mutex_unlock(&b->lock);
}

static void bans_part_close(struct lb_service *s)
{
	bans_free(&s->bans);
}

/* --- JSON ------------------------------------------------------------------------------------- */

json_t *lb_ban_to_json(const struct lb_ban *ban)
{
	char prefix[LB_PREFIX_STR_MAX];

	lb_prefix_format(&ban->prefix, prefix);
	if (ban->until_ms == LB_BAN_FOREVER)
		return json_pack("{s:s,s:s*,s:s*}", "prefix", prefix, "rule", ban->rule, "by",
				 ban->by);
	return json_pack("{s:s,s:s*,s:s*,s:I}", "prefix", prefix, "rule", ban->rule, "by", ban->by,
			 "until_ms", (json_int_t)ban->until_ms);
}

static bool bans_export_one(void *arg, const struct lb_ban *ban)
{
	json_t **all = arg;

	if (json_array_append_new(*all, lb_ban_to_json(ban)))
		json_decref(LB_TAKE_PTR(*all));
	return *all;
}

static json_t *bans_export_list(struct lb_ban_list *list)
{
	json_t *all = json_array();

	lb_ban_list_each(list, bans_export_one, (void *)&all);
	return all;
}

json_t *lb_bans_export(const struct lb_service *s)
{
	return s->bans ? bans_export_list(s->bans->list) : json_array();
}

/* Adds the ban <j> to <list>, unless it has ended by <now_ms>. Returns 0, -EINVAL or -ENOMEM. */
static int bans_read_one(struct lb_ban_list *list, const json_t *j, uint64_t now_ms)
{
	const json_t *rule = json_object_get(j, "rule"), *until = json_object_get(j, "until_ms");
	const json_t *by = json_object_get(j, "by");
	const char *prefix = json_string_value(json_object_get(j, "prefix"));
	struct lb_ban ban = {
		.rule = json_string_value(rule),
		.by = json_string_value(by),
		.until_ms = until ? (uint64_t)json_integer_value(until) : LB_BAN_FOREVER,
	};

	if (!prefix || lb_prefix_parse(prefix, &ban.prefix) ||
	    (rule && !json_string_length(rule)) || (by && !json_string_length(by)) ||
	    (until && json_integer_value(until) <= 0))
		return -EINVAL;
	return ban.until_ms > now_ms && lb_ban_list_put(list, &ban) < 0 ? -ENOMEM : 0;
}

/* Makes *ret a list of the <bans> that last beyond <now_ms>. Returns 0, -EINVAL or -ENOMEM. */
static int bans_read(struct lb_ban_list **ret, const json_t *bans, uint64_t now_ms)
{
	int err;

	if (!json_is_array(bans) || json_array_size(bans) > LB_BANS_MAX)
		return -EINVAL;
	err = lb_ban_list_new(ret);
	for (size_t i = 0; i < json_array_size(bans) && !err; i++)
		err = bans_read_one(*ret, json_array_get(bans, i), now_ms);
	return err;
}

struct import {
	struct lb_service *s;
	uint64_t now_ms;
	int err;
};

static bool bans_import_one(void *arg, const struct lb_ban *ban)
{
	struct import *i = arg;
	int r = ban->until_ms > i->now_ms ? lb_bans_add(i->s, ban) : 0;

	i->err = MIN(r, 0);
	return !i->err;
}

int lb_bans_import(struct lb_service *s, const json_t *bans)
{
	LB_AUTO(lb_ban_list_free) struct lb_ban_list *fresh = NULL;
	struct import import = {.s = s, .now_ms = lb_clock_real_ms()};
	int err = bans_read(&fresh, bans, import.now_ms) ?: bans_provide(s);

	if (err)
		return err;
	/* A ban that stays is never away for a moment. */
	bans_remove(NULL, (struct removal){.b = s->bans, .by_ms = LB_BAN_FOREVER, .kept = fresh});
	lb_ban_list_each(fresh, bans_import_one, &import);
	return import.err;
}

/* --- renamed rules ---------------------------------------------------------------------------- */

struct renaming {
	struct lb_bans *b;
	const struct lb_renames *renames;
	json_t *found; /* the bans of renamed rules; NULL: out of memory */
	int err;
};

static bool bans_find_renamed(void *arg, const struct lb_ban *ban)
{
	struct renaming *r = arg;
	const char *now = ban->rule ? lb_renames_now(r->renames, ban->rule) : NULL;

	return !now || now == ban->rule || bans_export_one((void *)&r->found, ban);
}

static bool bans_put_renamed(void *arg, const struct lb_ban *ban)
{
	struct renaming *r = arg;
	int put = bans_put(r->b, ban);

	r->err = MIN(put, 0);
	return !r->err;
}

void lb_bans_begin_rename(struct lb_service *s, const struct lb_renames *renames)
{
	struct renaming r = {.b = s->bans, .renames = renames};
	struct lb_bans *b = s->bans;

	if (!renames->now)
		return;
	pthread_mutex_lock(&b->lock);
	r.found = json_array();
	lb_ban_list_each(b->list, bans_find_renamed, &r);
	r.err = r.found ? bans_read(&b->renamed[0], r.found, 0) : -ENOMEM;
	lb_renames_apply(renames, r.found);
	r.err = r.err ?: bans_read(&b->renamed[1], r.found, 0);
	json_decref(r.found);
	if (!r.err)
		lb_ban_list_each(b->renamed[1], bans_put_renamed, &r);
	pthread_mutex_unlock(&b->lock);
	if (!r.err)
		return;
	lb_warn("reload: some bans stay with the old names of their rules: %s", strerror(-r.err));
	lb_ban_list_free(&b->renamed[0]);
}

void lb_bans_end_rename(struct lb_service *s)
{
	struct lb_bans *b = s->bans;

	if (b->renamed[0])
		bans_remove(NULL, (struct removal){.b = b,
						   .by_ms = LB_BAN_FOREVER,
						   .only = b->renamed[0],
						   .kept = b->renamed[1]});
	lb_ban_list_free(&b->renamed[0]);
	lb_ban_list_free(&b->renamed[1]);
}

/* --- a takeover ------------------------------------------------------------------------------- */

/*
 * In a takeover the bans travel in two steps, because clients wait during the second. The offer has
 * all bans, and the commit an object with the updates since then. If these are unknown, an array of
 * all bans takes their place.
 */
static int bans_part_save(struct lb_service *s, const struct lb_parcel *p)
{
	LB_AUTO(lb_ban_list_free) struct lb_ban_list *updates = NULL;

	pthread_mutex_lock(&s->bans->lock);
	if (p->at != LB_AT_FILE)
		updates = LB_TAKE_PTR(s->bans->updates);
	/* The notes begin before the export, so that no change falls between the two. */
	if (p->at == LB_AT_OFFER)
		(void)lb_ban_list_new(&s->bans->updates);
	pthread_mutex_unlock(&s->bans->lock);
	if (p->at == LB_AT_COMMIT && updates)
		return lb_parcel_put(p, "bans",
				     json_pack("{s:o}", "changed", bans_export_list(updates)));
	return lb_parcel_put(p, "bans", lb_bans_export(s));
}

/* Passes the end of <ban> on to the list's ban, if that end is over. */
static bool bans_end_one(void *arg, const struct lb_ban *ban)
{
	const struct import *i = arg;

	if (ban->until_ms <= i->now_ms && lb_ban_list_has(i->s->bans->list, ban))
		(void)lb_bans_add(i->s, ban);
	return true;
}

static int bans_import_updates(struct lb_service *s, const json_t *changed)
{
	LB_AUTO(lb_ban_list_free) struct lb_ban_list *updates = NULL;
	struct import import = {.s = s, .now_ms = lb_clock_real_ms()};
	int err = bans_read(&updates, changed, 0) ?: bans_provide(s);

	if (err)
		return err;
	/* Those that have ended go first, because the list may be full. */
	lb_ban_list_each(updates, bans_end_one, &import);
	bans_remove(NULL, (struct removal){.b = s->bans, .by_ms = import.now_ms});
	lb_ban_list_each(updates, bans_import_one, &import);
	return import.err;
}

static int bans_part_restore(struct lb_service *s, const struct lb_parcel *p)
{
	const json_t *bans = json_object_get(p->json, "bans");
	const json_t *changed = p->at == LB_AT_COMMIT ? json_object_get(bans, "changed") : NULL;
	int err = 0;

	if (bans)
		err = changed ? bans_import_updates(s, changed) : lb_bans_import(s, bans);
	if (err && p->at == LB_AT_COMMIT)
		lb_warn("takeover: bans of the previous daemon may be missing: %s", strerror(-err));
	else if (err)
		lb_changes_refuse(s->changes, "the saved bans",
				  err == -EINVAL ? "it is damaged" : strerror(-err));
	return 0;
}

const struct lb_part lb_part_bans = {
	.begin = bans_part_begin,
	.open = bans_part_open,
	.start = bans_part_start,
	.serve = bans_part_serve,
	.occasions = LB_AT_FILE | LB_AT_OFFER | LB_AT_COMMIT,
	.save = bans_part_save,
	.restore = bans_part_restore,
	.release = bans_part_release,
	.halt = bans_part_halt,
	.close = bans_part_close,
};
