/* SPDX-License-Identifier: MIT */
/*
 * See hops.h. A packet matters to the kernel only while its neighbour is stale: the kernel then
 * keeps the neighbour, and probes it after a delay. So the programs report the first packet to a
 * stale neighbour, and this file tells the kernel. Every later state comes as a notification.
 *
 * A neighbour that is missing in the table costs only speed: TC sends its packets and resolves it.
 */
#include "xdp/hops.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "host/neighbours.h"
#include "host/watch.h"
#include "kernel/xdp/hop_table.h"
#include "kernel/xdp/program.h"
#include "loop/loop.h"

/* A list may skip neighbours, and the kernel does not announce those of `arp off`. */
#define LIST_EVERY_MS 60000
/* While notifications get lost or lists fail, a pause follows each: this, and twice its time. */
#define LIST_PAUSE_MS 100
/* Reports in one iteration of the loop. Each takes two requests to the kernel. */
#define REPORTS_AT_ONCE 64

struct lb_xdp_hops {
	struct lb_loop *loop;
	const struct lb_xdp_shared *shared;
	struct lb_xdp_hop_table table;
	struct lb_host_reader reader;
	struct lb_watch reports;
	struct lb_timer next_list;
	uint64_t pause_ends_ms;
	uint8_t round; /* of lists; it marks the entries that the latest one has confirmed */
	unsigned int reports_left;
	bool warned;
};

/* False: XDP cannot send to <n>. */
static bool hops_key_of(const struct lb_xdp_hops *h, const struct lb_neighbour *n,
			struct lb_xdp_neighbour *ret)
{
	ret->ifindex = n->ifindex;
	if (n->family == AF_INET)
		lb_ip_map(ret->addr, n->addr[0]);
	else if (lb_ip_is_mapped(n->addr)) /* it would pass for a neighbour of IPv4 */
		return false;
	else
		memcpy(ret->addr, n->addr, sizeof(ret->addr));
	return lb_xdp_iface_number(h->shared, n->ifindex) >= 0;
}

static void hops_warn_once(struct lb_xdp_hops *h, const char *what, int err)
{
	if (!h->warned)
		lb_warn("xdp: cannot %s: %s; some packets take TC", what,
			err == -E2BIG ? "the table is full" : strerror(-err));
	h->warned = true;
}

static void hops_enter(struct lb_xdp_hops *h, const struct lb_neighbour *n, bool removed)
{
	struct lb_xdp_hop hop = {.used = n->state != LB_NEIGHBOUR_STALE, .round = h->round};
	struct lb_xdp_neighbour key;
	int err;

	if (!hops_key_of(h, n, &key))
		return;
	memcpy(hop.mac, n->mac, sizeof(hop.mac));
	err = lb_xdp_hop_table_set(&h->table, &key, n->has_mac && !removed ? &hop : NULL);
	if (err)
		hops_warn_once(h, "enter a neighbour", err);
}

/* --- the whole list --------------------------------------------------------------------------- */

static void hops_on_listed(void *arg, const struct lb_neighbour *n)
{
	hops_enter(arg, n, false);
}

static bool hops_is_confirmed(void *arg, const struct lb_xdp_neighbour *n,
			      const struct lb_xdp_hop *hop)
{
	const struct lb_xdp_hops *h = arg;

	return hop->round == h->round;
}

static void hops_list_soon(struct lb_xdp_hops *h)
{
	uint64_t now = lb_loop_now_ms(h->loop);

	lb_timer_start(h->loop, &h->next_list, h->pause_ends_ms > now ? h->pause_ends_ms - now : 0);
}

static void hops_list(struct lb_xdp_hops *h)
{
	uint64_t began = lb_clock_ms(), ended;
	int err;

	/* What waits is older than the list, and the notification that undoes it may be lost. */
	lb_host_watch_read(h->reader.watch);
	h->round++;
	err = lb_neighbours_list(hops_on_listed, h);
	if (err)
		hops_warn_once(h, "read the neighbours", err);
	lb_xdp_hop_table_filter(&h->table, hops_is_confirmed, h);
	ended = lb_clock_ms();
	h->pause_ends_ms = ended + LIST_PAUSE_MS + 2 * (ended - began);
	if (err)
		hops_list_soon(h);
	else
		lb_timer_start(h->loop, &h->next_list, LIST_EVERY_MS);
}

static void hops_on_timer(struct lb_timer *t)
{
	hops_list(lb_container_of(t, struct lb_xdp_hops, next_list));
}

void lb_xdp_hops_follow_ifaces(struct lb_xdp_hops *h)
{
	hops_list(h);
}

/* --- notifications and reports ---------------------------------------------------------------- */

static void hops_on_change(void *arg, const struct lb_change *c)
{
	struct lb_xdp_hops *h = arg;

	if (c->lost)
		hops_list_soon(h);
	else
		hops_enter(h, &c->neighbour, c->removed);
}

static bool hops_on_used(struct lb_xdp_hop_table *t, const struct lb_xdp_neighbour *key)
{
	struct lb_xdp_hops *h = lb_container_of(t, struct lb_xdp_hops, table);
	struct lb_neighbour n = {
		.ifindex = key->ifindex, .family = AF_INET, .addr = {key->addr[3]}};
	int err;

	if (!lb_ip_is_mapped(key->addr)) {
		n.family = AF_INET6;
		memcpy(n.addr, key->addr, sizeof(n.addr));
	}
	err = lb_neighbour_use(&n);
	/* The next packet then tells the kernel itself, and the result brings the entry back. */
	if (err)
		(void)lb_xdp_hop_table_set(t, key, NULL);
	if (err && err != -ENOENT && err != -ENODEV)
		hops_warn_once(h, "keep a neighbour resolved", err);
	return --h->reports_left;
}

static void hops_on_reports(struct lb_watch *w, uint32_t events)
{
	struct lb_xdp_hops *h = lb_container_of(w, struct lb_xdp_hops, reports);

	h->reports_left = REPORTS_AT_ONCE;
	lb_xdp_hop_table_read(&h->table);
}

/* --- open and close --------------------------------------------------------------------------- */

int lb_xdp_hops_open(struct lb_xdp_hops **ret, struct lb_xdp_program *program,
		     struct lb_host_watch *watch)
{
	LB_AUTO(lb_xdp_hops_close) struct lb_xdp_hops *h = calloc(1, sizeof(*h));
	int err;

	if (!h)
		return -ENOMEM;
	h->loop = watch->loop;
	h->reader = (struct lb_host_reader){watch, LB_CHANGE_NEIGHBOURS, hops_on_change, .arg = h};
	h->shared = lb_xdp_program_shared(program);
	h->table.on_used = hops_on_used;
	h->reports.fd = -1;
	lb_timer_init(&h->next_list, hops_on_timer);
	err = lb_xdp_hop_table_open(&h->table, program);
	if (!err)
		err = lb_host_watch_add(&h->reader);
	if (!err)
		err = lb_host_watch_neighbours(watch);
	if (!err)
		err = lb_watch_add(h->loop, &h->reports, h->table.fd, EPOLLIN, hops_on_reports);
	if (err)
		return err;
	hops_list(h);
	*ret = LB_TAKE_PTR(h);
	return 0;
}

void lb_xdp_hops_close(struct lb_xdp_hops **hops)
{
	struct lb_xdp_hops *h = LB_TAKE_PTR(*hops);

	if (!h)
		return;
	lb_timer_stop(h->loop, &h->next_list);
	lb_watch_remove(h->loop, &h->reports);
	lb_host_watch_remove(&h->reader);
	lb_xdp_hop_table_close(&h->table);
	free(h);
}
