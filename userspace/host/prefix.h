/* SPDX-License-Identifier: MIT */
/* Prefixes as the tables of the path `nat` have them: IPv4 is mapped into ::ffff:0:0/96. */
#ifndef LB_HOST_PREFIX_H
#define LB_HOST_PREFIX_H

#include <arpa/inet.h>
#include <stdbool.h>
#include <string.h>

#include <lb/nat.h>

#define LB_PREFIX_MAPPED_BITS 96u

/* The first <bits> of <addr>, which has 4 or 16 bytes. It may be NULL when <bits> is 0. */
static inline struct lb_nat_prefix lb_prefix_of(bool ipv6, const void *addr, unsigned int bits)
{
	struct lb_nat_prefix p = {.bits = ipv6 ? bits : LB_PREFIX_MAPPED_BITS + bits};

	if (!ipv6)
		p.addr[2] = LB_MAPPED_WORD;
	if (addr)
		memcpy(&p.addr[ipv6 ? 0 : 3], addr, ipv6 ? 16 : 4);
	for (unsigned int i = 0; i < 4; i++)
		p.addr[i] &= lb_ip_mask(p.bits, i);
	return p;
}

/* The prefix that has only <addr>. */
static inline struct lb_nat_prefix lb_prefix_of_one(bool ipv6, const void *addr)
{
	return lb_prefix_of(ipv6, addr, ipv6 ? 128 : 32);
}

static inline bool lb_prefix_has(const struct lb_nat_prefix *p, const __be32 addr[4])
{
	for (unsigned int i = 0; i < 4; i++)
		if ((p->addr[i] ^ addr[i]) & lb_ip_mask(p->bits, i))
			return false;
	return true;
}

static inline bool lb_prefix_covers(const struct lb_nat_prefix *p, const struct lb_nat_prefix *part)
{
	return p->bits <= part->bits && lb_prefix_has(p, part->addr);
}

/* Orders by address, then by length: a prefix comes right before those that it covers. */
static inline int lb_prefix_compare(const struct lb_nat_prefix *a, const struct lb_nat_prefix *b)
{
	int order = memcmp(a->addr, b->addr, sizeof(a->addr));

	return order ? order : (a->bits > b->bits) - (a->bits < b->bits);
}

#endif
