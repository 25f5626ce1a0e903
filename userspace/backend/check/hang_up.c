/* SPDX-License-Identifier: MIT */
/* See hang_up.h. A backend that sends without end must never hold up the event loop. */
#include "backend/check/hang_up.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <unistd.h>

#include <openssl/err.h>

#include "backend/check/login_rest.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "tls/backend.h"

#define HANG_UPS_MAX         256u
#define HANG_UPS_PER_BACKEND 4u
/* More than the holds of history.h let pile up. */
#define HANG_UPS_WATCHED 16u
/* A buffer holds a whole TLS record, so that OpenSSL keeps no bytes of it back. */
#define READ_BYTES 16384
#define READS_MAX  8
#define REST_BYTES (1u << 20)
#define REST_MS    10000u
/* Time that a backend gets to close first. */
#define MOMENT_MS 200u
/* Time that a late answer gets when the daemon stops. */
#define STOP_MS 1000u

struct hang_up {
	struct lb_list node;
	struct lb_hang_ups *set;
	struct lb_check_connection c; /* with a reference to <tls> */
	struct lb_watch watch;
	struct lb_timer timer;
	struct lb_task release;
	uint64_t number;
	uint64_t stop_ms; /* a daemon that stops waits until then */
	size_t bytes;     /* read so far */
	bool shut;        /* FIN is sent */
};

uint32_t lb_hang_ups_wanted(const struct lb_health_check_config *config)
{
	return lb_check_ops_of(config)->piles_up ? HANG_UPS_WATCHED : HANG_UPS_PER_BACKEND;
}

uint32_t lb_hang_ups_most(uint64_t wanted)
{
	return (uint32_t)MIN(wanted, HANG_UPS_MAX);
}

static struct hang_up *hang_up_of(struct lb_list *node)
{
	return lb_container_of(node, struct hang_up, node);
}

/* Says that nothing more follows. Returns false if the connection has ended already. */
static bool hang_up_shut(struct hang_up *h)
{
	if (h->shut)
		return true;
	h->shut = true;
	if (h->c.ssl) {
		(void)SSL_shutdown(h->c.ssl);
		ERR_clear_error();
	}
	return !shutdown(h->c.fd, SHUT_WR);
}

/*
 * Reads through OpenSSL, which keeps the session tickets that come after the handshake. Returns
 * like recv(2). When TLS has ended, the rest is read from the socket.
 */
static ssize_t hang_up_read(struct hang_up *h, char buf[READ_BYTES])
{
	size_t n;
	int error;

	if (!h->c.ssl)
		return recv(h->c.fd, buf, READ_BYTES, 0);
	ERR_clear_error();
	if (SSL_read_ex(h->c.ssl, buf, READ_BYTES, &n) == 1)
		return (ssize_t)n;
	error = SSL_get_error(h->c.ssl, 0);
	if (error == SSL_ERROR_WANT_READ) {
		errno = EAGAIN;
		return -1;
	}
	if (error == SSL_ERROR_ZERO_RETURN)
		(void)hang_up_shut(h);
	lb_tls_context_release_ssl(LB_TAKE_PTR(h->c.ssl));
	return recv(h->c.fd, buf, READ_BYTES, 0);
}

/* Answers <bytes> of a login. Returns false if the connection has ended. */
static bool hang_up_log_in(struct hang_up *h, const char *bytes, size_t n)
{
	struct lb_answer *a = lb_login_rest_answer(h->c.login);
	enum lb_verdict verdict = lb_answer_feed(a, bytes, n);

	if (a->reply_len && h->c.ssl)
		(void)SSL_write(h->c.ssl, a->reply, (int)a->reply_len);
	else if (a->reply_len && !a->secure)
		(void)send(h->c.fd, a->reply, a->reply_len, MSG_NOSIGNAL);
	a->reply_len = 0;
	if (verdict == LB_VERDICT_MORE)
		return true;
	lb_login_rest_free(&h->c.login);
	return hang_up_shut(h);
}

/* Goes on with a login if the last read has completed the TLS handshake within it. */
static bool hang_up_resume_login(struct hang_up *h)
{
	struct lb_answer *a = h->c.login ? lb_login_rest_answer(h->c.login) : NULL;

	if (!a || !a->start_tls || !h->c.ssl || !SSL_is_init_finished(h->c.ssl))
		return true;
	a->start_tls = false;
	a->secure = true;
	return hang_up_log_in(h, NULL, 0);
}

/* Throws away what has arrived. Returns whether more is to be waited for. */
static bool hang_up_drain(struct hang_up *h)
{
	char buf[READ_BYTES];

	for (int i = 0; h->bytes < REST_BYTES; i++) {
		ssize_t n;

		/* epoll does not report what OpenSSL has read ahead. */
		if (i >= READS_MAX && !(h->c.ssl && SSL_has_pending(h->c.ssl)))
			return true;
		n = hang_up_read(h, buf);
		if (n <= 0)
			return n < 0 && (errno == EAGAIN || errno == EINTR) &&
			       hang_up_resume_login(h);
		h->bytes += (size_t)n;
		if (h->c.login && !hang_up_log_in(h, buf, (size_t)n))
			return false;
	}
	return false;
}

static void hang_up_release(struct lb_task *t)
{
	free(lb_container_of(t, struct hang_up, release));
}

static void hang_up_close(struct hang_up *h)
{
	static const struct linger reset = {.l_onoff = 1, .l_linger = 0};
	struct lb_loop *loop = h->set->loop;

	if (h->c.awaits_greeting && !h->bytes)
		(void)setsockopt(h->c.fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
	else
		(void)hang_up_shut(h);
	lb_timer_stop(loop, &h->timer);
	lb_watch_remove(loop, &h->watch);
	lb_tls_context_release_ssl(h->c.ssl);
	lb_backend_tls_free(&h->c.tls);
	lb_login_rest_free(&h->c.login);
	close(h->c.fd);
	lb_list_remove(&h->node);
	h->set->count--;
	lb_loop_defer(loop, &h->release, hang_up_release);
}

static void hang_up_cut_short(struct hang_up *h)
{
	(void)hang_up_drain(h);
	hang_up_close(h);
}

static void hang_up_on_event(struct lb_watch *w, uint32_t events)
{
	struct hang_up *h = lb_container_of(w, struct hang_up, watch);

	if (!hang_up_drain(h))
		hang_up_close(h);
}

static void hang_up_on_time(struct lb_timer *t)
{
	struct hang_up *h = lb_container_of(t, struct hang_up, timer);

	if (!h->c.server_closes || !hang_up_shut(h)) {
		hang_up_cut_short(h);
		return;
	}
	h->c.server_closes = false;
	lb_timer_start(h->set->loop, t, REST_MS - MOMENT_MS);
}

/*
 * Returns the hang-up to cut short for the sake of the newest. A login or query that is left
 * unfinished does the most harm.
 */
static struct hang_up *hang_up_find_spare(struct lb_hang_ups *set)
{
	for (struct lb_list *node = set->all.next; node != set->all.prev; node = node->next)
		if (!hang_up_of(node)->c.login)
			return hang_up_of(node);
	return hang_up_of(set->all.next);
}

/* Returns how long the backend may take. Keepalives find out if another host has its address. */
static uint64_t hang_up_prepare_wait(const struct lb_check_connection *c)
{
	static const int on = 1, seconds = 2, tries = 3;

	if (!c->is_watched)
		return c->server_closes ? MOMENT_MS : REST_MS;
	(void)setsockopt(c->fd, IPPROTO_TCP, TCP_KEEPIDLE, &seconds, sizeof(seconds));
	(void)setsockopt(c->fd, IPPROTO_TCP, TCP_KEEPINTVL, &seconds, sizeof(seconds));
	(void)setsockopt(c->fd, IPPROTO_TCP, TCP_KEEPCNT, &tries, sizeof(tries));
	(void)setsockopt(c->fd, SOL_SOCKET, SO_KEEPALIVE, &on, sizeof(on));
	return LB_HANG_UP_WATCH_MS;
}

bool lb_hang_up_goes_on(const struct lb_hang_ups *set, uint64_t number)
{
	for (struct lb_list *node = set->all.next; node != &set->all; node = node->next)
		if (hang_up_of(node)->number == number)
			return true;
	return false;
}

uint64_t lb_hang_up(struct lb_hang_ups *set, const struct lb_check_connection *c)
{
	uint64_t number = ++set->numbers;
	struct hang_up *h = calloc(1, sizeof(*h));

	if (!h) {
		lb_login_rest_free(&(struct lb_login_rest *){c->login});
		lb_tls_context_release_ssl(c->ssl);
		close(c->fd);
		return number;
	}
	h->number = number;
	h->set = set;
	h->c = *c;
	h->c.tls = c->ssl ? lb_backend_tls_hold(c->tls) : NULL;
	h->watch.fd = -1;
	h->stop_ms = lb_loop_now_ms(set->loop) + (c->answered ? MOMENT_MS : STOP_MS);
	lb_timer_init(&h->timer, hang_up_on_time);
	lb_list_append(&set->all, &h->node);
	set->count++;
	if ((!c->server_closes && !c->login && !hang_up_shut(h)) || !hang_up_drain(h) ||
	    lb_watch_add(set->loop, &h->watch, c->fd, EPOLLIN, hang_up_on_event)) {
		hang_up_close(h);
		return number;
	}
	lb_timer_start(set->loop, &h->timer, hang_up_prepare_wait(c));
	if (set->count > lb_hang_ups_most(set->wanted))
		hang_up_cut_short(hang_up_find_spare(set));
	return number;
}

void lb_hang_ups_init(struct lb_hang_ups *set, struct lb_loop *loop)
{
	*set = (struct lb_hang_ups){.loop = loop};
	lb_list_init(&set->all);
}

/* Waits until the backend has closed, or the time is over. */
static void hang_up_complete(struct hang_up *h)
{
	struct pollfd wait = {.fd = h->c.fd, .events = POLLIN};

	while (hang_up_drain(h)) {
		uint64_t now = lb_clock_ms();

		if (now >= h->stop_ms)
			break;
		(void)poll(&wait, 1, (int)(h->stop_ms - now));
	}
	hang_up_close(h);
}

void lb_hang_ups_fini(struct lb_hang_ups *set)
{
	/* Their times run side by side, so the sum of all waits is no longer than the longest. */
	while (!lb_list_empty(&set->all))
		hang_up_complete(hang_up_of(set->all.next));
}
