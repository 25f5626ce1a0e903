/* SPDX-License-Identifier: MIT */
/* See offload.h. Asks conntrack whether NAT and helpers of this host leave a flow alone. */
#include <lb/flow.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "udp/keep_tracked.h"
#include "udp/offload/host.h"
#include "udp/offload/offload.h"

/* After so many questions without an answer, it pays to ask conntrack. */
#define ASK_AFTER 3u
/* So long after a change of the firewall, lb_conntrack_is_used() may not know of it. */
#define DOUBT_MS 1000u
/* Longer than conntrack keeps a translated flow after its last answer. */
#define NAT_MS 600000u
/* So long, one flow without a helper speaks for all flows of its listener. */
#define UNHELPED_MS 1000u

static uint64_t udp_conntrack_firewall_ms(const struct lb_udp_offload *o)
{
	return lb_count_read(&o->udp->common->firewall_ms);
}

bool lb_udp_conntrack_is_used(const struct lb_udp_offload *o)
{
	return lb_conntrack_is_used() ||
	       lb_loop_now_ms(o->udp->loop) < udp_conntrack_firewall_ms(o) + DOUBT_MS;
}

void lb_udp_conntrack_saw_nat(struct lb_udp_offload *o)
{
	__atomic_store_n(&o->udp->common->nat_until_ms, lb_loop_now_ms(o->udp->loop) + NAT_MS,
			 __ATOMIC_RELAXED);
}

static bool offload_conntrack_has_seen_nat(const struct lb_udp_offload *o)
{
	return lb_loop_now_ms(o->udp->loop) < lb_count_read(&o->udp->common->nat_until_ms);
}

bool lb_udp_conntrack_may_share(const struct lb_udp_offload *o)
{
	return lb_udp_host_forwards(o->host) || offload_conntrack_has_seen_nat(o);
}

bool lb_udp_conntrack_is_helped(struct lb_udp_offload *o, const struct lb_udp_flow *f)
{
	const struct lb_udp_key *key = &f->side[LB_LEG_CLIENT].key;
	uint32_t listener = (uint32_t)lb_hash_mix(key->own[3]) + ntohs(key->own_port);
	struct lb_udp_help *last = &o->help[listener % LB_ARRAY_SIZE(o->help)];
	bool known = last->listener == listener && last->asked_ms > udp_conntrack_firewall_ms(o),
	     helped;
	uint64_t now_ms = lb_loop_now_ms(o->udp->loop);
	struct lb_tuple tuple;

	if (known && !last->found && now_ms - last->asked_ms < UNHELPED_MS)
		return false;
	tuple = lb_udp_tuple_of(f, LB_LEG_CLIENT, false);
	helped = lb_conntrack_help(&tuple, 1) == LB_CONNTRACK_HELPED;
	*last = (struct lb_udp_help){now_ms, listener, helped || (known && last->found)};
	return helped;
}

_Static_assert(LB_UDP_SEND_MAX <= LB_CONNTRACK_BATCH, "one request for a batch of parcels");

uint64_t lb_udp_conntrack_find_shared(struct lb_udp_entry *const *entries, uint32_t count)
{
	struct lb_tuple answers[LB_CONNTRACK_BATCH] = {0};

	for (uint32_t i = 0; i < count; i++)
		answers[i] = lb_udp_tuple_of(lb_udp_flow_of(entries[i]), LB_LEG_BACKEND, false);
	return lb_conntrack_translated(answers, count);
}

/* Whether conntrack has <leg> in zone 0, as it is. */
static bool udp_conntrack_is_plain(const struct lb_udp_flow *f, unsigned int leg)
{
	const struct lb_tuple arrives = lb_udp_tuple_of(f, leg, false);

	return lb_conntrack_find(&arrives) == LB_CONNTRACK_OPEN;
}

/*
 * Sets the proof of leg 0, which a peer behind a bridge with br_netfilter needs. Nothing but
 * conntrack would show NAT there, so both legs must have an entry. This is asked once, before the
 * client's gate opens: afterwards the daemon makes entries of its own (udp/keep_tracked.h).
 */
static void udp_conntrack_prove_for_bridges(struct lb_udp_flow *f)
{
	bool plain = udp_conntrack_is_plain(f, LB_LEG_CLIENT) &&
		     udp_conntrack_is_plain(f, LB_LEG_BACKEND);

	plain = plain || (!lb_conntrack_is_used_now() && !lb_conntrack_is_denied());
	f->side[LB_LEG_CLIENT].proof = plain ? LB_UDP_UNTRANSLATED : LB_UDP_UNSHARED;
}

bool lb_udp_conntrack_prove(struct lb_udp_entry *e, unsigned int leg)
{
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_udp_side *client = &f->side[LB_LEG_CLIENT], *backend = &f->side[LB_LEG_BACKEND];
	const struct lb_udp_host *host = e->udp->offload->host;
	struct lb_tuple answers;

	if (client->proof == LB_UDP_UNCHECKED && (lb_udp_host_is_bridged(host, client->key.peer) ||
						  lb_udp_host_is_bridged(host, backend->key.peer)))
		udp_conntrack_prove_for_bridges(f);
	if (client->proof == LB_UDP_UNSHARED &&
	    __atomic_load_n(&f->side[leg].left, __ATOMIC_RELAXED) == LB_UDP_PASS_BRIDGE)
		backend->proof = LB_UDP_TRANSLATED;
	if (backend->proof > LB_UDP_UNSHARED)
		return backend->proof == LB_UDP_UNTRANSLATED;
	if (backend->proof == LB_UDP_UNSHARED &&
	    (leg == LB_LEG_BACKEND || backend->seen || client->datagrams < ASK_AFTER))
		return true;
	answers = lb_udp_tuple_of(f, LB_LEG_BACKEND, false);
	backend->proof = lb_conntrack_find(&answers) == LB_CONNTRACK_TRANSLATED
				 ? LB_UDP_TRANSLATED
				 : LB_UDP_UNTRANSLATED;
	return backend->proof == LB_UDP_UNTRANSLATED;
}
