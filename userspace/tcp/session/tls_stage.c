/* SPDX-License-Identifier: MIT */
/*
 * See tls_stage.h. handshake_row.h decides which handshakes go on in an event-loop iteration.
 *
 * This file must never let a client reach a backend before the client's handshake is over, nor send
 * a backend anything before that backend has been verified.
 */
#include "tcp/session/tls_stage.h"

#include <errno.h>
#include <poll.h>
#include <string.h>
#include <strings.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <openssl/err.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "tcp/session/terms.h"
#include "tcp/sockets/tls_relay.h"
#include "tcp/table/repair.h"
#include "tls/backend.h"
#include "tls/ktls.h"
#include "tls/names.h"
#include "tls/tls.h"

enum shaken {
	SHAKEN,
	WAITS, /* for data from the peer */
	QUEUED,
	FAILED,
};

/* --- one step of a handshake ------------------------------------------------------------------ */

/* A handshake keeps its number in the row as the application data of its SSL. */
static uint32_t tls_number_of(const struct lb_list *node)
{
	const struct lb_leg *legs = lb_container_of(node, struct lb_session, handshake)->pair.leg;

	return (uint32_t)(uintptr_t)SSL_get_app_data(legs[LB_LEG_CLIENT].tls.ssl
							     ?: legs[LB_LEG_BACKEND].tls.ssl);
}

/*
 * Continues the handshakes that wait in the row, as many as this event-loop iteration has time for.
 */
static void tls_serve_row(struct lb_task *t)
{
	struct lb_handshake_row *row = lb_container_of(t, struct lb_handshake_row, serve);
	struct lb_flow_env *env = lb_container_of(row, struct lb_flow_env, handshakes);
	struct lb_loop *loop = env->carrier.loop;
	struct lb_list *node;

	while ((node = lb_handshake_row_next(row, lb_loop_now_ns(loop), tls_number_of)))
		lb_session_go_on(lb_container_of(node, struct lb_session, handshake));
	if (!lb_handshake_row_is_empty(row))
		lb_loop_again(loop, t, tls_serve_row);
}

static bool tls_has_spoken(const struct lb_leg *leg)
{
	return BIO_number_written(SSL_get_wbio(leg->tls.ssl));
}

static void tls_join_row(struct lb_session *s, const struct lb_leg *leg)
{
	struct lb_handshake_row *row = &s->env->handshakes;
	uintptr_t number;

	if (tls_has_spoken(leg)) {
		lb_handshake_row_join_half_done(row, &s->handshake);
		return;
	}
	number = lb_handshake_row_join(row, &s->handshake);
	/* Without memory for its number, the session is served as the newest or the oldest. */
	(void)SSL_set_app_data(leg->tls.ssl, (void *)number);
}

/*
 * Whether the handshake must wait in the row. With a client that speaks TLS, the handshake with the
 * backend never waits: the client has waited for its own steps, and the backend would be blamed for
 * the delay.
 */
static bool tls_must_wait(struct lb_session *s, const struct lb_leg *leg)
{
	struct lb_handshake_row *row = &s->env->handshakes;
	struct lb_loop *loop = s->env->carrier.loop;

	if (leg->index == LB_LEG_BACKEND && s->pair.leg[LB_LEG_CLIENT].tls.ssl)
		return false;
	if (lb_list_empty(&s->handshake)) {
		if (lb_handshake_row_is_free(row, lb_loop_now_ns(loop)))
			return false;
		tls_join_row(s, leg);
		lb_loop_again(loop, &row->serve, tls_serve_row);
	}
	return true;
}

/* Makes one step of a handshake. <again>: the session has waited in the row and may go on now. */
static enum shaken tls_shake(struct lb_session *s, struct lb_leg *leg, bool again)
{
	uint64_t begin_ns;
	int r, error;

	if (!again && tls_must_wait(s, leg))
		return QUEUED;
	ERR_clear_error();
	begin_ns = lb_clock_ns();
	errno = 0;
	r = SSL_do_handshake(leg->tls.ssl);
	lb_handshake_row_stepped(&s->env->handshakes, lb_loop_now_ns(s->env->carrier.loop),
				 lb_clock_ns() - begin_ns);
	if (r == 1)
		return SHAKEN;
	error = SSL_get_error(leg->tls.ssl, r);
	if (error == SSL_ERROR_WANT_READ || error == SSL_ERROR_WANT_WRITE)
		return WAITS;
	s->pair.error = error == SSL_ERROR_SYSCALL ? errno : 0;
	s->pair.detail = lb_tls_context_error(leg->tls.ssl);
	/* The TLS alert with the reason must arrive, so this connection is not reset. */
	leg->tls.alerted = true;
	return FAILED;
}

static void tls_count(struct lb_session *s, unsigned int leg, enum lb_handshake how)
{
	lb_count(&lb_session_counters(s)->handshakes[leg][how], 1);
}

static void tls_offer_ktls(const struct lb_session *s, const struct lb_leg *leg,
			   enum lb_ktls_use use)
{
	if (use == LB_KTLS_AUTO &&
	    __atomic_load_n(&s->env->limits->ktls, __ATOMIC_RELAXED) == LB_KTLS_IN_SERVICE)
		lb_ktls_offer(leg->tls.ssl, leg->watch.fd);
}

static void tls_note_shaken(struct lb_session *s, unsigned int i)
{
	struct lb_leg *leg = &s->pair.leg[i];

	leg->tls.shaken = true;
	leg->tls.ktls = lb_ktls_sends(leg->tls.ssl);
	if (leg->tls.ktls)
		lb_count(&lb_session_counters(s)->ktls[i], 1);
	tls_count(s, i,
		  SSL_session_reused(leg->tls.ssl) ? LB_HANDSHAKE_RESUMED : LB_HANDSHAKE_FULL);
	lb_tls_context_watch(leg->tls.ssl, &leg->tls.heard);
	lb_timer_stop(s->env->carrier.loop, &s->timer);
	/* If the peer has spoken last, Nagle's algorithm makes its first bytes wait for our ACK. */
	lb_graft_socket_acknowledge(leg->watch.fd);
	/* OpenSSL may have read payload already, for which no event will come. */
	leg->readable = true;
	s->pair.tls.fin_for_cut =
		s->rule->config->missing_close_notify == LB_MISSING_CLOSE_NOTIFY_FIN;
}

bool lb_tls_stage_has_unread(const struct lb_leg *leg)
{
	int bytes = 0;

	if (!leg->tls.ssl)
		return false;
	return SSL_has_pending(leg->tls.ssl) || (!ioctl(leg->watch.fd, FIONREAD, &bytes) && bytes);
}

void lb_tls_stage_exit(struct lb_session *s)
{
	lb_list_remove(&s->handshake);
	lb_tls_relay_release(&s->pair.leg[LB_LEG_CLIENT]);
	lb_tls_relay_release(&s->pair.leg[LB_LEG_BACKEND]);
	lb_tls_free(&s->tls);
	lb_backend_tls_free(&s->backend_tls);
	/* What was decrypted to select a route, if no carrier has got it. */
	if (!s->carrying)
		lb_carrier_release(&s->pair.dir[LB_LEG_CLIENT]);
}

bool lb_tls_stage_is_used(const struct lb_session *s)
{
	return s->tls || s->backend_tls || s->pair.leg[LB_LEG_CLIENT].tls.ssl;
}

/* --- in --------------------------------------------------------------------------------------- */

/*
 * Whether the handshake was for what the route was selected for. OpenSSL accepts some ClientHellos
 * that the route stage could not read, and has taken for ones without a name and protocols.
 */
static bool tls_has_routed_hello(const struct lb_session *s)
{
	const SSL *ssl = s->pair.leg[LB_LEG_CLIENT].tls.ssl;
	const char *name = SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name);
	const unsigned char *agreed;
	unsigned int agreed_len;

	SSL_get0_alpn_selected(ssl, &agreed, &agreed_len);
	if (s->routed && agreed_len && !s->offers_alpn)
		return false;
	if (!s->routed || (!name && !s->sni))
		return true;
	return name && s->sni && lb_tls_name_length(name) == strlen(s->sni) &&
	       !strncasecmp(name, s->sni, strlen(s->sni));
}

/*
 * Whether the client has closed its connection before it got an answer, so that it can never end
 * the handshake. This asks the socket: an earlier stage may have taken the event, or it is still
 * to come.
 */
static bool tls_has_given_up(const struct lb_leg *leg)
{
	struct pollfd closed = {.fd = leg->watch.fd, .events = POLLRDHUP};

	return !tls_has_spoken(leg) && poll(&closed, 1, 0) == 1;
}

static enum lb_step tls_in_failed(struct lb_session *s)
{
	(void)lb_session_client_left(s, s->pair.error == ECONNRESET ? LB_REASON_RESET_BY_CLIENT
								    : LB_REASON_TLS_FAILED);
	if (s->reason != LB_REASON_PORT_CHECK)
		tls_count(s, LB_LEG_CLIENT, LB_HANDSHAKE_FAILED);
	return LB_STEP_CLOSE;
}

/* Spares a busy worker the signature for a client that has given up. */
static enum lb_step tls_in_drop(struct lb_session *s)
{
	socklen_t size = sizeof(s->pair.error);

	(void)getsockopt(s->pair.leg[LB_LEG_CLIENT].watch.fd, SOL_SOCKET, SO_ERROR, &s->pair.error,
			 &size);
	s->pair.detail = "closed while it waited for a busy worker";
	return tls_in_failed(s);
}

/* <events> are those of the client's socket; 0: the session has waited in the row. */
static enum lb_step tls_in_step(struct lb_session *s, uint32_t events)
{
	struct lb_leg *leg = &s->pair.leg[LB_LEG_CLIENT];

	if (!events && tls_has_given_up(leg))
		return tls_in_drop(s);
	switch (tls_shake(s, leg, !events)) {
	case SHAKEN:
		if (!tls_has_routed_hello(s)) {
			tls_count(s, LB_LEG_CLIENT, LB_HANDSHAKE_FAILED);
			s->pair.detail = "malformed ClientHello";
			s->reason = LB_REASON_TLS_FAILED;
			return LB_STEP_CLOSE;
		}
		tls_note_shaken(s, LB_LEG_CLIENT);
		/*
		 * The handshake is over, and s->tls with it: a long flow must not keep old
		 * certificates in memory. A route that is still to be selected has to know it.
		 */
		if (!s->routes_decrypted)
			lb_tls_free(&s->tls);
		return LB_STEP_NEXT;
	case FAILED:
		return tls_in_failed(s);
	case QUEUED:
		return events & EPOLLRDHUP && !tls_has_spoken(leg) ? tls_in_drop(s) : LB_STEP_WAIT;
	default:
		return LB_STEP_WAIT;
	}
}

enum lb_step lb_tls_in_enter(struct lb_session *s)
{
	struct lb_leg *leg = &s->pair.leg[LB_LEG_CLIENT];

	if (!s->tls)
		return LB_STEP_NEXT;
	lb_terms_renew(s);
	leg->tls.ssl = lb_tls_accept(s->tls, leg->watch.fd);
	if (!leg->tls.ssl ||
	    (s->routed && lb_tls_bind_to_name(s->tls, leg->tls.ssl, s->sni ? s->sni : ""))) {
		s->reason = LB_REASON_FULL;
		return LB_STEP_CLOSE;
	}
	tls_offer_ktls(s, leg, s->served_by->config->tls.ktls);
	lb_timer_start(s->env->carrier.loop, &s->timer, lb_session_handshake_left_ms(s));
	/* Bytes that came right after a PROXY header cause no further event. */
	return leg->readable ? tls_in_step(s, EPOLLIN) : LB_STEP_WAIT;
}

enum lb_step lb_tls_in_event(struct lb_session *s, unsigned int leg, uint32_t events)
{
	/*
	 * Bytes that came before an error are read first: they may be an alert, or all that the
	 * client has to say.
	 */
	if (events & EPOLLERR && lb_session_client_waits(s, events) == LB_STEP_CLOSE)
		return lb_session_client_left(s, s->reason);
	/* A new socket is writable before the ClientHello has come. */
	if (events == EPOLLOUT && SSL_in_before(s->pair.leg[LB_LEG_CLIENT].tls.ssl))
		return LB_STEP_WAIT;
	return tls_in_step(s, events);
}

enum lb_step lb_tls_in_timeout(struct lb_session *s)
{
	tls_count(s, LB_LEG_CLIENT, LB_HANDSHAKE_FAILED);
	s->reason = LB_REASON_HANDSHAKE_TIMEOUT;
	return LB_STEP_CLOSE;
}

/* --- out -------------------------------------------------------------------------------------- */

static enum lb_step tls_out_failed(struct lb_session *s)
{
	tls_count(s, LB_LEG_BACKEND, LB_HANDSHAKE_FAILED);
	s->reason = LB_REASON_BACKEND_TLS_FAILED;
	return LB_STEP_RETRY;
}

static void tls_start_timer(struct lb_session *s)
{
	lb_timer_start(s->env->carrier.loop, &s->timer, s->served_by->config->timeouts.connect_ms);
}

/* The handshake has failed. The client is a suspect if the backend has learnt anything about it. */
static enum lb_blame tls_out_blame(const struct lb_session *s)
{
	const SSL *client = s->pair.leg[LB_LEG_CLIENT].tls.ssl;

	/* Servers refuse a name in many ways: an alert, another certificate, or a close. */
	if (lb_backend_tls_clients_name(s->backend_tls, client))
		return LB_BLAME_NAME;
	if (lb_backend_tls_rejects_certificate(s->pair.leg[LB_LEG_BACKEND].tls.ssl))
		return LB_BLAME_BACKEND;
	return s->from_client || s->header_out ||
			       lb_backend_tls_offers_clients_protocol(s->backend_tls, client)
		       ? LB_BLAME_EITHER
		       : LB_BLAME_BACKEND;
}

static enum lb_step tls_out_step(struct lb_session *s, bool again)
{
	struct lb_leg *leg = &s->pair.leg[LB_LEG_BACKEND];

	switch (tls_shake(s, leg, again)) {
	case SHAKEN:
		if (!lb_backend_tls_agrees(leg->tls.ssl, s->pair.leg[LB_LEG_CLIENT].tls.ssl)) {
			s->pair.detail = "another protocol (ALPN)";
			s->tls_blame = LB_BLAME_EITHER;
			return tls_out_failed(s);
		}
		tls_note_shaken(s, LB_LEG_BACKEND);
		s->pair.detail = NULL;
		s->pair.error = 0;
		return LB_STEP_NEXT;
	case FAILED:
		s->tls_blame = tls_out_blame(s);
		return tls_out_failed(s);
	case QUEUED:
		/* The timer measures the backend, but now the backend waits for this daemon. */
		lb_timer_stop(s->env->carrier.loop, &s->timer);
		return LB_STEP_WAIT;
	default:
		if (again)
			tls_start_timer(s);
		return LB_STEP_WAIT;
	}
}

enum lb_step lb_tls_out_enter(struct lb_session *s)
{
	struct lb_leg *leg = &s->pair.leg[LB_LEG_BACKEND];

	lb_terms_connected(s);
	if (!s->backend_tls)
		return LB_STEP_NEXT;
	leg->tls.ssl = lb_backend_tls_open(s->backend_tls, leg->watch.fd, s->backend->config,
					   &s->backend->addr, s->pair.leg[LB_LEG_CLIENT].tls.ssl);
	if (!leg->tls.ssl) {
		s->reason = LB_REASON_FULL;
		return LB_STEP_CLOSE;
	}
	tls_offer_ktls(s, leg, s->served_by->config->backend_tls.ktls);
	tls_start_timer(s);
	return tls_out_step(s, false);
}

enum lb_step lb_tls_out_event(struct lb_session *s, unsigned int leg, uint32_t events)
{
	if (events && leg == LB_LEG_CLIENT)
		return lb_session_client_waits(s, events);
	if (events & (EPOLLRDHUP | EPOLLHUP | EPOLLPRI))
		s->pair.leg[LB_LEG_BACKEND].until_empty = true;
	return tls_out_step(s, !events);
}

enum lb_step lb_tls_out_timeout(struct lb_session *s)
{
	s->pair.detail = "timeout";
	return tls_out_failed(s);
}
