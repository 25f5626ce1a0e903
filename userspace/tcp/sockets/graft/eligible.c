/* SPDX-License-Identifier: MIT */
/*
 * Decides whether two connections can become one. Their packets must mean the same on both sides
 * except for constant differences between the numbers, they must fit on both paths, and they must
 * leave where the program can send them. This file must never change a socket.
 */
#include "tcp/sockets/graft/eligible.h"

#include <netinet/in.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>

#include "backend/source/ports.h"
#include "tcp/sockets/graft/worth.h"
#include "tcp/sockets/segments.h"
#include "tcp/table/repair.h"
#include "tcp/table/route.h"

/*
 * Both legs must agree on these options. The program makes up for a difference in window scaling.
 */
#define OPTIONS_EQUAL (TCPI_OPT_TIMESTAMPS | TCPI_OPT_SACK | TCPI_OPT_ECN)
/* TCPI_OPT_USEC_TS of Linux 6.7: microsecond timestamps, which have another unit. */
#define OPT_USEC_TS 64

static enum lb_why eligible_by_options(const struct tcp_info info[2])
{
	for (unsigned int i = 0; i < 2; i++) {
		if (info[i].tcpi_state != LB_TCP_ESTABLISHED)
			return LB_WHY_NOT_ESTABLISHED;
		if (info[i].tcpi_options & (TCPI_OPT_SYN_DATA | OPT_USEC_TS))
			return LB_WHY_TCP_OPTIONS;
	}
	if ((info[0].tcpi_options ^ info[1].tcpi_options) & OPTIONS_EQUAL)
		return LB_WHY_TCP_OPTIONS;
	return LB_WHY_NONE;
}

static uint8_t eligible_wscale(const struct tcp_info *info, uint8_t scale)
{
	return info->tcpi_options & TCPI_OPT_WSCALE ? scale : 0;
}

/* The value of lb_graft_leg.mtu for leg <i>. A socket that came later does not know it. */
static uint16_t eligible_mtu_for(const struct lb_pair *p, const struct lb_graft_routes *w,
				 unsigned int i)
{
	if (p->returned)
		return p->graft.mtu[i];
	return (uint16_t)MIN(lb_segments_mtu(&w->info[i], w->tuple[i].ipv6), LB_GRAFT_MTU_MAX);
}

static enum lb_why eligible_find_routes(const struct lb_pair *p, struct lb_graft_routes *w)
{
	const struct lb_tuple *tuple = w->tuple;

	if (tuple[0].ipv6 != tuple[1].ipv6)
		return LB_WHY_FAMILY;
	for (unsigned int i = 0; i < 2; i++) {
		struct lb_route route;
		enum lb_why why = lb_graft_find_route(p->env->grafts->table, &tuple[i], &route);

		if (why != LB_WHY_NONE)
			return why;
		/* The answers of a backend on this host would leave towards the client. */
		if (tuple[i].transparent && !route.ifindex)
			return LB_WHY_SOURCE;
		if (route.metrics.needs_socket)
			return LB_WHY_TCP_SETTINGS;
		if (route.joins)
			return LB_WHY_OFFLOAD;
		w->ifindex[i] = route.ifindex;
		w->mtu[i ^ 1] = eligible_mtu_for(p, w, i ^ 1);
		if (p->returned && route.ifindex && route.mtu < w->mtu[i ^ 1])
			return LB_WHY_MSS;
	}
	return LB_WHY_NONE;
}

static enum lb_why eligible_by_handshakes(const struct lb_pair *p, const struct lb_graft_routes *w)
{
	enum lb_why why = eligible_by_options(w->info);

	if (why == LB_WHY_NONE && !p->returned &&
	    !lb_segments_fit(&p->segments, &w->info[LB_LEG_CLIENT], &w->info[LB_LEG_BACKEND],
			     w->tuple[LB_LEG_BACKEND].ipv6))
		return LB_WHY_MSS;
	return why;
}

enum lb_why lb_graft_eligible(const struct lb_pair *p, struct lb_graft_routes *ret)
{
	enum lb_why why;

	for (unsigned int i = 0; i < 2; i++)
		if (lb_graft_socket_info(p->leg[i].watch.fd, &ret->info[i]) ||
		    !lb_tuple_of_socket(p->leg[i].watch.fd, &ret->tuple[i]))
			return LB_WHY_NOT_ESTABLISHED;
	if (!p->ports || (!p->returned &&
			  !lb_ports_may_graft(p->ports, ntohs(ret->tuple[LB_LEG_BACKEND].dport))))
		return LB_WHY_PORT;
	/* Most clients on the internet end here, before the costly questions about the host. */
	if (lb_graft_is_too_far(p, ret->info))
		return eligible_by_handshakes(p, ret) ?: LB_WHY_DISTANCE;
	ret->tuple[LB_LEG_BACKEND].transparent =
		lb_graft_socket_is_transparent(p->leg[LB_LEG_BACKEND].watch.fd);
	if (lb_tcp_sysctls_bar_grafts(&p->env->grafts->sysctls, p->backend_probes_mtu))
		return LB_WHY_TCP_SETTINGS;
	why = eligible_by_handshakes(p, ret);
	/*
	 * TCPI_OPT_ECN is set for classic ECN too, whose two flags mean something else than
	 * AccECN's. Even two connections with AccECN cannot be joined, because each has its own
	 * count.
	 */
	if (why == LB_WHY_NONE && (lb_graft_socket_counts_marks(p->leg[0].watch.fd) ||
				   lb_graft_socket_counts_marks(p->leg[1].watch.fd)))
		why = LB_WHY_TCP_OPTIONS;
	return why != LB_WHY_NONE ? why : eligible_find_routes(p, ret);
}

static bool eligible_is_graft(struct lb_graft_table *table, const struct lb_tuple *tuple)
{
	struct lb_tuple reverse = *tuple;
	uint32_t index;

	memcpy(reverse.saddr, tuple->daddr, sizeof(reverse.saddr));
	memcpy(reverse.daddr, tuple->saddr, sizeof(reverse.daddr));
	reverse.sport = tuple->dport;
	reverse.dport = tuple->sport;
	return !lb_graft_table_find(table, &reverse, &index);
}

bool lb_graft_is_chained(struct lb_graft_table *table, const struct lb_graft_routes *w)
{
	return eligible_is_graft(table, &w->tuple[0]) || eligible_is_graft(table, &w->tuple[1]);
}

void lb_graft_fill(struct lb_graft *g, const struct lb_graft_routes *w)
{
	for (unsigned int i = 0; i < 2; i++) {
		const struct lb_tuple *out = &w->tuple[i ^ 1];
		struct lb_graft_leg *leg = &g->leg[i];

		memcpy(leg->saddr, out->daddr, sizeof(leg->saddr));
		memcpy(leg->daddr, out->saddr, sizeof(leg->daddr));
		leg->sport = out->dport;
		leg->dport = out->sport;
		leg->ifindex = w->ifindex[i ^ 1];
		leg->wscale_in = eligible_wscale(&w->info[i], w->info[i].tcpi_snd_wscale);
		leg->wscale_out = eligible_wscale(&w->info[i ^ 1], w->info[i ^ 1].tcpi_rcv_wscale);
		leg->fixed = 0;
		if (w->tuple[i].ipv6)
			leg->fixed |= LB_GRAFT_IPV6;
		if (w->info[i].tcpi_options & TCPI_OPT_TIMESTAMPS)
			leg->fixed |= LB_GRAFT_TIMESTAMPS;
		if (w->tuple[i].transparent)
			leg->flags |= LB_GRAFT_TRANSPARENT;
		leg->mtu = w->mtu[i] & LB_GRAFT_MTU_MAX;
	}
}
