/* SPDX-License-Identifier: MIT */
/*
 * See router.h. This file must never give a client a route whose `tls` is not the one that the
 * client's handshake has had: that would get around the route's `client_ca`.
 *
 * The names of all routes are in one index, which is searched once for a client. So a route that
 * has other names costs a test of one bit.
 */
#include "rule/router.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/cleanup.h"
#include "config/sni_routes.h"
#include "rule/limits/acl.h"
#include "tls/backend.h"
#include "tls/sni.h"
#include "tls/tls.h"

#define SETS_MAX (LB_ROUTES_MAX * (1 + LB_ROUTE_MATCHES_MAX))

/* One set of conditions: those of a route itself, or an entry of its `match`. */
struct set {
	const struct lb_route_match *match;
	struct lb_acl *clients; /* NULL: all */
	uint32_t route;
};

struct lb_router {
	const struct lb_rule_config *config;
	struct lb_route_choice own;
	struct lb_route_choice *routes; /* as many as config->sni */
	struct set *sets;               /* of all routes, in their order */
	uint32_t sets_count;
	uint32_t terms;
	struct lb_sni *names; /* their numbers are indexes in <sets> */
};

/* --- making ----------------------------------------------------------------------------------- */

static struct lb_route_choice router_hold(const struct lb_rule *rule, struct lb_tls *tls,
					  struct lb_backend_tls *backend_tls)
{
	return (struct lb_route_choice){rule, tls ? lb_tls_hold(tls) : NULL,
					backend_tls ? lb_backend_tls_hold(backend_tls) : NULL};
}

static void router_let_go(struct lb_route_choice *route)
{
	lb_tls_free(&route->tls);
	lb_backend_tls_free(&route->backend_tls);
}

static int router_add_set(struct lb_router *r, const struct lb_route_match *m, uint32_t route)
{
	uint32_t number = r->sets_count++;
	struct set *set = &r->sets[number];
	int err = 0;

	*set = (struct set){.match = m, .route = route};
	if (m->clients_count)
		err = lb_acl_new(&set->clients, m->clients, m->clients_count, NULL, 0);
	for (size_t i = 0; i < m->names_count && !err; i++)
		err = lb_sni_add(r->names, m->names[i], number);
	return err;
}

static int router_add_route(struct lb_router *r, uint32_t number,
			    const struct lb_route_choice *built)
{
	const struct lb_sni_config *config = &r->config->sni[number];
	int err = 0;

	r->routes[number] =
		router_hold(built->rule, config->has_tls ? built->tls : r->own.tls,
			    config->has_backend_tls ? built->backend_tls : r->own.backend_tls);
	for (size_t i = 0; i <= config->match_count && !err; i++)
		err = router_add_set(r, lb_route_match_at(config, i), number);
	return err;
}

int lb_router_new(struct lb_router **ret, const struct lb_rule_config *config,
		  const struct lb_route_choice *own, const struct lb_route_choice *routes)
{
	LB_AUTO(lb_router_free) struct lb_router *r = calloc(1, sizeof(*r));
	size_t sets = config->sni_count;
	int err;

	if (!r)
		return -ENOMEM;
	for (size_t i = 0; i < config->sni_count; i++)
		sets += config->sni[i].match_count;
	r->config = config;
	r->own = router_hold(own->rule, own->tls, own->backend_tls);
	if (!config->sni_count) {
		*ret = LB_TAKE_PTR(r);
		return 0;
	}
	r->routes = calloc(config->sni_count, sizeof(*r->routes));
	r->sets = calloc(sets, sizeof(*r->sets));
	err = r->routes && r->sets ? lb_sni_new(&r->names) : -ENOMEM;
	for (uint32_t i = 0; i < config->sni_count && !err; i++)
		err = router_add_route(r, i, &routes[i]);
	if (err)
		return err;
	lb_sni_sort(r->names);
	*ret = LB_TAKE_PTR(r);
	return 0;
}

void lb_router_free(struct lb_router **router)
{
	struct lb_router *r = LB_TAKE_PTR(*router);

	if (!r)
		return;
	/* The configuration may be gone. Each route that was added has at least one set. */
	for (uint32_t i = 0; i < r->sets_count; i++) {
		router_let_go(&r->routes[r->sets[i].route]);
		lb_acl_free(&r->sets[i].clients);
	}
	router_let_go(&r->own);
	lb_sni_free(&r->names);
	free(r->routes);
	free(r->sets);
	free(r);
}

const struct lb_rule_config *lb_router_config(const struct lb_router *router)
{
	return router->config;
}

bool lb_router_has_routes(const struct lb_router *router)
{
	return router->sets_count;
}

const struct lb_route_choice *lb_router_choice(const struct lb_router *router,
					       const struct lb_rule *rule)
{
	if (rule == router->own.rule)
		return &router->own;
	for (size_t i = 0; i < router->config->sni_count; i++)
		if (router->routes[i].rule == rule)
			return &router->routes[i];
	return NULL;
}

/* --- terms ------------------------------------------------------------------------------------ */

static bool router_keeps_tls(const struct lb_route_choice *is, const struct lb_route_choice *was)
{
	if (is->backend_tls != was->backend_tls || !is->tls != !was->tls)
		return false;
	return !is->tls || lb_tls_asks_no_more(is->tls, was->tls);
}

/* Whether it matters to a client's rights or to its TLS which route it gets. */
static bool router_guards(const struct lb_router *r)
{
	for (uint32_t i = 0; i < r->sets_count; i++) {
		const struct lb_sni_config *route = &r->config->sni[r->sets[i].route];

		if (r->sets[i].clients || route->refuse || route->has_tls || route->has_backend_tls)
			return true;
	}
	return false;
}

static bool router_same_words(char *const *a, char *const *b, size_t count)
{
	for (size_t i = 0; i < count; i++)
		if (strcmp(a[i], b[i]) != 0)
			return false;
	return true;
}

static bool router_same_match(const struct lb_route_match *a, const struct lb_route_match *b)
{
	if (a->names_count != b->names_count || a->alpn_count != b->alpn_count ||
	    a->clients_count != b->clients_count || a->first_bytes_at != b->first_bytes_at ||
	    lb_match_texts_count(a) != lb_match_texts_count(b) ||
	    lb_match_sends(a) != lb_match_sends(b))
		return false;
	for (size_t i = 0; i < lb_match_texts_count(a); i++) {
		const struct lb_text *x = lb_match_text(a, i), *y = lb_match_text(b, i);

		if (x->size != y->size || memcmp(x->data, y->data, x->size) != 0)
			return false;
	}
	for (size_t i = 0; i < a->clients_count; i++)
		if (a->clients[i].bits != b->clients[i].bits ||
		    !lb_prefix_contains(&a->clients[i], &b->clients[i]))
			return false;
	return router_same_words(a->names, b->names, a->names_count) &&
	       router_same_words(a->alpn, b->alpn, a->alpn_count);
}

static bool router_keeps_routes(const struct lb_router *is, const struct lb_router *was)
{
	if (is->sets_count != was->sets_count)
		return false;
	for (uint32_t i = 0; i < is->sets_count; i++) {
		uint32_t n = is->sets[i].route;

		if (n != was->sets[i].route || is->routes[n].rule != was->routes[n].rule ||
		    is->config->sni[n].refuse != was->config->sni[n].refuse ||
		    !router_keeps_tls(&is->routes[n], &was->routes[n]) ||
		    !router_same_match(is->sets[i].match, was->sets[i].match))
			return false;
	}
	return true;
}

static bool router_keeps_terms(const struct lb_router *is, const struct lb_router *was)
{
	if (!router_keeps_tls(&is->own, &was->own) ||
	    lb_router_has_routes(is) != lb_router_has_routes(was) ||
	    lb_config_routes_by_order(is->config) != lb_config_routes_by_order(was->config) ||
	    is->config->without_tls != was->config->without_tls)
		return false;
	return (!router_guards(is) && !router_guards(was)) || router_keeps_routes(is, was);
}

void lb_router_succeed(struct lb_router *router, const struct lb_router *old)
{
	router->terms = old->terms + !router_keeps_terms(router, old);
}

uint32_t lb_router_terms(const struct lb_router *router)
{
	return router->terms;
}

/* --- one condition ---------------------------------------------------------------------------- */

/* Whether conditions hold. In this order, the least of several says whether all of them do. */
enum holds {
	NO,
	OPEN_FOR_BYTES,
	OPEN_FOR_HELLO,
	OPEN_FOR_TLS,
	YES,
};

/* One client's way through the routes. */
struct search {
	const struct lb_router *router;
	const struct lb_preread *pre;
	const struct lb_route_choice *found;
	uint8_t *named; /* a bit for each set: it has the client's name */
};

static enum holds router_both(enum holds a, enum holds b)
{
	return MIN(a, b);
}

static enum holds router_either(enum holds a, enum holds b)
{
	return a == NO || b == NO || a == YES || b == YES ? MAX(a, b) : MIN(a, b);
}

static enum holds router_has_hello(const struct lb_preread *pre)
{
	if (pre->hello)
		return YES;
	return pre->may_be_hello ? OPEN_FOR_HELLO : NO;
}

/* The handshake will agree on the first protocol of <tls> that the client offers. NULL: on none. */
static const char *router_agreed(const struct lb_tls_config *tls,
				 const struct lb_client_hello *hello)
{
	for (size_t i = 0; i < tls->alpn_count; i++)
		if (lb_client_hello_offers(hello, tls->alpn[i]))
			return tls->alpn[i];
	return NULL;
}

static bool router_has_alpn(const struct search *s, const struct set *set)
{
	const struct lb_rule_config *rule = s->router->config;
	const struct lb_sni_config *route = &rule->sni[set->route];
	const struct lb_tls_config *tls = route->has_tls ? &route->tls : &rule->tls;
	const struct lb_route_match *m = set->match;
	const char *agreed;

	if (!m->alpn_count)
		return true;
	agreed = tls->enabled ? router_agreed(tls, s->pre->hello) : NULL;
	for (size_t i = 0; i < m->alpn_count; i++)
		if (tls->enabled ? agreed && !strcmp(agreed, m->alpn[i])
				 : lb_client_hello_offers(s->pre->hello, m->alpn[i]))
			return true;
	return false;
}

static enum holds router_has_text(const struct lb_preread *pre, const struct lb_route_match *m)
{
	size_t have = pre->len > m->first_bytes_at ? pre->len - m->first_bytes_at : 0;
	enum holds holds = lb_match_texts_count(m) ? NO : YES;

	for (size_t i = 0; i < lb_match_texts_count(m); i++) {
		const struct lb_text *text = lb_match_text(m, i);

		if (have &&
		    memcmp(pre->data + m->first_bytes_at, text->data, MIN(have, text->size)) != 0)
			continue;
		if (have >= text->size)
			return YES;
		if (!pre->ended)
			holds = OPEN_FOR_BYTES;
	}
	return holds;
}

/* <hello>: whether the data of <pre> are a ClientHello. */
static enum holds router_sends(const struct lb_preread *pre, enum holds hello, unsigned int wanted)
{
	unsigned int possible = hello == NO ? 0 : 1u << LB_SENDS_TLS;

	if (hello != YES && (pre->len || !pre->ended))
		possible |= 1u << LB_SENDS_OTHER;
	if (hello != YES && !pre->len)
		possible |= 1u << LB_SENDS_NOTHING;
	if (!wanted || !(possible & ~wanted))
		return YES;
	if (!(possible & wanted))
		return NO;
	return pre->len ? OPEN_FOR_HELLO : OPEN_FOR_BYTES;
}

/* The conditions of <set> on data. A route that terminates TLS sees them decrypted. */
static enum holds router_has_data(const struct search *s, const struct set *set)
{
	const struct lb_rule_config *rule = s->router->config;
	const struct lb_route_match *m = set->match;
	const struct lb_preread *pre = s->pre;
	unsigned int wanted = lb_match_sends(m);
	enum holds hello = router_has_hello(pre);

	if (!lb_match_needs_payload(m))
		return router_sends(pre, hello, wanted);
	if (!lb_config_route_terminates(rule, &rule->sni[set->route]))
		return pre->decrypted ? NO
				      : router_both(router_has_text(pre, m),
						    router_sends(pre, hello, wanted));
	if (!pre->decrypted)
		return router_both(hello, OPEN_FOR_TLS);
	return router_both(router_has_text(pre, m),
			   wanted & 1u << LB_SENDS_TLS ? YES : router_sends(pre, NO, wanted));
}

static enum holds router_set_holds(const struct search *s, uint32_t number)
{
	const struct set *set = &s->router->sets[number];
	const struct lb_route_match *m = set->match;
	enum holds hello = m->names_count || m->alpn_count ? router_has_hello(s->pre) : YES;

	if (hello == NO)
		return NO;
	if (s->pre->hello && ((m->names_count && !(s->named[number / 8] & 1u << number % 8)) ||
			      !router_has_alpn(s, set)))
		return NO;
	if (set->clients && !lb_acl_allows(set->clients, s->pre->client))
		return NO;
	return router_both(hello, router_has_data(s, set));
}

/* --- all routes ------------------------------------------------------------------------------- */

/* <first> is the number of the route's own set, which its <matches> follow. */
static enum holds router_route_holds(const struct search *s, uint32_t first, size_t matches)
{
	enum holds own = router_set_holds(s, first), any = matches ? NO : YES;

	for (uint32_t i = 1; i <= matches && own != NO && any != YES; i++)
		any = router_either(any, router_set_holds(s, first + i));
	return router_both(own, any);
}

static bool router_note_name(void *arg, uint32_t set)
{
	struct search *s = arg;

	s->named[set / 8] |= (uint8_t)(1u << set % 8);
	return false;
}

/* Returns the answer of the first route that may hold. With YES, s->found is that route. */
static enum holds router_by_order(struct search *s)
{
	const struct lb_router *r = s->router;
	uint32_t first = 0;

	memset(s->named, 0, r->sets_count / 8 + 1);
	if (s->pre->hello)
		lb_sni_find(r->names, s->pre->hello->name, router_note_name, s);
	for (size_t i = 0; i < r->config->sni_count; i++) {
		const struct lb_sni_config *route = &r->config->sni[i];
		enum holds holds = router_route_holds(s, first, route->match_count);

		if (holds == YES)
			s->found = &r->routes[i];
		if (holds != NO)
			return holds;
		first += 1 + (uint32_t)route->match_count;
	}
	return NO;
}

static bool router_take_name(void *arg, uint32_t set)
{
	struct search *s = arg;

	if (router_has_alpn(s, &s->router->sets[set]))
		s->found = &s->router->routes[s->router->sets[set].route];
	return s->found;
}

static enum holds router_by_name(struct search *s)
{
	lb_sni_find(s->router->names, s->pre->hello->name, router_take_name, s);
	return s->found ? YES : NO;
}

/* Whether a client that has had the handshake of the rule's `tls` may go to <route>. */
static bool router_shares_tls(const struct lb_router *r, const struct lb_route_choice *route)
{
	return route->tls && route->tls == r->own.tls;
}

enum lb_routing lb_router_find(const struct lb_router *router, const struct lb_preread *pre,
			       const struct lb_route_choice **ret)
{
	uint8_t named[SETS_MAX / 8 + 1];
	struct search s = {.router = router, .pre = pre, .named = named};
	enum holds holds = lb_config_routes_by_order(router->config) ? router_by_order(&s)
								     : router_by_name(&s);

	if (holds == OPEN_FOR_BYTES)
		return LB_ROUTING_NEEDS_BYTES;
	if (holds == OPEN_FOR_HELLO)
		return LB_ROUTING_NEEDS_HELLO;
	if (holds == OPEN_FOR_TLS) {
		*ret = &router->own;
		return LB_ROUTING_NEEDS_TLS;
	}
	if (s.found && router->config->sni[s.found - router->routes].refuse) {
		*ret = s.found;
		return LB_ROUTING_REFUSED;
	}
	if (holds == NO && router->config->backends_count)
		s.found = &router->own;
	if (!s.found || (pre->decrypted && !router_shares_tls(router, s.found)))
		return LB_ROUTING_NONE;
	*ret = s.found;
	return LB_ROUTING_FOUND;
}
