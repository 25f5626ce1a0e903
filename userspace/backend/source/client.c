/* SPDX-License-Identifier: MIT */
/* See source/client.h. A connection must never leave from another address than the client's. */
#include "backend/source/client.h"

#include <errno.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>

#include "backend/server_ports.h"
#include "base/cleanup.h"
#include "kernel/graft/table.h"

/* Ports that are tried for one connection. This takes about a millisecond. */
#define TRIES_MAX 256u
/* The first ones of them are ports that no graft has, so that the flow may become one. */
#define GRAFT_TRIES 3u
/* A prime above the size of any range: with this step a search meets each port once. */
#define STEP 65537u

/* bind(2) takes the other addresses too, and the kernel then sends from one of this host. */
static bool client_is_one_host(const struct lb_addr *addr)
{
	if (lb_addr_is_any(addr))
		return false;
	if (addr->sa.sa_family == AF_INET6)
		return !IN6_IS_ADDR_MULTICAST(&addr->in6.sin6_addr);
	return !IN_MULTICAST(ntohl(addr->in4.sin_addr.s_addr)) &&
	       addr->in4.sin_addr.s_addr != htonl(INADDR_BROADCAST);
}

static void client_put_address(const struct lb_addr *addr, __be32 ret[4])
{
	if (addr->sa.sa_family == AF_INET6)
		memcpy(ret, &addr->in6.sin6_addr, sizeof(addr->in6.sin6_addr));
	else
		ret[0] = addr->in4.sin_addr.s_addr;
}

/* Whether a flow without sockets goes from <own> to <to>. The kernel would not refuse the port. */
static bool client_is_grafted(const struct lb_client_source *from, const struct lb_addr *own,
			      const struct lb_addr *to)
{
	struct lb_tuple answers = {.ipv6 = to->sa.sa_family == AF_INET6,
				   .sport = htons(lb_addr_port(to)),
				   .dport = htons(lb_addr_port(own))};
	uint32_t index;

	if (!from->grafts ||
	    lb_ports_may_graft(lb_source_client_ports(from->sources), lb_addr_port(own)))
		return false;
	client_put_address(to, answers.saddr);
	client_put_address(own, answers.daddr);
	return !lb_graft_table_find(from->grafts, &answers, &index);
}

/* Returns the socket, -EADDRNOTAVAIL if the port of <own> is taken, or another -errno. */
static int client_connect_from(const struct lb_client_source *from, const struct lb_addr *own,
			       const struct lb_addr *to)
{
	const bool ipv6 = to->sa.sa_family == AF_INET6;
	LB_AUTO_CLOSE int fd = -1;
	const int one = 1;
	int err;

	if (client_is_grafted(from, own, to) || lb_server_port_is_local(lb_addr_port(own), false))
		return -EADDRNOTAVAIL;
	fd = socket(to->sa.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	if (fd < 0)
		return -errno;
	err = from->prepare ? from->prepare(fd, from->arg) : 0;
	if (err)
		return err;
	if (setsockopt(fd, ipv6 ? IPPROTO_IPV6 : IPPROTO_IP,
		       ipv6 ? IPV6_TRANSPARENT : IP_TRANSPARENT, &one, sizeof(one)) ||
	    setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)) ||
	    bind(fd, &own->sa, lb_addr_len(own)) ||
	    (connect(fd, &to->sa, lb_addr_len(to)) && errno != EINPROGRESS))
		return errno == EADDRINUSE ? -EADDRNOTAVAIL : -errno;
	return LB_TAKE_FD(fd);
}

int lb_source_client_connect(const struct lb_client_source *from, const struct lb_addr *to,
			     uint16_t *port)
{
	struct lb_ports *ports = lb_source_client_ports(from->sources);
	const uint32_t tries = GRAFT_TRIES + MIN(lb_ports_count(ports), TRIES_MAX);
	struct lb_addr own = *from->client;
	int fd = -EADDRNOTAVAIL;

	lb_addr_unmap(&own);
	if (own.sa.sa_family != to->sa.sa_family)
		return -EAFNOSUPPORT;
	if (!client_is_one_host(&own))
		return -EINVAL;
	for (uint32_t i = 0; i < tries && fd == -EADDRNOTAVAIL; i++) {
		if (i < GRAFT_TRIES)
			*port = lb_ports_next(ports);
		else if (i == GRAFT_TRIES)
			*port = lb_ports_next_of_all(ports);
		else
			*port = lb_ports_after(ports, *port, STEP);
		lb_addr_set_port(&own, *port);
		if (*port)
			fd = client_connect_from(from, &own, to);
	}
	return fd;
}
