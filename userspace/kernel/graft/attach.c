/* SPDX-License-Identifier: MIT */
/*
 * graft_attach: decides at which interfaces the program sees packets, and keeps it there while
 * interfaces come and go. It must never touch a filter that is not ours, and never leave an
 * interface without the program while a new program replaces an old one.
 *
 * From Linux 6.6 on a tcx link holds the program (kernel/tcx.h). The program then runs before all
 * TC filters, so a filter that others add, remove or replace changes nothing for a graft. It runs
 * behind the tcx programs that were there before, so packets that those keep to themselves never
 * become part of a graft. On older kernels a TC filter holds the program. A filter of an earlier
 * daemon is removed once the link exists.
 *
 * An interface that has lost its last address stays attached: addresses come back (DHCP), and the
 * program lets every packet pass that belongs to no graft. The clsact qdisc is never removed.
 * Between the check that no one else has a filter in it and its removal, somebody could attach a
 * filter and lose it.
 */
#include <errno.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "host/conntrack.h"
#include "kernel/graft/handle.h"
#include "kernel/tcx.h"

/* --- one filter ------------------------------------------------------------------------------- */

enum holder {
	HOLDER_NONE,
	HOLDER_US, /* this daemon or an earlier one */
	HOLDER_OTHER,
};

struct search {
	uint32_t handle;
	enum holder found;
};

static void graft_on_filter(void *arg, const struct lb_netlink_filter *f)
{
	struct search *s = arg;

	if (f->priority == LB_GRAFT_PRIORITY && f->handle == s->handle)
		s->found = strcmp(f->program, LB_GRAFT_PROGRAM) ? HOLDER_OTHER : HOLDER_US;
}

/* Finds out which program has the filter with our priority and handle at <ifindex>. 0 or -errno. */
static int graft_find_holder(const struct lb_graft_table *t, uint32_t ifindex, enum holder *ret)
{
	struct search s = {.handle = t->handle};
	int r = lb_netlink_filters(ifindex, graft_on_filter, &s);

	if (!r)
		*ret = s.found;
	return r;
}

/* --- links ------------------------------------------------------------------------------------ */

/*
 * Attaches the program with a tcx link, or else with a TC filter. When the link would end with this
 * daemon, the filter is attached too: if the daemon is killed, its grafts go on with the filter.
 */
static int graft_try_attach(struct lb_graft_table *t, uint32_t ifindex, enum holder holder)
{
	bool lasting;
	int r = t->no_tcx ? -EOPNOTSUPP
			  : lb_graft_tcx_attach(t->tcx, ifindex, t->load.prog_fd, &lasting);

	if (!r && lasting && holder == HOLDER_US)
		lb_tc_detach(ifindex, LB_GRAFT_PRIORITY, t->handle);
	if (r == -ENODEV || (!r && lasting))
		return r;
	if (holder == HOLDER_OTHER)
		return r ? -EEXIST : 0;
	return lb_tc_attach(ifindex, LB_GRAFT_PRIORITY, t->handle, t->load.prog_fd,
			    holder == HOLDER_US);
}

/*
 * Attaches the program to <i>. Where an earlier daemon has left it, this happens even when the
 * interface is not <wanted>, because grafts may depend on it.
 */
static int graft_attach_one(void *arg, const struct lb_netlink_iface *i, bool wanted, bool *fresh)
{
	struct lb_graft_table *t = arg;
	enum holder holder = HOLDER_NONE;
	int r = graft_find_holder(t, i->ifindex, &holder);
	bool ours = holder == HOLDER_US || lb_graft_tcx_has(t->tcx, i->ifindex);

	if (!wanted && !ours)
		return LB_LINKS_NOT_THERE;
	*fresh = !ours;
	if (!i->framed)
		return -EPROTONOSUPPORT;
	return r ? r : graft_try_attach(t, i->ifindex, holder);
}

static void graft_detach(void *arg, const struct lb_link *link)
{
	struct lb_graft_table *t = arg;
	enum holder holder = HOLDER_NONE;

	lb_graft_tcx_detach(t->tcx, link->ifindex);
	if (!graft_find_holder(t, link->ifindex, &holder) && holder == HOLDER_US)
		lb_tc_detach(link->ifindex, LB_GRAFT_PRIORITY, t->handle);
}

int lb_graft_attach_again(struct lb_graft_table *t, uint32_t ifindex)
{
	enum holder holder = HOLDER_NONE;
	int r = graft_find_holder(t, ifindex, &holder);

	return r ? r : graft_try_attach(t, ifindex, holder);
}

int lb_graft_attach_ahead(struct lb_graft_table *t, uint32_t ifindex)
{
	struct lb_tcx_programs programs;
	enum holder holder = HOLDER_NONE;
	int r = t->no_tcx ? -EOPNOTSUPP : lb_tcx_programs(ifindex, &programs);

	if (!r)
		r = lb_tcx_find(&programs, lb_graft_table_program_id(t));
	/* When tcx does not hold the program, a TC filter may hold it. */
	if (r != -ENOENT && r != -EOPNOTSUPP)
		return r;
	r = graft_find_holder(t, ifindex, &holder);
	if (r)
		return r;
	return holder == HOLDER_US ? lb_netlink_filters_before(ifindex, LB_GRAFT_PRIORITY)
				   : -ENOENT;
}

static const char *graft_explain(int err)
{
	switch (err) {
	case -EPROTONOSUPPORT:
		return "its packets have no Ethernet header";
	case -EEXIST:
		return "another program's filter has the same priority and handle";
	default:
		return strerror(-err);
	}
}

/* --- the interface ---------------------------------------------------------------------------- */

int lb_graft_table_attach(struct lb_graft_table *t, char *const *interfaces, size_t count)
{
	int r = lb_links_attach(t->host->links, interfaces, count);

	lb_offloads_log(t->host->offloads, t->host->links);
	lb_graft_guard_check(t, 0);
	return r;
}

uint32_t lb_graft_table_program_id(const struct lb_graft_table *t)
{
	return lb_tcx_program_id(t->load.prog_fd);
}

struct lb_host *lb_graft_table_host(const struct lb_graft_table *t)
{
	return t->host;
}

struct lb_changes lb_graft_table_follow(struct lb_graft_table *t)
{
	struct lb_changes changes = lb_host_follow(t->host);

	if (changes.subjects & (LB_CHANGE_LINKS | LB_CHANGE_ROUTES))
		lb_graft_tcx_forget_gone(t->tcx);
	lb_graft_foreign_check(t, lb_clock_ms());
	return changes;
}

const char *lb_graft_table_attached(struct lb_graft_table *t, char *buf, size_t size)
{
	return lb_links_attached(t->host->links, buf, size);
}

int lb_graft_table_route(struct lb_graft_table *t, const struct lb_tuple *tuple,
			 struct lb_route *ret)
{
	return lb_host_route(t->host, tuple, ret);
}

/* --- life ------------------------------------------------------------------------------------- */

int lb_graft_attach_open(struct lb_graft_table *t, struct lb_host_watch *watch)
{
	const struct lb_host_opts opts = {
		.watch = watch,
		.links.what = "graft",
		.links.routed = true,
		.links.early = true,
		.links.arg = t,
		.links.attach = graft_attach_one,
		.links.detach = graft_detach,
		.links.explain = graft_explain,
		.gateways = t->load.hops,
		.joined = t->load.joined,
		.on_tc = lb_graft_guard_check,
	};
	int r;

	lb_conntrack_open();
	t->handle = lb_links_handle(t->pin.name, LB_GRAFT_ABI);
	r = lb_graft_tcx_open(&t->tcx, &t->pin);
	return r ? r : lb_host_open(&t->host, &opts);
}

void lb_graft_attach_close(struct lb_graft_table *t, bool keep)
{
	lb_host_close(&t->host, keep);
	lb_graft_tcx_close(&t->tcx, keep);
}

/* --- sweeping --------------------------------------------------------------------------------- */

struct sweep {
	struct lb_tc_search search;
	void (*removed)(const char *ifname, uint32_t handle);
};

static int graft_sweep_one(void *arg, const struct lb_netlink_iface *i)
{
	struct sweep *s = arg;
	int r = lb_tc_search(i->ifindex, &s->search);

	for (size_t f = 0; f < s->search.count; f++) {
		int one = lb_tc_detach(i->ifindex, LB_GRAFT_PRIORITY, s->search.found[f]);

		if (!one && s->removed)
			s->removed(i->name, s->search.found[f]);
		r = r ? r : one;
	}
	return r;
}

int lb_graft_attach_sweep(uint32_t handle, uint32_t mask,
			  void (*removed)(const char *ifname, uint32_t handle))
{
	struct sweep s = {{LB_GRAFT_PROGRAM, LB_GRAFT_PRIORITY, handle, .mask = mask}, removed};

	return lb_links_sweep(graft_sweep_one, &s);
}
