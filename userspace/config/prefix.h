/* SPDX-License-Identifier: MIT */
/* An address prefix: "10.0.0.0/8", "2001:db8::/32", or one address. Pure. */
#ifndef LB_CONFIG_PREFIX_H
#define LB_CONFIG_PREFIX_H

#include <netinet/in.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"

/*
 * Invariants: bits behind the first <bits> are zero; an IPv4 prefix is never stored as IPv4-mapped
 * IPv6.
 */
struct lb_prefix {
	uint8_t family; /* AF_INET or AF_INET6 */
	uint8_t bits;   /* 0..32 or 0..128 */
	union {
		struct in_addr in4;
		struct in6_addr in6;
		uint8_t bytes[16]; /* network order; IPv4 uses the first four */
	};
};

#define LB_PREFIX_STR_MAX 64

/*
 * Parses a prefix and clears its host bits: "10.1.2.3/8" becomes 10.0.0.0/8. Returns 0, or -EINVAL
 * with *ret untouched.
 */
int lb_prefix_parse(const char *text, struct lb_prefix *ret);
/* True when <text> has host bits, as "10.1.2.3/8" has. False for a text that is no prefix. */
bool lb_prefix_has_host_bits(const char *text);
/*
 * Reads a network that is written with a netmask: "10.1.2.3/255.0.0.0" means 10.0.0.0/8. Returns 0,
 * or -EINVAL with *ret untouched. For suggestions: lb_prefix_parse() refuses such a text.
 */
int lb_prefix_parse_netmask(const char *text, struct lb_prefix *ret);
/* Writes the prefix, always with its length: "10.0.0.1/32". Returns <buf>. */
const char *lb_prefix_format(const struct lb_prefix *p, char buf[LB_PREFIX_STR_MAX]);
/* Is every address of <inner> in <outer>? */
bool lb_prefix_contains(const struct lb_prefix *outer, const struct lb_prefix *inner);
/*
 * Returns the longest of the <count> prefixes in <list> that contains <addr>; NULL: none does. An
 * IPv4-mapped address counts as IPv4. Looks at every prefix: limits/acl.h is for long lists.
 */
const struct lb_prefix *lb_prefix_find(const struct lb_prefix *list, size_t count,
				       const struct lb_addr *addr);

#endif
