/* SPDX-License-Identifier: MIT */
/* See config/inherit.h. Aliases share nodes, so no node is changed: merging makes new ones. */
#include "config/inherit.h"

#include <errno.h>
#include <string.h>

#include "base/cleanup.h"
#include "config/schema/relations.h"
#include "config/schema/schema.h"

/* Keys of a rule that are not part of its routes. */
static const char *const left_out[] = {"backends", "sni", "routes", "allow_list", "deny_list"};

struct lb_yaml_node *lb_merger_new(struct lb_merger *m, enum lb_yaml_kind kind,
				   const struct lb_yaml_node *at)
{
	struct lb_yaml_node *node = m->err ? NULL : lb_yaml_new(m->doc, kind, at);

	if (!node)
		m->err = -ENOMEM;
	return node;
}

void lb_merger_add(struct lb_merger *m, struct lb_yaml_node *node, struct lb_yaml_node *key,
		   struct lb_yaml_node *value)
{
	if (!m->err)
		m->err = lb_yaml_add(node, key, value);
}

/* --- one key ---------------------------------------------------------------------------------- */

/*
 * Whether the rule's `user` only repeats the default, as in the canonical form. Inherited, it would
 * add a login to a route's check by HTTP or Redis, which do not use the default.
 */
static bool inherit_is_default_user(const struct lb_rule_config *rule, const char *key)
{
	const struct lb_health_check_config *check = &rule->health_check;
	bool is_meant = (check->password || check->password_file) &&
			(check->protocol == LB_HEALTH_CHECK_HTTP ||
			 check->protocol == LB_HEALTH_CHECK_REDIS);

	return !strcmp(key, "user") && !is_meant && check->user &&
	       !strcmp(check->user, LB_CHECK_USER);
}

/* Whether <key> with <value> can be inherited at all, whatever the own keys are. */
static bool inherit_holds(const struct lb_merger *m, const struct lb_schema_key *key,
			  const struct lb_yaml_node *value)
{
	for (size_t i = 0; m->of && i < LB_ARRAY_SIZE(left_out); i++)
		if (!strcmp(key->name, left_out[i]))
			return false;
	for (const struct lb_schema_tcp_value *v = lb_schema_tcp_values; m->udp && v->key; v++)
		if (!strcmp(key->name, v->key) &&
		    (!v->word || lb_schema_means(key, value, v->word)))
			return false;
	return m->of ? !inherit_is_default_user(m->of, key->name)
		     : !lb_schema_is_foreign(key, m->udp);
}

/* An empty list of a route displaces no other key. */
static bool inherit_has(const struct lb_merger *m, const struct lb_yaml_node *own, const char *key)
{
	const struct lb_yaml_node *value = lb_yaml_get(own, key);

	return value && (!m->of || value->kind != LB_YAML_SEQUENCE || value->count);
}

/* Whether <own>, the mapping <block>, leaves no room for an inherited <key> with <value>. */
static bool inherit_is_displaced(const struct lb_merger *m, const char *block,
				 const struct lb_yaml_node *own, const struct lb_schema_key *key,
				 const struct lb_yaml_node *value)
{
	for (const struct lb_schema_displacement *d = lb_schema_displacements; d->block; d++) {
		if (strcmp(block, d->block) != 0 ||
		    (d->how == LB_SCHEMA_DISPLACES_IN_ROUTES && !m->of))
			continue;
		if (!strcmp(key->name, d->inherited) && inherit_has(m, own, d->own) &&
		    (!d->word || lb_schema_means(key, value, d->word)))
			return true;
		if (d->how == LB_SCHEMA_EXCLUDES && !strcmp(key->name, d->own) &&
		    inherit_has(m, own, d->inherited))
			return true;
	}
	return lb_schema_get(own, key) || (key->implied && own && own->count);
}

/* --- mappings --------------------------------------------------------------------------------- */

static bool inherit_can_merge(const struct lb_schema_key *key, const struct lb_yaml_node *value)
{
	return key && key->block && !key->list && value && value->kind == LB_YAML_MAPPING;
}

/* Returns <own>, the mapping of the key <of> or NULL, with what it inherits from <shared>. */
static struct lb_yaml_node *inherit_mapping(struct lb_merger *m, const struct lb_schema_key *of,
					    const struct lb_yaml_node *own,
					    const struct lb_yaml_node *shared)
{
	struct lb_yaml_node *merged = lb_merger_new(m, LB_YAML_MAPPING, own ? own : shared);

	for (size_t i = 0; own && i < own->count; i++) {
		const struct lb_schema_key *key = lb_schema_find(of->block, own->keys[i]->text);
		const struct lb_yaml_node *below = lb_yaml_get(shared, own->keys[i]->text);
		struct lb_yaml_node *value = own->items[i];

		if (inherit_can_merge(key, value) && inherit_can_merge(key, below) &&
		    inherit_holds(m, key, below) &&
		    !(m->of && lb_schema_is_switched_off(key->block, value)))
			value = inherit_mapping(m, key, value, below);
		lb_merger_add(m, merged, own->keys[i], value);
	}
	for (size_t i = 0; i < shared->count; i++) {
		const struct lb_schema_key *key = lb_schema_find(of->block, shared->keys[i]->text);
		struct lb_yaml_node *value = shared->items[i];

		if (!key || !inherit_holds(m, key, value) ||
		    inherit_is_displaced(m, of->name, own, key, value))
			continue;
		if (!m->of && inherit_can_merge(key, value)) {
			value = inherit_mapping(m, key, NULL, value);
		} else {
			m->nodes += value->weight;
			m->text_bytes += value->text_bytes;
		}
		lb_merger_add(m, merged, shared->keys[i], value);
	}
	return merged;
}

struct lb_yaml_node *lb_inherit_rule(struct lb_merger *m, struct lb_yaml_node *rule,
				     const struct lb_yaml_node *defaults)
{
	const struct lb_yaml_node *protocol = lb_yaml_get(rule, "protocol");

	/* A skipped rule counts with the most that it can inherit. */
	if (rule->known) {
		m->nodes += defaults->weight;
		m->text_bytes += defaults->text_bytes;
	}
	if (rule->kind != LB_YAML_MAPPING || rule->known)
		return rule;
	m->udp = lb_schema_means(lb_schema_find(&lb_schema_rule, "protocol"),
				 protocol ? protocol : lb_yaml_get(defaults, "protocol"), "udp");
	return inherit_mapping(m, lb_schema_find(&lb_schema_root, "rules"), rule, defaults);
}

const struct lb_yaml_node *lb_inherit_route(struct lb_yaml **space,
					    const struct lb_rule_config *rule,
					    const struct lb_yaml_node *node, size_t route)
{
	const struct lb_yaml_node *own =
		lb_yaml_at(lb_yaml_get(node, lb_config_routes_key(rule)), route);
	struct lb_merger m = {.doc = calloc(1, sizeof(*m.doc)), .of = rule};
	struct lb_yaml_node *settings;

	*space = m.doc;
	if (!m.doc)
		return NULL;
	settings = lb_merger_new(&m, LB_YAML_MAPPING, own);
	for (size_t i = 0; i < own->count; i++) {
		const char *name = own->keys[i]->text;

		if (lb_schema_is_inherited(lb_schema_find(&lb_schema_route, name)) ||
		    !strcmp(name, "backends"))
			lb_merger_add(&m, settings, own->keys[i], own->items[i]);
	}
	m.doc->root = inherit_mapping(&m, lb_schema_find(&lb_schema_root, "rules"), settings, node);
	return m.err ? NULL : m.doc->root;
}

/* --- warnings --------------------------------------------------------------------------------- */

#define PATH_BYTES 128

/* A key in the tree. */
struct found {
	const struct lb_yaml_node *key;
	bool from_anchor;
	char path[PATH_BYTES];
};

/*
 * Whether <map> has the key at <path> in effect, with the value <word> or, for NULL, any but an
 * empty list. In a list of mappings, the first one with the key counts. Appends to ret->path.
 */
static bool inherit_find_key(const struct lb_schema_block *block, const struct lb_yaml_node *map,
			     const char *const *path, const char *word, struct found *ret)
{
	const struct lb_yaml_node *value = lb_yaml_get(map, *path);
	const size_t used = strlen(ret->path);
	const struct lb_schema_key *key;

	if (!value || lb_schema_is_switched_off(block, map))
		return false;
	key = lb_schema_find(block, *path);
	if (!path[1]) {
		ret->key = lb_yaml_get_key(map, *path);
		ret->from_anchor = lb_yaml_is_before(ret->key, map);
		snprintf(ret->path + used, PATH_BYTES - used, "%s", *path);
		return word ? lb_schema_means(key, value, word) : lb_yaml_at(value, 0) != NULL;
	}
	for (size_t i = 0; lb_yaml_at(value, i); i++) {
		snprintf(ret->path + used, PATH_BYTES - used, key->list ? "%s[%zu]." : "%s.", *path,
			 i);
		if (inherit_find_key(key->block, lb_yaml_at(value, i), path + 1, word, ret))
			return true;
	}
	return false;
}

void lb_inherit_warn(const struct lb_yaml_node *own, const struct lb_yaml_node *merged,
		     const char *path, struct lb_config_notices *notices)
{
	for (const struct lb_schema_defeat *d = lb_schema_defeats; d->effect; d++) {
		struct found loser = {}, winner = {}, written = {};
		char key[2 * PATH_BYTES];

		if (!inherit_find_key(&lb_schema_rule, merged, d->inherited, d->word, &winner) ||
		    !inherit_find_key(&lb_schema_rule, own, d->own, NULL, &loser))
			continue;
		/* An author who writes both keys in one place means them. */
		if (inherit_find_key(&lb_schema_rule, own, d->inherited, NULL, &written) &&
		    (!written.from_anchor || loser.from_anchor))
			continue;
		snprintf(key, sizeof(key), "%s.%s", path, loser.path);
		lb_config_notices_add(notices, LB_CONFIG_WARNING, loser.key->line,
				      loser.key->column, key,
				      "%s, because %s%s%s is inherited; set that key here too",
				      d->effect, winner.path, d->word ? ": " : "", d->word ?: "");
	}
}
