/* SPDX-License-Identifier: MIT */
/* See sni_route_node.h. Blocks are merged key by key; lists and single values are replaced. */
#include "config/sni_route_node.h"

#include <string.h>

#include "base/cleanup.h"
#include "config/sni_routes.h"

/*
 * Keys of `health_check` that exclude each other. A route cannot remove an inherited key, so its
 * own key displaces the rivals.
 */
static const char *const rivals[][2] = {
	{"send", "send_hex"},        {"expect", "expect_hex"},  {"password", "password_file"},
	{"steps", "send"},           {"steps", "send_hex"},     {"steps", "expect"},
	{"steps", "expect_hex"},     {"steps", "expect_lacks"}, {"steps", "expect_contains"},
	{"steps", "expect_pattern"},
};

/*
 * Keys of `tls` and `backend_tls` that a route's own certificate displaces, because they belong to
 * the certificates of the rule. A route with its own authorities requires a client certificate,
 * unless it says otherwise itself.
 */
static const char *const displaced[][2] = {
	{"cert", "key"},
	{"cert", "ocsp"},
	{"cert", "certificates"},
	{"certificates", "cert"},
	{"certificates", "key"},
	{"certificates", "ocsp"},
	{"client_cert", "client_key"},
	{"client_ca", "client_auth"},
};

/* Keys of a rule that are not part of its routes. */
static const char *const left_out[] = {"backends", "sni", "routes", "allow_list", "deny_list"};

static bool node_has(const struct lb_yaml_node *own, const char *key)
{
	const struct lb_yaml_node *value = lb_yaml_get(own, key);

	return value && (value->kind != LB_YAML_SEQUENCE || value->count);
}

static bool node_has_rival(const struct lb_yaml_node *own, const char *key)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(rivals); i++)
		for (size_t which = 0; which < 2; which++)
			if (!strcmp(key, rivals[i][which]) && node_has(own, rivals[i][!which]))
				return true;
	return false;
}

static bool node_is_displaced(const char *block, const struct lb_yaml_node *own, const char *key)
{
	/* It has the keys of `backend_tls`, but files rely on inheriting each of them. */
	if (!strcmp(block, "tls_settings"))
		return false;
	for (size_t i = 0; i < LB_ARRAY_SIZE(displaced); i++)
		if (!strcmp(key, displaced[i][1]) && node_has(own, displaced[i][0]))
			return true;
	return false;
}

/*
 * Whether the rule's `user` only repeats the default, as in the canonical form. Inherited, it would
 * add a login to a route's check by HTTP or Redis, which do not use the default.
 */
static bool node_is_default_user(const struct lb_rule_config *rule, const char *key)
{
	const struct lb_health_check_config *check = &rule->health_check;
	bool is_meant = (check->password || check->password_file) &&
			(check->protocol == LB_HEALTH_CHECK_HTTP ||
			 check->protocol == LB_HEALTH_CHECK_REDIS);

	return !strcmp(key, "user") && !is_meant && check->user &&
	       !strcmp(check->user, LB_CHECK_USER);
}

/* Whether the route's block <own> takes <key> from the rule's block. */
static bool node_inherits(const struct lb_rule_config *rule, const struct lb_yaml_node *own,
			  const char *key)
{
	/* A block that the route writes is on, unless the route says otherwise. */
	return !lb_yaml_get(own, key) && strcmp(key, "enabled") != 0 && !node_has_rival(own, key) &&
	       !node_is_default_user(rule, key);
}

static bool node_is_off(const struct lb_schema_block *block, const struct lb_yaml_node *node)
{
	const struct lb_yaml_node *value = lb_yaml_get(node, "enabled");
	bool on = true;

	return value &&
	       !lb_schema_value_parse(lb_schema_find(block, "enabled"), value->text, value->plain,
				      &on) &&
	       !on;
}

/* Returns an empty mapping at the position of <like>. */
static struct lb_yaml_node *node_begin(struct lb_sni_route_node *space,
				       const struct lb_yaml_node *like)
{
	struct lb_sni_route_mapping *m = &space->all[space->count++];

	m->node = *like;
	m->node.keys = m->keys;
	m->node.items = m->items;
	m->node.count = 0;
	return &m->node;
}

static void node_add(struct lb_yaml_node *map, const struct lb_yaml_node *key,
		     const struct lb_yaml_node *value)
{
	map->keys[map->count] = (struct lb_yaml_node *)key;
	map->items[map->count++] = (struct lb_yaml_node *)value;
}

/* Returns the value of <key> for a route that says <own>, where its rule says <shared> or NULL. */
static const struct lb_yaml_node *node_merge(struct lb_sni_route_node *space,
					     const struct lb_rule_config *rule,
					     const struct lb_schema_key *key,
					     const struct lb_yaml_node *shared,
					     const struct lb_yaml_node *own)
{
	struct lb_yaml_node *map;

	if (!key->block || key->list || !shared || shared->kind != LB_YAML_MAPPING ||
	    own->kind != LB_YAML_MAPPING || node_is_off(key->block, own))
		return own;
	map = node_begin(space, own);
	for (size_t i = 0; i < own->count; i++) {
		const char *name = own->keys[i]->text;

		node_add(map, own->keys[i],
			 node_merge(space, rule, lb_schema_find(key->block, name),
				    lb_yaml_get(shared, name), own->items[i]));
	}
	for (size_t i = 0; i < shared->count; i++)
		if (node_inherits(rule, own, shared->keys[i]->text) &&
		    !node_is_displaced(key->name, own, shared->keys[i]->text))
			node_add(map, shared->keys[i], shared->items[i]);
	return map;
}

static bool node_is_left_out(const char *key)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(left_out); i++)
		if (!strcmp(key, left_out[i]))
			return true;
	return false;
}

const struct lb_yaml_node *lb_sni_route_node_merge(struct lb_sni_route_node *space,
						   const struct lb_rule_config *rule,
						   const struct lb_yaml_node *node, size_t route)
{
	const struct lb_yaml_node *own =
		lb_yaml_at(lb_yaml_get(node, lb_config_routes_key(rule)), route);
	struct lb_yaml_node *map;

	space->count = 0;
	map = node_begin(space, own);
	for (size_t i = 0; i < own->count; i++) {
		const char *name = own->keys[i]->text;
		const struct lb_schema_key *key = lb_schema_find(&lb_schema_route, name);

		if (lb_schema_is_inherited(key) || !strcmp(name, "backends"))
			node_add(map, own->keys[i],
				 node_merge(space, rule, key, lb_yaml_get(node, name),
					    own->items[i]));
	}
	for (size_t i = 0; i < node->count; i++) {
		const char *name = node->keys[i]->text;

		if (!lb_yaml_get(map, name) && !node_is_left_out(name))
			node_add(map, node->keys[i], node->items[i]);
	}
	return map;
}
