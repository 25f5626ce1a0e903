/* SPDX-License-Identifier: MIT */
/* See note.h. */
#include "tcp/table/note.h"

#include <sched.h>

#include "flow/account/account.h"

static struct lb_graft_note *note_place(struct lb_grafts *grafts, uint32_t entry)
{
	return LB_GRAFT_NOTE(lb_graft_table_sides(grafts->table) + entry);
}

static uint32_t note_use_of(struct lb_grafts *grafts, uint32_t entry)
{
	return (uint32_t)lb_graft_table_entry(grafts->table, entry)->accept_ns;
}

struct lb_graft_note *lb_graft_note_of(struct lb_grafts *grafts, uint32_t entry)
{
	return lb_grafts_owner(grafts, entry)->has_note ? note_place(grafts, entry) : NULL;
}

struct lb_graft_note *lb_graft_note_make(struct lb_grafts *grafts, uint32_t entry)
{
	struct lb_graft_note *note = note_place(grafts, entry);

	if (!lb_grafts_owner(grafts, entry)->has_note)
		*note = (struct lb_graft_note){.use = note_use_of(grafts, entry)};
	lb_grafts_owner(grafts, entry)->has_note = true;
	return note;
}

void lb_graft_note_adopt(struct lb_grafts *grafts, uint32_t entry)
{
	struct lb_graft_note *note = note_place(grafts, entry);

	if (!note->use || note->use != note_use_of(grafts, entry))
		return;
	lb_grafts_owner(grafts, entry)->has_note = true;
	/* The other daemon was killed in between. */
	if (note->lock == LB_NOTE_BY_DAEMON)
		__atomic_store_n(&note->lock, LB_NOTE_OPEN, __ATOMIC_RELEASE);
}

/* --- stale entries ---------------------------------------------------------------------------- */

void lb_graft_stale_begin(struct lb_graft *g, struct lb_graft_note *note, uint64_t now_ns)
{
	uint32_t open = LB_NOTE_OPEN;

	/* A program holds the lock for less than a microsecond, and nothing preempts it. */
	while (!__atomic_compare_exchange_n(&note->lock, &open, LB_NOTE_BY_DAEMON, false,
					    __ATOMIC_ACQUIRE, __ATOMIC_RELAXED)) {
		open = LB_NOTE_OPEN;
		sched_yield();
	}
	for (unsigned int i = 0; i < 2; i++)
		if (lb_graft_may_hide_fin(g, note, i))
			lb_graft_suspect_fin(g, note, i);
		else
			note->heard[i] = (struct lb_graft_heard){};
	__atomic_fetch_or(&g->leg[LB_LEG_CLIENT].flags, LB_GRAFT_LAGS, __ATOMIC_SEQ_CST);
	__atomic_fetch_or(&g->leg[LB_LEG_BACKEND].flags, LB_GRAFT_LAGS | LB_GRAFT_AT_TC,
			  __ATOMIC_SEQ_CST);
	/* The peers may have talked until now. */
	for (unsigned int i = 0; i < 2; i++)
		__atomic_store_n(&g->leg[i].last_ns, now_ns, __ATOMIC_RELAXED);
}

void lb_graft_stale_end(struct lb_graft *g, struct lb_graft_note *note)
{
	for (unsigned int i = 0; i < 2; i++)
		__atomic_store_n(&g->leg[i].edge, g->leg[i].ack_max + LB_GRAFT_STALE_WINDOW,
				 __ATOMIC_RELAXED);
	__atomic_store_n(&note->lock, LB_NOTE_OPEN, __ATOMIC_RELEASE);
}

void lb_graft_miss_backend(const struct lb_graft *g, struct lb_graft_note *note)
{
	if (note && lb_graft_is_stale(g))
		__atomic_fetch_or(&note->heard[LB_LEG_BACKEND].flags, LB_HEARD_ELSEWHERE,
				  __ATOMIC_RELAXED);
}

/* --- the end ---------------------------------------------------------------------------------- */

static bool note_has(const struct lb_graft *g, unsigned int leg, uint32_t flag)
{
	return LB_GRAFT_READ(g->leg[leg].flags) & flag;
}

bool lb_graft_may_hide_fin(const struct lb_graft *g, const struct lb_graft_note *note,
			   unsigned int leg)
{
	return note && note->heard[leg].flags & LB_HEARD_UNSEEN &&
	       note->heard[leg].last == g->leg[leg].seq_end && !note_has(g, leg, LB_GRAFT_FIN);
}

void lb_graft_suspect_fin(const struct lb_graft *g, struct lb_graft_note *note, unsigned int leg)
{
	note->heard[leg] =
		(struct lb_graft_heard){.last = g->leg[leg].seq_end, .flags = LB_HEARD_UNSEEN};
}

static void note_set_fin(struct lb_graft *g, unsigned int leg, uint32_t flags)
{
	g->leg[leg].fin_end = g->leg[leg].seq_end + 1;
	__atomic_fetch_or(&g->leg[leg].flags, flags, __ATOMIC_RELEASE);
}

/*
 * Moves the stream of leg <leg> to <end>, where <ack> is acknowledged. Returns whether that is
 * news.
 */
static bool note_move(struct lb_graft *g, unsigned int leg, uint32_t ack, uint32_t end)
{
	struct lb_graft_leg *sender = &g->leg[leg], *receiver = &g->leg[leg ^ 1];
	int64_t moved = lb_graft_moved(sender, receiver, ack, end);

	if (moved <= 0 || note_has(g, leg, LB_GRAFT_FIN))
		return false;
	sender->seq_end = end;
	sender->bytes += (uint64_t)moved;
	receiver->ack_max = ack;
	return true;
}

/*
 * A peer has reset a flow that is still stale, so the peers will never agree. The packets of the
 * other one, on leg <leg>, tell how far both streams have come.
 */
static void note_believe_survivor(struct lb_graft *g, struct lb_graft_note *note, unsigned int leg)
{
	const struct lb_graft_heard h = note->heard[leg];
	struct lb_graft_heard *gone = &note->heard[leg ^ 1];
	uint32_t acked = h.ack + g->leg[leg].ack_shift, end = h.end;
	bool fin = h.flags & LB_HEARD_FIN && end - h.last <= 1;
	bool gone_fin = gone->flags & LB_HEARD_FIN && acked - gone->last <= 1;
	bool unseen[2];

	if (!(h.flags & LB_HEARD_PACKET))
		return;
	end = fin ? h.last : end;
	acked = gone_fin ? gone->last : acked;
	unseen[leg] =
		note_move(g, leg, end + g->leg[leg].seq_shift, end) && h.flags & LB_HEARD_BARE;
	unseen[leg ^ 1] = note_move(g, leg ^ 1, h.ack, acked);
	if (fin)
		note_set_fin(g, leg, LB_GRAFT_FIN);
	if (gone_fin)
		note_set_fin(g, leg ^ 1, LB_GRAFT_FIN);
	for (unsigned int i = 0; i < 2; i++)
		if (unseen[i])
			lb_graft_suspect_fin(g, note, i);
}

/*
 * A FIN that has passed another node looks like a byte. It shows at the end: the other peer has
 * closed too, and then one of them no longer knows the connection.
 */
static void note_find_hidden_fin(struct lb_graft *g, const struct lb_graft_note *note)
{
	for (unsigned int i = 0; i < 2; i++) {
		if (!lb_graft_may_hide_fin(g, note, i) || !note_has(g, i ^ 1, LB_GRAFT_FIN))
			continue;
		g->leg[i].seq_end--;
		g->leg[i].bytes--;
		note_set_fin(g, i, LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED);
		note_set_fin(g, i ^ 1, LB_GRAFT_FIN_ACKED);
	}
}

static bool note_was_reset(const struct lb_graft *g, const struct lb_graft_note *note)
{
	return note && !g->end_reason &&
	       (note_has(g, 0, LB_GRAFT_RST) || note_has(g, 1, LB_GRAFT_RST));
}

static unsigned int note_survivor(const struct lb_graft *g)
{
	return note_has(g, LB_LEG_CLIENT, LB_GRAFT_RST) ? LB_LEG_BACKEND : LB_LEG_CLIENT;
}

unsigned int lb_graft_unheard_survivor(const struct lb_graft *g, const struct lb_graft_note *note)
{
	if (!note_was_reset(g, note) || !lb_graft_is_stale(g) ||
	    note->heard[note_survivor(g)].flags & LB_HEARD_PACKET)
		return 0;
	return 1u << note_survivor(g);
}

void lb_graft_note_settle(struct lb_graft *g, struct lb_graft_note *note)
{
	if (!note_was_reset(g, note))
		return;
	if (lb_graft_is_stale(g))
		note_believe_survivor(g, note, note_survivor(g));
	note_find_hidden_fin(g, note);
}

/* --- the flow's past -------------------------------------------------------------------------- */

uint64_t lb_graft_id(const struct lb_graft *g, const struct lb_graft_note *note)
{
	struct lb_addr client;

	if (note && note->id)
		return note->id;
	lb_graft_client(g, &client);
	return lb_flow_id(&client, g->accept_ns);
}

static uint64_t note_since(uint64_t ns, uint64_t at_ns)
{
	return at_ns > ns ? at_ns - ns : 0;
}

uint64_t lb_graft_age_ns(const struct lb_graft *g, const struct lb_graft_note *note, uint64_t at_ns)
{
	return note_since(g->accept_ns, at_ns) + (note ? note->earlier_ns : 0);
}

uint64_t lb_graft_idle_ns(const struct lb_graft_note *note, uint64_t data_ns, uint64_t at_ns)
{
	bool before_boot = note && data_ns <= LB_GRAFT_BEFORE_BOOT_NS;

	return note_since(data_ns, at_ns) + (before_boot ? note->silent_s * 1000000000ull : 0);
}

bool lb_graft_answer_us(const struct lb_graft *g, const struct lb_graft_note *note, uint64_t *us)
{
	if (!lb_graft_first_byte(g, us))
		return false;
	*us += note && note->unanswered ? note->earlier_ns / 1000 : 0;
	return true;
}
