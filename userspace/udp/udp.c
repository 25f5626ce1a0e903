/* SPDX-License-Identifier: MIT */
/* Builds and frees what the files of udp/ share. See udp.h. */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "udp/adopt.h"
#include "udp/client_port.h"
#include "udp/evict.h"
#include "udp/internal.h"
#include "udp/keep_tracked.h"
#include "udp/offload/offload.h"
#include "udp/range.h"

static void udp_flush(void *arg)
{
	lb_udp_offload_flush(arg);
}

int lb_udp_new(struct lb_udp **ret, const struct lb_udp_opts *opts)
{
	LB_AUTO(lb_udp_free) struct lb_udp *u = calloc(1, sizeof(*u));
	const struct lb_udp_ports_opts ports = {
		.loop = opts->account->loop,
		.table = opts->table,
		.fds = opts->fds,
		.min = opts->port_min,
		.max = opts->port_max,
		.ready = lb_udp_on_port,
		.is_hidden = lb_udp_client_port_hides,
		.flush = udp_flush,
		.arg = u,
	};
	const struct lb_udp_sender sender = {lb_udp_before_sending, lb_udp_on_unsent, u};
	int err;

	if (!u)
		return -ENOMEM;
	u->opts = *opts;
	u->loop = opts->account->loop;
	lb_list_init(&u->open);
	lb_list_init(&u->free);
	lb_list_init(&u->listeners);
	lb_list_init(&u->closed);
	lb_udp_flows_init(u);
	/* calloc() does not touch the pages of unused entries, so those cost no memory. */
	u->entries = calloc(opts->table.meta->entries, sizeof(*u->entries));
	if (!u->entries)
		return -ENOMEM;
	err = lb_udp_outboxes_new(&u->outboxes, &sender, opts->assistants, opts->assistants_count);
	if (!err)
		err = lb_udp_io_new(&u->io, u->loop, &sender, u->outboxes) ?: lb_udp_ranges_new(u);
	if (!err)
		err = lb_udp_evict_new(u);
	if (!err)
		err = lb_udp_tracked_new(u);
	if (!err)
		err = lb_udp_ports_new(&u->ports, &ports);
	if (!err)
		err = lb_udp_offload_new(u);
	if (err)
		return err;
	/* An adoption keeps datagrams waiting, so its page faults come now. */
	memset(u->entries, 0, opts->table.meta->used * sizeof(*u->entries));
	if (opts->paused)
		lb_udp_pause(u);
	else
		lb_udp_offload_start(u);
	*ret = LB_TAKE_PTR(u);
	return 0;
}

void lb_udp_stop(struct lb_udp *u)
{
	lb_udp_listeners_close(u);
	lb_flow_store_cut(&u->store, LB_FLOWS_ALL, LB_REASON_DRAINED);
	lb_udp_offload_stop(u);
	lb_udp_tracked_flush(u);
	lb_loop_again_cancel(u->loop, &u->flush);
	lb_loop_again_cancel(u->loop, &u->sweep.task);
	lb_timer_stop(u->loop, &u->drain);
	lb_timer_stop(u->loop, &u->caught_up);
	for (uint32_t i = 0; i < u->opts.table.meta->used; i++)
		if (u->entries[i].udp)
			lb_timer_stop(u->loop, &u->entries[i].timer);
}

void lb_udp_free(struct lb_udp **pu)
{
	struct lb_udp *u = LB_TAKE_PTR(*pu);

	if (!u)
		return;
	if (u->ports)
		lb_udp_stop(u);
	lb_udp_listeners_fini(u);
	lb_udp_offload_free(u);
	lb_udp_ranges_free(u);
	lb_udp_evict_free(u);
	lb_udp_tracked_free(u);
	lb_udp_ports_free(&u->ports);
	lb_udp_io_free(&u->io);
	lb_udp_outboxes_free(&u->outboxes);
	free(u->entries);
	free(u);
}
