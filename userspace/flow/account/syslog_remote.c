/* SPDX-License-Identifier: MIT */
/*
 * See syslog_remote.h. Decides which address of the server is tried when. A message over TCP is
 * held until the server's kernel has acknowledged it, and is else sent again, whole, over the next
 * connection. It arrives twice only if its acknowledgement was lost with the connection.
 */
#include "flow/account/syslog_remote.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include <linux/sockios.h>

#include "backend/discovery/resolve.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "flow/account/syslog.h"
#include "flow/account/syslog_lookup.h"

#define HELD_BYTES    (1024u * 1024u)
#define MESSAGE_BYTES 65000u /* fits into a datagram */
#define CONNECT_MS    3000u
#define RETRY_MS      1000u /* after all addresses have failed */
#define PROBE_MS      200u  /* after a failure, ICMP gets so long to refuse the first datagram */
#define DOUBT_MS      4000u /* longer than ARP takes to give up */
#define SOON_MS       10    /* acknowledgements and answers of name servers do not end poll(2) */
#define LATER_MS      200
#define REPEATS_MAX   5 /* unanswered retransmissions or window probes: at least six seconds */
#define READS_MAX     64

struct lb_syslog_remote {
	struct lb_syslog_lookup lookup;
	int priority;
	char name[LB_SYSLOG_HOST_BYTES]; /* of this host */

	int fd; /* -1: none */
	bool connecting;
	struct lb_addr peer;
	uint32_t next; /* the address to try, of lookup.found */
	uint64_t opened_ms, progress_ms;
	int failure; /* -errno that holds until <retry_ms> */
	uint64_t retry_ms;
	bool doubted;

	/* For UDP. */
	bool probing; /* the next datagram is the first after a failure */
	uint64_t pause_ms, lost;

	/* For TCP: whole messages. The first <sent> bytes have gone to the socket. */
	char *held;
	size_t sent, len;
};

int lb_syslog_remote_new(struct lb_syslog_remote **ret, const struct lb_syslog_server *server,
			 int facility)
{
	LB_AUTO(lb_syslog_remote_free) struct lb_syslog_remote *r = calloc(1, sizeof(*r));

	if (!r)
		return -ENOMEM;
	r->fd = -1;
	r->lookup.server = *server;
	r->priority = lb_syslog_priority(facility);
	r->held = server->tcp ? malloc(HELD_BYTES) : NULL;
	if ((server->tcp && !r->held) || lb_resolve_init())
		return -ENOMEM;
	*ret = LB_TAKE_PTR(r);
	return 0;
}

/* --- the socket ------------------------------------------------------------------------------- */

/* Lets go of the messages that the server has acknowledged. SIOCOUTQ also works after a reset. */
static void remote_release(struct lb_syslog_remote *r)
{
	const char *end;
	int unacked;
	size_t done;

	if (!r->held || !r->sent || ioctl(r->fd, SIOCOUTQ, &unacked) || (size_t)unacked >= r->sent)
		return;
	end = memrchr(r->held, '\n', r->sent - (size_t)unacked);
	if (!end)
		return;
	done = (size_t)(end + 1 - r->held);
	memmove(r->held, end + 1, r->len - done);
	r->len -= done;
	r->sent -= done;
	r->progress_ms = lb_clock_ms();
}

/* Counts the datagrams that ICMP has reported. Returns whether there were any. */
static bool remote_count_refused(struct lb_syslog_remote *r)
{
	uint64_t before = r->lost;

	for (int i = 0; i < 1024 && recvmsg(r->fd, &(struct msghdr){0}, MSG_ERRQUEUE) >= 0; i++)
		r->lost++;
	return r->lost != before;
}

static void remote_close(struct lb_syslog_remote *r)
{
	const struct linger reset = {.l_onoff = 1};

	if (r->fd < 0)
		return;
	remote_release(r);
	if (!r->held)
		(void)remote_count_refused(r);
	/* The kernel must not go on sending what is sent again, or counted as lost. */
	if (r->sent)
		(void)setsockopt(r->fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
	close(LB_TAKE_FD(r->fd));
	r->sent = 0;
	r->connecting = false;
}

/* Gives up the present address. Returns -EAGAIN if another one is tried at once, else <err>. */
static int remote_fail(struct lb_syslog_remote *r, int err)
{
	/* Servers restart, and close idle connections. */
	bool has_worked =
		r->held && r->fd >= 0 && !r->connecting && lb_clock_ms() - r->opened_ms >= RETRY_MS;

	remote_close(r);
	r->doubted = r->probing = true;
	if (has_worked || ++r->next < r->lookup.count)
		return -EAGAIN;
	r->next = 0;
	r->retry_ms = lb_clock_ms() + RETRY_MS;
	r->failure = err;
	return err;
}

static int remote_open(struct lb_syslog_remote *r)
{
	const int one = 1;
	bool ipv6;

	if (!r->lookup.count)
		return r->lookup.cause[0] ? -EDESTADDRREQ : -EAGAIN;
	if (lb_clock_ms() < r->retry_ms)
		return r->failure;
	r->next %= r->lookup.count;
	r->peer = r->lookup.found[r->next];
	ipv6 = r->peer.sa.sa_family == AF_INET6;
	r->opened_ms = r->progress_ms = lb_clock_ms();
	r->pause_ms = 0;
	lb_syslog_host_name(r->name);
	r->fd = socket(r->peer.sa.sa_family,
		       (r->held ? SOCK_STREAM : SOCK_DGRAM) | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	if (r->fd < 0)
		return remote_fail(r, -errno);
	if (r->held)
		(void)setsockopt(r->fd, IPPROTO_TCP, TCP_NODELAY, &one, sizeof(one));
	else
		(void)setsockopt(r->fd, ipv6 ? IPPROTO_IPV6 : IPPROTO_IP,
				 ipv6 ? IPV6_RECVERR : IP_RECVERR, &one, sizeof(one));
	r->connecting = r->held;
	if (connect(r->fd, &r->peer.sa, lb_addr_len(&r->peer)) && errno != EINPROGRESS)
		return remote_fail(r, -errno);
	return 0;
}

static int remote_take_error(const struct lb_syslog_remote *r)
{
	socklen_t len = sizeof(int);
	int error = 0;

	return getsockopt(r->fd, SOL_SOCKET, SO_ERROR, &error, &len) ? -errno : -error;
}

/* --- TCP -------------------------------------------------------------------------------------- */

static int remote_finish_connect(struct lb_syslog_remote *r)
{
	struct pollfd out = {.fd = r->fd, .events = POLLOUT};
	int err;

	if (poll(&out, 1, 0) <= 0)
		return lb_clock_ms() - r->opened_ms < CONNECT_MS ? -EAGAIN : -ETIMEDOUT;
	err = remote_take_error(r);
	r->connecting = err;
	return err;
}

/* Returns 0, or -errno if the server has closed or does not answer. A slow server answers. */
static int remote_check_alive(const struct lb_syslog_remote *r)
{
	struct tcp_info info = {0};
	socklen_t len = sizeof(info);
	char ignored[512];
	ssize_t n = 1;

	for (int i = 0; i < READS_MAX && n > 0; i++)
		n = recv(r->fd, ignored, sizeof(ignored), 0);
	if (!n || (n < 0 && errno != EAGAIN))
		return n ? -errno : -EPIPE;
	if (r->sent && !getsockopt(r->fd, IPPROTO_TCP, TCP_INFO, &info, &len) &&
	    (info.tcpi_retransmits >= REPEATS_MAX || info.tcpi_probes >= REPEATS_MAX) &&
	    info.tcpi_last_ack_recv >= CONNECT_MS)
		return -ETIMEDOUT;
	return 0;
}

static int remote_flush_tcp(struct lb_syslog_remote *r)
{
	int err = r->connecting ? remote_finish_connect(r) : 0;
	ssize_t n;

	if (!err)
		err = remote_check_alive(r);
	if (err)
		return err;
	if (r->sent < r->len) {
		n = send(r->fd, r->held + r->sent, r->len - r->sent, MSG_NOSIGNAL);
		if (n < 0 && errno != EAGAIN)
			return -errno;
		r->sent += n > 0 ? (size_t)n : 0;
	}
	remote_release(r);
	return 0;
}

/* Appends a message. Returns 0, or -EAGAIN when too many are held. */
static int remote_hold(struct lb_syslog_remote *r, const struct iovec parts[2])
{
	if (parts[0].iov_len + parts[1].iov_len >= HELD_BYTES - r->len)
		return -EAGAIN;
	if (!r->len)
		r->progress_ms = lb_clock_ms();
	for (int i = 0; i < 2; i++) {
		memcpy(r->held + r->len, parts[i].iov_base, parts[i].iov_len);
		r->len += parts[i].iov_len;
	}
	r->held[r->len++] = '\n';
	return 0;
}

/* --- UDP -------------------------------------------------------------------------------------- */

static int remote_flush_udp(struct lb_syslog_remote *r)
{
	int err = remote_take_error(r);

	/* A smaller MTU on the way costs datagrams, but the server is well. */
	if (err == -EMSGSIZE)
		(void)remote_count_refused(r);
	else if (err)
		return err;
	return lb_clock_ms() < r->pause_ms ? -EAGAIN : 0;
}

static int remote_send_datagram(struct lb_syslog_remote *r, struct iovec parts[2])
{
	const struct msghdr msg = {.msg_iov = parts, .msg_iovlen = 2};

	if (lb_clock_ms() < r->pause_ms)
		return -EAGAIN;
	if (sendmsg(r->fd, &msg, MSG_NOSIGNAL) >= 0) {
		if (r->probing) {
			r->opened_ms = lb_clock_ms();
			r->pause_ms = r->opened_ms + PROBE_MS;
		}
		r->probing = false;
		return 0;
	}
	if (errno != EAGAIN && errno != ENOBUFS && errno != EMSGSIZE)
		return remote_fail(r, -errno);
	(void)remote_count_refused(r);
	r->pause_ms = lb_clock_ms() + 1;
	return -EAGAIN;
}

/* --- both ------------------------------------------------------------------------------------- */

int lb_syslog_remote_flush(struct lb_syslog_remote *r)
{
	int err;

	/* A connection that works is kept. Datagrams follow the name: no error may ever come. */
	lb_syslog_lookup_step(&r->lookup, r->fd < 0 || !r->held);
	if (r->fd >= 0 && !r->held && !lb_syslog_lookup_has(&r->lookup, &r->peer))
		remote_close(r);
	err = r->fd < 0 ? remote_open(r) : 0;
	if (err)
		return err;
	err = r->held ? remote_flush_tcp(r) : remote_flush_udp(r);
	if (err)
		return err == -EAGAIN ? err : remote_fail(r, err);
	if ((r->held || !r->probing) && lb_clock_ms() - r->opened_ms >= DOUBT_MS)
		r->doubted = false;
	return 0;
}

ssize_t lb_syslog_remote_write(struct lb_syslog_remote *r, const char *text, size_t len)
{
	int err = lb_syslog_remote_flush(r);
	char head[LB_SYSLOG_HEAD_BYTES];
	struct iovec parts[2] = {{head, lb_syslog_format_head(r->priority, r->name, head)}};
	size_t taken = 0;

	while (!err && taken < len) {
		const char *line = text + taken, *end = memchr(line, '\n', len - taken);

		parts[1] = (struct iovec){(void *)line, end ? (size_t)(end - line) : len - taken};
		if (parts[0].iov_len + parts[1].iov_len > MESSAGE_BYTES)
			err = -EMSGSIZE;
		else
			err = r->held ? remote_hold(r, parts) : remote_send_datagram(r, parts);
		if (!err)
			taken += parts[1].iov_len + !!end;
	}
	return taken ? (ssize_t)taken : err;
}

int lb_syslog_remote_wait(const struct lb_syslog_remote *r, struct pollfd *ret)
{
	uint64_t now = lb_clock_ms();

	*ret = (struct pollfd){.fd = r->fd};
	if (r->fd < 0 && r->lookup.count)
		return now < r->retry_ms ? (int)(r->retry_ms - now) : 0;
	if (r->fd < 0)
		return r->lookup.cause[0] ? LATER_MS : SOON_MS;
	if (r->held)
		ret->events = POLLRDHUP | (r->connecting || r->sent < r->len ? POLLOUT : 0);
	if (r->pause_ms && now <= r->pause_ms + 1)
		return (int)(r->pause_ms + 1 - now);
	if (r->len || r->lookup.resolve)
		return now - r->progress_ms < RETRY_MS ? SOON_MS : LATER_MS;
	return r->connecting || (r->doubted && (r->held || !r->probing)) ? LATER_MS : -1;
}

size_t lb_syslog_remote_held(const struct lb_syslog_remote *r)
{
	size_t lines = 0;

	for (size_t i = 0; i < r->len; i++)
		lines += r->held[i] == '\n';
	return lines;
}

uint64_t lb_syslog_remote_take_lost(struct lb_syslog_remote *r)
{
	uint64_t lost = r->lost;

	r->lost = 0;
	return lost;
}

bool lb_syslog_remote_is_doubted(const struct lb_syslog_remote *r)
{
	return r->doubted;
}

const char *lb_syslog_remote_cause(const struct lb_syslog_remote *r)
{
	return !r->lookup.count && r->lookup.cause[0] ? r->lookup.cause : NULL;
}

void lb_syslog_remote_free(struct lb_syslog_remote **r)
{
	if (!*r)
		return;
	remote_close(*r);
	lb_syslog_lookup_fini(&(*r)->lookup);
	free((*r)->held);
	free(LB_TAKE_PTR(*r));
}
