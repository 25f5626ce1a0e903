/* SPDX-License-Identifier: MIT */
/* See table.h. */
#include "udp/table/table.h"

#include <errno.h>
#include <string.h>
#include <sys/random.h>

#include <lb/udp_offload.h>

uint32_t lb_udp_table_buckets(uint32_t entries)
{
	uint32_t buckets = 1;

	while (buckets * LB_UDP_BUCKET_LOAD < entries)
		buckets *= 2;
	return buckets;
}

int lb_udp_table_format(const struct lb_udp_table *t, uint32_t entries)
{
	if (getrandom(&t->meta->secret, sizeof(t->meta->secret), 0) < 0)
		return -errno;
	t->meta->entries = entries;
	t->meta->buckets = lb_udp_table_buckets(entries);
	__atomic_store_n(&t->meta->abi, LB_UDP_ABI, __ATOMIC_RELEASE);
	return 0;
}

bool lb_udp_table_is_sound(const struct lb_udp_meta *meta)
{
	return meta->entries && meta->entries <= LB_UDP_FLOWS_MAX && meta->used <= meta->entries &&
	       meta->buckets == lb_udp_table_buckets(meta->entries);
}

/* Returns the slots among which <key> belongs, and its tag in *tag. */
static uint32_t *table_slots(const struct lb_udp_table *t, unsigned int leg,
			     const struct lb_udp_key *key, uint32_t *tag)
{
	uint64_t hash = lb_udp_hash(key, t->meta->secret);

	*tag = lb_udp_tag(hash);
	return t->index[lb_udp_bucket_of(hash, t->meta->buckets, leg)].slot;
}

uint32_t lb_udp_table_find(const struct lb_udp_table *t, unsigned int leg,
			   const struct lb_udp_key *key)
{
	uint32_t tag;
	const uint32_t *slots = table_slots(t, leg, key, &tag);

	for (uint32_t i = 0; i < LB_UDP_SLOTS; i++) {
		uint32_t slot = __atomic_load_n(&slots[i], __ATOMIC_ACQUIRE), entry = slot ^ tag;

		if (lb_udp_slot_has(slot, tag) && entry < t->meta->entries &&
		    lb_udp_takes(lb_udp_state(&t->flows[entry]), leg) &&
		    lb_udp_key_equal(&t->flows[entry].side[leg].key, key))
			return entry;
	}
	return LB_UDP_NO_ENTRY;
}

void lb_udp_table_prefetch(const struct lb_udp_table *t, unsigned int leg,
			   const struct lb_udp_key *key)
{
	uint32_t tag;

	__builtin_prefetch(table_slots(t, leg, key, &tag), 1);
}

bool lb_udp_table_has_port(const struct lb_udp_table *t, const struct lb_udp_key *key)
{
	uint32_t tag;
	const uint32_t *slots = table_slots(t, 1, key, &tag);

	for (uint32_t i = 0; i < LB_UDP_SLOTS; i++) {
		uint32_t slot = __atomic_load_n(&slots[i], __ATOMIC_ACQUIRE), entry = slot ^ tag;

		if (lb_udp_slot_has(slot, tag) && entry < t->meta->entries &&
		    lb_udp_key_equal(&t->flows[entry].side[1].key, key))
			return true;
	}
	return false;
}

static bool table_replace(uint32_t *slots, uint32_t old, uint32_t new)
{
	for (uint32_t i = 0; i < LB_UDP_SLOTS; i++)
		if (__atomic_load_n(&slots[i], __ATOMIC_RELAXED) == old &&
		    __sync_bool_compare_and_swap(&slots[i], old, new))
			return true;
	return false;
}

bool lb_udp_table_link(const struct lb_udp_table *t, unsigned int leg, uint32_t entry)
{
	uint32_t tag;
	uint32_t *slots = table_slots(t, leg, &t->flows[entry].side[leg].key, &tag);

	return table_replace(slots, 0, tag | entry);
}

void lb_udp_table_unlink(const struct lb_udp_table *t, unsigned int leg, uint32_t entry)
{
	uint32_t tag;
	uint32_t *slots = table_slots(t, leg, &t->flows[entry].side[leg].key, &tag);

	table_replace(slots, tag | entry, 0);
}

enum lb_udp_stage lb_udp_set_stage(struct lb_udp_flow *f, enum lb_udp_stage stage)
{
	uint64_t state;

	do
		state = lb_udp_state(f);
	while (!__sync_bool_compare_and_swap(&f->state, state, lb_udp_in_stage(state, stage)));
	return lb_udp_stage_of(state);
}

void lb_udp_clear(struct lb_udp_flow *f)
{
	uint64_t next = (lb_udp_state(f) | (LB_UDP_GENERATION - 1)) + 1;

	__atomic_exchange_n(&f->state, next, __ATOMIC_SEQ_CST);
	memset((char *)f + sizeof(f->state), 0, sizeof(*f) - sizeof(f->state));
}

/* The kernel's program may see <to>, so the state comes last. */
static bool table_copy_flow(const struct lb_udp_table *to, const struct lb_udp_flow *from)
{
	uint32_t entry = to->meta->used;
	struct lb_udp_flow f = *from;

	if (entry == to->meta->entries)
		return false;
	f.state = 0;
	f.side[0].gate = f.side[1].gate = 0;
	to->meta->used++;
	to->flows[entry] = f;
	if (lb_udp_table_link(to, 1, entry) &&
	    (!lb_udp_takes(from->state, 0) || lb_udp_table_link(to, 0, entry))) {
		__atomic_store_n(&to->flows[entry].state, from->state, __ATOMIC_RELEASE);
		return true;
	}
	lb_udp_table_unlink(to, 1, entry);
	lb_udp_clear(&to->flows[entry]);
	return false;
}

void lb_udp_table_next_epoch(const struct lb_udp_table *t)
{
	__atomic_store_n(&t->meta->epoch, (t->meta->epoch + 1) | LB_UDP_GATE_EPOCH,
			 __ATOMIC_SEQ_CST);
}

uint32_t lb_udp_table_copy(const struct lb_udp_table *to, const struct lb_udp_table *from)
{
	uint32_t lost = 0;

	for (uint32_t i = 0; i < from->meta->used; i++)
		if (lb_udp_takes(from->flows[i].state, 1))
			lost += !table_copy_flow(to, &from->flows[i]);
	return lost;
}

struct lb_udp_key lb_udp_key_of(const struct lb_addr *peer, const struct lb_addr *own)
{
	struct lb_udp_key key = {
		.peer_port = htons(lb_addr_port(peer)),
		.own_port = htons(lb_addr_port(own)),
		.variant = peer->sa.sa_family == AF_INET6 ? peer->in6.sin6_scope_id : 0,
	};

	lb_addr_to_bytes(peer, (uint8_t *)key.peer);
	lb_addr_to_bytes(own, (uint8_t *)key.own);
	return key;
}

struct lb_addr lb_udp_key_peer(const struct lb_udp_key *key)
{
	struct lb_addr addr;

	lb_addr_from_bytes(&addr, (const uint8_t *)key->peer, ntohs(key->peer_port));
	return addr;
}

struct lb_addr lb_udp_key_own(const struct lb_udp_key *key)
{
	struct lb_addr addr;

	lb_addr_from_bytes(&addr, (const uint8_t *)key->own, ntohs(key->own_port));
	return addr;
}
