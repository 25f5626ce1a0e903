/* SPDX-License-Identifier: MIT */
/*
 * See probe.h. A probe yields after READS_MAX buffers and the rest of their TLS records, because a
 * backend may send without end.
 */
#include "backend/check/probe.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <unistd.h>

#include <openssl/err.h>

#include "backend/check/login_rest.h"
#include "backend/failed_tries.h"
#include "backend/pool.h"
#include "backend/source/source.h"
#include "base/cleanup.h"
#include "base/shortage.h"
#include "base/unix_addr.h"

#define READ_BYTES 4096
#define READS_MAX  8

/*
 * PROXY header of version 2 with the command LOCAL: the load balancer speaks for itself. The
 * specification has no such header in version 1. There, HAProxy sends the addresses of the check's
 * own connection. `PROXY UNKNOWN` would be valid, too, but Postfix refuses it.
 */
#define PROXY_LOCAL   "\r\n\r\n\0\r\nQUIT\n\x20\0\0\0"
#define PROXY_UNKNOWN "PROXY UNKNOWN\r\n"

static void probe_on_event(struct lb_watch *w, uint32_t events);
static void probe_start_in(struct lb_probe *p, struct lb_check_manner manner);

/* Returns the number of bytes sent; 0: none can be sent now; -1: the connection has failed. */
static ssize_t probe_put(struct lb_probe *p, const char *data, size_t len)
{
	size_t n = 0;
	ssize_t sent;
	int r;

	if (!p->shaken) {
		/* The request follows at once: send it in the same packet as the header. */
		int more = p->sent < p->header_len && p->request_len ? MSG_MORE : 0;

		sent = send(p->watch.fd, data, len, MSG_NOSIGNAL | more);
		return sent < 0 && errno == EAGAIN ? 0 : sent;
	}
	ERR_clear_error();
	r = SSL_write_ex(p->ssl, data, len, &n);
	return r == 1 || SSL_get_error(p->ssl, r) == SSL_ERROR_WANT_WRITE ? (ssize_t)n : -1;
}

/*
 * A reply is short, and the backend has read everything before it, so it fits into the send buffer.
 * If it does not, the backend gets no reply and the probe times out.
 */
static void probe_reply(struct lb_probe *p)
{
	if (!p->answer.reply_len)
		return;
	(void)probe_put(p, p->answer.reply, p->answer.reply_len);
	p->talked = true;
	p->answer.reply_len = 0;
}

static void probe_open_tls(struct lb_probe *p)
{
	const char *alpn = lb_check_ops_of(p->config)->alpn;

	p->ssl = lb_backend_tls_open_check(p->tls, p->watch.fd, &p->addr, p->server_name, alpn);
	/* MySQL counts a broken handshake against our host, so the protocol must end in order. */
	if (p->ssl && p->tls_within)
		lb_backend_tls_defer_trust(p->ssl);
}

/* Gives the connection away. A protocol says its goodbye together with its verdict, else here. */
static void probe_hang_up(struct lb_probe *p)
{
	struct lb_check_connection c = {.fd = p->watch.fd, .tls = p->tls, .answered = p->answered};
	bool shaking = p->answer.start_tls;
	bool given_up = c.fd >= 0 && (p->silent || shaking) && !p->answered && !p->broken;
	uint64_t number;

	lb_timer_stop(p->loop, &p->timer);
	if ((p->by_datagram || p->unseen) && c.fd >= 0) {
		lb_watch_remove(p->loop, &p->watch);
		close(c.fd);
		return;
	}
	c.awaits_greeting = given_up && !p->talked && !p->request_len && !p->shaken;
	/* Postfix takes a client that speaks before the greeting for a spammer. */
	if (given_up && !c.awaits_greeting) {
		lb_answer_goodbye(&p->answer);
		probe_reply(p);
	}
	lb_answer_fini(&p->answer);
	if (given_up)
		c.login = lb_login_rest_new(&p->answer);
	if (c.fd < 0)
		return;
	c.server_closes = p->answered && lb_check_ops_of(p->config)->server_closes;
	if (c.login && shaking && !p->ssl)
		probe_open_tls(p);
	c.ssl = LB_TAKE_PTR(p->ssl);
	if (!c.login && (!p->shaken || p->broken))
		lb_tls_context_release_ssl(LB_TAKE_PTR(c.ssl));
	lb_watch_remove(p->loop, &p->watch);
	c.is_watched = given_up && !p->left && lb_check_ops_of(p->config)->piles_up;
	number = lb_hang_up(p->hang_ups, &c);
	if (c.is_watched)
		p->left = number;
}

void lb_probe_stop(struct lb_probe *p)
{
	probe_hang_up(p);
}

/* Whether a backend has taken the connection and sent nothing, and may answer another question. */
static bool probe_has_second_question(const struct lb_probe *p)
{
	const struct lb_answer *a = &p->answer;

	return a->aside_len && !a->manner.aside && !p->by_datagram && p->silent && !a->seen_count;
}

/* A server answers a second question at once or never, so that one does not double the time. */
static uint64_t probe_limit_ms(const struct lb_probe *p)
{
	if (p->connecting)
		return p->config->connect_timeout_ms;
	return p->answer.manner.aside ? p->config->timeout_ms / 2 + 1 : p->config->timeout_ms;
}

static void probe_end(struct lb_probe *p, const char *cause)
{
	enum lb_probe_result failure = p->answer.pauses     ? LB_PROBE_PAUSED
				       : p->answer.impaired ? LB_PROBE_IMPAIRED
							    : LB_PROBE_BAD;

	probe_hang_up(p);
	if (cause && probe_has_second_question(p))
		probe_start_in(p, (struct lb_check_manner){.aside = true});
	else
		p->done(p, cause ? failure : LB_PROBE_GOOD, cause);
}

/* Ends a probe whose conversation has begun. */
static void probe_end_explained(struct lb_probe *p, const char *cause)
{
	char text[LB_ANSWER_CAUSE_BYTES];

	if (!p->answer.starved) {
		probe_end(p, lb_answer_explain(&p->answer, cause, text));
		return;
	}
	probe_hang_up(p);
	p->done(p, LB_PROBE_SKIPPED, cause);
}

static void probe_end_with_error(struct lb_probe *p, int err)
{
	char cause[96];

	snprintf(cause, sizeof(cause), "%s: %s", p->connected ? "connection lost" : "connect",
		 strerror(err));
	p->broken = true;
	if (p->silent)
		probe_end_explained(p, cause);
	else
		probe_end(p, cause);
}

static void probe_end_with_udp_error(struct lb_probe *p, int err)
{
	if (!lb_is_own_shortage(-err) && err != EAGAIN) {
		probe_end(p, lb_try_udp_cause(err));
		return;
	}
	probe_hang_up(p);
	p->done(p, LB_PROBE_SKIPPED, strerror(err));
}

static void probe_take_verdict(struct lb_probe *p, enum lb_verdict verdict)
{
	probe_reply(p);
	p->answered = verdict != LB_VERDICT_MORE;
	if (!p->answered && p->answer.start_tls) {
		/* probe_on_event() shakes hands as soon as it can write. */
		p->silent = false;
		(void)lb_watch_modify(p->loop, &p->watch, EPOLLOUT);
	}
	if (verdict == LB_VERDICT_GOOD)
		probe_end(p, NULL);
	else if (verdict == LB_VERDICT_BAD)
		probe_end_explained(p, p->answer.cause);
}

/* Sends the first <len> bytes of header and request. Returns true once they are sent. */
static bool probe_say(struct lb_probe *p, size_t len)
{
	while (p->sent < len) {
		bool header = p->sent < p->header_len;
		const char *from =
			header ? p->header + p->sent : p->request + (p->sent - p->header_len);
		ssize_t n = probe_put(p, from, (header ? p->header_len : len) - p->sent);

		if (n == 0)
			return false;
		if (n < 0) {
			/*
			 * The backend may have answered before it closed the connection: read that
			 * first.
			 */
			p->sent = len;
			return true;
		}
		p->sent += (size_t)n;
	}
	return true;
}

static void probe_end_with_tls_error(struct lb_probe *p, const char *text)
{
	char cause[96];

	snprintf(cause, sizeof(cause), "TLS: %s", text);
	p->broken = true;
	probe_end(p, cause);
}

/*
 * Returns the number of bytes read; 0: the backend has closed the connection; -1: there is nothing
 * to read now; -2: the connection has failed, and the probe has ended.
 */
static ssize_t probe_get(struct lb_probe *p, char *buf, size_t size)
{
	size_t n = 0;
	ssize_t got;
	int r, error;

	if (!p->shaken) {
		got = recv(p->watch.fd, buf, size, 0);
		if (got >= 0 || errno == EAGAIN || errno == EINTR)
			return got;
		probe_end_with_error(p, errno);
		return -2;
	}
	ERR_clear_error();
	errno = 0;
	r = SSL_read_ex(p->ssl, buf, size, &n);
	error = r == 1 ? SSL_ERROR_NONE : SSL_get_error(p->ssl, r);
	switch (error) {
	case SSL_ERROR_NONE:
		return (ssize_t)n;
	case SSL_ERROR_WANT_READ:
	case SSL_ERROR_WANT_WRITE:
		return -1;
	case SSL_ERROR_ZERO_RETURN:
		return 0;
	case SSL_ERROR_SYSCALL:
		probe_end_with_error(p, errno ? errno : ECONNRESET);
		return -2;
	default:
		/*
		 * The backend has closed the connection without a TLS close_notify. What it has
		 * sent before counts.
		 */
		p->broken = true;
		if (lb_tls_context_is_truncated())
			return 0;
		probe_end_with_tls_error(p, lb_tls_context_error(p->ssl));
		return -2;
	}
}

static void probe_listen_to(struct lb_probe *p)
{
	char buf[READ_BYTES];

	for (int i = 0; p->watch.fd >= 0 && p->silent; i++) {
		ssize_t n;

		/* epoll does not report what OpenSSL has taken from the socket already. */
		if (i >= READS_MAX && !(p->ssl && SSL_has_pending(p->ssl)))
			return;
		n = probe_get(p, buf, sizeof(buf));
		if (n < 0)
			return;
		p->talked = true;
		if (n == 0)
			probe_take_verdict(p, lb_answer_end(&p->answer));
		else
			probe_take_verdict(p, lb_answer_feed(&p->answer, buf, (size_t)n));
	}
}

static void probe_on_shaken(struct lb_probe *p)
{
	struct lb_answer *a = &p->answer;
	const char *distrust = lb_backend_tls_distrust(p->ssl);

	p->shaken = a->secure = true;
	a->wants_tls = a->start_tls = false;
	if (distrust)
		snprintf(a->tls_fault, sizeof(a->tls_fault), "%s", distrust);
}

/* Continues the TLS handshake. Returns true when it is complete, or if none is due. */
static bool probe_shake(struct lb_probe *p)
{
	int r, error;

	if (!p->tls || p->shaken || (p->tls_within && !p->answer.start_tls))
		return true;
	if (!p->ssl)
		probe_open_tls(p);
	if (!p->ssl) {
		probe_end_with_error(p, ENOMEM);
		return false;
	}
	ERR_clear_error();
	r = SSL_do_handshake(p->ssl);
	if (r == 1) {
		probe_on_shaken(p);
		return true;
	}
	error = SSL_get_error(p->ssl, r);
	if (error == SSL_ERROR_WANT_READ)
		(void)lb_watch_modify(p->loop, &p->watch, EPOLLIN);
	else if (error == SSL_ERROR_WANT_WRITE)
		(void)lb_watch_modify(p->loop, &p->watch, EPOLLIN | EPOLLOUT);
	else
		probe_end_with_tls_error(p, lb_tls_context_error(p->ssl));
	return false;
}

/* The whole request is sent. Waits for the answer, if the check needs one. */
static void probe_said(struct lb_probe *p)
{
	p->silent = true;
	(void)lb_watch_modify(p->loop, &p->watch, EPOLLIN);
	/* A check that needs no answer succeeds here. */
	probe_take_verdict(p, lb_answer_feed(&p->answer, NULL, 0));
}

static size_t probe_write_proxy_v1(const struct lb_probe *p, char *buf, size_t size)
{
	char source[LB_ADDR_STR_MAX], destination[LB_ADDR_STR_MAX];
	struct lb_addr own = {0}, peer = p->addr;
	socklen_t len = sizeof(own);

	if (lb_addr_is_unix(&peer) || getsockname(p->watch.fd, &own.sa, &len))
		return (size_t)snprintf(buf, size, PROXY_UNKNOWN);
	lb_addr_unmap(&own);
	lb_addr_unmap(&peer);
	return (size_t)snprintf(
		buf, size, "PROXY TCP%c %s %s %u %u\r\n", own.sa.sa_family == AF_INET6 ? '6' : '4',
		lb_addr_format_host(&own, source), lb_addr_format_host(&peer, destination),
		lb_addr_port(&own), lb_addr_port(&peer));
}

static void probe_write_header(struct lb_probe *p)
{
	if (p->proxy == LB_PROXY_PROTOCOL_V1) {
		p->header_len = probe_write_proxy_v1(p, p->header, sizeof(p->header));
	} else if (p->proxy == LB_PROXY_PROTOCOL_V2) {
		p->header_len = sizeof(PROXY_LOCAL) - 1;
		memcpy(p->header, PROXY_LOCAL, p->header_len);
	}
}

static void probe_on_connected(struct lb_probe *p)
{
	int err = 0;
	socklen_t len = sizeof(err);

	if (getsockopt(p->watch.fd, SOL_SOCKET, SO_ERROR, &err, &len))
		err = errno;
	if (err) {
		probe_end_with_error(p, err);
		return;
	}
	p->connected = true;
	if (p->unseen)
		probe_end(p, NULL);
	else
		probe_write_header(p);
}

static void probe_on_event(struct lb_watch *w, uint32_t events)
{
	struct lb_probe *p = lb_container_of(w, struct lb_probe, watch);

	if (!p->connected)
		probe_on_connected(p);
	if (w->fd < 0)
		return;
	if (!p->silent) {
		if (!probe_say(p, p->header_len) || !probe_shake(p))
			return;
		if (p->connecting) {
			p->connecting = false;
			lb_timer_start(p->loop, &p->timer, probe_limit_ms(p));
		}
		if (!probe_say(p, p->header_len + p->request_len)) {
			(void)lb_watch_modify(p->loop, w, EPOLLIN | EPOLLOUT);
			return;
		}
		probe_said(p);
	}
	/*
	 * OpenSSL may have read bytes from the socket that it has not returned yet. epoll does not
	 * report them.
	 */
	if (w->fd >= 0 && (p->ssl || events & (EPOLLIN | EPOLLHUP | EPOLLERR)))
		probe_listen_to(p);
}

static void probe_on_timeout(struct lb_timer *t)
{
	struct lb_probe *p = lb_container_of(t, struct lb_probe, timer);
	char cause[96];

	if (p->silent) {
		if (lb_answer_expire(&p->answer) == LB_VERDICT_GOOD)
			probe_end(p, NULL);
		else
			probe_end_explained(p, p->answer.cause);
		return;
	}
	snprintf(cause, sizeof(cause), "no %s in %llu ms",
		 p->watch.fd >= 0 && p->connected ? "answer" : "connection",
		 (unsigned long long)probe_limit_ms(p));
	probe_end(p, cause);
}

/*
 * Reports that the probe could not start. A timer calls this, so that lb_probe_start() never calls
 * <done> itself.
 */
static void probe_on_failed(struct lb_timer *t)
{
	struct lb_probe *p = lb_container_of(t, struct lb_probe, timer);

	if (lb_is_own_shortage(-p->error) || p->error == EADDRNOTAVAIL || p->error == ENXIO)
		p->done(p, LB_PROBE_SKIPPED, strerror(p->error));
	else if (p->by_datagram)
		probe_end_with_udp_error(p, p->error);
	else
		probe_end_with_error(p, p->error);
}

/* --- by datagram ------------------------------------------------------------------------------ */

static void probe_on_datagram(struct lb_watch *w, uint32_t events)
{
	struct lb_probe *p = lb_container_of(w, struct lb_probe, watch);
	char datagram[UINT16_MAX];
	ssize_t n = recv(w->fd, datagram, sizeof(datagram), 0);
	int err = n < 0 ? errno : 0;
	enum lb_verdict verdict;

	/* An entry in the error queue would keep the socket ready. */
	if (events & EPOLLERR)
		(void)recv(w->fd, NULL, 0, MSG_ERRQUEUE);
	/* After EMSGSIZE the kernel knows the path's MTU, and the second datagram fits. */
	if (err && err != EAGAIN && err != EMSGSIZE)
		probe_end_with_udp_error(p, err);
	if (err)
		return;
	verdict = lb_answer_take(&p->answer, datagram, (size_t)n);
	if (verdict == LB_VERDICT_GOOD)
		probe_end(p, NULL);
	else if (verdict == LB_VERDICT_BAD)
		probe_end_explained(p, p->answer.cause);
}

/* Returns 0 or a positive errno. */
static int probe_send_datagram(const struct lb_probe *p, const char *words, size_t len)
{
	struct iovec parts[] = {{(void *)PROXY_LOCAL, p->proxy ? sizeof(PROXY_LOCAL) - 1 : 0},
				{(void *)p->request, p->request_len},
				{(void *)words, len}};
	const struct msghdr msg = {.msg_iov = parts, .msg_iovlen = LB_ARRAY_SIZE(parts)};

	return sendmsg(p->watch.fd, &msg, 0) < 0 ? errno : 0;
}

/* Sends the question, at first and again at half time: one lost datagram fails no check. */
static void probe_on_ask(struct lb_timer *t)
{
	struct lb_probe *p = lb_container_of(t, struct lb_probe, timer);
	int err = probe_send_datagram(p, p->answer.reply, p->answer.reply_len);

	if (!err && p->silent && p->answer.aside_len)
		err = probe_send_datagram(p, p->answer.aside, p->answer.aside_len);
	if (err) {
		probe_end_with_udp_error(p, err);
		return;
	}
	t->fn = p->silent ? probe_on_timeout : probe_on_ask;
	p->silent = true;
	lb_timer_start(p->loop, t, (p->config->timeout_ms + 1) / 2);
}

/* --- starting --------------------------------------------------------------------------------- */

void lb_probe_init(struct lb_probe *p)
{
	p->watch.fd = -1;
	lb_timer_init(&p->timer, probe_on_timeout);
}

static lb_source_prepare probe_preparation(const struct lb_probe *p)
{
	return p->unseen ? lb_source_prepare_unseen : NULL;
}

static int probe_connect(const struct lb_probe *p, struct lb_source *from)
{
	return p->by_datagram
		       ? lb_source_connect_udp(from, &p->addr)
		       : lb_source_connect_port(from, 0, &p->addr, probe_preparation(p), NULL);
}

/*
 * Connects from a source address that flows use, too: the backend's firewall may accept no other.
 */
static int probe_open_socket(struct lb_probe *p)
{
	struct lb_sources *sources =
		p->backend ? __atomic_load_n(&p->backend->sources, __ATOMIC_ACQUIRE) : NULL;
	struct lb_source other = {.own = p->other_source};
	struct lb_source *from = sources ? lb_sources_first(sources) : &other;
	int fd;

	if (sources && p->addr.sa.sa_family != p->backend->addr.sa.sa_family) {
		other.ports = from->ports;
		from = &other;
	}
	p->lacks_source = from != &other && sources->count && !from->own.sa.sa_family;
	fd = probe_connect(p, from);
	if (fd == -ENXIO && from == &other) {
		p->lacks_source = true;
		other.own.sa.sa_family = AF_UNSPEC;
		fd = probe_connect(p, from);
	}
	p->source = from->own;
	if (p->by_datagram || fd != -EADDRNOTAVAIL || !sources)
		return fd;
	return lb_source_connect(from, &p->addr, probe_preparation(p), NULL);
}

static int probe_open_connection(struct lb_probe *p)
{
	LB_AUTO_CLOSE int fd = probe_open_socket(p);
	int err;

	if (fd < 0)
		return LB_TAKE_FD(fd);
	if (p->by_datagram)
		err = lb_watch_add(p->loop, &p->watch, fd, EPOLLIN, probe_on_datagram);
	else
		err = lb_watch_add(p->loop, &p->watch, fd, EPOLLIN | EPOLLOUT, probe_on_event);
	if (!err)
		(void)LB_TAKE_FD(fd);
	return err;
}

static void probe_on_backlog(struct lb_timer *t);

/* A unix socket whose backlog is full gets the time that a repeated SYN would have. */
static void probe_begin_connect(struct lb_probe *p)
{
	uint64_t waited_ms = lb_loop_now_ms(p->loop) - p->start_ms;
	uint64_t ms = probe_limit_ms(p) - MIN(waited_ms, probe_limit_ms(p));
	int err = probe_open_connection(p);

	p->error = -err;
	/* Set this at each start, because the last start may have set another function. */
	if (err == -EAGAIN && lb_addr_is_unix(&p->addr)) {
		p->timer.fn = ms ? probe_on_backlog : probe_on_timeout;
		ms = MIN(ms, lb_unix_pause_ms(waited_ms, waited_ms ^ (uintptr_t)p));
	} else if (err || p->by_datagram) {
		p->timer.fn = err ? probe_on_failed : probe_on_ask;
		ms = 0;
	} else {
		p->timer.fn = probe_on_timeout;
	}
	lb_timer_start(p->loop, &p->timer, ms);
}

static void probe_on_backlog(struct lb_timer *t)
{
	probe_begin_connect(lb_container_of(t, struct lb_probe, timer));
}

/* Whether a handshake is all that the probe needs. A modest one does without header and TLS. */
static bool probe_only_connects(const struct lb_probe *p)
{
	const struct lb_check_ops *ops = lb_check_ops_of(p->config);

	if (p->answer.manner.holds)
		return true;
	if (!ops->needs_no_answer || !ops->needs_no_answer(&p->answer))
		return false;
	return p->answer.manner.modest || (!p->request_len && !p->proxy && !p->tls);
}

static void probe_start_in(struct lb_probe *p, struct lb_check_manner manner)
{
	p->sent = p->header_len = 0;
	p->connected = p->talked = p->shaken = p->silent = p->answered = p->broken = false;
	p->by_datagram = p->config->by_datagram;
	p->connecting = p->config->connect_timeout_ms && !p->by_datagram;
	lb_answer_init_in(&p->answer, p->config, manner);
	p->answer.wants_tls = p->tls && p->tls_within;
	p->unseen = probe_only_connects(p);
	p->start_ms = lb_loop_now_ms(p->loop);
	probe_begin_connect(p);
}

void lb_probe_start(struct lb_probe *p)
{
	p->left = 0;
	probe_start_in(p, p->manner);
}

bool lb_probe_has_overrun(const struct lb_probe *p)
{
	const struct lb_answer *a = &p->answer;

	return a->late && a->login.stage >= LB_LOGIN_QUERY && a->login.session.known;
}

void lb_probe_cancel_query(struct lb_probe *p)
{
	probe_start_in(p, (struct lb_check_manner){.cancels = p->answer.login.session});
}
