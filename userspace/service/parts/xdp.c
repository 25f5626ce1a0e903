/* SPDX-License-Identifier: MIT */
/* See xdp.h. */
#include "service/parts/xdp.h"

#include <stdio.h>

#include "service/internal.h"
#include "udp/table/store.h"
#include "xdp/xdp.h"

static void xdp_explain_no_table(const struct lb_service *s)
{
	char why[64];

	snprintf(why, sizeof(why), "graft is not in service (%s)",
		 lb_why_word(s->graft_report.why));
	lb_xdp_do_without(s->xdp, why);
}

void lb_service_follow_xdp(struct lb_service *s)
{
	if (s->config->graft.hook != LB_GRAFT_HOOK_XDP)
		lb_xdp_unload(s->xdp);
	else if (!s->graft_table)
		xdp_explain_no_table(s);
	else if (!lb_xdp_is_loaded(s->xdp))
		lb_xdp_load(s->xdp, s->graft_table, s->xdp_hook);
	if (s->udp_store && s->udp_store->program)
		lb_xdp_add_udp(s->xdp, s->udp_store->program);
}
