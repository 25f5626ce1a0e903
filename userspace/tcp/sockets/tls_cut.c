/* SPDX-License-Identifier: MIT */
/*
 * See tls_cut.h. This code must never let a stream that was cut look complete, nor wait for ever.
 */
#include "tcp/sockets/tls_cut.h"

#include <linux/sockios.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include "tcp/sockets/peer_reset.h"

#define LOOK_MIN_MS 5
#define LOOK_MAX_MS 250
#define ROUNDS      8 /* reads of one leg in one event-loop iteration */

/* Bytes that the peer of <leg> has yet to acknowledge, a FIN included. */
static uint32_t cut_unacked(const struct lb_leg *leg)
{
	int bytes = 0;

	return ioctl(leg->watch.fd, SIOCOUTQ, &bytes) ? 0 : (uint32_t)bytes;
}

/* The error of a lost connection. Its socket tells it only once. */
static int cut_error_of(struct lb_leg *leg)
{
	socklen_t len = sizeof(leg->tls.error);

	if (!leg->tls.error)
		(void)getsockopt(leg->watch.fd, SOL_SOCKET, SO_ERROR, &leg->tls.error, &len);
	return leg->tls.error;
}

/*
 * Whether leg <d> is known to have been reset before the end of its stream. EPIPE: a FIN came
 * first. Over TLS, a close_notify may still be among the unread bytes.
 */
static bool cut_is_broken(struct lb_pair *p, unsigned int d)
{
	if (p->dir[d].eof)
		return false;
	if (p->dir[d].tls.cut)
		return p->error != 0;
	return !p->leg[d].tls.ssl && cut_error_of(&p->leg[d]) != EPIPE;
}

/* Updates tls.unacked of direction <d>. Returns for how long it has not changed. */
static uint64_t cut_measure_stall(struct lb_pair *p, unsigned int d)
{
	uint32_t unacked = cut_unacked(&p->leg[d ^ 1]);
	uint64_t now = lb_loop_now_ns(p->env->loop);

	if (unacked != p->dir[d].tls.unacked)
		p->last_ns = now;
	p->dir[d].tls.unacked = unacked;
	return now - p->last_ns;
}

/* Whether the sink of direction <d> believes that its bytes arrive, and has to be told. */
static bool cut_is_urgent(struct lb_pair *p, unsigned int d, uint64_t stalled_ns)
{
	return lb_peer_reset_only_sends(&p->leg[d ^ 1], stalled_ns) && cut_is_broken(p, d);
}

/* True when the peer has acknowledged all of direction <d>, or when it has failed or stalled. */
static bool cut_is_taken(struct lb_pair *p, unsigned int d)
{
	const struct lb_leg *sink = &p->leg[d ^ 1];
	uint32_t before = p->dir[d].tls.unacked;
	uint64_t stalled_ns = cut_measure_stall(p, d);

	/*
	 * With kTLS an empty queue counts only when it was empty at the last check too: a record
	 * for which TCP had no space is queued a moment later.
	 */
	if (sink->tls.gone || (!p->dir[d].tls.unacked && (!sink->tls.ktls || !before)))
		return true;
	return stalled_ns > LB_PEER_RESET_STALLED_NS || cut_is_urgent(p, d, stalled_ns);
}

bool lb_tls_cut_gives_up(struct lb_pair *p, unsigned int d)
{
	if (!cut_is_urgent(p, d, cut_measure_stall(p, d)))
		return false;
	p->error = cut_error_of(&p->leg[d]);
	p->end(p, lb_carrier_reset_reason(d), false);
	return true;
}

void lb_tls_cut_begin(struct lb_pair *p, unsigned int d, enum lb_reason reason, bool clean)
{
	if (!lb_tls_cut_is_on(p)) {
		p->tls.end_reason = reason;
		p->tls.end_clean = clean;
	}
	p->dir[d].tls.cut = true;
	p->dir[d].tls.unacked = UINT32_MAX;
	p->poll_ms = LOOK_MIN_MS;
}

/*
 * Whether <leg> is a client that has closed its connection normally. A client that has received our
 * close_notify often just closes its socket. close(2) sends a RST when the close_notify is still
 * unread in that socket. A reset by a backend always counts as a reset.
 */
static bool cut_has_just_gone(const struct lb_pair *p, unsigned int leg)
{
	return leg == LB_LEG_CLIENT && p->leg[leg].tls.ssl && p->dir[LB_LEG_BACKEND].shut &&
	       !p->detail;
}

static enum lb_reason cut_reason(const struct lb_pair *p, unsigned int leg)
{
	if (!p->detail)
		return lb_carrier_reset_reason(leg);
	return leg == LB_LEG_CLIENT ? LB_REASON_TLS_FAILED : LB_REASON_BACKEND_TLS_FAILED;
}

void lb_tls_cut_failed(struct lb_pair *p, unsigned int d, bool truncated)
{
	enum lb_reason reason = truncated ? LB_REASON_TLS_TRUNCATED : cut_reason(p, d);

	/*
	 * A peer that has received our close_notify need not send its own, so the flow counts as
	 * done. The other connection is reset all the same: its peer must not take this stream for
	 * complete.
	 */
	if ((truncated && p->dir[d ^ 1].shut) || cut_has_just_gone(p, d)) {
		reason = LB_REASON_DONE;
		p->error = 0;
	}
	lb_tls_cut_begin(p, d, reason, false);
}

void lb_tls_cut_gone(struct lb_pair *p, unsigned int d)
{
	struct lb_leg *leg = &p->leg[d];
	bool good = cut_has_just_gone(p, d) ||
		    (d == LB_LEG_CLIENT && leg->tls.heard.goodbye && !leg->tls.missed);

	p->error = good ? 0 : cut_error_of(leg);
	lb_tls_cut_begin(p, d, good ? LB_REASON_DONE : cut_reason(p, d),
			 good || p->dir[d].tls.truncated);
}

bool lb_tls_cut_discard(struct lb_pair *p, unsigned int i)
{
	struct lb_leg *leg = &p->leg[i];

	for (int round = 0; round < ROUNDS; round++) {
		/* TCP copies nothing for MSG_TRUNC; other protocols need the buffer. */
		ssize_t n = recv(leg->watch.fd, p->env->scratch, LB_SCRATCH_BYTES,
				 MSG_TRUNC | MSG_DONTWAIT);

		if (n > 0 || (n < 0 && errno == EINTR))
			continue;
		leg->tls.gone |= n < 0 && errno != EAGAIN;
		return false;
	}
	return true;
}

/* Ends the pair. The end is no longer clean when a peer has not acknowledged all payload. */
static void cut_end(struct lb_pair *p)
{
	for (unsigned int d = 0; d < 2 && p->tls.end_clean; d++) {
		/* SIOCOUTQ counts an unacknowledged FIN as one byte. The FIN alone is no loss. */
		if (!p->dir[d].tls.cut || p->dir[d].tls.unacked <= 1)
			continue;
		p->tls.end_reason = lb_carrier_reset_reason(d ^ 1);
		p->tls.end_clean = false;
	}
	p->end(p, p->tls.end_reason, p->tls.end_clean);
}

void lb_tls_cut_event(struct lb_pair *p, unsigned int leg, uint32_t events)
{
	if (events & EPOLLERR)
		p->leg[leg].tls.gone = true;
	for (unsigned int d = 0; d < 2; d++) {
		if (!p->dir[d].tls.cut || cut_is_taken(p, d))
			continue;
		if (lb_tls_cut_discard(p, d ^ 1))
			lb_carrier_again(p);
		/*
		 * No event reports that the last byte was acknowledged, so a timer checks for it.
		 */
		lb_timer_start(p->env->loop, &p->poll, p->poll_ms);
		if (p->poll_ms < LOOK_MAX_MS)
			p->poll_ms += p->poll_ms / 4 + 1;
		return;
	}
	cut_end(p);
}
