/* SPDX-License-Identifier: MIT */
/* See netlink_ask.h. This code must never take an incomplete answer for a complete one. */
#include "host/netlink_ask.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>

#include "base/cleanup.h"

/* The kernel sends a dump in pieces of up to 32 KiB when the reader's buffer is large enough. */
#define ANSWER_BYTES 32768
/* Number of times that a dump is requested when changes interrupt it. */
#define TRIES 5

void lb_netlink_close(struct mnl_socket **s)
{
	if (*s)
		mnl_socket_close(*s);
}

struct nlmsghdr *lb_netlink_request(void *buf, uint16_t type, uint16_t flags)
{
	struct nlmsghdr *n = mnl_nlmsg_put_header(buf);

	n->nlmsg_type = type;
	n->nlmsg_flags = NLM_F_REQUEST | flags;
	n->nlmsg_seq = 1;
	return n;
}

/*
 * Receives a message, also when signals interrupt the call. So EINTR can only mean that a dump is
 * incomplete.
 */
static ssize_t ask_receive(struct mnl_socket *s, void *buf, size_t size)
{
	ssize_t n;

	do {
		n = mnl_socket_recvfrom(s, buf, size);
	} while (n < 0 && errno == EINTR);
	return n;
}

/* Only with <strict> does the kernel filter a dump. */
static int ask_once(int bus, int strict, const struct nlmsghdr *request, mnl_cb_t fn, void *arg)
{
	LB_AUTO(lb_netlink_close)
	struct mnl_socket *s = mnl_socket_open2(bus, SOCK_CLOEXEC);
	_Alignas(struct nlmsghdr) char answer[ANSWER_BYTES];
	ssize_t n;
	int r;

	if (!s || mnl_socket_bind(s, 0, MNL_SOCKET_AUTOPID) ||
	    (strict && mnl_socket_setsockopt(s, NETLINK_GET_STRICT_CHK, &strict, sizeof(strict))) ||
	    mnl_socket_sendto(s, request, request->nlmsg_len) < 0)
		return -errno;
	do {
		n = ask_receive(s, answer, sizeof(answer));
		if (n < 0)
			return -errno;
		/* mnl_cb_run() fails with EINTR when a message has NLM_F_DUMP_INTR. */
		r = mnl_cb_run(answer, (size_t)n, request->nlmsg_seq, mnl_socket_get_portid(s), fn,
			       arg);
	} while (r > 0);
	return r ? -errno : 0;
}

int lb_netlink_ask(int bus, const struct nlmsghdr *request, mnl_cb_t fn, void *arg)
{
	return ask_once(bus, false, request, fn, arg);
}

int lb_netlink_ask_filtered(int bus, const struct nlmsghdr *request, mnl_cb_t fn, void *arg)
{
	return ask_once(bus, true, request, fn, arg);
}

int lb_netlink_dump(int bus, const struct nlmsghdr *request, mnl_cb_t fn,
		    void (*restart)(void *arg), void *arg)
{
	int r = -EINTR;

	for (int i = 0; i < TRIES && r == -EINTR; i++) {
		if (restart)
			restart(arg);
		r = lb_netlink_ask(bus, request, fn, arg);
	}
	return r;
}

int lb_netlink_listen(int bus, unsigned int groups, struct mnl_socket **ret)
{
	LB_AUTO(lb_netlink_close)
	struct mnl_socket *s = mnl_socket_open2(bus, SOCK_CLOEXEC | SOCK_NONBLOCK);

	if (!s || mnl_socket_bind(s, groups, MNL_SOCKET_AUTOPID))
		return -errno;
	*ret = LB_TAKE_PTR(s);
	return 0;
}

bool lb_netlink_hear(struct mnl_socket *s, mnl_cb_t fn, void *arg)
{
	_Alignas(struct nlmsghdr) char some[ANSWER_BYTES];
	bool complete = true;
	int capacity = ANSWER_BYTES;

	(void)getsockopt(mnl_socket_get_fd(s), SOL_SOCKET, SO_RCVBUF, &capacity,
			 &(socklen_t){sizeof(capacity)});
	for (ssize_t left = capacity; left >= 0;) {
		ssize_t n = ask_receive(s, some, sizeof(some));

		if (n >= 0) {
			mnl_cb_run(some, (size_t)n, 0, 0, fn, arg);
			left -= n;
		} else if (errno == ENOSPC) {
			complete = false;
			left -= ANSWER_BYTES;
		} else if (errno == ENOBUFS) {
			/* The kernel drops all, silently, until the socket is empty. */
			complete = false;
			left = capacity;
		} else {
			break;
		}
	}
	return complete;
}

static const struct nlattr *ask_find(const void *all, size_t size, uint16_t type)
{
	const struct nlattr *attr = NULL; /* the name that the macro uses */

	mnl_attr_for_each_payload(all, size)
	{
		if (mnl_attr_get_type(attr) == type)
			return attr;
	}
	return NULL;
}

const struct nlattr *lb_netlink_attribute(const struct nlmsghdr *n, size_t header_bytes,
					  uint16_t type)
{
	size_t size = mnl_nlmsg_get_payload_len(n), skipped = MNL_ALIGN(header_bytes);

	if (size < skipped)
		return NULL;
	return ask_find(mnl_nlmsg_get_payload_offset(n, skipped), size - skipped, type);
}

const struct nlattr *lb_netlink_inside(const struct nlattr *nest, uint16_t type)
{
	if (!nest)
		return NULL;
	return ask_find(mnl_attr_get_payload(nest), mnl_attr_get_payload_len(nest), type);
}

bool lb_netlink_address(const struct nlattr *a, size_t offset, __be32 ret[4])
{
	size_t len = mnl_attr_get_payload_len(a);

	if (len <= offset || len - offset > 4 * sizeof(*ret))
		return false;
	memcpy(ret, (const char *)mnl_attr_get_payload(a) + offset, len - offset);
	return true;
}
