/* SPDX-License-Identifier: MIT */
/*
 * Decides for each connection of a graft whether the daemon holds its entry in conntrack, the
 * host's table of connections. `ct count` and connlimit count the client's entry. NAT looks at
 * nothing but that table, and would give our port towards the backend to a container
 * (nf_nat_used_tuple()). It never uses a client's address, so a transparent connection has an entry
 * only while the daemon sends a packet. So has a flow that began on the path `nat` of a host
 * without NAT. This file must never remove entries of other connections.
 *
 * A client's entry that someone has deleted must not come back before the firewall has judged the
 * client again (readmit.h). So it is only made at the first renewal of an <untracked> flow.
 *
 * The port of a flow from the path `nat` has a claim already. To hold it, and to make it a claim
 * again at the end, takes two of the flow's five requests. So above a modest rate of such flows, a
 * port is held only when its claim gets old (LB_GRAFT_ON_CLAIM).
 */
#include "tcp/table/conntrack.h"

#include <string.h>

#include <lb/nat_lease.h>

#include "host/conntrack.h"

#define SECOND_NS 1000000000ull
/* A value of lb_grafts.conntrack_s: the flow is over, and the client's entry is ended. */
#define OVER UINT32_MAX
/* Another value: a renewal is due, but unlike with 0 the flow has had one. */
#define DUE 1u
/*
 * Lifetimes of held entries, in seconds. Our port has to stay protected until the next daemon
 * starts. But a client's entry that no daemon deletes counts against the client.
 */
#define BACKEND_HOLD_S 3600u
#define CLIENT_HOLD_S  (2 * LB_CONNTRACK_RENEW_S)

_Static_assert(LB_CONNTRACK_CLAIM_S *SECOND_NS > LB_NAT_CLAIM_NS + 10 * SECOND_NS,
	       "a claim lasts until the daemon holds the entry of the last flow that used it");

static bool conntrack_is_unclaimed(const struct lb_graft *g)
{
	return LB_GRAFT_READ(g->leg[LB_LEG_BACKEND].flags) & LB_GRAFT_UNCLAIMED;
}

static bool conntrack_is_on_claim(const struct lb_graft *g)
{
	return LB_GRAFT_READ(g->leg[LB_LEG_CLIENT].flags) & LB_GRAFT_BEGAN_AS_NAT &&
	       LB_GRAFT_READ(g->leg[LB_LEG_BACKEND].flags) & LB_GRAFT_ON_CLAIM;
}

static void conntrack_leave_claim(struct lb_graft *g)
{
	if (conntrack_is_on_claim(g))
		__atomic_fetch_and(&g->leg[LB_LEG_BACKEND].flags, ~(uint32_t)LB_GRAFT_ON_CLAIM,
				   __ATOMIC_RELAXED);
}

/* Whether leg <i> has an entry only while the daemon sends a packet. */
static bool conntrack_is_left_out(const struct lb_graft *g, unsigned int i)
{
	return i == LB_LEG_BACKEND && (lb_graft_is_transparent(g, i) || conntrack_is_unclaimed(g));
}

/*
 * Packets of a peer on this host go through netfilter, so conntrack follows that connection by
 * itself. But when both peers are on this host, each entry shows only one half of the flow.
 */
static bool conntrack_is_held(const struct lb_graft *g, unsigned int i)
{
	return (g->leg[i ^ 1].ifindex || !g->leg[i].ifindex) && !conntrack_is_left_out(g, i);
}

/*
 * The tuple of leg <i>'s first packet, the SYN: from the client to us, or from us to the backend.
 */
static void conntrack_first_tuple(const struct lb_graft *g, unsigned int i, struct lb_tuple *ret)
{
	struct lb_tuple back;

	lb_graft_tuple(g, i, &back);
	*ret = back;
	if (i == LB_LEG_CLIENT)
		return;
	memcpy(ret->saddr, back.daddr, sizeof(ret->saddr));
	memcpy(ret->daddr, back.saddr, sizeof(ret->daddr));
	ret->sport = back.dport;
	ret->dport = back.sport;
}

static struct lb_conntrack_hold conntrack_hold_of(const struct lb_graft *g, unsigned int i)
{
	struct lb_conntrack_hold h = {.answered = true, .assured = true, .make = true};

	conntrack_first_tuple(g, i, &h.first);
	h.seconds = i == LB_LEG_CLIENT ? CLIENT_HOLD_S : BACKEND_HOLD_S;
	return h;
}

static void conntrack_hold(const struct lb_graft *g, unsigned int i)
{
	const struct lb_conntrack_hold h = conntrack_hold_of(g, i);

	lb_conntrack_hold(&h.first, h.seconds);
}

void lb_graft_conntrack_flush(struct lb_graft_holds *holds)
{
	if (holds->count)
		lb_conntrack_hold_all(holds->all, holds->count);
	holds->count = 0;
}

static void conntrack_hold_later(const struct lb_graft *g, unsigned int i, bool make,
				 struct lb_graft_holds *holds)
{
	holds->all[holds->count] = conntrack_hold_of(g, i);
	holds->all[holds->count++].make = make;
	if (holds->count == LB_CONNTRACK_BATCH)
		lb_graft_conntrack_flush(holds);
}

/* Whether the firewall is to judge the client again if its entry is deleted. */
static bool conntrack_guards_client(const struct lb_graft *g)
{
	return g->leg[LB_LEG_BACKEND].ifindex && !lb_graft_is_over(g);
}

static bool conntrack_lacks_client(const struct lb_graft *g)
{
	struct lb_tuple tuple;

	lb_graft_tuple(g, LB_LEG_CLIENT, &tuple);
	return conntrack_guards_client(g) && lb_conntrack_missing(&tuple, 1);
}

/* Where the last packets pass netfilter, many rule sets drop them without an entry. */
static bool conntrack_ends_at_once(const struct lb_graft *g)
{
	uint32_t to_client = g->leg[LB_LEG_BACKEND].ifindex;

	return to_client && !lb_conntrack_sees_bridge(to_client);
}

/* Ends the client's entry, unless a new connection from the same port has it by now. */
static void conntrack_close_client(const struct lb_graft *g)
{
	struct lb_tuple tuple;

	if (!conntrack_is_held(g, LB_LEG_CLIENT) ||
	    __atomic_load_n(&g->leg[LB_LEG_CLIENT].flags, __ATOMIC_ACQUIRE) & LB_GRAFT_GONE)
		return;
	lb_graft_tuple(g, LB_LEG_CLIENT, &tuple);
	lb_conntrack_close_all(&tuple, 1);
}

void lb_graft_conntrack_begin(const struct lb_graft *g)
{
	for (unsigned int i = 0; i < 2; i++) {
		struct lb_tuple tuple;

		lb_graft_tuple(g, i, &tuple);
		lb_conntrack_relax(&tuple);
	}
}

void lb_graft_conntrack_return(const struct lb_graft *g, bool admitted)
{
	const struct lb_conntrack_hold both[] = {conntrack_hold_of(g, LB_LEG_BACKEND),
						 conntrack_hold_of(g, LB_LEG_CLIENT)};

	if (lb_conntrack_is_used())
		lb_conntrack_hold_all(both, 1 + admitted);
}

static bool conntrack_spares_ports(const struct lb_grafts *grafts)
{
	return __atomic_load_n(&grafts->spares_ports, __ATOMIC_SEQ_CST);
}

static bool conntrack_sees_backend(uint32_t ifindex)
{
	return !ifindex || lb_conntrack_sees_bridge(ifindex);
}

bool lb_graft_conntrack_needs_ports(const struct lb_grafts *grafts, uint32_t ifindex)
{
	return !conntrack_spares_ports(grafts) || conntrack_sees_backend(ifindex);
}

void lb_graft_conntrack_inherit(struct lb_grafts *grafts, uint32_t entry, uint64_t claimed_ns)
{
	struct lb_graft *g = lb_graft_table_entry(grafts->table, entry);
	uint32_t *flags = &g->leg[LB_LEG_BACKEND].flags;

	grafts->conntrack_s[entry] = 0;
	/* Packets that pass conntrack would change the claim and its time. */
	if (conntrack_sees_backend(g->leg[LB_LEG_CLIENT].ifindex))
		return;
	if (conntrack_spares_ports(grafts)) {
		__atomic_fetch_or(flags, LB_GRAFT_UNCLAIMED, __ATOMIC_RELAXED);
	} else if (claimed_ns && !conntrack_is_left_out(g, LB_LEG_BACKEND)) {
		lb_grafts_owner(grafts, entry)->claim_s =
			(uint32_t)((claimed_ns + LB_NAT_CLAIM_NS) / SECOND_NS);
		__atomic_fetch_or(flags, LB_GRAFT_ON_CLAIM, __ATOMIC_RELAXED);
	}
}

void lb_graft_conntrack_adopt(struct lb_graft *g)
{
	__atomic_fetch_and(&g->leg[LB_LEG_BACKEND].flags, ~(uint32_t)LB_GRAFT_UNCLAIMED,
			   __ATOMIC_RELAXED);
	conntrack_leave_claim(g);
}

/* Makes the entries due if NAT has begun, or the backend's route has moved to a bridge. */
static void conntrack_follow_host(struct lb_grafts *grafts, uint32_t entry)
{
	struct lb_graft *g = lb_graft_table_entry(grafts->table, entry);

	if (!conntrack_is_unclaimed(g) || grafts->conntrack_s[entry] == OVER ||
	    !lb_graft_conntrack_needs_ports(grafts, g->leg[LB_LEG_CLIENT].ifindex))
		return;
	lb_graft_conntrack_adopt(g);
	grafts->conntrack_s[entry] = 0;
}

void lb_graft_conntrack_sockets_closed(struct lb_grafts *grafts, uint32_t entry, uint64_t now_ns)
{
	struct lb_graft_holds holds = {.count = 0};
	struct lb_tuple tuple;

	lb_graft_tuple(lb_graft_table_entry(grafts->table, entry), LB_LEG_BACKEND, &tuple);
	if (tuple.transparent)
		lb_conntrack_forget(&tuple);
	grafts->conntrack_s[entry] = 0;
	(void)lb_graft_conntrack_renew(grafts, entry, now_ns, &holds);
	lb_graft_conntrack_flush(&holds);
}

bool lb_graft_conntrack_expect(const struct lb_graft *g, unsigned int leg)
{
	bool held = conntrack_is_held(g, leg);
	struct lb_tuple tuple;

	if (!held && !conntrack_is_left_out(g, leg))
		return false;
	if (held && lb_conntrack_is_used() && !lb_conntrack_is_crowded() &&
	    (leg == LB_LEG_BACKEND || !conntrack_lacks_client(g))) {
		conntrack_hold(g, leg);
		return leg == LB_LEG_BACKEND ? conntrack_is_on_claim(g) : lb_graft_is_over(g);
	}
	lb_graft_tuple(g, leg, &tuple);
	lb_conntrack_expect(&tuple, leg == LB_LEG_BACKEND);
	return true;
}

void lb_graft_conntrack_sent(const struct lb_graft *g, unsigned int leg)
{
	struct lb_tuple tuple;

	lb_graft_tuple(g, leg, &tuple);
	if (leg == LB_LEG_BACKEND && conntrack_is_on_claim(g))
		lb_conntrack_retire(&tuple, 1);
	else if (leg == LB_LEG_CLIENT && lb_graft_is_over(g))
		lb_conntrack_close_all(&tuple, 1);
	else
		lb_conntrack_forget(&tuple);
}

/* Whether the flow's port is left to its claim for now. Otherwise it is to be held from now on. */
static bool conntrack_stays_on_claim(struct lb_grafts *grafts, uint32_t entry, uint32_t now_s,
				     struct lb_graft_holds *holds)
{
	struct lb_graft *g = lb_graft_table_entry(grafts->table, entry);

	if (!conntrack_is_on_claim(g))
		return false;
	if (now_s < lb_grafts_owner(grafts, entry)->claim_s && !lb_conntrack_is_crowded()) {
		if (!holds->early)
			return true;
		holds->early--;
	}
	conntrack_leave_claim(g);
	return false;
}

void lb_graft_conntrack_hand_over(struct lb_graft *g, struct lb_graft_holds *holds)
{
	if (!conntrack_is_on_claim(g) || lb_graft_is_over(g) || !lb_conntrack_is_used() ||
	    lb_conntrack_is_crowded())
		return;
	conntrack_leave_claim(g);
	conntrack_hold_later(g, LB_LEG_BACKEND, true, holds);
}

bool lb_graft_conntrack_renew(struct lb_grafts *grafts, uint32_t entry, uint64_t now_ns,
			      struct lb_graft_holds *holds)
{
	struct lb_graft *g = lb_graft_table_entry(grafts->table, entry);
	uint32_t now_s = (uint32_t)(now_ns / SECOND_NS), *conntrack_s = &grafts->conntrack_s[entry];
	struct lb_graft_owner *owner = lb_grafts_owner(grafts, entry);
	bool crowded, on_claim, make;

	conntrack_follow_host(grafts, entry);
	/* A flow that was over goes on when its reset or FIN turns out to be forged. */
	if (*conntrack_s == OVER ? lb_graft_is_over(g) : now_s < *conntrack_s)
		return false;
	if (!lb_conntrack_is_used()) {
		conntrack_leave_claim(g);
		/* The table may be empty because the entries of this flow were deleted. */
		owner->untracked |= !*conntrack_s && !lb_conntrack_was_tracking();
		*conntrack_s = owner->untracked ? 0 : DUE;
		return false;
	}
	crowded = lb_conntrack_is_crowded();
	on_claim = conntrack_stays_on_claim(grafts, entry, now_s, holds);
	make = (owner->untracked && !*conntrack_s) || !conntrack_guards_client(g);
	owner->untracked = crowded;
	for (unsigned int i = 0; i < 2; i++) {
		if (!conntrack_is_held(g, i) || (i == LB_LEG_BACKEND && on_claim))
			continue;
		if (crowded)
			conntrack_hold(g, i); /* deletes the entry */
		else
			conntrack_hold_later(g, i, make || i == LB_LEG_BACKEND, holds);
	}
	if (conntrack_ends_at_once(g))
		__atomic_fetch_or(&g->leg[LB_LEG_CLIENT].flags, LB_GRAFT_TRACKED, __ATOMIC_SEQ_CST);
	*conntrack_s = on_claim ? owner->claim_s : now_s + LB_CONNTRACK_RENEW_S;
	return true;
}

bool lb_graft_conntrack_has_client(struct lb_grafts *grafts, uint32_t entry)
{
	if (!grafts->conntrack_s[entry] || grafts->conntrack_s[entry] == OVER)
		return false;
	/* In a crowded table the daemon itself deletes entries. */
	if (lb_conntrack_is_crowded()) {
		lb_grafts_owner(grafts, entry)->untracked = true;
		return false;
	}
	return conntrack_guards_client(lb_graft_table_entry(grafts->table, entry));
}

bool lb_graft_conntrack_note_look(struct lb_grafts *grafts, uint32_t entry, bool missing)
{
	struct lb_graft_owner *owner = lb_grafts_owner(grafts, entry);

	if (!missing)
		owner->untracked = false;
	return missing && !owner->untracked;
}

void lb_graft_conntrack_readmit(struct lb_grafts *grafts, uint32_t entry)
{
	conntrack_hold(lb_graft_table_entry(grafts->table, entry), LB_LEG_CLIENT);
	/* A flush has taken the backend's entry too. */
	grafts->conntrack_s[entry] = DUE;
}

void lb_graft_conntrack_over(struct lb_grafts *grafts, uint32_t entry,
			     struct lb_closed_clients *closed)
{
	const struct lb_graft *g = lb_graft_table_entry(grafts->table, entry);
	struct lb_closed_client client = {.entry = entry, .accept_ns = g->accept_ns};

	if (grafts->conntrack_s[entry] == OVER || !lb_conntrack_is_used() ||
	    !conntrack_ends_at_once(g))
		return;
	lb_graft_tuple(g, LB_LEG_CLIENT, &client.tuple);
	lb_closed_clients_add(closed, &client);
	grafts->conntrack_s[entry] = OVER;
}

/* True: the entry of the backend's connection, *tuple, is to become a claim. */
static bool conntrack_end_one(struct lb_grafts *grafts, uint32_t entry, struct lb_tuple *tuple)
{
	const struct lb_graft *g = lb_graft_table_entry(grafts->table, entry);

	/* A flow that the daemon ends has new entries for its last packets, which expire soon. */
	if (grafts->conntrack_s[entry] != OVER && !g->end_reason)
		conntrack_close_client(g);
	grafts->conntrack_s[entry] = 0;
	if (!conntrack_is_held(g, LB_LEG_BACKEND) || (conntrack_is_on_claim(g) && !g->end_reason))
		return false;
	lb_graft_tuple(g, LB_LEG_BACKEND, tuple);
	/* The program of the path `nat` may rely on a claim of this port. */
	if (g->leg[LB_LEG_CLIENT].flags & LB_GRAFT_BEGAN_AS_NAT && lb_conntrack_is_used())
		return true;
	if (!g->end_reason)
		lb_conntrack_close_all(tuple, 1);
	return false;
}

void lb_graft_conntrack_end(struct lb_grafts *grafts, const uint32_t *entries, size_t count)
{
	struct lb_tuple claims[LB_CONNTRACK_BATCH];
	size_t claims_count = 0;

	for (size_t i = 0; i < count; i++)
		claims_count += conntrack_end_one(grafts, entries[i], &claims[claims_count]);
	if (claims_count)
		lb_conntrack_retire(claims, claims_count);
}
