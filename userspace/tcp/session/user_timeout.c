/* SPDX-License-Identifier: MIT */
/*
 * See user_timeout.h. TCP_USER_TIMEOUT is off while a flow is carried, because it gives up a client
 * that reads slowly. The kernel counts from the first probe of a closed window, whether probes are
 * answered or not. It goes on counting from there when a window that was open only in part is
 * closed again (icsk_probes_tstamp in net/ipv4/tcp_timer.c).
 *
 * So this module counts: while the window is open, the time without anything newly acknowledged;
 * while it is closed, the time without an answer of any kind. The kernel's probes are up to 120 s
 * apart, and a peer that was not asked has not failed to answer. Hence the module sends probes of
 * its own before it gives a peer up.
 *
 * This file must never end a flow whose peer has answered within the timeout.
 */
#include "tcp/session/user_timeout.h"

#include <errno.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <sys/socket.h>

#include "base/cleanup.h"
#include "tcp/session/session.h"
#include "tcp/sockets/keepalive.h"
#include "tcp/table/repair.h"

/* Unanswered probes in a row that show that the peer is gone. Fewer may only be lost packets. */
#define UNANSWERED 3u
/*
 * Time between two probes, at least: a kernel answers two a second
 * (net.ipv4.tcp_invalid_ratelimit).
 */
#define ASK_MIN_MS  500u
#define LOOK_MIN_MS 100u

struct user_timeout_leg {
	uint64_t acked;    /* bytes acknowledged at the last check */
	uint64_t moved_ms; /* when <acked> last changed, or nothing was left to acknowledge */
	bool closed;       /* the peer's window was closed at the last check */
	uint8_t probes;    /* probes sent in a row without an answer */
};

struct lb_user_timeout {
	struct lb_timer timer;
	struct lb_session *session;
	uint64_t ms;       /* user_timeout_ms when the flow began */
	uint64_t bytes[2]; /* bytes moved until the last check, by direction */
	bool settled;      /* the last check found all bytes acknowledged */
	struct user_timeout_leg leg[2];
};

static int user_timeout_fd(const struct lb_user_timeout *t, unsigned int leg)
{
	return t->session->pair.leg[leg].watch.fd;
}

/* Whether no byte was moved since a check that found all bytes acknowledged. */
static bool user_timeout_is_at_rest(struct lb_user_timeout *t)
{
	const struct lb_pair *p = &t->session->pair;
	bool same = t->settled;

	for (unsigned int d = 0; d < 2; d++) {
		uint64_t bytes = p->carrier->bytes(p, d);

		same &= bytes == t->bytes[d];
		t->bytes[d] = bytes;
	}
	return same;
}

/*
 * Whether bytes wait because the peer's window is closed. A window smaller than a segment counts as
 * closed: it may be full though it looks open.
 */
static bool user_timeout_is_closed(const struct tcp_info *info)
{
	return info->tcpi_unacked ? info->tcpi_snd_wnd < info->tcpi_snd_mss
				  : info->tcpi_notsent_bytes > 0;
}

/* Sends probes to a peer whose window is closed. Returns true when the peer is to be given up. */
static bool user_timeout_ask(struct lb_user_timeout *t, unsigned int i, const struct tcp_info *info)
{
	struct user_timeout_leg *leg = &t->leg[i];
	uint64_t silent_ms = info->tcpi_last_ack_recv;

	if (silent_ms < t->ms / 3) {
		leg->probes = 0;
		return false;
	}
	/*
	 * If this module cannot send probes, the number of the kernel's probes decides. The kernel
	 * sends fewer.
	 */
	if (silent_ms >= t->ms && (leg->probes >= UNANSWERED || info->tcpi_probes >= UNANSWERED))
		return true;
	if (!lb_graft_socket_probe(user_timeout_fd(t, i)) &&
	    info->tcpi_state == LB_TCP_ESTABLISHED && leg->probes < UINT8_MAX)
		leg->probes++;
	return false;
}

/* Checks the peer of leg <i>. Returns true when the peer is to be given up. */
static bool user_timeout_look_at(struct lb_user_timeout *t, unsigned int i, uint64_t now_ms)
{
	struct user_timeout_leg *leg = &t->leg[i];
	struct tcp_info info;
	bool owes;

	if (lb_graft_socket_info(user_timeout_fd(t, i), &info))
		return false;
	owes = info.tcpi_unacked || info.tcpi_notsent_bytes;
	t->settled &= !owes;
	leg->closed = user_timeout_is_closed(&info);
	if (!owes || leg->closed || info.tcpi_bytes_acked != leg->acked) {
		leg->acked = info.tcpi_bytes_acked;
		leg->moved_ms = now_ms;
	}
	if (leg->closed)
		return user_timeout_ask(t, i, &info);
	leg->probes = 0;
	/*
	 * A peer that is short of memory drops data within its window, but answers each
	 * retransmission: it is not silent.
	 */
	return now_ms - leg->moved_ms >= t->ms &&
	       info.tcpi_last_ack_recv > info.tcpi_last_data_sent;
}

static uint64_t user_timeout_period_ms(const struct lb_user_timeout *t)
{
	if (t->leg[0].closed || t->leg[1].closed)
		return t->ms / 8 > ASK_MIN_MS ? t->ms / 8 : ASK_MIN_MS;
	return t->ms / 4 > LOOK_MIN_MS ? t->ms / 4 : LOOK_MIN_MS;
}

static void user_timeout_look(struct lb_timer *timer)
{
	struct lb_user_timeout *t = lb_container_of(timer, struct lb_user_timeout, timer);
	struct lb_session *s = t->session;
	uint64_t now_ms = lb_loop_now_ms(s->env->carrier.loop);
	bool rests = user_timeout_is_at_rest(t);

	for (unsigned int i = 0; i < 2 && t->settled; i++)
		t->leg[i].moved_ms = now_ms;
	t->settled = true;
	for (unsigned int i = 0; i < 2 && !rests; i++) {
		if (!user_timeout_look_at(t, i, now_ms))
			continue;
		s->pair.error = ETIMEDOUT;
		lb_session_close(s, lb_carrier_reset_reason(i), false);
		return;
	}
	lb_timer_start(s->env->carrier.loop, timer, user_timeout_period_ms(t));
}

void lb_user_timeout_begin(struct lb_session *s)
{
	uint64_t ms = s->served_by->config->timeouts.user_timeout_ms;
	struct lb_user_timeout *t = ms ? calloc(1, sizeof(*t)) : NULL;
	const int off = 0;

	if (!t)
		return;
	t->session = s;
	t->ms = ms;
	s->user_timeout = t;
	for (unsigned int i = 0; i < 2; i++) {
		t->leg[i].moved_ms = lb_loop_now_ms(s->env->carrier.loop);
		(void)setsockopt(s->pair.leg[i].watch.fd, IPPROTO_TCP, TCP_USER_TIMEOUT, &off,
				 sizeof(off));
	}
	lb_timer_init(&t->timer, user_timeout_look);
	lb_timer_start(s->env->carrier.loop, &t->timer, user_timeout_period_ms(t));
}

void lb_user_timeout_resume(struct lb_session *s)
{
	for (unsigned int i = 0; i < 2; i++)
		lb_keepalive_replace(s->pair.leg[i].watch.fd, &s->served_by->config->timeouts);
	lb_user_timeout_begin(s);
}

void lb_user_timeout_end(struct lb_session *s)
{
	struct lb_user_timeout *t = LB_TAKE_PTR(s->user_timeout);

	if (!t)
		return;
	lb_timer_stop(s->env->carrier.loop, &t->timer);
	free(t);
}
