/* SPDX-License-Identifier: MIT */
/* The peers that a route or a change concerns. */
#ifndef LB_HOST_SCOPE_H
#define LB_HOST_SCOPE_H

#include <stdint.h>
#include <sys/socket.h>

#include <lb/address.h>

/* A prefix of addresses. All zero: every IPv4 and IPv6 address. */
struct lb_scope {
	uint8_t family; /* AF_INET, AF_INET6 */
	uint8_t bits;
	__be32 addr[4]; /* IPv4 in [0] */
};

static inline bool lb_scope_has(const struct lb_scope *s, bool ipv6, const __be32 addr[4])
{
	if (s->family && s->family != (ipv6 ? AF_INET6 : AF_INET))
		return false;
	for (unsigned int i = 0; i < 4; i++)
		if ((addr[i] ^ s->addr[i]) & lb_ip_mask(s->bits, i))
			return false;
	return true;
}

/* Widens <s> to the smallest prefix that contains both <s> and <by>. */
static inline void lb_scope_widen(struct lb_scope *s, const struct lb_scope *by)
{
	if (s->family != by->family) {
		*s = (struct lb_scope){};
		return;
	}
	if (by->bits < s->bits)
		s->bits = by->bits;
	while (s->bits && !lb_scope_has(s, s->family == AF_INET6, by->addr))
		s->bits--;
}

#endif
