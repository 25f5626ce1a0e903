/* SPDX-License-Identifier: MIT */
/*
 * See exit.h. Taking a living socket out of a sockmap loses the bytes that its psock holds. It
 * also loses the bytes of a verdict under way, which is about to put them there or finds no program
 * for them (sk_psock_drop, sk_psock_verdict_recv). So this file brings about a moment without
 * either:
 *
 *  L1  No verdict runs. SO_RCVLOWAT beyond anything that can arrive keeps the kernel from calling
 *      the socket's data_ready (tcp_data_ready, since Linux 5.12, and before in tcp_data_queue),
 *      which is where the program runs. Bytes wait in the receive queue and are charged there, and
 *      the window closes in front of them. Setting SO_RCVLOWAT takes the socket's lock, so a
 *      verdict that was under way has ended.
 *  L2  No psock holds bytes: all bytes handed to userspace have been read (S3 in sockmap.c), and
 *      all redirected bytes are in the sink's send queue (S1).
 *  L3  Some events run the program all the same: a FIN behind bytes that wait, a queue longer than
 *      half the receive buffer, a shortage of memory. Before L2 they only delay it. In the few
 *      microseconds between L2 and the end of the removal they do harm. A large buffer makes that
 *      rare and cannot rule it out, but it is detected afterwards: L2 must still hold, and all
 *      bytes that a socket has ever received were carried or are still in its queue. If not, bytes
 *      were lost, and the flow is reset. The second condition alone is not enough: bytes that were
 *      handed to userspace and lost with the psock still count as queued (tcp_inq).
 *
 * A flow that has lost a byte must never go on.
 */
#include "tcp/sockets/sockmap/exit.h"

#include <errno.h>
#include <limits.h>
#include <linux/sockios.h>
#include <linux/tcp.h>
#include <sched.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include "tcp/sockets/sockmap/memory.h"
#include "tcp/sockets/sockmap/slots.h"
#include "tcp/sockets/sockmap/sockmap.h"
#include "tcp/table/repair.h"

#define LEAVE_NS (LB_SOCKMAP_EXIT_MS * 1000000ull)
/*
 * Most bytes of one direction that are read into the daemon's memory here. One more read may
 * follow, and a handover record still has space for all of it.
 */
#define TAKE_IN_MAX (LB_HANDOVER_HELD_MAX - LB_SCRATCH_BYTES)
/*
 * Attempts to read a socket's counters without a byte arriving in between. Even on a busy stream
 * one of them succeeds.
 */
#define LOOKS      1000
#define REST_LOOKS 32

static void exit_set_lowat(const struct lb_pair *p, int bytes)
{
	for (unsigned int i = 0; i < 2; i++)
		(void)setsockopt(p->leg[i].watch.fd, SOL_SOCKET, SO_RCVLOWAT, &bytes,
				 sizeof(bytes));
}

void lb_sockmap_check_queues(const struct lb_pair *p)
{
	exit_set_lowat(p, 1);
}

static uint64_t exit_unread(const struct lb_pair *p, unsigned int d)
{
	return lb_sockmap_is_in_map(p, d) ? lb_sockmap_unread(p, d) : 0;
}

/*
 * True when the held bytes include an urgent byte. Only the gate's count tells its position, and
 * relay does not have the gate.
 */
static bool exit_holds_urgent(const struct lb_pair *p, unsigned int d)
{
	const struct lb_gate *gate = lb_sockmap_gate(p, d);

	return lb_sockmap_load(&gate->urgent_at) > gate->user_done;
}

/* L2 for direction <d>. When only leg 0 is in the map, nothing is ever redirected. */
static bool exit_is_at_rest(struct lb_pair *p, unsigned int d)
{
	const struct lb_direction *dir = &p->dir[d];

	if (dir->eof && !dir->shut)
		return false;
	return !exit_unread(p, d) && !exit_holds_urgent(p, d) && lb_sockmap_is_drained(p, d);
}

/*
 * L3: true when all payload that leg <i> has received was carried or is still in its queue. When a
 * source has ended, all of its bytes have been read.
 */
static bool exit_is_whole(const struct lb_pair *p, unsigned int i)
{
	const struct lb_gate *gate = lb_sockmap_tables_gate(p->env->sockmap, p->sockmap.index + i);
	const struct lb_direction *dir = &p->dir[i];
	uint64_t carried = p->leg[i].lead_in + dir->bytes + dir->sockmap.read_bytes +
			   __atomic_load_n(&gate->redirected, __ATOMIC_ACQUIRE);
	int fd = p->leg[i].watch.fd, unread;

	for (int look = 0; look < LOOKS && !dir->eof; look++) {
		struct tcp_info before, after;

		if (lb_graft_socket_info(fd, &before) || ioctl(fd, SIOCINQ, &unread) ||
		    lb_graft_socket_info(fd, &after))
			return true; /* the connection is lost, which makes an event of its own */
		if (before.tcpi_bytes_received != after.tcpi_bytes_received)
			continue;
		return lb_graft_socket_received(&after, false) == carried + (uint32_t)unread;
	}
	return dir->eof;
}

/* Reads bytes that were handed to userspace until at most <rest> are unread. 0 or -errno. */
static int exit_take_in(struct lb_pair *p, uint32_t rest)
{
	int err = 0;

	for (unsigned int d = 0; d < 2 && !err; d++)
		if (exit_unread(p, d) > rest)
			err = lb_sockmap_take_in(p, d, TAKE_IN_MAX, rest);
	return err;
}

/*
 * Begins L1, and reads the bytes that were handed to userspace and are stuck behind a slow sink.
 * Such a byte cannot be read while another one waits for its verdict (tcp_bpf_recvmsg_parser), and
 * reading makes the peer send more. So the window is shut while all but the last bytes are read;
 * one read takes those.
 */
static int exit_begin(struct lb_pair *p)
{
	int err;

	for (unsigned int i = 0; i < 2; i++)
		if (exit_unread(p, i) > LB_SCRATCH_BYTES)
			lb_sockmap_memory_shut(p, i);
	err = exit_take_in(p, LB_SCRATCH_BYTES);
	p->sockmap.leave_ns = lb_loop_now_ns(p->env->loop);
	for (unsigned int i = 0; i < 2; i++)
		(void)lb_sockmap_memory_steer(p, i);
	exit_set_lowat(p, INT_MAX); /* the kernel reduces it to half of the receive buffer */
	return err ? err : exit_take_in(p, 0);
}

/*
 * True when L2 is reached. Redirected bytes reach their sink within microseconds, once the kernel's
 * worker thread has had a processor.
 */
static bool exit_comes_to_rest(struct lb_pair *p)
{
	for (int look = 0; look < REST_LOOKS; look++) {
		if (exit_is_at_rest(p, 0) && exit_is_at_rest(p, 1))
			return true;
		if (exit_unread(p, 0) || exit_unread(p, 1))
			break;
		(void)sched_yield();
	}
	return false;
}

static void exit_stay(struct lb_pair *p)
{
	p->sockmap.leave_ns = 0;
	for (unsigned int i = 0; i < 2; i++)
		(void)lb_sockmap_memory_steer(p, i);
	exit_set_lowat(p, 1);
}

bool lb_sockmap_is_leaving(struct lb_pair *p)
{
	if (p->sockmap.leave_ns && lb_loop_now_ns(p->env->loop) - p->sockmap.leave_ns > LEAVE_NS)
		exit_stay(p);
	return p->sockmap.leave_ns != 0;
}

int lb_sockmap_exit(struct lb_pair *p)
{
	int err = p->sockmap.leave_ns ? 0 : exit_begin(p);

	if (err || !exit_comes_to_rest(p)) {
		/* The carrier handles a socket's error when it runs again. */
		if (err || exit_unread(p, 0) || exit_unread(p, 1) || exit_holds_urgent(p, 0) ||
		    exit_holds_urgent(p, 1))
			exit_stay(p);
		lb_carrier_again(p);
		return -EAGAIN;
	}
	for (unsigned int i = 0; i < 2; i++)
		if (lb_sockmap_is_in_map(p, i))
			lb_sockmap_tables_remove(p->env->sockmap, p->sockmap.index + i);
	if (exit_is_whole(p, 0) && exit_is_whole(p, 1) && exit_is_at_rest(p, 0) &&
	    exit_is_at_rest(p, 1))
		return 0;
	p->error = EIO;
	p->end(p, LB_REASON_DRAINED, false);
	return -ECONNABORTED;
}

void lb_sockmap_become_relay(struct lb_pair *p)
{
	uint64_t bytes[2], last = p->carrier->last_ns(p);

	p->first_ns = p->carrier->first_ns(p);
	for (unsigned int d = 0; d < 2; d++)
		bytes[d] = p->carrier->bytes(p, d);
	for (unsigned int i = 0; i < 2; i++) {
		p->dir[i].bytes = bytes[i];
		p->dir[i].sockmap.user = false;
		lb_sockmap_tables_forget(p->env->sockmap, p->leg[i].sockmap.cookie);
	}
	lb_sockmap_slots_put(p->env->slots, p->sockmap.index);
	lb_sockmap_memory_end(p);
	p->last_ns = last;
	p->sockmap.client_only = false;
	p->sockmap.leave_ns = 0;
	p->carrier = &lb_relay;
	p->relay.load = p->relay.reads = 0;
	p->relay.decided_bytes = bytes[0] + bytes[1];
	if (p->why == LB_WHY_NONE)
		p->why = LB_WHY_SHORT;
	for (unsigned int i = 0; i < 2; i++) {
		p->leg[i].readable = p->leg[i].writable = p->leg[i].ask_urgent = true;
		lb_carrier_watch(p, i, LB_LEG_EVENTS);
	}
	exit_set_lowat(p, 1);
	lb_carrier_again(p);
}
