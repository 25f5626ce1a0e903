/* SPDX-License-Identifier: MIT */
/*
 * See half_close.h. The timeout must never end a pair while its client or backend has bytes to
 * receive.
 */
#include "tcp/sockets/half_close.h"

#include <linux/sockios.h>
#include <linux/tcp.h>
#include <sys/ioctl.h>

#include "tcp/table/repair.h"

#define NS_PER_MS 1000000ull

/*
 * True while only the peer of leg <i> has closed. When both have, only last bytes have to be
 * delivered. In SPLIT (graft.h), the pair is about to move to the flow table.
 */
static bool half_is_closed(const struct lb_pair *p, unsigned int i)
{
	return p->dir[i].shut && !p->dir[i ^ 1].eof && p->carrier != &lb_graft;
}

/* The timeout that applies now; 0: none does. */
static uint64_t half_limit_ms(const struct lb_pair *p, const struct lb_timeouts_config *t)
{
	if (half_is_closed(p, LB_LEG_BACKEND))
		return t->half_closed_ms;
	return half_is_closed(p, LB_LEG_CLIENT) ? t->client_closed_ms : 0;
}

uint64_t lb_half_close_idle_ms(const struct lb_pair *p, const struct lb_timeouts_config *t)
{
	return lb_config_idle_ms(t, p->dir[LB_LEG_CLIENT].shut);
}

/*
 * When the peer of leg <i> acknowledged the last byte sent to it, the FIN included. 0: it has not
 * yet. Answers to keepalive probes count as acknowledgements and move this time, so the caller asks
 * once and stores the result.
 */
static uint64_t half_acknowledged_ns(const struct lb_pair *p, unsigned int i)
{
	uint64_t now = lb_loop_now_ns(p->env->loop), ago;
	int fd = p->leg[i].watch.fd, unacked;
	struct tcp_info info;

	if (ioctl(fd, SIOCOUTQ, &unacked) || unacked)
		return 0;
	/* A unix socket does not tell when its peer has read. */
	if (p->leg[i].is_unix)
		return 1;
	if (lb_graft_socket_info(fd, &info))
		return 0;
	ago = info.tcpi_last_ack_recv * NS_PER_MS;
	return ago < now ? now - ago : 1;
}

/* Since when nothing has been in flight in either direction; 0: something is. */
static uint64_t half_rest_ns(const struct lb_pair *p, uint64_t last_ns)
{
	uint64_t rest_ns = last_ns;

	if (!p->carrier->clean(p))
		return 0;
	for (unsigned int i = 0; i < 2; i++) {
		uint64_t ns = half_acknowledged_ns(p, i);

		if (!ns)
			return 0;
		if (ns > rest_ns)
			rest_ns = ns;
	}
	return rest_ns;
}

uint64_t lb_half_close_due_ms(const struct lb_half_close *h, const struct lb_pair *p,
			      const struct lb_timeouts_config *t)
{
	uint64_t now_ns = lb_loop_now_ns(p->env->loop), since_ns = now_ns;
	uint64_t limit_ms = half_limit_ms(p, t);

	if (!limit_ms)
		return LB_HALF_CLOSE_NEVER;
	if (h->rest_ns && h->last_ns == p->carrier->last_ns(p))
		since_ns = h->rest_ns;
	return since_ns / NS_PER_MS + limit_ms;
}

bool lb_half_close_is_over(struct lb_half_close *h, const struct lb_pair *p,
			   const struct lb_timeouts_config *t)
{
	uint64_t last_ns = p->carrier->last_ns(p), limit_ms = half_limit_ms(p, t);

	if (!limit_ms)
		return false;
	if (!h->rest_ns || h->last_ns != last_ns)
		*h = (struct lb_half_close){half_rest_ns(p, last_ns), last_ns};
	/* The client may have sent bytes since that the backend has yet to take. */
	return h->rest_ns && p->carrier->clean(p) &&
	       lb_loop_now_ns(p->env->loop) / NS_PER_MS >= h->rest_ns / NS_PER_MS + limit_ms;
}
