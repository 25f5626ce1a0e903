/* SPDX-License-Identifier: MIT */
/* See tuple.h. */
#include "host/tuple.h"

#include <string.h>
#include <sys/socket.h>

#include "base/addr.h"

struct lb_tuple lb_tuple_between(const struct lb_addr *peer, const struct lb_addr *own)
{
	struct lb_tuple t = {
		.ipv6 = peer->sa.sa_family == AF_INET6,
		.sport = htons(lb_addr_port(peer)),
		.dport = htons(lb_addr_port(own)),
	};

	if (t.ipv6) {
		memcpy(t.saddr, &peer->in6.sin6_addr, sizeof(t.saddr));
		memcpy(t.daddr, &own->in6.sin6_addr, sizeof(t.daddr));
	} else {
		t.saddr[0] = peer->in4.sin_addr.s_addr;
		t.daddr[0] = own->in4.sin_addr.s_addr;
	}
	return t;
}

bool lb_tuple_of_socket(int fd, struct lb_tuple *ret)
{
	struct lb_addr own, peer;
	socklen_t own_len = sizeof(own), peer_len = sizeof(peer);

	memset(ret, 0, sizeof(*ret));
	if (getsockname(fd, &own.sa, &own_len) || getpeername(fd, &peer.sa, &peer_len))
		return false;
	lb_addr_unmap(&own);
	lb_addr_unmap(&peer);
	*ret = lb_tuple_between(&peer, &own);
	return true;
}
