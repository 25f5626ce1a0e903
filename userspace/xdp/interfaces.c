/* SPDX-License-Identifier: MIT */
/*
 * See xdp/interfaces.h. Only interfaces with a number are examined, so the work of a second is
 * bounded however many there are. The hook is attached only when an interface becomes useful,
 * because that may reset the card, and slows down its other traffic.
 *
 * XDP runs at the members of a bond, and at the virtual function under a netvsc interface. The
 * kernel passes the master's program on to them. They get a number too, and what XDP would skip
 * there counts for the master.
 */
#include "xdp/interfaces.h"

#include <errno.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "host/driver.h"
#include "host/host.h"
#include "kernel/graft/table.h"
#include "kernel/xdp/hook.h"
#include "kernel/xdp/program.h"
#include "xdp/bypassed_filters.h"

/* A host may have thousands of veth and tap interfaces. They leave numbers for its cards. */
#define VIRTUAL_MAX (LB_XDP_IFACES_MAX / 2)

/* The owner of a number. */
struct slot {
	struct lb_netlink_iface link; /* its ifindex is 0 while the number is free */
	uint32_t master;              /* the number of its master, or its own */
	size_t listed;                /* its index in the list; not for members */
	bool symmetric;
	bool incomplete; /* one of its members has no number */
	bool hooked;
	unsigned int features; /* LB_DRIVER_XDP_* */
	uint64_t condition;    /* a digest of what decides how its frames fare */
	uint32_t generation;
	char why_no_hook[LB_XDP_WHY_MAX];
};

struct lb_xdp_ifaces {
	struct lb_xdp_program *program; /* NULL: this is a preview */
	struct lb_xdp_hook *hook;
	struct lb_links *links;
	uint16_t family; /* lb_driver_family() */
	bool fresh;      /* <seen> was read after the last change */
	bool changed;    /* the result of lb_xdp_ifaces_follow() */
	bool started, warned;
	uint32_t generations;
	uint64_t used; /* the numbers that have had an owner */
	struct slot slots[LB_XDP_IFACES_MAX];
	struct lb_xdp_bypassed bypassed; /* in the order of <slots> */
	size_t wanted_count, seen_count, count;
	uint32_t wanted[LB_LINKS_MAX];              /* the interfaces of tc_graft, sorted */
	struct lb_netlink_iface seen[LB_LINKS_MAX]; /* those of the host, sorted */
	struct lb_xdp_interface list[LB_LINKS_MAX];
};

/* The first reason stays. */
__attribute__((format(printf, 2, 3))) static void ifaces_say(char why[LB_XDP_WHY_MAX],
							     const char *format, ...)
{
	va_list args;

	if (why[0])
		return;
	va_start(args, format);
	vsnprintf(why, LB_XDP_WHY_MAX, format, args);
	va_end(args);
}

static uint64_t ifaces_digest(uint64_t digest, uint64_t value)
{
	return (digest ^ value) * 0x9e3779b97f4a7c15ull + 1;
}

/* --- kinds of interfaces ---------------------------------------------------------------------- */

/* A struct lb_netlink_iface begins with its index, so this compares those too. */
static int ifaces_compare(const void *one, const void *other)
{
	const uint32_t *a = one, *b = other;

	return (*a > *b) - (*a < *b);
}
_Static_assert(offsetof(struct lb_netlink_iface, ifindex) == 0, "see ifaces_compare()");

static const struct lb_netlink_iface *ifaces_seen(const struct lb_xdp_ifaces *c, uint32_t ifindex)
{
	return bsearch(&ifindex, c->seen, c->seen_count, sizeof(*c->seen), ifaces_compare);
}

static bool ifaces_is_kind(const struct lb_netlink_iface *i, const char *kind)
{
	return !strcmp(i->kind, kind);
}

static bool ifaces_is_virtual(const struct lb_netlink_iface *i)
{
	return ifaces_is_kind(i, "veth") || ifaces_is_kind(i, "tun");
}

/* Whether <i> is of a kind that can have a number. If not, the empty <why> gets the reason. */
static bool ifaces_is_fit(const struct lb_xdp_ifaces *c, const struct lb_netlink_iface *i,
			  char why[LB_XDP_WHY_MAX])
{
	const struct lb_netlink_iface *master = ifaces_seen(c, i->master);

	if (i->loopback)
		ifaces_say(why, "%s is loopback", i->name);
	else if (i->kind[0] && !ifaces_is_kind(i, "bond") && !ifaces_is_virtual(i))
		ifaces_say(why, "%s is of the kind %s, which has no native XDP", i->name, i->kind);
	/* A VRF selects the routes, and sees the packets of tc_graft in neither direction. */
	else if (i->master && !i->in_vrf)
		ifaces_say(why, "%s belongs to %s", i->name, master ? master->name : "a master");
	/* With a program, it would refuse members that cannot run it (bond_enslave). */
	else if (ifaces_is_kind(i, "bond") && !i->addressed && !i->carrier)
		ifaces_say(why, "%s has no working member yet", i->name);
	return !why[0];
}

/* --- numbers ---------------------------------------------------------------------------------- */

/* The number of <ifindex>, or -1. With <vacant>, one that it may take. */
static int ifaces_number(const struct lb_xdp_ifaces *c, uint32_t ifindex, bool vacant)
{
	for (uint32_t i = 0; i < LB_XDP_IFACE_TRIES && ifindex; i++) {
		uint32_t n = (ifindex + i) % LB_XDP_IFACES_MAX;

		if (c->slots[n].link.ifindex == (vacant ? 0 : ifindex))
			return (int)n;
	}
	return -1;
}

/* Whether <n> belongs to an interface of tc_graft. */
static bool ifaces_is_master(const struct lb_xdp_ifaces *c, uint32_t n)
{
	return c->slots[n].link.ifindex && c->slots[n].master == n;
}

/* Whether <n> is <master> or one of its members. */
static bool ifaces_is_part(const struct lb_xdp_ifaces *c, uint32_t n, uint32_t master)
{
	return c->slots[n].link.ifindex && c->slots[n].master == master;
}

static void ifaces_release(struct lb_xdp_ifaces *c, uint32_t n)
{
	struct lb_xdp_card *ifaces = lb_xdp_program_shared(c->program)->cards;

	__atomic_store_n(&ifaces[n].ifindex, 0, __ATOMIC_RELEASE);
	for (uint32_t in = 0; in < LB_XDP_IFACES_MAX; in++) {
		uint64_t others = in == n ? 0 : ~(1ull << n);

		__atomic_fetch_and(&ifaces[in].open, others, __ATOMIC_RELAXED);
		__atomic_fetch_and(&ifaces[in].on_trial, others, __ATOMIC_RELAXED);
	}
	(void)lb_xdp_program_set_port(c->program, n, 0);
	c->slots[n] = (struct slot){};
	c->changed = true;
}

/* Gives <i> a number unless it has one. <master> is a number, or -1. Returns the number, or -1. */
static int ifaces_claim(struct lb_xdp_ifaces *c, const struct lb_netlink_iface *i, int master)
{
	int n = ifaces_number(c, i->ifindex, false);

	if (n >= 0)
		return n;
	n = ifaces_number(c, i->ifindex, true);
	if (n < 0 || (c->used >> n & 1 && lb_xdp_program_clear_sent(c->program, (uint32_t)n)))
		return -1;
	c->used |= 1ull << n;
	c->slots[n] = (struct slot){.link = *i, .master = (uint32_t)(master < 0 ? n : master)};
	return n;
}

/* Frees the numbers of interfaces that are gone, or have another role now. */
static void ifaces_release_stale(struct lb_xdp_ifaces *c)
{
	bool kept[LB_XDP_IFACES_MAX], gone = false;

	for (uint32_t n = 0; n < LB_XDP_IFACES_MAX; n++) {
		const struct lb_netlink_iface *i = ifaces_seen(c, c->slots[n].link.ifindex);
		char why[LB_XDP_WHY_MAX] = "";

		kept[n] =
			i && ifaces_is_master(c, n) && ifaces_is_fit(c, i, why) &&
			bsearch(i, c->wanted, c->wanted_count, sizeof(*c->wanted), ifaces_compare);
		gone |= !i && c->slots[n].link.ifindex;
	}
	if (gone && c->hook)
		lb_xdp_hook_forget_gone(c->hook);
	/* Members go first, so that none leads to a free number. */
	for (uint32_t n = 0; n < LB_XDP_IFACES_MAX; n++) {
		const struct slot *s = &c->slots[n], *master = &c->slots[s->master];
		const struct lb_netlink_iface *i = ifaces_seen(c, s->link.ifindex);

		if (s->link.ifindex && master != s &&
		    !(i && kept[s->master] && i->master == master->link.ifindex))
			ifaces_release(c, n);
	}
	for (uint32_t n = 0; n < LB_XDP_IFACES_MAX; n++)
		if (ifaces_is_master(c, n) && !kept[n])
			ifaces_release(c, n);
}

/* Gives numbers to up to <most> of the interfaces of tc_graft that are <virtual>, or are not. */
static void ifaces_claim_wanted(struct lb_xdp_ifaces *c, bool virtual, size_t most)
{
	for (size_t w = 0; w < c->wanted_count && most; w++) {
		const struct lb_netlink_iface *i = ifaces_seen(c, c->wanted[w]);
		char why[LB_XDP_WHY_MAX] = "";

		if (i && ifaces_is_virtual(i) == virtual &&
		    ifaces_number(c, i->ifindex, false) < 0 && ifaces_is_fit(c, i, why) &&
		    ifaces_claim(c, i, -1) >= 0)
			most--;
	}
}

static void ifaces_claim_members(struct lb_xdp_ifaces *c)
{
	for (const struct lb_netlink_iface *i = c->seen; i < c->seen + c->seen_count; i++) {
		int master = ifaces_number(c, i->master, false);

		if (master >= 0 &&
		    (!ifaces_is_master(c, (uint32_t)master) || ifaces_claim(c, i, master) < 0))
			c->slots[c->slots[master].master].incomplete = true;
	}
}

/* Hands out the numbers for c->seen. An interface keeps the one that it has. */
static void ifaces_assign(struct lb_xdp_ifaces *c)
{
	/* Of more interfaces than that, some members and VLANs are unknown. */
	const bool too_many = c->seen_count == LB_LINKS_MAX;
	size_t virtual = 0;

	ifaces_release_stale(c);
	for (uint32_t n = 0; n < LB_XDP_IFACES_MAX; n++) {
		struct slot *s = &c->slots[n];

		if (s->link.ifindex)
			s->link = *ifaces_seen(c, s->link.ifindex);
		s->incomplete = false;
		virtual += ifaces_is_master(c, n) && ifaces_is_virtual(&s->link);
	}
	ifaces_claim_wanted(c, false, LB_XDP_IFACES_MAX);
	ifaces_claim_members(c);
	ifaces_claim_wanted(c, true, VIRTUAL_MAX - virtual);
	for (uint32_t n = 0; n < LB_XDP_IFACES_MAX; n++) {
		struct slot *s = &c->slots[n];

		s->symmetric = too_many;
		s->incomplete |= too_many && ifaces_is_kind(&s->link, "bond");
		c->bypassed.at[n].link = s->link.ifindex ? &s->link : NULL;
		c->bypassed.at[n].member = s->master != n;
	}
	for (const struct lb_netlink_iface *i = c->seen; i < c->seen + c->seen_count; i++) {
		int lower = ifaces_number(c, i->lower, false);

		if (lower >= 0)
			c->slots[c->slots[lower].master].symmetric = true;
	}
}

/* --- reasons ---------------------------------------------------------------------------------- */

static void ifaces_explain_driver(const struct slot *s, struct lb_xdp_interface *to)
{
	/* A bond turns XDP_TX into a redirect to one of its members (xdp_master_redirect). */
	const bool bond = ifaces_is_kind(&s->link, "bond");

	if (!(s->features & LB_DRIVER_XDP_REDIRECT))
		ifaces_say(bond ? to->why_not_in : to->why_not_onward,
			   "the driver of %s cannot redirect XDP frames", to->name);
	if (s->features & LB_DRIVER_XDP_XMIT)
		return;
	/*
	 * On veth, XDP_TX needs the peer too (veth_xdp_flush_bq). A peer that was not prepared for
	 * XDP also leaves its checksums unfinished, so the hook would only slow it down.
	 */
	if (ifaces_is_kind(&s->link, "veth")) {
		const char *const need = "GRO for XDP (`ethtool -K PEER gro on tx off`)";

		ifaces_say(to->why_not_out, "the peer of %s needs %s", to->name, need);
		if (!s->hooked)
			ifaces_say(to->why_not_in, "the peer of %s needs %s", to->name, need);
		return;
	}
	/* A card may offer it only once it has a program. */
	if (s->hooked)
		ifaces_say(bond ? to->why_not_out : to->why_not_redirect,
			   "the driver of %s cannot send redirected XDP frames", to->name);
}

/* The interface with the number <n>, with all reasons but that it lacks the hook. */
static void ifaces_explain(const struct lb_xdp_ifaces *c, uint32_t n, struct lb_xdp_interface *ret)
{
	const struct slot *s = &c->slots[n];

	*ret = (struct lb_xdp_interface){.ifindex = s->link.ifindex, .number = (int)n};
	memcpy(ret->name, s->link.name, sizeof(ret->name));
	if (!s->link.up)
		ifaces_say(ret->why_not_in, "%s is down", ret->name);
	else if (!(s->features & LB_DRIVER_XDP_BASIC))
		ifaces_say(ret->why_not_in, "the driver of %s offers no native XDP", ret->name);
	else if (s->incomplete)
		ifaces_say(ret->why_not_in,
			   "the host has too many interfaces for the members of %s", ret->name);
	memcpy(ret->why_not_out, ret->why_not_in, LB_XDP_WHY_MAX);
	for (uint32_t part = 0; part < LB_XDP_IFACES_MAX; part++) {
		if (!ifaces_is_part(c, part, n))
			continue;
		lb_xdp_bypassed_explain(&c->bypassed, part, false, ret->why_not_in);
		lb_xdp_bypassed_explain(&c->bypassed, part, true, ret->why_not_out);
	}
	ifaces_explain_driver(s, ret);
}

static void ifaces_list(struct lb_xdp_ifaces *c, size_t at, const struct lb_xdp_interface *i)
{
	if (!memcmp(&c->list[at], i, sizeof(*i)))
		return;
	c->list[at] = *i;
	c->changed = true;
}

/* Lists the interfaces without a number, and leaves a gap for each of the others. */
static void ifaces_lay_out_list(struct lb_xdp_ifaces *c)
{
	size_t count = 0;

	for (size_t w = 0; w < c->wanted_count; w++) {
		const struct lb_netlink_iface *i = ifaces_seen(c, c->wanted[w]);
		struct lb_xdp_interface to = {.ifindex = c->wanted[w], .number = -1};
		int n = ifaces_number(c, c->wanted[w], false);

		if (!i)
			continue;
		if (n >= 0 && ifaces_is_master(c, (uint32_t)n)) {
			c->slots[n].listed = count++;
			continue;
		}
		memcpy(to.name, i->name, sizeof(to.name));
		if (ifaces_is_fit(c, i, to.why_not_in))
			ifaces_say(to.why_not_in, "too many other interfaces use XDP");
		memcpy(to.why_not_out, to.why_not_in, LB_XDP_WHY_MAX);
		ifaces_list(c, count++, &to);
	}
	c->changed |= count != c->count;
	c->count = count;
}

/* --- the hook and the interfaces -------------------------------------------------------------- */

/* Asks the driver of <n>, and notes whether frames may fare differently now. */
static void ifaces_examine(struct lb_xdp_ifaces *c, uint32_t n)
{
	struct slot *s = &c->slots[n];
	uint64_t condition = 0;

	s->features = lb_driver_xdp_features(c->family, s->link.ifindex);
	memcpy(&condition, s->link.mac, sizeof(s->link.mac));
	condition = ifaces_digest(ifaces_digest(condition, 0), s->features << 1 | s->hooked);
	for (uint32_t part = 0; part < LB_XDP_IFACES_MAX; part++) {
		const struct lb_netlink_iface *i = &c->slots[part].link;

		if (ifaces_is_part(c, part, n))
			condition =
				ifaces_digest(ifaces_digest(condition, i->ifindex),
					      (uint64_t)i->mtu << 2 | i->carrier << 1 | i->backup);
	}
	if (condition != s->condition || !s->generation)
		s->generation = ++c->generations;
	s->condition = condition;
}

static void ifaces_warn_of_bulk(struct lb_xdp_ifaces *c, uint32_t n)
{
	for (uint32_t part = 0; part < LB_XDP_IFACES_MAX && !c->warned; part++) {
		const char *name = c->slots[part].link.name;
		const char *driver =
			ifaces_is_part(c, part, n) ? lb_driver_losing_offload(name) : NULL;

		if (driver)
			lb_warn("graft: XDP costs %s (%s) its segmentation offload: bulk transfers "
				"are slower until a stop, and a start with `hook: tc`",
				name, driver);
		c->warned = driver;
	}
}

/*
 * A bond refuses a program while a member has one (bond_xdp_set), and an interface keeps our hook
 * when it joins. Returns whether a hook was removed. <why> changes if one has to stay.
 */
static bool ifaces_free_members(struct lb_xdp_ifaces *c, uint32_t n, char why[LB_XDP_WHY_MAX])
{
	bool freed = false;

	for (uint32_t part = 0; part < LB_XDP_IFACES_MAX; part++) {
		const struct lb_netlink_iface *i = &c->slots[part].link;

		if (part == n || !ifaces_is_part(c, part, n) ||
		    !lb_xdp_hook_is_at(c->hook, i->ifindex))
			continue;
		if (lb_xdp_hook_make_way(c->hook, i->ifindex, i->master) > 0)
			freed = true;
		else
			snprintf(why, LB_XDP_WHY_MAX,
				 "its member %s has our XDP program until a stop and a start",
				 i->name);
	}
	return freed;
}

/* Asks for the hook at <n>. The hook decides whether a failed attempt is repeated. */
static void ifaces_attach(struct lb_xdp_ifaces *c, uint32_t n)
{
	struct slot *s = &c->slots[n];
	char why[LB_XDP_WHY_MAX] = "";
	int err = lb_xdp_hook_attach(c->hook, s->link.ifindex, false, why, sizeof(why));

	if (err && ifaces_is_kind(&s->link, "bond") && ifaces_free_members(c, n, why))
		err = lb_xdp_hook_attach(c->hook, s->link.ifindex, false, why, sizeof(why));
	if (!err && !s->hooked)
		err = lb_xdp_program_set_port(c->program, n, s->link.ifindex);
	s->why_no_hook[0] = '\0';
	if (err)
		ifaces_say(s->why_no_hook, "%s", why[0] ? why : strerror(-err));
	if (s->hooked == !err)
		return;
	s->hooked = !err;
	if (s->hooked)
		ifaces_warn_of_bulk(c, n);
	ifaces_examine(c, n);
}

/*
 * Attaches the hook where packets may arrive or leave, if any can do both. A hook that is there
 * stays, also one of an earlier daemon.
 */
static void ifaces_attach_useful(struct lb_xdp_ifaces *c)
{
	uint64_t in = 0, out = 0, refused = 0, useful;
	struct lb_xdp_interface i;

	for (uint32_t n = 0; n < LB_XDP_IFACES_MAX; n++) {
		if (!ifaces_is_master(c, n))
			continue;
		ifaces_explain(c, n, &i);
		in |= (uint64_t)!i.why_not_in[0] << n;
		out |= (uint64_t)!i.why_not_out[0] << n;
		refused |= (uint64_t)(c->slots[n].why_no_hook[0] != '\0') << n;
	}
	/* An interface that has refused the hook is no reason to attach it to others. */
	useful = in & ~refused && out & ~refused ? in | out : 0;
	if (in && out)
		useful |= refused & (in | out);
	for (uint32_t n = 0; n < LB_XDP_IFACES_MAX; n++) {
		const struct slot *s = &c->slots[n];

		if (ifaces_is_master(c, n) &&
		    (useful >> n & 1 || s->hooked ||
		     (!c->started && lb_xdp_hook_is_at(c->hook, s->link.ifindex))))
			ifaces_attach(c, n);
	}
	c->started = true;
}

/* Writes interface <n>. The programs do not find a backup member. */
static void ifaces_publish(struct lb_xdp_ifaces *c, uint32_t n)
{
	struct lb_xdp_card *iface = &lb_xdp_program_shared(c->program)->cards[n];
	const struct slot *s = &c->slots[n];

	iface->master = (uint8_t)s->master;
	iface->symmetric = s->symmetric;
	iface->mtu = (uint16_t)(s->link.mtu < UINT16_MAX ? s->link.mtu : UINT16_MAX);
	memcpy(iface->mac, s->link.mac, sizeof(s->link.mac));
	__atomic_store_n(&iface->ifindex, s->link.backup ? 0 : s->link.ifindex, __ATOMIC_RELEASE);
	/* An interface loses its port when it leaves the namespace, however briefly. */
	if (s->hooked)
		(void)lb_xdp_program_set_port(c->program, n, s->link.ifindex);
}

static void ifaces_list_numbered(struct lb_xdp_ifaces *c, uint32_t n)
{
	const struct slot *s = &c->slots[n];
	struct lb_xdp_interface i;

	ifaces_explain(c, n, &i);
	i.generation = s->generation;
	if (c->program && !s->hooked) {
		/* Where the hook was not asked for, one direction has a reason already. */
		const char *own = i.why_not_in[0] ? i.why_not_in : i.why_not_out;
		char why[LB_XDP_WHY_MAX];

		memcpy(why, s->why_no_hook[0] ? s->why_no_hook : own, sizeof(why));
		ifaces_say(why, "XDP is not attached to %s", i.name);
		ifaces_say(i.why_not_in, "%s", why);
		ifaces_say(i.why_not_out, "%s", why);
	}
	ifaces_list(c, s->listed, &i);
}

/* --- following -------------------------------------------------------------------------------- */

/* Reads which interfaces tc_graft has. It also gets some after a change of routes, or a reload. */
static void ifaces_read_wanted(struct lb_xdp_ifaces *c)
{
	uint32_t now[LB_LINKS_MAX];
	size_t count = lb_links_indexes(c->links, now);

	qsort(now, count, sizeof(*now), ifaces_compare);
	if (count == c->wanted_count && !memcmp(now, c->wanted, count * sizeof(*now)))
		return;
	memcpy(c->wanted, now, count * sizeof(*now));
	c->wanted_count = count;
	c->fresh = false;
}

/* 0 or -errno. After a failure the interfaces stay as they are, until the next call. */
static int ifaces_read_links(struct lb_xdp_ifaces *c)
{
	int seen = lb_netlink_ifaces(c->seen, LB_LINKS_MAX);

	if (seen < 0)
		return seen;
	c->seen_count = (size_t)seen;
	qsort(c->seen, c->seen_count, sizeof(*c->seen), ifaces_compare);
	ifaces_assign(c);
	ifaces_lay_out_list(c);
	for (uint32_t i = 0; i < 2 * LB_XDP_IFACES_MAX && c->program; i++) {
		uint32_t n = i % LB_XDP_IFACES_MAX;

		/* Masters go first. */
		if (c->slots[n].link.ifindex && ifaces_is_master(c, n) == (i == n))
			ifaces_publish(c, n);
	}
	c->fresh = true;
	return 0;
}

/* 0, or -errno when the interfaces could not be read. */
static int ifaces_read(struct lb_xdp_ifaces *c, unsigned int subjects)
{
	int err = 0;

	if (subjects & LB_CHANGE_LINKS)
		c->fresh = false;
	ifaces_read_wanted(c);
	if (!c->fresh) {
		err = ifaces_read_links(c);
		subjects |= LB_CHANGE_LINKS;
	}
	lb_xdp_bypassed_read(&c->bypassed, subjects);
	for (uint32_t n = 0; n < LB_XDP_IFACES_MAX; n++)
		if (ifaces_is_master(c, n))
			ifaces_examine(c, n);
	if (c->program)
		ifaces_attach_useful(c);
	for (uint32_t n = 0; n < LB_XDP_IFACES_MAX; n++)
		if (ifaces_is_master(c, n))
			ifaces_list_numbered(c, n);
	return err;
}

bool lb_xdp_ifaces_follow(struct lb_xdp_ifaces *c, unsigned int subjects)
{
	c->changed = false;
	/* Routes and neighbours may change all the time. */
	if (!subjects || subjects & (LB_CHANGE_LINKS | LB_CHANGE_FILTERS) || !c->fresh)
		(void)ifaces_read(c, subjects);
	return c->changed;
}

size_t lb_xdp_ifaces_list(const struct lb_xdp_ifaces *c, const struct lb_xdp_interface **ret)
{
	*ret = c->list;
	return c->count;
}

/* --- life ------------------------------------------------------------------------------------- */

int lb_xdp_ifaces_open(struct lb_xdp_ifaces **ret, struct lb_xdp_program *program,
		       struct lb_xdp_hook *hook, const struct lb_graft_table *grafts)
{
	struct lb_xdp_ifaces *c = calloc(1, sizeof(*c));

	if (!c)
		return -ENOMEM;
	c->program = program;
	c->hook = hook;
	c->links = lb_graft_table_host(grafts)->links;
	c->family = lb_driver_family();
	c->bypassed.graft_id = lb_graft_table_program_id(grafts);
	*ret = c;
	return 0;
}

void lb_xdp_ifaces_close(struct lb_xdp_ifaces **c)
{
	free(LB_TAKE_PTR(*c));
}

static int ifaces_pretend_graft(void *arg, const struct lb_netlink_iface *i, bool wanted,
				bool *fresh)
{
	return wanted && i->framed ? 0 : LB_LINKS_NOT_THERE;
}

int lb_xdp_ifaces_preview(char *const *interfaces, size_t count,
			  void (*fn)(void *arg, const struct lb_xdp_interface *i), void *arg)
{
	const struct lb_links_opts opts = {
		.what = "graft", .routed = true, .attach = ifaces_pretend_graft};
	LB_AUTO_FREE struct lb_xdp_ifaces *c = calloc(1, sizeof(*c));
	int err;

	if (!c)
		return -ENOMEM;
	c->family = lb_driver_family();
	err = lb_links_open(&c->links, &opts);
	if (!err)
		err = lb_links_attach(c->links, interfaces, count);
	if (!err)
		err = ifaces_read(c, 0);
	for (size_t i = 0; i < c->count; i++)
		fn(arg, &c->list[i]);
	lb_links_close(&c->links, true);
	return err;
}
