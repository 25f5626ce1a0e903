/* SPDX-License-Identifier: MIT */
/*
 * Hands over the counters. Everything is found by its name: rules, backends, the words of the .def
 * files. A counter must never fall: a later value is never less than an earlier one.
 */
#include "daemon/upgrade/state.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "backend/failover/backends.h"
#include "backend/failover/drain.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "base/server_addr.h"
#include "flow/account/account.h"
#include "service/parts/part.h"
#include "tcp/table/table.h"

#define KEY_MAX 640u

/* --- counters --------------------------------------------------------------------------------- */

static const char *counters_carrier_word(uint32_t i)
{
	return lb_carrier_word(i);
}

static const char *counters_why_word(uint32_t i)
{
	return lb_why_word((enum lb_why)i);
}

static const char *counters_reason_word(uint32_t i)
{
	return lb_reason_word((enum lb_reason)i);
}

#define FIELD(type, name, word)                                                   \
	{                                                                         \
#name, offsetof(struct type, name),                               \
			sizeof(((struct type *)0)->name) / sizeof(uint64_t), word \
	}

struct field {
	const char *name;
	size_t at;
	uint32_t count;
	/* name of element <i>; NULL: elements have no names, and are written in order */
	const char *(*word)(uint32_t i);
};

#define RULE(name, word) FIELD(lb_counters, name, word)
static const struct field rule_fields[] = {
	RULE(connections, NULL),
	RULE(active, NULL),
	RULE(bytes, NULL),
	RULE(carrier_bytes, counters_carrier_word),
	RULE(flows, counters_carrier_word),
	RULE(whys, counters_why_word),
	RULE(ends, counters_reason_word),
	RULE(promotions, counters_carrier_word),
	RULE(connect_failures, NULL),
	RULE(unlogged, NULL),
	RULE(handshakes, NULL),
	RULE(ktls, NULL),
	RULE(durations, NULL),
	RULE(duration_sum_ms, NULL),
	RULE(connects, NULL),
	RULE(connect_sum_us, NULL),
	RULE(first_bytes, NULL),
	RULE(first_byte_sum_us, NULL),
	RULE(bandwidth_waits, NULL),
	RULE(bandwidth_wait_ns, NULL),
	RULE(datagrams, NULL),
};

#define BACKEND(name) FIELD(lb_backend_counts, name, NULL)
static const struct field backend_fields[] = {
	BACKEND(connections),
	BACKEND(connect_failures),
	BACKEND(checks),
	BACKEND(check_failures),
	BACKEND(bytes),
	BACKEND(connects),
	BACKEND(connect_sum_us),
	BACKEND(first_bytes),
	BACKEND(first_byte_sum_us),
	BACKEND(no_ports),
	BACKEND(ends),
	BACKEND(duration_sum_ms),
	BACKEND(check_sum_us),
};

/* Writes the elements of a counter that are not 0, each under its name. */
static json_t *counters_write_words(const struct field *f, const uint64_t *values)
{
	json_t *j = json_object();

	for (uint32_t i = 0; i < f->count; i++)
		if (values[i])
			json_object_set_new(j, f->word(i), json_integer((json_int_t)values[i]));
	return j;
}

static json_t *counters_write_fields(const struct field *fields, size_t count, const void *from)
{
	json_t *j = json_object();

	for (const struct field *f = fields; f < fields + count; f++) {
		const uint64_t *values = (const uint64_t *)((const char *)from + f->at);
		json_t *list = f->word ? counters_write_words(f, values) : json_array();

		for (uint32_t n = 0; !f->word && n < f->count; n++)
			json_array_append_new(list, json_integer((json_int_t)values[n]));
		json_object_set_new(j, f->name, list);
	}
	return j;
}

/*
 * Reads element <i> of <f>; 0: it is missing. If a list has another length, its buckets have other
 * bounds, and it is ignored.
 */
static uint64_t counters_read_value(const json_t *j, const struct field *f, uint32_t i)
{
	const json_t *list = json_object_get(j, f->name);

	if (f->word)
		return lb_parcel_number_at(list, f->word(i));
	return json_array_size(list) == f->count ? lb_parcel_number(json_array_get(list, i)) : 0;
}

/*
 * Writes to <to> what has been counted from <was> to <is>. If <was> is NULL, that is all of <is>.
 */
static void counters_read_fields(const struct field *fields, size_t count, const json_t *is,
				 const json_t *was, void *to)
{
	for (const struct field *f = fields; f < fields + count; f++) {
		uint64_t *values = (uint64_t *)((char *)to + f->at);

		for (uint32_t i = 0; i < f->count; i++) {
			uint64_t now = counters_read_value(is, f, i),
				 before = counters_read_value(was, f, i);

			values[i] = now > before ? now - before : 0;
		}
	}
}

/* --- backends --------------------------------------------------------------------------------- */

/*
 * Makes the key of a backend in the JSON object. A backend may be listed twice: then "#" is added.
 */
static void counters_key_of(const json_t *used, const char *addr, char key[KEY_MAX])
{
	size_t len = (size_t)snprintf(key, KEY_MAX, "%.*s", (int)LB_TAKEOVER_FULL_NAME_MAX, addr);

	while (json_object_get(used, key) && len + 1 < KEY_MAX) {
		key[len++] = '#';
		key[len] = '\0';
	}
}

static json_t *counters_write_counts(const struct lb_backend_counts *counts)
{
	return counters_write_fields(backend_fields, LB_ARRAY_SIZE(backend_fields), counts);
}

/* Writes the counters of <b>, its peak and its recent times. Adds the counters to <sum>. */
static json_t *counters_write_backend(const struct lb_backend *b, struct lb_backend_counts *sum)
{
	struct lb_backend_counts counts;
	uint64_t mean;
	json_t *j;

	lb_pool_read_counts(b, &counts);
	lb_backend_counts_add(sum, &counts);
	j = counters_write_counts(&counts);
	json_object_set_new(j, "flows", json_integer((json_int_t)lb_backend_active(b)));
	json_object_set_new(j, "peak", json_integer((json_int_t)lb_backend_peak(b)));
	for (size_t i = 0; i < LB_TIME_MAX_; i++)
		if (lb_recent_mean(&b->times[i], &mean))
			json_object_set_new(j, lb_backend_time_keys[i],
					    json_integer((json_int_t)mean));
	return j;
}

/* Takes over the peak and the recent times of <b>, as far as <j> has them. */
static void counters_read_figures(const json_t *j, struct lb_backend *b)
{
	lb_backend_raise_peak(b, lb_parcel_number_at(j, "peak"));
	for (size_t i = 0; i < LB_TIME_MAX_; i++) {
		const json_t *mean = json_object_get(j, lb_backend_time_keys[i]);

		if (json_is_integer(mean))
			lb_recent_inherit(&b->times[i], lb_parcel_number(mean));
	}
}

/*
 * Writes the counters of an entry and of each of its addresses. They rise meanwhile, so each is
 * read only once: if an address were ahead of its entry, the next daemon would count that twice.
 */
static json_t *counters_write_entry(const struct lb_pool_row *row,
				    struct lb_backend *const *backends, uint32_t count)
{
	struct lb_backend_counts sum = row->former;
	json_t *addresses = json_object(), *j;

	for (uint32_t i = 0; i < count; i++) {
		char addr[LB_ADDR_STR_MAX];

		if (backends[i]->entry != row->entry)
			continue;
		json_object_set_new(addresses, lb_server_addr_format(&backends[i]->addr, addr),
				    counters_write_backend(backends[i], &sum));
	}
	j = counters_write_counts(json_object_size(addresses) ? &sum : &row->counts);
	json_object_set_new(j, "addresses", addresses);
	return j;
}

static json_t *counters_write_backends(struct lb_pool *pool, const struct lb_pool_row *rows,
				       uint32_t count)
{
	struct lb_backend **backends = NULL;
	json_t *j = json_object();
	uint32_t backends_count = 0;

	/* Without memory the addresses are missing: then only the sums go on. */
	(void)lb_pool_snapshot(pool, &backends, &backends_count);
	for (uint32_t i = 0; i < count; i++) {
		char key[KEY_MAX];

		counters_key_of(j, rows[i].entry->config.addr, key);
		json_object_set_new(j, key,
				    counters_write_entry(&rows[i], backends, backends_count));
	}
	lb_pool_snapshot_free(&backends, backends_count);
	return j;
}

/* Writes to <to> what has been counted for a backend from <was> to <is>. */
static void counters_read_counts(const json_t *is, const json_t *was, struct lb_backend_counts *to)
{
	counters_read_fields(backend_fields, LB_ARRAY_SIZE(backend_fields), is, was, to);
}

/*
 * Adds the counters of each address of <entry> to its backend, and takes them from <more>, which
 * keeps those of addresses that are gone. A daemon of an earlier version does not tell them apart:
 * then the only address of an entry gets all.
 */
static void counters_read_addresses(const struct lb_pool_row *row, const json_t *is,
				    const json_t *was, struct lb_backend *const *backends,
				    uint32_t count, struct lb_backend_counts *more)
{
	const json_t *addresses = json_object_get(is, "addresses");
	uint64_t *left = (uint64_t *)more;

	for (uint32_t i = 0; i < count; i++) {
		struct lb_backend_counts part = *more;
		const uint64_t *parts = (const uint64_t *)&part;
		char addr[LB_ADDR_STR_MAX];

		if (backends[i]->entry != row->entry || (!addresses && row->backends != 1))
			continue;
		lb_server_addr_format(&backends[i]->addr, addr);
		if (addresses)
			counters_read_counts(
				json_object_get(addresses, addr),
				json_object_get(json_object_get(was, "addresses"), addr), &part);
		for (size_t n = 0; n < sizeof(part) / sizeof(*parts); n++)
			left[n] -= parts[n] < left[n] ? parts[n] : left[n];
		lb_pool_add_backend_counts(backends[i], &part);
		counters_read_figures(json_object_get(addresses, addr), backends[i]);
	}
}

/*
 * Adds to the backends of <pool> what has been counted from <was> to <is>. If <was> is NULL, that
 * is all of <is>. Returns 0 or -ENOMEM.
 */
static int counters_read_backends(const json_t *is, const json_t *was, struct lb_pool *pool)
{
	json_auto_t *used = json_object();
	struct lb_backend **backends = NULL;
	struct lb_pool_row *rows = NULL;
	uint32_t count = 0, backends_count = 0;
	int err = lb_pool_rows(pool, &rows, &count);

	err = err ? err : lb_pool_snapshot(pool, &backends, &backends_count);
	for (uint32_t i = 0; i < count && !err; i++) {
		const json_t *now, *before;
		struct lb_backend_counts more;
		char key[KEY_MAX];

		counters_key_of(used, rows[i].entry->config.addr, key);
		json_object_set_new(used, key, json_true());
		now = json_object_get(is, key);
		before = json_object_get(was, key);
		counters_read_counts(now, before, &more);
		counters_read_addresses(&rows[i], now, before, backends, backends_count, &more);
		lb_pool_add_counts(rows[i].entry, &more);
	}
	lb_pool_snapshot_free(&backends, backends_count);
	lb_pool_rows_free(&rows, count);
	return err;
}

/*
 * Notes which backends of <pool> have flows in the previous daemon, by its <counts> of them. An
 * earlier version tells only whether the rule <is_active>.
 */
static void counters_note_flows(struct lb_pool *pool, const json_t *counts, bool is_active)
{
	struct lb_backend **all = NULL;
	uint32_t count = 0;

	(void)lb_pool_snapshot(pool, &all, &count);
	for (uint32_t i = 0; i < count; i++) {
		const json_t *entry = json_object_get(counts, all[i]->config->addr);
		char addr[LB_ADDR_STR_MAX];
		const json_t *flows =
			json_object_get(json_object_get(json_object_get(entry, "addresses"),
							lb_server_addr_format(&all[i]->addr, addr)),
					"flows");
		uint8_t is = flows ? LB_IN_PREDECESSOR_YES : LB_IN_PREDECESSOR_MAYBE;

		if (!is_active || !entry || (flows && !json_integer_value(flows)))
			is = LB_IN_PREDECESSOR_NO;
		__atomic_store_n(&all[i]->in_predecessor, is, __ATOMIC_RELAXED);
	}
	lb_pool_snapshot_free(&all, count);
}

/* --- rules ------------------------------------------------------------------------------------ */

static json_t *counters_write_rule(const struct lb_rule *rule, struct lb_counters *c)
{
	struct lb_pool_row *rows = NULL;
	json_t *j = json_object();
	uint32_t count = 0;

	/* No UDP flow stays here, and the next daemon counts those that it adopts. */
	if (lb_config_is_udp(rule->config))
		c->active = 0;
	json_object_set_new(j, "counters",
			    counters_write_fields(rule_fields, LB_ARRAY_SIZE(rule_fields), c));
	json_object_set_new(j, "drain_ms",
			    json_integer((json_int_t)rule->config->timeouts.drain_ms));
	if (!lb_pool_rows(rule->pool, &rows, &count))
		json_object_set_new(j, "backends",
				    counters_write_backends(rule->pool, rows, count));
	lb_pool_rows_free(&rows, count);
	return j;
}

/* Writes the counters of all rules in the configuration. The service is held. */
static json_t *counters_write_rules(struct lb_service *s)
{
	LB_AUTO_FREE struct lb_counters *sums = lb_service_collect(s);
	json_t *j = json_object();
	char name[LB_TAKEOVER_FULL_NAME_MAX];

	for (size_t i = 0; sums && i < s->rules_count; i++)
		if (s->rules[i].config && !lb_service_is_gone(s, i))
			json_object_set_new(j, lb_takeover_full_name(&s->rules[i], name),
					    counters_write_rule(&s->rules[i], &sums[i]));
	return j;
}

/* Reads the counters of all rules in the configuration. The service is held. */
static int counters_read_rules(struct lb_service *s, const json_t *is, const json_t *was)
{
	char name[LB_TAKEOVER_FULL_NAME_MAX];
	int err = 0;

	if (!s->before_counters)
		s->before_counters = calloc(LB_RULES_MAX, sizeof(*s->before_counters));
	if (!s->before_counters)
		return -ENOMEM;
	for (size_t i = 0; i < s->rules_count && !err; i++) {
		const struct lb_rule *rule = &s->rules[i];
		const json_t *j;

		if (!rule->config || lb_service_is_gone(s, i))
			continue;
		j = json_object_get(is, lb_takeover_former_name(rule, name));
		if (!j)
			continue;
		counters_read_fields(rule_fields, LB_ARRAY_SIZE(rule_fields),
				     json_object_get(j, "counters"), NULL, &s->before_counters[i]);
		counters_note_flows(rule->pool, json_object_get(j, "backends"),
				    s->before_counters[i].active);
		err = counters_read_backends(
			json_object_get(j, "backends"),
			json_object_get(json_object_get(was, name), "backends"), rule->pool);
	}
	return err;
}

/*
 * Starts the drain of kernel flows whose rule is in <p>, but not in this daemon. A daemon of an
 * earlier version does not tell the rule's drain_ms: then that of the first rule applies.
 */
static int counters_drop_rules(struct lb_service *s, const struct lb_parcel *p)
{
	json_auto_t *dropped = json_copy(json_object_get(p->json, "rules"));
	struct lb_former_rule *former = calloc(json_object_size(dropped) + 1, sizeof(*former));
	uint64_t first_ms = s->config->rules[0].timeouts.drain_ms;
	char own[LB_TAKEOVER_FULL_NAME_MAX];
	size_t count = 0;
	const char *name;
	json_t *rule;

	for (size_t i = 0; i < s->rules_count; i++)
		if (s->rules[i].config)
			json_object_del(dropped, lb_takeover_former_name(&s->rules[i], own));
	json_object_foreach (dropped, name, rule) {
		const json_t *ms = json_object_get(rule, "drain_ms");
		const char *sni_route = strchr(name, '/');

		if (former)
			former[count++] = (struct lb_former_rule){
				.hash = lb_hash_name(sni_route ? sni_route + 1 : name),
				.drain_ms = ms ? lb_parcel_number(ms) : first_ms,
			};
	}
	lb_drains_end_ruleless(lb_backends_drains(s->backends), former, count, first_ms);
	return 0;
}

/* --- reloads ---------------------------------------------------------------------------------- */

static json_t *counters_write_reloads(const struct lb_reload_report *r)
{
	return json_pack("{s:I,s:I,s:I,s:I,s:I,s:I}", "generation", (json_int_t)r->generation,
			 "begun", (json_int_t)r->begun, "applied", (json_int_t)r->applied,
			 "refused", (json_int_t)r->refused, "last_s", (json_int_t)r->last_s,
			 "results", (json_int_t)(r->results & INT64_MAX));
}

/*
 * Reads the results of reloads. The generation rises by one, because this daemon has read the file
 * once more. That file is in force, so an earlier refusal no longer counts as the last result.
 */
static void counters_read_reloads(const json_t *j, struct lb_reload_report *r)
{
	if (!json_is_object(j))
		return;
	r->generation = lb_parcel_number_at(j, "generation") + 1;
	r->begun = lb_parcel_number_at(j, "begun");
	r->applied = lb_parcel_number_at(j, "applied");
	r->refused = lb_parcel_number_at(j, "refused");
	r->last_s = lb_parcel_number_at(j, "last_s");
	r->results = lb_parcel_number_at(j, "results") | 1;
}

/* --- the parts -------------------------------------------------------------------------------- */

static int counters_save(struct lb_service *s, const struct lb_parcel *p)
{
	lb_service_hold(s);
	(void)lb_parcel_put(p, "rules", counters_write_rules(s));
	if (p->at == LB_AT_COMMIT)
		(void)lb_parcel_put(p, "reloads", counters_write_reloads(&s->reloads));
	lb_service_let_go(s);
	return 0;
}

/* Keeps descriptors free for the flows that the previous daemon still has. The service is held. */
static void counters_expect_flows(struct lb_service *s)
{
	uint64_t flows = 0;

	for (size_t i = 0; s->before_counters && i < s->rules_count; i++)
		if (!s->rules[i].of)
			flows += s->before_counters[i].active;
	__atomic_store_n(&s->limits.fds.coming, flows, __ATOMIC_RELAXED);
}

static int counters_restore(struct lb_service *s, const struct lb_parcel *p)
{
	json_t *rules = json_object_get(p->json, "rules");
	int err;

	lb_service_hold(s);
	err = counters_read_rules(s, rules, s->before_rules);
	counters_expect_flows(s);
	counters_read_reloads(json_object_get(p->json, "reloads"), &s->reloads);
	json_decref(s->before_rules);
	s->before_rules = json_incref(rules);
	lb_service_let_go(s);
	return err;
}

void lb_takeover_state_end(struct lb_service *s)
{
	lb_service_hold(s);
	for (size_t i = 0; s->before_counters && i < s->rules_count; i++) {
		s->before_counters[i].active = 0;
		if (s->rules[i].config)
			counters_note_flows(s->rules[i].pool, NULL, false);
	}
	counters_expect_flows(s);
	json_decref(s->before_rules);
	s->before_rules = NULL;
	lb_service_let_go(s);
}

static void counters_close(struct lb_service *s)
{
	json_decref(s->before_rules);
	free(LB_TAKE_PTR(s->before_counters));
}

const struct lb_part lb_part_counters = {
	.occasions = LB_AT_COMMIT | LB_AT_DRAIN,
	.save = counters_save,
	.restore = counters_restore,
	.close = counters_close,
};

const struct lb_part lb_part_removed_rules = {
	.occasions = LB_AT_COMMIT,
	.restore = counters_drop_rules,
};
