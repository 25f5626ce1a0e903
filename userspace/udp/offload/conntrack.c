/* SPDX-License-Identifier: MIT */
/*
 * See offload.h. The first datagram of a flow makes its two entries in conntrack, which then sees
 * no more. But the firewall needs them for fragments and ICMP, and masquerading must not give the
 * flow's port to a container. So the visits keep them alive.
 */
#include <string.h>

#include <lb/flow.h>

#include "base/cleanup.h"
#include "udp/client_port.h"
#include "udp/offload/host.h"
#include "udp/offload/offload.h"

/* A datagram that passes netfilter sets an entry's time back to 30 s, so renew it sooner. */
#define RENEW_MS 20000u
/* What Linux gives a stream (nf_conntrack_udp_timeout_stream). */
#define HOLD_S 120u
/* After so many questions without an answer, it pays to ask conntrack. */
#define ASK_AFTER 3u
/* So long after a change of the firewall, lb_conntrack_is_used() may not know of it. */
#define DOUBT_MS 1000u
/* Longer than conntrack keeps a translated flow after its last answer. */
#define NAT_MS 600000u

/* The addresses of datagrams that arrive from <leg>, or of those that are <sent> to its peer. */
static struct lb_tuple offload_conntrack_tuple(const struct lb_udp_flow *f, unsigned int leg,
					       bool sent)
{
	const struct lb_udp_key at_socket = lb_udp_socket_key(f);
	const struct lb_udp_key *key = leg == LB_LEG_BACKEND ? &at_socket : &f->side[leg].key;
	struct lb_tuple t = {
		.ipv6 = !lb_ip_is_mapped(key->peer),
		.sport = sent ? key->own_port : key->peer_port,
		.dport = sent ? key->peer_port : key->own_port,
		.udp = true,
	};
	size_t first = t.ipv6 ? 0 : 3, bytes = (4 - first) * sizeof(*t.saddr);

	memcpy(sent ? t.daddr : t.saddr, key->peer + first, bytes);
	memcpy(sent ? t.saddr : t.daddr, key->own + first, bytes);
	return t;
}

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

void lb_udp_conntrack_check_fresh(struct lb_udp_entry *const *entries, uint32_t count)
{
	struct lb_tuple answers[LB_CONNTRACK_BATCH] = {0};
	uint64_t taken;

	for (uint32_t i = 0; i < count; i++)
		answers[i] =
			offload_conntrack_tuple(lb_udp_flow_of(entries[i]), LB_LEG_BACKEND, false);
	taken = lb_conntrack_translated(answers, count);
	for (uint32_t i = 0; i < count; i++)
		lb_udp_flow_of(entries[i])->side[LB_LEG_BACKEND].proof =
			taken >> i & 1 ? LB_UDP_TRANSLATED : LB_UDP_UNSHARED;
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
	answers = offload_conntrack_tuple(f, LB_LEG_BACKEND, false);
	backend->proof = lb_conntrack_find(&answers) == LB_CONNTRACK_TRANSLATED
				 ? LB_UDP_TRANSLATED
				 : LB_UDP_UNTRANSLATED;
	return backend->proof == LB_UDP_UNTRANSLATED;
}

static void offload_conntrack_on_hold(struct lb_task *t)
{
	struct lb_udp_offload *o = lb_container_of(t, struct lb_udp_offload, hold);

	lb_conntrack_hold_all(o->held, o->held_count, HOLD_S);
	o->held_count = 0;
}

bool lb_udp_conntrack_hold(struct lb_udp_entry *e)
{
	struct lb_udp_offload *o = e->udp->offload;
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	const struct lb_udp_side *backend = &f->side[LB_LEG_BACKEND];
	uint64_t now_ms = lb_loop_now_ms(e->udp->loop);
	/* A new entry lets the client pass, so the present rules must have admitted it. */
	bool make = lb_udp_gate_is_open(e, LB_LEG_CLIENT) &&
		    (backend->seen || backend->proof == LB_UDP_UNTRANSLATED);

	if (now_ms < e->renew_ms || !lb_conntrack_is_used())
		return true;
	if (lb_conntrack_is_crowded())
		return false;
	e->renew_ms = now_ms + RENEW_MS;
	if (o->held_count + 2 > LB_CONNTRACK_BATCH)
		offload_conntrack_on_hold(&o->hold);
	for (unsigned int d = 0; d < 2; d++)
		o->held[o->held_count++] = (struct lb_conntrack_hold){
			.first = offload_conntrack_tuple(f, d, d == LB_LEG_BACKEND),
			.answered = e->answered,
			.make = make,
		};
	if (!o->hold.queued)
		lb_loop_defer(e->udp->loop, &o->hold, offload_conntrack_on_hold);
	return true;
}
