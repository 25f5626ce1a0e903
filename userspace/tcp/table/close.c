/* SPDX-License-Identifier: MIT */
/*
 * See close.h. The flow becomes what it was before the graft: two connections, each with a
 * socket of ours at its end (TCP_REPAIR). The daemon closes these sockets like any others, and the
 * kernel does the rest: it sends the FINs again if need be, and answers the peers' own.
 *
 * The daemon must never close a flow in which data has moved since it read the positions for these
 * sockets.
 */
#include "tcp/table/close.h"

#include <errno.h>

#include <lb/catch_up.h>

#include "base/clock.h"
#include "host/conntrack.h"
#include "tcp/table/check/keepalive.h"
#include "tcp/table/repair.h"

/*
 * How far the timestamps of the new sockets are ahead of our clock. A peer drops a FIN whose
 * timestamp is older than the last one that it saw (PAWS). The last one came from the clock of the
 * other peer, which may be faster or slower than ours. The value is half of what still counts as
 * newer: enough for twelve days at any rate up to 2000 ticks a second.
 */
#define CLOCK_AHEAD (1u << 30)

static uint32_t close_flags(const struct lb_graft *g, unsigned int leg)
{
	return __atomic_load_n(&g->leg[leg].flags, __ATOMIC_RELAXED);
}

static uint64_t close_data_ns(const struct lb_graft *g, unsigned int leg)
{
	return __atomic_load_n(&g->leg[leg].data_ns, __ATOMIC_RELAXED);
}

/* Whether both peers have acknowledged all data that was sent to them, and can take more. */
static bool close_is_settled(const struct lb_graft *g)
{
	for (unsigned int i = 0; i < 2; i++)
		if (lb_graft_owes_ack(g, i) || lb_graft_is_window_closed(g, i))
			return false;
	return !lb_graft_lags(g);
}

bool lb_graft_is_busy(const struct lb_graft *g)
{
	if (!close_is_settled(g) ||
	    close_flags(g, LB_LEG_CLIENT) & ~close_flags(g, LB_LEG_BACKEND) & LB_GRAFT_FIN)
		return true;
	/* The client sent the last data, so it may be waiting for an answer. */
	return __atomic_load_n(&g->leg[LB_LEG_CLIENT].bytes, __ATOMIC_RELAXED) &&
	       close_data_ns(g, LB_LEG_CLIENT) > close_data_ns(g, LB_LEG_BACKEND);
}

/* How far both streams have got, by leg. */
struct close_position {
	uint32_t seq_end[2], ack_max[2], flags[2];
};

static struct close_position close_look(const struct lb_graft *g)
{
	const uint32_t ends = LB_GRAFT_FIN | LB_GRAFT_FIN_ACKED | LB_GRAFT_RST | LB_GRAFT_GONE;
	struct close_position at;

	for (unsigned int i = 0; i < 2; i++) {
		at.seq_end[i] = __atomic_load_n(&g->leg[i].seq_end, __ATOMIC_ACQUIRE);
		at.ack_max[i] = __atomic_load_n(&g->leg[i].ack_max, __ATOMIC_ACQUIRE);
		at.flags[i] = close_flags(g, i) & ends;
	}
	return at;
}

static bool close_is_same(const struct close_position *a, const struct close_position *b)
{
	for (unsigned int i = 0; i < 2; i++)
		if (a->seq_end[i] != b->seq_end[i] || a->ack_max[i] != b->ack_max[i] ||
		    a->flags[i] != b->flags[i])
			return false;
	return true;
}

/*
 * Creates the socket that takes the other peer's place towards leg <i>'s peer. If leg <i>'s peer
 * already has the other peer's FIN, the socket sends the FIN once more. So our kernel acknowledges
 * the FIN of leg <i>'s peer when that closes, and does not reset it. A reset would cost the peer
 * data that it has received and not yet read. 0 or -errno.
 */
static int close_take_back(const struct lb_graft *g, unsigned int i,
			   const struct close_position *at, struct lb_graft_end *end)
{
	const struct lb_graft_leg *out = &g->leg[i ^ 1];
	uint32_t tsval = out->ts_clock + (uint32_t)lb_clock_ms() + CLOCK_AHEAD;
	uint32_t heard = at->seq_end[i] + !!(at->flags[i] & LB_GRAFT_FIN);
	uint32_t next = at->ack_max[i] - !!(at->flags[i ^ 1] & LB_GRAFT_FIN);
	struct lb_graft_connection c;

	lb_graft_tuple(g, i, &end->tuple);
	lb_graft_connection_of(g, i, &c);
	end->fd = lb_graft_socket_return(&c, next, heard,
					 out->fixed & LB_GRAFT_TIMESTAMPS ? &tsval : NULL);
	return end->fd < 0 ? end->fd : 0;
}

static void close_vanish(struct lb_graft_end ends[2])
{
	for (unsigned int i = 0; i < 2; i++)
		if (ends[i].fd >= 0)
			lb_graft_socket_vanish(ends[i].fd);
}

/* Whether one of our sockets has acknowledged a byte that the other peer will never see. */
static bool close_has_taken(const struct lb_graft_end ends[2])
{
	struct tcp_info info;

	for (unsigned int i = 0; i < 2; i++)
		if (!lb_graft_socket_info(ends[i].fd, &info) && info.tcpi_bytes_received)
			return true;
	return false;
}

/*
 * Lets the program forward the flow's packets again, because data has moved after all. 0 or -errno.
 */
static int close_take_up(struct lb_grafts *grafts, uint32_t entry,
			 const struct lb_graft_end ends[2])
{
	struct lb_graft *g = lb_graft_table_entry(grafts->table, entry);
	int err = 0;

	for (unsigned int i = 0; i < 2 && !err; i++)
		err = lb_graft_table_add(grafts->table, &ends[i].tuple, entry * 2 + i);
	if (!err)
		__atomic_fetch_and(&g->leg[LB_LEG_BACKEND].flags, ~LB_GRAFT_UNHOOKED,
				   __ATOMIC_SEQ_CST);
	return err;
}

void lb_graft_close_ends(const struct lb_graft_end ends[2])
{
	bool used = lb_conntrack_is_used();

	for (unsigned int i = 0; i < 2; i++) {
		/* netfilter may have forgotten the connection. It would then drop the FIN. */
		lb_conntrack_expect(&ends[i].tuple, i == LB_LEG_BACKEND);
		lb_graft_socket_part(ends[i].fd);
		/* An entry of our own must not make conntrack look used. */
		if (!used)
			lb_conntrack_forget(&ends[i].tuple);
	}
}

int lb_graft_close_begin(struct lb_grafts *grafts, uint32_t entry, struct lb_graft_end ends[2])
{
	const struct lb_graft *g = lb_graft_table_entry(grafts->table, entry);
	const struct close_position at = close_look(g);
	struct close_position now;
	int err = close_is_settled(g) ? 0 : -EBUSY;

	ends[0].fd = ends[1].fd = -1;
	/* These sockets get no packets while the program still forwards the flow. */
	for (unsigned int i = 0; i < 2 && !err; i++)
		err = close_take_back(g, i, &at, &ends[i]);
	if (err) {
		close_vanish(ends);
		return err;
	}
	lb_graft_unhook(grafts, entry);
	now = close_look(g);
	if (close_is_same(&at, &now))
		return 0;
	err = close_take_up(grafts, entry, ends);
	if (err || close_has_taken(ends))
		err = 1;
	else
		err = -EAGAIN;
	close_vanish(ends);
	return err;
}
