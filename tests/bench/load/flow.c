/* SPDX-License-Identifier: MIT */
/* Takes each job of the client from its connect to its last answer, and counts the outcome. */
#include "flow.h"

#include <err.h>
#include <errno.h>
#include <math.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/param.h>
#include <unistd.h>

#include <openssl/err.h>
#include <openssl/ssl.h>

#define FLOWS_MAX    65536
#define KEPT_MAX     64
#define PATIENCE_S   5.0 /* a job fails after so long without progress */
#define SERVER_NAME  "shop.example"
#define PROXY_HEADER "PROXY TCP4 192.0.2.7 192.0.2.1 40000 443\r\n"

/* Web-like traffic. Each pause is random, between zero and twice its mean. */
#define WEB_MORE_REQUESTS 2.5 /* mean of an exponential distribution, before it is rounded down */
#define WEB_REQUESTS_MAX  8
#define WEB_SIGMA         1.8 /* of the log-normal size of answers */
#define WEB_HEADER_BYTES  100
#define WEB_THINK_S       0.1 /* between requests */
#define WEB_LINGER_S      0.7 /* after the last answer */

enum state {
	UNUSED,
	CONNECTING,
	SHAKING,  /* in the TLS handshake */
	GREETING, /* waits for the answer to a ClientHello that the balancer only reads */
	READING,
	CLOSING, /* waits for the backend's FIN */
	RESTING, /* has a timer, or is a kept connection without a job */
	CUT,     /* got data or its end while it was resting */
};

struct flow {
	enum state state;
	int fd;
	SSL *ssl;
	unsigned int requests; /* still to send */
	size_t unread;         /* of the current answer */
	double due;            /* when the job was due; 0 after its first answer */
	double progress;       /* time of the last event */
	unsigned short random[3];
};

struct tally tally;

static struct {
	const struct addrinfo *to;
	const struct traffic *traffic;
	enum protocol protocol;
	int epoll, highest_fd;
	SSL_CTX *tls;
	char *hello;
	size_t hello_bytes;
	struct flow flows[FLOWS_MAX]; /* by descriptor */
	struct flow *idle[KEPT_MAX];  /* a queue of kept connections without a job */
	unsigned int idle_in, idle_out;
	double next_sweep;
} all;

static void flow_close(struct flow *flow)
{
	SSL_free(flow->ssl);
	close(flow->fd);
	flow->state = UNUSED;
}

static void flow_count_failure(int error)
{
	tally.running--;
	tally.failed++;
	tally.last_error = error;
}

static void flow_fail(struct flow *flow, int error)
{
	ERR_clear_error();
	flow_count_failure(error);
	flow_close(flow);
}

static void flow_succeed(struct flow *flow)
{
	tally.running--;
	tally.served++;
	if (all.traffic->kept) {
		flow->state = RESTING;
		all.idle[all.idle_in++ % KEPT_MAX] = flow;
		return;
	}
	if (flow->ssl)
		SSL_shutdown(flow->ssl);
	flow_close(flow);
}

/* Sends a message, which always fits into the empty socket buffer, and awaits its answer. */
static void flow_send(struct flow *flow, const void *message, size_t length, enum state next)
{
	ssize_t sent = flow->ssl ? SSL_write(flow->ssl, message, (int)length)
				 : write(flow->fd, message, length);

	flow->state = next;
	flow->progress = now();
	if (sent != (ssize_t)length)
		flow_fail(flow, errno);
}

static unsigned int flow_answer_bytes(struct flow *flow)
{
	double radius, normal;

	if (!all.traffic->is_web)
		return all.traffic->answer_bytes;
	radius = sqrt(-2 * log(1 - erand48(flow->random)));
	normal = radius * cos(2 * M_PI * erand48(flow->random));
	return (unsigned int)fmin(
		WEB_HEADER_BYTES + all.traffic->answer_bytes * exp(WEB_SIGMA * normal), ANSWER_MAX);
}

static bool flow_is_closed_by_backend(void)
{
	return !all.traffic->is_web && !all.traffic->kept && all.protocol != UDP;
}

static void flow_request(struct flow *flow)
{
	bool has_header = all.protocol == PROXY && flow->state == CONNECTING;
	size_t header = has_header ? strlen(PROXY_HEADER) : 0;
	unsigned int bytes = flow_answer_bytes(flow);
	struct request request = {
		.type = RECORD_DATA,
		.length = htons(sizeof(request) - RECORD_HEADER),
		.answer_bytes = htonl(bytes),
		.is_last = flow_is_closed_by_backend(),
	};
	char message[sizeof(PROXY_HEADER) + sizeof(request)] = PROXY_HEADER;

	memcpy(message + header, &request, sizeof(request));
	flow->requests--;
	flow->unread = all.protocol == UDP ? sizeof(request) : bytes;
	flow_send(flow, message, header + sizeof(request), READING);
}

static void flow_on_answer(struct flow *flow)
{
	if (flow->due) {
		double bucket = log(fmax((now() - flow->due) * 1e6, 1)) / log(LATENCY_STEP);

		tally.latencies[(size_t)fmin(bucket, LATENCY_BUCKETS - 1)]++;
		flow->due = 0;
	}
	if (all.traffic->is_web) {
		double mean = flow->requests ? WEB_THINK_S : WEB_LINGER_S;

		flow->state = RESTING;
		if (!timers_add(now() + 2 * mean * erand48(flow->random), flow))
			flow_fail(flow, ENOBUFS);
	} else if (flow_is_closed_by_backend()) {
		flow->state = CLOSING;
	} else {
		flow_succeed(flow);
	}
}

/* Like recv(). A buffer of this size takes a whole TLS record, so OpenSSL holds nothing back. */
static ssize_t flow_receive(struct flow *flow)
{
	static char bytes[1 << 18];
	int got;

	if (!flow->ssl)
		return recv(flow->fd, bytes, sizeof(bytes), MSG_TRUNC);
	got = SSL_read(flow->ssl, bytes, sizeof(bytes));
	if (got > 0 || SSL_get_error(flow->ssl, got) == SSL_ERROR_ZERO_RETURN)
		return MAX(got, 0);
	errno = SSL_get_error(flow->ssl, got) == SSL_ERROR_WANT_READ ? EAGAIN : EPROTO;
	return -1;
}

static void flow_read(struct flow *flow)
{
	ssize_t got = flow_receive(flow);

	if (got < 0) {
		if (errno != EAGAIN)
			flow_fail(flow, errno);
	} else if (!got && flow->state == CLOSING) {
		flow_succeed(flow);
	} else if (!got || (size_t)got > flow->unread) {
		flow_fail(flow, got ? EMSGSIZE : ECONNABORTED);
	} else {
		tally.bytes += (size_t)got;
		flow->unread -= (size_t)got;
		if (!flow->unread && flow->state == GREETING)
			flow_request(flow);
		else if (!flow->unread)
			flow_on_answer(flow);
	}
}

static SSL *flow_new_ssl(void)
{
	SSL *ssl = SSL_new(all.tls);

	if (!ssl || !SSL_set_tlsext_host_name(ssl, (char[]){SERVER_NAME}))
		errx(1, "OpenSSL cannot begin a connection");
	return ssl;
}

static void flow_shake(struct flow *flow)
{
	int result = SSL_connect(flow->ssl);

	flow->state = SHAKING;
	if (result == 1)
		flow_request(flow);
	else if (SSL_get_error(flow->ssl, result) != SSL_ERROR_WANT_READ)
		flow_fail(flow, EPROTO);
}

static void flow_on_connected(struct flow *flow)
{
	watch(all.epoll, EPOLL_CTL_MOD, flow->fd, EPOLLIN, flow);
	if (all.protocol == TLS) {
		setsockopt(flow->fd, IPPROTO_TCP, TCP_NODELAY, &(int){1}, sizeof(int));
		flow->ssl = flow_new_ssl();
		SSL_set_fd(flow->ssl, flow->fd);
		flow_shake(flow);
	} else if (all.protocol == SNI) {
		flow->unread = HELLO_ANSWER;
		flow_send(flow, all.hello, all.hello_bytes, GREETING);
	} else {
		flow_request(flow);
	}
}

static void flow_on_event(struct flow *flow)
{
	flow->progress = now();
	if (flow->state == CONNECTING) {
		flow_on_connected(flow);
	} else if (flow->state == SHAKING) {
		flow_shake(flow);
	} else if (flow->state != RESTING) {
		flow_read(flow);
	} else if (flow_receive(flow) >= 0 || errno != EAGAIN) {
		/* A timer or the idle queue still points to it, so it fails later. */
		flow->state = CUT;
		watch(all.epoll, EPOLL_CTL_DEL, flow->fd, 0, NULL);
	}
}

static void flow_resume(struct flow *flow)
{
	if (flow->state == CUT)
		flow_fail(flow, ECONNABORTED);
	else if (flow->requests)
		flow_request(flow);
	else
		flow_succeed(flow);
}

static void flow_open(double due, uint64_t seed)
{
	int type = all.protocol == UDP ? SOCK_DGRAM : SOCK_STREAM;
	int fd = socket(all.to->ai_family, type | SOCK_NONBLOCK, 0);
	struct flow *flow;

	if (fd < 0 || fd >= FLOWS_MAX) {
		flow_count_failure(fd < 0 ? errno : EMFILE);
		if (fd >= 0)
			close(fd);
		return;
	}
	all.highest_fd = MAX(all.highest_fd, fd);
	flow = &all.flows[fd];
	*flow = (struct flow){CONNECTING, fd, .requests = 1, .due = due, .progress = now()};
	memcpy(flow->random, &seed, sizeof(flow->random));
	if (all.traffic->is_web)
		flow->requests = (unsigned int)fmin(
			1 - log(1 - erand48(flow->random)) * WEB_MORE_REQUESTS, WEB_REQUESTS_MAX);
	if (connect(fd, all.to->ai_addr, all.to->ai_addrlen) && errno != EINPROGRESS)
		flow_fail(flow, errno);
	else
		watch(all.epoll, EPOLL_CTL_ADD, fd, EPOLLOUT, flow);
}

bool flows_begin(double due, uint64_t seed)
{
	unsigned int kept = all.traffic->kept, idle = all.idle_in - all.idle_out;
	struct flow *flow;

	if (kept && tally.running == kept)
		return false;
	tally.running++;
	if (!kept || tally.running + idle <= kept) {
		flow_open(due, seed);
		return true;
	}
	flow = all.idle[all.idle_out++ % KEPT_MAX];
	flow->due = due;
	flow->requests = 1;
	flow_resume(flow);
	return true;
}

static void flows_sweep(void)
{
	double time = now();

	if (time < all.next_sweep)
		return;
	all.next_sweep = time + PATIENCE_S / 10;
	for (struct flow *flow = all.flows; flow <= all.flows + all.highest_fd; flow++)
		if (flow->state != UNUSED && flow->state != RESTING && flow->state != CUT &&
		    time > flow->progress + PATIENCE_S)
			flow_fail(flow, ETIMEDOUT);
}

void flows_work(void)
{
	struct epoll_event events[EVENTS_MAX];
	int count = epoll_wait(all.epoll, events, EVENTS_MAX, 0);
	struct flow *flow;

	for (int i = 0; i < count; i++)
		flow_on_event(events[i].data.ptr);
	while ((flow = timers_take()))
		flow_resume(flow);
	flows_sweep();
}

/* Fixes the cipher and the key exchange, so that every balancer does the same work. */
static void flows_init_tls(void)
{
	BIO *written = BIO_new(BIO_s_mem());
	SSL *ssl;

	all.tls = SSL_CTX_new(TLS_client_method());
	if (!written || !all.tls || !SSL_CTX_set_ciphersuites(all.tls, "TLS_AES_128_GCM_SHA256") ||
	    !SSL_CTX_set1_groups_list(all.tls, (char[]){"X25519:P-256"}))
		errx(1, "OpenSSL lacks AES-128-GCM or X25519");
	SSL_CTX_set_options(all.tls, SSL_OP_IGNORE_UNEXPECTED_EOF);

	/* This connection is never freed: it holds the ClientHello that all flows of SNI send. */
	ssl = flow_new_ssl();
	SSL_set_bio(ssl, BIO_new(BIO_s_mem()), written);
	SSL_connect(ssl);
	all.hello_bytes = (size_t)BIO_get_mem_data(written, &all.hello);
}

int flows_init(const struct addrinfo *to, enum protocol protocol, const struct traffic *traffic)
{
	all.to = to;
	all.protocol = protocol;
	all.traffic = traffic;
	all.epoll = epoll_create1(0);
	if (protocol == SNI || protocol == TLS)
		flows_init_tls();
	return all.epoll;
}
