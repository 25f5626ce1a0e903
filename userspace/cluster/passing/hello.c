/* SPDX-License-Identifier: MIT */
/* See hello.h. */
#include "cluster/passing/hello.h"

#include <errno.h>
#include <string.h>

#define FORMAT     1u
#define FLAG_ASKS  1u
#define HEAD_BYTES 35u /* up to the first count, and that */

_Static_assert(LB_HELLO_BYTES_MAX <= sizeof(((struct lb_passing_note *)0)->hello), "it is kept");

uint16_t lb_hello_hash_name(const char *interface)
{
	return (uint16_t)lb_hash(interface, strlen(interface));
}

uint32_t lb_hello_hash_address(const lb_mapped_ip addr)
{
	return (uint32_t)lb_hash(addr, sizeof(lb_mapped_ip));
}

/* Returns how many of the shared addresses have a hash below <hash>. */
static uint32_t hello_rank(const struct lb_hello *h, uint32_t hash)
{
	uint32_t from = 0, to = h->shared_count;

	while (from < to) {
		uint32_t middle = (from + to) / 2;

		if (h->shared[middle] < hash)
			from = middle + 1;
		else
			to = middle;
	}
	return from;
}

bool lb_hello_shares(const struct lb_hello *h, const lb_mapped_ip addr)
{
	uint32_t hash = lb_hello_hash_address(addr), at = hello_rank(h, hash);

	return at < h->shared_count && h->shared[at] == hash;
}

void lb_hello_share(struct lb_hello *h, const lb_mapped_ip addr)
{
	uint32_t hash = lb_hello_hash_address(addr), at = hello_rank(h, hash);

	if (h->shared_count == LB_PASSING_SHARED_MAX || lb_hello_shares(h, addr))
		return;
	memmove(h->shared + at + 1, h->shared + at, (h->shared_count++ - at) * sizeof(hash));
	h->shared[at] = hash;
}

bool lb_hello_shares_the_same(const struct lb_hello *a, const struct lb_hello *b)
{
	return a->shared_count == b->shared_count &&
	       !memcmp(a->shared, b->shared, a->shared_count * sizeof(a->shared[0]));
}

bool lb_hello_has_mac(const struct lb_hello *h, lb_mac_word mac)
{
	for (uint32_t i = 0; i < h->ifaces_count; i++)
		if (h->ifaces[i].mac == mac)
			return true;
	return false;
}

static void hello_encode(uint8_t **at, uint64_t number, size_t bytes)
{
	while (bytes--)
		*(*at)++ = (uint8_t)(number >> 8 * bytes);
}

static uint64_t hello_decode(const uint8_t **at, size_t bytes)
{
	uint64_t number = 0;

	while (bytes--)
		number = number << 8 | *(*at)++;
	return number;
}

size_t lb_hello_write(const struct lb_hello *h, uint8_t bytes[LB_HELLO_BYTES_MAX])
{
	uint8_t *at = bytes;

	hello_encode(&at, FORMAT, 1);
	hello_encode(&at, h->asks ? FLAG_ASKS : 0, 1);
	hello_encode(&at, h->version, 8);
	hello_encode(&at, h->heard, 8);
	hello_encode(&at, h->boot, 8);
	hello_encode(&at, h->moves, 4);
	hello_encode(&at, h->reset_s, 4);
	hello_encode(&at, h->ifaces_count, 1);
	for (uint32_t i = 0; i < h->ifaces_count; i++) {
		at = mempcpy(at, &h->ifaces[i].mac, sizeof(lb_mac));
		hello_encode(&at, h->ifaces[i].name, 2);
	}
	hello_encode(&at, h->shared_count, 2);
	for (uint32_t i = 0; i < h->shared_count; i++)
		hello_encode(&at, h->shared[i], 4);
	return (size_t)(at - bytes);
}

/* Reads both lists; the first count is in <h> already. */
static bool hello_read_lists(struct lb_hello *h, const uint8_t *at, const uint8_t *end)
{
	if (h->ifaces_count > LB_PASSING_NETWORKS || (size_t)(end - at) < 8 * h->ifaces_count + 2)
		return false;
	for (uint32_t i = 0; i < h->ifaces_count; i++) {
		h->ifaces[i].mac = lb_mac_word_of(at);
		/* A switch would send a frame for a group address to many hosts. */
		if (!h->ifaces[i].mac || at[0] & 1)
			return false;
		at += sizeof(lb_mac);
		h->ifaces[i].name = (uint16_t)hello_decode(&at, 2);
	}
	h->shared_count = (uint32_t)hello_decode(&at, 2);
	if (h->shared_count > LB_PASSING_SHARED_MAX ||
	    (size_t)(end - at) < sizeof(h->shared[0]) * h->shared_count)
		return false;
	for (uint32_t i = 0; i < h->shared_count; i++) {
		h->shared[i] = (uint32_t)hello_decode(&at, 4);
		if (i && h->shared[i] <= h->shared[i - 1])
			return false;
	}
	return true;
}

int lb_hello_read(struct lb_hello *ret, const uint8_t *bytes, size_t len)
{
	const uint8_t *at = bytes;
	struct lb_hello h = {};

	if (len && hello_decode(&at, 1) != FORMAT)
		return -EPROTONOSUPPORT;
	if (len < HEAD_BYTES)
		return -EBADMSG;
	h.asks = hello_decode(&at, 1) & FLAG_ASKS;
	h.version = hello_decode(&at, 8);
	h.heard = hello_decode(&at, 8);
	h.boot = hello_decode(&at, 8);
	h.moves = (uint32_t)hello_decode(&at, 4);
	h.reset_s = (uint32_t)hello_decode(&at, 4);
	h.ifaces_count = (uint32_t)hello_decode(&at, 1);
	if (!h.version || !hello_read_lists(&h, at, bytes + len))
		return -EBADMSG;
	*ret = h;
	return 0;
}
