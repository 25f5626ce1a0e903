/* SPDX-License-Identifier: MIT */
/*
 * See attach.h. This code must never touch a filter that is not ours, and never leave an interface
 * without the program while a new program replaces an old one.
 *
 * From Linux 6.6 on a tcx link holds tc_graft (kernel/tcx.h). The program then runs before all
 * TC filters, so a filter that others add, remove or replace changes nothing for a graft. It runs
 * behind the tcx programs that were there before, so packets that those keep to themselves never
 * become part of a graft. On older kernels a TC filter holds the program. A filter of an earlier
 * daemon is removed once the link exists.
 *
 * An interface that has lost its last address stays attached: addresses come back (DHCP), and the
 * programs let every packet pass that is not for them. The clsact qdisc is never removed.
 * Between the check that no one else has a filter in it and its removal, somebody could attach a
 * filter and lose it.
 */
#include "kernel/attach.h"

#include <errno.h>
#include <net/if_arp.h>
#include <string.h>

#include <bpf/libbpf.h>

#include <lb/admit.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "kernel/graft/tcx.h"
#include "kernel/object.h"
#include "kernel/tcx.h"

/*
 * A filter that no open flow needs comes back only after this time. The script of a traffic shaper
 * deletes the qdisc and then adds its own, which fails if ours is there again.
 */
#define PATIENCE_MS 1000u
#define NO_ETHERNET "its packets have no Ethernet header"

/*
 * Filters with a lower priority run first. So filters of the administrator run before ours, whether
 * he has chosen their priority or tc has (49152 and below). Names and priorities must not change:
 * a later version finds our filters by them and by their handle.
 */
/* clang-format off */
const struct lb_attach_row lb_attach_rows[] = {
	/* It runs before the filters of grafts, which never see the SYN of a refused client. */
	[LB_ATTACH_ADMISSION] = {"admission", {{"tc_admit"}, {"tc_admit"}},
		.priority = 0xefff, .abi = LB_ADMIT_ABI, .unfit = NO_ETHERNET},
	[LB_ATTACH_GRAFT] = {"graft", {{LB_GRAFT_PROGRAM}, {LB_GRAFT_PROGRAM}},
		.priority = 0xf000, .abi = LB_GRAFT_ABI, .forwards = true, .tcx = true,
		.unfit = NO_ETHERNET},
	[LB_ATTACH_STEERING] = {"source: client", {{"tc_steer_in", "tc_steer_out"},
		{"tc_steer_lo_in", "tc_steer_lo_out"}, {"tc_steer_ip_in", "tc_steer_ip_out"}},
		.priority = 0xf001, .abi = 1, .forwards = true, .needs_lo = true,
		.unfit = "its packets begin with neither an Ethernet nor an IP header, so backends "
			 "behind it need another `source`"},
	[LB_ATTACH_PASSING] = {"passing", {{"tc_passing"}},
		.priority = 0xf003, .abi = 1, .forwards = true},
};
/* clang-format on */

/* <out> is 0 for ingress, and 1 for egress. */
#define for_each_direction(out, row) \
	for (uint32_t out = 0; out < 2 && (row)->programs[LB_ATTACH_ETHERNET][out]; out++)

static const char *const *attach_programs(const struct lb_attach_row *row, uint16_t type)
{
	/* TC sees these packets from their IP header on. Not so at GRE, for example. */
	if (type == ARPHRD_NONE || type == ARPHRD_RAWIP || type == ARPHRD_PPP ||
	    type == ARPHRD_TUNNEL || type == ARPHRD_TUNNEL6 || type == ARPHRD_SIT)
		return row->programs[LB_ATTACH_IP];
	if (type == ARPHRD_LOOPBACK)
		return row->programs[LB_ATTACH_LOOPBACK];
	return row->programs[type == ARPHRD_ETHER ? LB_ATTACH_ETHERNET : LB_ATTACH_OTHER];
}

static bool attach_row_has(const struct lb_attach_row *row, const char *program)
{
	for (size_t kind = 0; kind < LB_ATTACH_KINDS; kind++)
		for_each_direction (out, row)
			if (row->programs[kind][out] && !strcmp(row->programs[kind][out], program))
				return true;
	return false;
}

bool lb_attach_is_foreign(const struct lb_netlink_filter *f)
{
	for (size_t id = 0; id < LB_ARRAY_SIZE(lb_attach_rows); id++)
		if (attach_row_has(&lb_attach_rows[id], f->program))
			return false;
	return true;
}

uint32_t lb_attach_handle(enum lb_attach_id id, const char *name)
{
	return lb_links_handle(name, lb_attach_rows[id].abi);
}

/* --- filters ---------------------------------------------------------------------------------- */

/* Declares <hook> and <opts>, by which libbpf knows a filter. */
#define FILTER(row, index, out, its_handle)                                  \
	LIBBPF_OPTS(bpf_tc_hook, hook, .ifindex = (int)(index),              \
		    .attach_point = (out) ? BPF_TC_EGRESS : BPF_TC_INGRESS); \
	LIBBPF_OPTS(bpf_tc_opts, opts, .handle = (its_handle), .priority = (row)->priority + (out))

struct search {
	const struct lb_attach_row *row;
	struct lb_attach_filters which;
	uint32_t out;
	struct {
		uint32_t handle, out;
	} found[16];
	int count;
};

static void attach_on_filter(void *arg, const struct lb_netlink_filter *f)
{
	struct search *s = arg;

	if (!attach_row_has(s->row, f->program) ||
	    (f->handle ^ s->which.handle) & ~s->which.ignored ||
	    s->count == LB_ARRAY_SIZE(s->found) ||
	    (s->which.selects && !s->which.selects(s->which.arg, f)))
		return;
	s->found[s->count].handle = f->handle;
	s->found[s->count++].out = s->out;
}

/*
 * Fills in s->found. Returns a bit for each direction that has a filter, or -errno. This is a dump,
 * because bpf_tc_query() holds the qdisc while it waits for the RTNL lock. A `tc qdisc del` then
 * fails with EBUSY (qdisc_graft).
 */
static int attach_search(struct search *s, uint32_t ifindex)
{
	int r = 0;

	s->count = 0;
	for_each_direction (out, s->row) {
		s->out = out;
		r = r
			    ?: lb_netlink_filters(ifindex,
						  out ? LB_NETLINK_EGRESS : LB_NETLINK_INGRESS,
						  s->row->priority + out, attach_on_filter, s);
	}
	for (int i = 0; i < s->count && r >= 0; i++)
		r |= 1 << s->found[i].out;
	return r;
}

/* The same for the filters with <handle>, which this daemon or another one has attached. */
static int attach_find(const struct lb_attach_row *row, uint32_t handle, uint32_t ifindex)
{
	return attach_search(&(struct search){row, .which.handle = handle}, ifindex);
}

bool lb_attach_is_at(enum lb_attach_id id, const char *name, uint32_t ifindex)
{
	return attach_find(&lb_attach_rows[id], lb_attach_handle(id, name), ifindex) > 0;
}

static int attach_exists_at(void *search, const struct lb_netlink_iface *i)
{
	return attach_search(search, i->ifindex) > 0 ? -EEXIST : 0;
}

bool lb_attach_exists(enum lb_attach_id id, struct lb_attach_filters which)
{
	struct search s = {&lb_attach_rows[id], .which = which};

	return lb_links_sweep(attach_exists_at, &s) == -EEXIST;
}

static int attach_sweep_one(void *arg, const struct lb_netlink_iface *i)
{
	struct search *s = arg;
	int r = attach_search(s, i->ifindex);

	for (int f = 0; f < s->count; f++) {
		FILTER(s->row, i->ifindex, s->found[f].out, s->found[f].handle);
		int one = bpf_tc_detach(&hook, &opts);

		if (!one && s->which.removed && (!f || !s->found[f].out))
			s->which.removed(i->name, opts.handle);
		r = r < 0 ? r : one;
	}
	return r;
}

int lb_attach_sweep(enum lb_attach_id id, struct lb_attach_filters which)
{
	return lb_links_sweep(attach_sweep_one,
			      &(struct search){&lb_attach_rows[id], .which = which});
}

static uint32_t attach_program_id(const struct lb_attacher *a, const char *program)
{
	return lb_tcx_program_id(lb_object_fd(a->object, program));
}

static bool attach_is_own(void *attacher, const struct lb_netlink_filter *f)
{
	return f->program_id == attach_program_id(attacher, f->program);
}

void lb_attacher_remove(struct lb_attacher *a, uint32_t ifindex, bool only_own)
{
	struct search s = {a->row, .which.handle = a->handle, .which.arg = a};

	s.which.selects = only_own ? attach_is_own : NULL;
	(void)attach_sweep_one(&s, &(struct lb_netlink_iface){.ifindex = ifindex});
}

/* A filter of ours gets the new program in one step. One of others in its place means -EEXIST. */
static int attach_put_filters(struct lb_attacher *a, uint32_t ifindex, const char *const *programs)
{
	struct search s = {a->row, {a->handle, .selects = attach_is_own, .arg = a}};
	int ours = attach_find(a->row, a->handle, ifindex);
	int own = ours > 0 ? attach_search(&s, ifindex) : ours;
	int r = own < 0 ? own : lb_netlink_clsact(ifindex);

	for_each_direction (out, a->row) {
		FILTER(a->row, ifindex, out, a->handle);

		opts.prog_fd = lb_object_fd(a->object, programs[out]);
		opts.flags = ours & 1 << out ? BPF_TC_F_REPLACE : 0;
		if (!r && !(own & 1 << out))
			r = bpf_tc_attach(&hook, &opts);
	}
	return r;
}

/* --- interfaces ------------------------------------------------------------------------------- */

/*
 * Attaches the program with a tcx link, or else with a TC filter. When the link would end with this
 * daemon, the filter is attached too: if the daemon is killed, its grafts go on with the filter.
 */
int lb_attacher_put(struct lb_attacher *a, uint32_t ifindex, uint16_t type)
{
	const char *const *programs = attach_programs(a->row, type);
	int r = -EOPNOTSUPP, filters;

	if (a->tcx && !a->no_tcx)
		r = lb_graft_tcx_attach(a->tcx, ifindex, lb_object_fd(a->object, programs[0]));
	if (r == -ENODEV)
		return r;
	if (!r && lb_graft_tcx_lasts(a->tcx, ifindex)) {
		lb_attacher_remove(a, ifindex, false);
		return 0;
	}
	filters = attach_put_filters(a, ifindex, programs);
	/* After a takeover, the other daemon may just have attached the same filter. */
	if (filters == -EEXIST)
		filters = attach_put_filters(a, ifindex, programs);
	return !r && filters == -EEXIST ? 0 : filters;
}

/*
 * Attaches the programs to <i>. Where an earlier daemon has left them, this happens even when the
 * interface is not <wanted>, because flows may depend on them.
 */
static int attach_one(void *arg, const struct lb_netlink_iface *i, bool wanted, bool *fresh)
{
	struct lb_attacher *a = arg;

	*fresh = attach_find(a->row, a->handle, i->ifindex) <= 0 &&
		 !(a->tcx && lb_graft_tcx_has(a->tcx, i->ifindex));
	if (*fresh && !wanted && !(i->loopback && a->row->needs_lo))
		return LB_LINKS_NOT_THERE;
	if (!attach_programs(a->row, i->type)[0])
		return a->row->unfit ? -EPROTONOSUPPORT : LB_LINKS_NOT_THERE;
	return lb_attacher_put(a, i->ifindex, i->type);
}

static bool attach_is_elsewhere(struct lb_attacher *a, const struct lb_link *link)
{
	return a->is_elsewhere && a->is_elsewhere(a, link->ifindex);
}

static void attach_detach(void *attacher, const struct lb_link *link)
{
	if (!attach_is_elsewhere(attacher, link))
		lb_attacher_remove(attacher, link->ifindex, false);
}

static const char *attach_explain(void *arg, int err)
{
	const struct lb_attacher *a = arg;

	if (err == -EEXIST)
		return "another program's filter has the same priority and handle";
	return err == -EPROTONOSUPPORT && a->row->unfit ? a->row->unfit : strerror(-err);
}

/* --- what others remove ----------------------------------------------------------------------- */

/* The position of our program among the tcx programs of <link>. -ENOENT: it has none; -errno. */
static int attach_tcx_position(const struct lb_attacher *a, const struct lb_link *link)
{
	struct lb_tcx_programs all;
	int r = a->tcx ? lb_tcx_programs(link->ifindex, &all) : -EOPNOTSUPP;

	if (r)
		return r == -EOPNOTSUPP ? -ENOENT : r;
	return lb_tcx_find(&all, attach_program_id(a, attach_programs(a->row, link->type)[0]));
}

/* The program of another daemon of the instance will do. */
static bool attach_lacks_filter(const struct lb_attacher *a, struct lb_link *link)
{
	int ours = attach_find(a->row, a->handle, link->ifindex);

	link->new_filters |= ours < 0; /* the next check asks again */
	for_each_direction (out, a->row)
		if (ours >= 0 && !(ours & 1 << out))
			return true;
	return false;
}

/* With <linked>, tcx still holds the program, and only the filter for a crash is missing. */
static void attach_bring_back(struct lb_attacher *a, struct lb_link *link, bool linked)
{
	int r;

	link->missed_ms = link->missed_ms ?: lb_clock_ms();
	if ((linked || !a->row->forwards) && lb_clock_ms() - link->missed_ms < PATIENCE_MS)
		return;
	link->missed_ms = 0;
	r = lb_attacher_put(a, link->ifindex, link->type);
	if (r == -ENODEV)
		return; /* the interface was removed; a notification of that follows */
	if (a->on_removed && !linked)
		a->on_removed(a, link, r);
	else if (r)
		lb_warn("%s: cannot attach to %s: %s%s", a->row->what, link->name,
			attach_explain(a, r),
			linked ? "; flows go on, but a crash would cut them" : "");
	else if (!linked)
		lb_info("%s: attached to %s", a->row->what, link->name);
	if (r && !linked)
		lb_links_lose(a->links, link);
}

static void attach_check_link(void *arg, struct lb_link *link)
{
	struct lb_attacher *a = arg;
	bool changed = link->new_filters || link->missed_ms, needs_filter;
	int ahead;

	link->new_filters = false;
	/* The kernel reports no change of tcx programs. */
	if (!(changed || (a->tcx && a->subjects & LB_CHANGE_TICK)) || attach_is_elsewhere(a, link))
		return;
	ahead = attach_tcx_position(a, link);
	needs_filter = ahead == -ENOENT ||
		       (ahead >= 0 && changed && !lb_graft_tcx_lasts(a->tcx, link->ifindex));
	if (needs_filter && attach_lacks_filter(a, link)) {
		attach_bring_back(a, link, ahead >= 0);
		return;
	}
	link->missed_ms = 0;
	if (a->on_position && ahead == -ENOENT)
		ahead = lb_netlink_filters_before(link->ifindex, a->row->priority);
	if (a->on_position && ahead >= 0)
		a->on_position(a, link, (uint32_t)ahead);
}

void lb_attacher_check(struct lb_attacher *a)
{
	lb_links_each(a->links, attach_check_link, a);
	if (a->tcx && a->subjects & (LB_CHANGE_LINKS | LB_CHANGE_ROUTES))
		lb_graft_tcx_forget_gone(a->tcx);
	a->subjects = 0;
}

bool lb_attacher_follow(struct lb_attacher *a)
{
	lb_attacher_check(a);
	return lb_links_follow(a->links);
}

/* --- life ------------------------------------------------------------------------------------- */

int lb_attacher_open(struct lb_attacher *a, enum lb_attach_id id, const char *name)
{
	const struct lb_attach_row *row = &lb_attach_rows[id];
	const struct lb_links_opts opts = {
		.what = row->what,
		.routed = row->forwards,
		.early = row->forwards,
		.unframed = row->programs[LB_ATTACH_IP][0],
		.arg = a,
		.attach = a->attach ?: attach_one,
		.detach = attach_detach,
		.explain = attach_explain,
	};
	int r = row->tcx ? lb_graft_tcx_open(&a->tcx, a->pin) : 0;

	a->row = row;
	a->handle = lb_attach_handle(id, name);
	return r ?: lb_links_open(&a->links, &opts);
}

static void attach_on_change(void *arg, const struct lb_change *c)
{
	struct lb_attacher *a = arg;

	if (c->link_local)
		return;
	a->subjects |= c->subject;
	lb_links_note(a->links, c);
}

int lb_attacher_watch(struct lb_attacher *a, struct lb_host_watch *watch)
{
	const unsigned int subjects = LB_CHANGE_LINKS | LB_CHANGE_TC | LB_CHANGE_TICK |
				      (a->row->forwards ? LB_CHANGE_ROUTES : 0);
	int r;

	a->reader = (struct lb_host_reader){watch, subjects, attach_on_change, .arg = a};
	r = lb_host_watch_add(&a->reader);
	if (r) {
		lb_host_watch_remove(&a->reader);
		a->reader.watch = NULL;
	}
	return r;
}

void lb_attacher_close(struct lb_attacher *a, bool keep)
{
	lb_host_watch_remove(&a->reader);
	lb_links_close(&a->links, keep);
	lb_graft_tcx_close(&a->tcx, keep);
}
