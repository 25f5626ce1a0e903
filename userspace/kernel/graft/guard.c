/* SPDX-License-Identifier: MIT */
/*
 * See guard.h. While the program is detached, a packet of a graft finds no socket, and our TCP
 * stack resets its sender. So the program has to be attached again before the next packet comes.
 * Grafts that may have missed packets are in doubt for a while: the flow table asks their peers
 * whether they are alive.
 */
#include "kernel/graft/guard.h"

#include <errno.h>
#include <string.h>

#include "base/clock.h"
#include "base/log.h"
#include "kernel/graft/handle.h"

/* Long enough for three probes, a second apart, of peers that are silent for three seconds. */
#define DOUBT_MS 20000u
#define LOOPBACK 1u /* ifindex of lo in every namespace (include/linux/netdevice.h) */

struct check {
	struct lb_graft_table *t;
	uint32_t ifindex; /* 0: every interface */
};

static void guard_doubt(struct lb_graft_table *t, uint32_t ifindex)
{
	struct lb_graft_guard *g = &t->guard;
	uint64_t now_ms = lb_clock_ms();
	bool another = g->doubted_until_ms > now_ms && g->doubted != ifindex;

	g->doubted = another ? 0 : ifindex;
	g->doubted_until_ms = now_ms + DOUBT_MS;
	lb_changes_add(&t->host->changes, LB_CHANGE_LINKS, &(struct lb_scope){});
}

static void guard_bring_back(struct lb_graft_table *t, struct lb_link *link)
{
	int r = lb_graft_attach_again(t, link->ifindex);

	if (r == -ENODEV)
		return; /* the interface was removed; a notification of that follows */
	__atomic_fetch_add(&t->guard.lost, 1, __ATOMIC_RELAXED);
	guard_doubt(t, link->ifindex);
	link->ahead = 0;
	if (!r) {
		lb_warn("graft: another program removed ours from interface %s: attached again; "
			"grafted connections that sent packets in between are reset",
			link->name);
		return;
	}
	lb_warn("graft: another program removed ours from interface %s, and it cannot be attached "
		"again: %s; grafted connections over it are reset",
		link->name, strerror(-r));
	lb_links_lose(t->host->links, link);
}

static void guard_check_link(void *arg, struct lb_link *link)
{
	const struct check *check = arg;
	int ahead;

	if (check->ifindex && check->ifindex != link->ifindex)
		return;
	ahead = lb_graft_attach_ahead(check->t, link->ifindex);
	if (ahead == -ENOENT)
		guard_bring_back(check->t, link);
	if (ahead < 0)
		return;
	if (link->ahead && (uint32_t)ahead >= link->ahead) {
		lb_warn("graft: a new program or filter runs before ours at interface %s: if it "
			"keeps packets to itself, grafted connections over it end, and new ones "
			"are not grafted",
			link->name);
		guard_doubt(check->t, link->ifindex);
	}
	link->ahead = (uint32_t)ahead + 1;
}

void lb_graft_guard_check(void *table, uint32_t ifindex)
{
	struct check check = {table, ifindex};

	if (!check.t->released)
		lb_links_each(check.t->host->links, guard_check_link, &check);
}

bool lb_graft_table_doubts(const struct lb_graft_table *t, const struct lb_graft *g)
{
	const struct lb_graft_guard *guard = &t->guard;

	if (!guard->doubted_until_ms || lb_clock_ms() >= guard->doubted_until_ms)
		return false;
	/* Packets of a peer on this host come in at lo. */
	return !guard->doubted || (g->leg[0].ifindex ?: LOOPBACK) == guard->doubted ||
	       (g->leg[1].ifindex ?: LOOPBACK) == guard->doubted;
}

uint64_t lb_graft_table_lost(const struct lb_graft_table *t)
{
	return __atomic_load_n(&t->guard.lost, __ATOMIC_RELAXED);
}
