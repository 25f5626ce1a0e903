/* SPDX-License-Identifier: MIT */
/* See network.h. An address must never be on lo without its fence. */
#include "tools/lb-kube/network.h"

#include "base/clock.h"
#include "base/hash.h"
#include "base/log.h"
#include "host/arp.h"
#include "host/conntrack_nat.h"
#include "host/marked.h"
#include "tools/common/tool.h"

/* The connections of a removed rule drain for 30 s by default, and need their address. */
#define UNUSED_MS 40000u
/* The next node has to announce an address before this one withdraws it. */
#define UNWANTED_MS 2000u

#define ADDRESSES "all addresses and routes of the pool"
#define FENCE     "the table of nftables, which the pool needs"

static void network_collect(void *set, const struct lb_addr *addr)
{
	json_object_set(set, LB_KUBE_HOST(addr), json_true());
}

/* The fence ends with an address on lo, so a copy that keepalived has left must not outlast it. */
static int network_set_one(const struct lb_kube_network *n, enum lb_marked_list list,
			   const struct lb_addr *addr, bool present)
{
	const bool copies = *n->options->announcer && list == LB_MARKED_ON_LO && !present;

	return (copies ? lb_marked_remove_copies(addr) : 0)
		       ?: lb_marked_set(list, n->options->table, addr, present);
}

/* Sets those addresses of <some> that are not in <except>. Returns 0 or the first -errno. */
static int network_set(const struct lb_kube_network *n, enum lb_marked_list list, json_t *some,
		       const json_t *except, bool present)
{
	const json_t *value;
	const char *text;
	int first = 0;

	json_object_foreach (some, text, value) {
		const struct lb_addr addr = lb_kube_ip(text);
		int err = json_object_get(except, text) ? 0
							: network_set_one(n, list, &addr, present);

		first = first ?: err;
	}
	return first;
}

/* Only a node has the DNAT rules of hostPorts and externalIPs, and conntrack anyway. */
static int network_fence(struct lb_kube_network *n, json_t *on_lo, bool yields)
{
	struct lb_fence f = {n->options->fence,
			     .open = n->open,
			     .open_count = n->presence.unattended ? 0 : n->open_count,
			     .closed = n->closed,
			     .closed_count = n->closed_count,
			     .bars_wildcards = n->options->listen_port,
			     .owner = n->presence.knows_owner ? &n->presence.owner : NULL,
			     .bars_dnat = *n->options->node,
			     .yields = yields && !n->presence.unattended && !n->was_unattended};
	json_auto_t *all = json_copy(n->addresses);
	const json_t *value;
	const char *text;
	int err;

	json_object_update(all, on_lo);
	json_object_foreach (all, text, value)
		LB_KUBE_APPEND(f.addresses, f.addresses_count, lb_kube_ip(text));
	err = lb_fence_set(&f);
	if (!err)
		n->was_unattended = n->presence.unattended;
	free(f.addresses);
	return err;
}

/* Adds to <wanted> those of <present> that it has lacked for less than <ms>, as *since records. */
static void network_linger(json_t **since, json_t *present, json_t *wanted, uint32_t ms)
{
	const json_int_t now_ms = lb_clock_ms();
	json_t *lingering = json_object();
	const json_t *value;
	const char *text;

	json_object_foreach (present, text, value) {
		const json_int_t since_ms =
			json_integer_value(json_object_get(*since, text)) ?: now_ms;

		if (!json_object_get(wanted, text) && now_ms - since_ms < ms)
			json_object_set_new(lingering, text, json_integer(since_ms));
	}
	json_object_update(wanted, lingering);
	lb_kube_replace(since, lingering);
}

static int network_announce(struct lb_kube_network *n, json_t *wanted)
{
	json_auto_t *routes = json_object();
	int err = lb_marked_each(LB_MARKED_ROUTES, n->options->table, network_collect, routes);

	if (wanted)
		network_linger(&n->unwanted, routes, wanted, UNWANTED_MS);
	err = err ?: network_set(n, LB_MARKED_ROUTES, routes, wanted, false);
	return err ?: network_set(n, LB_MARKED_ROUTES, wanted, routes, true);
}

/* An address that cannot go on lo, as without IPv6, is not announced, and holds up no other. */
static int network_hold(struct lb_kube_network *n, json_t *on_lo)
{
	json_auto_t *held = json_copy(n->addresses);
	json_auto_t *announced = json_object();
	const json_t *value;
	const char *text;
	int first = 0, routes_err, removal_err;

	json_object_foreach (held, text, value) {
		const struct lb_addr addr = lb_kube_ip(text);
		int err = json_object_get(on_lo, text)
				  ? 0
				  : lb_marked_set(LB_MARKED_ON_LO, n->options->table, &addr, true);

		if (!err && json_is_true(value))
			json_object_set(announced, text, json_true());
		first = first ?: err;
	}
	network_linger(&n->unused, on_lo, held, UNUSED_MS);
	routes_err = network_announce(n, announced);
	removal_err = network_set(n, LB_MARKED_ON_LO, on_lo, held, false);
	return first ?: routes_err ?: removal_err;
}

static bool network_has_port(void *ports, const struct lb_addr *addr)
{
	return json_object_get(ports, LB_KUBE_ADDR(addr));
}

/*
 * If another load balancer has had a port, kube-proxy has sent its UDP clients to a pod. The fence
 * bars new DNAT, but each of their datagrams prolongs the old entry.
 */
static void network_reclaim_clients(struct lb_kube_network *n)
{
	json_t *ports = json_object();
	bool grown = false;

	for (size_t i = 0; i < n->open_count; i++) {
		if (n->open[i].protocol != IPPROTO_UDP)
			continue;
		grown |= !network_has_port(n->reclaimed, &n->open[i].addr);
		json_object_set(ports, LB_KUBE_ADDR(&n->open[i].addr), json_true());
	}
	if (grown)
		lb_conntrack_forget_diverted(network_has_port, ports);
	lb_kube_replace(&n->reclaimed, ports);
}

/* Returns <err>. */
static int network_note(struct lb_kube_network *n, int err, const char *what)
{
	char trouble[sizeof(n->trouble)];

	if (!err || err == -EINTR)
		return err;
	snprintf(trouble, sizeof(trouble), "cannot set up %s: %s", what, strerror(-err));
	if (strcmp(trouble, n->trouble))
		lb_err("%s", trouble);
	memcpy(n->trouble, trouble, sizeof(trouble));
	return err;
}

static int network_hide_from_arp(const struct lb_kube_network *n)
{
	const struct lb_kube_options *o = n->options;

	return *o->announcer ? lb_arp_hide_loopback(o->table, &o->address[0]) : 0;
}

void lb_kube_network_repair(struct lb_kube_network *n, bool in_charge)
{
	json_auto_t *on_lo = json_object();
	int err;

	if (!n->addresses)
		return;
	err = network_note(
		n, lb_marked_each(LB_MARKED_ON_LO, n->options->table, network_collect, on_lo),
		ADDRESSES);
	err = err ?: network_note(n, network_fence(n, on_lo, !in_charge), FENCE);
	if (err || !in_charge)
		return;
	err = network_note(n, network_hide_from_arp(n), "the settings of ARP");
	err = err ?: network_note(n, network_hold(n, on_lo), ADDRESSES);
	if (*n->options->node)
		network_reclaim_clients(n);
	if (!err)
		n->trouble[0] = '\0';
}

/* Of the Services that share an address, the oldest one with the policy Local decides. */
static json_t *network_choose_addresses(const struct lb_kube_store *store)
{
	json_auto_t *local = json_object();
	json_t *all = json_object();

	for (struct lb_kube_cursor at = {store}; lb_kube_next_written(&at);) {
		const char *text = LB_KUBE_HOST(&at.rule->listen);
		const json_t *decided = json_object_get(local, text);

		json_object_set(all, text, json_boolean(!store->excluded));
		if (at.service->local && !decided && !store->excluded)
			json_object_set(local, text, json_boolean(at.rule->attracts));
		if (json_is_true(decided) && !at.rule->attracts)
			lb_kube_complain(at.service, LB_KUBE_STEP_HOST, "NoLocalPod",
					 "%s attracts the shared address %s but has no ready pod, "
					 "so pods may see the node as the client",
					 store->options->node, text);
	}
	json_object_update(all, local);
	return all;
}

/* Returns whether the list has changed. */
static bool network_list_ports(struct lb_kube_network *n, const struct lb_kube_store *store)
{
	const uint64_t was = n->ports_hash;

	n->open_count = n->closed_count = n->ports_hash = 0;
	for (struct lb_kube_cursor at = {store}; lb_kube_next_written(&at);) {
		const struct lb_fence_port port = {at.rule->listen,
						   at.rule->udp ? IPPROTO_UDP : IPPROTO_TCP};
		const char *text = LB_KUBE_ADDR(&port.addr);

		n->ports_hash = lb_hash_mix(n->ports_hash + lb_hash(text, strlen(text)) +
					    2u * port.protocol + at.rule->refuses);
		if (at.rule->refuses)
			LB_KUBE_APPEND(n->closed, n->closed_count, port);
		else
			LB_KUBE_APPEND(n->open, n->open_count, port);
	}
	return n->ports_hash != was;
}

void lb_kube_network_follow(struct lb_kube_network *n, const struct lb_kube_store *store)
{
	json_auto_t *was = LB_TAKE_PTR(n->addresses);

	if (!n->options->pool.count)
		return;
	n->addresses = network_choose_addresses(store);
	if (!network_list_ports(n, store) && json_equal(was, n->addresses))
		return;
	lb_kube_presence_update(&n->presence, n->addresses, false);
	lb_kube_network_repair(n, true);
}

void lb_kube_network_clear(struct lb_kube_network *n, uid_t daemon)
{
	json_auto_t *on_lo = json_object(), *all = json_copy(n->addresses) ?: json_object();
	int err;

	if (!n->options->pool.count)
		return;
	err = lb_marked_each(LB_MARKED_ON_LO, n->options->table, network_collect, on_lo);
	json_object_update(all, on_lo);
	lb_kube_presence_drop_sign(&n->presence);
	err = err ?: lb_kube_presence_find(&n->presence, all, daemon);
	if (err > 0)
		return;
	lb_kube_replace(&n->addresses, NULL);
	err = err ?: network_announce(n, NULL);
	err = err ?: network_set(n, LB_MARKED_ON_LO, on_lo, NULL, false);
	err = err ?: network_fence(n, NULL, false);
	err = err ?: lb_arp_restore(n->options->table);
	if (err)
		lb_err("cannot remove the addresses of the pool: %s", strerror(-err));
}

int lb_kube_network_open(struct lb_kube_network *n, const struct lb_kube_options *o)
{
	*n = (struct lb_kube_network){.options = o, .presence = {o, .sign = -1}};
	return !o->pool.count || lb_tool_use_net_admin() ? 0 : -EPERM;
}

void lb_kube_network_close(struct lb_kube_network *n)
{
	json_decref(n->addresses);
	json_decref(n->reclaimed);
	json_decref(n->unused);
	json_decref(n->unwanted);
	lb_kube_presence_drop_sign(&n->presence);
	free(n->open);
	free(n->closed);
}
