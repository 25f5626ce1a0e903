/* SPDX-License-Identifier: MIT */
/*
 * Takes a pair from relay to SPLIT (see the drawing in graft.h). It decides whether a graft is
 * worth it and whether it is possible, watches the pair, and waits until little data is in flight
 * between client and backend. Until then relay carries the pair, and everything can be undone.
 * Rules G1 and G2 are in graft.c.
 */
#include "forward/graft/graft.h"

#include <errno.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/socket.h>

#include "backend/ports.h"
#include "flowtable/entries.h"
#include "flowtable/repair.h"
#include "flowtable/route.h"
#include "forward/graft/eligible.h"
#include "forward/graft/window.h"

#define POLL_MIN_MS 1u
#define TRY_MAX_MS  4000u
/*
 * Shortest pause after an attempt that got stuck. An attempt slows the flow down, so relay has to
 * read freely most of the time.
 */
#define STUCK_MIN_MS 800u
/*
 * Probes are sent again after this time, and once more after twice that. The pair is refused after
 * another four times this time.
 */
#define PROBE_NS 300000000ull
#define PROBES   2u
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
 * looks open whenever the peer has read what it got.
 */
static bool watch_windows_show(const struct lb_graft *g, const struct lb_graft_position at[2])
{
	for (unsigned int i = 0; i < 2; i++)
		if (at[i].window < 2u << g->leg[i].wscale_out)
			return false;
	return true;
}

/* Reads where the streams begin. Both peers are sent a probe, which they answer. */
static int watch_read_positions(struct lb_pair *p, struct lb_graft_position at[2])
{
	struct lb_graft *g = lb_grafts_entry(p);

	for (unsigned int i = 0; i < 2; i++) {
		int err = lb_graft_socket_position(p->leg[i].watch.fd, p->dir[i ^ 1].bytes, &at[i]);

		if (err)
			return err;
		at[i].in += p->leg[i].lead_in;
		p->graft.in[i] = at[i].in;
		p->graft.out[i] = at[i].out;
	}
	for (unsigned int i = 0; i < 2; i++) {
		struct lb_graft_leg *leg = &g->leg[i];

		leg->seq_shift = at[i ^ 1].out - at[i].in;
		leg->ack_shift = at[i ^ 1].in - at[i].out;
		leg->ts_clock = at[i ^ 1].ts_clock + TS_MARGIN_MS;
	}
	return 0;
}

static enum lb_why watch_start(struct lb_pair *p)
{
	struct lb_grafts *grafts = p->env->grafts;
	struct lb_graft_position at[2];
	struct lb_graft_routes ways;
	enum lb_why why = lb_graft_eligible(p, &ways);
	struct lb_graft *g;
	int err;

	if (why != LB_WHY_NONE)
		return why;
	err = lb_grafts_get(grafts, &p->graft.entry);
	if (err)
		return err == -EBUSY ? LB_WHY_SUCCESSOR : LB_WHY_MAP_FULL;
	g = lb_grafts_entry(p);
	lb_graft_fill(g, &ways);
	__atomic_store_n(&g->stage, LB_GRAFT_PASS, __ATOMIC_RELEASE);
	if (watch_add_keys(p, ways.tuple)) {
		lb_grafts_put(grafts, p->graft.entry);
		return LB_WHY_MAP_FULL;
	}
	lb_ports_take(p->ports, ntohs(ways.tuple[LB_LEG_BACKEND].dport));
	p->graft.state = LB_PAIR_GRAFT_WATCHED;
	/*
	 * This is checked after our own keys are in the table: of two grafts that begin at the same
	 * time, at least one sees the other.
	 */
	if (lb_graft_is_chained(grafts->table, &ways))
		return LB_WHY_CHAINED;
	p->graft.since_ns = lb_loop_now_ns(p->env->loop);
	lb_graft_window_init(p);
	if (watch_read_positions(p, at))
		return LB_WHY_REFUSED;
	return watch_windows_show(g, at) ? LB_WHY_NONE : LB_WHY_WINDOW;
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

static bool watch_is_worth_graft(const struct lb_pair *p)
{
	const struct lb_graft_config *config = &p->env->grafts->config;
	uint64_t age = lb_loop_now_ns(p->env->loop) - p->start_ns;

	return p->acceleration == LB_ACCELERATION_GRAFT ||
	       p->dir[0].bytes + p->dir[1].bytes >= config->after_bytes ||
	       age >= config->after_ms * 1000000ull;
}

static bool watch_is_ending(const struct lb_pair *p)
{
	for (unsigned int i = 0; i < 2; i++)
		if (p->leg[i].until_empty || p->dir[i].eof)
			return true;
	return false;
}

static void watch_ask_again(struct lb_pair *p, const uint32_t flags[2], uint32_t wanted)
{
	p->graft.since_ns = lb_loop_now_ns(p->env->loop);
	p->graft.probes++;
	for (unsigned int i = 0; i < 2; i++)
		if (!(flags[i] & wanted))
			(void)lb_graft_socket_probe(p->leg[i].watch.fd);
}

/*
 * True when the program has set the <wanted> flags of both legs. Otherwise the pair waits, and the
 * probes are repeated: a probe or its answer may be lost, the peers may send nothing else, and a
 * packet whose numbers do not fit may be a late one. When no probe has helped, the pair is refused.
 */
static bool watch_have_shown(struct lb_pair *p, uint32_t wanted)
{
	const struct lb_graft *g = lb_grafts_entry(p);
	const uint32_t flags[2] = {__atomic_load_n(&g->leg[0].flags, __ATOMIC_RELAXED),
				   __atomic_load_n(&g->leg[1].flags, __ATOMIC_RELAXED)};
	uint64_t waited = lb_loop_now_ns(p->env->loop) - p->graft.since_ns;

	if (flags[0] & flags[1] & wanted)
		return true;
	if (waited >= PROBE_NS << p->graft.probes && p->graft.probes == PROBES) {
		watch_refuse(p, (flags[0] | flags[1]) & LB_GRAFT_ALTERED ? LB_WHY_ALTERED
									 : LB_WHY_UNSEEN);
		return false;
	}
	if (waited >= PROBE_NS << p->graft.probes)
		watch_ask_again(p, flags, wanted);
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

/* Whether an attempt may begin now. Refuses the pair when its routes no longer allow a graft. */
static bool watch_is_time(struct lb_pair *p)
{
	enum lb_why why;

	if (lb_loop_now_ns(p->env->loop) < p->graft.next_ns)
		return false;
	why = lb_graft_check_routes(p->env->grafts->table, lb_grafts_entry(p));
	if (why != LB_WHY_NONE)
		watch_refuse(p, why);
	return why == LB_WHY_NONE;
}

static bool watch_is_irregular(const struct lb_graft *g)
{
	return (__atomic_load_n(&g->leg[0].flags, __ATOMIC_RELAXED) |
		__atomic_load_n(&g->leg[1].flags, __ATOMIC_RELAXED)) &
	       LB_GRAFT_IRREGULAR;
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

/* Goes on towards SPLIT. True when the graft carrier has taken over. */
static bool watch_take_over(struct lb_pair *p)
{
	if (watch_is_irregular(lb_grafts_entry(p))) {
		watch_refuse(p, LB_WHY_IRREGULAR);
		return false;
	}
	if (!watch_have_shown(p, LB_GRAFT_SEEN))
		return false;
	if (!p->graft.window.shrunk && (!watch_is_time(p) || !watch_is_trusted(p)))
		return false;
	switch (lb_graft_window_shrink(p)) {
	case LB_GRAFT_CLOSE:
		break;
	case LB_GRAFT_STUCK:
		p->why = LB_WHY_BACKLOG;
		watch_try_later(p);
		return false;
	case LB_GRAFT_COMING:
		p->why = LB_WHY_BACKLOG;
		return false;
	}
	/* This is checked only now that little data is in flight. */
	if (!watch_have_shown(p, LB_GRAFT_PROVEN))
		return false;
	if (lb_graft_split(p)) {
		watch_refuse(p, LB_WHY_NOT_ESTABLISHED);
		return false;
	}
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

	if (p->graft.state == LB_PAIR_GRAFT_OFF)
		return false;
	if (watch_is_ending(p)) {
		/* The pair ends in relay. p->why still tells why it was not grafted. */
		if (p->graft.state == LB_PAIR_GRAFT_WATCHED)
			lb_graft_window_restore(p);
		lb_graft_unwatch(p);
		return false;
	}
	if (p->graft.state == LB_PAIR_GRAFT_WATCHED)
		return watch_take_over(p);
	if (!watch_is_worth_graft(p))
		return false;
	p->poll_ms = POLL_MIN_MS;
	why = watch_start(p);
	if (why != LB_WHY_NONE)
		watch_refuse(p, why);
	else
		lb_graft_poll_soon(p);
	return false;
}
