/* SPDX-License-Identifier: MIT */
/*
 * See proxy_protocol_stage.h. The client's header is peeked at in the socket, and read from it when
 * it is complete. No byte after the header is read here, so the carrier finds the stream as if
 * there had been no header. No byte counter includes the headers, which precede the payload. The
 * graft carrier must know how long they are (lb_leg.lead_in, .lead_out).
 *
 * This file must never trust a header of a peer that is not trusted, nor serve a peer whose header
 * is incomplete.
 */
#include "tcp/session/proxy_protocol_stage.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>

#include "tcp/session/proxy_protocol.h"
#include "tcp/session/terms.h"
#include "tls/client.h"

_Static_assert(LB_PROXY_PROTOCOL_IN_MAX <= LB_SCRATCH_BYTES, "a header is read in one piece");

static enum lb_step proxy_end(struct lb_session *s, enum lb_reason reason, int error)
{
	s->reason = reason;
	s->pair.error = error;
	return LB_STEP_CLOSE;
}

/* --- in --------------------------------------------------------------------------------------- */

static bool proxy_is_trusted(const struct lb_session *s)
{
	const struct lb_rule_config *config = s->rule->config;

	return lb_prefix_find(config->accept_proxy_protocol, config->accept_proxy_protocol_count,
			      &s->client);
}

/* Takes the <len> bytes of the header out of the socket. */
static bool proxy_take(struct lb_session *s, uint32_t len)
{
	struct lb_leg *leg = &s->pair.leg[LB_LEG_CLIENT];

	while (leg->lead_in < len) {
		ssize_t n = recv(leg->watch.fd, s->env->carrier.scratch, len - leg->lead_in, 0);

		if (n <= 0)
			return false;
		leg->lead_in += (uint32_t)n;
	}
	return true;
}

/* Looks for a complete header in the client's socket. <ended>: the client sends nothing more. */
static enum lb_step proxy_look(struct lb_session *s, bool ended)
{
	struct lb_leg *leg = &s->pair.leg[LB_LEG_CLIENT];
	struct lb_proxy_header header;
	ssize_t n;
	int len;

	n = recv(leg->watch.fd, s->env->carrier.scratch, LB_PROXY_PROTOCOL_IN_MAX, MSG_PEEK);
	if (n < 0 && errno != EAGAIN && errno != EINTR) {
		s->pair.error = errno;
		return lb_session_client_left(s, LB_REASON_RESET_BY_CLIENT);
	}
	if (!n)
		return lb_session_client_left(s, LB_REASON_PROXY_HEADER);
	len = n > 0 ? lb_proxy_protocol_read((const uint8_t *)s->env->carrier.scratch, (size_t)n,
					     &header)
		    : 0;
	if (!len && !ended)
		return LB_STEP_WAIT;
	if (len <= 0 || !proxy_take(s, (uint32_t)len))
		return proxy_end(s, LB_REASON_PROXY_HEADER, 0);
	lb_timer_stop(s->env->carrier.loop, &s->timer);
	if (header.source.sa.sa_family) {
		s->client = header.source;
		s->destination = header.destination;
		s->client_named = true;
	}
	/*
	 * epoll is edge-triggered here: the event for the header was also the event for the bytes
	 * after it. A peek would have stopped in front of an urgent one.
	 */
	s->has_spoken = n > len;
	leg->readable = true;
	leg->ask_urgent = !s->has_spoken;
	return LB_STEP_NEXT;
}

/*
 * The client's connection was lost. If a proxy in front has sent its header before, the header is
 * taken out first: it is no byte of the client.
 */
static enum lb_step proxy_lost(struct lb_session *s)
{
	const uint8_t *data = (const uint8_t *)s->env->carrier.scratch;
	struct lb_proxy_header header;
	ssize_t n = recv(s->pair.leg[LB_LEG_CLIENT].watch.fd, s->env->carrier.scratch,
			 LB_PROXY_PROTOCOL_IN_MAX, MSG_PEEK);
	int len = n > 0 ? lb_proxy_protocol_read(data, (size_t)n, &header) : 0;

	if (len > 0)
		(void)proxy_take(s, (uint32_t)len);
	if (n < 0 && errno != EAGAIN)
		s->pair.error = errno;
	return lb_session_client_left(s, s->reason);
}

enum lb_step lb_proxy_protocol_in_enter(struct lb_session *s)
{
	const struct lb_rule_config *config = s->rule->config;

	lb_terms_begin(s);
	if (!config->accept_proxy_protocol_count)
		return LB_STEP_NEXT;
	if (!proxy_is_trusted(s))
		return proxy_end(s, LB_REASON_PROXY_UNTRUSTED, 0);
	lb_timer_start(s->env->carrier.loop, &s->timer, config->timeouts.handshake_ms);
	return proxy_look(s, false);
}

enum lb_step lb_proxy_protocol_in_event(struct lb_session *s, unsigned int leg, uint32_t events)
{
	enum lb_step step = lb_session_client_waits(s, events);

	return step == LB_STEP_CLOSE ? proxy_lost(s) : proxy_look(s, events & EPOLLRDHUP);
}

enum lb_step lb_proxy_protocol_in_timeout(struct lb_session *s)
{
	return proxy_end(s, LB_REASON_HANDSHAKE_TIMEOUT, 0);
}

/* --- out -------------------------------------------------------------------------------------- */

/*
 * Returns the address that the client connected to: the destination in its PROXY header, else the
 * local address of its connection.
 */
static struct lb_addr proxy_destination_of(const struct lb_session *s)
{
	return s->destination.sa.sa_family ? s->destination : s->local;
}

/* Describes the client's TLS. <client> keeps the texts. */
static struct lb_proxy_tls proxy_tls_of(const SSL *ssl, struct lb_tls_client *client)
{
	struct lb_proxy_tls tls = {0};
	unsigned int len = 0;

	lb_tls_client_describe(ssl, true, client);
	tls.version = client->version;
	tls.cipher = client->cipher;
	tls.authority = *client->sni ? client->sni : NULL;
	tls.verified = client->verified;
	tls.name = client->is_common_name ? client->certified : NULL;
	SSL_get0_alpn_selected(ssl, &tls.alpn, &len);
	tls.alpn_len = (uint8_t)len;
	return tls;
}

/*
 * Writes the header for the backend. Every call writes the same bytes, so the number of bytes sent
 * so far is enough to continue after a partial send.
 */
static size_t proxy_write_header(const struct lb_session *s, uint8_t buf[LB_PROXY_PROTOCOL_OUT_MAX])
{
	struct lb_proxy_header header = {.source = s->client,
					 .destination = proxy_destination_of(s)};
	const SSL *ssl = s->pair.leg[LB_LEG_CLIENT].tls.ssl;
	struct lb_tls_client client;
	struct lb_proxy_tls tls;

	if (ssl) {
		tls = proxy_tls_of(ssl, &client);
		header.tls = &tls;
	}

	lb_addr_unmap(&header.source);
	return lb_proxy_protocol_write(s->header_out, &header, buf);
}

/*
 * Sends the header to the backend. A new connection takes it at once, unless TCP is short of
 * memory.
 */
static enum lb_step proxy_say(struct lb_session *s)
{
	struct lb_leg *leg = &s->pair.leg[LB_LEG_BACKEND];
	uint8_t buf[LB_PROXY_PROTOCOL_OUT_MAX];
	size_t len = proxy_write_header(s, buf);

	while (leg->lead_out < len) {
		ssize_t n =
			send(leg->watch.fd, buf + leg->lead_out, len - leg->lead_out, MSG_NOSIGNAL);

		if (n < 0 && (errno == EAGAIN || errno == EINTR))
			return LB_STEP_WAIT;
		if (n < 0)
			return proxy_end(s, LB_REASON_RESET_BY_BACKEND, errno);
		leg->lead_out += (uint32_t)n;
	}
	lb_timer_stop(s->env->carrier.loop, &s->timer);
	return LB_STEP_NEXT;
}

enum lb_step lb_proxy_protocol_out_enter(struct lb_session *s)
{
	const struct lb_rule_config *config = s->served_by->config;

	if (s->header_out == LB_PROXY_PROTOCOL_OFF)
		return LB_STEP_NEXT;
	lb_timer_start(s->env->carrier.loop, &s->timer, config->timeouts.connect_ms);
	return proxy_say(s);
}

enum lb_step lb_proxy_protocol_out_event(struct lb_session *s, unsigned int leg, uint32_t events)
{
	struct lb_leg *backend = &s->pair.leg[LB_LEG_BACKEND];

	if (leg == LB_LEG_CLIENT)
		return lb_session_client_waits(s, events);
	if (events & (EPOLLIN | EPOLLRDHUP))
		backend->readable = true;
	if (events & (EPOLLRDHUP | EPOLLHUP | EPOLLPRI))
		backend->until_empty = true;
	/* If the connection has failed, send(2) returns the error. */
	return proxy_say(s);
}

enum lb_step lb_proxy_protocol_out_timeout(struct lb_session *s)
{
	return proxy_end(s, LB_REASON_CONNECT_TIMEOUT, 0);
}
