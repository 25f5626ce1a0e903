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

bool lb_udp_conntrack_is_used(const struct lb_udp_offload *o)
{
	return lb_conntrack_is_used() || lb_loop_now_ms(o->udp->loop) - o->firewall_ms < DOUBT_MS;
}

void lb_udp_conntrack_saw_nat(struct lb_udp_offload *o)
{
	o->nat_until_ms = lb_loop_now_ms(o->udp->loop) + NAT_MS;
}

bool lb_udp_conntrack_may_share(const struct lb_udp_offload *o)
{
	return lb_udp_host_forwards(o->host) || lb_loop_now_ms(o->udp->loop) < o->nat_until_ms;
}

bool lb_udp_conntrack_is_helped(struct lb_udp_offload *o, const struct lb_udp_flow *f)
{
	const struct lb_udp_key *key = &f->side[LB_LEG_CLIENT].key;
	uint32_t listener = (uint32_t)lb_hash_mix(key->own[3]) + ntohs(key->own_port);
	struct lb_udp_help *last = &o->help[listener % LB_ARRAY_SIZE(o->help)];
	bool known = last->listener == listener && last->asked_ms > o->firewall_ms, helped;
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

bool lb_udp_conntrack_prove(struct lb_udp_entry *e, unsigned int leg)
{
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_udp_side *backend = &f->side[LB_LEG_BACKEND];
	struct lb_tuple answers;

	if (backend->proof > LB_UDP_UNSHARED)
		return backend->proof == LB_UDP_UNTRANSLATED;
	if (backend->proof == LB_UDP_UNSHARED && (leg == LB_LEG_BACKEND || backend->seen ||
						  f->side[LB_LEG_CLIENT].datagrams < ASK_AFTER))
		return true;
	answers = lb_udp_tuple_of(f, LB_LEG_BACKEND, false);
	backend->proof = lb_conntrack_find(&answers) == LB_CONNTRACK_TRANSLATED
				 ? LB_UDP_TRANSLATED
				 : LB_UDP_UNTRANSLATED;
	return backend->proof == LB_UDP_UNTRANSLATED;
}
