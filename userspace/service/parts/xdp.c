/* SPDX-License-Identifier: MIT */
/* Two parts of the service: forwarding at XDP, and the hook that it shares with admission. */
#include <stdio.h>

#include "kernel/xdp/hook.h"
#include "service/parts/part.h"
#include "udp/table/store.h"
#include "xdp/xdp.h"

static void xdp_explain_no_table(const struct lb_service *s)
{
	char why[64];

	snprintf(why, sizeof(why), "graft is not in service (%s)",
		 lb_why_word(s->graft_report.why));
	lb_xdp_do_without(s->xdp, why);
}

/* Loads or unloads, as the configuration says. Where XDP cannot be used, the log says why. */
static int xdp_part_workers_ready(struct lb_service *s)
{
	if (s->config->graft.hook != LB_GRAFT_HOOK_XDP)
		lb_xdp_unload(s->xdp);
	else if (!s->graft_table)
		xdp_explain_no_table(s);
	else if (!lb_xdp_is_loaded(s->xdp))
		lb_xdp_load(s->xdp, s->graft_table, s->xdp_hook);
	if (s->udp_store && s->udp_store->program)
		lb_xdp_add_udp(s->xdp, s->udp_store->program);
	return 0;
}

static void xdp_part_serve(struct lb_service *s)
{
	lb_xdp_start(s->xdp);
}

static void xdp_part_reloaded(struct lb_service *s)
{
	(void)xdp_part_workers_ready(s);
	lb_xdp_start(s->xdp);
}

static void xdp_part_hand_over(struct lb_service *s)
{
	lb_xdp_leave(s->xdp);
}

static void xdp_part_halt(struct lb_service *s)
{
	lb_xdp_unload(s->xdp);
}

static void xdp_part_close(struct lb_service *s)
{
	lb_xdp_free(&s->xdp);
}

const struct lb_part lb_part_xdp = {
	.workers_ready = xdp_part_workers_ready,
	.serve = xdp_part_serve,
	.reloaded = xdp_part_reloaded,
	.hand_over = xdp_part_hand_over,
	.halt = xdp_part_halt,
	.close = xdp_part_close,
};

/* --- the hook --------------------------------------------------------------------------------- */

static int hook_part_open(struct lb_service *s, struct lb_opening *o)
{
	const struct lb_xdp_hook_opts opts = {
		.instance = s->name,
		.takeover = o->takeover,
		.shares = s->shares && !s->rendezvous,
	};

	return lb_xdp_hook_open(&s->xdp_hook, &opts);
}

static void hook_part_reloaded(struct lb_service *s)
{
	lb_xdp_hook_retry(s->xdp_hook);
}

static void hook_part_reclaim(struct lb_service *s)
{
	lb_xdp_hook_reclaim(s->xdp_hook);
}

static void hook_part_close(struct lb_service *s)
{
	lb_xdp_hook_close(&s->xdp_hook);
}

const struct lb_part lb_part_xdp_hook = {
	.open = hook_part_open,
	.reloaded = hook_part_reloaded,
	.reclaim = hook_part_reclaim,
	.close = hook_part_close,
};
