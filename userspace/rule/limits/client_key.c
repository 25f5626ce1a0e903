/* SPDX-License-Identifier: MIT */
/* See client_key.h. */
#include "rule/limits/client_key.h"

#include <string.h>

#include <lb/address.h>

#include "base/hash.h"

void lb_client_key(const struct lb_addr *addr, uint32_t ipv6_prefix, uint8_t key[16])
{
	lb_mapped_ip words;

	lb_addr_to_bytes(addr, (uint8_t *)words);
	lb_ip_client(words, ipv6_prefix, words);
	memcpy(key, words, sizeof(words));
}

uint64_t lb_client_hash(const struct lb_addr *addr)
{
	uint8_t key[16];
	uint64_t hash;

	lb_client_key(addr, LB_CLIENT_IPV6_PREFIX, key);
	hash = lb_hash(key, sizeof(key));
	return hash ? hash : 1;
}
