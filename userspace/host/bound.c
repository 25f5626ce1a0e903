/* SPDX-License-Identifier: MIT */
/*
 * See bound.h. TCP sockets need SO_REUSEPORT and the same owner (inet_csk_bind_conflict). UDP
 * sockets need SO_REUSEADDR, which would let any program in, so they have it only for a moment.
 */
#include "host/bound.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/array.h"
#include "base/hidden.h"
#include "host/listening.h"

void lb_bound_add(void *bound, const struct lb_addr *addr, int fd)
{
	struct lb_bound *b = bound;

	if (LB_ARRAY_GROW(b->all, b->count))
		b->out_of_memory = true;
	else
		b->all[b->count++] = (struct lb_bound_socket){*addr, fd};
}

void lb_bound_free(struct lb_bound *b)
{
	free(b->all);
	*b = (struct lb_bound){.protocol = b->protocol};
}

int lb_bound_find(const struct lb_bound *b, const struct lb_addr *addr, int via)
{
	for (size_t i = 0; i < b->count; i++)
		if (lb_addr_equal(&b->all[i].addr, addr) &&
		    lb_hidden_port(b->all[i].fd, NULL) == via)
			return b->all[i].fd;
	return -ENOENT;
}

static bool bound_has(const void *bound, const struct lb_addr *addr)
{
	return lb_bound_find(bound, addr, 0) != -ENOENT;
}

/* Sets the option that lets others be bound beside them. Returns whether any socket overlaps. */
static bool bound_allow(const struct lb_bound *b, const struct lb_addr *addr, int on)
{
	int option = b->protocol == IPPROTO_TCP ? SO_REUSEPORT : SO_REUSEADDR;
	bool any = false;

	for (size_t i = 0; i < b->count; i++) {
		if (!lb_addr_overlap(&b->all[i].addr, addr) || lb_hidden_port(b->all[i].fd, NULL))
			continue;
		(void)setsockopt(b->all[i].fd, SOL_SOCKET, option, &on, sizeof(on));
		any = true;
	}
	return any;
}

int lb_bound_make_room(const struct lb_bound *b, const struct lb_addr *addr, bool exclusive)
{
	int err = b->out_of_memory ? -ENOMEM : lb_bound_check_devices(b, addr, -1);
	bool other = false;

	if (err || !bound_allow(b, addr, 1))
		return err;
	/* Without socket diagnosis, bind(2) still refuses all but programs that share ports. */
	if (exclusive && lb_addr_is_any(addr))
		(void)lb_listening_find_other(addr, b->protocol, bound_has, b, &other);
	if (other)
		lb_bound_close_up(b, addr);
	return other ? -EADDRINUSE : 1;
}

void lb_bound_close_up(const struct lb_bound *b, const struct lb_addr *addr)
{
	if (b->protocol == IPPROTO_UDP)
		(void)bound_allow(b, addr, 0);
}

bool lb_bound_is_offered(const struct lb_bound *b, const struct lb_addr *addr)
{
	return lb_listening_is_offered(addr, bound_has, b);
}

/* The interface that <fd> is bound to; 0: none. */
static int bound_device_of(int fd)
{
	socklen_t len = sizeof(int);
	int ifindex = 0;

	return fd < 0 || getsockopt(fd, SOL_SOCKET, SO_BINDTOIFINDEX, &ifindex, &len) ? 0 : ifindex;
}

int lb_bound_check_devices(const struct lb_bound *b, const struct lb_addr *addr, int fd)
{
	if (!lb_addr_is_any(addr))
		return 0;
	for (size_t i = 0; i < b->count; i++) {
		const struct lb_addr *one = &b->all[i].addr;
		int device;

		/* A link-local address always has a device, and the programs leave it alone. */
		if (!lb_addr_overlap(one, addr) || lb_addr_is_any(one) ||
		    (one->sa.sa_family == AF_INET6 && IN6_IS_ADDR_LINKLOCAL(&one->in6.sin6_addr)))
			continue;
		device = bound_device_of(b->all[i].fd);
		if (device && device != bound_device_of(fd))
			return -EXDEV;
	}
	return 0;
}

const char *lb_bound_explain(int err)
{
	if (err == -EXDEV)
		return "a socket for one address of that port was handed in, and is bound to a "
		       "device; hand in both with the same BindToDevice=";
	return strerror(-err);
}
