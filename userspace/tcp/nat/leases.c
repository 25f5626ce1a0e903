/* SPDX-License-Identifier: MIT */
/*
 * See nat_lease.h. That the socket is connected shows that the host lets the connection out and the
 * answer in. Two more things show that the backend got the packets as the socket sent them:
 *  - The SYN-ACK arrived at the interface with the socket's own addresses and numbers.
 *  - Conntrack does not translate the connection. On lo and on bridges it has undone that before
 *    the SYN-ACK arrives.
 * A backend whose connections are in another conntrack zone than 0 gets no lease either: claims of
 * ports would protect nothing there.
 *
 * Only a socket that uses the same kind of address as the path, a client's or our own, counts.
 */
#include "tcp/nat/leases.h"

#include <string.h>
#include <sys/socket.h>

#include "base/clock.h"
#include "host/conntrack.h"
#include "host/conntrack_zone.h"
#include "host/ip_rules.h"
#include "tcp/table/repair.h"

/* After a connection that has earned no lease, those of the next moments are not examined. */
#define REFUSED_NS 20000000ull

/* The addresses of packets that arrive for the socket <fd> from <shared>. */
static bool lease_tuple_of(int fd, const struct lb_nat_backend *shared, struct lb_tuple *ret)
{
	struct lb_addr own = {}, peer = {};
	socklen_t len = sizeof(own);

	if (getsockname(fd, &own.sa, &len) || (!shared->port && getpeername(fd, &peer.sa, &len)))
		return false;
	*ret = (struct lb_tuple){.ipv6 = shared->ipv6,
				 .sport = shared->port ?: htons(lb_addr_port(&peer)),
				 .dport = htons(lb_addr_port(&own)),
				 .transparent = lb_graft_socket_is_transparent(fd)};
	memcpy(ret->saddr, shared->addr, shared->ipv6 ? sizeof(ret->saddr) : sizeof(ret->saddr[0]));
	if (shared->ipv6)
		memcpy(ret->daddr, &own.in6.sin6_addr, sizeof(ret->daddr));
	else
		ret->daddr[0] = own.in4.sin_addr.s_addr;
	return true;
}

/*
 * Whether a mark that netfilter sets may have routed the connection, whose answer came in by
 * <ifindex>. Packets of the path have no mark. tcp/table/route.c decides the same for grafts.
 */
static bool lease_may_depend_on_marks(const struct lb_nat_backend *shared, uint32_t ifindex)
{
	for (uint32_t i = 0; i < shared->source_count; i++)
		if (!shared->source[i].closed && shared->source[i].ifindex == ifindex)
			return false;
	return lb_ip_rules_match_marks();
}

/*
 * With a <local> backend, a connection that conntrack ignores proves nothing. NOTRACK in OUTPUT
 * would exempt only the answers of the path's connections, and the rest would be invalid.
 */
static bool lease_is_untranslated(struct lb_nat *nat, const struct lb_nat_backend *shared,
				  bool local, const struct lb_tuple *tuple, uint64_t began_ns)
{
	struct lb_nat_answer answer = lb_nat_take_answer(nat, tuple);
	enum lb_conntrack_entry entry;

	if (answer.ns < began_ns || lease_may_depend_on_marks(shared, answer.ifindex))
		return false;
	entry = lb_conntrack_find(tuple);
	lb_conntrack_note_tracking(entry != LB_CONNTRACK_NONE);
	/* The first connection after a firewall has come tells so, before the lease is granted. */
	if (entry != LB_CONNTRACK_NONE)
		__atomic_store_n(&lb_nat_terms(nat)->tracked, 1, __ATOMIC_SEQ_CST);
	else if (lb_conntrack_is_used_now())
		return !local && !lb_conntrack_zone_has(tuple);
	return entry != LB_CONNTRACK_TRANSLATED;
}

/*
 * Whether a conntrack helper may have to read connections to <b>. The program cannot tell which
 * ones, so a single connection decides for all, until the host changes. A related one counts too:
 * the control connections of FTP may use the lease that its data connections earn.
 */
static bool lease_is_helped(const struct lb_nat_terms *terms, struct lb_backend *b, int client_fd,
			    const struct lb_tuple *tuple, uint64_t began_ns)
{
	struct lb_tuple both[2] = {*tuple};

	if (__atomic_load_n(&b->nat_helped_ns, __ATOMIC_RELAXED) > terms->void_ns)
		return true;
	if (client_fd >= 0 && !lb_tuple_of_socket(client_fd, &both[1]))
		return lb_conntrack_is_used();
	if (lb_conntrack_help(both, client_fd >= 0 ? 2 : 1) == LB_CONNTRACK_UNHELPED)
		return false;
	__atomic_store_n(&b->nat_helped_ns, began_ns, __ATOMIC_RELAXED);
	return true;
}

/*
 * Notes that the backend was reached from <own>. Rules may treat each own address differently, so
 * the lease counts from the oldest of the last connections from each. Returns that time.
 */
static uint64_t lease_note_source(struct lb_nat_lease *lease, const struct lb_nat_backend *shared,
				  const __be32 own[4], uint64_t began_ns)
{
	uint32_t count = __atomic_load_n(&shared->source_count, __ATOMIC_ACQUIRE);
	uint64_t oldest = began_ns;

	for (uint32_t i = 0; i < count; i++) {
		uint64_t reached = __atomic_load_n(&lease->reached_ns[i], __ATOMIC_RELAXED);

		if (!memcmp(shared->source[i].addr, own, sizeof(shared->source[i].addr)))
			__atomic_store_n(&lease->reached_ns[i], began_ns, __ATOMIC_RELAXED);
		else if (!shared->source[i].closed && reached < oldest)
			oldest = reached;
	}
	return count ? oldest : 0;
}

static struct lb_nat_lease *lease_of(struct lb_nat *nat, const struct lb_nat_backend *shared)
{
	return lb_nat_lease(nat, (uint32_t)(shared - lb_nat_backend(nat, 0)));
}

/* The rule's next SYN may use the new lease at once. */
static void lease_lift_bar(struct lb_nat *nat, const struct lb_nat_backend *shared)
{
	uint8_t *barred = &lb_nat_rule(nat, shared->rule)->barred[shared->ipv6];

	if (__atomic_load_n(barred, __ATOMIC_SEQ_CST))
		__atomic_compare_exchange_n(barred, &(uint8_t){LB_NAT_COUNT_UP_LEASE}, 0, false,
					    __ATOMIC_SEQ_CST, __ATOMIC_SEQ_CST);
}

uint32_t lb_nat_lease_obstacle(struct lb_nat *nat, const struct lb_backend *b, bool ipv6)
{
	const struct lb_nat_backend *shared = __atomic_load_n(&b->nat, __ATOMIC_ACQUIRE);
	uint64_t refused = __atomic_load_n(&b->nat_refused_ns, __ATOMIC_SEQ_CST);
	const struct lb_nat_terms *terms = lb_nat_terms(nat);
	const struct lb_nat_lease *lease;
	uint32_t why;

	if (!shared)
		return 0;
	lease = lease_of(nat, shared);
	why = lb_nat_lasting_obstacle(terms, lease, shared, ipv6);
	/* Shorter pauses would be over long before the next check. */
	if (!why && lease->misses == LB_NAT_MISSES_MAX &&
	    lb_nat_pauses(terms, lease, lb_clock_ns()))
		why = LB_NAT_COUNT_UP_CONNTRACK;
	if (why || refused <= terms->void_ns)
		return why;
	return lb_nat_is_leased(terms, lease, lb_clock_ns()) ? 0 : LB_NAT_COUNT_UP_LEASE;
}

void lb_nat_lease_end(struct lb_nat_lease *lease)
{
	__atomic_store_n(&lease->proven_ns, lb_clock_ns(), __ATOMIC_SEQ_CST);
	__atomic_store_n(&lease->kept, 0, __ATOMIC_SEQ_CST);
	__atomic_store_n(&lease->granted_ns, 0, __ATOMIC_SEQ_CST);
}

void lb_nat_lease_revoke(struct lb_nat *nat, const struct lb_backend *b, uint64_t began_ns)
{
	const struct lb_nat_backend *shared = __atomic_load_n(&b->nat, __ATOMIC_ACQUIRE);
	struct lb_nat_lease *lease = shared ? lease_of(nat, shared) : NULL;

	if (lease && __atomic_load_n(&lease->proven_ns, __ATOMIC_SEQ_CST) < began_ns)
		lb_nat_lease_end(lease);
}

bool lb_nat_lease_earn(struct lb_nat *nat, struct lb_backend *b, int client_fd, int fd,
		       uint64_t began_ns)
{
	const struct lb_nat_backend *shared = __atomic_load_n(&b->nat, __ATOMIC_ACQUIRE);
	const struct lb_nat_terms *terms = lb_nat_terms(nat);
	struct lb_tuple tuple;
	struct lb_nat_lease *lease;
	uint64_t granted, refused, earned, length;

	if (!shared)
		return true;
	lease = lease_of(nat, shared);
	granted = __atomic_load_n(&lease->granted_ns, __ATOMIC_RELAXED);
	refused = __atomic_load_n(&b->nat_refused_ns, __ATOMIC_RELAXED);
	length = lb_nat_lease_ns(terms, lease);
	if (!length || lb_nat_holds(terms, granted, length / 2, began_ns) ||
	    lb_nat_holds(terms, refused, REFUSED_NS, began_ns) ||
	    lb_nat_filters_clients(terms, lease, shared->ipv6) ||
	    !lease_tuple_of(fd, shared, &tuple) ||
	    !lb_nat_covers(terms, shared, ntohs(tuple.sport)) ||
	    tuple.transparent != __atomic_load_n(&lease->transparent, __ATOMIC_SEQ_CST))
		return true;
	refused = lease_is_untranslated(nat, shared, lease->local, &tuple, began_ns) ? 0 : began_ns;
	if (!refused && lease_is_helped(terms, b, client_fd, &tuple, began_ns))
		refused = began_ns;
	__atomic_store_n(&b->nat_refused_ns, refused, __ATOMIC_SEQ_CST);
	if (refused)
		return false;
	lease_lift_bar(nat, shared);
	earned = tuple.transparent ? began_ns
				   : lease_note_source(lease, shared, tuple.daddr, began_ns);
	if (earned > granted && earned > __atomic_load_n(&lease->proven_ns, __ATOMIC_SEQ_CST)) {
		__atomic_store_n(&lease->earned_ns, lb_clock_ns(), __ATOMIC_SEQ_CST);
		__atomic_store_n(&lease->proven_ns, earned, __ATOMIC_RELAXED);
		__atomic_store_n(&lease->granted_ns, earned, __ATOMIC_SEQ_CST);
	}
	/*
	 * A reload may have changed the kind meanwhile, and ended the lease before this thread
	 * wrote.
	 */
	if (tuple.transparent != __atomic_load_n(&lease->transparent, __ATOMIC_SEQ_CST))
		__atomic_store_n(&lease->granted_ns, 0, __ATOMIC_SEQ_CST);
	return true;
}
