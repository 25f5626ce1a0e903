/* SPDX-License-Identifier: MIT */
/*
 * How two nodes compare a set of the hashes of lb/passing_filter.h. The highest bits of a hash are
 * its *page*, and the others its *low* part. Pages form *groups*. Each page and each group has a
 * *digest*: a sum over its hashes, which is 0 while it has none.
 */
#ifndef LB_PASSING_PAGES_H
#define LB_PASSING_PAGES_H

#include <stdint.h>

#include <lb/passing_filter.h>

/* The smallest filter has one bucket for each page. */
#define LB_PAGES       (1u << LB_FILTER_BITS_MIN)
#define LB_GROUP_PAGES 128u
#define LB_GROUPS      (LB_PAGES / LB_GROUP_PAGES)
/* A low part that stands for all hashes of its page. It sorts last. */
#define LB_PAGE_ALL (LB_FILTER_LOW_MASK + 1)
/* The most low parts of a page, with LB_PAGE_ALL. They fit into one message. */
#define LB_PAGE_LOWS_MAX 321u

/* The content of a page. */
struct lb_page {
	uint32_t number, count;
	uint32_t lows[LB_PAGE_LOWS_MAX]; /* in rising order */
};

struct lb_digests {
	uint32_t groups[LB_GROUPS];
	uint32_t pages[LB_PAGES];
};

static inline uint32_t lb_page_of(uint64_t hash)
{
	return (uint32_t)(hash >> LB_FILTER_LOW_BITS);
}

static inline uint32_t lb_low_of(uint64_t hash)
{
	return (uint32_t)hash & LB_FILTER_LOW_MASK;
}

static inline uint64_t lb_hash_at(uint32_t page, uint32_t low)
{
	return (uint64_t)page << LB_FILTER_LOW_BITS | low;
}

/* What <low> adds to the digest of <page>. */
static inline uint32_t lb_digest_of(uint32_t page, uint32_t low)
{
	return (uint32_t)lb_hash_mix((uint64_t)(page + 1) << 32 | low);
}

/* The sums wrap, so a negated <amount> subtracts. */
static inline void lb_digests_add(struct lb_digests *d, uint32_t page, uint32_t amount)
{
	d->pages[page] += amount;
	d->groups[page / LB_GROUP_PAGES] += amount;
}

/* Some of the pages. */
struct lb_page_set {
	uint64_t words[LB_PAGES / 64];
	bool is_used; /* false: all words are 0 */
};

static inline void lb_page_set_add(struct lb_page_set *s, uint32_t page)
{
	s->words[page / 64] |= 1ull << page % 64;
	s->is_used = true;
}

#endif
