/* SPDX-License-Identifier: MIT */
/* See offloads.h. The kernel reports a change of features as one of the link (rtnetlink_event). */
#include "host/offloads.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "host/ethtool.h"
#include "host/links.h"

#define JOINING (LB_FEATURE_LRO | LB_FEATURE_GRO_LIST)
/* Joined frames may still wait in queues when a feature has been switched off. */
#define SETTLE_MS 2000u
#define DEPTH_MAX 8 /* of stacked interfaces: MAX_NEST_DEV */

struct iface {
	uint32_t ifindex, master, lower;
	char name[IF_NAMESIZE];
	unsigned int features;     /* its own, and those of the interfaces below it */
	unsigned int own;          /* those of JOINING that it has itself */
	const struct iface *cause; /* the interface that has one of JOINING, or NULL */
	struct {
		bool joins;
		bool featured;     /* it had a <cause> at the last look */
		uint32_t logged;   /* the ifindex that the log has blamed; 0: none */
		uint64_t deaf_ms;  /* until then, joined frames are put down to that cause */
		uint64_t until_ms; /* it joins until then, because of a frame */
	} state;
};

struct ifaces {
	struct iface *all; /* sorted */
	size_t count;
};

struct lb_offloads {
	struct lb_joined *shared;
	bool outdated;
	pthread_mutex_t lock; /* the thread that follows holds it while it changes <now> */
	struct ifaces now;
};

static int offloads_compare(const void *one, const void *other)
{
	const struct iface *a = one, *b = other;

	return (a->ifindex > b->ifindex) - (a->ifindex < b->ifindex);
}

static struct iface *offloads_find(const struct ifaces *in, uint32_t ifindex)
{
	const struct iface key = {.ifindex = ifindex};

	if (!ifindex || !in->count)
		return NULL;
	return bsearch(&key, in->all, in->count, sizeof(key), offloads_compare);
}

/* --- features --------------------------------------------------------------------------------- */

static struct iface offloads_describe(const struct lb_features *f, const struct lb_netlink_iface *i)
{
	struct iface ret = {.ifindex = i->ifindex, .master = i->master, .lower = i->lower};

	memcpy(ret.name, i->name, sizeof(ret.name));
	ret.features = lb_features_of(f, i->name);
	/* On a virtual device, rx-lro only allows it below (netdev_sync_lower_features). */
	if (i->lower || i->bridge || i->kind[0])
		ret.features &= ~(unsigned int)LB_FEATURE_LRO;
	ret.own = ret.features & JOINING;
	return ret;
}

static void offloads_inherit(struct iface *upper, const struct iface *lower)
{
	if (!upper || !lower)
		return;
	upper->features |= lower->features;
	upper->cause = upper->cause ?: lower->cause;
}

static void offloads_pass_up(const struct ifaces *in)
{
	for (int depth = 0; depth < DEPTH_MAX; depth++) {
		for (struct iface *i = in->all; i < in->all + in->count; i++) {
			if (i->own)
				i->cause = i;
			offloads_inherit(i, offloads_find(in, i->lower));
			offloads_inherit(offloads_find(in, i->master), i);
		}
	}
}

static void offloads_write_trusted(const struct lb_offloads *o)
{
	uint32_t trusted[LB_JOINED_SLOTS] = {};

	for (const struct iface *i = o->now.all; i < o->now.all + o->now.count; i++)
		if (i->features & LB_FEATURE_GRO_HW && !i->cause)
			trusted[i->ifindex % LB_JOINED_SLOTS] = i->ifindex;
	for (size_t i = 0; i < LB_JOINED_SLOTS; i++)
		__atomic_store_n(&o->shared->trusted[i], trusted[i], __ATOMIC_RELAXED);
}

static int offloads_read(struct lb_offloads *o)
{
	LB_AUTO_FREE struct lb_netlink_iface *seen = calloc(LB_LINKS_MAX, sizeof(*seen));
	LB_AUTO(lb_features_close) struct lb_features features = {.fd = -1};
	int count = seen ? lb_netlink_ifaces(seen, LB_LINKS_MAX) : -ENOMEM;
	int err = count < 0 ? count : lb_features_open(&features);
	struct ifaces fresh = {.count = (size_t)count};

	if (err)
		return err;
	fresh.all = calloc(fresh.count + 1, sizeof(*fresh.all));
	if (!fresh.all)
		return -ENOMEM;
	for (size_t i = 0; i < fresh.count; i++) {
		const struct iface *old = offloads_find(&o->now, seen[i].ifindex);

		fresh.all[i] = offloads_describe(&features, &seen[i]);
		if (old)
			fresh.all[i].state = old->state;
	}
	qsort(fresh.all, fresh.count, sizeof(*fresh.all), offloads_compare);
	offloads_pass_up(&fresh);
	pthread_mutex_lock(&o->lock);
	free(o->now.all);
	o->now = fresh;
	pthread_mutex_unlock(&o->lock);
	offloads_write_trusted(o);
	return 0;
}

/* --- the answer ------------------------------------------------------------------------------- */

/* Updates i->state, and returns whether the answer has changed. */
static bool offloads_judge(struct lb_joined *shared, struct iface *i, uint64_t now_ms)
{
	uint32_t *slot = &shared->seen[i->ifindex % LB_JOINED_SLOTS];
	bool seen = __sync_bool_compare_and_swap(slot, i->ifindex, 0), before = i->state.joins;

	if (i->cause || i->state.featured) {
		i->state.deaf_ms = now_ms + SETTLE_MS;
		i->state.until_ms = 0;
	} else if (seen && now_ms >= i->state.deaf_ms) {
		i->state.until_ms = now_ms + LB_OFFLOADS_SEEN_MS;
	}
	i->state.featured = i->cause;
	i->state.joins = i->cause || now_ms < i->state.until_ms;
	return i->state.joins != before;
}

bool lb_offloads_follow(struct lb_offloads *o, bool new_links, uint64_t now_ms)
{
	bool changed = false;

	if (new_links || o->outdated)
		o->outdated = offloads_read(o);
	pthread_mutex_lock(&o->lock);
	for (size_t i = 0; i < o->now.count; i++)
		changed |= offloads_judge(o->shared, &o->now.all[i], now_ms);
	pthread_mutex_unlock(&o->lock);
	return changed;
}

bool lb_offloads_join(struct lb_offloads *o, uint32_t ifindex)
{
	const struct iface *i;
	bool joins;

	pthread_mutex_lock(&o->lock);
	i = offloads_find(&o->now, ifindex);
	joins = i && i->state.joins;
	pthread_mutex_unlock(&o->lock);
	return joins;
}

static void offloads_log_one(const struct iface *i)
{
	if (!i->state.joins)
		lb_info("graft: new TCP connections over %s may take nat and graft again", i->name);
	else if (i->cause)
		lb_warn("graft: new TCP connections over %s keep their sockets (why=offload), "
			"because %s joins segments: run `ethtool -K %s%s%s`",
			i->name, i->cause->name, i->cause->name,
			i->cause->own & LB_FEATURE_LRO ? " lro off" : "",
			i->cause->own & LB_FEATURE_GRO_LIST ? " rx-gro-list off" : "");
	else
		lb_warn("graft: new TCP connections over %s keep their sockets (why=offload), "
			"because segments arrive joined: run `ethtool -K CARD lro off rx-gro-list "
			"off` on the host that has the card",
			i->name);
}

void lb_offloads_log(struct lb_offloads *o, struct lb_links *links)
{
	for (struct iface *i = o->now.all; i < o->now.all + o->now.count; i++) {
		uint32_t blamed = i->state.joins ? (i->cause ?: i)->ifindex : 0;

		if (blamed == i->state.logged || !lb_links_is_attached(links, i->ifindex))
			continue;
		i->state.logged = blamed;
		offloads_log_one(i);
	}
}

/* --- life ------------------------------------------------------------------------------------- */

int lb_offloads_open(struct lb_offloads **ret, struct lb_joined *shared)
{
	LB_AUTO(lb_offloads_close) struct lb_offloads *o = calloc(1, sizeof(*o));
	int err;

	if (!o)
		return -ENOMEM;
	o->shared = shared;
	pthread_mutex_init(&o->lock, NULL);
	err = offloads_read(o);
	if (err)
		return err;
	(void)lb_offloads_follow(o, false, 0);
	*ret = LB_TAKE_PTR(o);
	return 0;
}

void lb_offloads_close(struct lb_offloads **po)
{
	struct lb_offloads *o = LB_TAKE_PTR(*po);

	if (!o)
		return;
	pthread_mutex_destroy(&o->lock);
	free(o->now.all);
	free(o);
}
