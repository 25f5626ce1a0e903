// SPDX-License-Identifier: GPL-2.0-only OR MIT
/*
 * tc_nat: begins flows in the kernel (include/lb/nat.h). tc_graft calls these programs at TC
 * ingress, for packets that it does not forward itself:
 *
 *	tc_nat_open	a SYN or SYN-ACK of no flow; calls tc_nat_syn while the daemon lives
 *	tc_nat_answer	everything that comes while a handshake is not complete
 *	tc_nat_icmp	ICMP messages that may be about a SYN to a backend
 *
 * The others:
 *
 *	tc_nat_filter	socket filter of the listeners; calls tc_nat_witness while the daemon lives
 *	tc_nat_remind	no packet: the daemon lets it repeat a client's SYN
 *	tc_nat_sweep	no packet: the daemon lets it free the pairs of flows that are over
 *	tc_nat_ask	no packet: token buckets for the daemon
 *
 * The programs must never
 *  - begin a flow whose SYN has not reached the rule's listener (nat_ticket.bpf.h),
 *  - answer a client before a backend has: the client would believe in a connection that no backend
 *    has accepted,
 *  - take a SYN that a socket of this host knows, or that was left to the listener before,
 *  - leave a pair in stage LB_GRAFT_TAKEN.
 */
#include <linux/bpf.h>
#include <linux/types.h>
#include <stdbool.h>

#include <linux/if_ether.h>
#include <linux/if_packet.h>
#include <linux/in.h>
#include <linux/ip.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/tcp.h>

#include <bpf/bpf_endian.h>
#include <bpf/bpf_helpers.h>

#include <lb/graft.h>

#include "acl.bpf.h"
#include "graft.bpf.h"
#include "graft_icmp.bpf.h"
#include "graft_rewrite.bpf.h"
#include "nat.bpf.h"
#include "nat_ask.bpf.h"
#include "nat_compose.bpf.h"
#include "nat_lease.bpf.h"
#include "nat_listener.bpf.h"
#include "nat_next.bpf.h"
#include "nat_open.bpf.h"
#include "nat_pair.bpf.h"
#include "nat_syn.bpf.h"
#include "nat_ticket.bpf.h"
#include "nat_way.bpf.h"

/* See nat_is_in_doubt(): how long an answer may take, and the time between two trials. */
#define NAT_DOUBT_MS 250
#define NAT_TRIAL_MS 1000

/*
 * One program each: tc_nat_syn and tc_nat_witness. These tables are not pinned, so the kernel
 * empties them when the daemon ends, however it ends. Then no SYN is touched any more.
 */
struct {
	__uint(type, BPF_MAP_TYPE_PROG_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u32);
} lb_nat_syn SEC(".maps");

struct {
	__uint(type, BPF_MAP_TYPE_PROG_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, __u32);
} lb_nat_witness SEC(".maps");

/*
 * Reads the rest of the TCP header. False when headers and lengths contradict each other. Not
 * static, so that registers are free: the verifier of 6.1 forgets the bounds of a length on the
 * stack.
 */
__noinline int nat_read_tcp(struct __sk_buff *skb, struct packet *p)
{
	static const struct lb_graft_leg no_leg;

	return p && graft_read_tcp(skb, p, &no_leg);
}

/* --- what goes to the listener ---------------------------------------------------------------- */

/* nat_leave() for the SYN in <p>. Not static, so that the verifier checks it once. */
__noinline int nat_leave_packet(const struct packet *p, __u32 rule, __u32 why, __u32 backend,
				__u32 pair)
{
	struct nat_syn_id id;

	if (!p)
		return 0;
	nat_id_of(p, &id);
	return nat_leave(&id, rule, why, backend, pair);
}

/*
 * Whether a new SYN has to go to the listener, because nothing shows that backends get forwarded
 * packets: see DOUBT in lb/nat.h.
 */
static __always_inline bool nat_is_in_doubt(struct lb_nat_config *c, __u64 now)
{
	__u32 ms = (__u32)(now / 1000000) | 1, asked = *(volatile __u32 *)&c->asked_ms;

	if (!asked) {
		c->asked_ms = ms;
		return false;
	}
	/* Another CPU may have read the clock after this one. */
	if (asked - ms < NAT_DOUBT_MS)
		ms = asked;
	if (c->proven && ms - asked < NAT_DOUBT_MS)
		return false;
	if (ms - asked < NAT_TRIAL_MS)
		return true;
	c->proven = 0;
	return __sync_val_compare_and_swap(&c->asked_ms, asked, ms) != asked;
}

static __always_inline void nat_note_answer(struct lb_nat_config *c)
{
	if (c->asked_ms)
		c->asked_ms = 0;
	if (!c->proven)
		c->proven = 1;
}

/* Whether a socket of this host, other than a listener, has the addresses of the packet. */
static __always_inline bool nat_is_known(struct __sk_buff *skb, const struct packet *p)
{
	union nat_key key;

	if (p->ipv6) {
		__builtin_memcpy(key.v6.saddr, &p->f.ip6.saddr, 16);
		__builtin_memcpy(key.v6.daddr, &p->f.ip6.daddr, 16);
		key.v6.sport = p->f.th.source;
		key.v6.dport = p->f.th.dest;
	} else {
		key.v4 = (struct lb_graft_v4){p->f.ip4.saddr, p->f.ip4.daddr, p->f.th.source,
					      p->f.th.dest};
	}
	return nat_has_socket(skb, p->ipv6, &key);
}

static __always_inline const __u32 *nat_find_rule(const struct packet *p)
{
	struct lb_nat_listener key = {.port = p->f.th.dest};

	nat_map_address(p, false, key.addr);
	return bpf_map_lookup_elem(&lb_nat_listen, &key);
}

/* Whether the access lists of <rule> allow the client. Not static: the verifier checks it once. */
__noinline int nat_allows(const struct packet *p, __u32 rule)
{
	__be32 addr[4];

	if (!p)
		return 0;
	nat_map_address(p, true, addr);
	return acl_allows(rule, addr);
}

/*
 * Whether the client can have a token. r->client is then the one that needs it. Not static: the
 * verifier checks it once.
 */
__noinline int nat_may_pass(struct nat_scratch *r, __u32 index, __u64 now)
{
	const struct lb_nat_rule *rule = nat_rule_of(index);
	struct lb_nat_client_key key; /* on the stack: 6.1 takes no key from an argument */
	__be32 addr[4];

	if (!r || !rule)
		return 0;
	if (!(rule->flags & LB_NAT_RULE_RATES))
		return 1;
	nat_map_address(&r->p, true, addr);
	nat_client_key_of(rule, addr, &key);
	r->client = key;
	r->rated = true;
	return nat_may_take(rule, &key, now);
}

/* --- sending ---------------------------------------------------------------------------------- */

/* Sends the packet on its way. Its options are changed already. */
static __always_inline int nat_send(struct __sk_buff *skb, struct packet *p,
				    struct lb_graft_leg *leg)
{
	struct tcphdr *th = &p->f.th;
	bool remote = leg->ifindex != 0;

	if (remote && (p->ipv6 ? p->f.ip6.hop_limit : p->f.ip4.ttl) <= 1) {
		graft_count(LB_GRAFT_COUNT_HOP_LIMIT);
		return TC_ACT_SHOT;
	}
	p->diff += graft_sum_diff(th->source, leg->sport) + graft_sum_diff(th->dest, leg->dport);
	th->source = leg->sport;
	th->dest = leg->dport;
	graft_change32(p, &th->seq, bpf_htonl(bpf_ntohl(th->seq) + leg->seq_shift));
	if (th->ack)
		graft_change32(p, &th->ack_seq, bpf_htonl(bpf_ntohl(th->ack_seq) + leg->ack_shift));
	if ((skb->vlan_present && bpf_skb_vlan_pop(skb)) ||
	    graft_write_headers(skb, p, leg, remote)) {
		graft_count(LB_GRAFT_COUNT_FAILED);
		return TC_ACT_SHOT;
	}
	graft_count(LB_GRAFT_COUNT_FORWARDED);
	return graft_send(skb, leg);
}

/* --- a new flow: the SYN ---------------------------------------------------------------------- */

/* Why the listener is to get the SYN in <r>, as a counter; 0: it may become a flow here. */
static __always_inline __u32 nat_check_syn(struct __sk_buff *skb, struct nat_scratch *r,
					   const struct lb_nat_config *c, __u32 index, __u64 now)
{
	const struct lb_nat_rule *rule = nat_rule_of(index);
	struct nat_syn_id id;

	nat_id_of(&r->p, &id);
	if (nat_was_left(&id, now))
		return LB_NAT_COUNT_UP_AGAIN;
	if (!rule || c->closed)
		return LB_NAT_COUNT_UP_CLOSED;
	/* The daemon refuses the client, and says so in its log. */
	if (rule->flags & LB_NAT_RULE_LISTS && !nat_allows(&r->p, index))
		return LB_NAT_COUNT_UP_DENIED;
	if (nat_is_known(skb, &r->p))
		return LB_NAT_COUNT_UP_KNOWN;
	if (r->p.irregular || !nat_read_tcp(skb, &r->p) || r->p.payload || r->p.f.th.rst ||
	    r->p.f.th.fin)
		return LB_NAT_COUNT_UP_OPTIONS;
	if (rule->queued)
		return LB_NAT_COUNT_UP_QUEUED;
	/* The daemon refuses the client, unless it has a token by then. */
	if (!nat_may_pass(r, index, now))
		return LB_NAT_COUNT_UP_RATE;
	return nat_find_way(skb, r);
}

/*
 * Gives the SYN in <r> a ticket, or leaves it to the listener. It goes up the stack either way.
 * True: it is to be treated as a copy instead.
 */
static __always_inline bool nat_on_syn(struct __sk_buff *skb, struct nat_scratch *r,
				       const struct lb_nat_config *c, __u64 now)
{
	const __u32 *found = nat_find_rule(&r->p);
	__u32 rule, why;
	int issued;

	if (!found)
		return false;
	rule = *found;
	why = nat_check_syn(skb, r, c, rule, now);
	if (!why) {
		issued = nat_issue_ticket(skb, r, rule, now);
		if (issued != NAT_COPY_LOST)
			return issued == NAT_IS_COPY;
		why = LB_NAT_COUNT_UP_NO_COPY;
	}
	/* None of these three becomes a new connection that the daemon needs a note about. */
	if (why == LB_NAT_COUNT_UP_AGAIN || why == LB_NAT_COUNT_UP_DENIED ||
	    why == LB_NAT_COUNT_UP_KNOWN)
		nat_count(why);
	else
		nat_leave_packet(&r->p, rule, why, NAT_NO_BACKEND, NAT_NO_PAIR);
	return false;
}

/* --- a new flow: the witness ------------------------------------------------------------------ */

/* What a socket filter returns. */
#define NAT_KEEP (-1)
#define NAT_DROP 0

/* Whether a flow of this path is being opened for the SYN: it is a duplicate that came late. */
static __always_inline bool nat_is_opening(const struct nat_syn_id *id, bool ipv6)
{
	union nat_key key = {.v4 = {id->client[3], id->own[3], id->client_port, id->own_port}};
	const __u32 *index;

	if (ipv6)
		__builtin_memcpy(&key.v6, id, sizeof(key.v6));
	index = nat_find(ipv6, &key);
	return index && nat_is_half(*index >> 1);
}

/*
 * Selects the backend of a SYN that the host has admitted. A client that the host refuses thus
 * takes no turn and no trial. Returns why the listener is to keep the SYN, as a counter, or 0.
 */
static __always_inline __u32 nat_select(struct nat_ticket *ticket, bool ipv6, __u32 *backend)
{
	struct lb_nat_config *c = nat_config_of();
	__u64 now = bpf_ktime_get_ns();
	struct lb_nat_backend *b;
	__u32 why;

	*backend = nat_pick(ticket->rule, ticket->client, NAT_NO_PAIR);
	b = nat_backend_of(*backend);
	if (!b)
		return LB_NAT_COUNT_UP_FULL;
	/* The copy takes the place again. It may get lost, and must hold nothing then. */
	nat_drop_place(b);
	ticket->load = nat_load(b);
	why = nat_find_obstacle(*backend, ipv6, now);
	if (why)
		return why;
	if (nat_is_renewal(*backend, now))
		return LB_NAT_COUNT_UP_LEASE;
	return !c || nat_is_in_doubt(c, now) ? LB_NAT_COUNT_UP_DOUBT : 0;
}

SEC("socket")
int tc_nat_witness(struct __sk_buff *skb)
{
	bool ipv6 = skb->protocol == bpf_htons(ETH_P_IPV6);
	__u32 backend = NAT_NO_BACKEND, why, stamp;
	struct nat_syn_rest rest = {};
	struct nat_syn_id id = {};
	struct nat_ticket *ticket;

	if (skb->tc_index == NAT_COPY)
		return NAT_DROP;
	if (!nat_read_syn(skb, &id, &rest))
		return NAT_KEEP;
	ticket = bpf_map_lookup_elem(&lb_nat_tickets, &id);
	if (!ticket || ticket->ns + NAT_TICKET_NS < bpf_ktime_get_ns())
		return nat_is_opening(&id, ipv6) ? NAT_DROP : NAT_KEEP;
	stamp = *(volatile __u32 *)&ticket->stamp;
	if (stamp != NAT_ASKED)
		return stamp == NAT_CLOSED ? NAT_KEEP : NAT_DROP;
	why = nat_is_unchanged(&ticket->rest, &rest) ? nat_select(ticket, ipv6, &backend)
						     : LB_NAT_COUNT_UP_CHANGED;
	stamp = __sync_val_compare_and_swap(&ticket->stamp, NAT_ASKED, why ? NAT_CLOSED : backend);
	if (stamp != NAT_ASKED)
		return stamp == NAT_CLOSED ? NAT_KEEP : NAT_DROP;
	if (!why)
		return NAT_DROP;
	nat_leave(&id, ticket->rule, why, backend, NAT_NO_PAIR);
	return NAT_KEEP;
}

/*
 * Accepted sockets inherit the filter of their listener, and keep it beyond the daemon's end. So it
 * is small, and holds no table of flows.
 */
SEC("socket")
int tc_nat_filter(struct __sk_buff *skb)
{
	__be32 flags;

	if (!bpf_skb_load_bytes(skb, 3 * sizeof(flags), &flags, sizeof(flags)) &&
	    (flags & (TCP_FLAG_SYN | TCP_FLAG_ACK)) == TCP_FLAG_SYN)
		bpf_tail_call(skb, &lb_nat_witness, 0);
	return NAT_KEEP;
}

/* --- a new flow: the copy --------------------------------------------------------------------- */

/*
 * Counts the flow in <r> at the stamped backend. The witness may have stamped many SYNs before the
 * first of their copies came. So another backend is selected if that one is full by now, or if its
 * load has changed and decides. Returns 0 with r->stamp.backend, or a counter. Not static: the
 * verifier checks it once.
 */
__noinline int nat_take_stamped(struct nat_scratch *r, __u64 now)
{
	const struct lb_nat_config *c = nat_config_of();
	const struct lb_nat_rule *rule;
	struct lb_nat_backend *b;
	bool outdated;
	int why;

	if (!r || !c)
		return LB_NAT_COUNT_UP_FULL;
	rule = nat_rule_of(r->stamp.rule);
	b = nat_backend_of(r->stamp.backend);
	if (!rule || !b)
		return LB_NAT_COUNT_UP_FULL;
	outdated = (rule->method == LB_NAT_BY_LOAD || rule->method == LB_NAT_BY_TWO) &&
		   nat_load(b) > r->stamp.load;
	if (!outdated && nat_take_place(b)) {
		why = nat_is_flooded(c, b) ? LB_NAT_COUNT_UP_FLOOD : 0;
	} else {
		r->stamp.backend = nat_pick(r->stamp.rule, nat_hash_client(&r->p), NAT_NO_PAIR);
		b = nat_backend_of(r->stamp.backend);
		if (!b)
			return LB_NAT_COUNT_UP_FULL;
		why = nat_find_obstacle(r->stamp.backend, r->p.ipv6, now);
	}
	if (why)
		nat_drop_place(b);
	return why;
}

/* The witness has dropped the SYN, but the listener needs it after all. */
static __always_inline int nat_give_back(struct __sk_buff *skb, const struct nat_scratch *r,
					 __u32 why)
{
	nat_leave_packet(&r->p, r->stamp.rule, why, r->stamp.backend, NAT_NO_PAIR);
	/* The firewall has admitted the client. By lo, few of its rules count the SYN again. */
	return skb->ifindex == LB_LOOPBACK ? TC_ACT_UNSPEC
					   : bpf_redirect_neigh(LB_LOOPBACK, NULL, 0, 0);
}

/* Begins the flow of the copy in <r>. Its place at the backend is counted already. */
static __always_inline int nat_begin(struct __sk_buff *skb, struct nat_scratch *r,
				     struct lb_nat_config *c, __u64 now)
{
	struct lb_nat_backend *b = nat_backend_of(r->stamp.backend);
	const struct lb_nat_rule *of = nat_rule_of(r->stamp.rule);
	__u32 pair, why, isn = bpf_ntohl(r->p.f.th.seq);
	struct lb_nat_side *s;
	union nat_key key;
	struct lb_graft *g;

	if (!b || !of)
		return TC_ACT_SHOT;
	why = nat_claim(skb, r, c, b, r->stamp.backend, now, &pair);
	g = why ? NULL : bpf_map_lookup_elem(&lb_grafts, &pair);
	s = why ? NULL : bpf_map_lookup_elem(&lb_nat_sides, &pair);
	if (!g || !s) {
		nat_drop_place(b);
		return nat_give_back(skb, r, why);
	}
	r->o.mss_max = nat_mss(r->p.ipv6, r->aim.mtu < r->way.mtu ? r->aim.mtu : r->way.mtu);
	r->o.clock = nat_clock(c, now) ?: 1;
	nat_change_options(&r->p, &r->o);
	nat_fill(g, r);
	nat_set_numbers(g, c, isn, now);
	if (r->o.ts_at)
		g->leg[0].ts_shift = r->o.clock - r->o.tsval;
	g->accept_ns = now;
	g->rule_hash = of->name_hash;
	g->tries = 1;
	g->counted = LB_GRAFT_BY_PROGRAM;
	nat_fill_side(s, r, r->stamp.rule, r->stamp.backend, now);
	__sync_fetch_and_add(&b->half, 1);
	if (r->rated)
		nat_add_half(&r->client, 1);
	*(volatile __u32 *)&s->live = LB_NAT_PLACE | LB_NAT_HALF | LB_NAT_RECORD;
	nat_set_stage(g, LB_GRAFT_OPENING);
	nat_key_of(&g->leg[1], r->p.ipv6, &key);
	if (r->o.fixed || nat_add(r->p.ipv6, &key, pair * 2, BPF_NOEXIST)) {
		nat_settle(s, LB_NAT_RECORD);
		nat_leave_place(s);
		nat_unhook(&g->leg[0], r->p.ipv6, pair * 2 + 1);
		nat_free_pair(g, pair);
		/* Another CPU works on the same SYN, which the client has sent twice. */
		if (nat_find(r->p.ipv6, &key))
			return TC_ACT_SHOT;
		return nat_give_back(skb, r,
				     r->o.fixed ? LB_NAT_COUNT_UP_OPTIONS : LB_NAT_COUNT_UP_FLOWS);
	}
	__sync_fetch_and_add(&b->begun, 1);
	nat_count(LB_NAT_COUNT_BEGUN);
	if (of->silent_ms < LB_NAT_REPEAT_MS)
		nat_tell(s, pair, LB_NAT_END_OPENING, BPF_RB_NO_WAKEUP);
	return nat_send(skb, &r->p, &g->leg[0]);
}

static __always_inline int nat_on_copy(struct __sk_buff *skb, struct nat_scratch *r,
				       struct lb_nat_config *c, __u64 now)
{
	__u32 why;

	/* The ticket may be that of another daemon, which shares the listeners with this one. */
	if (!nat_take_ticket(r))
		return TC_ACT_UNSPEC;
	if (r->stamp.backend == NAT_ASKED)
		nat_count(LB_NAT_COUNT_NOT_ADMITTED);
	if (r->stamp.backend >= NAT_NO_BACKEND || !nat_read_tcp(skb, &r->p))
		return TC_ACT_SHOT;
	skb->tc_index = 0;
	/* The copy was classified anew, by its MAC address alone. */
	if (skb->pkt_type)
		bpf_skb_change_type(skb, PACKET_HOST);
	if (c->closed)
		why = LB_NAT_COUNT_UP_CLOSED;
	else if (!nat_may_pass(r, r->stamp.rule, now))
		why = LB_NAT_COUNT_UP_RATE;
	else
		why = nat_take_stamped(r, now);
	return why ? nat_give_back(skb, r, why) : nat_begin(skb, r, c, now);
}

/* --- a new flow: the programs at TC ----------------------------------------------------------- */

/* tc_nat_open has read the packet into the scratch. */
SEC("tc")
int tc_nat_syn(struct __sk_buff *skb)
{
	struct nat_scratch *r = nat_scratch_of();
	struct lb_nat_config *c = nat_config_of();
	__u64 now = bpf_ktime_get_ns();

	if (!r || !c)
		return TC_ACT_UNSPEC;
	if (r->p.f.th.ack)
		nat_note_socket_answer(skb, &r->p);
	else if (skb->tc_index == NAT_COPY || (!skb->pkt_type && nat_on_syn(skb, r, c, now)))
		return nat_on_copy(skb, r, c, now);
	return TC_ACT_UNSPEC;
}

/* Frees the pair whose flow has ended, because its client uses the same port again. */
static __always_inline void nat_free_ended(struct packet *p)
{
	struct lb_graft *g = graft_find_pair(p);

	if (!g || p->leg)
		return;
	/* Conntrack's entry belongs to the new connection from now on. */
	if (graft_has_ended(g))
		graft_set_flag(&g->leg[0], LB_GRAFT_GONE);
	nat_free_over(p->pair);
}

SEC("tc")
int tc_nat_open(struct __sk_buff *skb)
{
	struct nat_scratch *r = nat_scratch_new();

	if (!r || graft_read_packet(skb, &r->p) != PARSED_TCP)
		return TC_ACT_UNSPEC;
	if (!r->p.f.th.ack && skb->tc_index != NAT_COPY)
		nat_free_ended(&r->p);
	bpf_tail_call(skb, &lb_nat_syn, 0);
	return TC_ACT_UNSPEC;
}

/* --- the handshake ---------------------------------------------------------------------------- */

/*
 * Ends a flow that is still in <stage>, with a record if a token was missing. False: it is in
 * another stage by now.
 */
static __always_inline bool nat_abandon(struct lb_graft *g, struct lb_nat_side *s,
					const struct packet *p, __u32 stage)
{
	if (__sync_val_compare_and_swap(&g->stage, stage, LB_GRAFT_TAKEN) != stage)
		return false;
	if (!s->refused)
		nat_settle(s, LB_NAT_RECORD);
	nat_leave_place(s);
	nat_record(g, s);
	nat_unhook(&g->leg[1], p->ipv6, p->pair * 2);
	nat_unhook(&g->leg[0], p->ipv6, p->pair * 2 + 1);
	nat_free_pair(g, p->pair);
	return true;
}

/*
 * The client repeats its SYN. If the backend had time enough, the next one gets it. When the last
 * one has not answered either, something may drop packets that are forwarded: the daemon's own may
 * still arrive. True: the SYN is left to the listener.
 */
static __always_inline bool nat_is_silent(struct __sk_buff *skb, struct nat_scratch *r,
					  struct lb_graft *g, struct lb_nat_side *s, __u32 stage,
					  __u64 now)
{
	const struct lb_nat_rule *rule = nat_rule_of(s->rule);
	__u64 patience = rule ? rule->silent_ms * 1000000ull : 0;
	__u32 index = s->rule;
	int moved;

	if (stage != LB_GRAFT_OPENING || !rule || now - s->sent_ns <= patience)
		return false;
	moved = nat_move(skb, r, r->p.pair, now, LB_NAT_SILENT);
	if (moved != NAT_STAYS)
		nat_count(LB_NAT_COUNT_SILENT);
	if (moved == NAT_MOVED)
		return false;
	if (moved == NAT_NEEDS_DAEMON) {
		nat_note_failure(s, LB_NAT_SILENT);
		nat_leave_packet(&r->p, index, LB_NAT_COUNT_UP_RETRY, NAT_NO_BACKEND, r->p.pair);
		return nat_abandon(g, s, &r->p, stage);
	}
	/* One lost SYN is no reason to give up, if the rule's timeout has room for a second one. */
	if ((rule->silent_ms >= LB_NAT_REPEAT_MS && now - g->accept_ns <= 2 * patience) ||
	    !nat_abandon(g, s, &r->p, stage))
		return false;
	nat_leave_packet(&r->p, index, LB_NAT_COUNT_UP_SILENT, NAT_NO_BACKEND, NAT_NO_PAIR);
	return true;
}

/*
 * The client has completed the handshake without a token. Our stack knows no such connection, and
 * resets the backend when that repeats its SYN-ACK. It cannot reset a client of another host:
 * conntrack has seen only the SYN, so a firewall drops the client's packets as invalid.
 */
static __always_inline int nat_reset_client(struct __sk_buff *skb, struct nat_scratch *r,
					    struct lb_graft *g, struct lb_nat_side *s, __u32 stage)
{
	bool remote = g->leg[1].ifindex && r->p.f.th.ack && !r->p.f.th.rst;

	nat_tell_closed(r->p.pair);
	if (remote)
		nat_compose_reset(r, &g->leg[1]);
	if (!nat_abandon(g, s, &r->p, stage))
		return TC_ACT_SHOT;
	return remote ? nat_send_composed(skb, r) : TC_ACT_UNSPEC;
}

static __always_inline int nat_on_client(struct __sk_buff *skb, struct nat_scratch *r,
					 struct lb_graft *g, struct lb_nat_side *s, __u32 stage,
					 __u64 now)
{
	struct tcphdr *th = &r->p.f.th;
	bool again = th->syn && !th->ack && bpf_ntohl(th->seq) == s->isn;

	if (s->refused)
		return nat_reset_client(skb, r, g, s, stage);
	/* The copy for another daemon, which shares the listeners with this one. */
	if (skb->tc_index == NAT_COPY)
		return TC_ACT_UNSPEC;
	/* A reminder that is late: its flow is gone, and the client has begun another one. */
	if (!again && graft_is_marked(skb))
		return TC_ACT_SHOT;
	if (!again) {
		/* The client gives up, or begins anew with the same port. */
		if (th->rst)
			nat_tell_closed(r->p.pair);
		if ((th->rst || th->syn) && nat_abandon(g, s, &r->p, stage))
			nat_count(LB_NAT_COUNT_ABANDONED);
		if (th->syn && !th->ack)
			bpf_tail_call(skb, &lb_nat_programs, LB_NAT_OPEN);
		return TC_ACT_SHOT;
	}
	if (nat_is_silent(skb, r, g, s, stage, now))
		return TC_ACT_UNSPEC;
	r->o.mss_max = s->mss;
	r->o.ts_shift = g->leg[0].ts_shift;
	nat_change_options(&r->p, &r->o);
	return nat_send(skb, &r->p, &g->leg[0]);
}

#define TS_MARGIN_MS 100u

/* The backend has accepted: from now on the flow is a graft. */
static __always_inline void nat_establish(struct lb_graft *g, const struct lb_nat_side *s,
					  const struct nat_scratch *r,
					  const struct lb_nat_config *c, __u64 now)
{
	struct lb_graft_leg *client = &g->leg[0], *backend = &g->leg[1];
	__u32 seq = bpf_ntohl(r->p.f.th.seq), ack = bpf_ntohl(r->p.f.th.ack_seq);
	__u64 jiffies_ns = bpf_ktime_get_coarse_ns();
	bool scales = r->o.has_wscale && s->has_wscale;

	client->wscale_in = client->wscale_out = scales ? s->wscale & 15 : 0;
	backend->wscale_in = backend->wscale_out = scales ? r->o.wscale & 15 : 0;
	if (r->o.ts_at)
		client->fixed = backend->fixed = client->fixed | LB_GRAFT_TIMESTAMPS;
	/* For packets of the daemon's own: a little ahead, so that jitter never looks like time
	 * going backwards. */
	client->ts_clock = (__u32)c->clock_ms + TS_MARGIN_MS;
	backend->ts_clock = r->o.tsval + backend->ts_shift - (__u32)(now / 1000000) + TS_MARGIN_MS;
	client->mtu = backend->mtu = 0;
	backend->connected_us = (__u32)((now - g->accept_ns) / 1000) ?: 1;
	backend->seq_end = client->ack_max = seq + 1;
	client->edge = seq + 1 + bpf_ntohs(s->window);
	backend->edge = ack + bpf_ntohs(r->p.f.th.window);
	backend->packets = 1;
	client->last_ns = client->data_ns = backend->last_ns = backend->data_ns = jiffies_ns;
	g->connect_us = (__u32)((now - s->sent_ns) / 1000) ?: 1;
	nat_set_stage(g, LB_GRAFT_FULL);
	nat_count(LB_NAT_COUNT_ESTABLISHED);
}

/* The client has no try left: it gets the refusal of the last backend. */
static __always_inline int nat_refuse(struct __sk_buff *skb, struct nat_scratch *r,
				      struct lb_graft *g, struct lb_nat_side *s)
{
	graft_set_flag(&g->leg[1], LB_GRAFT_RST);
	g->leg[0].last_ns = g->leg[1].last_ns = bpf_ktime_get_coarse_ns();
	nat_tell_closed(r->p.pair);
	nat_leave_place(s);
	nat_record(g, s);
	nat_set_stage(g, LB_GRAFT_FULL);
	return nat_send(skb, &r->p, &g->leg[1]);
}

/* Turns the packet into the client's SYN to the listener: see RETRIES in lb/nat.h. */
static __always_inline int nat_hand_over(struct __sk_buff *skb, struct nat_scratch *r,
					 struct lb_graft *g, struct lb_nat_side *s)
{
	nat_compose_first(r, g, s);
	/* This fills in the headers of r->p too. */
	if (nat_overwrite(skb, r)) {
		graft_count(LB_GRAFT_COUNT_FAILED);
		return TC_ACT_SHOT;
	}
	nat_leave_packet(&r->p, s->rule, LB_NAT_COUNT_UP_RETRY, NAT_NO_BACKEND, r->p.pair);
	return nat_abandon(g, s, &r->p, LB_GRAFT_OPENING) ? graft_send(skb, &r->leg) : TC_ACT_SHOT;
}

/* The packet says that the flow's backend has failed. <how> is an enum lb_nat_failure. */
static __always_inline int nat_fail_over(struct __sk_buff *skb, struct nat_scratch *r,
					 struct lb_graft *g, struct lb_nat_side *s,
					 struct lb_nat_config *c, __u64 now, __u32 how)
{
	const struct lb_nat_rule *rule;

	nat_count(how == LB_NAT_STALE ? LB_NAT_COUNT_STALE : LB_NAT_COUNT_REFUSED);
	if (nat_move(skb, r, r->p.pair, now, how) == NAT_MOVED) {
		nat_compose_next(r, g, s, nat_clock(c, now));
		return nat_send_composed(skb, r);
	}
	/* The reset ends the old connection, so the SYN gets a real answer when it is repeated. */
	if (how == LB_NAT_STALE) {
		nat_compose_reset(r, &g->leg[0]);
		return nat_send_composed(skb, r);
	}
	nat_note_failure(s, how);
	rule = nat_rule_of(s->rule);
	if (how == LB_NAT_REFUSED && rule && s->failed.count >= rule->tries && !rule->backups)
		return nat_refuse(skb, r, g, s);
	return nat_hand_over(skb, r, g, s);
}

static __always_inline int nat_on_backend(struct __sk_buff *skb, struct nat_scratch *r,
					  struct lb_graft *g, struct lb_nat_side *s,
					  struct lb_nat_config *c, __u32 stage, __u64 now)
{
	struct tcphdr *th = &r->p.f.th;
	bool fits = th->ack && bpf_ntohl(th->ack_seq) == g->leg[1].ack_max;

	if (th->syn && fits) {
		r->o.mss_max = s->mss;
		r->o.ts_shift = g->leg[1].ts_shift;
		r->o.ecr_shift = g->leg[0].ts_shift;
		nat_change_options(&r->p, &r->o);
		if (stage == LB_GRAFT_OPENING)
			nat_establish(g, s, r, c, now);
		return nat_send(skb, &r->p, &g->leg[1]);
	}
	if (stage != LB_GRAFT_OPENING || (th->rst && !fits))
		return TC_ACT_SHOT;
	/* An ACK is the answer of an old connection on this port. If that is in TIME_WAIT, nobody
	 * listens there: our numbers are newer than any that it has seen, so a listener would have
	 * taken the SYN (TCP_TW_SYN in tcp_v4_rcv()). Or the backend has never heard of its end. */
	return nat_fail_over(skb, r, g, s, c, now, th->rst ? LB_NAT_REFUSED : LB_NAT_STALE);
}

SEC("tc")
int tc_nat_answer(struct __sk_buff *skb)
{
	struct nat_scratch *r = nat_scratch_new();
	struct lb_nat_config *c = nat_config_of();
	struct lb_nat_side *s;
	struct lb_graft *g;
	__u32 stage, pair;
	int verdict;
	__u64 now;

	if (!r || !c || graft_read_packet(skb, &r->p) != PARSED_TCP)
		return TC_ACT_UNSPEC;
	g = graft_find_pair(&r->p);
	pair = r->p.pair;
	s = bpf_map_lookup_elem(&lb_nat_sides, &pair);
	if (!g || !s)
		return TC_ACT_UNSPEC;
	stage = *(volatile __u32 *)&g->stage;
	if ((stage != LB_GRAFT_OPENING && stage != LB_GRAFT_FULL) || r->p.irregular ||
	    !nat_read_tcp(skb, &r->p))
		return TC_ACT_SHOT;
	now = bpf_ktime_get_ns();
	if (r->p.leg) {
		nat_note_answer(c);
		return nat_on_backend(skb, r, g, s, c, stage, now);
	}
	verdict = nat_on_client(skb, r, g, s, stage, now);
	if (!graft_is_marked(skb))
		return verdict;
	/* A SYN of tc_nat_remind. It has no route yet, which it needs to stay on this host. */
	bpf_skb_change_type(skb, PACKET_HOST);
	return verdict == TC_ACT_UNSPEC ? bpf_redirect_neigh(LB_LOOPBACK, NULL, 0, 0) : verdict;
}

/*
 * Lets the SYN of the flow in skb->cb[0] arrive once more at its client's interface: see TIMEOUTS
 * in lb/nat.h. The frame is addressed to no host, so the stack drops it if the flow is gone.
 */
SEC("tc")
int tc_nat_remind(struct __sk_buff *skb)
{
	__u32 pair = skb->cb[0];
	const struct lb_nat_side *s = bpf_map_lookup_elem(&lb_nat_sides, &pair);
	const struct lb_graft *g = bpf_map_lookup_elem(&lb_grafts, &pair);
	const struct lb_graft_meta *meta = graft_meta_of();
	struct nat_scratch *r = nat_scratch_new();
	struct ethhdr eth = {.h_dest = {2}};

	if (!r || !s || !g || !meta || *(volatile __u32 *)&g->stage != LB_GRAFT_OPENING)
		return 0;
	nat_compose_first(r, g, s);
	__builtin_memcpy(eth.h_source, meta->mark, ETH_ALEN);
	eth.h_proto = bpf_htons(r->leg.fixed & LB_GRAFT_IPV6 ? ETH_P_IPV6 : ETH_P_IP);
	if (!nat_overwrite(skb, r) && !bpf_skb_store_bytes(skb, 0, &eth, sizeof(eth), 0))
		bpf_clone_redirect(skb, g->leg[1].ifindex ?: LB_LOOPBACK, BPF_F_INGRESS);
	return 0;
}

/* --- backends that cannot be reached ---------------------------------------------------------- */

/*
 * Finds the pair of the flow whose SYN the message is about, and puts the SYN's number into <p>. 0:
 * there is none. Not static, so that the message is not on the stack while nat_move() runs.
 */
__noinline int nat_find_quoted(struct __sk_buff *skb, struct packet *p)
{
	const __u32 *index;

	if (!p)
		return 0;
	if (skb->protocol == bpf_htons(ETH_P_IP)) {
		struct icmp_v4 m;
		struct lb_graft_v4 key;

		if (bpf_skb_load_bytes(skb, ETH_HLEN, &m, sizeof(m)) ||
		    m.icmp.type != ICMP_UNREACHABLE || m.icmp.code == ICMP_FRAG_NEEDED ||
		    m.ip.ihl * 4 != IP_HDR_MIN || m.about.ihl * 4 != IP_HDR_MIN ||
		    m.about.protocol != IPPROTO_TCP)
			return 0;
		key = (struct lb_graft_v4){m.about.daddr, m.about.saddr, m.th.dport, m.th.sport};
		p->f.th.seq = m.th.seq;
		index = bpf_map_lookup_elem(&lb_graft_v4, &key);
		asm volatile(""); /* keeps clang from merging both look-ups */
	} else {
		struct icmp_v6 m;
		struct lb_graft_v6 key;

		if (bpf_skb_load_bytes(skb, ETH_HLEN, &m, sizeof(m)) ||
		    m.ip.nexthdr != ICMP_PROTOCOL_V6 || m.icmp.type != ICMPV6_UNREACHABLE ||
		    m.about.nexthdr != IPPROTO_TCP)
			return 0;
		__builtin_memcpy(key.saddr, &m.about.daddr, 16);
		__builtin_memcpy(key.daddr, &m.about.saddr, 16);
		key.sport = m.th.dport;
		key.dport = m.th.sport;
		p->f.th.seq = m.th.seq;
		index = bpf_map_lookup_elem(&lb_graft_v6, &key);
	}
	if (!index)
		return 0;
	p->pair = *index >> 1;
	p->leg = *index & 1;
	return 1;
}

/* A router or the backend's host says that the SYN cannot arrive: the next backend gets it. */
SEC("tc")
int tc_nat_icmp(struct __sk_buff *skb)
{
	struct nat_scratch *r = nat_scratch_new();
	struct lb_nat_config *c = nat_config_of();
	__u64 now = bpf_ktime_get_ns();
	struct lb_nat_side *s;
	struct lb_graft *g;
	__u32 pair;

	if (!r || !c)
		return TC_ACT_UNSPEC;
	if (!nat_find_quoted(skb, &r->p))
		return TC_ACT_UNSPEC;
	pair = r->p.pair;
	g = bpf_map_lookup_elem(&lb_grafts, &pair);
	s = bpf_map_lookup_elem(&lb_nat_sides, &pair);
	if (!g || !s || !r->p.leg || *(volatile __u32 *)&g->stage != LB_GRAFT_OPENING ||
	    bpf_ntohl(r->p.f.th.seq) != s->isn + g->leg[0].seq_shift)
		return TC_ACT_UNSPEC;
	nat_note_answer(c);
	return nat_fail_over(skb, r, g, s, c, now, LB_NAT_UNREACHABLE);
}

/* --- the sweep -------------------------------------------------------------------------------- */

/* Looks at skb->cb[1] pairs from skb->cb[0] on. Returns how many became free. */
SEC("tc")
int tc_nat_sweep(struct __sk_buff *skb)
{
	struct nat_sweep w = {.now = bpf_ktime_get_ns(), .from = skb->cb[0]};

	bpf_loop(skb->cb[1], nat_sweep_one, &w, 0);
	return (int)w.freed;
}

char _license[] SEC("license") = "Dual MIT/GPL";
