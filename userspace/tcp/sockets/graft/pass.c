/* SPDX-License-Identifier: MIT */
/*
 * Takes a pair from relay to SPLIT (see the drawing in graft.h). If a graft pays and is possible,
 * it watches the pair and waits for the right moment. Until then relay carries the pair, and
 * everything can be undone.
 * Rules G1 and G2 are in graft.c.
 */
#include "tcp/sockets/graft/graft.h"

#include <errno.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/param.h>
#include <sys/socket.h>

#include "backend/source/ports.h"
#include "host/conntrack.h"
#include "host/host.h"
#include "tcp/sockets/graft/eligible.h"
#include "tcp/sockets/graft/window.h"
#include "tcp/sockets/graft/worth.h"
#include "tcp/table/conntrack.h"
#include "tcp/table/entries.h"
#include "tcp/table/repair.h"
#include "tcp/table/route.h"

#define POLL_MIN_MS 1u
#define TRY_MAX_MS  4000u
/*
 * Shortest pause after an attempt that got stuck. An attempt slows the flow down, so relay has to
 * read freely most of the time.
 */
#define STUCK_MIN_MS 800u
#define AWAIT_MIN_MS 100u
/* The peers of a flow that has moved nothing for this long are asked for a packet. */
#define SILENT_NS 1000000ull
/* A busy flow has this time to show its packets without a probe. */
#define BUSY_NS 150000000ull
/* After an answer was lost, only the probe after next gets one (tcp_invalid_ratelimit). */
#define PROBE_NS 260000000ull
#define PROBES   7u
/* More segments than can be on their way from the program to a socket, even with BIG TCP. */
#define UNSEEN_SEGMENTS 512u
/* Counting them takes a system call, so only one of so many events does it. */
#define COUNT_EVENTS 16u
/* Added to our clock, so that the two peers' jitter never looks like time going backwards. */
#define TS_MARGIN_MS 100u

static int watch_add_keys(struct lb_pair *p, const struct lb_tuple tuple[2])
{
	struct lb_graft_table *table = p->env->grafts->table;
	int err = lb_graft_table_add(table, &tuple[0], p->graft.entry * 2);

	if (err)
		return err;
	err = lb_graft_table_add(table, &tuple[1], p->graft.entry * 2 + 1);
	if (err)
		lb_graft_table_remove(table, &tuple[0], p->graft.entry * 2);
	return err;
}

/*
 * Whether each peer can see the other one's window on a graft. The program announces a window in
 * steps of the scale that we told the receiver, rounded down. Where tcp_rmem allows 1 GiB a step is
 * 16 KiB, and the window of a small device would look shut for ever. A window of at least two steps
 * looks open whenever the peer has read what it got. If it may shrink to less later, a pause can
 * cost a long timeout (graft_rescale_window()), which only a graft on request may risk.
 */
static bool watch_windows_show(const struct lb_pair *p, const struct lb_graft_routes *routes)
{
	bool requested = p->acceleration == LB_ACCELERATION_GRAFT || p->graft.demanded;
	const struct lb_graft *g = lb_grafts_entry(p);

	for (unsigned int i = 0; i < 2; i++) {
		uint32_t least = 2u << g->leg[i].wscale_out;

		if (!requested && lb_graft_may_hide_window(&g->leg[i], &g->leg[i ^ 1]))
			return false;
		if (routes->info[i].tcpi_snd_wnd < least &&
		    lb_graft_socket_largest_window(p->leg[i].watch.fd) < least)
			return false;
	}
	return true;
}

/* Reads where the streams begin. Our sockets must have nothing left to send. */
static int watch_read_positions(struct lb_pair *p)
{
	struct lb_graft *g = lb_grafts_entry(p);
	struct lb_graft_position at[2];

	for (unsigned int i = 0; i < 2; i++) {
		int err = lb_graft_socket_position(p->leg[i].watch.fd, p->dir[i ^ 1].bytes, &at[i]);

		if (err)
			return err;
		at[i].in -= (uint32_t)lb_leg_payload(&p->leg[i], 0);
		p->graft.in[i] = at[i].in;
		p->graft.out[i] = at[i].out;
	}
	for (unsigned int i = 0; i < 2; i++) {
		struct lb_graft_leg *leg = &g->leg[i];

		leg->seq_shift = at[i ^ 1].out - at[i].in;
		leg->ack_shift = at[i ^ 1].in - at[i].out;
		leg->ts_clock = at[i ^ 1].ts_clock + TS_MARGIN_MS;
	}
	if (p->leg[LB_LEG_BACKEND].lead_out)
		lb_graft_guard_header(g, at[LB_LEG_BACKEND].out - p->leg[LB_LEG_BACKEND].lead_out,
				      at[LB_LEG_BACKEND].in);
	return 0;
}

/*
 * Packets that the program hands to a peer on this host skip OUTPUT (host/loopback.h). Where the
 * rules cannot be read, NOTRACK still shows: only the other peer has an entry in conntrack.
 */
static bool watch_needs_firewall(struct lb_host *host, const struct lb_graft_routes *routes)
{
	for (unsigned int i = 0; i < 2; i++) {
		const struct lb_tuple *tuple = &routes->tuple[i];

		if (routes->ifindex[i])
			continue;
		if (lb_loopback_needs_output(&host->loopback, ntohs(tuple->sport)) ||
		    lb_loopback_needs_output(&host->loopback, ntohs(tuple->dport)))
			return true;
		if (routes->ifindex[i ^ 1] && lb_conntrack_find(tuple) == LB_CONNTRACK_NONE &&
		    lb_conntrack_find(&routes->tuple[i ^ 1]) != LB_CONNTRACK_NONE)
			return true;
	}
	return lb_conntrack_help(routes->tuple, 2) == LB_CONNTRACK_HELPED;
}

static enum lb_why watch_start(struct lb_pair *p)
{
	struct lb_grafts *grafts = p->env->grafts;
	struct lb_graft_routes routes;
	enum lb_why why = lb_graft_eligible(p, &routes);
	struct lb_graft *g;
	int err;

	if (why == LB_WHY_NONE)
		why = lb_graft_expected_failure(p);
	if (why != LB_WHY_NONE)
		return why;
	if (watch_needs_firewall(lb_graft_table_host(grafts->table), &routes))
		return LB_WHY_FIREWALL;
	err = lb_grafts_get(grafts, &p->graft.entry);
	if (err)
		return err == -EBUSY ? LB_WHY_SUCCESSOR : LB_WHY_MAP_FULL;
	g = lb_grafts_entry(p);
	lb_graft_fill(g, &routes);
	__atomic_store_n(&g->stage, LB_GRAFT_PASS, __ATOMIC_RELEASE);
	if (watch_add_keys(p, routes.tuple)) {
		lb_grafts_put(grafts, p->graft.entry);
		return LB_WHY_MAP_FULL;
	}
	lb_ports_take(p->ports, ntohs(routes.tuple[LB_LEG_BACKEND].dport));
	p->graft.state = LB_PAIR_GRAFT_WATCHED;
	p->graft.arrived = routes.info[LB_LEG_CLIENT].tcpi_segs_in;
	p->graft.admitted = false;
	/*
	 * This is checked after our own keys are in the table: of two grafts that begin at the same
	 * time, at least one sees the other.
	 */
	if (lb_graft_is_chained(grafts->table, &routes))
		return LB_WHY_CHAINED;
	p->graft.since_ns = lb_loop_now_ns(p->env->loop);
	lb_graft_window_begin(p);
	return watch_windows_show(p, &routes) ? LB_WHY_NONE : LB_WHY_WINDOW;
}

void lb_graft_unwatch(struct lb_pair *p)
{
	if (p->graft.state == LB_PAIR_GRAFT_WATCHED)
		lb_grafts_release(p->env->grafts, p->graft.entry, p->ports);
	p->graft.state = LB_PAIR_GRAFT_OFF;
}

static void watch_refuse(struct lb_pair *p, enum lb_why why)
{
	bool watched = p->graft.state == LB_PAIR_GRAFT_WATCHED;

	lb_graft_unwatch(p);
	p->why = why;
	if (watched)
		lb_graft_window_restore(p);
}

void lb_graft_rule_out(struct lb_pair *p, enum lb_why why)
{
	if (p->graft.state == LB_PAIR_GRAFT_OFF || p->graft.state == LB_PAIR_GRAFT_CARRIED)
		return;
	/* Relay may have left bytes unread for the graft. */
	if (p->graft.state == LB_PAIR_GRAFT_WATCHED)
		lb_carrier_again(p);
	watch_refuse(p, why);
}

static bool watch_is_ending(const struct lb_pair *p)
{
	for (unsigned int i = 0; i < 2; i++)
		if (p->leg[i].until_empty || p->dir[i].eof)
			return true;
	return false;
}

static bool watch_has(const struct lb_pair *p, unsigned int i, uint32_t flag)
{
	return __atomic_load_n(&lb_grafts_entry(p)->leg[i].flags, __ATOMIC_RELAXED) & flag;
}

/*
 * Whether the firewall lets the client's packets reach our socket. The program sees them earlier,
 * so a graft would lift a ban.
 */
static bool watch_is_admitted(struct lb_pair *p)
{
	struct tcp_info info;

	if (!p->graft.admitted && !lb_graft_socket_info(p->leg[LB_LEG_CLIENT].watch.fd, &info))
		p->graft.admitted = info.tcpi_segs_in != p->graft.arrived;
	return p->graft.admitted;
}

static void watch_probe(struct lb_pair *p)
{
	p->graft.since_ns = lb_loop_now_ns(p->env->loop);
	p->graft.probes++;
	for (unsigned int i = 0; i < 2; i++) {
		/* This may release data, whose acknowledgement a probe would swallow. */
		lb_graft_socket_acknowledge(p->leg[i].watch.fd);
		if (!watch_has(p, i, LB_GRAFT_PROVEN) ||
		    (i == LB_LEG_CLIENT && !watch_is_admitted(p)))
			(void)lb_graft_socket_probe(p->leg[i].watch.fd);
	}
}

/* Whether many packets have reached our socket on leg <i>, and the program has seen none. */
static bool watch_is_bypassed(struct lb_pair *p, unsigned int i)
{
	struct tcp_info info;

	if (watch_has(p, i, LB_GRAFT_SEEN) || lb_graft_socket_info(p->leg[i].watch.fd, &info))
		return false;
	if (!p->graft.packets[i])
		p->graft.packets[i] = info.tcpi_segs_in;
	return info.tcpi_segs_in - p->graft.packets[i] > UNSEEN_SEGMENTS &&
	       !watch_has(p, i, LB_GRAFT_SEEN);
}

/*
 * True when the program has seen our sockets' packets on both legs (G1). A busy flow shows them by
 * itself, and a silent one gets probes. They are repeated: a probe or its answer may be lost, and a
 * packet whose numbers do not fit may be a late one. When no probe has helped, the pair is refused.
 */
static bool watch_is_proven(struct lb_pair *p)
{
	uint64_t now = lb_loop_now_ns(p->env->loop);
	bool overdue = now - p->graft.since_ns >= (p->graft.probes ? PROBE_NS : BUSY_NS);
	bool silent = !p->read_last || now - p->last_ns >= SILENT_NS;
	bool counts = p->graft.events++ % COUNT_EVENTS == 0;
	bool seen = watch_has(p, 0, LB_GRAFT_PROVEN) && watch_has(p, 1, LB_GRAFT_PROVEN);

	if (seen && watch_is_admitted(p)) {
		lb_graft_note_result(p, LB_WHY_NONE);
		return true;
	}
	if (seen && overdue && p->graft.probes == PROBES) {
		watch_refuse(p, LB_WHY_FIREWALL);
		return false;
	}
	if ((overdue && p->graft.probes == PROBES) ||
	    (counts && (watch_is_bypassed(p, 0) || watch_is_bypassed(p, 1)))) {
		bool altered =
			watch_has(p, 0, LB_GRAFT_ALTERED) || watch_has(p, 1, LB_GRAFT_ALTERED);

		watch_refuse(p, altered ? LB_WHY_ALTERED : LB_WHY_UNSEEN);
		lb_graft_note_result(p, p->why);
		return false;
	}
	if (overdue || (silent && !p->graft.probes))
		watch_probe(p);
	lb_graft_poll_soon(p);
	return false;
}

/* Plans the next attempt, each time later, and lets relay read freely until then. */
static void watch_try_later(struct lb_pair *p)
{
	if (p->poll_ms < STUCK_MIN_MS)
		p->poll_ms = STUCK_MIN_MS;
	p->graft.next_ns = lb_loop_now_ns(p->env->loop) + p->poll_ms * 1000000ull;
	lb_timer_start(p->env->loop, &p->poll, p->poll_ms + 1);
	if (p->poll_ms < TRY_MAX_MS)
		p->poll_ms *= 2;
	lb_graft_window_restore(p);
}

/* Plans the next attempt of a pair that mainly waits for traffic: the older it is, the later. */
static void watch_await_traffic(struct lb_pair *p)
{
	uint64_t now = lb_loop_now_ns(p->env->loop);
	uint64_t ms = MAX((now - p->start_ns) / 4000000, AWAIT_MIN_MS);

	p->why = LB_WHY_WINDOW;
	p->graft.next_ns = now + ms * 1000000;
	lb_timer_start(p->env->loop, &p->poll, ms + 1);
}

/* Whether an attempt may begin now. Refuses the pair when its routes no longer allow a graft. */
static bool watch_is_time(struct lb_pair *p)
{
	enum lb_why why;

	if (lb_loop_now_ns(p->env->loop) < p->graft.next_ns && !lb_graft_window_is_used(p))
		return false;
	why = lb_graft_check_routes(p->env->grafts->table, lb_grafts_entry(p));
	if (why != LB_WHY_NONE)
		watch_refuse(p, why);
	return why == LB_WHY_NONE;
}

/*
 * Whether grafts are known to work between the pair's interfaces, or this pair is the trial
 * (trust.h).
 */
static bool watch_is_trusted(struct lb_pair *p)
{
	enum lb_graft_answer answer;

	if (p->acceleration == LB_ACCELERATION_GRAFT)
		return true;
	answer = lb_graft_trust_ask(p->env->grafts, p->graft.entry, lb_loop_now_ns(p->env->loop));
	if (answer == LB_GRAFT_WAIT)
		lb_graft_poll_soon(p);
	if (answer == LB_GRAFT_STAY)
		watch_refuse(p, LB_WHY_STALLED);
	return answer == LB_GRAFT_GO;
}

/* Measures the pair. True when SPLIT may begin; otherwise works towards that. */
static bool watch_is_moment(struct lb_pair *p, struct lb_graft_flight f[2])
{
	enum lb_graft_moment moment;

	if (lb_graft_flight_measure(p, f)) {
		watch_refuse(p, LB_WHY_NOT_ESTABLISHED);
		return false;
	}
	p->why = LB_WHY_BACKLOG;
	moment = lb_graft_window_prepare(p, f);
	if (moment == LB_GRAFT_STUCK)
		watch_try_later(p);
	if (moment == LB_GRAFT_PROMISED)
		watch_await_traffic(p);
	return moment == LB_GRAFT_NOW;
}

/* True when SPLIT has begun. */
static bool watch_split(struct lb_pair *p)
{
	struct lb_graft_flight f[2];

	if (!watch_is_moment(p, f))
		return false;
	if (!p->graft.placed) {
		if (watch_read_positions(p)) {
			watch_refuse(p, LB_WHY_REFUSED);
			return false;
		}
		lb_graft_conntrack_begin(lb_grafts_entry(p));
		p->graft.placed = true;
		if (!watch_is_moment(p, f))
			return false;
	}
	if (lb_graft_split(p, f))
		return true;
	lb_graft_poll_soon(p);
	return false;
}

/* Goes on towards SPLIT. True when the graft carrier has taken over. */
static bool watch_take_over(struct lb_pair *p)
{
	if (watch_has(p, 0, LB_GRAFT_IRREGULAR) || watch_has(p, 1, LB_GRAFT_IRREGULAR)) {
		watch_refuse(p, LB_WHY_IRREGULAR);
		return false;
	}
	if (!watch_is_proven(p))
		return false;
	if (!p->graft.attempt.period_ns && (!watch_is_time(p) || !watch_is_trusted(p)))
		return false;
	if (!watch_split(p))
		return false;
	lb_graft_trust_begin(p->env->grafts, p->graft.entry, lb_loop_now_ns(p->env->loop));
	if (p->promoted)
		p->promoted(p, &lb_graft);
	p->graft.state = LB_PAIR_GRAFT_CARRIED;
	p->carrier = &lb_graft;
	p->why = LB_WHY_NONE;
	p->poll_ms = POLL_MIN_MS;
	p->graft.since_ns = lb_loop_now_ns(p->env->loop);
	/*
	 * The carrier runs at once, because bytes that came before SPLIT have made their event
	 * already.
	 */
	lb_graft.event(p, 0, 0);
	return true;
}

bool lb_graft_consider(struct lb_pair *p)
{
	enum lb_why why;

	if (p->graft.state == LB_PAIR_GRAFT_OFF || !lb_carrier_has_grafts(p))
		return false;
	if (watch_is_ending(p)) {
		/* Urgent data looks like that too, until relay has read past it. */
		if (p->graft.state == LB_PAIR_GRAFT_OPEN)
			return false;
		/* The pair ends in relay. p->why still tells why it was not grafted. */
		if (p->graft.state == LB_PAIR_GRAFT_WATCHED)
			lb_graft_window_restore(p);
		lb_graft_unwatch(p);
		return false;
	}
	if (p->graft.state == LB_PAIR_GRAFT_WATCHED)
		return watch_take_over(p);
	if (!lb_graft_is_due(p))
		return false;
	p->poll_ms = POLL_MIN_MS;
	why = watch_start(p);
	if (why == LB_WHY_NONE)
		return watch_take_over(p);
	watch_refuse(p, why);
	return false;
}
