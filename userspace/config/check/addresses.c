/* SPDX-License-Identifier: MIT */
/*
 * Checks whether every listener can have its address, and whether a connection can come back to the
 * rule that it came from. The checks compare addresses only. They do not find a backend whose host
 * name resolves to an address of this machine.
 *
 * One rule may listen on an address, and another one on all addresses with the same port. The first
 * gets the clients of its address, as in the kernel's socket look-up (__inet_lookup_listener).
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "config/check/check.h"
#include "config/listen.h"
#include "config/portless.h"
#include "config/syslog.h"

#define PORTS     65536
#define KEY_BYTES 96
#define NONE      0

_Static_assert(LB_LISTEN_ALL_MAX < UINT16_MAX, "the indexes have 16 bits");

enum visit {
	NOT_SEEN = 0,
	ON_PATH, /* the rule is on the path that is being followed */
	DONE,
};

struct check {
	const struct lb_config *config;
	const struct lb_yaml_node *rules;
	struct lb_config_notices *notices;
	/* Where rules listen. The numbers below are indexes of <all>, from 1. */
	struct listener {
		struct lb_addr addr;
		uint32_t rule;
		uint32_t next;       /* the next listener with the same port, or NONE */
		uint32_t next_alike; /* the same for addresses_bucket_of() */
	} * all;
	uint16_t count;
	bool have_collided;
	uint16_t *first;       /* [port] -> the last entered listener with this port, or NONE */
	uint16_t *first_alike; /* the same by addresses_bucket_of(), without those that collide */
	unsigned char *visits; /* for each rule, how far the search for loops is: enum visit */
};

/* The address of a backend. It is unknown for host names other than localhost. */
struct target {
	bool known;
	bool localhost;
	uint16_t port;
	struct lb_addr addr; /* set when <known> and not <localhost> */
};

static struct target addresses_target_of(const struct lb_rule_config *rule,
					 const struct lb_backend_config *backend)
{
	struct target t = {.port = backend->port, .addr = backend->numeric};

	t.localhost = !t.addr.sa.sa_family && strcasecmp(backend->host, "localhost") == 0;
	t.known = t.localhost || t.addr.sa.sa_family;
	if (t.known && !t.localhost)
		lb_addr_unmap(&t.addr);
	/* One port stands for all. Flows find a loop at another port themselves. */
	if (lb_config_is_portless(backend)) {
		t.port = lb_addr_port(&rule->listen);
		lb_addr_set_port(&t.addr, t.port);
	}
	return t;
}

/* True for the loopback address that a connection to 0.0.0.0 or :: reaches: 127.0.0.1 or ::1. */
static bool addresses_is_first_loopback(const struct lb_addr *a)
{
	if (a->sa.sa_family == AF_INET)
		return a->in4.sin_addr.s_addr == htonl(INADDR_LOOPBACK);
	return lb_addr_is_loopback(a);
}

/*
 * Thousands of listeners may share a port, and a backend reaches few of them. The bucket of a
 * listener that other addresses may reach too is its port. That of any other one is a hash.
 */
static uint16_t addresses_bucket_of(const struct lb_addr *a)
{
	uint16_t port = lb_addr_port(a);

	if (lb_addr_is_any(a) || addresses_is_first_loopback(a))
		return port;
	if (a->sa.sa_family == AF_INET)
		return (uint16_t)(port + lb_hash(&a->in4.sin_addr, sizeof(a->in4.sin_addr)));
	return (uint16_t)(port + lb_hash(&a->in6.sin6_addr, sizeof(a->in6.sin6_addr)));
}

static bool addresses_reaches(const struct target *t, const struct lb_addr *listen)
{
	if (!t->known || t->port != lb_addr_port(listen))
		return false;
	if (t->localhost)
		return lb_addr_is_any(listen) || addresses_is_first_loopback(listen);
	if (t->addr.sa.sa_family != listen->sa.sa_family)
		return false;
	if (lb_addr_is_any(listen))
		return lb_addr_is_any(&t->addr) || lb_addr_is_loopback(&t->addr);
	if (lb_addr_is_any(&t->addr))
		return addresses_is_first_loopback(listen);
	return lb_addr_equal(&t->addr, listen);
}

static void addresses_complain_listen(struct check *c, uint32_t rule, const struct lb_addr *listen,
				      const char *text, const char *name)
{
	const struct lb_yaml_node *where = lb_config_listen_node(c->rules, rule);
	char key[KEY_BYTES], addr[LB_ADDR_STR_MAX];

	snprintf(key, sizeof(key), "rules[%u].listen", rule);
	lb_config_notices_add(c->notices, LB_CONFIG_ERROR, where->line, where->column, key,
			      "%s is taken by %s%s", lb_addr_format(listen, addr), text, name);
}

static bool addresses_share_protocol(const struct check *c, uint32_t rule, uint32_t other)
{
	return c->config->rules[rule].protocol == c->config->rules[other].protocol;
}

/* Whether <listen> of <rule> cannot stand beside <other>. */
static bool addresses_collide(const struct check *c, uint32_t rule, const struct lb_addr *listen,
			      const struct listener *other)
{
	if (!lb_addr_overlap(listen, &other->addr) ||
	    !addresses_share_protocol(c, rule, other->rule))
		return false;
	return other->rule == rule || lb_addr_is_any(listen) == lb_addr_is_any(&other->addr);
}

/* A quick test for the case that thousands of single addresses share a port. */
static bool addresses_may_collide(const struct check *c, uint32_t rule,
				  const struct lb_addr *listen)
{
	const uint16_t buckets[] = {addresses_bucket_of(listen), lb_addr_port(listen)};

	if (c->have_collided || lb_addr_is_any(listen))
		return true;
	for (size_t b = 0; b < LB_ARRAY_SIZE(buckets); b++)
		for (uint32_t i = c->first_alike[buckets[b]]; i != NONE; i = c->all[i].next_alike)
			if (addresses_collide(c, rule, listen, &c->all[i]))
				return true;
	return false;
}

/* Compares an address of <rule> with those that are in the index, then adds it to the index. */
static void addresses_check_address(struct check *c, uint32_t rule, const struct lb_addr *listen)
{
	uint16_t *first = &c->first[lb_addr_port(listen)];
	uint16_t *alike = &c->first_alike[addresses_bucket_of(listen)];
	uint32_t i = addresses_may_collide(c, rule, listen) ? *first : NONE;

	for (; i != NONE; i = c->all[i].next) {
		if (!addresses_collide(c, rule, listen, &c->all[i]))
			continue;
		if (c->all[i].rule == rule)
			addresses_complain_listen(c, rule, listen, "another address of this rule",
						  "");
		else
			addresses_complain_listen(c, rule, listen, "rule ",
						  c->config->rules[c->all[i].rule].name);
		break;
	}
	if (c->config->metrics_enabled && !lb_config_is_udp(&c->config->rules[rule]) &&
	    lb_config_listen_clashes(&c->config->rules[rule], listen, &c->config->metrics_addr))
		addresses_complain_listen(c, rule, listen, "admin.metrics", "; move one of them");
	if (c->config->cluster.enabled && lb_config_is_udp(&c->config->rules[rule]) &&
	    lb_config_listen_clashes(&c->config->rules[rule], listen,
				     &c->config->cluster.bind_addr))
		addresses_complain_listen(c, rule, listen, "cluster.bind_addr",
					  "; move one of them");
	c->all[++c->count] = (struct listener){*listen, rule, *first, *alike};
	if (i == NONE)
		*alike = c->count;
	else
		c->have_collided = true;
	*first = c->count;
}

/* A list of backends: that of a rule, or that of one of its SNI routes. */
struct origin {
	uint32_t rule;
	size_t sni; /* index of the route; NO_SNI: the rule's own list */
};

#define NO_SNI SIZE_MAX

static void addresses_complain_backend(struct check *c, enum lb_config_severity severity,
				       struct origin origin, size_t index, const char *text,
				       const char *name)
{
	const struct lb_yaml_node *home = lb_yaml_at(c->rules, origin.rule), *where;
	char key[KEY_BYTES], sni[KEY_BYTES / 2] = "";

	if (origin.sni != NO_SNI) {
		const char *list = lb_config_routes_key(&c->config->rules[origin.rule]);

		home = lb_yaml_at(lb_yaml_get(home, list), origin.sni);
		snprintf(sni, sizeof(sni), "%s[%zu].", list, origin.sni);
	}
	where = lb_yaml_at(lb_yaml_get(home, "backends"), index);
	where = where ?: c->rules; /* a skipped rule has no nodes */
	snprintf(key, sizeof(key), "rules[%u].%sbackends[%zu]", origin.rule, sni, index);
	lb_config_notices_add(c->notices, severity, where->line, where->column, key, "%s%s", text,
			      name);
}

static void addresses_follow_rule(struct check *c, uint32_t rule);

/* Whether a listener on one address takes the connections to <target> from <any>, on all. */
static bool addresses_is_passed_over(const struct check *c, const struct listener *any,
				     const struct target *target)
{
	uint16_t bucket = target->localhost ? target->port : addresses_bucket_of(&target->addr);

	for (uint32_t at = c->first_alike[bucket]; at != NONE; at = c->all[at].next_alike) {
		const struct listener *one = &c->all[at];

		if (one->addr.sa.sa_family == any->addr.sa.sa_family &&
		    !lb_addr_is_any(&one->addr) && addresses_reaches(target, &one->addr) &&
		    addresses_share_protocol(c, one->rule, any->rule))
			return true;
	}
	return false;
}

/* Follows backend number <index>, at <target>, to the listeners in <bucket> that it reaches. */
static void addresses_follow_target(struct check *c, struct origin origin, size_t index,
				    const struct target *target, uint16_t bucket)
{
	for (uint32_t at = c->first_alike[bucket]; at != NONE; at = c->all[at].next_alike) {
		uint32_t to = c->all[at].rule;

		if (!addresses_reaches(target, &c->all[at].addr) ||
		    !addresses_share_protocol(c, origin.rule, to))
			continue;
		if (lb_addr_is_any(&c->all[at].addr) &&
		    addresses_is_passed_over(c, &c->all[at], target))
			continue;
		if (to == origin.rule)
			addresses_complain_backend(c, LB_CONFIG_ERROR, origin, index,
						   "the rule points at itself: it listens there",
						   "");
		else if (c->visits[to] == ON_PATH)
			addresses_complain_backend(c, LB_CONFIG_WARNING, origin, index,
						   "forms a loop that leads back to rule ",
						   c->config->rules[to].name);
		else if (c->visits[to] == NOT_SEEN)
			addresses_follow_rule(c, to);
	}
}

static void addresses_follow_backends(struct check *c, struct origin origin,
				      const struct lb_backend_config *backends, size_t count)
{
	for (size_t i = 0; i < count; i++) {
		struct target t;
		uint16_t bucket;

		/* A backend reaches no listener if none has its port. */
		if (backends[i].port && c->first[backends[i].port] == NONE)
			continue;
		t = addresses_target_of(&c->config->rules[origin.rule], &backends[i]);
		bucket = t.known && !t.localhost ? addresses_bucket_of(&t.addr) : t.port;
		addresses_follow_target(c, origin, i, &t, t.port);
		if (bucket != t.port)
			addresses_follow_target(c, origin, i, &t, bucket);
	}
}

/*
 * Follows connections from this rule to other rules, depth first. The schema bounds the number of
 * rules and so the recursion depth; the stack frames are small.
 */
static void addresses_follow_rule(struct check *c, uint32_t rule)
{
	const struct lb_rule_config *config = &c->config->rules[rule];

	c->visits[rule] = ON_PATH;
	addresses_follow_backends(c, (struct origin){rule, NO_SNI}, config->backends,
				  config->backends_count);
	for (size_t i = 0; i < config->sni_count; i++)
		addresses_follow_backends(c, (struct origin){rule, i}, config->sni[i].backends,
					  config->sni[i].backends_count);
	c->visits[rule] = DONE;
}

static void addresses_check_syslog(const char *path, const struct lb_yaml_node *root,
				   struct lb_config_notices *notices)
{
	const struct lb_yaml_node *where = lb_yaml_get(root, "access_log");
	struct lb_syslog_server server;
	const char *wrong;

	if (!path || !lb_config_is_syslog_server(path))
		return;
	wrong = lb_config_syslog_parse(path, &server);
	if (lb_yaml_get(where, "path"))
		where = lb_yaml_get(where, "path");
	if (wrong)
		lb_config_notices_add(notices, LB_CONFIG_ERROR, where->line, where->column,
				      "access_log.path", "%s", wrong);
}

int lb_config_check_addresses(const struct lb_config *config, const struct lb_yaml_node *root,
			      struct lb_config_notices *notices)
{
	LB_AUTO_FREE uint16_t *first = calloc(PORTS, 2 * sizeof(*first));
	LB_AUTO_FREE struct listener *all = calloc(LB_LISTEN_ALL_MAX + 1, sizeof(*all));
	LB_AUTO_FREE unsigned char *visits = calloc(config->rules_count + 1, 1);
	struct check c = {
		.config = config,
		.rules = lb_yaml_get(root, "rules"),
		.notices = notices,
		.first = first,
		.all = all,
		.visits = visits,
	};

	if (!first || !all || !visits)
		return -ENOMEM;
	addresses_check_syslog(config->access_log.path, root, notices);
	c.first_alike = first + PORTS;
	for (uint32_t i = 0; i < config->rules_count; i++)
		for (size_t j = 0; j < config->rules[i].addresses_count; j++)
			addresses_check_address(&c, i, &config->rules[i].addresses[j]);
	for (uint32_t i = 0; i < config->rules_count; i++) {
		if (c.visits[i] == NOT_SEEN)
			addresses_follow_rule(&c, i);
	}
	return 0;
}
