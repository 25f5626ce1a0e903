/* SPDX-License-Identifier: MIT */
/*
 * Finds entries of `routes` that get no client, because one earlier entry takes all of them.
 * Several earlier entries may have that effect together, which is not searched for. This file must
 * never warn about a route that a client can reach.
 */
#include <string.h>
#include <strings.h>

#include "config/check/check.h"
#include "config/sni_routes.h"

#define KEY_BYTES 96
/* Most pairs of items that are compared for one rule. After that, no more routes are reported. */
#define PAIRS_MAX 4000000u

struct order {
	const struct lb_rule_config *rule;
	size_t pairs;
	bool skips_data; /* conditions of the earlier route on decrypted data are taken to hold */
};

/* Whether item <i> of a list in <wide> matches all that item <j> of it in <narrow> does. */
typedef bool (*covers_fn)(const struct lb_route_match *wide, size_t i,
			  const struct lb_route_match *narrow, size_t j);

static bool order_name_covers(const struct lb_route_match *wide, size_t i,
			      const struct lb_route_match *narrow, size_t j)
{
	const char *a = wide->names[i], *b = narrow->names[j], *parent = strchr(b, '.');
	size_t len = strlen(a), have = strlen(b);

	if (!strcmp(a, "*") || !strcasecmp(a, b))
		return true;
	if (!strcmp(a, "**"))
		return strcmp(b, "*") != 0;
	if (!strncmp(a, "**", 2))
		return have >= len - 2 && !strcasecmp(b + have - (len - 2), a + 2);
	if (a[0] == '*')
		return !strchr(b, '*') && parent && !strcasecmp(parent, a + 1);
	return len > 2 && a[len - 1] == '*' && !strncasecmp(a, b, len - 2);
}

static bool order_alpn_covers(const struct lb_route_match *wide, size_t i,
			      const struct lb_route_match *narrow, size_t j)
{
	return !strcmp(wide->alpn[i], narrow->alpn[j]);
}

static bool order_client_covers(const struct lb_route_match *wide, size_t i,
				const struct lb_route_match *narrow, size_t j)
{
	return lb_prefix_contains(&wide->clients[i], &narrow->clients[j]);
}

static bool order_text_covers(const struct lb_route_match *wide, size_t i,
			      const struct lb_route_match *narrow, size_t j)
{
	const struct lb_text *a = lb_match_text(wide, i), *b = lb_match_text(narrow, j);

	return wide->first_bytes_at == narrow->first_bytes_at && a->size <= b->size &&
	       !memcmp(a->data, b->data, a->size);
}

/* Compares one list, which has <wide_count> items in <wide>, and <count> in <narrow>. */
static bool order_list_covers(struct order *o, const struct lb_route_match *wide, size_t wide_count,
			      const struct lb_route_match *narrow, size_t count, covers_fn covers)
{
	for (size_t j = 0; wide_count && j < count; j++) {
		size_t i = 0;

		while (i < wide_count && !covers(wide, i, narrow, j))
			i++;
		o->pairs += i + 1;
		if (i == wide_count || o->pairs > PAIRS_MAX)
			return false;
	}
	return !wide_count || count;
}

/* Whether <wide> holds for all clients of <narrow>. <alike>: both see the same ALPN and data. */
static bool order_match_covers(struct order *o, const struct lb_route_match *wide,
			       const struct lb_route_match *narrow, bool alike)
{
	unsigned int sends = lb_match_needs_hello(narrow) && !lb_match_needs_payload(wide)
				     ? 1u << LB_SENDS_TLS
				     : lb_match_sends(narrow);
	bool any_name = wide->names_count == 1 && !strcmp(wide->names[0], "*") &&
			lb_match_needs_hello(narrow);

	o->pairs++;
	if (!alike && (wide->alpn_count || lb_match_needs_payload(wide)))
		return false;
	if (wide->sends_count && (!sends || sends & ~lb_match_sends(wide)))
		return false;
	return (any_name || order_list_covers(o, wide, wide->names_count, narrow,
					      narrow->names_count, order_name_covers)) &&
	       order_list_covers(o, wide, wide->alpn_count, narrow, narrow->alpn_count,
				 order_alpn_covers) &&
	       order_list_covers(o, wide, wide->clients_count, narrow, narrow->clients_count,
				 order_client_covers) &&
	       order_list_covers(o, wide, lb_match_texts_count(wide), narrow,
				 lb_match_texts_count(narrow), order_text_covers);
}

/* Whether <early> takes the clients of <late> that meet its set of conditions number <set>. */
static bool order_takes(struct order *o, const struct lb_sni_config *early,
			const struct lb_sni_config *late, size_t set)
{
	const struct lb_route_match *own = &late->when, *more = lb_route_match_at(late, set);
	bool alike = (!early->has_tls && !late->has_tls) ||
		     (!lb_config_route_terminates(o->rule, early) &&
		      !lb_config_route_terminates(o->rule, late));

	for (size_t i = 0; i <= early->match_count; i++) {
		struct lb_route_match wide = *lb_route_match_at(early, i);
		bool covers;

		if (o->skips_data && lb_match_needs_payload(&wide))
			wide.first_bytes_count = wide.first_bytes_hex_count = wide.sends_count = 0;
		covers = order_match_covers(o, &wide, own, alike) ||
			 (set && order_match_covers(o, &wide, more, alike));
		/* Its own conditions must hold, and one set of its `match`. */
		if (i ? covers : !covers)
			return covers;
	}
	return !early->match_count;
}

static bool order_takes_all(struct order *o, const struct lb_sni_config *early,
			    const struct lb_sni_config *late)
{
	for (size_t set = late->match_count ? 1 : 0; set <= late->match_count; set++)
		if (!order_takes(o, early, late, set))
			return false;
	return true;
}

/*
 * Whether all clients of <late> have had the rule's handshake for the sake of <early>. They cannot
 * get another `tls` after it.
 */
static bool order_decrypts_all(struct order *o, const struct lb_sni_config *early,
			       const struct lb_sni_config *late)
{
	bool decrypts;

	if (!o->rule->tls.enabled || early->has_tls || !late->has_tls || late->refuse ||
	    !(late->tls.enabled || lb_match_needs_hello(&late->when)))
		return false;
	o->skips_data = true;
	decrypts = order_takes_all(o, early, late);
	o->skips_data = false;
	return decrypts;
}

/* Returns how <early> keeps all clients from <late>. NULL: it does not. */
static const char *order_hindrance(struct order *o, const struct lb_sni_config *early,
				   const struct lb_sni_config *late)
{
	if (order_takes_all(o, early, late))
		return "takes them all";
	if (order_decrypts_all(o, early, late))
		return "decrypts their data with the rule's tls; put this route before it";
	return NULL;
}

void lb_config_check_route_order(const struct lb_rule_config *rule, size_t index,
				 const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	struct order o = {.rule = rule};

	for (size_t late = 1; late < rule->sni_count && !notices->errors; late++) {
		const struct lb_yaml_node *where = lb_yaml_at(lb_yaml_get(node, "routes"), late);
		char key[KEY_BYTES];

		for (size_t early = 0; early < late && o.pairs <= PAIRS_MAX; early++) {
			const char *how = order_hindrance(&o, &rule->sni[early], &rule->sni[late]);

			if (!how)
				continue;
			snprintf(key, sizeof(key), "rules[%zu].routes[%zu]", index, late);
			lb_config_notices_add(notices, LB_CONFIG_WARNING, where->line,
					      where->column, key,
					      "no client gets this route: the earlier route %s %s",
					      lb_config_sni_route_name(&rule->sni[early]), how);
			break;
		}
	}
}
