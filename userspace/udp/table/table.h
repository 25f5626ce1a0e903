/* SPDX-License-Identifier: MIT */
/*
 * The daemon's access to the table of lb/udp.h: its index, and the states of its entries. The
 * memory may be shared with the kernel's program. Any thread may search the index, and change the
 * entries that it keeps.
 */
#ifndef LB_UDP_TABLE_TABLE_H
#define LB_UDP_TABLE_TABLE_H

#include <stddef.h>
#include <stdint.h>

#include <lb/udp.h>

#include "base/addr.h"

/* The parts of a table. They are borrowed from store.h. */
struct lb_udp_table {
	struct lb_udp_meta *meta;
	struct lb_udp_bucket *index; /* 2 * meta->buckets */
	struct lb_udp_flow *flows;   /* meta->entries */
	/* atomic: a bit for each entry, see lb_udp_table_note(). NULL: it is not followed */
	uint64_t *changed;
};

#define LB_UDP_NO_ENTRY UINT32_MAX

/* The number of buckets that each leg needs for so many entries. */
uint32_t lb_udp_table_buckets(uint32_t entries);
/* Makes zeroed memory an empty table. Returns 0 or -errno. */
int lb_udp_table_format(const struct lb_udp_table *t, uint32_t entries);
/* Whether the numbers of an earlier daemon's table fit each other. */
bool lb_udp_table_is_sound(const struct lb_udp_meta *meta);
/* Closes all gates: see lb/udp_offload.h. */
void lb_udp_table_next_epoch(const struct lb_udp_table *t);
/*
 * Copies the flows and resting ports of <from> to entries of <to> that were never used. Returns for
 * how many there was no room.
 */
uint32_t lb_udp_table_copy(const struct lb_udp_table *to, const struct lb_udp_table *from);

/* Returns the entry that takes datagrams with <key> from <leg>, or LB_UDP_NO_ENTRY. */
uint32_t lb_udp_table_find(const struct lb_udp_table *t, unsigned int leg,
			   const struct lb_udp_key *key);
/* Begins to load the bucket of <key>. A large index is seldom in the processor's cache. */
void lb_udp_table_prefetch(const struct lb_udp_table *t, unsigned int leg,
			   const struct lb_udp_key *key);
/* Whether an entry has <key> at its leg 1, even one without a client yet. */
bool lb_udp_table_has_port(const struct lb_udp_table *t, const struct lb_udp_key *key);
/* Adds the key that <entry> has for <leg> to the index. False: its bucket is full. */
bool lb_udp_table_link(const struct lb_udp_table *t, unsigned int leg, uint32_t entry);
/* Removes that key, if it is there. */
void lb_udp_table_unlink(const struct lb_udp_table *t, unsigned int leg, uint32_t entry);

static inline uint64_t lb_udp_state(const struct lb_udp_flow *f)
{
	return __atomic_load_n(&f->state, __ATOMIC_ACQUIRE);
}

/* Tells the thread that follows the table that a flow without awaited answers begins or ends. */
static inline void lb_udp_table_note(const struct lb_udp_table *t, uint32_t entry)
{
	if (t->changed && !t->flows[entry].answers)
		__atomic_fetch_or(&t->changed[entry / 64], 1ull << entry % 64, __ATOMIC_RELEASE);
}

/* Puts <f> into <stage>. Returns the stage that it had, which the program may have just changed. */
enum lb_udp_stage lb_udp_set_stage(struct lb_udp_flow *f, enum lb_udp_stage stage);
/* Makes <f> FREE in its next generation, and zeroes its other members. */
void lb_udp_clear(struct lb_udp_flow *f);

/* The key of datagrams from <peer> to <own>. */
struct lb_udp_key lb_udp_key_of(const struct lb_addr *peer, const struct lb_addr *own);
/* The addresses of a key. IPv4 addresses are not mapped, and none has a scope. */
struct lb_addr lb_udp_key_peer(const struct lb_udp_key *key);
struct lb_addr lb_udp_key_own(const struct lb_udp_key *key);

#endif
