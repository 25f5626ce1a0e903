/* SPDX-License-Identifier: MIT */
/* See routes.h. Only what has changed is written, so the path stays open meanwhile. */
#include "tcp/nat/routes.h"

#include <errno.h>
#include <stdlib.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "host/prefix.h"
#include "host/sysctl.h"
#include "kernel/nat/routes.h"

static int nat_routes_compare_listeners(const void *a, const void *b)
{
	return memcmp(a, b, sizeof(struct lb_nat_listener));
}

static int nat_routes_read(struct lb_host *host, const struct lb_own_listeners *listeners,
			   const struct lb_local_listeners *local, const struct lb_clamps *clamps,
			   struct lb_routes *ret)
{
	LB_AUTO_FREE struct lb_nat_listener *all =
		calloc(listeners->count + local->count + 1, sizeof(*all));
	size_t count = 0, kept = 0;

	if (!all)
		return -ENOMEM;
	for (size_t i = 0; i < listeners->count; i++)
		all[count++] = lb_nat_listener_of(&listeners->all[i].addr);
	for (size_t i = 0; i < local->count; i++) {
		const struct lb_local_listener *l = &local->all[i];

		if (l->value.rule != LB_NAT_LOCAL_NO_RULE)
			all[count++] =
				lb_nat_listener_for(l->key.addr, l->value.host_bits, l->key.port);
	}
	/* An interface may have an address that is in a local route too. */
	qsort(all, count, sizeof(*all), nat_routes_compare_listeners);
	for (size_t i = 0; i < count; i++)
		if (!kept || nat_routes_compare_listeners(&all[kept - 1], &all[i]))
			all[kept++] = all[i];
	return lb_host_routes(host, &(struct lb_listeners){all, kept, .ranges = listeners->ranges},
			      clamps, ret);
}

static const struct lb_local_listener *nat_routes_find_local(const struct lb_local_listeners *in,
							     const struct lb_local_listener *l)
{
	return in->count ? bsearch(l, in->all, in->count, sizeof(*l), lb_local_listeners_compare)
			 : NULL;
}

/* Removes the entries of <from> that <keep> lacks, short prefixes first. */
static void nat_routes_remove_local(struct lb_nat *nat, const struct lb_local_listeners *from,
				    const struct lb_local_listeners *keep)
{
	for (size_t i = from->count; i--;)
		if (!nat_routes_find_local(keep, &from->all[i]))
			lb_nat_local_remove(nat, &from->all[i]);
}

/*
 * Replaces <now> by <fresh>, which is left empty. A prefix must never stand for the address of
 * another rule. So single addresses come first and go last, and a failure empties the table.
 */
static int nat_routes_change_local(struct lb_nat *nat, struct lb_local_listeners *now,
				   struct lb_local_listeners *fresh)
{
	int err = 0;

	for (size_t i = 0; i < fresh->count && !err; i++) {
		const struct lb_local_listener *old = nat_routes_find_local(now, &fresh->all[i]);

		if (!old || old->value.rule != fresh->all[i].value.rule)
			err = lb_nat_local_put(nat, &fresh->all[i]);
	}
	nat_routes_remove_local(nat, now, fresh);
	lb_local_listeners_free(now);
	if (err) {
		nat_routes_remove_local(nat, fresh, now);
		return err;
	}
	*now = *fresh;
	*fresh = (struct lb_local_listeners){};
	return 0;
}

static int nat_routes_write(void *nat, const struct lb_prefix_route *w, bool remove)
{
	if (!remove)
		return lb_nat_route_put(nat, w);
	lb_nat_route_remove(nat, w);
	return 0;
}

/* Both lists are sorted. The program takes an interface that it does not find for closed. */
static void nat_routes_change_ifaces(struct lb_nat *nat, const struct lb_routes *from,
				     struct lb_routes *to)
{
	const struct lb_routes_iface *old = from->ifaces;
	size_t i = 0;

	for (size_t j = 0; j < to->ifaces_count; j++) {
		struct lb_routes_iface *fresh = &to->ifaces[j];
		bool known;

		while (i < from->ifaces_count && old[i].ifindex < fresh->ifindex)
			lb_nat_iface_remove(nat, old[i++].ifindex);
		known = i < from->ifaces_count && old[i].ifindex == fresh->ifindex;
		if ((!known || memcmp(&old[i], fresh, sizeof(*fresh))) &&
		    lb_nat_iface_put(nat, fresh)) {
			lb_nat_iface_remove(nat, fresh->ifindex);
			fresh->iface.closed[0] = LB_ROUTES_UNWRITTEN;
		}
		i += known;
	}
	while (i < from->ifaces_count)
		lb_nat_iface_remove(nat, old[i++].ifindex);
}

/* New prefixes come first, so that no address is missing for a moment. <to> keeps those written. */
static int nat_routes_change_singled(struct lb_nat *nat, const struct lb_singled_out *from,
				     struct lb_singled_out *to)
{
	int err = 0;

	for (size_t i = 0; i < to->count; i++) {
		if (!lb_singled_out_lists(from, &to->all[i]))
			err = lb_nat_singled_put(nat, &to->all[i]);
		if (err)
			to->count = i;
	}
	for (size_t i = 0; i < from->count; i++)
		if (!lb_singled_out_lists(to, &from->all[i]))
			lb_nat_singled_remove(nat, &from->all[i]);
	return err;
}

static void nat_routes_log_sysctl(struct lb_nat_route_tables *w, bool ipv6)
{
	const char *name = ipv6 ? "net/ipv6/conf/lo/forwarding" : "net/ipv4/conf/lo/forwarding";

	if (!w->now.asks[ipv6] || w->logged[ipv6])
		return;
	w->logged[ipv6] = !lb_sysctl_number(name, 1);
	if (w->logged[ipv6])
		lb_warn("nat: clients whose gateway the kernel chooses for each connection go "
			"through the daemon: set net.ipv%d.conf.lo.forwarding=1 "
			"(docs/forwarding.md)",
			ipv6 ? 6 : 4);
}

int lb_nat_routes_follow(struct lb_nat_route_tables *w, struct lb_nat *nat, struct lb_host *host,
			 const struct lb_own_listeners *rules,
			 const struct lb_own_listeners *listeners)
{
	LB_AUTO(lb_local_listeners_free) struct lb_local_listeners local = {};
	struct lb_routes fresh = {};
	int singled, err = lb_local_listeners_find(rules, &local);

	if (!err)
		err = nat_routes_read(host, listeners, &local, &w->clamps, &fresh);
	if (err)
		return err;
	nat_routes_change_ifaces(nat, &w->now, &fresh);
	singled = nat_routes_change_singled(nat, &w->now.singled_out, &fresh.singled_out);
	err = lb_routes_change(&w->now, &fresh, nat_routes_write, nat);
	err = err ? err : singled;
	if (!err)
		err = lb_nat_sysctls_put(nat, &fresh.tcp.handshake);
	if (!err)
		err = nat_routes_change_local(nat, &w->local, &local);
	if (fresh.tcp.handshake.ecn == LB_NAT_ECN_WANTED &&
	    w->now.tcp.handshake.ecn != LB_NAT_ECN_WANTED)
		lb_warn("nat: clients that do not ask for ECN go through the daemon, because "
			"net.ipv4.tcp_ecn or tcp_congestion_control asks backends for it "
			"(docs/forwarding.md)");
	lb_routes_free(&w->now);
	w->now = fresh;
	nat_routes_log_sysctl(w, false);
	nat_routes_log_sysctl(w, true);
	return err;
}

bool lb_nat_routes_lack_clamps(const struct lb_nat_route_tables *w)
{
	return memcmp(&w->clamps, &w->now.clamps, sizeof(w->clamps)) != 0;
}

bool lb_nat_routes_are_outdated(const struct lb_nat_route_tables *w,
				const struct lb_tcp_sysctls *sysctls)
{
	struct lb_tcp_settings now;

	if (lb_nat_routes_lack_clamps(w))
		return true;
	lb_tcp_sysctls_read(sysctls, &now);
	return now.bars_nat != w->now.tcp.bars_nat || now.probes_mtu != w->now.tcp.probes_mtu ||
	       memcmp(&now.handshake, &w->now.tcp.handshake, sizeof(now.handshake)) != 0;
}

void lb_nat_routes_fini(struct lb_nat_route_tables *w)
{
	lb_routes_free(&w->now);
	lb_local_listeners_free(&w->local);
}
