/* SPDX-License-Identifier: MIT */
/*
 * See conntrack.h. The kernel carries out a request before sendto(2) returns, and answers only
 * errors. The usual error is that there is no such connection, so most requests go by a socket
 * that reads no answers. Questions have a socket of their own.
 *
 * This code must never send a delete request without a tuple: that empties the table.
 */
#include "host/conntrack.h"

#include <errno.h>
#include <linux/ethtool.h>
#include <linux/sockios.h>
#include <net/if.h>
#include <netinet/in.h>
#include <pthread.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>
#include <unistd.h>

#include <libmnl/libmnl.h>
#include <linux/filter.h>
#include <linux/netfilter/nf_conntrack_common.h>
#include <linux/netfilter/nf_conntrack_tcp.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netfilter/nfnetlink_conntrack.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "host/netlink_ask.h"

/* This file exists in every network namespace once conntrack is loaded. */
#define PRESENT "/proc/sys/net/netfilter/nf_conntrack_count"
/*
 * This directory exists while br_netfilter is loaded, which makes packets on bridges pass
 * netfilter.
 */
#define BRIDGED "/proc/sys/net/bridge"
/*
 * Lifetime, in seconds, of an entry for an expected reset, if the daemon does not delete it before.
 */
#define EXPECT_S 10
/* Most such entries at the same time, where conntrack is not in use. */
#define EXPECTED_MAX 8u
/* Seconds until a restored entry expires without a packet. An unanswered SYN gets as many. */
#define RESTORED_S 120
/* Seconds that the entry of an ended connection stays, like a socket in TIME_WAIT. */
#define CLOSED_S 60
/*
 * The status of our entries. Entries without these bits are the first that a full table drops
 * (early_drop()).
 */
#define ASSURED (IPS_CONFIRMED | IPS_SEEN_REPLY | IPS_ASSURED)
/* Maximum age, in milliseconds, of what is known about the table's use. */
#define USE_MS 1000u
/* The same while it is unused: a firewall that starts has to be noticed soon. */
#define UNUSED_MS 100u
/* No request of ours and no answer is longer than these. */
#define REQUEST_MAX 256u
#define ANSWER_MAX  2048u
/* Answers that are read with one system call. */
#define ANSWERS_AT_ONCE 16u
/* Interfaces of which a thread remembers whether they are bridges. */
#define BRIDGE_ANSWERS 31u

enum {
	NOT_OPEN = -1,
	NO_USE = -2,
};

/*
 * The socket to conntrack, NOT_OPEN or NO_USE; atomic. One is enough, because the process has one
 * network namespace.
 */
static int link_fd = NOT_OPEN;
/* The socket for questions, or NOT_OPEN. A thread has the lock from its question to the answer. */
static int ask_fd = NOT_OPEN;
static pthread_mutex_t ask_lock = PTHREAD_MUTEX_INITIALIZER;

/* --- messages --------------------------------------------------------------------------------- */

/* One or more messages. */
struct request {
	char *buf;          /* has REQUEST_MAX bytes for each message */
	struct nlmsghdr *n; /* the last message; NULL: there is none */
};

/* Defines the empty request <name>, with room for <messages>. */
#define REQUEST(name, messages)                                            \
	_Alignas(struct nlmsghdr) char name##_buf[(messages)*REQUEST_MAX]; \
	struct request name = {.buf = name##_buf}

static size_t conntrack_length(const struct request *r)
{
	return r->n ? (size_t)((char *)r->n - r->buf) + r->n->nlmsg_len : 0;
}

/*
 * Adds an attribute to the last message. A flow's requests have some fifty of them, and libmnl
 * would take several calls for each.
 */
static inline struct nlattr *conntrack_put(struct request *r, uint16_t type, const void *value,
					   uint16_t len)
{
	struct nlattr *a = (struct nlattr *)((char *)r->n + r->n->nlmsg_len);

	r->n->nlmsg_len += MNL_ALIGN(sizeof(*a) + len);
	memset(a, 0, MNL_ALIGN(sizeof(*a) + len));
	*a = (struct nlattr){.nla_len = (uint16_t)(sizeof(*a) + len), .nla_type = type};
	memcpy(a + 1, value, len);
	return a;
}

static void conntrack_put_be32(struct request *r, uint16_t type, uint32_t value)
{
	conntrack_put(r, type, &(uint32_t){htonl(value)}, sizeof(value));
}

static struct nlattr *conntrack_begin_nest(struct request *r, uint16_t type)
{
	return conntrack_put(r, type | NLA_F_NESTED, "", 0);
}

static void conntrack_end_nest(const struct request *r, struct nlattr *nest)
{
	nest->nla_len = (uint16_t)((char *)r->n + r->n->nlmsg_len - (char *)nest);
}

static void conntrack_begin(struct request *r, bool ipv6, uint16_t type, uint16_t flags)
{
	const struct nfgenmsg m = {.nfgen_family = ipv6 ? AF_INET6 : AF_INET,
				   .version = NFNETLINK_V0};

	r->n = (struct nlmsghdr *)(r->buf + conntrack_length(r));
	*r->n = (struct nlmsghdr){.nlmsg_len = sizeof(*r->n) + sizeof(m),
				  .nlmsg_type = (uint16_t)(NFNL_SUBSYS_CTNETLINK << 8 | type),
				  .nlmsg_flags = NLM_F_REQUEST | flags};
	memcpy(r->n + 1, &m, sizeof(m));
}

static void conntrack_put_tuple(struct request *r, uint16_t type, const struct lb_tuple *t)
{
	const uint8_t protocol = t->udp ? IPPROTO_UDP : IPPROTO_TCP;
	struct nlattr *tuple = conntrack_begin_nest(r, type), *part;

	part = conntrack_begin_nest(r, CTA_TUPLE_IP);
	if (t->ipv6) {
		conntrack_put(r, CTA_IP_V6_SRC, t->saddr, sizeof(t->saddr));
		conntrack_put(r, CTA_IP_V6_DST, t->daddr, sizeof(t->daddr));
	} else {
		conntrack_put(r, CTA_IP_V4_SRC, t->saddr, sizeof(t->saddr[0]));
		conntrack_put(r, CTA_IP_V4_DST, t->daddr, sizeof(t->daddr[0]));
	}
	conntrack_end_nest(r, part);
	part = conntrack_begin_nest(r, CTA_TUPLE_PROTO);
	conntrack_put(r, CTA_PROTO_NUM, &protocol, sizeof(protocol));
	conntrack_put(r, CTA_PROTO_SRC_PORT, &t->sport, sizeof(t->sport));
	conntrack_put(r, CTA_PROTO_DST_PORT, &t->dport, sizeof(t->dport));
	conntrack_end_nest(r, part);
	conntrack_end_nest(r, tuple);
}

/* <more>: further IP_CT_TCP_FLAG_.. of both directions. */
static void conntrack_put_liberal(struct request *r, uint8_t state, uint8_t more)
{
	const uint8_t flags = IP_CT_TCP_FLAG_BE_LIBERAL | more;
	const struct nf_ct_tcp_flags liberal = {flags, flags};
	struct nlattr *info = conntrack_begin_nest(r, CTA_PROTOINFO);
	struct nlattr *tcp = conntrack_begin_nest(r, CTA_PROTOINFO_TCP);

	conntrack_put(r, CTA_PROTOINFO_TCP_STATE, &state, sizeof(state));
	conntrack_put(r, CTA_PROTOINFO_TCP_FLAGS_ORIGINAL, &liberal, sizeof(liberal));
	conntrack_put(r, CTA_PROTOINFO_TCP_FLAGS_REPLY, &liberal, sizeof(liberal));
	conntrack_end_nest(r, tcp);
	conntrack_end_nest(r, info);
}

static struct lb_tuple conntrack_reverse_of(const struct lb_tuple *t)
{
	struct lb_tuple back = {
		.ipv6 = t->ipv6, .sport = t->dport, .dport = t->sport, .udp = t->udp};

	memcpy(back.saddr, t->daddr, sizeof(back.saddr));
	memcpy(back.daddr, t->saddr, sizeof(back.daddr));
	return back;
}

/*
 * Builds a request to delete the entry of a connection. The entry is found by the tuple of the
 * packets that we send. The tuple of the other direction may belong to another connection, which
 * NAT has put on our port, and we must not remove that one.
 */
static void conntrack_build_forget(struct request *r, const struct lb_tuple *t)
{
	const struct lb_tuple ours = conntrack_reverse_of(t);

	conntrack_begin(r, t->ipv6, IPCTNL_MSG_CT_DELETE, 0);
	conntrack_put_tuple(r, CTA_TUPLE_ORIG, &ours);
}

/*
 * Builds a request to change a connection's entry, or to make one. <first> is the tuple of the
 * connection's first packet. <flags>: 0, or NLM_F_EXCL to change none.
 */
static void conntrack_begin_new(struct request *r, const struct lb_tuple *first, uint16_t flags,
				uint32_t timeout_s)
{
	const struct lb_tuple back = conntrack_reverse_of(first);

	conntrack_begin(r, first->ipv6, IPCTNL_MSG_CT_NEW, NLM_F_CREATE | flags);
	conntrack_put_tuple(r, CTA_TUPLE_ORIG, first);
	conntrack_put_tuple(r, CTA_TUPLE_REPLY, &back);
	conntrack_put_be32(r, CTA_TIMEOUT, timeout_s);
}

/* The same, with the state of a TCP connection. */
static void conntrack_build_new(struct request *r, const struct lb_tuple *first, uint16_t flags,
				uint32_t timeout_s, uint8_t state)
{
	conntrack_begin_new(r, first, flags, timeout_s);
	if (!first->udp)
		conntrack_put_liberal(r, state, 0);
}

/* The same for the entry of a connection that was answered. */
static void conntrack_build_entry(struct request *r, const struct lb_tuple *first,
				  uint32_t timeout_s)
{
	conntrack_build_new(r, first, 0, timeout_s, TCP_CONNTRACK_ESTABLISHED);
	conntrack_put_be32(r, CTA_STATUS, ASSURED);
}

/*
 * Builds two requests that end an entry, if there is one. They find it as conntrack_build_forget()
 * does. CLOSE_INIT makes conntrack replace it when a SYN comes, so firewall rules judge that SYN.
 */
static void conntrack_build_close(struct request *r, const struct lb_tuple *t)
{
	const struct lb_tuple ours = conntrack_reverse_of(t);

	conntrack_begin(r, t->ipv6, IPCTNL_MSG_CT_NEW, 0);
	conntrack_put_tuple(r, CTA_TUPLE_ORIG, &ours);
	mnl_attr_put_u32(r->n, CTA_TIMEOUT, htonl(CLOSED_S));
	conntrack_put_liberal(r, TCP_CONNTRACK_TIME_WAIT, IP_CT_TCP_FLAG_CLOSE_INIT);
	/* The kernel refuses this status for a related connection, and would skip the state too. */
	conntrack_begin(r, t->ipv6, IPCTNL_MSG_CT_NEW, 0);
	conntrack_put_tuple(r, CTA_TUPLE_ORIG, &ours);
	mnl_attr_put_u32(r->n, CTA_STATUS, htonl(ASSURED));
}

/* Builds a request to make a claim. */
static void conntrack_build_claim(struct request *r, const struct lb_tuple *answers, uint16_t flags)
{
	const struct lb_tuple first = conntrack_reverse_of(answers);

	conntrack_build_new(r, &first, flags, LB_CONNTRACK_CLAIM_S, TCP_CONNTRACK_TIME_WAIT);
}

/* The kernel finds an entry by the tuple of either direction, as it is before translation. */
static void conntrack_build_find(struct request *r, const struct lb_tuple *tuple)
{
	conntrack_begin(r, tuple->ipv6, IPCTNL_MSG_CT_GET, 0);
	conntrack_put_tuple(r, CTA_TUPLE_REPLY, tuple);
}

/* --- the socket ------------------------------------------------------------------------------- */

/*
 * Whether the kernel has ctnetlink. Without it, the kernel would look for the module again at each
 * message.
 */
static bool conntrack_is_served(int fd)
{
	const struct lb_tuple nobody = {0};
	struct {
		struct nlmsghdr n;
		struct nlmsgerr err;
		char more[256];
	} answer;
	REQUEST(r, 1);

	conntrack_build_forget(&r, &nobody);
	return send(fd, r.buf, r.n->nlmsg_len, 0) >= 0 &&
	       recv(fd, &answer, sizeof(answer), MSG_DONTWAIT) >=
		       (ssize_t)(sizeof(answer.n) + sizeof(answer.err)) &&
	       answer.err.error == -ENOENT;
}

static int conntrack_open_link(void)
{
	struct sock_filter nothing = BPF_STMT(BPF_RET | BPF_K, 0);
	const struct sock_fprog deaf = {.len = 1, .filter = &nothing};
	LB_AUTO_CLOSE int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);

	if (fd < 0 || !conntrack_is_served(fd) ||
	    setsockopt(fd, SOL_SOCKET, SO_ATTACH_FILTER, &deaf, sizeof(deaf)))
		return NO_USE;
	return LB_TAKE_FD(fd);
}

/* Whether conntrack is loaded. A yes holds for USE_MS: a request in vain does no harm. */
static bool conntrack_is_present(void)
{
	static _Thread_local uint64_t until_ms;
	uint64_t now = lb_clock_ms();

	if (now >= until_ms && !access(PRESENT, F_OK))
		until_ms = now + USE_MS;
	return now < until_ms;
}

/*
 * The socket to conntrack; below 0: there is no conntrack. That is checked each time, because
 * conntrack may be loaded or removed meanwhile.
 */
static int conntrack_get_link(void)
{
	int fd = __atomic_load_n(&link_fd, __ATOMIC_ACQUIRE), found = NOT_OPEN;

	if (fd == NO_USE || !conntrack_is_present())
		return NO_USE;
	if (fd != NOT_OPEN)
		return fd;
	fd = conntrack_open_link();
	if (__atomic_compare_exchange_n(&link_fd, &found, fd, false, __ATOMIC_ACQ_REL,
					__ATOMIC_ACQUIRE))
		return fd;
	lb_cleanup_close(&fd);
	return found;
}

static void conntrack_report(const struct request *r)
{
	int fd = r->n ? conntrack_get_link() : NO_USE;

	if (fd >= 0)
		(void)send(fd, r->buf, conntrack_length(r), 0);
}

static int conntrack_open_ask(void)
{
	const int on = 1, room = LB_CONNTRACK_BATCH * ANSWER_MAX * 2;
	int fd = socket(AF_NETLINK, SOCK_RAW | SOCK_CLOEXEC, NETLINK_NETFILTER);

	if (fd < 0)
		return NOT_OPEN;
	/* Errors need not repeat the request. The default buffer is enough on most hosts. */
	(void)setsockopt(fd, SOL_NETLINK, NETLINK_CAP_ACK, &on, sizeof(on));
	(void)setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &room, sizeof(room));
	return fd;
}

/* Gets an answer, or an error (NLMSG_ERROR). Its nlmsg_seq is that of the request's message. */
typedef void (*answer_fn)(const struct nlmsghdr *n, void *arg);

/* Hands all answers that wait at the socket to <fn>. Returns 0 or -errno. */
static int conntrack_read_answers(answer_fn fn, void *arg)
{
	_Alignas(struct nlmsghdr) char answers[ANSWERS_AT_ONCE][ANSWER_MAX];
	struct mmsghdr got[ANSWERS_AT_ONCE];
	struct iovec room[ANSWERS_AT_ONCE];
	int count;

	for (size_t i = 0; i < ANSWERS_AT_ONCE; i++) {
		room[i] = (struct iovec){answers[i], ANSWER_MAX};
		got[i] = (struct mmsghdr){.msg_hdr = {.msg_iov = &room[i], .msg_iovlen = 1}};
	}
	do {
		count = recvmmsg(ask_fd, got, ANSWERS_AT_ONCE, MSG_DONTWAIT, NULL);
		for (int i = 0; i < count; i++) {
			const struct nlmsghdr *n = (const struct nlmsghdr *)answers[i];

			if (!mnl_nlmsg_ok(n, (int)got[i].msg_len))
				return -EPROTO;
			fn(n, arg);
		}
	} while (count == ANSWERS_AT_ONCE);
	return count >= 0 || errno == EAGAIN ? 0 : -errno;
}

/* Sends a request, and hands its answers to <fn>. Returns 0, or -errno: some may be missing. */
static int conntrack_ask(const struct request *r, answer_fn fn, void *arg)
{
	int err;

	if (!r->n)
		return 0;
	if (conntrack_get_link() < 0)
		return -EOPNOTSUPP;
	pthread_mutex_lock(&ask_lock);
	if (ask_fd < 0)
		ask_fd = conntrack_open_ask();
	if (ask_fd < 0 || send(ask_fd, r->buf, conntrack_length(r), 0) < 0)
		err = -errno;
	else
		err = conntrack_read_answers(fn, arg);
	/* Answers that are left would be taken for those of the next request. */
	if (err) {
		lb_cleanup_close(&ask_fd);
		ask_fd = NOT_OPEN;
	}
	pthread_mutex_unlock(&ask_lock);
	return err;
}

static int conntrack_error_of(const struct nlmsghdr *n)
{
	const struct nlmsgerr *err = mnl_nlmsg_get_payload(n);

	return n->nlmsg_type == NLMSG_ERROR ? err->error : 0;
}

/* --- how full the table is -------------------------------------------------------------------- */

enum use {
	UNUSED, /* no connection has an entry, so no rule uses conntrack */
	USED,
	CROWDED, /* new connections may soon be refused */
};

/* The last answer of conntrack_ask_use(), and when it was given; both atomic. */
static enum use use_last;
static uint64_t use_asked_ms;
/* The numbers of that answer; both atomic. */
static struct lb_conntrack_fill fill_last;
/* How many more entries of ended connections may stay until the next answer; atomic. */
static int64_t closed_room;
/* When lb_conntrack_expect() last made an entry; atomic. */
static uint64_t expected_ms;

static int conntrack_note_number(const struct nlattr *attr, void *arg)
{
	uint32_t *numbers = arg;
	uint16_t type = mnl_attr_get_type(attr);

	if (type <= CTA_STATS_GLOBAL_MAX && !mnl_attr_validate(attr, MNL_TYPE_U32))
		numbers[type] = ntohl(mnl_attr_get_u32(attr));
	return MNL_CB_OK;
}

static void conntrack_note_numbers(const struct nlmsghdr *n, void *numbers)
{
	if (!conntrack_error_of(n))
		(void)mnl_attr_parse(n, sizeof(struct nfgenmsg), conntrack_note_number, numbers);
}

static enum use conntrack_ask_use(void)
{
	uint32_t numbers[CTA_STATS_GLOBAL_MAX + 1] = {0}, entries, most;
	REQUEST(r, 1);

	conntrack_begin(&r, false, IPCTNL_MSG_CT_GET_STATS, 0);
	if (conntrack_ask(&r, conntrack_note_numbers, numbers))
		return UNUSED;
	entries = numbers[CTA_STATS_GLOBAL_ENTRIES];
	most = numbers[CTA_STATS_GLOBAL_MAX_ENTRIES];
	__atomic_store_n(&fill_last.entries, entries, __ATOMIC_RELAXED);
	__atomic_store_n(&fill_last.most, most ? most : UINT32_MAX, __ATOMIC_RELAXED);
	__atomic_store_n(&closed_room, (int64_t)(most / 4) - entries, __ATOMIC_RELAXED);
	if (most && entries > most - most / 8)
		return CROWDED;
	/* The few entries that are there for packets of our own do not show that a rule uses it. */
	if (entries && entries <= EXPECTED_MAX &&
	    lb_clock_ms() - __atomic_load_n(&expected_ms, __ATOMIC_SEQ_CST) < USE_MS)
		return __atomic_load_n(&use_last, __ATOMIC_RELAXED) == UNUSED ? UNUSED : USED;
	return entries ? USED : UNUSED;
}

/*
 * Returns the last answer, or asks the kernel again when that is too old. Any thread; it does no
 * harm when two ask at once.
 */
static enum use conntrack_get_use(void)
{
	static bool told;
	uint64_t now = lb_clock_ms();
	enum use use = __atomic_load_n(&use_last, __ATOMIC_RELAXED);

	if (now - __atomic_load_n(&use_asked_ms, __ATOMIC_ACQUIRE) <
	    (use == UNUSED ? UNUSED_MS : USE_MS))
		return use;
	use = conntrack_ask_use();
	__atomic_store_n(&use_last, use, __ATOMIC_RELAXED);
	__atomic_store_n(&use_asked_ms, now, __ATOMIC_RELEASE);
	if (use == CROWDED && !__atomic_exchange_n(&told, true, __ATOMIC_RELAXED))
		lb_warn("the table of connections is nearly full (net.netfilter.nf_conntrack_max): "
			"grafted flows leave it, and NAT may give their ports to containers");
	return use;
}

/* --- the interface ---------------------------------------------------------------------------- */

void lb_conntrack_open(void)
{
	(void)conntrack_ask_use();
}

void lb_conntrack_forget(const struct lb_tuple *tuple)
{
	REQUEST(r, 1);

	conntrack_build_forget(&r, tuple);
	conntrack_report(&r);
}

void lb_conntrack_close_all(const struct lb_tuple *tuples, size_t count)
{
	bool stay = conntrack_get_use() == USED &&
		    __atomic_sub_fetch(&closed_room, (int64_t)count, __ATOMIC_RELAXED) >= 0;
	REQUEST(r, 2 * LB_CONNTRACK_BATCH);

	for (size_t i = 0; i < count && i < LB_CONNTRACK_BATCH; i++)
		(stay ? conntrack_build_close : conntrack_build_forget)(&r, &tuples[i]);
	conntrack_report(&r);
}

void lb_conntrack_restore(const struct lb_tuple *tuple)
{
	REQUEST(r, 2);

	/* The kernel refuses to clear IPS_SEEN_REPLY, so an ended entry is replaced. */
	if (lb_conntrack_find(tuple) == LB_CONNTRACK_CLOSED)
		conntrack_build_forget(&r, tuple);
	conntrack_build_new(&r, tuple, NLM_F_EXCL, RESTORED_S, TCP_CONNTRACK_ESTABLISHED);
	conntrack_report(&r);
}

void lb_conntrack_relax(const struct lb_tuple *tuple)
{
	REQUEST(r, 1);

	conntrack_begin(&r, tuple->ipv6, IPCTNL_MSG_CT_NEW, 0);
	conntrack_put_tuple(&r, CTA_TUPLE_ORIG, tuple);
	conntrack_put_liberal(&r, TCP_CONNTRACK_ESTABLISHED, 0);
	conntrack_report(&r);
}

void lb_conntrack_expect(const struct lb_tuple *tuple, bool outgoing)
{
	const struct lb_tuple first = outgoing ? conntrack_reverse_of(tuple) : *tuple;
	REQUEST(r, 2);

	/*
	 * The old entry is deleted, because conntrack knows its sequence numbers and would accept a
	 * reset only with the right one.
	 */
	conntrack_build_forget(&r, tuple);
	conntrack_begin_new(&r, &first, 0, EXPECT_S);
	conntrack_put_liberal(&r, TCP_CONNTRACK_ESTABLISHED, IP_CT_TCP_FLAG_CLOSE_INIT);
	conntrack_put_be32(&r, CTA_STATUS, ASSURED);
	__atomic_store_n(&expected_ms, lb_clock_ms(), __ATOMIC_SEQ_CST);
	conntrack_report(&r);
}

bool lb_conntrack_is_used(void)
{
	return conntrack_get_use() != UNUSED;
}

bool lb_conntrack_is_used_now(void)
{
	return lb_conntrack_is_used() || conntrack_ask_use() != UNUSED;
}

static bool was_tracking;

void lb_conntrack_note_tracking(bool tracked)
{
	__atomic_store_n(&was_tracking, tracked, __ATOMIC_RELAXED);
}

bool lb_conntrack_was_tracking(void)
{
	return __atomic_load_n(&was_tracking, __ATOMIC_RELAXED);
}

bool lb_conntrack_is_crowded(void)
{
	return conntrack_get_use() == CROWDED;
}

bool lb_conntrack_is_denied(void)
{
	return __atomic_load_n(&link_fd, __ATOMIC_RELAXED) == NO_USE;
}

struct lb_conntrack_fill lb_conntrack_fill(void)
{
	return (struct lb_conntrack_fill){__atomic_load_n(&fill_last.entries, __ATOMIC_RELAXED),
					  __atomic_load_n(&fill_last.most, __ATOMIC_RELAXED)};
}

struct entry {
	uint32_t status;
	uint8_t state;
	bool helped;
};

static int conntrack_note_entry(const struct nlattr *attr, void *arg)
{
	const struct nlattr *protocol, *a;
	struct entry *e = arg;

	if (mnl_attr_get_type(attr) == CTA_STATUS && !mnl_attr_validate(attr, MNL_TYPE_U32))
		e->status = ntohl(mnl_attr_get_u32(attr));
	e->helped |= mnl_attr_get_type(attr) == CTA_HELP;
	if (mnl_attr_get_type(attr) != CTA_PROTOINFO)
		return MNL_CB_OK;
	protocol = mnl_attr_get_payload(attr); /* CTA_PROTOINFO_TCP */
	mnl_attr_for_each_nested(a, protocol)
	{
		if (mnl_attr_get_type(a) == CTA_PROTOINFO_TCP_STATE)
			e->state = mnl_attr_get_u8(a);
	}
	return MNL_CB_OK;
}

/* <arg> has LB_CONNTRACK_BATCH of enum lb_conntrack_entry: one for each message of the request. */
static void conntrack_note_found(const struct nlmsghdr *n, void *arg)
{
	enum lb_conntrack_entry *found =
		(enum lb_conntrack_entry *)arg + n->nlmsg_seq % LB_CONNTRACK_BATCH;
	enum use unused = UNUSED;
	struct entry e = {};

	if (conntrack_error_of(n))
		return;
	(void)mnl_attr_parse(n, sizeof(struct nfgenmsg), conntrack_note_entry, &e);
	__atomic_compare_exchange_n(&use_last, &unused, USED, false, __ATOMIC_RELAXED,
				    __ATOMIC_RELAXED);
	if (e.status & IPS_NAT_MASK)
		*found = LB_CONNTRACK_TRANSLATED;
	else if (e.state == TCP_CONNTRACK_TIME_WAIT || e.state == TCP_CONNTRACK_CLOSE)
		*found = LB_CONNTRACK_CLOSED;
	else
		*found = LB_CONNTRACK_OPEN;
}

static enum lb_conntrack_entry conntrack_find_by(const struct lb_tuple *tuple)
{
	enum lb_conntrack_entry found[LB_CONNTRACK_BATCH] = {LB_CONNTRACK_NONE};
	REQUEST(r, 1);

	conntrack_build_find(&r, tuple);
	(void)conntrack_ask(&r, conntrack_note_found, found);
	return found[0];
}

enum lb_conntrack_entry lb_conntrack_find(const struct lb_tuple *tuple)
{
	const struct lb_tuple sent = conntrack_reverse_of(tuple);
	enum lb_conntrack_entry own = conntrack_find_by(&sent);

	return own != LB_CONNTRACK_NONE ? own : conntrack_find_by(tuple);
}

static void conntrack_note_help(const struct nlmsghdr *n, void *arg)
{
	enum lb_conntrack_help *help = arg;
	struct entry e = {};

	if (conntrack_error_of(n))
		return;
	(void)mnl_attr_parse(n, sizeof(struct nfgenmsg), conntrack_note_entry, &e);
	if (e.helped)
		*help = LB_CONNTRACK_HELPED;
	else if (e.status & IPS_EXPECTED && *help == LB_CONNTRACK_UNHELPED)
		*help = LB_CONNTRACK_RELATED;
}

/* lb_conntrack_is_used() is no shortcut: it would miss the first connection in an empty table. */
enum lb_conntrack_help lb_conntrack_help(const struct lb_tuple *tuples, size_t count)
{
	enum lb_conntrack_help help = LB_CONNTRACK_UNHELPED;
	static bool told;
	REQUEST(r, 2);

	for (size_t i = 0; i < count && i < 2; i++) {
		const struct lb_tuple sent = conntrack_reverse_of(&tuples[i]);

		conntrack_build_find(&r, &sent);
	}
	(void)conntrack_ask(&r, conntrack_note_help, &help);
	if (help == LB_CONNTRACK_HELPED && !__atomic_exchange_n(&told, true, __ATOMIC_RELAXED))
		lb_info("a conntrack helper of the firewall reads some flows: they keep their "
			"sockets (why=firewall)");
	return help;
}

/* Sets the daddr of the struct lb_tuple <arg> to the address that the entry expects answers at. */
static void conntrack_note_answered(const struct nlmsghdr *n, void *arg)
{
	struct lb_tuple *answers = arg;
	const struct nlattr *a;

	if (conntrack_error_of(n))
		return;
	a = lb_netlink_attribute(n, sizeof(struct nfgenmsg), CTA_TUPLE_REPLY);
	a = lb_netlink_inside(lb_netlink_inside(a, CTA_TUPLE_IP),
			      answers->ipv6 ? CTA_IP_V6_DST : CTA_IP_V4_DST);
	if (a && mnl_attr_get_payload_len(a) <= sizeof(answers->daddr))
		memcpy(answers->daddr, mnl_attr_get_payload(a), mnl_attr_get_payload_len(a));
}

bool lb_conntrack_rewrites_source(const struct lb_addr *own, const struct lb_addr *peer,
				  struct lb_addr *ret)
{
	const bool ipv6 = own->sa.sa_family == AF_INET6;
	const size_t size = ipv6 ? sizeof(own->in6.sin6_addr) : sizeof(own->in4.sin_addr);
	const struct lb_tuple sent = lb_tuple_between(own, peer);
	struct lb_tuple answers = conntrack_reverse_of(&sent);
	REQUEST(r, 1);

	conntrack_build_find(&r, &sent);
	(void)conntrack_ask(&r, conntrack_note_answered, &answers);
	*ret = (struct lb_addr){.sa.sa_family = own->sa.sa_family};
	memcpy(ipv6 ? (void *)&ret->in6.sin6_addr : &ret->in4.sin_addr, answers.daddr, size);
	return memcmp(answers.daddr, sent.saddr, size) != 0;
}

/* Below, a set of connections has bit i for tuples[i]. */
_Static_assert(LB_CONNTRACK_BATCH <= 64, "a set has a bit for each connection");

static uint64_t conntrack_set_of(size_t count)
{
	return count < 64 ? (1ull << count) - 1 : UINT64_MAX;
}

static void conntrack_note_failed(const struct nlmsghdr *n, void *set)
{
	if (conntrack_error_of(n))
		*(uint64_t *)set |= 1ull << n->nlmsg_seq % LB_CONNTRACK_BATCH;
}

/*
 * Claims the ports of <set>, as far as the entries in <found> allow it. Returns those that are not
 * claimed. The entry of an ended connection needs all that a new claim has: conntrack sees the
 * answers of a backend behind a bridge, and must not judge them by old sequence numbers.
 */
static uint64_t conntrack_claim_set(const struct lb_tuple *tuples, uint64_t set,
				    const enum lb_conntrack_entry *found)
{
	uint64_t failed = 0;
	REQUEST(r, LB_CONNTRACK_BATCH);

	for (uint32_t i = 0; i < LB_CONNTRACK_BATCH; i++) {
		if (!(set >> i & 1))
			continue;
		if (found[i] > LB_CONNTRACK_CLOSED) {
			failed |= 1ull << i;
			continue;
		}
		conntrack_build_claim(&r, &tuples[i],
				      found[i] == LB_CONNTRACK_NONE ? NLM_F_EXCL : 0);
		r.n->nlmsg_seq = i;
	}
	return conntrack_ask(&r, conntrack_note_failed, &failed) ? set : failed;
}

/* Fills in <found> for <set>. A lookup also removes an expired entry, which would block a claim. */
static void conntrack_find_set(const struct lb_tuple *tuples, uint64_t set,
			       enum lb_conntrack_entry *found)
{
	REQUEST(r, LB_CONNTRACK_BATCH);

	for (uint32_t i = 0; i < LB_CONNTRACK_BATCH; i++) {
		if (!(set >> i & 1))
			continue;
		conntrack_build_find(&r, &tuples[i]);
		r.n->nlmsg_seq = i;
	}
	(void)conntrack_ask(&r, conntrack_note_found, found);
}

uint64_t lb_conntrack_claim(const struct lb_tuple *tuples, size_t count)
{
	enum lb_conntrack_entry found[LB_CONNTRACK_BATCH] = {LB_CONNTRACK_NONE};
	uint64_t set = conntrack_set_of(count);

	if (!count || conntrack_get_link() < 0)
		return 0;
	/* If the first port has no entry, few of the others have one: that saves their lookups. */
	if (conntrack_find_by(tuples) == LB_CONNTRACK_NONE)
		set = conntrack_claim_set(tuples, set, found);
	conntrack_find_set(tuples, set, found);
	return conntrack_claim_set(tuples, set, found);
}

uint64_t lb_conntrack_translated(const struct lb_tuple *tuples, size_t count)
{
	enum lb_conntrack_entry found[LB_CONNTRACK_BATCH] = {LB_CONNTRACK_NONE};
	uint64_t set = 0;

	conntrack_find_set(tuples, conntrack_set_of(count), found);
	for (size_t i = 0; i < LB_CONNTRACK_BATCH; i++)
		set |= (uint64_t)(found[i] == LB_CONNTRACK_TRANSLATED) << i;
	return set;
}

static void conntrack_note_missing(const struct nlmsghdr *n, void *set)
{
	if (conntrack_error_of(n) == -ENOENT)
		conntrack_note_failed(n, set);
}

uint64_t lb_conntrack_missing(const struct lb_tuple *tuples, size_t count)
{
	uint64_t set = 0;
	REQUEST(r, LB_CONNTRACK_BATCH);

	for (uint32_t i = 0; i < count && i < LB_CONNTRACK_BATCH; i++) {
		conntrack_build_find(&r, &tuples[i]);
		r.n->nlmsg_seq = i;
	}
	(void)conntrack_ask(&r, conntrack_note_missing, &set);
	return set;
}

void lb_conntrack_hold_all(const struct lb_conntrack_hold *all, size_t count)
{
	REQUEST(r, LB_CONNTRACK_BATCH);

	for (size_t i = 0; i < count && i < LB_CONNTRACK_BATCH; i++) {
		uint32_t status = all[i].assured ? ASSURED : IPS_CONFIRMED | IPS_SEEN_REPLY;

		conntrack_build_new(&r, &all[i].first, 0, all[i].seconds,
				    TCP_CONNTRACK_ESTABLISHED);
		/* The kernel refuses to clear IPS_ASSURED, but it has set the time by then. */
		if (all[i].answered)
			conntrack_put_be32(&r, CTA_STATUS, status);
		if (!all[i].make)
			r.n->nlmsg_flags &= (uint16_t)~NLM_F_CREATE;
	}
	conntrack_report(&r);
}

void lb_conntrack_retire(const struct lb_tuple *tuples, size_t count)
{
	REQUEST(r, LB_CONNTRACK_BATCH);

	for (size_t i = 0; i < count && i < LB_CONNTRACK_BATCH; i++)
		conntrack_build_claim(&r, &tuples[i], 0);
	conntrack_report(&r);
}

void lb_conntrack_hold(const struct lb_tuple *first, uint32_t seconds)
{
	const struct lb_tuple back = conntrack_reverse_of(first);
	REQUEST(r, 1);

	if (conntrack_get_use() == CROWDED)
		conntrack_build_forget(&r, &back);
	else
		conntrack_build_entry(&r, first, seconds);
	conntrack_report(&r);
}

static bool conntrack_ask_bridge(uint32_t ifindex)
{
	struct ethtool_drvinfo info = {.cmd = ETHTOOL_GDRVINFO};
	struct ifreq ifr = {.ifr_data = (char *)&info};
	LB_AUTO_CLOSE int fd = -1;

	if (access(BRIDGED, F_OK) || !if_indextoname(ifindex, ifr.ifr_name))
		return false;
	fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	return fd >= 0 && !ioctl(fd, SIOCETHTOOL, &ifr) && !strcmp(info.driver, "bridge");
}

/* Asking takes seven system calls, so the answers for a few interfaces hold for USE_MS. */
bool lb_conntrack_sees_bridge(uint32_t ifindex)
{
	static _Thread_local struct bridge_answer {
		uint64_t until_ms;
		uint32_t ifindex;
		bool sees;
	} answers[BRIDGE_ANSWERS];
	struct bridge_answer *last = &answers[ifindex % BRIDGE_ANSWERS];
	uint64_t now = lb_clock_ms();

	if (now >= last->until_ms || ifindex != last->ifindex)
		*last = (struct bridge_answer){now + USE_MS, ifindex,
					       conntrack_ask_bridge(ifindex)};
	return last->sees;
}
