/* SPDX-License-Identifier: MIT */
/* See leg_write.h. A socket whose buffer is full must never count as failed. */
#include "tcp/sockets/leg_write.h"

#include <fcntl.h>
#include <linux/sock_diag.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/param.h>
#include <sys/socket.h>

#include "tls/batch.h"
#include "tls/context.h"
#include "tls/tls.h"

static ssize_t write_told(struct lb_pair *p, struct lb_leg *leg, ssize_t n)
{
	if (n > 0)
		return n;
	if (n == 0 || errno == EAGAIN || errno == EINTR) {
		leg->writable = false;
		return 0;
	}
	p->error = errno;
	return -1;
}

/*
 * Records why OpenSSL could not write, and returns -1. tls.broken: the fault is OpenSSL's own,
 * mostly lack of memory, and the TCP connection is still alive. OpenSSL reports such a fault only
 * once: a later read just waits for bytes, whatever arrives.
 */
static int write_failed(struct lb_pair *p, struct lb_leg *leg, int error)
{
	p->error = error == SSL_ERROR_SYSCALL ? errno : 0;
	if (error == SSL_ERROR_SSL)
		p->detail = lb_tls_context_error(leg->tls.ssl);
	leg->tls.broken = !p->error;
	return -1;
}

/*
 * What result <r> of an OpenSSL call that did not write means. 0: the leg takes no bytes now; -1:
 * it failed.
 */
static int write_refused(struct lb_pair *p, struct lb_leg *leg, int r)
{
	int error = SSL_get_error(leg->tls.ssl, r);

	if (error == SSL_ERROR_WANT_WRITE || error == SSL_ERROR_WANT_READ) {
		leg->writable = false;
		return 0;
	}
	return write_failed(p, leg, error);
}

/*
 * Sends the session ticket, which a client gets before anything else. 1: it was sent, or there is
 * none; 0: not yet; -1: the leg failed.
 */
static int write_ticket(struct lb_pair *p, struct lb_leg *leg)
{
	int r = leg->tls.ssl ? lb_tls_give_ticket(lb_tls_fresh(leg)) : 1;

	return r == 1 ? 1 : write_refused(p, leg, r);
}

static ssize_t write_tls(struct lb_pair *p, struct lb_leg *leg, const char *data, size_t len)
{
	size_t n = 0;
	int r = lb_tls_batch_fill(lb_tls_fresh(leg), data, len), err;

	if (r != 1)
		return write_refused(p, leg, r);
	err = lb_tls_batch_send(leg->tls.ssl, leg->watch.fd, &n);
	if (err == -EAGAIN || err == -EINTR) {
		leg->writable = false;
		return (ssize_t)n;
	}
	if (err) {
		p->error = -err;
		return -1;
	}
	if (n)
		return (ssize_t)n;
	/* There was no batch. */
	r = SSL_write_ex(lb_tls_fresh(leg), data, len, &n);
	return r == 1 ? (ssize_t)n : write_refused(p, leg, r);
}

ssize_t lb_leg_write(struct lb_pair *p, struct lb_leg *leg, const char *data, size_t len)
{
	int r = write_ticket(p, leg);
	ssize_t n;

	if (r <= 0)
		return r;
	if (leg->tls.ssl && !leg->tls.ktls)
		return write_tls(p, leg, data, len);
	n = send(leg->watch.fd, data, len, MSG_NOSIGNAL | (leg->fin_follows ? MSG_MORE : 0));
	n = write_told(p, leg, n);
	/* A plain socket that takes only a part is full. EPOLLOUT comes when it has space again. */
	if (n > 0 && (size_t)n < len && !leg->tls.ssl)
		leg->writable = false;
	return n;
}

ssize_t lb_leg_write_pipe(struct lb_pair *p, struct lb_leg *leg, int from, size_t len)
{
	int r = write_ticket(p, leg);

	if (r <= 0)
		return r;
	return write_told(
		p, leg,
		splice(from, NULL, leg->watch.fd, NULL, len, SPLICE_F_MOVE | SPLICE_F_NONBLOCK));
}

size_t lb_leg_write_space(const struct lb_leg *leg)
{
	uint32_t memory[SK_MEMINFO_VARS] = {0};
	socklen_t len = sizeof(memory);

	(void)getsockopt(leg->watch.fd, SOL_SOCKET, SO_MEMINFO, memory, &len);
	if (memory[SK_MEMINFO_WMEM_QUEUED] > memory[SK_MEMINFO_SNDBUF])
		return 0;
	return memory[SK_MEMINFO_SNDBUF] - memory[SK_MEMINFO_WMEM_QUEUED];
}

size_t lb_leg_write_window(const struct lb_leg *leg)
{
	struct tcp_info info = {0};
	socklen_t len = sizeof(info);
	uint64_t window, used;

	(void)getsockopt(leg->watch.fd, IPPROTO_TCP, TCP_INFO, &info, &len);
	window = MIN(info.tcpi_snd_wnd, (uint64_t)info.tcpi_snd_cwnd * info.tcpi_snd_mss);
	used = (uint64_t)info.tcpi_unacked * info.tcpi_snd_mss + info.tcpi_notsent_bytes;
	return window > used ? (size_t)(window - used) : 0;
}

int lb_leg_write_goodbye(struct lb_pair *p, struct lb_leg *leg)
{
	int r = write_ticket(p, leg), error;

	if (r <= 0)
		return r;
	r = SSL_shutdown(lb_tls_fresh(leg));
	if (r >= 0)
		return 1;
	error = SSL_get_error(leg->tls.ssl, r);
	if (error == SSL_ERROR_WANT_WRITE) {
		leg->writable = false;
		return 0;
	}
	/*
	 * The other direction reads the peer's close_notify. OpenSSL marks ours as sent before it
	 * writes it, so the mark is also set when the connection is lost; the loss makes an event
	 * of its own.
	 */
	if (error == SSL_ERROR_WANT_READ ||
	    (error != SSL_ERROR_SSL && SSL_get_shutdown(leg->tls.ssl) & SSL_SENT_SHUTDOWN))
		return 1;
	return write_failed(p, leg, error);
}
