/* SPDX-License-Identifier: MIT */
/* See io.h. */
#include "udp/io.h"

#include <errno.h>
#include <netinet/icmp6.h>
#include <netinet/ip_icmp.h>
#include <netinet/udp.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>

#include <linux/errqueue.h>

#include <lb/ranges.h>

#include "base/cleanup.h"

#define BUFFERS (2 * LB_UDP_BATCH)
/* The largest datagram fits. The cache line more keeps the buffers in different cache sets. */
#define BUFFER_BYTES (65536u + 64u)
#define QUEUE_MAX    LB_UDP_SEND_MAX
/* Datagrams up to this size fit into the smallest MTU of IPv6, so the kernel can segment them. */
#define JOIN_BYTES 1232u
/* Many flows share the buffers of a socket. These hold some thousand small datagrams. */
#define SOCKET_BYTES (4 << 20)
/*
 * What waits for ARP counts against its socket: up to 208 KB for each of 1,024 neighbours
 * (unres_qlen_bytes and gc_thresh3 in arp(7)). Linux doubles this value.
 */
#define MANY_PEERS_BYTES (128 << 20)

union io_control {
	struct cmsghdr align;
	char bytes[256];
};

/* The memory that one struct mmsghdr points to. */
struct io_frame {
	struct iovec iov;
	struct lb_addr name;
	union io_control control;
};

struct lb_udp_io {
	struct lb_udp_sender sender;
	uint32_t used; /* buffers that may hold a payload */
	uint32_t queued;
	struct lb_udp_parcel queue[QUEUE_MAX];
	struct mmsghdr headers[LB_UDP_BATCH];
	struct io_frame frames[LB_UDP_BATCH];
	uint8_t buffers[BUFFERS][BUFFER_BYTES];
};

static int io_turn_on(int fd, int level, int name)
{
	return setsockopt(fd, level, name, &(int){1}, sizeof(int)) ? -errno : 0;
}

/* With CAP_NET_ADMIN, <forced> exceeds net.core.rmem_max or wmem_max. */
static void io_widen(int fd, int forced, int capped, int bytes)
{
	if (setsockopt(fd, SOL_SOCKET, forced, &bytes, sizeof(bytes)))
		(void)setsockopt(fd, SOL_SOCKET, capped, &bytes, sizeof(bytes));
}

void lb_udp_socket_hold(struct lb_udp_socket s, int times)
{
	io_widen(s.fd, SO_RCVBUFFORCE, SO_RCVBUF, times * SOCKET_BYTES);
}

void lb_udp_socket_serve_many(struct lb_udp_socket s)
{
	io_widen(s.fd, SO_SNDBUFFORCE, SO_SNDBUF, MANY_PEERS_BYTES);
}

void lb_udp_socket_mark(struct lb_udp_socket s)
{
	(void)setsockopt(s.fd, SOL_SOCKET, SO_RCVLOWAT, &(int){LB_RANGES_OWN_LOWAT}, sizeof(int));
}

int lb_udp_socket_prepare(struct lb_udp_socket s)
{
	int err = io_turn_on(s.fd, SOL_IP, IP_RECVTOS);

	lb_udp_socket_hold(s, 1);
	io_widen(s.fd, SO_SNDBUFFORCE, SO_SNDBUF, SOCKET_BYTES);
	/* Without GRO the kernel splits the datagrams itself. */
	(void)io_turn_on(s.fd, SOL_UDP, UDP_GRO);
	if (err)
		return err;
	if (s.family == AF_INET)
		return io_turn_on(s.fd, SOL_IP, IP_PKTINFO);
	err = io_turn_on(s.fd, SOL_IPV6, IPV6_RECVPKTINFO);
	return err ? err : io_turn_on(s.fd, SOL_IPV6, IPV6_RECVTCLASS);
}

int lb_udp_socket_report_ports(struct lb_udp_socket s)
{
	return s.family == AF_INET ? io_turn_on(s.fd, SOL_IP, IP_RECVORIGDSTADDR)
				   : io_turn_on(s.fd, SOL_IPV6, IPV6_RECVORIGDSTADDR);
}

int lb_udp_io_new(struct lb_udp_io **ret, const struct lb_udp_sender *sender)
{
	struct lb_udp_io *io = calloc(1, sizeof(*io));

	if (!io)
		return -ENOMEM;
	io->sender = *sender;
	*ret = io;
	return 0;
}

void lb_udp_io_free(struct lb_udp_io **io)
{
	free(LB_TAKE_PTR(*io));
}

/* --- receiving -------------------------------------------------------------------------------- */

/* Prepares <count> headers, each with a buffer that no queued message needs. */
static void io_expect(struct lb_udp_io *io, uint32_t count)
{
	if (io->used + count > BUFFERS)
		lb_udp_io_flush(io);
	if (!io->queued)
		io->used = 0;
	for (uint32_t i = 0; i < count; i++) {
		struct io_frame *f = &io->frames[i];

		f->iov = (struct iovec){io->buffers[io->used + i], BUFFER_BYTES};
		io->headers[i].msg_hdr = (struct msghdr){
			.msg_name = &f->name,
			.msg_namelen = sizeof(f->name),
			.msg_iov = &f->iov,
			.msg_iovlen = 1,
			.msg_control = &f->control,
			.msg_controllen = sizeof(f->control),
		};
	}
}

static void io_read_own_v4(const struct cmsghdr *c, struct lb_addr *own)
{
	struct in_pktinfo info;

	memcpy(&info, CMSG_DATA(c), sizeof(info));
	/* The kernel suggests another source for an answer to a broadcast (ip(7)). */
	if (!info.ipi_spec_dst.s_addr || info.ipi_spec_dst.s_addr == info.ipi_addr.s_addr)
		own->in4 = (struct sockaddr_in){.sin_family = AF_INET, .sin_addr = info.ipi_addr};
}

static void io_read_own_v6(const struct cmsghdr *c, struct lb_addr *own)
{
	struct in6_pktinfo info;

	memcpy(&info, CMSG_DATA(c), sizeof(info));
	if (!IN6_IS_ADDR_MULTICAST(&info.ipi6_addr))
		lb_addr_from_bytes(own, info.ipi6_addr.s6_addr, 0);
}

/* The addresses of both families have their port at the same offset. */
static uint16_t io_read_port(const struct cmsghdr *c)
{
	struct sockaddr_in addr;

	memcpy(&addr, CMSG_DATA(c), sizeof(addr));
	return ntohs(addr.sin_port);
}

static int io_read_int(const struct cmsghdr *c)
{
	int value;

	memcpy(&value, CMSG_DATA(c), sizeof(value));
	return value;
}

static bool io_is(const struct cmsghdr *c, int level, int type)
{
	return c->cmsg_level == level && c->cmsg_type == type;
}

static struct lb_udp_message io_read_message(struct mmsghdr *h)
{
	struct msghdr *msg = &h->msg_hdr;
	struct lb_udp_message m = {
		.data = msg->msg_iov->iov_base,
		.bytes = h->msg_len,
		.size = (uint16_t)h->msg_len,
	};

	memcpy(&m.peer, msg->msg_name, MIN(msg->msg_namelen, sizeof(m.peer)));
	lb_addr_unmap(&m.peer);
	for (struct cmsghdr *c = CMSG_FIRSTHDR(msg); c; c = CMSG_NXTHDR(msg, c)) {
		if (io_is(c, SOL_IP, IP_PKTINFO))
			io_read_own_v4(c, &m.own);
		else if (io_is(c, SOL_IPV6, IPV6_PKTINFO))
			io_read_own_v6(c, &m.own);
		else if (io_is(c, SOL_IP, IP_TOS))
			m.tos = *CMSG_DATA(c);
		else if (io_is(c, SOL_IPV6, IPV6_TCLASS))
			m.tos = (uint8_t)io_read_int(c);
		else if (io_is(c, SOL_UDP, UDP_GRO))
			m.size = (uint16_t)io_read_int(c);
		else if (io_is(c, SOL_IP, IP_ORIGDSTADDR) || io_is(c, SOL_IPV6, IPV6_ORIGDSTADDR))
			m.own_port = io_read_port(c);
	}
	return m;
}

uint32_t lb_udp_io_receive(struct lb_udp_io *io, struct lb_udp_socket s, uint32_t most,
			   struct lb_udp_message ret[LB_UDP_BATCH])
{
	int count;

	io_expect(io, most);
	count = recvmmsg(s.fd, io->headers, most, MSG_DONTWAIT, NULL);
	if (count <= 0)
		return 0;
	for (int i = 0; i < count; i++)
		ret[i] = io_read_message(&io->headers[i]);
	io->used += (uint32_t)count;
	return (uint32_t)count;
}

static bool io_can_join(const struct lb_udp_message *first, const struct lb_udp_message *m)
{
	return m->bytes && m->bytes <= JOIN_BYTES && m->size == m->bytes &&
	       m->size == first->size && first->bytes % m->size == 0 &&
	       first->bytes < LB_UDP_BATCH * m->bytes && m->tos == first->tos &&
	       lb_addr_equal(&m->peer, &first->peer) && lb_addr_equal(&m->own, &first->own);
}

bool lb_udp_io_join(struct lb_udp_message *first, const struct lb_udp_message *m)
{
	if (!io_can_join(first, m))
		return false;
	/* Each message is at the start of a buffer of its own. */
	memcpy((uint8_t *)first->data + first->bytes, m->data, m->bytes);
	first->bytes += m->bytes;
	return true;
}

bool lb_udp_io_receive_error(struct lb_udp_io *io, struct lb_udp_socket s, struct lb_udp_error *ret)
{
	struct mmsghdr *h = &io->headers[0];
	struct msghdr *msg = &h->msg_hdr;

	io_expect(io, 1);
	if (recvmmsg(s.fd, h, 1, MSG_DONTWAIT | MSG_ERRQUEUE, NULL) != 1)
		return false;
	io->used++;
	*ret = (struct lb_udp_error){.quoted = io_read_message(h)};
	for (struct cmsghdr *c = CMSG_FIRSTHDR(msg); c; c = CMSG_NXTHDR(msg, c)) {
		struct sock_extended_err e;

		if (!io_is(c, SOL_IP, IP_RECVERR) && !io_is(c, SOL_IPV6, IPV6_RECVERR))
			continue;
		memcpy(&e, CMSG_DATA(c), sizeof(e));
		if (e.ee_origin != SO_EE_ORIGIN_ICMP && e.ee_origin != SO_EE_ORIGIN_ICMP6)
			continue;
		ret->error = (int)e.ee_errno;
		ret->mtu = e.ee_info;
		ret->unreachable =
			e.ee_type ==
			(e.ee_origin == SO_EE_ORIGIN_ICMP ? ICMP_DEST_UNREACH : ICMP6_DST_UNREACH);
		memcpy(&ret->reporter, CMSG_DATA(c) + sizeof(e),
		       MIN(c->cmsg_len - CMSG_LEN(sizeof(e)), sizeof(ret->reporter)));
		lb_addr_unmap(&ret->reporter);
	}
	return true;
}

/* --- sending ---------------------------------------------------------------------------------- */

/* The reports of errors may queue further parcels, but a client has few tries. */
void lb_udp_io_flush(struct lb_udp_io *io)
{
	while (io->queued) {
		struct lb_udp_parcel failed[QUEUE_MAX];
		uint32_t failures = 0;

		lb_udp_send_all(&io->sender, io->queue, io->queued);
		for (const struct lb_udp_parcel *p = io->queue; p < io->queue + io->queued; p++) {
			if (p->error)
				failed[failures++] = *p;
			if (p->parcels)
				__atomic_fetch_sub(p->parcels, 1, __ATOMIC_RELEASE);
		}
		io->queued = 0;
		for (const struct lb_udp_parcel *p = failed; p < failed + failures; p++)
			io->sender.unsent(io->sender.arg, p->tag, &p->message, p->error);
	}
}

void lb_udp_io_send(struct lb_udp_io *io, const struct lb_udp_parcel *p)
{
	const bool singly = p->singly || p->prefix.bytes;
	uint32_t count = singly ? lb_udp_message_count(&p->message) : 1;

	if (p->parcels)
		__atomic_fetch_add(p->parcels, count, __ATOMIC_RELAXED);
	for (uint32_t i = 0; i < count; i++) {
		io->queue[io->queued] = *p;
		if (singly)
			io->queue[io->queued].message = lb_udp_message_at(&p->message, i);
		if (++io->queued == QUEUE_MAX)
			lb_udp_io_flush(io);
	}
}
