/* SPDX-License-Identifier: MIT */
/* See send.h. */
#include "udp/send.h"

#include <errno.h>
#include <netinet/udp.h>
#include <string.h>
#include <sys/param.h>

/* Each ICMP report that another thread reads may fail one call (sock_dequeue_err_skb). */
#define TRIES_AFTER_ICMP 16u

/* The memory that one struct msghdr points to. */
struct send_frame {
	struct iovec iov[2];
	struct lb_addr name;
	_Alignas(struct cmsghdr) char control[CMSG_SPACE(sizeof(struct in6_pktinfo)) +
					      2 * CMSG_SPACE(sizeof(int))];
};

struct lb_udp_message lb_udp_message_at(const struct lb_udp_message *m, uint32_t i)
{
	struct lb_udp_message one = *m;

	one.data += (size_t)i * m->size;
	one.bytes = MIN(m->bytes - i * m->size, m->size);
	one.size = (uint16_t)one.bytes;
	return one;
}

static void send_add_control(struct msghdr *msg, int level, int type, const void *data, size_t size)
{
	struct cmsghdr *c = (void *)((char *)msg->msg_control + msg->msg_controllen);

	memset(c, 0, CMSG_SPACE(size));
	c->cmsg_len = CMSG_LEN(size);
	c->cmsg_level = level;
	c->cmsg_type = type;
	memcpy(CMSG_DATA(c), data, size);
	msg->msg_controllen += CMSG_SPACE(size);
}

/* An IPv6 socket passes a message for an AF_INET address on to IPv4 (udpv6_sendmsg). */
static struct msghdr send_compose(struct send_frame *f, const struct lb_udp_prefix *prefix,
				  const struct lb_udp_message *m)
{
	struct msghdr msg = {
		.msg_name = &f->name,
		.msg_namelen = lb_addr_len(&m->peer),
		.msg_iov = f->iov,
		.msg_control = f->control,
	};
	bool v4 = m->peer.sa.sa_family == AF_INET;
	int tos = m->tos;

	f->name = m->peer;
	if (prefix->bytes)
		f->iov[msg.msg_iovlen++] = (struct iovec){(void *)prefix->data, prefix->bytes};
	f->iov[msg.msg_iovlen++] = (struct iovec){(void *)m->data, m->bytes};
	if (v4) {
		struct in_pktinfo info = {.ipi_spec_dst = m->own.in4.sin_addr};

		send_add_control(&msg, SOL_IP, IP_PKTINFO, &info, sizeof(info));
	} else {
		struct in6_pktinfo info = {m->own.in6.sin6_addr, m->peer.in6.sin6_scope_id};

		send_add_control(&msg, SOL_IPV6, IPV6_PKTINFO, &info, sizeof(info));
	}
	if (tos)
		send_add_control(&msg, v4 ? SOL_IP : SOL_IPV6, v4 ? IP_TOS : IPV6_TCLASS, &tos,
				 sizeof(tos));
	if (m->bytes > m->size)
		send_add_control(&msg, SOL_UDP, UDP_SEGMENT, &m->size, sizeof(m->size));
	return msg;
}

/* So often a datagram is tried that meets <error>. ICMP may have left that for another one. */
static uint32_t send_tries(int error)
{
	if (error == ECONNREFUSED || error == EHOSTUNREACH || error == ENETUNREACH)
		return TRIES_AFTER_ICMP;
	return error == EAGAIN ? 1 : 2;
}

/*
 * Sends a message that sendmmsg(2) has not taken. Returns 0, or a positive errno with <m> reduced
 * to what is left.
 *
 * The error may have been that of an earlier datagram, which ICMP has left in the socket. Or the
 * kernel may refuse to segment: a datagram needs fragments, or the route has IPsec (udp_send_skb).
 */
static int send_singly(int fd, const struct lb_udp_prefix *prefix, struct lb_udp_message *m)
{
	for (uint32_t left = lb_udp_message_count(m); left; left--) {
		struct lb_udp_message one = lb_udp_message_at(m, 0);
		struct send_frame frame;
		struct msghdr msg = send_compose(&frame, prefix, &one);

		for (uint32_t tries = 1; sendmsg(fd, &msg, MSG_DONTWAIT) < 0; tries++)
			if (tries >= send_tries(errno))
				return errno;
		m->data += one.bytes;
		m->bytes -= one.bytes;
	}
	return 0;
}

/* Sends those of the <count> parcels that have the socket of the first, and marks them <done>. */
static void send_group(struct lb_udp_parcel *all, bool *done, uint32_t count)
{
	struct lb_udp_parcel *group[LB_UDP_SEND_MAX];
	struct send_frame frames[LB_UDP_SEND_MAX];
	struct mmsghdr headers[LB_UDP_SEND_MAX];
	int fd = all[0].socket.fd;
	uint32_t n = 0;

	for (uint32_t i = 0; i < count; i++) {
		if (all[i].socket.fd != fd)
			continue;
		done[i] = true;
		headers[n].msg_hdr = send_compose(&frames[n], &all[i].prefix, &all[i].message);
		group[n++] = &all[i];
	}
	for (uint32_t i = 0; i < n;) {
		int sent = sendmmsg(fd, &headers[i], n - i, MSG_DONTWAIT);

		i += (uint32_t)MAX(sent, 0);
		if (i < n) {
			group[i]->error = send_singly(fd, &group[i]->prefix, &group[i]->message);
			i++;
		}
	}
}

void lb_udp_send_all(const struct lb_udp_sender *sender, struct lb_udp_parcel *all, uint32_t count)
{
	bool done[LB_UDP_SEND_MAX] = {0};

	if (sender->before)
		sender->before(sender->arg, all, count);
	for (uint32_t i = 0; i < count; i++)
		if (!done[i])
			send_group(&all[i], &done[i], count - i);
}
