/* SPDX-License-Identifier: MIT */
/*
 * See route_stage.h. rule/router.h decides, and this file gets it the client's data. Before the
 * handshake it must never take bytes out of the client's socket. Nor may it let a client of `sni`
 * pass that may not speak TLS, unless the rule's `without_tls` says so.
 *
 * Peeking has a bounded cost, whatever a client sends. An incomplete ClientHello is looked at again
 * only when enough bytes have come to make a difference. Until then SO_RCVLOWAT keeps epoll silent
 * (tcp_data_ready since Linux 4.12). Setting the option also reports bytes that have come meanwhile
 * (tcp_set_rcvlowat since 4.18).
 *
 * SO_RCVLOWAT enlarges the receive buffer for that many bytes, without the lock that SO_RCVBUF puts
 * on the buffer's size. But it leaves the window clamped to that size (net/ipv4/tcp.c, 4.18 to
 * 6.12): route_stop_waiting() removes this clamp.
 */
#include "tcp/session/route_stage.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>

#include "config/sni_routes.h"
#include "rule/router.h"
#include "tcp/session/terms.h"
#include "tcp/sockets/keepalive.h"
#include "tcp/sockets/tls_relay.h"
#include "tls/tls.h"

_Static_assert(LB_CLIENT_HELLO_WIRE_MAX <= LB_SCRATCH_BYTES, "a hello is read in one piece");

/*
 * Most bytes that are peeked at in one socket, in all looks together. A ClientHello that comes in
 * segments of the usual size takes far less.
 */
#define LOOKED_MAX        (16u * 1024u * 1024u)
#define WINDOW_FREE       (1 << 30)
#define RCVLOWAT_OFF      1
#define RECORD_HEAD_BYTES 5u

static enum lb_step route_end(struct lb_session *s, enum lb_reason reason, const char *detail)
{
	s->reason = reason;
	s->pair.error = 0;
	s->pair.detail = detail;
	return LB_STEP_CLOSE;
}

static enum lb_step route_refuse(struct lb_session *s, int err)
{
	const char *detail = "malformed ClientHello";

	if (err == -EPROTO)
		detail = "not TLS, but its rule has sni routes";
	else if (err == -EMSGSIZE)
		detail = "ClientHello too long";
	else if (err == -EAGAIN)
		detail = "closed within its ClientHello";
	return route_end(s, LB_REASON_TLS_FAILED, detail);
}

/* --- waiting for the rest --------------------------------------------------------------------- */

/*
 * Keeps epoll silent until the socket has <bytes> to read. Sets SO_RCVLOWAT only once for each
 * value: where memory or the window is short, setting it makes an event at once although there are
 * too few bytes, and would do so each time (tcp_epollin_ready).
 */
static void route_wake_at(struct lb_session *s, uint32_t bytes)
{
	int fd = s->pair.leg[LB_LEG_CLIENT].watch.fd, value = (int)bytes;

	if (s->hello_awaited == bytes)
		return;
	s->hello_awaited = bytes;
	(void)setsockopt(fd, SOL_SOCKET, SO_RCVLOWAT, &value, sizeof(value));
}

static void route_stop_waiting(struct lb_session *s)
{
	const int off = RCVLOWAT_OFF, free_window = WINDOW_FREE;
	int fd = s->pair.leg[LB_LEG_CLIENT].watch.fd;

	lb_timer_stop(s->env->carrier.loop, &s->timer);
	/*
	 * epoll is edge-triggered: the event for the first bytes was also that for those behind. If
	 * a byte that was peeked at is urgent, an event says so before the backend has answered.
	 */
	s->pair.leg[LB_LEG_CLIENT].readable = true;
	s->pair.leg[LB_LEG_CLIENT].ask_urgent |= !s->has_spoken;
	if (!s->hello_awaited)
		return;
	s->hello_awaited = 0;
	(void)setsockopt(fd, SOL_SOCKET, SO_RCVLOWAT, &off, sizeof(off));
	(void)setsockopt(fd, IPPROTO_TCP, TCP_WINDOW_CLAMP, &free_window, sizeof(free_window));
}

/* --- the way on ------------------------------------------------------------------------------- */

/* The client's socket has the options of its listener, which are those of the rule. */
static void route_set_keepalive(struct lb_session *s)
{
	const struct lb_timeouts_config *shared = &s->rule->config->timeouts;
	const struct lb_timeouts_config *own = &s->served_by->config->timeouts;

	if (!lb_keepalive_is_same(own, shared))
		lb_keepalive_replace(s->pair.leg[LB_LEG_CLIENT].watch.fd, own);
}

/* Acts on the last answer of the router. A removed route stays until it counts no flow any more. */
static enum lb_step route_take(struct lb_session *s, enum lb_routing routing,
			       const struct lb_route_choice *route)
{
	if (routing == LB_ROUTING_NONE)
		return route_end(s, LB_REASON_UNKNOWN_NAME, NULL);
	s->served_by = route->rule;
	lb_account_sni_route(&s->env->account, s->served_by, 1);
	if (routing == LB_ROUTING_REFUSED)
		return route_end(s, LB_REASON_ACL_DENIED, NULL);
	route_set_keepalive(s);
	lb_terms_take(s, route->tls, route->backend_tls);
	return LB_STEP_NEXT;
}

/* The rule has no routes any more, so the client is treated like a new one. */
static enum lb_step route_take_rule(struct lb_session *s, const struct lb_router *router)
{
	route_stop_waiting(s);
	s->routed = false;
	lb_terms_take_rule(s, router);
	return LB_STEP_NEXT;
}

void lb_route_exit(struct lb_session *s)
{
	lb_account_sni_route(&s->env->account, s->served_by, -1);
	s->served_by = s->rule;
}

/* --- before the handshake --------------------------------------------------------------------- */

/* What a client has sent so far. */
struct look {
	struct lb_preread pre;
	struct lb_client_hello hello;
	uint8_t first[LB_PREREAD_BYTES];
	int err;     /* of lb_client_hello_read() */
	size_t need; /* with -EAGAIN: bytes that can complete the ClientHello */
};

/* Peeks into the client's socket. <ended>: no later bytes count. False: the connection failed. */
static bool route_peek(struct lb_session *s, struct look *l, bool ended)
{
	uint8_t *data = (uint8_t *)s->env->carrier.scratch;
	ssize_t n =
		recv(s->pair.leg[LB_LEG_CLIENT].watch.fd, data, LB_CLIENT_HELLO_WIRE_MAX, MSG_PEEK);
	size_t len = n > 0 ? (size_t)n : 0;

	if (n < 0 && errno != EAGAIN && errno != EINTR) {
		s->pair.error = errno;
		return false;
	}
	l->pre = (struct lb_preread){.client = &s->client,
				     .data = l->first,
				     .len = MIN(len, sizeof(l->first)),
				     .ended = ended || !n};
	memcpy(l->first, data, l->pre.len);
	l->err = lb_client_hello_read(data, len, &l->hello, &l->need);
	s->hello_looked += (uint32_t)len;
	s->has_spoken |= len > 0;
	if (l->err == -EAGAIN && !l->pre.ended && s->hello_looked > LOOKED_MAX)
		l->err = -EMSGSIZE;
	l->pre.hello = l->err ? NULL : &l->hello;
	l->pre.may_be_hello = l->err == -EAGAIN && !l->pre.ended;
	return true;
}

/* Keeps the client's name, for the access log and for the handshake. False: there is no memory. */
static bool route_note_name(struct lb_session *s, const struct lb_preread *pre, bool terminates)
{
	if (!pre->hello || !*pre->hello->name || !(terminates || s->env->account.log_line))
		return true;
	s->sni = strdup(pre->hello->name);
	return s->sni || !terminates;
}

/* Acts on a <routing> that needs no more bytes. */
static enum lb_step route_decide(struct lb_session *s, const struct lb_preread *pre,
				 enum lb_routing routing, const struct lb_route_choice *route)
{
	if (!route_note_name(s, pre, route && route->tls))
		return route_end(s, LB_REASON_FULL, NULL);
	s->offers_alpn = pre->hello && pre->hello->alpn_len;
	route_stop_waiting(s);
	if (routing != LB_ROUTING_NEEDS_TLS)
		return route_take(s, routing, route);
	s->routes_decrypted = true;
	lb_terms_take(s, route->tls, NULL);
	return LB_STEP_NEXT;
}

static enum lb_step route_wait(struct lb_session *s, const struct look *l, enum lb_routing routing)
{
	/* Each byte of the first record's header may show that this is not TLS. */
	bool bytewise = routing == LB_ROUTING_NEEDS_BYTES || l->pre.len < RECORD_HEAD_BYTES;

	if (l->pre.len)
		route_wake_at(s, (uint32_t)(bytewise ? l->pre.len + 1 : l->need));
	return LB_STEP_WAIT;
}

/* Whether `sni` serves a client although lb_client_hello_read() has returned <err> for good. */
static bool route_forgives(const struct lb_router *router, int err)
{
	enum lb_without_tls without = lb_router_config(router)->without_tls;

	return without == LB_WITHOUT_TLS_FORWARD_SILENT ||
	       (without == LB_WITHOUT_TLS_FORWARD && (err == -EPROTO || err == -EBADMSG));
}

/* For `sni`. <late>: the time for the ClientHello is over. */
static enum lb_step route_by_name(struct lb_session *s, const struct lb_router *router,
				  struct look *l, bool late)
{
	const struct lb_route_choice *route = NULL;
	enum lb_routing routing;

	if (l->pre.may_be_hello)
		return route_wait(s, l, LB_ROUTING_NEEDS_HELLO);
	if (l->err && !route_forgives(router, l->err)) {
		if (late)
			return route_end(s, LB_REASON_HANDSHAKE_TIMEOUT, NULL);
		return l->pre.len ? route_refuse(s, l->err)
				  : lb_session_client_left(s, LB_REASON_TLS_FAILED);
	}
	if (l->err) {
		l->hello = (struct lb_client_hello){};
		l->pre.hello = &l->hello;
	}
	routing = lb_router_find(router, &l->pre, &route);
	return route_decide(s, &l->pre, routing, route);
}

/*
 * Whether a client without a complete ClientHello gets more time. No route wants it as it is, and
 * where TLS is terminated, its ClientHello has as long as the whole handshake.
 */
static bool route_waits_on(struct lb_session *s, const struct lb_router *router,
			   const struct lb_route_choice *route)
{
	const struct lb_rule_config *config = lb_router_config(router);
	uint64_t left_ms = lb_session_handshake_left_ms(s);

	if (left_ms <= 1 ||
	    !(route ? route->tls != NULL : config->tls.enabled || lb_config_routes_add_tls(config)))
		return false;
	lb_timer_start(s->env->carrier.loop, &s->timer, left_ms);
	return true;
}

/* For `routes`. <late>: the time for the client's data is over. */
static enum lb_step route_by_order(struct lb_session *s, const struct lb_router *router,
				   const struct look *l, bool late)
{
	const struct lb_route_choice *route = NULL;
	enum lb_routing routing = lb_router_find(router, &l->pre, &route);

	if (routing == LB_ROUTING_NEEDS_HELLO || routing == LB_ROUTING_NEEDS_BYTES)
		return route_wait(s, l, routing);
	/* The handshake is bound to the name, also if the route does not ask for one. */
	if (routing == LB_ROUTING_FOUND && route->tls && l->pre.may_be_hello)
		return route_wait(s, l, LB_ROUTING_NEEDS_HELLO);
	if (late && l->err == -EAGAIN && routing != LB_ROUTING_REFUSED && (!route || route->tls))
		return route_waits_on(s, router, route)
			       ? LB_STEP_WAIT
			       : route_end(s, LB_REASON_HANDSHAKE_TIMEOUT, NULL);
	if (!route && !l->pre.len && l->pre.ended)
		return lb_session_client_left(s, LB_REASON_UNKNOWN_NAME);
	return route_decide(s, &l->pre, routing, route);
}

/* <closed>: the client sends nothing more. <late>: its time is over. */
static enum lb_step route_look(struct lb_session *s, bool closed, bool late)
{
	const struct lb_router *router = lb_terms_router(s);
	struct look l;

	if (!lb_router_has_routes(router))
		return route_take_rule(s, router);
	s->terms = lb_router_terms(router);
	if (!route_peek(s, &l, closed || late))
		return lb_session_client_left(s, LB_REASON_RESET_BY_CLIENT);
	if (lb_config_routes_by_order(lb_router_config(router)))
		return route_by_order(s, router, &l, late);
	return route_by_name(s, router, &l, late);
}

enum lb_step lb_route_enter(struct lb_session *s)
{
	uint64_t inspect_ms = s->rule->config->timeouts.inspect_ms;

	if (!s->routed)
		return LB_STEP_NEXT;
	lb_timer_start(s->env->carrier.loop, &s->timer,
		       inspect_ms ? inspect_ms : lb_session_handshake_left_ms(s));
	return route_look(s, s->pair.leg[LB_LEG_CLIENT].until_empty, false);
}

enum lb_step lb_route_event(struct lb_session *s, unsigned int leg, uint32_t events)
{
	if (lb_session_client_waits(s, events) == LB_STEP_CLOSE)
		return lb_session_client_left(s, s->reason);
	return route_look(s, events & EPOLLRDHUP, false);
}

enum lb_step lb_route_timeout(struct lb_session *s)
{
	return route_look(s, false, true);
}

/* --- after the handshake ---------------------------------------------------------------------- */

/*
 * Whether the client's handshake is good enough for <tls>, which a reload may have brought since.
 * Lets go of the context of that handshake.
 */
static bool route_keeps_handshake(struct lb_session *s, const struct lb_tls *tls)
{
	bool keeps = tls && lb_tls_asks_no_more(tls, s->tls);

	lb_tls_free(&s->tls);
	return keeps;
}

/* What is read here stays in the pair, whose carrier sends it first. */
static enum lb_step route_look_decrypted(struct lb_session *s, bool late)
{
	static const char outdated[] = "a reload has changed tls since its handshake";
	const struct lb_router *router = lb_terms_router(s);
	const struct lb_direction *dir = &s->pair.dir[LB_LEG_CLIENT];
	int more = lb_tls_relay_read_ahead(&s->pair, LB_PREREAD_BYTES);
	const struct lb_route_choice *route = NULL;
	struct lb_client_hello hello;
	uint8_t alpn[1 + UINT8_MAX];
	const struct lb_preread pre = {.client = &s->client,
				       .hello = &hello,
				       .data = (const uint8_t *)dir->held,
				       .len = dir->held_end,
				       .ended = late || !more,
				       .decrypted = true};
	enum lb_routing routing;

	if (more < 0)
		return route_end(s, LB_REASON_FULL, NULL);
	if (!lb_router_has_routes(router))
		return route_keeps_handshake(s, lb_router_choice(router, s->rule)->tls)
			       ? route_take_rule(s, router)
			       : route_end(s, LB_REASON_TLS_FAILED, outdated);
	s->terms = lb_router_terms(router);
	lb_terms_recall_hello(s, &hello, alpn);
	routing = lb_router_find(router, &pre, &route);
	if (routing == LB_ROUTING_NEEDS_BYTES || routing == LB_ROUTING_NEEDS_HELLO)
		return LB_STEP_WAIT;
	if (routing == LB_ROUTING_FOUND && !route_keeps_handshake(s, route->tls))
		return route_end(s, LB_REASON_TLS_FAILED, outdated);
	route_stop_waiting(s);
	return route_take(s, routing, route);
}

enum lb_step lb_route_decrypted_enter(struct lb_session *s)
{
	const struct lb_timeouts_config *t = &s->rule->config->timeouts;

	if (!s->routes_decrypted)
		return LB_STEP_NEXT;
	lb_timer_start(s->env->carrier.loop, &s->timer,
		       t->inspect_ms ? t->inspect_ms : t->handshake_ms);
	return route_look_decrypted(s, false);
}

enum lb_step lb_route_decrypted_event(struct lb_session *s, unsigned int leg, uint32_t events)
{
	if (lb_session_client_waits(s, events) == LB_STEP_CLOSE)
		return LB_STEP_CLOSE;
	return route_look_decrypted(s, false);
}

enum lb_step lb_route_decrypted_timeout(struct lb_session *s)
{
	return route_look_decrypted(s, true);
}
