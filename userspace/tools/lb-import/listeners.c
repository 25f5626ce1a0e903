/* SPDX-License-Identifier: MIT */
/*
 * See listeners.h. A socket at [::] that takes both families gets an IPv4 client only if no IPv4
 * socket has the port (compute_score() in net/ipv4/inet_hashtables.c). Two sockets of one frontend
 * serve their clients alike, so one of them is enough. Other collisions are left to verify.c.
 */
#include "tools/lb-import/listeners.h"

#include <string.h>

#include "tools/lb-import/output.h"
#include "tools/lb-import/remarks.h"
#include "tools/lb-import/routes.h"

#define METRICS_PORT 9091 /* the default of `admin.metrics` */
#define LOOPBACK     "127.0.0.1|localhost"

struct listener {
	struct lb_node *node;
	const char *host;
	uint64_t first, last;
	bool udp;
};

/* NULL: variables hide the ports of <node>, or it has none. */
static struct listener *listeners_parse(struct lb_node *node, bool udp)
{
	struct lb_job *job = node->from->job;
	const char *at = strrchr(node->text, ':');
	struct listener *l = lb_job_new(job, struct listener);

	if (!at)
		return NULL;
	*l = (struct listener){node, lb_job_copy(job, node->text, (size_t)(at++ - node->text)),
			       .udp = udp};
	if (!lb_word_digits(&at, &l->first))
		return NULL;
	l->last = l->first;
	if (*at == '-') {
		at++;
		lb_word_digits(&at, &l->last);
	}
	return !*at && l->first <= l->last && l->last <= UINT16_MAX ? l : NULL;
}

static void listeners_collect(struct lb_array *all, const struct lb_node *owners)
{
	lb_node_each (owner, owners) {
		const struct lb_node *list = lb_node_get(owner, "listen");

		lb_node_each (node, list) {
			struct listener *l = listeners_parse(node, lb_node_get(owner, "protocol"));

			if (l)
				lb_job_push(node->from->job, all, l);
		}
	}
}

static void listeners_set_ports(struct listener *l, uint64_t first, uint64_t last)
{
	l->first = first;
	l->last = last;
	l->node->text = lb_job_print(l->node->from->job, first < last ? "%s:%u-%u" : "%s:%u",
				     l->host, (unsigned int)first, (unsigned int)last);
}

/* Takes the ports of <other> from <l>. A second part of its range joins <all>. */
static void listeners_subtract(struct lb_array *all, struct listener *l,
			       const struct listener *other)
{
	if (l->first < other->first && l->last > other->last) {
		struct listener *rest = lb_job_new(l->node->from->job, struct listener);

		*rest = *l;
		rest->node = lb_node_new(l->node->from, LB_NODE_TEXT);
		rest->node->is_implied = l->node->is_implied;
		lb_node_move(rest->node, l->node->parent);
		listeners_set_ports(rest, other->last + 1, l->last);
		lb_job_push(l->node->from->job, all, rest);
	}
	if (l->first < other->first)
		listeners_set_ports(l, l->first, other->first - 1);
	else if (l->last > other->last)
		listeners_set_ports(l, other->last + 1, l->last);
	else
		lb_node_move(l->node, NULL);
}

/* Whether <other> serves the clients of <l> at the ports that both have. */
static bool listeners_gives_way(const struct listener *l, const struct listener *other)
{
	const char *any = l->host[0] == '[' ? "[::]" : "0.0.0.0";

	if (l == other || !other->node->parent || l->udp != other->udp || l->last < other->first ||
	    other->last < l->first)
		return false;
	if (l->node->is_implied != other->node->is_implied && !strcmp(l->host, other->host))
		return l->node->is_implied;
	return l->node->parent == other->node->parent && !l->node->sample &&
	       (!strcmp(other->host, l->host) || !strcmp(other->host, any));
}

/* Adds the servers on this host's loopback address in and below <node>. */
static void listeners_collect_servers(struct lb_array *all, struct lb_node *node, bool udp)
{
	struct listener *l =
		node->key && !strcmp(node->key, "addr") ? listeners_parse(node, udp) : NULL;

	if (l && lb_word_among(l->host, LOOPBACK))
		lb_job_push(node->from->job, all, l);
	lb_node_each (child, node)
		listeners_collect_servers(all, child, udp || lb_node_get(node, "protocol"));
}

static const struct listener *listeners_find_on_loopback(const struct lb_array *all, uint64_t port)
{
	for (size_t i = 0; i < all->count; i++) {
		const struct listener *l = all->at[i];

		lb_job_spend(l->node->from->job, 1);
		if (!l->udp && l->first <= port && port <= l->last &&
		    lb_word_among(l->host, LOOPBACK "|0.0.0.0"))
			return l;
	}
	return NULL;
}

static void listeners_move_metrics(struct lb_job *job, struct lb_array *all)
{
	const struct listener *first, *l;
	uint64_t port = METRICS_PORT;
	const char *address;

	listeners_collect_servers(all, job->root, false);
	first = listeners_find_on_loopback(all, port);
	if (!first || lb_node_get(job->root, "admin.metrics"))
		return;
	while ((l = listeners_find_on_loopback(all, port)))
		port = l->last + 1;
	address = port > UINT16_MAX ? "off" : lb_job_print(job, "127.0.0.1:%u", (unsigned int)port);
	lb_node_text(job->root, "admin.metrics", address);
	lb_remark_note(first->node->from, "this needs port %d, so `admin.metrics` is %s",
		       METRICS_PORT, address);
}

/* The originals write the addresses of their socket into a header, unless they have read one. */
static void listeners_check_headers(struct lb_node *rule)
{
	const struct lb_node *addresses = lb_node_get(rule, "listen");

	if (!lb_routes_have(rule, "proxy_protocol") || lb_node_get(rule, "accept_proxy_protocol"))
		return;
	rule->from->job->rule = rule;
	lb_node_each (address, addresses)
		if (address->is_implied)
			lb_remark_differs(address->from,
					  "the PROXY header now names an IPv4 client as IPv4, no "
					  "longer as ::ffff:ADDRESS");
}

void lb_listeners_settle(struct lb_job *job)
{
	const struct lb_node *rules = lb_node_get(job->root, "rules");
	struct lb_array all = {0};

	job->rule = NULL;
	listeners_collect(&all, rules);
	listeners_collect(&all, lb_node_get(job->root, "health_ports"));
	for (size_t i = 0; i < all.count; i++) {
		struct listener *l = all.at[i];

		lb_job_spend(job, all.count);
		for (size_t j = 0; j < all.count && l->node->parent; j++)
			if (listeners_gives_way(l, all.at[j]))
				listeners_subtract(&all, l, all.at[j]);
	}
	listeners_move_metrics(job, &all);
	lb_node_each (rule, rules)
		listeners_check_headers(rule);
}
