/* SPDX-License-Identifier: MIT */
/*
 * See defaults.h. Inheritance has exceptions: keys of one protocol, keys that exclude each other,
 * defaults that depend on other keys. This file knows none of them. It moves a key, lets the
 * daemon's reader compare the result with the long form, and takes the move back if they differ.
 */
#include "tools/lb-import/defaults.h"

#include <string.h>

#include "base/cleanup.h"
#include "config/load.h"
#include "config/schema/schema.h"
#include "tools/lb-import/output.h"
#include "tools/lb-import/print.h"

#define READ_BYTES_MAX (16u << 20) /* for all comparisons; the keys that are left then stay */
#define CANDIDATES_MAX 16          /* values of a key that may become its default */

/* Where a node was before a move. Without a <parent> it was in no tree. */
struct step {
	struct lb_node *node, *parent, *next;
};

struct gatherer {
	struct lb_job *job;
	struct lb_node *rules, *defaults;
	struct lb_array paths; /* of all values in the rules, such as "timeouts.idle_ms" */
	struct lb_array steps; /* since the last comparison */
	struct lb_buffer long_form, trial;
	size_t bytes_read;
};

/* How rules that lack a key are kept from inheriting it. */
enum lack {
	LACK_NONE,    /* the key moves only if all rules have it */
	LACK_SWITCH,  /* `enabled: false` in a mapping that has this key */
	LACK_BUILTIN, /* also by the daemon's default, written out */
};

/* --- comparing -------------------------------------------------------------------------------- */

static bool defaults_is_equal(const struct lb_schema_block *block, const void *a, const void *b);

static bool defaults_is_key_equal(const struct lb_schema_key *key, const void *a, const void *b)
{
	if (key->type != LB_SCHEMA_BLOCK)
		return lb_schema_is_key_equal(key, a, b);
	if (!key->list)
		return defaults_is_equal(key->block, (const char *)a + key->offset,
					 (const char *)b + key->offset);
	if (lb_schema_list_count(key, a) != lb_schema_list_count(key, b))
		return false;
	for (size_t i = 0; i < lb_schema_list_count(key, a); i++)
		if (!defaults_is_equal(key->block, lb_schema_list_item(key, a, i),
				       lb_schema_list_item(key, b, i)))
			return false;
	return true;
}

/* Like lb_schema_is_equal(), but the keys of a disabled mapping have no effect. */
static bool defaults_is_equal(const struct lb_schema_block *block, const void *a, const void *b)
{
	if (lb_schema_is_disabled(block, a) && lb_schema_is_disabled(block, b))
		return true;
	for (size_t i = 0; i < block->count; i++) {
		const struct lb_schema_key *key = &block->keys[i];

		if (key->given_offset && lb_schema_is_unused(key, a) != lb_schema_is_unused(key, b))
			return false;
		if (!defaults_is_key_equal(key, a, b))
			return false;
	}
	return true;
}

static bool defaults_mean_the_same(const struct lb_buffer *was, const struct lb_buffer *is)
{
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices old = {0};
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices new = {0};
	LB_AUTO(lb_config_free) struct lb_config *a = NULL;
	LB_AUTO(lb_config_free) struct lb_config *b = NULL;
	bool same = !lb_config_parse(&a, was->text, was->size, &old) &&
		    !lb_config_parse(&b, is->text, is->size, &new) &&
		    new.warnings <= old.warnings &&lb_config_all_count(a) == lb_config_all_count(b);

	for (size_t i = 0; same && i < lb_config_all_count(a); i++)
		same = defaults_is_equal(&lb_schema_rule, lb_config_all_at(a, i),
					 lb_config_all_at(b, i));
	return same;
}

static void defaults_move(struct gatherer *g, struct lb_node *node, struct lb_node *parent)
{
	struct step *step = lb_job_new(g->job, struct step);

	*step = (struct step){node, node->parent, node->next};
	lb_job_push(g->job, &g->steps, step);
	lb_node_move(node, parent);
}

static void defaults_take_back(const struct step *step)
{
	lb_node_move(step->node, step->parent);
	for (struct lb_node *at = step->next, *next; at && at != step->node; at = next) {
		next = at->next;
		lb_node_move(at, step->parent);
	}
}

/* Keeps the moves since the last call if they have changed no meaning. */
static void defaults_settle(struct gatherer *g)
{
	bool same;

	if (!g->steps.count)
		return;
	g->trial.size = 0;
	lb_print(&g->trial, g->job->root, true);
	g->bytes_read += g->long_form.size + g->trial.size;
	same = defaults_mean_the_same(&g->long_form, &g->trial);
	for (size_t i = g->steps.count; !same && i--;)
		defaults_take_back(g->steps.at[i]);
	g->steps.count = 0;
}

/* --- moving a key ----------------------------------------------------------------------------- */

/* Puts <value> at <path> in <map>, with the mappings on the way. */
static void defaults_put(struct gatherer *g, struct lb_node *map, const char *path,
			 struct lb_node *value)
{
	struct lb_array keys = lb_word_split(g->job, path, ".");

	for (size_t i = 0; i + 1 < keys.count; i++) {
		struct lb_node *below = lb_node_get(map, keys.at[i]);

		if (!below) {
			below = lb_node_new(map->from, LB_NODE_MAP);
			below->key = keys.at[i];
			defaults_move(g, below, map);
		}
		map = below;
	}
	value->key = keys.at[keys.count - 1];
	defaults_move(g, value, map);
}

/*
 * The word that keeps <rule> from inheriting <path>, and in *at where it goes. NULL: there is none,
 * or the rule does not inherit the key anyway.
 */
static const char *defaults_antidote(const struct lb_node *rule, const char *path, enum lack lack,
				     const char **at)
{
	struct lb_job *job = rule->from->job;
	struct lb_array names = lb_word_split(job, path, ".");
	const struct lb_schema_block *block = &lb_schema_rule;
	const struct lb_schema_key *key = NULL;
	const struct lb_node *map = rule, *on;

	*at = "";
	for (size_t i = 0; i < names.count && block; i++, block = key->block) {
		key = lb_schema_find(block, names.at[i]);
		if (!key || lb_schema_is_foreign(key, lb_node_get(rule, "protocol")))
			return NULL;
		*at = lb_job_print(job, "%s%s%s", *at, i ? "." : "", key->name);
		map = lb_node_get(map, key->name);
		on = lb_node_get(map, "enabled");
		if (on && !strcmp(on->text, "false"))
			return NULL;
		if (!map && key->block && lb_schema_find(key->block, "enabled")) {
			*at = lb_job_print(job, "%s.enabled", *at);
			return "false";
		}
	}
	return key && !key->list && lack == LACK_BUILTIN ? key->def : NULL;
}

/* The value that most of <values> have, and in *votes their number. */
static struct lb_node *defaults_usual(struct lb_job *job, const struct lb_array *values,
				      size_t *votes)
{
	struct lb_node *usual = NULL;

	*votes = 0;
	for (size_t i = 0; i < values->count; i += 1 + values->count / CANDIDATES_MAX) {
		size_t count = 0;

		lb_job_spend(job, values->count);
		for (size_t j = 0; j < values->count; j++)
			count += lb_node_equal(values->at[i], values->at[j]);
		if (count > *votes) {
			*votes = count;
			usual = values->at[i];
		}
	}
	return usual;
}

/* Moves the usual value at <path> to `defaults`, if that makes the file shorter. */
static void defaults_share(struct gatherer *g, const char *path, enum lack lack)
{
	struct lb_array values = {0};
	struct lb_node *usual;
	size_t votes, cost = 0;
	const char *at, *word;

	lb_job_spend(g->job, 64 * g->rules->count);
	lb_node_each (rule, g->rules) {
		if (lb_node_get(rule, path))
			lb_job_push(g->job, &values, lb_node_get(rule, path));
		else if (lack == LACK_NONE)
			return;
		else if (defaults_antidote(rule, path, lack, &at))
			cost += strcmp(at, path) ? 1
						 : 2; /* a switch serves all keys of its mapping */
	}
	usual = defaults_usual(g->job, &values, &votes);
	if (votes < 2 || 2 * (votes - 1) <= cost || lb_node_get(g->defaults, path))
		return;
	lb_node_each (rule, g->rules) {
		struct lb_node *value = lb_node_get(rule, path);

		if (value && lb_node_equal(value, usual))
			defaults_move(g, value, NULL);
		word = value ? NULL : defaults_antidote(rule, path, lack, &at);
		if (word) {
			value = lb_node_new(rule->from, LB_NODE_WORD);
			value->text = word;
			defaults_put(g, rule, at, value);
		}
	}
	defaults_put(g, g->defaults, path, usual);
}

/* --- all keys --------------------------------------------------------------------------------- */

static void defaults_find_paths(struct gatherer *g, const struct lb_node *map, const char *prefix,
				const char *except)
{
	lb_node_each (node, map) {
		const char *path = lb_job_print(g->job, "%s%s", prefix, node->key);
		size_t i = 0;

		if (lb_word_among(node->key, except))
			continue;
		if (node->kind == LB_NODE_MAP) {
			defaults_find_paths(g, node, lb_job_print(g->job, "%s.", path), "");
			continue;
		}
		lb_job_spend(g->job, g->paths.count);
		while (i < g->paths.count && strcmp(g->paths.at[i], path) != 0)
			i++;
		if (i == g->paths.count)
			lb_job_push(g->job, &g->paths, path);
	}
}

/* Removes the mappings in and below <map> that inherit all their keys. */
static void defaults_prune(struct gatherer *g, const struct lb_node *map)
{
	for (struct lb_node *node = map->first, *next; node; node = next) {
		next = node->next;
		if (node->kind != LB_NODE_MAP)
			continue;
		defaults_prune(g, node);
		if (!node->count)
			defaults_move(g, node, NULL);
	}
}

void lb_defaults_gather(struct lb_job *job, const char *except)
{
	struct gatherer g = {job, lb_node_get(job->root, "rules"), .long_form.job = job,
			     .trial.job = job};

	if (!g.rules || g.rules->count < 2)
		return;
	lb_print(&g.long_form, job->root, true);
	g.defaults = lb_node_map(job->root, "defaults");
	lb_node_each (rule, g.rules)
		defaults_find_paths(&g, rule, "", except);
	/* One comparison usually covers the keys that all rules have. */
	for (size_t i = 0; i < g.paths.count; i++)
		defaults_share(&g, g.paths.at[i], LACK_NONE);
	defaults_settle(&g);
	for (size_t i = 0; i < g.paths.count; i++)
		for (enum lack lack = LACK_SWITCH;
		     lack <= LACK_BUILTIN && g.bytes_read < READ_BYTES_MAX; lack++) {
			defaults_share(&g, g.paths.at[i], lack);
			defaults_settle(&g);
		}
	lb_node_each (rule, g.rules)
		defaults_prune(&g, rule);
	defaults_settle(&g);
	if (!g.defaults->count)
		lb_node_move(g.defaults, NULL);
}
