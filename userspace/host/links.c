/* SPDX-License-Identifier: MIT */
/*
 * links: decides to which interfaces a program is attached. After every notification it reads all
 * interfaces again, instead of keeping a copy up to date. It must never detach a program because an
 * interface has lost its address: addresses come back (DHCP).
 */
#include "host/links.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/hash.h"
#include "base/log.h"
#include "host/obstacles.h"
#include "host/prefix.h"

/*
 * The routes are read at most once in this time, because they may change all the time. A change
 * that has to wait is not forgotten: lb_links_follow() runs at least once a second.
 */
#define ROUTES_MS 500u
/*
 * Maximum number of routes that are examined for each address family. A host that speaks BGP may
 * have a million routes, and those over its uplinks are soon found.
 */
#define ROUTES_MAX 16384u
/* So many names of removed interfaces are remembered. */
#define GONE_MAX 256u

/* An interface that the configuration names. */
struct wish {
	bool logged; /* the log already says that there is no such interface */
	char name[IF_NAMESIZE];
};

struct lb_links {
	uint32_t attachments;
	struct lb_links_opts opts;
	struct wish *wishes;
	size_t wish_count;             /* 0: every interface with an address */
	struct lb_netlink_iface *seen; /* LB_LINKS_MAX, scratch */
	bool new_links;                /* interfaces or addresses have changed */
	bool new_routes;               /* routes have changed since routes_ms */
	uint64_t routes_ms;
	char gone[GONE_MAX][IF_NAMESIZE]; /* a ring: removed interfaces that had the program */
	size_t gone_count;
	/*
	 * Only the thread that calls lb_links_follow() writes these members, and it holds the lock
	 * then. So this thread may read them without the lock.
	 */
	pthread_mutex_t lock;
	struct lb_link *links; /* LB_LINKS_MAX */
	size_t count;
};

uint32_t lb_links_handle(const char *pin_name, uint32_t abi)
{
	return (lb_hash_name(pin_name) << 8 & 0x7fffff00u) | (abi & 0xffu);
}

static struct lb_link *links_find(struct lb_links *l, uint32_t ifindex)
{
	for (size_t i = 0; i < l->count; i++)
		if (l->links[i].ifindex == ifindex)
			return &l->links[i];
	return NULL;
}

static bool links_is_sure(const struct lb_link *link)
{
	return link && link->attached && !link->doubted;
}

static void links_add(struct lb_links *l, const struct lb_link *link)
{
	struct lb_link *old = links_find(l, link->ifindex);

	pthread_mutex_lock(&l->lock);
	if (old)
		*old = *link;
	else if (l->count < LB_LINKS_MAX)
		l->links[l->count++] = *link;
	pthread_mutex_unlock(&l->lock);
}

static void links_on_gone(struct lb_links *l, uint32_t ifindex)
{
	struct lb_link *link = links_find(l, ifindex);

	if (!link)
		return;
	if (links_is_sure(link))
		lb_info("%s: interface %s is gone", l->opts.what, link->name);
	if (link->attached)
		memcpy(l->gone[l->gone_count++ % GONE_MAX], link->name, IF_NAMESIZE);
	pthread_mutex_lock(&l->lock);
	*link = l->links[--l->count];
	pthread_mutex_unlock(&l->lock);
}

/* Whether <ifindex> is among the <seen> interfaces that were just read. */
static bool links_is_there(const struct lb_links *l, size_t seen, uint32_t ifindex)
{
	for (size_t i = 0; i < seen; i++)
		if (l->seen[i].ifindex == ifindex)
			return true;
	return false;
}

static void links_drop_gone(struct lb_links *l, size_t seen)
{
	for (size_t i = l->count; i--;)
		if (!links_is_there(l, seen, l->links[i].ifindex))
			links_on_gone(l, l->links[i].ifindex);
}

/* --- what is wanted --------------------------------------------------------------------------- */

/*
 * `ifdown` and `ifup` replace a VLAN or a bond while its flows live. The program must be back
 * before the address is, because the host's stack resets a flow that has no socket.
 */
static bool links_is_back(const struct lb_links *l, const struct lb_netlink_iface *i)
{
	if (!l->opts.early || (i->master && !i->in_vrf))
		return false;
	for (size_t n = 0; n < l->gone_count && n < GONE_MAX; n++)
		if (!strcmp(l->gone[n], i->name))
			return true;
	return false;
}

static bool links_is_selected(const struct lb_links *l, const struct lb_netlink_iface *i)
{
	if (!l->wish_count)
		return (i->framed || l->opts.unframed) &&
		       (i->loopback || i->addressed || links_is_back(l, i));
	for (size_t w = 0; w < l->wish_count; w++)
		if (!strcmp(l->wishes[w].name, i->name))
			return true;
	return false;
}

/*
 * A macvlan counts with its parent, because it answers ARP for all addresses of this host. A peer's
 * frames may so move from one to the other at any time.
 */
static bool links_is_wanted(struct lb_links *l, size_t seen, const struct lb_netlink_iface *i)
{
	if (links_is_selected(l, i))
		return true;
	if (strcmp(i->kind, "macvlan") != 0)
		return false;
	for (size_t n = 0; n < seen; n++)
		if (l->seen[n].ifindex == i->lower)
			return links_is_selected(l, &l->seen[n]) ||
			       links_is_sure(links_find(l, i->lower));
	return false;
}

/* The interfaces that have no address and no program: only a route can make them wanted. */
struct unrouted {
	struct lb_netlink_iface **all;
	size_t count;
	unsigned int routes_left;
};

static bool links_on_route(void *arg, const struct lb_route_message *m)
{
	const struct lb_nat_prefix to =
		lb_prefix_of(m->to.family == AF_INET6, m->to.addr, m->to.bits);
	/* Every interface has routes to link-local and multicast addresses of IPv6. */
	bool everywhere = m->to.family == AF_INET6 && lb_obstacles_of_peers(&to);
	size_t hops = m->header.rtm_type == RTN_UNICAST && !everywhere ? m->hops_count : 0;
	struct unrouted *u = arg;

	for (size_t hop = 0; hop < hops; hop++) {
		for (size_t i = u->count; i--;) {
			if (u->all[i]->ifindex != m->hops[hop].ifindex)
				continue;
			u->all[i]->addressed = true;
			u->all[i] = u->all[--u->count];
		}
	}
	return u->count && --u->routes_left;
}

/*
 * Marks interfaces that a route leads over as if they had an address. BGP unnumbered is an example:
 * its interfaces have link-local IPv6 addresses only.
 */
static void links_add_routed(struct lb_links *l, size_t seen)
{
	static const uint8_t families[] = {AF_INET, AF_INET6};
	struct unrouted u = {.all = calloc(seen + 1, sizeof(struct lb_netlink_iface *))};

	l->new_routes = false;
	l->routes_ms = lb_clock_ms();
	for (struct lb_netlink_iface *i = l->seen; u.all && i < l->seen + seen; i++)
		if ((i->framed || l->opts.unframed) && !i->addressed && !i->loopback &&
		    !links_is_sure(links_find(l, i->ifindex)))
			u.all[u.count++] = i;
	/* A dump that changes interrupt is good enough, because their notifications follow. */
	for (size_t i = 0; i < LB_ARRAY_SIZE(families) && u.count; i++) {
		u.routes_left = ROUTES_MAX;
		(void)lb_route_message_dump(families[i], links_on_route, NULL, &u);
	}
	free((void *)u.all);
}

static void links_log_absent(struct lb_links *l, size_t seen)
{
	for (size_t w = 0; w < l->wish_count; w++) {
		struct wish *wish = &l->wishes[w];
		bool there = false;

		for (size_t i = 0; i < seen; i++)
			there = there || !strcmp(l->seen[i].name, wish->name);
		if (!there && !wish->logged)
			lb_warn("%s: there is no interface %s: attached when it comes",
				l->opts.what, wish->name);
		wish->logged = wish->logged || !there;
	}
}

/*
 * Attaches the program to <i> if it should be there. With <first>, the call comes from
 * lb_links_attach(), whose caller logs the list of interfaces. 0 or -errno.
 */
static int links_attach_one(struct lb_links *l, const struct lb_netlink_iface *i, bool wanted,
			    bool first)
{
	struct lb_link link = {.ifindex = i->ifindex, .mtu = i->mtu, .type = i->type};
	struct lb_link *old = links_find(l, i->ifindex);
	bool fresh = false;
	int r;

	if (links_is_sure(old) && !strcmp(old->name, i->name)) {
		pthread_mutex_lock(&l->lock);
		old->mtu = i->mtu;
		pthread_mutex_unlock(&l->lock);
		return 0;
	}
	/*
	 * At the start, attach() also sees interfaces that are not wanted: an earlier daemon may
	 * have left its program there.
	 */
	if (!wanted && !first && !old)
		return 0;
	r = l->opts.attach(l->opts.arg, i, wanted, &fresh);
	if (r && old && old->doubted) {
		pthread_mutex_lock(&l->lock);
		old->attached = false;
		pthread_mutex_unlock(&l->lock);
	}
	if (r == LB_LINKS_NOT_THERE)
		return 0;
	if (r == -ENODEV)
		return r; /* the interface was removed meanwhile */
	memcpy(link.name, i->name, sizeof(link.name));
	link.attached = link.new_filters = !r;
	link.complained = r || (old && old->complained);
	if (r && !(old && old->complained))
		lb_warn("%s: cannot attach to %s: %s", l->opts.what, i->name,
			l->opts.explain(l->opts.arg, r));
	else if (!r && !first && fresh)
		lb_info("%s: attached to %s", l->opts.what, i->name);
	l->attachments += !r;
	links_add(l, &link);
	return r;
}

/* Lets lb_links_follow() try again in ROUTES_MS. */
static void links_retry_later(struct lb_links *l)
{
	l->new_routes = true;
	l->routes_ms = lb_clock_ms();
}

/*
 * Attaches the program where it should be and is not. 0, or -errno when no interface is attached.
 */
static int links_reconcile(struct lb_links *l, bool first)
{
	int seen = lb_netlink_ifaces(l->seen, LB_LINKS_MAX), r = -ENODEV;
	bool any = false;

	if (seen < 0) {
		lb_warn("%s: cannot read the interfaces: %s", l->opts.what, strerror(-seen));
		links_retry_later(l);
		return seen;
	}
	links_drop_gone(l, (size_t)seen);
	if (l->opts.routed && !l->wish_count)
		links_add_routed(l, (size_t)seen);
	for (int i = 0; i < seen; i++) {
		bool wanted = links_is_wanted(l, (size_t)seen, &l->seen[i]);
		int one = links_attach_one(l, &l->seen[i], wanted, first);

		if (one && r == -ENODEV)
			r = one;
	}
	links_log_absent(l, (size_t)seen);
	for (size_t i = 0; i < l->count; i++)
		any = any || l->links[i].attached;
	return any ? 0 : r;
}

static int links_set_wishes(struct lb_links *l, char *const *interfaces, size_t count)
{
	struct wish *wishes = calloc(count ? count : 1, sizeof(*wishes));

	if (!wishes)
		return -ENOMEM;
	/* A name that is too long is cut and then matches no interface. */
	for (size_t i = 0; i < count; i++)
		snprintf(wishes[i].name, sizeof(wishes[i].name), "%.*s", IF_NAMESIZE - 1,
			 strlen(interfaces[i]) < IF_NAMESIZE ? interfaces[i] : "?");
	free(l->wishes);
	l->wishes = wishes;
	l->wish_count = count;
	return 0;
}

/* --- the interface ---------------------------------------------------------------------------- */

int lb_links_attach(struct lb_links *l, char *const *interfaces, size_t count)
{
	int r = links_set_wishes(l, interfaces, count);

	return r ? r : links_reconcile(l, true);
}

static void links_doubt_all(struct lb_links *l)
{
	for (size_t i = 0; i < l->count; i++)
		l->links[i].doubted = true;
}

int lb_links_attach_again(struct lb_links *l)
{
	links_doubt_all(l);
	return links_reconcile(l, false);
}

void lb_links_each(struct lb_links *l, void (*fn)(void *arg, struct lb_link *link), void *arg)
{
	for (size_t i = 0; i < l->count; i++)
		if (links_is_sure(&l->links[i]))
			fn(arg, &l->links[i]);
}

int lb_links_sweep(int (*fn)(void *arg, const struct lb_netlink_iface *i), void *arg)
{
	LB_AUTO_FREE struct lb_netlink_iface *all = calloc(LB_LINKS_MAX, sizeof(*all));
	int seen = all ? lb_netlink_ifaces(all, LB_LINKS_MAX) : -ENOMEM, r = 0;

	for (int i = 0; i < seen; i++) {
		int one = fn(arg, &all[i]);

		r = r ? r : one;
	}
	return seen < 0 ? seen : r;
}

void lb_links_lose(struct lb_links *l, struct lb_link *link)
{
	pthread_mutex_lock(&l->lock);
	link->attached = false;
	link->complained = true;
	pthread_mutex_unlock(&l->lock);
	l->new_links = true;
}

void lb_links_note(void *links, const struct lb_change *c)
{
	struct lb_links *l = links;

	l->new_routes |= l->opts.routed && c->subject == LB_CHANGE_ROUTES;
	for (size_t i = 0; c->subject == LB_CHANGE_TC && i < l->count; i++) {
		if (c->ifindex && c->ifindex != l->links[i].ifindex)
			continue;
		l->links[i].new_filters = true;
		/* The qdisc or filter that has kept the program away may be gone. */
		if (!l->links[i].attached && !l->new_routes)
			links_retry_later(l);
	}
	if (c->subject != LB_CHANGE_LINKS)
		return;
	l->new_links = true;
	if (c->removed)
		links_on_gone(l, c->ifindex);
	/*
	 * Notifications were lost, so anything may have happened: an interface may even have been
	 * replaced by another one with the same index. So the program is attached again everywhere,
	 * which changes nothing where it is attached already.
	 */
	if (c->lost)
		links_doubt_all(l);
}

bool lb_links_follow(struct lb_links *l)
{
	if (!l->new_links && (!l->new_routes || lb_clock_ms() - l->routes_ms < ROUTES_MS))
		return false;
	l->new_links = l->new_routes = false;
	links_reconcile(l, false);
	return true;
}

uint32_t lb_links_attachments(const struct lb_links *l)
{
	return l->attachments;
}

uint32_t lb_links_mtu(struct lb_links *l, uint32_t ifindex)
{
	const struct lb_link *link;
	uint32_t mtu;

	pthread_mutex_lock(&l->lock);
	link = links_find(l, ifindex);
	mtu = link && link->attached ? link->mtu : 0;
	pthread_mutex_unlock(&l->lock);
	return mtu;
}

size_t lb_links_indexes(struct lb_links *l, uint32_t ret[LB_LINKS_MAX])
{
	size_t count = 0;

	pthread_mutex_lock(&l->lock);
	for (size_t i = 0; i < l->count; i++)
		if (l->links[i].attached || !l->links[i].complained)
			ret[count++] = l->links[i].ifindex;
	pthread_mutex_unlock(&l->lock);
	return count;
}

const char *lb_links_attached(struct lb_links *l, char *buf, size_t size)
{
	size_t used = 0;

	buf[0] = '\0';
	pthread_mutex_lock(&l->lock);
	for (size_t i = 0; i < l->count && used < size; i++)
		if (l->links[i].attached)
			used += (size_t)snprintf(buf + used, size - used, "%s%s", used ? ", " : "",
						 l->links[i].name);
	pthread_mutex_unlock(&l->lock);
	return buf;
}

/* --- life ------------------------------------------------------------------------------------- */

int lb_links_open(struct lb_links **ret, const struct lb_links_opts *opts)
{
	struct lb_links *l = calloc(1, sizeof(*l));

	if (!l)
		return -ENOMEM;
	l->opts = *opts;
	pthread_mutex_init(&l->lock, NULL);
	l->seen = calloc(LB_LINKS_MAX, sizeof(*l->seen));
	l->links = calloc(LB_LINKS_MAX, sizeof(*l->links));
	if (!l->seen || !l->links) {
		lb_links_close(&l, true);
		return -ENOMEM;
	}
	*ret = l;
	return 0;
}

void lb_links_close(struct lb_links **pl, bool keep)
{
	struct lb_links *l = *pl;

	if (!l)
		return;
	*pl = NULL;
	for (size_t i = 0; i < l->count && !keep; i++)
		if (l->links[i].attached)
			l->opts.detach(l->opts.arg, &l->links[i]);
	pthread_mutex_destroy(&l->lock);
	free(l->wishes);
	free(l->links);
	free(l->seen);
	free(l);
}
