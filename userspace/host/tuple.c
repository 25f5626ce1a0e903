/* SPDX-License-Identifier: MIT */
/* See tuple.h. */
#include "host/tuple.h"

#include <string.h>
#include <sys/socket.h>

#include "base/addr.h"

bool lb_tuple_of_socket(int fd, struct lb_tuple *ret)
{
	struct lb_addr own, peer;
	socklen_t own_len = sizeof(own), peer_len = sizeof(peer);

	memset(ret, 0, sizeof(*ret));
	if (getsockname(fd, &own.sa, &own_len) || getpeername(fd, &peer.sa, &peer_len))
		return false;
	lb_addr_unmap(&own);
	lb_addr_unmap(&peer);
	ret->ipv6 = peer.sa.sa_family == AF_INET6;
	if (ret->ipv6) {
		memcpy(ret->saddr, &peer.in6.sin6_addr, 16);
		memcpy(ret->daddr, &own.in6.sin6_addr, 16);
		ret->sport = peer.in6.sin6_port;
		ret->dport = own.in6.sin6_port;
	} else {
		ret->saddr[0] = peer.in4.sin_addr.s_addr;
		ret->daddr[0] = own.in4.sin_addr.s_addr;
		ret->sport = peer.in4.sin_port;
		ret->dport = own.in4.sin_port;
	}
	return true;
}
