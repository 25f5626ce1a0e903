/* SPDX-License-Identifier: MIT */
/* Builds and frees what the files of udp/ share. See udp.h. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "kernel/port_range.h"
#include "udp/adopt.h"
#include "udp/client_port.h"
#include "udp/copy/copy.h"
#include "udp/evict.h"
#include "udp/keep_tracked.h"
#include "udp/lane.h"
#include "udp/offload/offload.h"
#include "udp/range.h"
#include "udp/shard.h"

/* With fewer ports or entries than this, one shard does all. It then evicts in the exact order. */
#define ROOM_FOR_SHARDS 1024u

static int udp_make_ports(struct lb_udp *u)
{
	struct lb_udp_ports_opts ports = {
		.loop = u->loop,
		.table = u->opts.table,
		.fds = u->opts.fds,
		.min = u->opts.port_min,
		.max = u->opts.port_max,
		.ready = lb_udp_on_port,
		.is_hidden = lb_udp_client_port_hides,
		.arg = u,
		.history_fd = u->opts.history_fd,
	};

	if (u != u->home)
		return lb_udp_ports_share(&u->ports, u->home->ports, u->loop, u);
	(void)lb_port_range_read(&ports.ephemeral);
	return lb_udp_ports_new(&u->ports, &ports);
}

/* Makes what each shard has of its own. The home must be the first. */
static int udp_fill_shard(struct lb_udp *u)
{
	const struct lb_udp_sender sender = {lb_udp_before_sending, lb_udp_on_unsent, u};

	return lb_udp_io_new(&u->io, &sender) ?: lb_udp_evict_new(u) ?: lb_udp_tracked_new(u)
		?: udp_make_ports(u) ?: lb_udp_offload_new(u);
}

static void udp_free_shard(struct lb_udp *u)
{
	lb_udp_offload_free(u);
	lb_udp_evict_free(u);
	lb_udp_tracked_free(u);
	lb_udp_ports_free(&u->ports);
	lb_udp_io_free(&u->io);
	lb_udp_inbox_fini(u);
	free(u);
}

static void udp_free_common(struct lb_udp_common **pc)
{
	struct lb_udp_common *c = LB_TAKE_PTR(*pc);

	if (!c)
		return;
	for (uint32_t i = 0; c->shards[i]; i++)
		udp_free_shard(c->shards[i]);
	lb_udp_lanes_free(c);
	free(c->answers_weights);
	free(c->forgotten);
	free(c->copied);
	free(c->keepers);
	free(c->entries);
	free(c);
}

static int udp_make_shards(struct lb_udp_common *c, const struct lb_udp_opts *opts, uint32_t count)
{
	for (uint32_t i = 0; i < count; i++) {
		struct lb_udp *u = c->shards[i] = calloc(1, sizeof(*u));

		if (!u)
			return -ENOMEM;
		u->opts = *opts;
		if (i < count - 1)
			u->opts.account = opts->others[i];
		u->common = c;
		u->index = i;
		u->loop = u->opts.account->loop;
		u->entries = c->entries;
		lb_list_init(&u->open);
		lb_udp_inbox_init(u);
	}
	lb_udp_for_each_shard (u, c->shards[0]) {
		u->home = c->shards[count - 1];
		lb_udp_flows_init(u);
	}
	for (uint32_t i = count; i-- > 0;) {
		int err = udp_fill_shard(c->shards[i]);

		if (err)
			return err;
	}
	return count > 1 ? lb_udp_lanes_new(c) : 0;
}

int lb_udp_new(struct lb_udp **ret, const struct lb_udp_opts *opts)
{
	LB_AUTO(udp_free_common) struct lb_udp_common *c = calloc(1, sizeof(*c));
	const struct lb_udp_meta *meta = opts->table.meta;
	bool has_room = meta->entries >= ROOM_FOR_SHARDS &&
			opts->port_max - opts->port_min + 1u >= ROOM_FOR_SHARDS;
	uint32_t count = has_room ? opts->others_count + 1 : 1;
	struct lb_udp *home;
	int err;

	if (!c)
		return -ENOMEM;
	c->writer = (uint32_t)lb_hash_mix(meta->secret ^ lb_clock_ns());
	c->lock = LB_UDP_LOCK_INIT;
	c->ring_lock = LB_UDP_LOCK_INIT;
	c->refusals_lock = LB_UDP_LOCK_INIT;
	lb_list_init(&c->free);
	lb_list_init(&c->listeners);
	lb_list_init(&c->closed);
	/* calloc() does not touch the pages of unused entries, so those cost no memory. */
	c->entries = calloc(meta->entries, sizeof(*c->entries));
	c->keepers = calloc(meta->entries, sizeof(*c->keepers));
	c->answers_weights = calloc(meta->entries, sizeof(*c->answers_weights));
	c->copied = calloc(meta->entries, sizeof(*c->copied));
	c->forgotten = calloc(LB_UDP_FORGOTTEN_SLOTS, sizeof(*c->forgotten));
	if (!c->entries || !c->keepers || !c->answers_weights || !c->copied || !c->forgotten)
		return -ENOMEM;
	err = -pthread_barrier_init(&c->meeting, NULL, count) ?: udp_make_shards(c, opts, count);
	if (err)
		return err;
	home = c->shards[count - 1];
	err = lb_udp_ranges_new(home);
	if (err)
		return err;
	/* An adoption keeps datagrams waiting, so its page faults come now. */
	memset(c->entries, 0, meta->used * sizeof(*c->entries));
	c->others_run = !opts->paused;
	if (opts->paused)
		lb_udp_pause(home);
	else
		lb_udp_offload_start(home);
	(void)LB_TAKE_PTR(c);
	*ret = home;
	return 0;
}

static void udp_leave_loop(struct lb_udp *u)
{
	lb_udp_offload_stop(u);
	lb_udp_tracked_flush(u);
	lb_udp_ports_close_all(u->ports);
	lb_loop_again_cancel(u->loop, &u->flush);
	lb_loop_again_cancel(u->loop, &u->inbox.next_slice);
	lb_loop_again_cancel(u->loop, &u->sweep.task);
	lb_timer_stop(u->loop, &u->drain);
	lb_timer_stop(u->loop, &u->inbox.retry);
}

void lb_udp_stop(struct lb_udp *u)
{
	LB_UDP_BARRIER(u);

	lb_udp_listeners_close(u);
	lb_udp_for_each_shard (s, u)
		lb_flow_store_cut(&s->store, LB_FLOWS_ALL, LB_REASON_DRAINED);
	lb_udp_settle(u);
	lb_udp_for_each_shard (s, u)
		udp_leave_loop(s);
	lb_timer_stop(u->loop, &u->common->caught_up);
	for (uint32_t i = 0; i < u->opts.table.meta->used; i++)
		if (u->entries[i].timer.armed)
			lb_timer_stop(u->entries[i].udp->loop, &u->entries[i].timer);
}

void lb_udp_free(struct lb_udp **pu)
{
	struct lb_udp *u = LB_TAKE_PTR(*pu);
	struct lb_udp_common *c;

	if (!u)
		return;
	c = u->common;
	/* The other shards are stopped, or have never run. Their loops may be gone. */
	c->others_run = false;
	for (uint32_t i = 0; i < u->index; i++)
		udp_free_shard(LB_TAKE_PTR(c->shards[i]));
	c->shards[u->index] = NULL;
	c->shards[0] = u;
	u->index = 0;
	lb_udp_stop(u);
	lb_udp_listeners_fini(u);
	lb_udp_ranges_free(u);
	udp_free_common(&c);
}
