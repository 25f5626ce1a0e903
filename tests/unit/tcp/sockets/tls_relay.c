/* SPDX-License-Identifier: MIT */
/*
 * A client and a backend over loopback, each with or without TLS: client <-> leg 0, leg 1 <->
 * backend. One peer sends and closes while the relay does not run. So all its data waits in the
 * relay's socket, with a FIN or a RST behind it. The other peer reads slowly, in small portions.
 */
#include <errno.h>
#include <fcntl.h>
#include <linux/sockios.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <poll.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <cmocka.h>
#include <openssl/err.h>
#include <openssl/ssl.h>
#include <openssl/x509.h>

#include "base/cleanup.h"
#include "tcp/sockets/tls_relay.h"
#include "tcp/sockets/urgent.h"
#include "tls/batch.h"
#include "tls/context.h"

#define WORDS     50000 /* bytes that fit in a fresh socket */
#define PORTION   1000
#define SMALL     4096 /* buffer size: the relay soon has to wait for the reader */
#define TURNS_MAX 20000000

enum end { OPEN, FIN, RST };

struct peer {
	int fd;
	SSL *ssl; /* NULL: plain */
	size_t heard;
	enum end end;
	bool goodbye;
};

static struct {
	struct lb_carrier_env env;
	struct lb_pair pair;
	struct peer peer[2];
	struct lb_task tick;
	int turns;
	bool ended, clean;
	enum lb_reason reason;
	SSL_CTX *server, *client;
	char words[WORDS];
	unsigned int sends; /* the relay's calls of send(2); OpenSSL calls write(2) */
	size_t cut_send_at; /* the next of them takes only so many bytes; 0: no limit */
} fx;

ssize_t send(int fd, const void *data, size_t len, int flags)
{
	if (fd != fx.peer[0].fd && fd != fx.peer[1].fd) {
		fx.sends++;
		len = fx.cut_send_at ? fx.cut_send_at : len;
		fx.cut_send_at = 0;
	}
	return sendto(fd, data, len, flags, NULL, 0);
}

/* --- the pair --------------------------------------------------------------------------------- */

static void on_leg(struct lb_watch *w, uint32_t events)
{
	struct lb_leg *leg = lb_container_of(w, struct lb_leg, watch);

	if (!fx.ended)
		fx.pair.carrier->event(&fx.pair, leg->index, events);
}

/* Does what the session does at the end of a flow, but frees no memory. */
static void on_end(struct lb_pair *p, enum lb_reason reason, bool clean)
{
	const struct linger reset = {.l_onoff = 1, .l_linger = 0};

	assert_false(fx.ended);
	fx.ended = true;
	fx.reason = reason;
	fx.clean = clean;
	lb_carrier_quiesce(p);
	if (p->carrier->quit)
		p->carrier->quit(p, clean);
	for (unsigned int i = 0; i < 2; i++) {
		int fd = p->leg[i].watch.fd;

		if (!clean)
			(void)setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
		lb_watch_remove(p->env->loop, &p->leg[i].watch);
		close(fd);
		lb_tls_relay_release(&p->leg[i]);
	}
	p->carrier->stop(p);
}

/* --- connections ------------------------------------------------------------------------------ */

/* Sets a certificate that no peer verifies. */
static void identify(SSL_CTX *ctx)
{
	EVP_PKEY *key = EVP_EC_gen("P-256");
	X509 *cert = X509_new();

	assert_non_null(key);
	X509_gmtime_adj(X509_getm_notBefore(cert), 0);
	X509_gmtime_adj(X509_getm_notAfter(cert), 3600);
	assert_int_equal(X509_set_pubkey(cert, key), 1);
	assert_int_not_equal(X509_sign(cert, key, EVP_sha256()), 0);
	assert_int_equal(SSL_CTX_use_certificate(ctx, cert), 1);
	assert_int_equal(SSL_CTX_use_PrivateKey(ctx, key), 1);
	X509_free(cert);
	EVP_PKEY_free(key);
}

static void set_size(int fd, int which, int bytes)
{
	assert_int_equal(setsockopt(fd, SOL_SOCKET, which, &bytes, sizeof(bytes)), 0);
}

/*
 * Connects a peer with the relay. Much data fits on the way to the relay, little on the way to the
 * peer.
 */
static void connect_ends(int ends[2])
{
	struct sockaddr_in addr = {.sin_family = AF_INET,
				   .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
	socklen_t len = sizeof(addr);
	int listener = socket(AF_INET, SOCK_STREAM, 0);

	set_size(listener, SO_RCVBUF, 4 * WORDS);
	assert_int_equal(bind(listener, (struct sockaddr *)&addr, len), 0);
	assert_int_equal(listen(listener, 1), 0);
	assert_int_equal(getsockname(listener, (struct sockaddr *)&addr, &len), 0);
	ends[0] = socket(AF_INET, SOCK_STREAM, 0);
	set_size(ends[0], SO_RCVBUF, SMALL);
	set_size(ends[0], SO_SNDBUF, 4 * WORDS);
	assert_int_equal(connect(ends[0], (struct sockaddr *)&addr, len), 0);
	ends[1] = accept4(listener, NULL, NULL, SOCK_NONBLOCK);
	assert_true(ends[1] >= 0);
	set_size(ends[1], SO_SNDBUF, SMALL);
	close(listener);
}

static SSL *speaks(SSL_CTX *ctx, int fd, bool server)
{
	SSL *ssl = SSL_new(ctx);

	assert_non_null(ssl);
	assert_int_equal(SSL_set_fd(ssl, fd), 1);
	if (server)
		SSL_set_accept_state(ssl);
	else
		SSL_set_connect_state(ssl);
	return ssl;
}

/*
 * Makes the handshake with both ends in this thread. The server's two session tickets stay unread.
 */
static void shake(SSL *server, SSL *client)
{
	int done = 0;

	for (int turn = 0; turn < 100000 && done != 3; turn++) {
		ERR_clear_error();
		done |= SSL_do_handshake(client) == 1;
		ERR_clear_error();
		done |= (SSL_do_handshake(server) == 1) << 1;
	}
	assert_int_equal(done, 3);
}

static void set_blocking(int fd, bool blocks)
{
	int flags = fcntl(fd, F_GETFL);

	assert_int_equal(fcntl(fd, F_SETFL, blocks ? flags & ~O_NONBLOCK : flags | O_NONBLOCK), 0);
}

static void begin(bool client_tls, bool backend_tls)
{
	const bool tls[2] = {client_tls, backend_tls};

	for (unsigned int i = 0; i < 2; i++) {
		struct lb_leg *leg = &fx.pair.leg[i];
		struct peer *peer = &fx.peer[i];
		int ends[2];

		connect_ends(ends);
		set_blocking(ends[0], false);
		peer->fd = ends[0];
		if (tls[i]) {
			bool served = i == LB_LEG_CLIENT;

			leg->tls.ssl = speaks(served ? fx.server : fx.client, ends[1], served);
			peer->ssl = speaks(served ? fx.client : fx.server, ends[0], !served);
			shake(served ? leg->tls.ssl : peer->ssl, served ? peer->ssl : leg->tls.ssl);
			lb_tls_context_watch(leg->tls.ssl, &leg->tls.heard);
		}
		assert_int_equal(
			lb_watch_add(fx.env.loop, &leg->watch, ends[1], LB_LEG_EVENTS, on_leg), 0);
	}
	lb_carrier_begin(&fx.pair);
}

static int setup(void **state)
{
	memset(&fx, 0, sizeof(fx));
	for (size_t i = 0; i < WORDS; i++)
		fx.words[i] = (char)(i % 251);
	signal(SIGPIPE, SIG_IGN);
	fx.env.sockmap_why = fx.env.graft_why = LB_WHY_NO_CAP;
	fx.env.scratch = malloc(LB_SCRATCH_BYTES);
	assert_non_null(fx.env.scratch);
	assert_int_equal(lb_loop_new(&fx.env.loop), 0);
	lb_carrier_init(&fx.pair, &fx.env, LB_ACCELERATION_RELAY);
	lb_carrier_fix(&fx.pair, &lb_tls_relay);
	fx.pair.end = on_end;
	fx.server = lb_tls_context_new(TLS_server_method());
	fx.client = lb_tls_context_new(TLS_client_method());
	identify(fx.server);
	return 0;
}

static int teardown(void **state)
{
	if (!fx.ended)
		on_end(&fx.pair, LB_REASON_DRAINED, false);
	for (unsigned int i = 0; i < 2; i++) {
		SSL_free(fx.peer[i].ssl);
		if (fx.peer[i].fd >= 0)
			close(fx.peer[i].fd);
	}
	SSL_CTX_free(fx.server);
	SSL_CTX_free(fx.client);
	lb_loop_free(fx.env.loop);
	lb_pipe_pool_fini(&fx.env.pipes);
	free(fx.env.scratch);
	return 0;
}

/* --- peers ------------------------------------------------------------------------------------ */

/*
 * <peer> sends WORDS bytes while the relay does not run. Then all of them are in the relay's
 * socket.
 */
static void say(struct peer *peer)
{
	int waiting = 1;

	set_blocking(peer->fd, true);
	if (!peer->ssl)
		assert_int_equal(send(peer->fd, fx.words, WORDS, 0), WORDS);
	/* Each call writes one record. */
	for (size_t n, said = 0; peer->ssl && said < WORDS; said += n)
		assert_int_equal(SSL_write_ex(peer->ssl, fx.words + said, WORDS - said, &n), 1);
	while (waiting)
		assert_int_equal(ioctl(peer->fd, SIOCOUTQ, &waiting), 0);
}

static void say_goodbye(struct peer *peer)
{
	assert_true(SSL_shutdown(peer->ssl) >= 0);
}

/*
 * Closes the peer's socket. The kernel sends a RST if the peer has unread data, or if it <aborts>.
 */
static void go(struct peer *peer, bool aborts)
{
	const struct linger reset = {.l_onoff = 1, .l_linger = 0};

	if (aborts)
		(void)setsockopt(peer->fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
	close(peer->fd);
	peer->fd = -1;
}

/* Like recv(2). Returns EAGAIN also after a session ticket. */
static ssize_t receive(struct peer *peer, char *buf, size_t size)
{
	size_t n = 0;
	int r;

	if (!peer->ssl)
		return recv(peer->fd, buf, size, 0);
	ERR_clear_error();
	errno = 0;
	r = SSL_read_ex(peer->ssl, buf, size, &n);
	if (r == 1)
		return (ssize_t)n;
	peer->goodbye = SSL_get_shutdown(peer->ssl) & SSL_RECEIVED_SHUTDOWN;
	if (SSL_get_error(peer->ssl, r) == SSL_ERROR_WANT_READ)
		errno = EAGAIN;
	return peer->goodbye ? 0 : -1;
}

/* <peer> reads a small portion of its data. */
static void hear(struct peer *peer)
{
	char buf[PORTION];
	ssize_t got = receive(peer, buf, sizeof(buf));

	if (got == 0)
		peer->end = FIN;
	else if (got < 0 && errno != EAGAIN)
		peer->end = RST;
	for (ssize_t i = 0; i < got; i++)
		assert_int_equal(buf[i], fx.words[peer->heard++ % WORDS]);
}

static void on_tick(struct lb_task *t)
{
	bool done = fx.ended;

	for (unsigned int i = 0; i < 2; i++) {
		struct peer *peer = &fx.peer[i];

		if (peer->fd < 0 || peer->end)
			continue;
		hear(peer);
		done = false;
		/* A peer that has read the end of the stream closes, too. */
		if (peer->end == FIN && !fx.ended)
			go(peer, false);
	}
	if (done || ++fx.turns > TURNS_MAX)
		lb_loop_stop(fx.env.loop);
	else
		lb_loop_again(fx.env.loop, t, on_tick);
}

/* Runs until the pair has ended, and each remaining peer has seen the end. */
static void run(void)
{
	fx.turns = 0;
	lb_loop_again(fx.env.loop, &fx.tick, on_tick);
	assert_int_equal(lb_loop_run(fx.env.loop), 0);
	assert_true(fx.turns <= TURNS_MAX);
}

static void assert_heard(const struct peer *peer, enum end end, enum lb_reason reason)
{
	assert_int_equal(peer->heard, WORDS);
	assert_int_equal(peer->end, end);
	assert_string_equal(lb_reason_word(fx.reason), lb_reason_word(reason));
}

/* --- tests ------------------------------------------------------------------------------------ */

/* The client's kernel sends a RST, because the session tickets are unread. */
static void all_that_a_client_has_sent_arrives_when_it_just_closes(void **state)
{
	begin(true, false);
	say(&fx.peer[0]);
	say_goodbye(&fx.peer[0]);
	go(&fx.peer[0], false);
	run();
	assert_heard(&fx.peer[1], FIN, LB_REASON_DONE);
	assert_int_equal(fx.pair.error, 0);
}

static void the_same_when_it_is_encrypted_again(void **state)
{
	begin(true, true);
	say(&fx.peer[0]);
	say_goodbye(&fx.peer[0]);
	go(&fx.peer[0], false);
	run();
	assert_heard(&fx.peer[1], FIN, LB_REASON_DONE);
	assert_true(fx.peer[1].goodbye);
}

static void a_reset_without_a_close_notify_stays_one(void **state)
{
	begin(true, false);
	say(&fx.peer[0]);
	go(&fx.peer[0], false);
	run();
	assert_heard(&fx.peer[1], RST, LB_REASON_RESET_BY_CLIENT);
	assert_int_equal(fx.pair.error, ECONNRESET);
}

static void it_is_an_end_where_the_rule_says_so(void **state)
{
	begin(true, false);
	fx.pair.tls.fin_for_cut = true;
	say(&fx.peer[0]);
	go(&fx.peer[0], false);
	run();
	assert_heard(&fx.peer[1], FIN, LB_REASON_RESET_BY_CLIENT);
}

static void a_fin_without_a_close_notify_is_a_cut(void **state)
{
	begin(true, false);
	say(&fx.peer[0]);
	shutdown(fx.peer[0].fd, SHUT_WR);
	fx.peer[0].end = FIN; /* the client does not read */
	run();
	assert_heard(&fx.peer[1], RST, LB_REASON_TLS_TRUNCATED);
}

/* The other direction goes on, so the client also hears that the backend has ended. */
static void a_fin_is_an_end_where_the_rule_says_so(void **state)
{
	begin(true, false);
	fx.pair.tls.fin_for_cut = true;
	say(&fx.peer[0]);
	shutdown(fx.peer[0].fd, SHUT_WR);
	set_blocking(fx.peer[0].fd, false);
	run();
	assert_heard(&fx.peer[1], FIN, LB_REASON_TLS_TRUNCATED);
	assert_true(fx.peer[0].goodbye);
}

static void half_a_record_is_a_cut_whatever_the_rule_says(void **state)
{
	begin(true, false);
	fx.pair.tls.fin_for_cut = true;
	say(&fx.peer[0]);
	assert_int_equal(send(fx.peer[0].fd, "\x17\x03\x03\x01\x00half", 9, 0), 9);
	shutdown(fx.peer[0].fd, SHUT_WR);
	fx.peer[0].end = FIN;
	run();
	assert_heard(&fx.peer[1], RST, LB_REASON_TLS_TRUNCATED);
}

/* A server does this when it responds before it has read the whole request. */
static void the_answer_of_a_backend_that_resets_arrives(void **state)
{
	begin(true, false);
	say(&fx.peer[1]);
	go(&fx.peer[1], true);
	set_blocking(fx.peer[0].fd, false);
	run();
	assert_heard(&fx.peer[0], RST, LB_REASON_RESET_BY_BACKEND);
}

/*
 * The backend has not read everything. So the flow does not count as done, although the response is
 * complete.
 */
static void the_same_of_a_backend_with_tls(void **state)
{
	begin(false, true);
	say(&fx.peer[1]);
	say_goodbye(&fx.peer[1]);
	go(&fx.peer[1], true);
	set_blocking(fx.peer[0].fd, false);
	run();
	assert_heard(&fx.peer[0], FIN, LB_REASON_RESET_BY_BACKEND);
}

/*
 * The reset comes after epoll has reported both sockets readable. A write then gets the socket's
 * error, and the read in the same iteration finds only the end of the stream.
 */
static void check_reset_that_a_write_finds(void)
{
	struct pollfd backend = {};

	say(&fx.peer[0]);
	go(&fx.peer[1], true);
	backend.fd = fx.pair.leg[1].watch.fd;
	assert_int_equal(poll(&backend, 1, 10000), 1);
	fx.pair.leg[0].readable = true;
	fx.pair.carrier->event(&fx.pair, 1, EPOLLIN | EPOLLOUT);
	set_blocking(fx.peer[0].fd, false);
	run();
	assert_int_equal(fx.peer[0].end, RST);
	assert_int_equal(fx.reason, LB_REASON_RESET_BY_BACKEND);
}

static void a_reset_that_a_write_finds_first_stays_one(void **state)
{
	begin(true, false);
	check_reset_that_a_write_finds();
}

/* The tests of relay.c have no TCP sockets. */
static void so_it_does_in_the_relay_without_tls(void **state)
{
	fx.pair.carrier = &lb_relay;
	begin(false, false);
	check_reset_that_a_write_finds();
}

/*
 * The backend is blocked in sending, and would never read. So the relay discards the response,
 * which no client waits for.
 */
static void a_backend_that_answers_a_client_that_is_gone_hears_all(void **state)
{
	static const char answer[16 * WORDS];

	begin(true, false);
	say(&fx.peer[0]);
	say_goodbye(&fx.peer[0]);
	go(&fx.peer[0], false);
	assert_true(send(fx.peer[1].fd, answer, sizeof(answer), 0) > 0);
	run();
	assert_heard(&fx.peer[1], FIN, LB_REASON_DONE);
}

/* --- what a message costs --------------------------------------------------------------------- */

/*
 * Puts <len> bytes of the client in the relay's socket, and gives the relay only the event for
 * them.
 */
static void deliver(const char *data, size_t len, int flags, uint32_t events)
{
	int fd = fx.pair.leg[LB_LEG_CLIENT].watch.fd, unread = 0;

	assert_int_equal(send(fx.peer[0].fd, data, len, flags), len);
	while ((size_t)unread < len)
		assert_int_equal(ioctl(fd, SIOCINQ, &unread), 0);
	fx.pair.carrier->event(&fx.pair, LB_LEG_CLIENT, events);
	assert_int_equal(fx.pair.dir[LB_LEG_CLIENT].bytes, len);
}

/*
 * A short read must mean again that the socket is empty. Otherwise each later message would cost a
 * second recv(2).
 */
static void once_urgent_data_was_read_a_short_read_is_the_end_again(void **state)
{
	begin(false, true);
	lb_urgent_keep(fx.pair.leg[LB_LEG_CLIENT].watch.fd);
	deliver("!", 1, MSG_OOB, EPOLLIN | EPOLLPRI);
	assert_false(fx.pair.leg[LB_LEG_CLIENT].until_empty);
}

static void a_small_message_below_a_limit_takes_one_iteration(void **state)
{
	struct lb_bucket bucket;
	struct lb_budget budget = {.bucket = {&bucket, &bucket}};

	lb_bucket_init(&bucket, 1000000);
	begin(false, true);
	fx.pair.dir[LB_LEG_CLIENT].budget = &budget;
	deliver("message", 7, 0, EPOLLIN);
	assert_false(fx.pair.again.queued);
	fx.pair.dir[LB_LEG_CLIENT].budget = NULL;
}

/* --- several records at once ------------------------------------------------------------------ */

/* The peer of leg <d> sends WORDS bytes, and the relay gets one event. Its sink has space. */
static void pass_words(unsigned int d)
{
	set_size(fx.pair.leg[d ^ 1].watch.fd, SO_SNDBUF, 4 * WORDS);
	say(&fx.peer[d]);
	set_blocking(fx.peer[d].fd, false);
	fx.pair.carrier->event(&fx.pair, d, EPOLLIN);
}

static bool has_batch(unsigned int leg)
{
	return SSL_get_wbio(fx.pair.leg[leg].tls.ssl) != SSL_get_rbio(fx.pair.leg[leg].tls.ssl);
}

static void check_one_call(bool client_tls, bool backend_tls, unsigned int d)
{
	begin(client_tls, backend_tls);
	pass_words(d);
	assert_int_equal(fx.sends, 1);
	assert_int_equal(fx.pair.dir[d].bytes, WORDS);
	assert_false(fx.pair.leg[d ^ 1].tls.ssl && has_batch(d ^ 1));
	while (fx.peer[d ^ 1].heard < WORDS && !fx.peer[d ^ 1].end)
		hear(&fx.peer[d ^ 1]);
	assert_int_equal(fx.peer[d ^ 1].heard, WORDS);
}

static void four_records_for_a_client_leave_in_one_call(void **state)
{
	check_one_call(true, false, LB_LEG_BACKEND);
}

static void four_records_of_a_client_leave_in_one_call(void **state)
{
	check_one_call(true, false, LB_LEG_CLIENT);
}

static void so_they_do_when_they_are_encrypted_again(void **state)
{
	check_one_call(true, true, LB_LEG_CLIENT);
}

/* Padding makes the short last record a full one, for which the batch has no room. */
static void padded_records_arrive_without_a_further_event(void **state)
{
	begin(true, false);
	assert_true(SSL_set_block_padding(fx.pair.leg[LB_LEG_CLIENT].tls.ssl, LB_TLS_RECORD_BYTES));
	pass_words(LB_LEG_BACKEND);
	assert_int_equal(fx.pair.dir[LB_LEG_BACKEND].bytes, WORDS);
	while (fx.peer[0].heard < WORDS && !fx.peer[0].end)
		hear(&fx.peer[0]);
	assert_int_equal(fx.peer[0].heard, WORDS);
}

/* The client's socket takes one record and a part of the second. */
static void begin_with_a_waiting_batch(void)
{
	begin(true, false);
	fx.cut_send_at = LB_TLS_RECORD_BYTES + PORTION;
	pass_words(LB_LEG_BACKEND);
	assert_true(has_batch(LB_LEG_CLIENT));
	fx.pair.leg[LB_LEG_CLIENT].writable = true;
}

static void only_whole_records_count_and_the_close_notify_follows_the_rest(void **state)
{
	begin_with_a_waiting_batch();
	assert_int_equal(fx.pair.dir[LB_LEG_BACKEND].bytes, LB_TLS_RECORD_BYTES);
	assert_false(fx.pair.carrier->clean(&fx.pair));
	go(&fx.peer[1], false);
	run();
	assert_int_equal(fx.peer[0].heard, WORDS);
	assert_true(fx.peer[0].goodbye);
	assert_int_equal(fx.pair.dir[LB_LEG_BACKEND].bytes, WORDS);
}

static void an_alert_does_not_overtake_a_waiting_batch(void **state)
{
	begin_with_a_waiting_batch();
	assert_int_equal(SSL_shutdown(fx.pair.leg[LB_LEG_CLIENT].tls.ssl), 0);
	run();
	assert_int_equal(fx.peer[0].heard, WORDS);
	assert_true(fx.peer[0].goodbye);
}

static void count_key_updates(int writing, int version, int type, const void *data, size_t len,
			      SSL *ssl, void *count)
{
	*(int *)count += !writing && type == SSL3_RT_HANDSHAKE &&
			 *(const unsigned char *)data == SSL3_MT_KEY_UPDATE;
}

static void a_key_update_is_answered_behind_a_waiting_batch(void **state)
{
	int answers = 0;

	begin_with_a_waiting_batch();
	SSL_set_msg_callback(fx.peer[0].ssl, count_key_updates);
	SSL_set_msg_callback_arg(fx.peer[0].ssl, &answers);
	assert_int_equal(SSL_key_update(fx.peer[0].ssl, SSL_KEY_UPDATE_REQUESTED), 1);
	say(&fx.peer[0]);
	set_blocking(fx.peer[0].fd, false);
	fx.pair.leg[LB_LEG_CLIENT].readable = true;
	say(&fx.peer[1]);
	set_blocking(fx.peer[1].fd, false);
	shutdown(fx.peer[1].fd, SHUT_WR);
	run();
	assert_int_equal(fx.peer[0].heard, 2 * WORDS);
	assert_int_equal(answers, 1);
}

/* The backend is slow, so the relay has read the broken record long before it may report it. */
static void the_records_in_front_of_a_broken_one_arrive(void **state)
{
	static const char broken[5 + 32] = "\x17\x03\x03\x00\x20";

	begin(true, false);
	say(&fx.peer[0]);
	assert_int_equal(send(fx.peer[0].fd, broken, sizeof(broken), 0), sizeof(broken));
	fx.peer[0].end = FIN;
	run();
	assert_heard(&fx.peer[1], RST, LB_REASON_TLS_FAILED);
	assert_string_equal(fx.pair.detail, "decryption failed or bad record mac");
}

/* The payload ends with a full record, so the read that wants another one finds the reset. */
static void a_reset_behind_full_records_stays_one(void **state)
{
	struct pollfd client = {};
	size_t n;

	begin(true, false);
	assert_int_equal(SSL_write_ex(fx.peer[0].ssl, fx.words, WORDS, &n), 1);
	go(&fx.peer[0], true);
	client.fd = fx.pair.leg[LB_LEG_CLIENT].watch.fd;
	assert_int_equal(poll(&client, 1, 10000), 1);
	run();
	assert_int_equal(fx.peer[1].heard, LB_TLS_RECORD_BYTES);
	assert_int_equal(fx.peer[1].end, RST);
	assert_int_equal(fx.pair.error, ECONNRESET);
}

static void a_stalled_stream_in_bulk_holds_at_most_a_record(void **state)
{
	const struct lb_direction *dir = &fx.pair.dir[LB_LEG_BACKEND];

	begin(true, false);
	fx.pair.dir[LB_LEG_BACKEND].full_reads = 1;
	say(&fx.peer[1]);
	fx.pair.carrier->event(&fx.pair, LB_LEG_BACKEND, EPOLLIN);
	assert_in_range(dir->held_end - dir->held_at, 1, LB_TLS_RECORD_BYTES);
	assert_false(has_batch(LB_LEG_CLIENT));
}

/* The send buffer has space, but the peer's window is small. */
static void so_it_does_below_a_low_water_mark(void **state)
{
	const int mark = 1;
	struct lb_direction *dir = &fx.pair.dir[LB_LEG_BACKEND];
	int fd;

	begin(true, false);
	fd = fx.pair.leg[LB_LEG_CLIENT].watch.fd;
	set_size(fd, SO_SNDBUF, 4 * WORDS);
	assert_int_equal(setsockopt(fd, IPPROTO_TCP, TCP_NOTSENT_LOWAT, &mark, sizeof(mark)), 0);
	dir->full_reads = 1;
	say(&fx.peer[1]);
	fx.pair.carrier->event(&fx.pair, LB_LEG_BACKEND, EPOLLIN);
	assert_in_range(dir->held_end - dir->held_at, 1, LB_TLS_RECORD_BYTES);
	assert_false(has_batch(LB_LEG_CLIENT));
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
	const struct CMUnitTest tests[] = {
		TEST(all_that_a_client_has_sent_arrives_when_it_just_closes),
		TEST(the_same_when_it_is_encrypted_again),
		TEST(a_reset_without_a_close_notify_stays_one),
		TEST(it_is_an_end_where_the_rule_says_so),
		TEST(a_fin_without_a_close_notify_is_a_cut),
		TEST(a_fin_is_an_end_where_the_rule_says_so),
		TEST(half_a_record_is_a_cut_whatever_the_rule_says),
		TEST(the_answer_of_a_backend_that_resets_arrives),
		TEST(the_same_of_a_backend_with_tls),
		TEST(a_reset_that_a_write_finds_first_stays_one),
		TEST(so_it_does_in_the_relay_without_tls),
		TEST(a_backend_that_answers_a_client_that_is_gone_hears_all),
		TEST(once_urgent_data_was_read_a_short_read_is_the_end_again),
		TEST(a_small_message_below_a_limit_takes_one_iteration),
		TEST(four_records_for_a_client_leave_in_one_call),
		TEST(four_records_of_a_client_leave_in_one_call),
		TEST(so_they_do_when_they_are_encrypted_again),
		TEST(padded_records_arrive_without_a_further_event),
		TEST(only_whole_records_count_and_the_close_notify_follows_the_rest),
		TEST(an_alert_does_not_overtake_a_waiting_batch),
		TEST(a_key_update_is_answered_behind_a_waiting_batch),
		TEST(the_records_in_front_of_a_broken_one_arrive),
		TEST(a_reset_behind_full_records_stays_one),
		TEST(a_stalled_stream_in_bulk_holds_at_most_a_record),
		TEST(so_it_does_below_a_low_water_mark),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
