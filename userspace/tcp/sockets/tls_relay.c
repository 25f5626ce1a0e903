/* SPDX-License-Identifier: MIT */
/*
 * See tls_relay.h. The pump (pump.h) moves the bytes; what is read here goes through OpenSSL.
 *
 *   a leg's stream ends with   its payload    the other leg gets, behind all that was received
 *   close_notify               is whole       close_notify, or FIN
 *   FIN without it             may be cut     RST: an attacker can send a FIN (unless the rule
 *                                             says missing_close_notify: fin)
 *   a broken record, RST       is cut         RST
 *
 * An end that is passed on over TLS is a close_notify alone: its peer may go on talking, and the
 * FIN comes when both directions have ended. A RST often comes behind a close_notify: the peer has
 * closed its socket without reading the session ticket or the rest of an answer. What it sent
 * before waits in our socket all the same and is read, see tls_cut.h.
 *
 * Where the kernel encrypts (kTLS), payload is written as to a plain socket, and bulk of a plain
 * source crosses by splice(2).
 *
 * This carrier must never pass an end on before the bytes in front of it.
 */
#include "tcp/sockets/tls_relay.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>

#include "tcp/sockets/leg_write.h"
#include "tcp/sockets/peer_reset.h"
#include "tcp/sockets/pump.h"
#include "tcp/sockets/throttle.h"
#include "tcp/sockets/tls_cut.h"
#include "tls/batch.h"
#include "tls/context.h"
#include "tls/ktls.h"
#include "tls/tls.h"

#define RECORDS 8 /* TLS records in one read */
#define ROUNDS  8 /* reads of one direction in one event-loop iteration */
#define SENT_MS 5 /* ms between checks whether kTLS has sent all */
/*
 * A read of a stream in bulk. Encrypted, it fits into two of TCP's largest packets, and stays below
 * the size for which malloc(3) maps memory (M_MMAP_THRESHOLD in main.c).
 */
#define BULK_BYTES (120u * 1024u)
/* More than a send buffer holds by default, so the peer must have read it. */
#define FAST_BYTES (8u << 20)
#define FAST_MS    250u
/* Other sinks get portions of which they can send so many at once. */
#define WINDOW_PARTS 4u
/* OpenSSL's buffer for reading a stream in bulk: four records. It exists only with bytes. */
#define BULK_READ_AHEAD (65u * 1024u)

/* --- reading ---------------------------------------------------------------------------------- */

/* What it means that a read of plain leg <d> returned no payload. <n>: the result of recv(2). */
static enum lb_pumped tls_plain_ended(struct lb_pair *p, unsigned int d, ssize_t n)
{
	struct lb_leg *leg = &p->leg[d];

	if (n < 0 && errno == EINTR)
		return LB_PUMP_MOVED;
	leg->readable = false;
	if (n < 0 && errno == EAGAIN) {
		leg->until_empty = false;
		return LB_PUMP_EMPTY;
	}
	/*
	 * The socket reports its error once, and a write may have received it. EPIPE: the RST came
	 * after a FIN.
	 */
	p->error = n < 0 ? errno : lb_peer_reset_true_error(leg, leg->tls.error);
	if (p->error && (n < 0 || p->error != EPIPE))
		return LB_PUMP_SOURCE_FAILED;
	p->dir[d].eof = true;
	return LB_PUMP_EMPTY;
}

/*
 * The stream of leg <d> has ended without its close_notify. <error>: what its connection said, a
 * positive errno; 0: a FIN.
 */
static enum lb_pumped tls_source_cut(struct lb_pair *p, unsigned int d, int error)
{
	/* EPIPE: the RST came after a FIN. */
	p->error = error == EPIPE ? 0 : error;
	/*
	 * `missing_close_notify: fin` accepts an end between two records. Within a record payload
	 * is missing.
	 */
	if (p->tls.fin_for_cut && (!p->error || p->error == ECONNRESET) &&
	    lb_tls_context_is_between_records(p->leg[d].tls.ssl)) {
		p->dir[d].eof = true;
		p->dir[d].tls.truncated = !p->dir[d ^ 1].shut;
		return LB_PUMP_EMPTY;
	}
	return p->error ? LB_PUMP_SOURCE_FAILED : LB_PUMP_SOURCE_CUT;
}

/* Why <leg> must not be read on, although OpenSSL would; or NULL. */
static const char *tls_objection(const struct lb_leg *leg)
{
	if (leg->tls.heard.control > LB_TLS_CONTROL_MAX)
		return "too many control messages";
	/* OpenSSL would agree to the key update and go on with another key than the kernel has. */
	if (leg->tls.ktls && leg->tls.heard.wants_keys)
		return "kTLS cannot update keys";
	return NULL;
}

/*
 * Reads at most one record of <leg>, and sets *got to its payload bytes. An end or a failure is
 * only noted in the leg. False: the next read has to wait for an event.
 */
static bool tls_read_record(struct lb_leg *leg, char *to, size_t most, size_t *got)
{
	uint32_t control = leg->tls.heard.control;
	int r = SSL_read_ex(lb_tls_fresh(leg), to, most, got);

	if (r == 1) {
		if (!tls_objection(leg))
			leg->tls.heard.control = 0;
		return true;
	}
	*got = 0;
	switch (SSL_get_error(leg->tls.ssl, r)) {
	case SSL_ERROR_WANT_READ:
		/* A read also ends like this after a control message, and more may follow that. */
		leg->readable = leg->tls.heard.control != control;
		return leg->readable;
	case SSL_ERROR_WANT_WRITE:
		leg->writable = false;
		return false;
	case SSL_ERROR_SYSCALL:
		if (errno)
			leg->tls.error = errno;
		leg->tls.ended = true;
		return true;
	case SSL_ERROR_ZERO_RETURN:
		leg->tls.ended = true;
		return true;
	default:
		leg->tls.fault = (uint32_t)ERR_peek_error();
		ERR_clear_error();
		return true;
	}
}

static bool tls_is_over(const struct lb_leg *leg)
{
	return leg->tls.ended || leg->tls.fault || leg->tls.broken || tls_objection(leg);
}

/* Tells the pair why leg <d> is over. The other leg has been given all payload in front of that. */
static enum lb_pumped tls_ended(struct lb_pair *p, unsigned int d)
{
	struct lb_leg *leg = &p->leg[d];

	leg->readable = false;
	if (tls_objection(leg)) {
		p->detail = tls_objection(leg);
		return LB_PUMP_SOURCE_FAILED;
	}
	if (leg->tls.fault) {
		/*
		 * An alert needs memory, and room in the socket. Without an alert a FIN may look
		 * like the end of a complete stream, so the connection is reset then.
		 */
		leg->tls.alerted = ERR_GET_REASON(leg->tls.fault) != ERR_R_MALLOC_FAILURE &&
				   lb_carrier_holds_nothing(&p->dir[d ^ 1]);
		p->detail = lb_tls_context_error_text(leg->tls.fault);
	}
	if (leg->tls.fault || leg->tls.broken) {
		p->error = 0;
		return LB_PUMP_SOURCE_FAILED;
	}
	if (!leg->tls.heard.goodbye)
		return tls_source_cut(p, d, leg->tls.error);
	p->dir[d].eof = true;
	return LB_PUMP_EMPTY;
}

/*
 * Reads several records of leg <d>, so that their payload leaves in one write. It does not ask the
 * socket again after a short record, which would delay a small message. An end behind payload waits
 * for the next call.
 */
static enum lb_pumped tls_read_records(struct lb_pair *p, unsigned int d, size_t most, size_t *got)
{
	struct lb_leg *leg = &p->leg[d];

	for (unsigned int i = 0; i < RECORDS && !tls_is_over(leg); i++) {
		size_t n;

		if (!tls_read_record(leg, p->env->scratch + *got, most - *got, &n)) {
			p->dir[d].full_reads = 0;
			return LB_PUMP_EMPTY;
		}
		*got += n;
		if (*got + LB_TLS_RECORD_BYTES > LB_PUMP_READ_BYTES && !p->dir[d].full_reads) {
			p->dir[d].full_reads = 1;
			SSL_set_default_read_buffer_len(leg->tls.ssl, BULK_READ_AHEAD);
		}
		if (!n || *got + LB_TLS_RECORD_BYTES > most ||
		    (n < LB_TLS_RECORD_BYTES && !SSL_has_pending(leg->tls.ssl)))
			break;
	}
	return !*got && tls_is_over(leg) ? tls_ended(p, d) : LB_PUMP_MOVED;
}

/*
 * Bytes of direction <d> that may be read now. 0: *moved says why not. Bytes that OpenSSL has read
 * ahead are no longer in the socket, so OpenSSL is asked for them.
 */
static size_t tls_room(struct lb_pair *p, unsigned int d, enum lb_pumped *moved)
{
	SSL *ssl = p->leg[d].tls.ssl;
	ssize_t peeked = 1;
	size_t room;

	if (!p->dir[d].budget)
		return SIZE_MAX;
	if (ssl && SSL_has_pending(ssl))
		room = lb_throttle_allowance_for(
			p, d, SSL_pending(ssl) ? (uint32_t)SSL_pending(ssl) : LB_TLS_RECORD_BYTES);
	else
		room = lb_throttle_allowance(p, d, &peeked);
	if (room)
		return room;
	*moved = LB_PUMP_THROTTLED;
	if (peeked > 0)
		return 0;
	/*
	 * The socket is empty, at its end or failed, so the read returns no payload. It is done all
	 * the same, because only OpenSSL knows what an end means.
	 */
	if (ssl) {
		if (peeked < 0 && errno != EAGAIN && errno != EINTR)
			p->leg[d].tls.error = errno;
		return 1;
	}
	*moved = tls_plain_ended(p, d, peeked);
	return 0;
}

/* Whether the sink of direction <d> has lately taken FAST_BYTES within FAST_MS. */
static bool tls_is_fast(struct lb_pair *p, unsigned int d, uint32_t now_ms)
{
	uint32_t bytes = (uint32_t)p->dir[d].bytes;
	struct lb_direction_tls *t = &p->dir[d].tls;
	bool late = now_ms - t->period_ms > FAST_MS;

	if (late || bytes - t->period_bytes >= FAST_BYTES) {
		t->fast = !late;
		t->period_ms = now_ms;
		t->period_bytes = bytes;
	}
	return t->fast;
}

/*
 * Bytes for the next read of direction <d>, at most <room>. In bulk, large portions save packets
 * and system calls. But they make the kernel enlarge the source's receive buffer
 * (tcp_rcv_space_adjust), and a socket with tcp_notsent_lowat refuses most of them. So a sink gets
 * them only if it is fast, or can send them at once.
 */
static size_t tls_portion(struct lb_pair *p, unsigned int d, size_t room)
{
	const struct lb_leg *sink = &p->leg[d ^ 1];
	size_t bytes = MIN(lb_carrier_share(p), BULK_BYTES);
	uint32_t now_ms = (uint32_t)(lb_loop_now_ns(p->env->loop) / 1000000);
	/* A slow sink stays slow when its source was empty for a moment. */
	bool slow = !p->dir[d].tls.fast && now_ms - p->dir[d].tls.period_ms <= FAST_MS;

	if ((!p->dir[d].full_reads && !slow) || sink->tls.ktls)
		return MIN(LB_PUMP_READ_BYTES, room);
	if (!tls_is_fast(p, d, now_ms) && !sink->is_unix) {
		size_t part = lb_leg_write_window(sink) / WINDOW_PARTS;

		bytes = MIN(bytes, part);
	}
	if (bytes > LB_TLS_RECORD_BYTES) {
		size_t space = lb_leg_write_space(sink);

		bytes = MIN(bytes, space);
	}
	return MIN(MAX(bytes, LB_TLS_RECORD_BYTES), room);
}

static enum lb_pumped tls_read(struct lb_pair *p, unsigned int d, size_t most, size_t *got)
{
	enum lb_pumped moved = LB_PUMP_EMPTY;
	size_t room = tls_room(p, d, &moved);
	ssize_t n;

	if (!room)
		return moved;
	if (p->leg[d].tls.ssl)
		return tls_read_records(p, d, tls_portion(p, d, room), got);
	/*
	 * Bulk of a plain source crosses by splice(2) when the kernel encrypts for the sink (kTLS).
	 */
	if (p->dir[d].full_reads < LB_PUMP_BULK_READS || !p->leg[d ^ 1].tls.ktls || p->bypassed ||
	    room < LB_PUMP_READ_BYTES || !lb_pump_splice(p, d, room, &n))
		n = lb_pump_recv(p, d, tls_portion(p, d, room));
	*got = n > 0 ? (size_t)n : 0;
	return n > 0 ? LB_PUMP_MOVED : tls_plain_ended(p, d, n);
}

/* --- the end ---------------------------------------------------------------------------------- */

/*
 * Leg <i> was reset or has failed: nothing more can be sent to it, but what it has sent is still
 * read. Its socket keeps the error until then: without the error the end of the stream would look
 * complete.
 */
static void tls_lose_leg(struct lb_pair *p, unsigned int i)
{
	struct lb_direction *to = &p->dir[i ^ 1];
	struct lb_leg *leg = &p->leg[i];

	leg->tls.gone = leg->readable = leg->until_empty = true;
	leg->tls.missed |= !lb_carrier_holds_nothing(to);
	lb_pump_release(p, i ^ 1);
	lb_budget_return(to->budget);
}

/* Writing to leg <i> has failed. */
static void tls_lose_sink(struct lb_pair *p, unsigned int i)
{
	if (!p->leg[i].tls.error)
		p->leg[i].tls.error = p->error;
	/*
	 * The first answer does not count as missed when the client closed by itself: it may only
	 * send.
	 */
	p->leg[i].tls.missed |= p->dir[i ^ 1].bytes > 0 || p->leg[i].tls.broken;
	tls_lose_leg(p, i);
}

/*
 * Begins the end of the pair (tls_cut.h) when a leg's stream was cut off or its connection was
 * lost. True when the end has begun.
 */
static bool tls_begin_end(struct lb_pair *p, const enum lb_pumped moved[2])
{
	/*
	 * Both connections are lost. The pair's end is attributed to the leg whose stream had not
	 * ended.
	 */
	if (p->leg[0].tls.gone && p->leg[1].tls.gone) {
		lb_tls_cut_failed(p, p->dir[LB_LEG_CLIENT].eof ? LB_LEG_BACKEND : LB_LEG_CLIENT,
				  false);
		return true;
	}
	for (unsigned int d = 0; d < 2; d++) {
		if (moved[d] == LB_PUMP_SOURCE_FAILED || moved[d] == LB_PUMP_SOURCE_CUT)
			lb_tls_cut_failed(p, d, moved[d] == LB_PUMP_SOURCE_CUT);
		else if (p->leg[d].tls.gone && p->dir[d].shut)
			lb_tls_cut_gone(p, d);
	}
	return lb_tls_cut_is_on(p);
}

/*
 * Passes the end of leg <d>'s stream on to the other leg. False: the other leg failed while
 * writing.
 */
static bool tls_finish(struct lb_pair *p, unsigned int d)
{
	struct lb_leg *sink = &p->leg[d ^ 1];
	int said = sink->tls.ssl ? lb_leg_write_goodbye(p, sink) : 1;

	if (said < 0)
		tls_lose_sink(p, d ^ 1);
	if (said <= 0)
		return said == 0;
	p->dir[d].shut = true;
	/* close(2) sends the second FIN. */
	if (!sink->tls.ssl && !p->dir[d ^ 1].shut)
		(void)shutdown(sink->watch.fd, SHUT_WR);
	if (!p->dir[d ^ 1].shut)
		lb_carrier_note_half_close(p);
	return true;
}

/* True when the sockets may be closed: the kernel can still send what it has encrypted (kTLS). */
static bool tls_may_close(const struct lb_pair *p)
{
	for (unsigned int i = 0; i < 2; i++)
		if (p->leg[i].tls.ktls && !lb_ktls_may_close(p->leg[i].watch.fd))
			return false;
	return true;
}

/* Both streams have ended and both ends were passed on. Ends the pair once all can be sent. */
static void tls_end_when_sent(struct lb_pair *p)
{
	bool truncated = p->dir[0].tls.truncated || p->dir[1].tls.truncated;

	if (tls_may_close(p))
		p->end(p, truncated ? LB_REASON_TLS_TRUNCATED : LB_REASON_DONE, true);
	else
		lb_timer_start(p->env->loop, &p->poll, SENT_MS);
}

/* --- events ----------------------------------------------------------------------------------- */

static void tls_note_events(struct lb_pair *p, unsigned int leg, uint32_t events)
{
	if (events & (EPOLLIN | EPOLLRDHUP | EPOLLHUP | EPOLLERR))
		p->leg[leg].readable = true;
	if (events & (EPOLLRDHUP | EPOLLHUP | EPOLLERR | EPOLLPRI))
		p->leg[leg].until_empty = true;
	/* TLS may have to read before it can write. */
	if (events & EPOLLOUT || (events & EPOLLIN && p->leg[leg].tls.ssl))
		p->leg[leg].writable = true;
	/* EPOLLHUP comes without EPOLLERR when a write has received the error. */
	if (events & EPOLLERR ||
	    (events & EPOLLHUP && !p->dir[leg ^ 1].shut && !p->leg[leg].is_unix))
		tls_lose_leg(p, leg);
}

/*
 * Moves the bytes of both directions as far as possible. True when there may be more to do at once.
 */
static bool tls_pump_both(struct lb_pair *p, enum lb_pumped moved[2])
{
	bool more = false;

	for (unsigned int d = 0; d < 2; d++) {
		moved[d] = p->leg[d ^ 1].tls.gone ? LB_PUMP_EMPTY : lb_pump(p, d, ROUNDS, tls_read);
		more |= moved[d] == LB_PUMP_MOVED || moved[d] == LB_PUMP_SINK_FAILED;
		/* Before that leg is read: the write has taken the error from its socket. */
		if (moved[d] == LB_PUMP_SINK_FAILED)
			tls_lose_sink(p, d ^ 1);
	}
	return more;
}

/*
 * Whether <events> of <leg> make several small writes to the client: its ticket before the first
 * answer, or close_notify behind the last one.
 */
static bool tls_writes_several(const struct lb_pair *p, unsigned int leg, uint32_t events)
{
	const struct lb_leg *client = &p->leg[LB_LEG_CLIENT];

	if (leg != LB_LEG_BACKEND || !(events & EPOLLIN) || !client->tls.ssl || p->dir[leg].shut)
		return false;
	return events & EPOLLRDHUP || (!p->dir[leg].bytes && lb_tls_owes_ticket(client->tls.ssl));
}

/* Writes to a corked socket share packets. It must not stay corked beyond one event. */
static void tls_cork_client(const struct lb_pair *p, int on)
{
	(void)setsockopt(p->leg[LB_LEG_CLIENT].watch.fd, IPPROTO_TCP, TCP_CORK, &on, sizeof(on));
}

static void tls_event(struct lb_pair *p, unsigned int leg, uint32_t events)
{
	enum lb_pumped moved[2];
	bool more, corks;

	if (lb_tls_cut_is_on(p)) {
		lb_tls_cut_event(p, leg, events);
		return;
	}
	tls_note_events(p, leg, events);
	corks = tls_writes_several(p, leg, events);
	if (corks)
		tls_cork_client(p, 1);
	more = tls_pump_both(p, moved);
	if (moved[0] == LB_PUMP_OUT_OF_MEMORY || moved[1] == LB_PUMP_OUT_OF_MEMORY) {
		p->end(p, LB_REASON_FULL, false);
		return;
	}
	for (unsigned int d = 0; d < 2; d++)
		if (p->dir[d].eof && !p->dir[d].shut && !p->leg[d ^ 1].tls.gone &&
		    lb_carrier_holds_nothing(&p->dir[d]))
			more |= !tls_finish(p, d);
	if (corks)
		tls_cork_client(p, 0);
	if (tls_begin_end(p, moved)) {
		lb_tls_cut_event(p, leg, 0);
		return;
	}
	if (p->dir[0].shut && p->dir[1].shut) {
		tls_end_when_sent(p);
		return;
	}
	for (unsigned int i = 0; i < 2; i++)
		if (p->leg[i ^ 1].tls.gone)
			more |= lb_tls_cut_discard(p, i);
	if (p->dir[0].budget)
		lb_throttle_wait(p);
	for (unsigned int d = 0; d < 2; d++)
		if (p->leg[d].tls.gone && moved[d] == LB_PUMP_BLOCKED && lb_tls_cut_gives_up(p, d))
			return;
	if (more)
		lb_carrier_again(p);
}

/* --- reports ---------------------------------------------------------------------------------- */

static uint64_t tls_bytes(const struct lb_pair *p, unsigned int d)
{
	return p->dir[d].bytes;
}

static uint64_t tls_last_ns(const struct lb_pair *p)
{
	return p->last_ns;
}

static bool tls_clean(const struct lb_pair *p)
{
	return !lb_tls_cut_is_on(p) && lb_carrier_holds_nothing(&p->dir[0]) &&
	       lb_carrier_holds_nothing(&p->dir[1]) && tls_may_close(p);
}

/*
 * On a clean end, sends close_notify where none was sent. A leg that cannot take it now gets none.
 */
static void tls_quit(struct lb_pair *p, bool clean)
{
	for (unsigned int i = 0; i < 2; i++)
		if (clean && p->leg[i].tls.ssl && !p->leg[i].tls.gone && !p->dir[i ^ 1].shut)
			(void)SSL_shutdown(lb_tls_fresh(&p->leg[i]));
}

static void tls_stop(struct lb_pair *p)
{
	for (unsigned int d = 0; d < 2; d++)
		lb_pump_release(p, d);
}

const struct lb_carrier lb_tls_relay = {
	.id = LB_CARRIER_RELAY,
	.event = tls_event,
	.bytes = tls_bytes,
	.last_ns = tls_last_ns,
	.first_ns = lb_carrier_first_ns,
	.clean = tls_clean,
	.quit = tls_quit,
	.stop = tls_stop,
};

int lb_tls_relay_read_ahead(struct lb_pair *p, uint32_t most)
{
	struct lb_direction *dir = &p->dir[LB_LEG_CLIENT];
	struct lb_leg *leg = &p->leg[LB_LEG_CLIENT];
	char *data = p->env->scratch;
	size_t have = dir->held_end, got;

	if (have)
		memcpy(data, dir->held, have);
	while (have < most && !tls_is_over(leg) &&
	       tls_read_record(leg, data + have, most - have, &got))
		have += got;
	if (have > dir->held_end) {
		lb_carrier_release(dir);
		if (lb_carrier_hold(dir, data, (uint32_t)have))
			return -ENOMEM;
	}
	return have < most && !tls_is_over(leg);
}

void lb_tls_relay_release(struct lb_leg *leg)
{
	lb_tls_context_release_ssl(leg->tls.ssl);
	leg->tls.ssl = NULL;
}
