/* SPDX-License-Identifier: MIT */
/* See xdp/bypassed_filters.h. What cannot be read counts as present. */
#include "xdp/bypassed_filters.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "base/cleanup.h"
#include "host/nftables.h"
#include "host/watch.h"
#include "kernel/attach.h"
#include "kernel/graft/load.h"
#include "kernel/tcx.h"

#define for_each_bypassed(one, s) \
	for (struct lb_xdp_bypassed_iface *one = (s)->at; one < (s)->at + LB_XDP_IFACES_MAX; one++)

/* --- qdiscs and filters ----------------------------------------------------------------------- */

/* Whether <q> neither limits packets nor was chosen to order them. The queues of mq come singly. */
static bool bypassed_is_default(const struct lb_netlink_qdisc *q)
{
	static const char *const kinds[] = {"noqueue", "pfifo_fast", "mq", "clsact", "ingress"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(kinds); i++)
		if (!strcmp(q->kind, kinds[i]))
			return true;
	return !q->handle;
}

static void bypassed_on_qdisc(void *arg, const struct lb_netlink_qdisc *q)
{
	struct lb_xdp_bypassed *s = arg;

	for_each_bypassed (at, s) {
		if (!at->link || at->link->ifindex != q->ifindex)
			continue;
		at->clsact |= !strcmp(q->kind, "clsact");
		if (!at->qdisc[0] && !bypassed_is_default(q))
			snprintf(at->qdisc, sizeof(at->qdisc), "%s", q->kind);
	}
}

static bool bypassed_is_before_graft(const struct lb_netlink_filter *f)
{
	return f->priority <= lb_attach_rows[LB_ATTACH_GRAFT].priority && lb_attach_is_foreign(f);
}

static void bypassed_on_filter(void *arg, const struct lb_netlink_filter *f)
{
	struct lb_xdp_bypassed_iface *at = arg;

	if (!strcmp(f->program, LB_GRAFT_PROGRAM))
		at->graft_filter = f->program_id;
}

/*
 * Our own filters do nothing to the packets that XDP forwards. tc_admit decides about SYNs. Of
 * forwarded packets, tc_steer looks only at resets. tc_passing sees only packets without an entry.
 */
static int bypassed_read_filters(struct lb_xdp_bypassed_iface *at)
{
	uint32_t ifindex = at->link->ifindex;
	int in =
		lb_netlink_has_filter(ifindex, LB_NETLINK_INGRESS,
				      at->member ? lb_attach_is_foreign : bypassed_is_before_graft);
	/* A default qdisc, such as fq_codel, takes filters too. */
	int out = lb_netlink_has_filter(ifindex, LB_NETLINK_ROOT_QDISC, lb_attach_is_foreign);

	if (!out && at->clsact)
		out = lb_netlink_has_filter(ifindex, LB_NETLINK_EGRESS, lb_attach_is_foreign);
	at->in.filter = in;
	at->out.filter = out;
	if (in < 0)
		return in;
	at->graft_filter = 0;
	return out < 0 ? out
		       : lb_netlink_filters(ifindex, LB_NETLINK_INGRESS, 0, bypassed_on_filter, at);
}

static int bypassed_read_tc(struct lb_xdp_bypassed *s)
{
	int err;

	for_each_bypassed (at, s) {
		at->clsact = false;
		at->qdisc[0] = '\0';
	}
	err = lb_netlink_qdiscs(bypassed_on_qdisc, s);
	for_each_bypassed (at, s) {
		if (at->link && !err)
			err = bypassed_read_filters(at);
	}
	return err;
}

/* --- tcx and nftables ------------------------------------------------------------------------- */

/* The position of tc_graft among the programs <in> of a kernel with tcx, or -ENOENT. */
static int bypassed_find_graft(const struct lb_xdp_bypassed *s,
			       const struct lb_xdp_bypassed_iface *at,
			       const struct lb_tcx_programs *in)
{
	int position = lb_tcx_find(in, s->graft_id);

	if (position >= 0)
		return position;
	/* During an upgrade, tc_graft may be the program of the other daemon. */
	if (s->graft_id && at->graft_filter)
		return lb_tcx_find(in, at->graft_filter);
	if (s->graft_id)
		return in->count == 1 ? 0 : -ENOENT;
	/* A daemon may run beside the preview. */
	for (size_t i = 0; i < in->count; i++)
		if (lb_tcx_may_be_named(in->id[i], LB_GRAFT_PROGRAM))
			return (int)i;
	return (int)in->count;
}

static int bypassed_read_programs(const struct lb_xdp_bypassed *s, struct lb_xdp_bypassed_iface *at)
{
	struct lb_tcx_programs in = {}, out = {};
	int err = lb_tcx_programs(at->link->ifindex, &in), position;
	size_t ours;

	if (!err)
		err = lb_tcx_egress_programs(at->link->ifindex, &out);
	position = err || at->member ? -ENOENT : bypassed_find_graft(s, at, &in);
	at->graft_at_tcx = position >= 0;
	/* A member may have tc_graft too: an interface keeps it when it joins a bond. */
	ours = lb_tcx_find(&in, s->graft_id) >= 0;
	at->in.program = at->graft_at_tcx ? position > 0 : in.count > ours;
	at->out.program = out.count;
	return err == -EOPNOTSUPP || err == -ENODEV ? 0 : err;
}

static void bypassed_on_chain(void *arg, const struct lb_nftables_hook *h)
{
	struct lb_xdp_bypassed *s = arg;

	for_each_bypassed (at, s) {
		if (!at->link || !lb_nftables_hook_is_at(h, at->link->name))
			continue;
		at->out.chain |= h->egress;
		/* A chain at ingress comes behind TC (__netif_receive_skb_core). */
		at->in.chain |= !h->egress && at->member;
	}
}

/* Asks each time, because nf_tables may be loaded with the first rules, which go unreported. */
static int bypassed_read_chains(struct lb_xdp_bypassed *s, bool anew)
{
	bool changed = lb_firewall_follow(&s->firewall, 0);

	if (s->firewall.err || (!anew && !changed))
		return s->firewall.err;
	for_each_bypassed (at, s)
		at->in.chain = at->out.chain = false;
	return lb_nftables_hooks(bypassed_on_chain, s);
}

/* --- all of it -------------------------------------------------------------------------------- */

void lb_xdp_bypassed_read(struct lb_xdp_bypassed *s, unsigned int subjects)
{
	bool anew = s->err || subjects & LB_CHANGE_LINKS;

	s->err = anew || subjects & LB_CHANGE_TC ? bypassed_read_tc(s) : 0;
	if (!s->err)
		s->err = bypassed_read_chains(s, anew);
	for_each_bypassed (at, s) {
		if (at->link && !s->err)
			s->err = bypassed_read_programs(s, at);
	}
}

void lb_xdp_bypassed_explain(const struct lb_xdp_bypassed *s, size_t n, bool out,
			     char why[LB_XDP_WHY_MAX])
{
	const struct lb_xdp_bypassed_iface *at = &s->at[n];
	const struct lb_xdp_bypassed_hook *hook = out ? &at->out : &at->in;
	const char *name = at->link->name, *direction = out ? "egress" : "ingress", *what = NULL;

	if (why[0])
		return;
	if (hook->program)
		what = "a tcx program";
	else if (hook->filter && (out || !at->graft_at_tcx))
		what = "a TC filter";
	else if (hook->chain)
		what = "an nftables chain";
	if (s->err)
		snprintf(why, LB_XDP_WHY_MAX, "the filters of %s cannot be read: %s", name,
			 strerror(-s->err));
	else if (out && at->qdisc[0])
		snprintf(why, LB_XDP_WHY_MAX, "XDP would skip the queueing discipline %s of %s",
			 at->qdisc, name);
	else if (what)
		snprintf(why, LB_XDP_WHY_MAX, "XDP would skip %s at the %s of %s", what, direction,
			 name);
}
