/* SPDX-License-Identifier: MIT */
/*
 * See peer_reset.h. This code must never let a stream that was cut look complete, nor wait for
 * ever.
 */
#include "tcp/sockets/peer_reset.h"

#include <linux/sockios.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include "tcp/sockets/throttle.h"
#include "tcp/table/repair.h"

#define LOOK_MAX_MS 250u

void lb_peer_reset_begin(struct lb_pair *p, unsigned int i)
{
	struct lb_peer_reset *r = &p->reset;

	p->leg[i].readable = p->leg[i].until_empty = true;
	if (r->on) {
		r->both |= r->leg != i;
		return;
	}
	*r = (struct lb_peer_reset){
		.on = true,
		.leg = (uint8_t)i,
		.since_ns = lb_loop_now_ns(p->env->loop),
	};
}

/* Once all is read, TCP_INQ reports one more byte if a FIN has come (tcp_inq_hint). */
int lb_peer_reset_true_error(const struct lb_leg *leg, int error)
{
	_Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(int))];
	struct msghdr m = {.msg_control = control, .msg_controllen = sizeof(control)};
	const struct cmsghdr *c;
	int left = 1;

	if (error != EPIPE ||
	    setsockopt(leg->watch.fd, IPPROTO_TCP, TCP_INQ, &left, sizeof(left)) ||
	    recvmsg(leg->watch.fd, &m, MSG_PEEK | MSG_DONTWAIT))
		return error;
	c = CMSG_FIRSTHDR(&m);
	if (c && c->cmsg_level == IPPROTO_TCP && c->cmsg_type == TCP_CM_INQ)
		memcpy(&left, CMSG_DATA(c), sizeof(left));
	return left ? EPIPE : ECONNRESET;
}

/* Bytes that the peer of leg <i> has yet to acknowledge. */
static uint32_t reset_unacked(const struct lb_pair *p, unsigned int i)
{
	int bytes = 0;

	return ioctl(p->leg[i].watch.fd, SIOCOUTQ, &bytes) ? 0 : (uint32_t)bytes;
}

/* The error of the failed leg's socket. */
static int reset_error(struct lb_pair *p)
{
	socklen_t len = sizeof(p->error);

	if (!p->error)
		(void)getsockopt(p->leg[p->reset.leg].watch.fd, SOL_SOCKET, SO_ERROR, &p->error,
				 &len);
	return p->error;
}

bool lb_peer_reset_only_sends(const struct lb_leg *leg, uint64_t stalled_ns)
{
	uint64_t stalled_ms = stalled_ns / 1000000;
	struct tcp_info info;

	return stalled_ms > LB_PEER_RESET_SENDING_MS &&
	       !lb_graft_socket_info(leg->watch.fd, &info) && info.tcpi_notsent_bytes &&
	       !info.tcpi_unacked &&
	       info.tcpi_last_data_recv < stalled_ms - LB_PEER_RESET_SENDING_MS;
}

/*
 * True when the other peer has acknowledged everything, or when it has stalled or failed as well.
 */
static bool reset_is_over(struct lb_pair *p, bool delivered)
{
	struct lb_peer_reset *r = &p->reset;
	uint64_t now = lb_loop_now_ns(p->env->loop), acked;
	uint32_t left;

	if (r->both)
		return true;
	left = reset_unacked(p, r->leg ^ 1u);
	if (delivered && !left)
		return true;
	acked = p->carrier->bytes(p, r->leg) - left;
	if (acked != r->acked) {
		r->acked = acked;
		r->since_ns = now;
	}
	return now - r->since_ns > LB_PEER_RESET_STALLED_NS ||
	       (lb_peer_reset_only_sends(&p->leg[r->leg ^ 1], now - r->since_ns) &&
		reset_error(p) != EPIPE);
}

bool lb_peer_reset_ends(struct lb_pair *p, bool delivered)
{
	struct lb_peer_reset *r = &p->reset;
	uint64_t ms;

	if (reset_is_over(p, delivered)) {
		(void)reset_error(p);
		p->end(p, lb_carrier_reset_reason(r->leg), false);
		return true;
	}
	/* No event reports that the last byte was acknowledged, so a timer checks for it. */
	r->look_ms += r->look_ms / 4 + 1;
	if (r->look_ms > LOOK_MAX_MS)
		r->look_ms = LOOK_MAX_MS;
	ms = lb_throttle_wait_ms(p);
	lb_timer_start(p->env->loop, &p->poll, ms && ms < r->look_ms ? ms : r->look_ms);
	return false;
}
