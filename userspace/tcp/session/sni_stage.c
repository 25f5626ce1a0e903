/* SPDX-License-Identifier: MIT */
/*
 * See sni_stage.h. Decides only which route a flow takes. This file must never take bytes out of
 * the client's socket. Nor may it let a client pass that may not speak TLS, unless the rule's
 * `without_tls` says so.
 *
 * Peeking has a bounded cost, whatever a client sends. An incomplete ClientHello is looked at again
 * only when enough bytes have come to make a difference. Until then SO_RCVLOWAT keeps epoll silent
 * (tcp_data_ready since Linux 4.12). Setting the option also reports bytes that have come meanwhile
 * (tcp_set_rcvlowat since 4.18).
 *
 * SO_RCVLOWAT enlarges the receive buffer for that many bytes, without the lock that SO_RCVBUF puts
 * on the buffer's size. But it leaves the window clamped to that size (net/ipv4/tcp.c, 4.18 to
 * 6.12): sni_stop_waiting() removes this clamp.
 */
#include "tcp/session/sni_stage.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/socket.h>

#include "tcp/sockets/keepalive.h"
#include "tls/client_hello.h"
#include "tls/sni.h"

_Static_assert(LB_CLIENT_HELLO_WIRE_MAX <= LB_SCRATCH_BYTES, "a hello is read in one piece");

/*
 * Most bytes that are peeked at in one socket, in all looks together. A ClientHello that comes in
 * segments of the usual size takes far less.
 */
#define LOOKED_MAX   (16u * 1024u * 1024u)
#define WINDOW_FREE  (1 << 30)
#define RCVLOWAT_OFF 1

static enum lb_step sni_end(struct lb_session *s, enum lb_reason reason, int error,
			    const char *detail)
{
	s->reason = reason;
	s->pair.error = error;
	s->pair.detail = detail;
	return LB_STEP_CLOSE;
}

static enum lb_step sni_refuse(struct lb_session *s, int err)
{
	const char *detail = "malformed ClientHello";

	if (err == -EPROTO)
		detail = "not TLS, but its rule has sni routes";
	else if (err == -EMSGSIZE)
		detail = "ClientHello too long";
	else if (err == -EAGAIN)
		detail = "closed within its ClientHello";
	return sni_end(s, LB_REASON_TLS_FAILED, 0, detail);
}

/* --- waiting for the rest --------------------------------------------------------------------- */

/*
 * Keeps epoll silent until the socket has <bytes> to read. Sets SO_RCVLOWAT only once for each
 * value: where memory or the window is short, setting it makes an event at once although there are
 * too few bytes, and would do so each time (tcp_epollin_ready).
 */
static void sni_wake_at(struct lb_session *s, uint32_t bytes)
{
	int fd = s->pair.leg[LB_LEG_CLIENT].watch.fd, value = (int)bytes;

	if (s->hello_awaited == bytes)
		return;
	s->hello_awaited = bytes;
	(void)setsockopt(fd, SOL_SOCKET, SO_RCVLOWAT, &value, sizeof(value));
}

static void sni_stop_waiting(struct lb_session *s)
{
	const int off = RCVLOWAT_OFF, free_window = WINDOW_FREE;
	int fd = s->pair.leg[LB_LEG_CLIENT].watch.fd;

	lb_timer_stop(s->env->carrier.loop, &s->timer);
	if (!s->hello_awaited)
		return;
	s->hello_awaited = 0;
	(void)setsockopt(fd, SOL_SOCKET, SO_RCVLOWAT, &off, sizeof(off));
	(void)setsockopt(fd, IPPROTO_TCP, TCP_WINDOW_CLAMP, &free_window, sizeof(free_window));
}

/* --- the way on ------------------------------------------------------------------------------- */

/* The client's socket has the options of its listener, which are those of the rule. */
static void sni_set_keepalive(struct lb_session *s)
{
	const struct lb_timeouts_config *shared = &s->rule->config->timeouts;
	const struct lb_timeouts_config *own = &s->served_by->config->timeouts;

	if (!lb_keepalive_is_same(own, shared))
		lb_keepalive_replace(s->pair.leg[LB_LEG_CLIENT].watch.fd, own);
}

/*
 * Continues with <served_by>, or with the rule's own backends if it is NULL. A route that a reload
 * removes stays until it counts no flow any more.
 */
static enum lb_step sni_take(struct lb_session *s, const struct lb_rule *route)
{
	sni_stop_waiting(s);
	/*
	 * epoll is edge-triggered here: the event for the ClientHello was also the event for the
	 * bytes after it.
	 */
	s->pair.leg[LB_LEG_CLIENT].readable = s->pair.leg[LB_LEG_CLIENT].ask_urgent = true;
	if (route) {
		s->served_by = route;
		sni_set_keepalive(s);
		if (route->same_host)
			lb_carrier_bypass(&s->pair);
		lb_account_sni_route(&s->env->account, route, 1);
	}
	return LB_STEP_NEXT;
}

/* Continues with the backends for <hello>, or refuses the client if there are none. */
static enum lb_step sni_route(struct lb_session *s, const struct lb_sni *sni,
			      const struct lb_client_hello *hello)
{
	const struct lb_rule *route = lb_sni_find(sni, hello);

	/* Without memory, the flow's line lacks the name. */
	if (*hello->name && s->env->account.log_line)
		s->sni = strdup(hello->name);
	if (route || s->rule->config->backends_count)
		return sni_take(s, route);
	return sni_end(s, LB_REASON_UNKNOWN_NAME, 0, NULL);
}

/* Continues with a client that has sent no ClientHello, as one without a name. */
static enum lb_step sni_route_nameless(struct lb_session *s, const struct lb_sni *sni)
{
	return sni_route(s, sni, &(struct lb_client_hello){});
}

/* Whether a client passes although lb_client_hello_read() has returned <err>, and no more comes. */
static bool sni_forgives(const struct lb_session *s, int err)
{
	enum lb_without_tls without = s->rule->config->without_tls;

	return without == LB_WITHOUT_TLS_FORWARD_SILENT ||
	       (without == LB_WITHOUT_TLS_FORWARD && (err == -EPROTO || err == -EBADMSG));
}

void lb_sni_leave(struct lb_session *s)
{
	lb_account_sni_route(&s->env->account, s->served_by, -1);
	s->served_by = s->rule;
}

/*
 * Looks for a complete ClientHello in the client's socket. <ended>: the client sends nothing more.
 */
static enum lb_step sni_stage_look(struct lb_session *s, const struct lb_sni *sni, bool ended)
{
	struct lb_leg *leg = &s->pair.leg[LB_LEG_CLIENT];
	uint8_t *data = (uint8_t *)s->env->carrier.scratch;
	struct lb_client_hello hello;
	size_t need = 0;
	ssize_t n;
	int err;

	n = recv(leg->watch.fd, data, LB_CLIENT_HELLO_WIRE_MAX, MSG_PEEK);
	if (n < 0 && errno != EAGAIN && errno != EINTR) {
		s->pair.error = errno;
		return lb_session_client_left(s, LB_REASON_RESET_BY_CLIENT);
	}
	if (!n)
		return sni_forgives(s, -EAGAIN) ? sni_route_nameless(s, sni)
						: lb_session_client_left(s, LB_REASON_TLS_FAILED);
	err = lb_client_hello_read(data, n > 0 ? (size_t)n : 0, &hello, &need);
	if (!err)
		return sni_route(s, sni, &hello);
	s->hello_looked += n > 0 ? (uint32_t)n : 0;
	if (err == -EAGAIN && !ended && s->hello_looked > LOOKED_MAX)
		err = -EMSGSIZE;
	if (err != -EAGAIN || ended)
		return sni_forgives(s, err) ? sni_route_nameless(s, sni) : sni_refuse(s, err);
	if (n > 0)
		sni_wake_at(s, (uint32_t)need);
	return LB_STEP_WAIT;
}

/*
 * Returns the rule's routes. NULL: there are none, or there were none when the client came, which
 * then need not speak TLS. A reload may replace the routes, and frees the old ones only after the
 * current event-loop iteration.
 */
static const struct lb_sni *sni_routes_of(const struct lb_session *s)
{
	return s->routed ? __atomic_load_n(&s->rule->sni, __ATOMIC_ACQUIRE) : NULL;
}

enum lb_step lb_sni_enter(struct lb_session *s)
{
	const struct lb_sni *sni = sni_routes_of(s);

	if (!sni)
		return LB_STEP_NEXT;
	lb_timer_start(s->env->carrier.loop, &s->timer, lb_session_handshake_left_ms(s));
	return sni_stage_look(s, sni, s->pair.leg[LB_LEG_CLIENT].until_empty);
}

enum lb_step lb_sni_event(struct lb_session *s, unsigned int leg, uint32_t events)
{
	const struct lb_sni *sni = sni_routes_of(s);
	enum lb_step step = lb_session_client_waits(s, events);

	(void)leg;
	if (step == LB_STEP_CLOSE)
		return lb_session_client_left(s, s->reason);
	/* A reload has removed the routes while the client was expected to name one. */
	if (!sni)
		return sni_take(s, NULL);
	return sni_stage_look(s, sni, events & EPOLLRDHUP);
}

enum lb_step lb_sni_timeout(struct lb_session *s)
{
	const struct lb_sni *sni = sni_routes_of(s);

	if (sni_forgives(s, -EAGAIN))
		return sni ? sni_route_nameless(s, sni) : sni_take(s, NULL);
	return sni_end(s, LB_REASON_HANDSHAKE_TIMEOUT, 0, NULL);
}
