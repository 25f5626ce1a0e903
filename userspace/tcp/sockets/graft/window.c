/* SPDX-License-Identifier: MIT */
/*
 * See window.h. A socket closes its window only when its buffer is full. So relay shrinks the
 * buffer, and leaves a *plug* of unread bytes in it. The plug must never be held back from a
 * receiver that has nothing else to read.
 */
#include "tcp/sockets/graft/window.h"

#include <linux/sockios.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/ioctl.h>
#include <sys/param.h>
#include <sys/socket.h>

#include "tcp/sockets/graft/worth.h"
#include "tcp/table/repair.h"

#define SEEN_LEAST     (16u * 1024u) /* a new socket of ours announces more than this at once */
#define LITTLE         (64u * 1024u) /* one packet of GRO, and Linux's first window */
#define PLUG_MOST      (LITTLE / 2)
#define SEGMENTS_LEAST 3u  /* with a smaller window, a sender waits for delayed ACKs */
#define FIRST_SEGMENTS 10u /* the first congestion window (RFC 6928) */
#define WINDOW_FREE    (1u << 30)
/* An attempt waits one period for a backlog to pass, and measures the senders in such periods. */
#define PERIOD_MS 50u
/*
 * An attempt is stuck when nothing has drained for this time and some round trips, and at this many
 * checks: a single event-loop iteration may take long too.
 */
#define STUCK_NS          200000000ull
#define STUCK_ROUND_TRIPS 4ull
#define STUCK_CHECKS      4u

static void window_set(const struct lb_pair *p, unsigned int i, int level, int name, uint32_t value)
{
	(void)setsockopt(p->leg[i].watch.fd, level, name, &value, sizeof(value));
}

/* Limits the windows that the sender gets from now on. What it was promised before stays valid. */
static void window_clamp(struct lb_pair *p, unsigned int d, uint32_t bytes)
{
	p->graft.window[d].clamped = bytes != WINDOW_FREE;
	window_set(p, d, IPPROTO_TCP, TCP_WINDOW_CLAMP, MAX(bytes, 1));
}

/* --- the conditions --------------------------------------------------------------------------- */

uint32_t lb_graft_window_seen(const struct lb_pair *p, unsigned int i)
{
	return MAX(p->graft.window[i].seen, SEEN_LEAST);
}

static uint32_t window_little(const struct lb_graft_window *w)
{
	return MAX(LITTLE, 2 * w->plug);
}

/* The largest lag that W2 and W4 allow. */
static uint32_t window_lag_limit(const struct lb_graft_window *w, const struct lb_graft_flight *f)
{
	return MIN(f->window, MAX(w->seen, window_little(w)));
}

static bool window_has_backlog(const struct lb_pair *p, unsigned int d,
			       const struct lb_graft_flight *f)
{
	const struct lb_graft_window *w = &p->graft.window[d];

	return !lb_carrier_holds_nothing(&p->dir[d]) || f->unsent || f->unread > window_little(w) ||
	       f->lag > window_lag_limit(w, f);
}

/*
 * What the sender may send at once (W3). Its congestion window grows by what it has sent. A promise
 * grows a little with each acknowledgement, because it is rounded up to the window scale.
 */
static uint32_t window_burst(const struct lb_graft_window *w, const struct lb_graft_flight *f)
{
	uint64_t congestion = f->received + (uint64_t)FIRST_SEGMENTS * f->mss;
	uint32_t promised =
		w->calm ? f->promised - MIN(f->promised, w->grace) : f->promised + f->mss;

	return (uint32_t)MIN(promised, congestion);
}

static bool window_keeps_promise(const struct lb_graft_window *w, const struct lb_graft_flight *f)
{
	return f->lag + window_burst(w, f) <= f->window;
}

static bool window_is_ready(const struct lb_pair *p, unsigned int d,
			    const struct lb_graft_flight *f)
{
	return !window_has_backlog(p, d, f) && !f->recovering && !f->lacks_header &&
	       window_keeps_promise(&p->graft.window[d], f);
}

uint32_t lb_graft_window_spare(const struct lb_pair *p, unsigned int d,
			       const struct lb_graft_flight *f)
{
	const struct lb_graft_window *w = &p->graft.window[d];

	return MIN(MIN(window_lag_limit(w, f), f->window - window_burst(w, f)) - f->lag, LITTLE);
}

/* --- draining a backlog ----------------------------------------------------------------------- */

static void window_set_rcvbuf(const struct lb_pair *p, unsigned int i, uint32_t bytes)
{
	window_set(p, i, SOL_SOCKET, SO_RCVBUFFORCE, bytes / 2); /* the kernel doubles it */
}

/*
 * The smallest receive buffer for which no packet is dropped (tcp_try_rmem_schedule). An open
 * window needs its space. A closed one stays closed until only the plug is left. *now gets
 * the present size, which is also the result after an error.
 */
static uint32_t window_least_rcvbuf(const struct lb_pair *p, unsigned int d, uint32_t *now)
{
	const struct lb_graft_window *w = &p->graft.window[d];
	uint32_t own, peers;
	/* In this order, a packet that comes in between counts twice instead of not at all. */
	int err = lb_graft_socket_windows(p->leg[d].watch.fd, &own, &peers);
	uint32_t used = lb_graft_flight_memory(p, d, now);

	if (err)
		return *now;
	return own >= w->mss ? MAX(w->plug, used + 2 * own) : w->plug;
}

static void window_tighten(const struct lb_pair *p, unsigned int d)
{
	uint32_t was, now, want = window_least_rcvbuf(p, d, &was);

	if (want >= was)
		return;
	window_set_rcvbuf(p, d, want);
	/*
	 * Until that call, the socket has gone on taking packets and promising more. A packet that
	 * comes before the buffer is corrected may still be dropped, and its sender repeats it.
	 */
	want = window_least_rcvbuf(p, d, &now);
	if (want > now)
		window_set_rcvbuf(p, d, MIN(want, was));
}

/*
 * Begins to hold the sender back. A receiver that has read everything announces at least half of
 * its largest window (__tcp_cleanup_rbuf), and that must take the plug and the promise. False: the
 * receiver's window is too small for that.
 */
static bool window_plug(struct lb_pair *p, unsigned int d, const struct lb_graft_flight *f)
{
	struct lb_graft_window *w = &p->graft.window[d];
	uint32_t most = lb_graft_socket_largest_window(p->leg[d ^ 1].watch.fd) / 4;

	if (most < SEGMENTS_LEAST * f->mss)
		return false;
	w->plug = MAX(MIN(most, PLUG_MOST), SEGMENTS_LEAST * f->mss);
	w->mss = f->mss;
	(void)lb_graft_flight_memory(p, d, &w->rcvbuf);
	window_set_rcvbuf(p, d, w->rcvbuf); /* locks it */
	return true;
}

/* Asks for an event when the sink has sent everything. Meanwhile the sink takes no more. */
static void window_await_sink(struct lb_pair *p, unsigned int d, bool await)
{
	struct pollfd sink = {.fd = p->leg[d ^ 1].watch.fd, .events = POLLOUT};
	struct lb_graft_window *w = &p->graft.window[d];

	if (await != w->awaits)
		window_set(p, d ^ 1, IPPROTO_TCP, TCP_NOTSENT_LOWAT, await);
	w->awaits = await;
	/* Only a socket that was found full makes the event (SOCK_NOSPACE). */
	if (await && poll(&sink, 1, 0))
		lb_carrier_again(p);
}

/* Goes on with a direction that has a plug. */
static void window_drain(struct lb_pair *p, unsigned int d, const struct lb_graft_flight *f)
{
	struct lb_graft_window *w = &p->graft.window[d];
	bool ready = window_is_ready(p, d, f);
	bool only_plug = f->unread <= w->plug && lb_carrier_holds_nothing(&p->dir[d]);
	/* The receiver's window may have shrunk for good, so the plug does not wait for it. */
	bool too_big =
		only_plug && !f->unsent && f->window < f->unread + window_burst(w, f) + f->mss;

	if (!w->drained && f->received - f->lag != w->acked) {
		p->graft.attempt.moved_ns = lb_loop_now_ns(p->env->loop);
		p->graft.attempt.checks = 0;
	}
	w->acked = f->received - f->lag;
	w->drained |= ready || too_big;
	window_clamp(p, d, w->plug);
	lb_graft_socket_acknowledge(p->leg[d].watch.fd);
	window_tighten(p, d);
	window_await_sink(p, d, only_plug && f->unsent);
	/* Nor may the receiver wait for the other direction, a loss or an unused promise. */
	w->unplugged = only_plug && f->unread && !f->unsent &&
		       (too_big || ready || f->recovering || f->promised > 2 * w->plug);
	if (w->unplugged)
		lb_carrier_again(p);
}

size_t lb_graft_window_allowance(struct lb_pair *p, unsigned int d)
{
	struct lb_graft_window *w = &p->graft.window[d];
	uint32_t waiting, keep = w->unplugged ? 0 : w->plug;

	if (!w->plug || ioctl(p->leg[d].watch.fd, SIOCINQ, &waiting))
		return SIZE_MAX;
	if (waiting <= keep)
		return 0;
	w->unplugged = false;
	window_tighten(p, d);
	return waiting - keep;
}

/* --- an attempt ------------------------------------------------------------------------------- */

/*
 * By how much the promise to a calm sender may exceed the receiver's window. Its last segment only
 * has to begin within that. A graft that is demanded cannot wait for traffic that may never come.
 */
static uint32_t window_grace(const struct lb_pair *p, const struct lb_graft_flight *f)
{
	return lb_graft_is_demanded(p) ? UINT32_MAX : f->mss;
}

void lb_graft_window_begin(struct lb_pair *p)
{
	for (unsigned int d = 0; d < 2 && p->acceleration == LB_ACCELERATION_GRAFT; d++)
		window_clamp(p, d, LITTLE);
}

/* Notes the windows that the senders have seen, and whether they have lately sent little. */
static void window_observe(struct lb_pair *p, const struct lb_graft_flight f[2], uint64_t now)
{
	struct lb_graft_attempt *a = &p->graft.attempt;
	bool first = !a->period_ns, over = !first && now - a->period_ns >= PERIOD_MS * 1000000ull;

	for (unsigned int d = 0; d < 2; d++) {
		struct lb_graft_window *w = &p->graft.window[d];

		w->seen = MAX(w->seen, f[d].promised);
		w->used_at = 0;
		w->grace = window_grace(p, &f[d]);
		w->calm = (w->calm || over) && !w->plug && f[d].received - w->received < LITTLE;
		if (first || over)
			w->received = f[d].received;
	}
	if (first || over)
		a->period_ns = now;
	if (!p->graft.window[0].plug && !p->graft.window[1].plug) {
		a->moved_ns = now;
		a->checks = 0;
	}
	a->impatient |= over;
}

static bool window_is_stuck(struct lb_pair *p, const struct lb_graft_flight f[2], uint64_t now)
{
	uint64_t patience_ns = STUCK_NS + STUCK_ROUND_TRIPS * 1000 * (f[0].rtt_us + f[1].rtt_us);

	return p->graft.attempt.checks++ >= STUCK_CHECKS &&
	       now - p->graft.attempt.moved_ns > patience_ns;
}

/* Time until the next check, ms. Acknowledgements and window updates make no event. */
static uint64_t window_pause_ms(const struct lb_pair *p, const struct lb_graft_flight f[2],
				uint64_t now)
{
	for (unsigned int d = 0; d < 2; d++) {
		bool plugged = p->graft.window[d].plug;
		uint64_t since = plugged ? MAX(p->last_ns, p->graft.attempt.moved_ns) : p->last_ns;

		if (f[d].lag && !(plugged && f[d].unsent))
			return MIN((now - since) / 4000000 + 1, PERIOD_MS);
	}
	return PERIOD_MS + 1;
}

static void window_restore(struct lb_pair *p, unsigned int d)
{
	struct lb_graft_window *w = &p->graft.window[d];

	window_await_sink(p, d, false);
	if (w->plug) {
		window_set_rcvbuf(p, d, w->rcvbuf);
		window_set(p, d, SOL_SOCKET, SO_BUF_LOCK, 0);
		lb_carrier_again(p);
	}
	if (w->clamped)
		window_clamp(p, d, WINDOW_FREE);
	*w = (struct lb_graft_window){.seen = w->seen};
}

/* Lets the promise shrink as the sender uses it. True when that will take long. */
static bool window_lower_promise(struct lb_pair *p, unsigned int d, const struct lb_graft_flight *f)
{
	struct lb_graft_window *w = &p->graft.window[d];
	uint32_t least = w->calm ? f->mss : MAX(PLUG_MOST, SEGMENTS_LEAST * f->mss);
	uint32_t excess = f->lag + window_burst(w, f) - f->window;

	window_clamp(p, d, MAX(f->window / 2, least));
	if (!w->calm || f->lag)
		return false;
	w->used_at = p->dir[d].bytes + MAX(excess, LITTLE);
	return true;
}

bool lb_graft_window_is_used(const struct lb_pair *p)
{
	for (unsigned int d = 0; d < 2; d++)
		if (p->graft.window[d].used_at && p->dir[d].bytes >= p->graft.window[d].used_at)
			return true;
	return false;
}

/* Ends the attempt. Only the clamp of a sender that has a promise to use up stays. */
static void window_suspend(struct lb_pair *p)
{
	for (unsigned int d = 0; d < 2; d++)
		if (!p->graft.window[d].used_at)
			window_restore(p, d);
	p->graft.attempt = (struct lb_graft_attempt){};
}

enum lb_graft_moment lb_graft_window_prepare(struct lb_pair *p, const struct lb_graft_flight f[2])
{
	uint64_t now = lb_loop_now_ns(p->env->loop);
	bool promised = false;

	window_observe(p, f, now);
	if (window_is_ready(p, 0, &f[0]) && window_is_ready(p, 1, &f[1]))
		return LB_GRAFT_NOW;
	for (unsigned int d = 0; d < 2; d++) {
		const struct lb_graft_window *w = &p->graft.window[d];
		bool backlog = window_has_backlog(p, d, &f[d]);

		if (backlog && p->graft.attempt.impatient && !w->plug && !window_plug(p, d, &f[d]))
			return LB_GRAFT_STUCK;
		if (w->plug)
			window_drain(p, d, &f[d]);
		else if (!backlog && !window_keeps_promise(w, &f[d]))
			promised |= window_lower_promise(p, d, &f[d]);
	}
	if (promised) {
		window_suspend(p);
		return LB_GRAFT_PROMISED;
	}
	if (window_is_stuck(p, f, now))
		return LB_GRAFT_STUCK;
	lb_timer_start(p->env->loop, &p->poll, window_pause_ms(p, f, now));
	return LB_GRAFT_COMING;
}

void lb_graft_window_promise(struct lb_pair *p, unsigned int d, uint32_t bytes)
{
	window_await_sink(p, d, false);
	window_clamp(p, d, bytes);
}

void lb_graft_window_restore(struct lb_pair *p)
{
	for (unsigned int d = 0; d < 2; d++)
		window_restore(p, d);
	p->graft.attempt = (struct lb_graft_attempt){};
}
