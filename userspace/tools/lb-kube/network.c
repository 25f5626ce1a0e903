/* SPDX-License-Identifier: MIT */
/* See network.h. An address must never be on lo without its fence. */
#include "tools/lb-kube/network.h"

#include <cap-ng.h>

#include "base/clock.h"
#include "base/log.h"
#include "host/listening.h"
#include "host/marked.h"

/* The connections of a removed rule drain for 30 s by default, and need their address. */
#define UNUSED_MS 40000u

static void network_collect(void *set, const struct lb_addr *addr)
{
	json_object_set(set, LB_KUBE_HOST(addr), json_true());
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
		int err = json_object_get(except, text)
				  ? 0
				  : lb_marked_set(list, n->options->table, &addr, present);

		first = first ?: err;
	}
	return first;
}

static json_t *network_with_role(const struct lb_kube_network *n, enum lb_kube_role least)
{
	json_t *set = json_object();
	const json_t *role;
	const char *text;

	json_object_foreach (n->roles, text, role)
		if (json_integer_value(role) >= least)
			json_object_set(set, text, json_true());
	return set;
}

/* Only a node has the DNAT rules of hostPorts and externalIPs, and conntrack anyway. */
static int network_fence(const struct lb_kube_network *n, json_t *on_lo, bool yields)
{
	LB_AUTO_FREE char *table = lb_kube_format("lb-kube-%u", n->options->table);
	struct lb_fence f = {table, .open = n->open, .open_count = n->open_count,
			     .bars_dnat = *n->options->node, .yields = yields};
	json_auto_t *all = network_with_role(n, LB_KUBE_ROLE_NONE);
	const json_t *value;
	const char *text;
	int err;

	json_object_update(all, on_lo);
	json_object_foreach (all, text, value)
		LB_KUBE_APPEND(f.addresses, f.addresses_count, lb_kube_ip(text));
	err = lb_fence_set(&f);
	free(f.addresses);
	return err;
}

/* Adds to <held> the addresses of <on_lo> that have lost their rules only recently. */
static void network_keep_unused(struct lb_kube_network *n, json_t *on_lo, json_t *held)
{
	const uint64_t now_ms = lb_clock_ms();
	json_t *unused = json_object();
	const json_t *value;
	const char *text;

	json_object_foreach (on_lo, text, value) {
		const uint64_t since_ms =
			(uint64_t)json_integer_value(json_object_get(n->unused, text)) ?: now_ms;

		if (!json_object_get(n->roles, text) && now_ms - since_ms < UNUSED_MS)
			json_object_set_new(unused, text, json_integer(since_ms));
	}
	json_object_update(held, unused);
	lb_kube_replace(&n->unused, unused);
}

static int network_announce(const struct lb_kube_network *n, json_t *wanted)
{
	json_auto_t *routes = json_object();
	int err = lb_marked_each(LB_MARKED_ROUTES, n->options->table, network_collect, routes);

	err = err ?: network_set(n, LB_MARKED_ROUTES, routes, wanted, false);
	return err ?: network_set(n, LB_MARKED_ROUTES, wanted, routes, true);
}

/* An address that cannot go on lo, as without IPv6, is not announced, and holds up no other. */
static int network_hold(struct lb_kube_network *n, json_t *on_lo)
{
	json_auto_t *held = network_with_role(n, LB_KUBE_ROLE_HOLD);
	json_auto_t *announced = network_with_role(n, LB_KUBE_ROLE_ATTRACT);
	const json_t *value;
	const char *text;
	int last = 0;

	json_object_foreach (held, text, value) {
		const struct lb_addr addr = lb_kube_ip(text);
		int err = json_object_get(on_lo, text)
				  ? 0
				  : lb_marked_set(LB_MARKED_ON_LO, n->options->table, &addr, true);

		if (err)
			json_object_del(announced, text);
		last = err ?: last;
	}
	network_keep_unused(n, on_lo, held);
	last = network_announce(n, announced) ?: last;
	return network_set(n, LB_MARKED_ON_LO, on_lo, held, false) ?: last;
}

void lb_kube_network_repair(struct lb_kube_network *n, bool in_charge)
{
	json_auto_t *on_lo = json_object();
	int err, fence_err;

	if (!n->roles)
		return;
	err = lb_marked_each(LB_MARKED_ON_LO, n->options->table, network_collect, on_lo);
	fence_err = err ? 0 : network_fence(n, on_lo, !in_charge);
	err = err ?: fence_err;
	if (!err && in_charge)
		err = network_hold(n, on_lo);
	if (err && err != n->err && err != -EINTR)
		lb_err("cannot set up %s: %s",
		       fence_err ? "the table of nftables, which the pool needs"
				 : "all addresses and routes of the pool",
		       strerror(-err));
	n->err = err;
}

/* An address attracts clients if all its rules can serve them, and is held if any rule needs it. */
void lb_kube_network_follow(struct lb_kube_network *n, const struct lb_kube_store *store)
{
	LB_AUTO_FREE struct lb_fence_port *was = LB_TAKE_PTR(n->open);
	const size_t was_count = n->open_count;
	json_t *roles;
	bool same = true;

	if (!n->options->pool.count)
		return;
	roles = json_object();
	n->open_count = 0;
	for (struct lb_kube_cursor at = {store}; lb_kube_next_written(&at);) {
		const struct lb_fence_port port = {at.rule->listen,
						   at.rule->udp ? IPPROTO_UDP : IPPROTO_TCP};
		const char *text = LB_KUBE_HOST(&port.addr);
		const json_t *other = json_object_get(roles, text);
		const bool differs = other && json_integer_value(other) != at.rule->role;

		json_object_set_new(roles, text,
				    json_integer(differs ? LB_KUBE_ROLE_HOLD : at.rule->role));
		same = same && n->open_count < was_count &&
		       was[n->open_count].protocol == port.protocol &&
		       lb_addr_equal(&was[n->open_count].addr, &port.addr);
		LB_KUBE_APPEND(n->open, n->open_count, port);
	}
	same = same && n->open_count == was_count && json_equal(roles, n->roles);
	lb_kube_replace(&n->roles, roles);
	if (!same)
		lb_kube_network_repair(n, true);
}

struct users {
	const json_t *addresses;
	uid_t daemon;
	bool found;
};

static void network_on_socket(void *arg, const struct lb_addr *addr, uid_t uid)
{
	struct users *u = arg;

	u->found |= uid == u->daemon && json_object_get(u->addresses, LB_KUBE_HOST(addr));
}

void lb_kube_network_clear(struct lb_kube_network *n, uid_t daemon)
{
	json_auto_t *on_lo = json_object(), *all = network_with_role(n, LB_KUBE_ROLE_NONE);
	struct users users = {all, daemon};
	int err;

	if (!n->options->pool.count)
		return;
	err = lb_marked_each(LB_MARKED_ON_LO, n->options->table, network_collect, on_lo);
	json_object_update(all, on_lo);
	err = err ?: lb_listening_each(IPPROTO_TCP, network_on_socket, &users);
	err = err ?: lb_listening_each(IPPROTO_UDP, network_on_socket, &users);
	if (users.found)
		return;
	lb_kube_replace(&n->roles, NULL);
	err = err ?: network_announce(n, NULL);
	err = err ?: network_set(n, LB_MARKED_ON_LO, on_lo, NULL, false);
	err = err ?: network_fence(n, NULL, false);
	if (err)
		lb_err("cannot remove the addresses of the pool: %s", strerror(-err));
}

/* In the image, the capability comes from the program's file, and is only permitted. */
int lb_kube_network_open(struct lb_kube_network *n, const struct lb_kube_options *o)
{
	*n = (struct lb_kube_network){.options = o};
	if (!o->pool.count)
		return 0;
	if (capng_get_caps_process() || capng_update(CAPNG_ADD, CAPNG_EFFECTIVE, CAP_NET_ADMIN) ||
	    capng_apply(CAPNG_SELECT_CAPS))
		return -EPERM;
	return 0;
}

void lb_kube_network_close(struct lb_kube_network *n)
{
	json_decref(n->roles);
	json_decref(n->unused);
	free(n->open);
}
