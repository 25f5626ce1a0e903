/* SPDX-License-Identifier: MIT */
/*
 * The sockmap carrier: the verdict program (bpf/sk_verdict.bpf.c) redirects a direction's bytes in
 * the kernel while the direction's gate is in mode KERNEL. When the sink cannot take them, the gate
 * changes to USER. The program then passes the bytes to userspace ("passed bytes" below), and they
 * arrive at recv(2) here. The daemon writes them until nothing is left, and the program takes over
 * again by itself. Each such time in USER mode is an episode. The daemon also carries every FIN:
 * none crosses in the kernel.
 *
 * Rules that keep the stream whole, each learned from a fault:
 *  S1  Before the first write of an episode, all bytes that were redirected before it must have
 *      left the sink's psock queue. TCP_INFO tells: bytes_sent - bytes_retrans + notsent. The
 *      gate's counter of episodes tells whether an earlier check still holds.
 *  S2  user_done is published after the write that it counts.
 *  S3  recv(2) = 0 is the end only when as many bytes were read as were passed: passed bytes may
 *      still wait behind redirected ones of the other direction in the kernel's queue.
 *  S4  The daemon calls shutdown(2) or a clean close(2) for a sink only when the check of S1 finds
 *      it drained: either call silently drops what the psock still holds. Otherwise it sends a RST.
 *  S5  A socket leaves the map by close(2), or at a moment that exit.c brings about. splice(2)
 *      does not see passed bytes.
 *  S6  The kernel charges passed bytes to their socket without asking for memory, over every limit
 *      of net.ipv4.tcp_mem (sk_forced_mem_schedule, then skb_set_owner_r). So sk_forward_alloc may
 *      be below zero until they are read. When TCP is short of memory, tcp_wmem_schedule() would
 *      then return a negative number to a send(2): EFAULT, and a WARN in the kernel. It does not
 *      while the size of the send buffer is unlocked: then the kernel shrinks the buffer and takes
 *      the bytes. So SO_SNDBUF is unlocked again (SO_BUF_LOCK), and a buffer that has shrunk shows
 *      the shortage. The pair then counts as short of memory, and its sources get small receive
 *      windows. What they were allowed to send before is read into the daemon's memory although the
 *      sink does not take it. In the kernel it would keep TCP short of memory for all connections,
 *      those of the sinks' peers too.
 *
 *      Why the two directions never wait for each other: a write is refused only while the send
 *      queue of its leg is not empty (an empty one takes tcp_wmem[0] bytes by force). So an
 *      acknowledgement from that leg's peer will come, and EPOLLOUT with it. A queue of just
 *      tcp_wmem[0] can still cause EFAULT, and for that the daemon polls. No write waits for bytes
 *      of the other direction that the daemon has yet to read or write. Redirected bytes are sent
 *      under the same conditions.
 *  S7  In KERNEL mode EPOLLIN is not registered: it would fire per skb.
 *  S8  Passed bytes are charged to no socket while redirected bytes of the other direction wait in
 *      the source's own queue (sk_psock's ingress_skb). So the window stays open for as long as
 *      that queue is stuck. The daemon notices when more bytes are unread than the window allows.
 *      It then shuts the source's window until they have been read, by a receive buffer below one
 *      segment.
 *  S9  Bytes are charged to the bandwidth limit once: by the program when it redirects them, or
 *      here when they are read. When the limit allows none, they stay unread.
 *  S10 Bytes that wait in a receive queue when its socket joins the map must get their verdict
 *      before the first recv(2). That call would undo what a redirect does to copied_seq, and the
 *      bytes would count as unread for ever (tcp_bpf_recvmsg_parser, since Linux 6.4).
 *  S11 A redirect would lose the mark of an urgent byte, and recv(2) does not stop in front of the
 *      mark here. So the program passes the skb with that byte, and stores its position in the
 *      count of passed bytes. The daemon writes the byte alone.
 *
 * A reset is passed on as peer_reset.h says. The program drops what still comes for the leg that
 * failed.
 */
#include "tcp/sockets/sockmap/sockmap.h"

#include <errno.h>
#include <linux/tcp.h>
#include <netinet/in.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "tcp/sockets/peer_reset.h"
#include "tcp/sockets/sockmap/exit.h"
#include "tcp/sockets/sockmap/memory.h"
#include "tcp/sockets/sockmap/slots.h"
#include "tcp/sockets/throttle.h"
#include "tcp/sockets/urgent.h"

#define ROUNDS       8
#define ABSORBED_MAX (8u * 1024u * 1024u)
#define POLL_MAX_MS  64u
/* Passed bytes of a leg that was reset count as lost when they cannot be read for this long. */
#define LOST_NS 200000000ull

#define MASK_KERNEL (EPOLLRDHUP | EPOLLET)

enum carried {
	RESTS,     /* nothing to do until the next event */
	AGAIN,     /* the share of this event-loop iteration is used up */
	WAITS,     /* the sink is full until its next EPOLLOUT */
	POLLS,     /* something is awaited that makes no event */
	THROTTLED, /* the bandwidth limit allows no bytes now */
	SOURCE_FAILED,
	SINK_FAILED,
	OUT_OF_MEMORY,
};

static uint32_t sockmap_load32(const __u32 *v)
{
	return __atomic_load_n(v, __ATOMIC_ACQUIRE);
}

/* Reads TCP_INFO. 0 or -errno. */
static int sockmap_read_info(int fd, struct tcp_info *info)
{
	socklen_t len = sizeof(*info);

	memset(info, 0, sizeof(*info));
	return getsockopt(fd, IPPROTO_TCP, TCP_INFO, info, &len) ? -errno : 0;
}

/* Payload bytes the socket has taken into its send queue since it was connected. */
static uint64_t sockmap_written(const struct tcp_info *info)
{
	return info->tcpi_bytes_sent - info->tcpi_bytes_retrans + info->tcpi_notsent_bytes;
}

/* --- taking over ------------------------------------------------------------------------------ */

static int sockmap_prepare_leg(struct lb_pair *p, unsigned int i)
{
	struct lb_leg *leg = &p->leg[i];
	socklen_t len = sizeof(leg->sockmap.cookie);
	struct tcp_info info;
	struct lb_gate *gate;
	int err = sockmap_read_info(leg->watch.fd, &info);

	if (err)
		return err;
	/*
	 * The kernel refuses sockets in other states too. Checking first makes it rare that only
	 * one socket of a pair gets into the map.
	 */
	if (info.tcpi_state != LB_TCP_ESTABLISHED)
		return -EOPNOTSUPP;
	if (getsockopt(leg->watch.fd, SOL_SOCKET, SO_COOKIE, &leg->sockmap.cookie, &len))
		return -errno;
	err = lb_sockmap_memory_prepare(p, i, &info);
	if (err)
		return err;
	/* Leg <i> is the sink of the other direction. */
	p->dir[i ^ 1].sockmap.written0 = sockmap_written(&info);
	gate = lb_sockmap_gate(p, i);
	memset(gate, 0, sizeof(*gate));
	gate->worker = p->env->worker;
	for (unsigned int b = 0; p->dir[i].budget && b < LB_BUDGET_BUCKETS; b++)
		gate->bucket[b] = p->dir[i].budget->index[b];
	return 0;
}

static int sockmap_start(struct lb_pair *p)
{
	struct lb_sockmap_tables *k = p->env->sockmap;
	int err = lb_sockmap_slots_take(p->env->slots, p->env->worker, p, &p->sockmap.index);

	if (!err && lb_sockmap_tables_make_gate(k, p->sockmap.index)) {
		lb_sockmap_slots_put(p->env->slots, p->sockmap.index);
		err = -ENOSPC;
	}
	if (err) {
		p->why = LB_WHY_MAP_FULL;
		return err;
	}
	for (unsigned int i = 0; i < 2 && !err; i++)
		err = sockmap_prepare_leg(p, i);
	if (!err)
		err = lb_sockmap_tables_insert(k, p->sockmap.index, p->leg[0].watch.fd,
					       p->leg[0].sockmap.cookie);
	if (err) {
		lb_sockmap_slots_put(p->env->slots, p->sockmap.index);
		p->why = err == -EOPNOTSUPP ? LB_WHY_NOT_ESTABLISHED : LB_WHY_REFUSED;
		return err;
	}
	/*
	 * Leg 0 cannot easily leave the map again (S5). The kernel refuses leg 1 when its FIN has
	 * just arrived. Then leg 0 stays in the map, the program passes all of its bytes, and the
	 * daemon carries both directions.
	 */
	err = lb_sockmap_tables_insert(k, p->sockmap.index + 1, p->leg[1].watch.fd,
				       p->leg[1].sockmap.cookie);
	p->sockmap.client_only = err != 0;
	lb_sockmap_check_queues(p); /* for bytes that have arrived before: S10 */
	for (unsigned int d = 0; d < 2; d++) {
		p->dir[d].sockmap.user = true; /* some bytes may have been passed already */
		p->dir[d].sockmap.drained = false;
		p->dir[d].sockmap.read_bytes = 0;
	}
	p->sockmap.poll_since_ns = 0;
	lb_sockmap_memory_begin(p);
	return 0;
}

/* --- reading ---------------------------------------------------------------------------------- */

/*
 * Reads at most <most> bytes into the scratch buffer by recv(2). A window that was shut is opened
 * before the last bytes are read, because reading makes the kernel announce it. Otherwise the peer
 * would find out only by its window probes, which become ever rarer.
 */
static ssize_t sockmap_read(struct lb_pair *p, unsigned int d, size_t most)
{
	int fd = p->leg[d].watch.fd;
	bool urgent;

	if (p->leg[d].sockmap.promised == LB_WINDOW_SHUT)
		(void)lb_sockmap_memory_steer(p, d);
	if (most > LB_SCRATCH_BYTES)
		most = LB_SCRATCH_BYTES;
	/*
	 * The program does not see the bytes of this socket, so only the daemon writes urgent_at.
	 */
	if (!lb_sockmap_is_in_map(p, d)) {
		ssize_t n = lb_urgent_is_next(fd, &urgent);

		if (n <= 0)
			return n;
		if (urgent) {
			lb_sockmap_gate(p, d)->urgent_at = p->dir[d].sockmap.read_bytes + 1;
			most = 1;
		}
	}
	return recv(fd, p->env->scratch, most, 0);
}

/* Appends <len> bytes of the scratch buffer to the bytes that <dir> holds. */
static int sockmap_hold_more(struct lb_pair *p, struct lb_direction *dir, uint32_t len)
{
	char *grown;

	/*
	 * Moving the rest to the front after each write would cost more than the memory is worth.
	 */
	if (dir->held_at > dir->held_end / 2) {
		dir->held_end -= dir->held_at;
		memmove(dir->held, dir->held + dir->held_at, dir->held_end);
		dir->held_at = 0;
	}
	grown = realloc(dir->held, dir->held_end + len);
	if (!grown)
		return -ENOMEM;
	memcpy(grown + dir->held_end, p->env->scratch, len);
	dir->held = grown;
	dir->held_end += len;
	return 0;
}

/* Counts <n> bytes that were read. They will be written, so they are charged to the limit now. */
static void sockmap_note_read(struct lb_pair *p, unsigned int d, size_t n)
{
	p->dir[d].sockmap.read_bytes += n;
	lb_carrier_note_read(p, d);
	lb_throttle_charge(p, d, n);
}

uint64_t lb_sockmap_unread(const struct lb_pair *p, unsigned int d)
{
	return lb_sockmap_load(&lb_sockmap_gate(p, d)->passed) - p->dir[d].sockmap.read_bytes;
}

int lb_sockmap_take_in(struct lb_pair *p, unsigned int d, uint32_t most, uint32_t rest)
{
	struct lb_direction *dir = &p->dir[d];

	while (!dir->eof && dir->held_end - dir->held_at < most && lb_sockmap_unread(p, d) > rest) {
		ssize_t n = sockmap_read(p, d, SIZE_MAX);

		if (n < 0 && errno != EAGAIN && errno != EINTR) {
			p->error = errno; /* the socket reports it only once */
			lb_peer_reset_begin(p, d);
			return -errno;
		}
		if (n <= 0) /* sockmap_carry() will see an end again */
			break;
		sockmap_note_read(p, d, (size_t)n);
		if (sockmap_hold_more(p, dir, (uint32_t)n))
			return -ENOMEM;
	}
	return 0;
}

/* --- the daemon's share ----------------------------------------------------------------------- */

/* Checks S1, and S4 for a direction whose source has ended. */
bool lb_sockmap_is_drained(struct lb_pair *p, unsigned int d)
{
	struct lb_direction *dir = &p->dir[d];
	struct lb_gate *gate = lb_sockmap_gate(p, d);
	uint32_t episode = sockmap_load32(&gate->episodes);
	uint64_t handed, taken;
	struct tcp_info info;

	if (dir->sockmap.drained && dir->sockmap.episode == episode &&
	    sockmap_load32(&gate->mode) == LB_GATE_USER)
		return true;
	handed = lb_sockmap_load(&gate->redirected) + gate->user_done;
	if (!handed)
		return true;
	if (sockmap_read_info(p->leg[d ^ 1].watch.fd, &info))
		return false;
	taken = sockmap_written(&info) - dir->sockmap.written0;
	/*
	 * After a local -ENOBUFS the kernel counts a segment as sent twice. The count of
	 * acknowledged bytes has no such error, but it includes our own SYN on the leg that we
	 * opened.
	 */
	if (taken > handed)
		taken = info.tcpi_bytes_acked - (d == LB_LEG_CLIENT ? 1 : 0) -
			dir->sockmap.written0;
	if (taken != handed)
		return false;
	dir->sockmap.episode = episode;
	dir->sockmap.drained = true;
	return true;
}

/* S6: reads the passed bytes of leg <d> up to a limit, although the sink does not take them. */
static enum carried sockmap_absorb(struct lb_pair *p, unsigned int d)
{
	bool shut = p->leg[d].sockmap.promised == LB_WINDOW_SHUT;
	int err = 0;

	if (p->dir[d].held)
		err = lb_sockmap_take_in(p, d, shut ? ABSORBED_MAX : p->leg[d].sockmap.window, 0);
	if (!err)
		return RESTS;
	return err == -ENOMEM ? OUT_OF_MEMORY : SOURCE_FAILED;
}

/* S11: how many of the next <len> bytes one send(2) may take, and its flags. */
static size_t sockmap_until_mark(const struct lb_gate *gate, size_t len, int *flags)
{
	uint64_t ahead = lb_sockmap_load(&gate->urgent_at) - 1 - gate->user_done;

	*flags = ahead ? MSG_NOSIGNAL : MSG_NOSIGNAL | MSG_OOB;
	if (!ahead)
		return 1;
	return ahead < len ? ahead : len;
}

/*
 * Writes <len> bytes of <data> to the sink. *done: bytes that it took. RESTS: it took all of them.
 */
static enum carried sockmap_write_out(struct lb_pair *p, unsigned int d, const char *data,
				      size_t len, size_t *done)
{
	struct lb_gate *gate = lb_sockmap_gate(p, d);

	for (*done = 0; *done < len;) {
		int flags;
		size_t most = sockmap_until_mark(gate, len - *done, &flags);
		ssize_t n = send(p->leg[d ^ 1].watch.fd, data + *done, most, flags);

		if (n < 0 && (errno == EAGAIN || errno == EINTR))
			return WAITS;
		if (n < 0 && errno == EFAULT)
			return POLLS; /* TCP is short of memory: S6 */
		if (n < 0) {
			p->error = errno;
			return SINK_FAILED;
		}
		*done += (size_t)n;
		p->last_ns = lb_loop_now_ns(p->env->loop);
		p->sockmap.poll_since_ns = 0;
		/*
		 * S2: all bytes that the program sees counted in user_done are in the sink's
		 * write_seq.
		 */
		__atomic_store_n(&gate->user_done, gate->user_done + (uint64_t)n, __ATOMIC_RELEASE);
		if ((size_t)n < most)
			return WAITS;
	}
	return RESTS;
}

static enum carried sockmap_write_held(struct lb_pair *p, unsigned int d)
{
	struct lb_direction *dir = &p->dir[d];
	enum carried carried;
	size_t done;

	if (!lb_sockmap_is_drained(p, d))
		return POLLS;
	carried = sockmap_write_out(p, d, dir->held + dir->held_at, dir->held_end - dir->held_at,
				    &done);
	dir->held_at += (uint32_t)done;
	if (dir->held_at == dir->held_end)
		lb_carrier_release(dir);
	return carried;
}

static enum carried sockmap_write_fresh(struct lb_pair *p, unsigned int d, size_t len)
{
	enum carried carried = POLLS;
	size_t done = 0;

	if (lb_sockmap_is_drained(p, d))
		carried = sockmap_write_out(p, d, p->env->scratch, len, &done);
	if (carried == SINK_FAILED)
		return carried;
	if (done < len &&
	    lb_carrier_hold(&p->dir[d], p->env->scratch + done, (uint32_t)(len - done)))
		return OUT_OF_MEMORY;
	return carried;
}

/*
 * True when the passed bytes of a leg that was reset will never be readable. They may wait behind
 * redirected bytes, which the kernel does not deliver any more (sk_psock_backlog).
 */
static bool sockmap_are_lost(const struct lb_pair *p, unsigned int d)
{
	return lb_peer_reset_is_source(p, d) && p->sockmap.poll_since_ns &&
	       lb_loop_now_ns(p->env->loop) - p->sockmap.poll_since_ns > LOST_NS;
}

/* Whether the source has ended, after recv(2) has returned 0 or the socket's error (S3). */
static enum carried sockmap_source_end(struct lb_pair *p, unsigned int d)
{
	struct lb_direction *dir = &p->dir[d];
	struct tcp_info info;

	/*
	 * The FIN is announced before the last verdict has run. Both happen under the socket's
	 * lock. TCP_INFO takes that lock, so the verdict has ended after this call.
	 */
	if (!sockmap_read_info(p->leg[d].watch.fd, &info) && info.tcpi_state == LB_TCP_CLOSE &&
	    !p->dir[d ^ 1].shut)
		lb_peer_reset_begin(p, d); /* its event may not have come yet */
	if (lb_sockmap_is_in_map(p, d) && lb_sockmap_unread(p, d) && !sockmap_are_lost(p, d))
		return POLLS;
	/*
	 * The kernel's worker thread may have received the error first, when it sent bytes to this
	 * leg.
	 */
	if (lb_peer_reset_cuts(p, d) ||
	    (lb_peer_reset_is_source(p, d) && !lb_sockmap_is_drained(p, d ^ 1)))
		return SOURCE_FAILED;
	dir->eof = true;
	return RESTS;
}

static enum carried sockmap_carry(struct lb_pair *p, unsigned int d)
{
	struct lb_direction *dir = &p->dir[d];
	const uint64_t before = dir->sockmap.read_bytes;
	enum carried carried = RESTS;

	for (int round = 0; round < ROUNDS; round++) {
		size_t room;
		ssize_t n;

		if (dir->held) {
			carried = sockmap_write_held(p, d);
			if (carried != RESTS)
				return carried;
		}
		if (dir->eof)
			return RESTS;
		room = lb_throttle_allowance(p, d, &n);
		if (room)
			n = sockmap_read(p, d, room);
		else if (n > 0)
			return THROTTLED;
		if (n == 0)
			return sockmap_source_end(p, d);
		if (n < 0 && (errno == EAGAIN || errno == EINTR))
			return RESTS;
		if (n < 0) {
			p->error = errno;
			lb_peer_reset_begin(p, d);
			return sockmap_source_end(p, d);
		}
		sockmap_note_read(p, d, (size_t)n);
		carried = sockmap_write_fresh(p, d, (size_t)n);
		if (carried != RESTS)
			return carried;
		if (lb_throttle_yields(p, d, dir->sockmap.read_bytes - before) &&
		    lb_sockmap_unread(p, d))
			return AGAIN;
	}
	return AGAIN;
}

/* True when all bytes that were passed in direction <d> have been read and written. */
static bool sockmap_may_rest(const struct lb_pair *p, unsigned int d)
{
	const struct lb_gate *gate = lb_sockmap_gate(p, d);

	if (p->sockmap.client_only)
		return true;
	return sockmap_load32(&gate->mode) == LB_GATE_KERNEL ||
	       lb_sockmap_load(&gate->passed) == gate->user_done;
}

static void sockmap_update_masks(struct lb_pair *p)
{
	for (unsigned int i = 0; i < 2; i++) {
		uint32_t mask = MASK_KERNEL;

		if (p->dir[i].sockmap.user && !p->dir[i].eof)
			mask |= EPOLLIN;
		if (p->dir[i ^ 1].sockmap.user && p->dir[i ^ 1].held)
			mask |= EPOLLOUT;
		lb_carrier_watch(p, i, mask);
	}
}

/*
 * Time until the next check for something that makes no event, ms. It grows while nothing moves. 0:
 * check again by lb_carrier_soon().
 */
static uint64_t sockmap_poll_wait_ms(struct lb_pair *p)
{
	uint64_t now_ns = lb_loop_now_ns(p->env->loop), ms;

	if (!p->sockmap.poll_since_ns)
		p->sockmap.poll_since_ns = now_ns;
	ms = (now_ns - p->sockmap.poll_since_ns) / 1000000;
	return ms < POLL_MAX_MS ? ms : POLL_MAX_MS;
}

/*
 * Starts the pair's timer for whatever comes first. <poll>: the pair waits for something that makes
 * no event.
 */
static void sockmap_arm_timer(struct lb_pair *p, bool poll)
{
	uint64_t ms = lb_throttle_wait_ms(p), poll_ms = 0;

	if (p->sockmap.short_of_memory && (!ms || ms > LB_SHORT_MEMORY_MS))
		ms = LB_SHORT_MEMORY_MS;
	if (poll)
		poll_ms = sockmap_poll_wait_ms(p);
	else
		p->sockmap.poll_since_ns = 0;
	if (poll && !poll_ms)
		lb_carrier_soon(p);
	if (poll_ms && (!ms || ms > poll_ms))
		ms = poll_ms;
	if (ms)
		lb_timer_start(p->env->loop, &p->poll, ms);
}

/* Handles a failure in direction <d>. True when the pair has ended. */
static bool sockmap_end_on_failure(struct lb_pair *p, unsigned int d, enum carried carried)
{
	if (carried == OUT_OF_MEMORY) {
		p->end(p, LB_REASON_FULL, false);
		return true;
	}
	if (carried == SOURCE_FAILED || carried == SINK_FAILED)
		lb_peer_reset_begin(p, carried == SOURCE_FAILED ? d : d ^ 1);
	if (carried == SOURCE_FAILED)
		p->reset.told |= p->reset.leg == d;
	return false;
}

/*
 * Reads passed bytes of direction <d> and throws them away, because the sink was reset. Their
 * sender may have to send them before it reads what the sink's peer had sent.
 */
static void sockmap_discard(struct lb_pair *p, unsigned int d)
{
	struct lb_direction *dir = &p->dir[d];
	ssize_t n = 1;

	lb_carrier_release(dir);
	lb_budget_return(dir->budget);
	for (int round = 0; round < ROUNDS && n > 0 && !dir->eof; round++) {
		n = sockmap_read(p, d, SIZE_MAX);
		dir->sockmap.read_bytes += n > 0 ? (uint64_t)n : 0;
	}
	if (n < 0 && errno != EAGAIN && errno != EINTR)
		lb_peer_reset_begin(p, d);
}

/*
 * Ends a pair with a failed connection once the other peer has taken all. True when it has ended.
 */
static bool sockmap_end_on_reset(struct lb_pair *p)
{
	unsigned int d = p->reset.leg;
	const struct lb_direction *dir = &p->dir[d];

	return p->reset.on && lb_peer_reset_ends(p, (p->reset.told || dir->eof) && !dir->held &&
							    lb_sockmap_is_drained(p, d));
}

static void sockmap_service(struct lb_pair *p)
{
	bool poll = false, again = false;

	lb_sockmap_memory_look(p, false);
	if (sockmap_load32(&lb_sockmap_gate(p, 0)->broken) ||
	    sockmap_load32(&lb_sockmap_gate(p, 1)->broken)) {
		p->error = ENOMEM;
		p->end(p, LB_REASON_FULL, false);
		return;
	}
	for (unsigned int d = 0; d < 2; d++) {
		struct lb_direction *dir = &p->dir[d];
		enum carried carried, absorbed;

		if (lb_peer_reset_is_sink(p, d)) {
			sockmap_discard(p, d);
			continue;
		}
		dir->sockmap.user |= lb_peer_reset_is_source(p, d);
		if (!dir->sockmap.user || dir->shut)
			continue;
		carried = sockmap_carry(p, d);
		if (carried == WAITS || carried == POLLS) {
			lb_sockmap_memory_look(p, true);
			absorbed = p->sockmap.short_of_memory ? sockmap_absorb(p, d) : RESTS;
			if (absorbed != RESTS)
				carried = absorbed;
		}
		/*
		 * A flow that cannot move bytes now gives up its position in the queue for
		 * bandwidth.
		 */
		if (carried != THROTTLED)
			lb_budget_return(dir->budget);
		if (sockmap_end_on_failure(p, d, carried))
			return;
		if (carried == RESTS && dir->eof) {
			if (!lb_sockmap_is_drained(p, d))
				carried = POLLS;
			else if (lb_carrier_finish(p, d))
				return;
		}
		/*
		 * Passed bytes that recv(2) does not return yet still wait in the kernel's queue
		 * (S3).
		 */
		if (carried == RESTS && !dir->eof && !sockmap_may_rest(p, d))
			carried = POLLS;
		poll |= carried == POLLS;
		again |= carried == AGAIN;
		dir->sockmap.user =
			dir->eof ? !dir->shut : carried != RESTS || p->sockmap.client_only;
	}
	/*
	 * When the program passes bytes in a direction that rests, it makes a ring event, because
	 * it finds that the daemon has written all passed bytes before. No such event is missed:
	 * user_done was published before the recv(2) that found nothing, and that call waited for
	 * the program at the source's lock.
	 */
	sockmap_update_masks(p);
	for (unsigned int i = 0; i < 2; i++)
		poll |= lb_sockmap_memory_steer(p, i);
	poll |= lb_sockmap_is_leaving(p);
	if (again)
		lb_carrier_again(p);
	sockmap_arm_timer(p, poll);
	(void)sockmap_end_on_reset(p);
}

static void sockmap_event(struct lb_pair *p, unsigned int leg, uint32_t events)
{
	if (events & (EPOLLIN | EPOLLRDHUP | EPOLLHUP | EPOLLERR))
		p->dir[leg].sockmap.user = true;
	if (events & EPOLLERR)
		lb_peer_reset_begin(p, leg);
	sockmap_service(p);
}

static void sockmap_gate_event(void *arg, const struct lb_event *e)
{
	struct lb_carrier_env *env = arg;
	struct lb_pair *p = lb_sockmap_slots_pair(env->slots, env->worker, e->index);

	/*
	 * NULL: the flow ended before its record was read. If another flow has the slot by now, it
	 * is checked in vain, which does no harm.
	 */
	if (!p || e->kind != LB_EVENT_GATE_USER)
		return;
	/*
	 * A direction that the daemon serves already must wait for the next event-loop iteration.
	 * The ring is read until it is empty, and a busy source would fill it meanwhile.
	 */
	if (p->dir[e->index & 1].sockmap.user) {
		lb_carrier_again(p);
		return;
	}
	p->dir[e->index & 1].sockmap.user = true;
	sockmap_service(p);
}

void lb_sockmap_ring_event(struct lb_carrier_env *env)
{
	if (!lb_ring_consume(env->sockmap, env->worker, sockmap_gate_event, env))
		return;
	for (uint32_t i = 0; i < lb_sockmap_slots_count(env->slots); i++) {
		struct lb_pair *p = lb_sockmap_slots_pair(env->slots, env->worker, 2 * i);

		if (!p)
			continue;
		p->dir[0].sockmap.user = p->dir[1].sockmap.user = true;
		sockmap_service(p);
	}
}

/* --- reports ---------------------------------------------------------------------------------- */

static uint64_t sockmap_bytes(const struct lb_pair *p, unsigned int d)
{
	const struct lb_gate *gate = lb_sockmap_gate(p, d);

	return p->dir[d].bytes + lb_sockmap_load(&gate->redirected) + gate->user_done;
}

static uint64_t sockmap_last_ns(const struct lb_pair *p)
{
	uint64_t last = p->last_ns;

	for (unsigned int d = 0; d < 2; d++) {
		uint64_t ns = lb_sockmap_load(&lb_sockmap_gate(p, d)->last_ns);

		if (ns > last)
			last = ns;
	}
	return last;
}

/*
 * Time of the backend's first payload. The program sees a byte before the daemon reads it, and it
 * also sees bytes that the daemon never reads.
 */
static uint64_t sockmap_first_ns(const struct lb_pair *p)
{
	uint64_t seen = lb_sockmap_load(&lb_sockmap_gate(p, LB_LEG_BACKEND)->first_ns);

	return seen && (!p->first_ns || seen < p->first_ns) ? seen : p->first_ns;
}

static bool sockmap_clean(const struct lb_pair *p)
{
	struct lb_pair *pair = (struct lb_pair *)p;

	if (p->reset.on)
		return false;
	for (unsigned int d = 0; d < 2; d++)
		if (!p->dir[d].shut &&
		    (p->dir[d].held || !sockmap_may_rest(p, d) || !lb_sockmap_is_drained(pair, d)))
			return false;
	return true;
}

static void sockmap_stop(struct lb_pair *p)
{
	for (unsigned int d = 0; d < 2; d++) {
		p->dir[d].bytes = sockmap_bytes(p, d);
		lb_carrier_release(&p->dir[d]);
		lb_sockmap_tables_forget(p->env->sockmap, p->leg[d].sockmap.cookie);
	}
	p->first_ns = sockmap_first_ns(p);
	lb_sockmap_slots_put(p->env->slots, p->sockmap.index);
}

const struct lb_carrier lb_sockmap = {
	.id = LB_CARRIER_SOCKMAP,
	.start = sockmap_start,
	.event = sockmap_event,
	.bytes = sockmap_bytes,
	.last_ns = sockmap_last_ns,
	.first_ns = sockmap_first_ns,
	.clean = sockmap_clean,
	.stop = sockmap_stop,
};
