/* SPDX-License-Identifier: MIT */
/* See hello.h. */
#include "cluster/passing/hello.h"

#include <errno.h>
#include <string.h>

#include "base/bytes.h"

#define FORMAT    1u
#define FLAG_ASKS 1u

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

size_t lb_hello_write(const struct lb_hello *h, uint8_t bytes[LB_HELLO_BYTES_MAX])
{
	struct lb_writer w = {bytes, LB_HELLO_BYTES_MAX};

	lb_write_number(&w, FORMAT, 1);
	lb_write_number(&w, h->asks ? FLAG_ASKS : 0, 1);
	lb_write_number(&w, h->version, 8);
	lb_write_number(&w, h->heard, 8);
	lb_write_number(&w, h->boot, 8);
	lb_write_number(&w, h->moves, 4);
	lb_write_number(&w, h->reset_s, 4);
	lb_write_number(&w, h->ifaces_count, 1);
	for (uint32_t i = 0; i < h->ifaces_count; i++) {
		lb_write_bytes(&w, &h->ifaces[i].mac, sizeof(lb_mac));
		lb_write_number(&w, h->ifaces[i].name, 2);
	}
	lb_write_number(&w, h->shared_count, 2);
	for (uint32_t i = 0; i < h->shared_count; i++)
		lb_write_number(&w, h->shared[i], 4);
	return w.len;
}

/* Reads both lists; the first count is in <h> already. */
static bool hello_read_lists(struct lb_hello *h, struct lb_reader r)
{
	if (h->ifaces_count > LB_PASSING_NETWORKS)
		return false;
	for (uint32_t i = 0; i < h->ifaces_count; i++) {
		lb_mac mac = {};

		lb_read_bytes(&r, mac, sizeof(mac));
		h->ifaces[i].mac = lb_mac_word_of(mac);
		/* A switch would send a frame for a group address to many hosts. */
		if (!h->ifaces[i].mac || mac[0] & 1)
			return false;
		h->ifaces[i].name = (uint16_t)lb_read_number(&r, 2);
	}
	h->shared_count = (uint32_t)lb_read_number(&r, 2);
	if (h->shared_count > LB_PASSING_SHARED_MAX)
		return false;
	for (uint32_t i = 0; i < h->shared_count; i++) {
		h->shared[i] = (uint32_t)lb_read_number(&r, 4);
		if (i && h->shared[i] <= h->shared[i - 1])
			return false;
	}
	return !r.bad;
}

int lb_hello_read(struct lb_hello *ret, const uint8_t *bytes, size_t len)
{
	struct lb_reader r = {bytes, len};
	struct lb_hello h = {};

	if (len && lb_read_number(&r, 1) != FORMAT)
		return -EPROTONOSUPPORT;
	h.asks = lb_read_number(&r, 1) & FLAG_ASKS;
	h.version = lb_read_number(&r, 8);
	h.heard = lb_read_number(&r, 8);
	h.boot = lb_read_number(&r, 8);
	h.moves = (uint32_t)lb_read_number(&r, 4);
	h.reset_s = (uint32_t)lb_read_number(&r, 4);
	h.ifaces_count = (uint32_t)lb_read_number(&r, 1);
	if (!h.version || !hello_read_lists(&h, r))
		return -EBADMSG;
	*ret = h;
	return 0;
}
