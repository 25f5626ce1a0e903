/* SPDX-License-Identifier: MIT */
/*
 * See window.h. A direction that does not drain must never be held back for long: its receiver may
 * wait for the very bytes that we do not read.
 */
#include "forward/graft/window.h"

#include <linux/sock_diag.h>
#include <linux/sockios.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include "flowtable/repair.h"

/* A new socket of ours announces a larger window than this at once. */
#define LIMIT_LEAST (16u * 1024u)
#define LIMIT_MOST  (48u * 1024u)
#define READ_MOST   (64u * 1024u) /* most bytes that relay reads at once by recv(2) */
#define WINDOW_FREE (1 << 30)
/*
 * A direction is stuck when nothing was acknowledged for this time, and at this many checks: a
 * single event-loop iteration may take long too.
 */
#define STUCK_NS      200000000ull
#define STUCK_LOOKS   4u
#define LOOK_MAX_MS   50u
#define LOOKS_DOUBLED 5u

static void window_clamp_windows(struct lb_pair *p, uint32_t bytes)
{
	const int clamp = (int)bytes;

	for (unsigned int i = 0; i < 2; i++)
		(void)setsockopt(p->leg[i].watch.fd, IPPROTO_TCP, TCP_WINDOW_CLAMP, &clamp,
				 sizeof(clamp));
}

/*
 * A third of the limit. That much may wait to be read, that much may be unacknowledged when relay
 * reads it, and that much may have arrived by then. So once little data is in flight, it stays so.
 */
static uint32_t window_share(const struct lb_pair *p)
{
	return p->graft.window.limit / 3;
}

void lb_graft_window_init(struct lb_pair *p)
{
	uint32_t limit = LIMIT_MOST;

	for (unsigned int i = 0; i < 2; i++) {
		uint32_t own, peers;

		if (lb_graft_socket_windows(p->leg[i].watch.fd, &own, &peers))
			own = 0;
		if (own < limit)
			limit = own;
	}
	p->graft.window =
		(struct lb_graft_window){.limit = limit > LIMIT_LEAST ? limit : LIMIT_LEAST};
	/*
	 * Bytes that a peer was allowed to send beyond the other peer's window would be dropped
	 * there.
	 */
	window_clamp_windows(p, window_share(p));
}

/*
 * window_unread() and window_unacked() return 0 for a failed socket. The failure is found when
 * SPLIT begins.
 */
static uint32_t window_unread(const struct lb_pair *p, unsigned int i)
{
	int n = 0;

	return ioctl(p->leg[i].watch.fd, SIOCINQ, &n) ? 0 : (uint32_t)n;
}

static uint32_t window_unacked(const struct lb_pair *p, unsigned int i)
{
	int n = 0;

	return ioctl(p->leg[i].watch.fd, SIOCOUTQ, &n) ? 0 : (uint32_t)n;
}

/*
 * Bytes of direction <d> that our socket has acknowledged to the source, and that the sink's peer
 * has not acknowledged yet.
 */
static uint32_t window_lag_of(const struct lb_pair *p, unsigned int d)
{
	const struct lb_direction *dir = &p->dir[d];

	return window_unread(p, d) + (dir->held ? dir->held_end - dir->held_at : 0) + dir->piped +
	       window_unacked(p, d ^ 1);
}

/*
 * Bytes of direction <d> that the sink's peer has acknowledged, with the header in front of them.
 */
static uint64_t window_acked(const struct lb_pair *p, unsigned int d)
{
	return p->dir[d].bytes + p->leg[d ^ 1].lead_out - window_unacked(p, d ^ 1);
}

/* Bytes that leg <i>'s peer takes beyond what it has acknowledged, whether it reads or not. */
static uint32_t window_of(const struct lb_pair *p, unsigned int i)
{
	uint32_t own, peers;

	return lb_graft_socket_windows(p->leg[i].watch.fd, &own, &peers) ? UINT32_MAX : peers;
}

static bool window_is_close(const struct lb_pair *p, unsigned int d, uint32_t lag)
{
	return lag <= p->graft.window.limit && lb_carrier_holds_nothing(&p->dir[d]) &&
	       lag <= window_of(p, d ^ 1);
}

/*
 * Time until the next check of a direction with too much in flight, ms. While the direction drains,
 * half of the excess may be gone by then. While it does not, the checks become rarer.
 */
static uint64_t window_look_after_ms(struct lb_pair *p, unsigned int d, uint32_t lag, uint64_t now)
{
	struct lb_graft_window *n = &p->graft.window;
	uint64_t total = window_acked(p, d), moved = total - n->acked[d],
		 took = now - n->since_ns[d];

	if (!moved)
		return n->looks[d]++ < LOOKS_DOUBLED ? 1u << n->looks[d] : LOOK_MAX_MS;
	n->looks[d] = 0;
	n->acked[d] = total;
	n->since_ns[d] = now;
	return lag <= n->limit ? 1 : (lag - n->limit) * (took / 1000) / moved / 2000 + 1;
}

static bool window_is_stuck(const struct lb_pair *p, unsigned int d, uint64_t now)
{
	return p->graft.window.looks[d] >= STUCK_LOOKS &&
	       now - p->graft.window.since_ns[d] > STUCK_NS;
}

static void window_set_rcvbuf(const struct lb_pair *p, unsigned int i, uint32_t bytes)
{
	const int half = (int)(bytes / 2); /* the kernel doubles it */

	(void)setsockopt(p->leg[i].watch.fd, SOL_SOCKET, SO_RCVBUFFORCE, &half, sizeof(half));
}

static uint32_t window_memory_of(const struct lb_pair *p, unsigned int i, uint32_t *rcvbuf)
{
	uint32_t info[SK_MEMINFO_VARS] = {0};
	socklen_t len = sizeof(info);

	(void)getsockopt(p->leg[i].watch.fd, SOL_SOCKET, SO_MEMINFO, info, &len);
	*rcvbuf = info[SK_MEMINFO_RCVBUF];
	return info[SK_MEMINFO_RMEM_ALLOC];
}

/*
 * Keeps the window of source <i> shut until its bytes are read. Relay is about to read <bytes> of
 * <waiting>. The receive buffer is locked so that it does not grow again. It shrinks to what will
 * be left in it plus the window that was announced. A smaller one would drop bytes in flight
 * (tcp_try_rmem_schedule).
 */
static void window_tighten(struct lb_pair *p, unsigned int i, uint32_t waiting, uint32_t bytes)
{
	uint32_t now, used = window_memory_of(p, i, &now), own = 0, peers, want;

	if (lb_graft_socket_windows(p->leg[i].watch.fd, &own, &peers))
		return;
	want = 2 * own;
	if (waiting > bytes)
		want += (uint32_t)((uint64_t)used * (waiting - bytes) / waiting);
	if (want < 2 * window_share(p))
		want = 2 * window_share(p);
	if (want < now)
		window_set_rcvbuf(p, i, want);
}

static void window_begin(struct lb_pair *p, uint64_t now)
{
	p->graft.window.shrunk = true;
	for (unsigned int d = 0; d < 2; d++) {
		p->graft.window.acked[d] = window_acked(p, d);
		p->graft.window.since_ns[d] = now;
		p->graft.window.looks[d] = 0;
		(void)window_memory_of(p, d, &p->graft.window.rcvbuf[d]);
		window_tighten(p, d, 1, 0);
	}
	window_clamp_windows(p, window_share(p));
}

enum lb_graft_in_flight lb_graft_window_shrink(struct lb_pair *p)
{
	uint64_t now = lb_loop_now_ns(p->env->loop), wait_ms = 1;
	uint32_t lag[2] = {window_lag_of(p, 0), window_lag_of(p, 1)};

	if (window_is_close(p, 0, lag[0]) && window_is_close(p, 1, lag[1]))
		return LB_GRAFT_CLOSE;
	if (!p->graft.window.shrunk)
		window_begin(p, now);
	for (unsigned int d = 0; d < 2; d++) {
		uint64_t ms;

		if (window_is_close(p, d, lag[d]))
			continue;
		ms = window_look_after_ms(p, d, lag[d], now);
		if (window_is_stuck(p, d, now))
			return LB_GRAFT_STUCK;
		if (ms > wait_ms)
			wait_ms = ms;
	}
	lb_timer_start(p->env->loop, &p->poll, wait_ms < LOOK_MAX_MS ? wait_ms : LOOK_MAX_MS);
	return LB_GRAFT_COMING;
}

void lb_graft_window_restore(struct lb_pair *p)
{
	const int unlocked = 0;

	window_clamp_windows(p, WINDOW_FREE);
	if (!p->graft.window.shrunk)
		return;
	p->graft.window.shrunk = false;
	for (unsigned int i = 0; i < 2; i++) {
		window_set_rcvbuf(p, i, p->graft.window.rcvbuf[i]);
		(void)setsockopt(p->leg[i].watch.fd, SOL_SOCKET, SO_BUF_LOCK, &unlocked,
				 sizeof(unlocked));
	}
	lb_carrier_again(p);
}

size_t lb_graft_window_allowance(struct lb_pair *p, unsigned int d)
{
	uint32_t waiting, room;

	if (!p->graft.window.shrunk)
		return SIZE_MAX;
	waiting = window_unread(p, d);
	/*
	 * Relay reads a backlog as the sink takes it, and the last part only when the sink has few
	 * unacknowledged bytes.
	 */
	if (waiting > window_share(p))
		room = waiting - window_share(p);
	else
		room = window_unacked(p, d ^ 1) <= window_share(p) ? window_share(p) : 0;
	if (room > READ_MOST)
		room = READ_MOST;
	if (room)
		window_tighten(p, d, waiting, room);
	return room;
}
