/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/routes.h"

#include <ctype.h>
#include <stdlib.h>
#include <string.h>

#include "config/schema/schema.h"
#include "tools/lb-import/remarks.h"

/* Cases with one value, which can stand at the place of the first. */
struct route {
	const struct lb_choice *first;
	struct lb_array sets; /* struct lb_when */
};

/* The most entries that `routes` may have, or its list <key>. */
static size_t routes_most(const char *key)
{
	const struct lb_schema_key *routes = lb_schema_find(&lb_schema_rule, "routes");

	return (key ? lb_schema_find(routes->block, key) : routes)->items_max;
}

static bool routes_overlap(const struct route *route, const struct lb_when *when)
{
	for (size_t i = 0; i < route->sets.count; i++)
		if (lb_when_overlaps(route->first->from->job, route->sets.at[i], when))
			return true;
	return false;
}

static bool routes_take(struct route *route, const struct lb_when *when)
{
	struct lb_job *job = route->first->from->job;

	for (size_t i = 0; i < route->sets.count; i++) {
		struct lb_when *set = route->sets.at[i];

		if (set->names.count + when->names.count <= routes_most("names") &&
		    set->alpn.count + when->alpn.count <= routes_most("alpn") &&
		    set->bytes.count + when->bytes.count <= routes_most("first_bytes") &&
		    lb_when_join(job, set, when))
			return true;
	}
	if (route->sets.count == routes_most("match"))
		return false;
	lb_job_push(job, &route->sets,
		    memcpy(lb_job_alloc(job, sizeof(*when)), when, sizeof(*when)));
	return true;
}

/* Whether route number <i> keeps its clients if it stands behind all later routes. */
static bool routes_can_go_last(const struct lb_array *routes, size_t i)
{
	const struct route *route = routes->at[i];

	while (++i < routes->count)
		for (size_t j = 0; j < route->sets.count; j++)
			if (routes_overlap(routes->at[i], route->sets.at[j]))
				return false;
	return true;
}

/* Adds <when> to the last route before number <i> that has <value>, which then becomes the last. */
static bool routes_take_at_end(struct lb_array *routes, size_t i, const void *value,
			       const struct lb_when *when)
{
	while (i--) {
		struct route *route = routes->at[i];

		lb_job_spend(route->first->from->job, 1);
		if (route->first->value != value)
			continue;
		if (!routes_can_go_last(routes, i) || !routes_take(route, when))
			return false;
		memmove(&routes->at[i], &routes->at[i + 1],
			(routes->count - i - 1) * sizeof(*routes->at));
		routes->at[routes->count - 1] = route;
		return true;
	}
	return false;
}

/* One route has one set of checks and limits, so a value gets as few routes as order allows. */
static void routes_add(struct lb_array *routes, const struct lb_choice *c,
		       const struct lb_when *when)
{
	struct route *route;

	for (size_t i = routes->count; c->next && i--;) {
		route = routes->at[i];
		if (route->first->value == c->value && routes_take(route, when))
			return;
		if (route->first->value == c->value || !routes_overlap(route, when))
			continue;
		if (routes_take_at_end(routes, i, c->value, when))
			return;
		break;
	}
	if (c->next && routes->count + 1 >= routes_most(NULL)) {
		lb_remark_routing(c->from, "this route is left out: a rule has space for %zu",
				  routes->count);
		return;
	}
	route = lb_job_new(c->from->job, struct route);
	route->first = c;
	routes_take(route, when);
	lb_job_push(c->from->job, routes, route);
}

static struct lb_array routes_group(const struct lb_choice *choice)
{
	size_t most = routes_most("names");
	struct lb_array routes = {0};

	lb_choice_each (c, choice) {
		struct lb_when part = c->when;
		size_t left = part.names.count;

		if (part.is_rough) {
			lb_remark(c->value ? LB_RANK_ROUTING : LB_RANK_SECURITY, c->from,
				  "a route cannot say all that must hold for some of these "
				  "clients, so they take a later route");
			continue;
		}
		for (; left > most; left -= most, part.names.at += most) {
			part.names.count = most;
			routes_add(&routes, c, &part);
		}
		part.names.count = left;
		if (c->next || c->value || !routes.count)
			routes_add(&routes, c, &part);
	}
	return routes;
}

/* Returns what the bytes tell about the kind of the data. */
static unsigned int routes_write_bytes(struct lb_node *node, const struct lb_when *m)
{
	struct lb_job *job = node->from->job;
	unsigned int kinds = LB_WHEN_OTHER;
	struct lb_array texts = {0};
	bool printable = true;

	for (size_t i = 0; i < m->bytes.count; i++) {
		struct lb_buffer text = {.job = job};

		for (const char *at = m->bytes.at[i]; *at != '*'; at += 2) {
			char byte = (char)strtoul((char[]){at[0], at[1], '\0'}, NULL, 16);

			printable &= isprint((unsigned char)byte) != 0;
			lb_buffer_add(&text, &byte, 1);
		}
		if (m->bytes_at || lb_word_after(m->bytes.at[i], "16"))
			kinds |= LB_WHEN_TLS;
		lb_job_push(job, &texts, text.text);
	}
	for (size_t i = 0; i < m->bytes.count; i++)
		if (printable)
			lb_node_text(node, "first_bytes[]", texts.at[i]);
		else
			lb_node_text(node, "first_bytes_hex[]",
				     lb_job_copy(job, m->bytes.at[i], strlen(m->bytes.at[i]) - 2));
	if (m->bytes_at)
		lb_node_number(node, "first_bytes_at", m->bytes_at);
	return kinds;
}

static void routes_write_set(struct lb_node *node, const struct lb_when *m, bool decrypted)
{
	static const char *const kinds[] = {"tls", "other", "nothing"};
	unsigned int sends = LB_WHEN_SENDS_ANY & ~m->never_sends, implied = LB_WHEN_SENDS_ANY;

	if (!decrypted && (m->names.count || m->alpn.count))
		implied = LB_WHEN_TLS;
	for (size_t i = 0; i < m->names.count; i++)
		lb_node_text(node, "names[]", m->names.at[i]);
	for (size_t i = 0; i < m->alpn.count; i++)
		lb_node_text(node, "alpn[]", m->alpn.at[i]);
	if (m->has_clients)
		lb_clients_write(node, "clients[]", m->clients);
	if (m->bytes.count)
		implied &= routes_write_bytes(node, m);
	/* Behind the handshake, `other` is any data. */
	if (decrypted) {
		sends &= ~(unsigned int)LB_WHEN_TLS;
		implied &= ~(unsigned int)LB_WHEN_TLS;
	}
	for (unsigned int i = 0; i < 3 && (implied & ~sends); i++)
		if (sends & 1u << i)
			lb_node_word(node, "sends[]", kinds[i]);
}

/* `alpn` means the agreed protocol in a route that ends TLS, and an offered one in any other. */
static void routes_check_alpn(const struct route *route, bool ends_tls)
{
	for (size_t i = 0; i < route->sets.count; i++) {
		const struct lb_when *m = route->sets.at[i];

		if (m->alpn.count && m->alpn_is_agreed != ends_tls)
			lb_remark_routing(
				route->first->from, "a protocol now counts here if %s",
				ends_tls ? "the handshake agrees on it, not if it is offered"
					 : "it is offered, not if the handshake agrees on it");
	}
}

static void routes_write_one(struct lb_node *rule, const struct route *route,
			     const struct lb_routes_writer *writer)
{
	const struct lb_choice *c = route->first;
	struct lb_node *node = lb_node_map(rule, "routes[]"), *handshake;

	node->from = c->from;
	lb_output_name(node, c->value ? writer->name(c->value) : "refused");
	for (size_t i = 0; i < route->sets.count; i++)
		routes_write_set(route->sets.count > 1 ? lb_node_map(node, "match[]") : node,
				 route->sets.at[i], writer->ends_tls);
	if (c->value)
		writer->fill(writer->context, node, c);
	handshake = lb_node_get(node, "timeouts.handshake_ms");
	if (handshake) /* which only a rule has */
		lb_node_move(handshake, lb_node_get(rule, "timeouts.handshake_ms")
						? NULL
						: lb_node_map(rule, "timeouts"));
	if (!lb_node_get(node, "backends")) {
		while (!lb_word_among(node->last->key, "name|" LB_ROUTES_CONDITIONS))
			lb_node_move(node->last, NULL);
		lb_node_word(node, "refuse", "true");
	}
	routes_check_alpn(route, writer->ends_tls || lb_node_get(node, "tls"));
}

void lb_routes_write(struct lb_node *rule, const struct lb_choice *choice,
		     const struct lb_routes_writer *writer)
{
	struct lb_array routes = routes_group(lb_choice_simplify(choice));

	for (size_t i = 0; i < routes.count; i++) {
		const struct route *route = routes.at[i];

		if (i || route->first->next || !route->first->value || writer->needs_routes)
			routes_write_one(rule, route, writer);
		else
			writer->fill(writer->context, rule, route->first);
	}
}

bool lb_routes_have(const struct lb_node *rule, const char *key)
{
	const struct lb_node *routes = lb_node_get(rule, "routes");

	lb_node_each (route, routes)
		if (lb_routes_have(route, key))
			return true;
	return lb_node_get(rule, key);
}
