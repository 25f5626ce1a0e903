/* SPDX-License-Identifier: MIT */
/* Copies of flows as a part of the service. Every node with `cluster.addresses` has them. */
#include "cluster/copies/copies.h"

#include <string.h>

#include "backend/failover/backends.h"
#include "backend/failover/drain.h"
#include "base/log.h"
#include "cluster/copies/inbox.h"
#include "config/shared.h"
#include "service/cluster.h"
#include "service/parts/part.h"
#include "tcp/session/env.h"
#include "udp/table/store.h"

/* Peers return their copies of the other kinds, because these flows were lost without an end. */
static uint8_t copies_part_adopted(const struct lb_service *s)
{
	bool has_udp = s->udp_store && !s->udp_store->is_draft;

	if (lb_service_state(s).role == LB_ROLE_TAKING_OVER)
		return UINT8_MAX;
	return (uint8_t)(s->graft_report.adopted << LB_COPY_TCP | has_udp << LB_COPY_UDP);
}

/* A backend whose drain was done may have flows again. */
static void copies_part_inherited(void *service)
{
	const struct lb_service *s = service;

	lb_drains_resume(lb_backends_drains(s->backends));
}

static int copies_part_cluster_ready(struct lb_service *s)
{
	int err;

	if (!lb_config_shares_addresses(s->config))
		return 0;
	err = lb_copies_open(&s->copies,
			     &(struct lb_copies_opts){
				     .config = s->config,
				     .loop = lb_cluster_loop(s->cluster),
				     .gossip = lb_cluster_gossip(s->cluster),
				     .id = lb_cluster_id(s->cluster),
				     .nodes_min = lb_cluster_nodes_min(&s->config->cluster),
				     .watch = &s->watch,
				     .passing = s->passing,
				     .stores = &s->limits.stores,
				     .takeover = lb_service_state(s).role == LB_ROLE_TAKING_OVER,
				     .adopted = copies_part_adopted(s),
				     .inherited = copies_part_inherited,
				     .arg = s,
			     });
	if (err) {
		lb_err("cluster: copies of flows: %s", strerror(-err));
		return err;
	}
	for (uint32_t i = 0; i < s->workers_count; i++) {
		s->envs[i]->account.copies = lb_copies_sink(s->copies);
		s->envs[i]->account.is_shared = lb_copy_inbox_is_shared;
	}
	return 0;
}

/* A start adopts the UDP flows after this step, and calls lb_copies_serve() at its end. */
static void copies_part_serve(struct lb_service *s)
{
	if (lb_service_is_up(s))
		lb_copies_serve(s->copies);
}

static void copies_part_reloaded(struct lb_service *s)
{
	int err = lb_copies_configure(s->copies, s->config);

	if (err)
		lb_warn("copies keep their heir and addresses: %s", strerror(-err));
}

/* Without a successor, the flows are left to the kernel, and the cluster's thread still runs. */
static void copies_part_hand_over(struct lb_service *s)
{
	if (lb_service_successor(s))
		lb_copies_hand_over(s->copies);
	else
		lb_copies_halt(s->copies);
}

static void copies_part_halt(struct lb_service *s)
{
	lb_copies_halt(s->copies);
}

static void copies_part_finish(struct lb_service *s)
{
	lb_copies_finish(s->copies);
}

static void copies_part_close(struct lb_service *s)
{
	lb_copies_close(&s->copies);
}

const struct lb_part lb_part_copies = {
	.cluster_ready = copies_part_cluster_ready,
	.serve = copies_part_serve,
	.reloaded = copies_part_reloaded,
	.hand_over = copies_part_hand_over,
	.halt = copies_part_halt,
	.finish = copies_part_finish,
	.close = copies_part_close,
};
