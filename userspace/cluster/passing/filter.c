/* SPDX-License-Identifier: MIT */
/* See filter.h. */
#include "cluster/passing/filter.h"

#include <stddef.h>

static void filter_store(__u32 *word, uint32_t value)
{
	__atomic_store_n(word, value, __ATOMIC_RELEASE);
}

static struct lb_filter_bucket *filter_bucket_of(const struct lb_filter *f, uint64_t hash)
{
	return &f->buckets[lb_filter_bucket_of(hash, f->bits)];
}

/* Returns the first slot of <b> that has <value>, or NULL. */
static __u32 *filter_find(struct lb_filter_bucket *b, uint32_t value)
{
	for (uint32_t i = 0; i < LB_FILTER_SLOTS; i++)
		if (b->slot[i] == value)
			return &b->slot[i];
	return NULL;
}

/* Makes sure that <b> has <value>. False: it has no room. */
static bool filter_put(struct lb_filter_bucket *b, uint32_t value)
{
	__u32 *slot = filter_find(b, value) ?: filter_find(b, 0);

	if (slot)
		filter_store(slot, value);
	return slot;
}

static void filter_mark(struct lb_filter_bucket *b, uint32_t peer, bool overflowed)
{
	filter_store(&b->overflowed,
		     (b->overflowed & ~(1u << peer)) | (uint32_t)overflowed << peer);
}

static void filter_count(struct lb_filter *f, uint32_t peer, uint32_t page, uint32_t low)
{
	lb_digests_add(&f->digests[peer], page, lb_digest_of(page, low));
}

void lb_filter_adopt(struct lb_filter *f, struct lb_filter_bucket *buckets, uint32_t bits)
{
	f->buckets = buckets;
	f->bits = bits;
	for (uint32_t at = 0; at < 1u << bits; at++) {
		const struct lb_filter_bucket *b = &buckets[at];
		uint32_t page = at >> (bits - LB_FILTER_BITS_MIN);

		for (uint32_t i = 0; i < LB_FILTER_SLOTS; i++)
			if (b->slot[i])
				filter_count(f, lb_filter_peer_of(b->slot[i]), page,
					     lb_low_of(b->slot[i]));
		/* What has overflowed is unknown, so the page must be fetched again. */
		for (uint32_t peers = b->overflowed; peers; peers &= peers - 1)
			filter_count(f, (uint32_t)__builtin_ctz(peers), page, LB_PAGE_ALL + 1);
	}
}

void lb_filter_add(struct lb_filter *f, uint32_t peer, uint64_t hash)
{
	struct lb_filter_bucket *b = filter_bucket_of(f, hash);
	uint32_t value = lb_filter_slot_for(hash, peer);

	if (filter_find(b, value))
		return;
	if (!filter_put(b, value))
		filter_mark(b, peer, true);
	filter_count(f, peer, lb_page_of(hash), lb_low_of(hash));
}

void lb_filter_remove(struct lb_filter *f, uint32_t peer, uint64_t hash)
{
	__u32 *slot = filter_find(filter_bucket_of(f, hash), lb_filter_slot_for(hash, peer));
	uint32_t page = lb_page_of(hash);

	if (!slot)
		return;
	filter_store(slot, 0);
	lb_digests_add(&f->digests[peer], page, -lb_digest_of(page, lb_low_of(hash)));
}

static bool filter_is_among(const uint32_t *lows, uint32_t count, uint32_t low)
{
	for (uint32_t i = 0; i < count; i++)
		if (lows[i] == low)
			return true;
	return false;
}

/* Gives <peer> just these <lows> in <b>. False: some have no room. */
static bool filter_set_bucket(struct lb_filter_bucket *b, uint32_t peer, const uint32_t *lows,
			      uint32_t count)
{
	bool fits = true;

	for (__u32 *slot = b->slot; slot < b->slot + LB_FILTER_SLOTS; slot++)
		if (*slot && lb_filter_peer_of(*slot) == peer &&
		    !filter_is_among(lows, count, lb_low_of(*slot)))
			filter_store(slot, 0);
	for (uint32_t i = 0; i < count; i++)
		fits &= filter_put(b, lb_filter_slot_for(lows[i], peer));
	return fits;
}

void lb_filter_set_page(struct lb_filter *f, uint32_t peer, const struct lb_page *page)
{
	bool has_all = page->count && page->lows[page->count - 1] == LB_PAGE_ALL;
	uint32_t step = 1u << (LB_FILTER_HASH_BITS - f->bits), end = 0;

	for (uint32_t low = 0; low < LB_PAGE_ALL; low += step) {
		struct lb_filter_bucket *b = filter_bucket_of(f, lb_hash_at(page->number, low));
		uint32_t first = end;

		while (end < page->count && page->lows[end] < low + step)
			end++;
		filter_mark(b, peer,
			    !filter_set_bucket(b, peer, page->lows + first, end - first) ||
				    has_all);
	}
	lb_digests_add(&f->digests[peer], page->number, -f->digests[peer].pages[page->number]);
	for (uint32_t i = 0; i < page->count; i++)
		filter_count(f, peer, page->number, page->lows[i]);
}

void lb_filter_clear(struct lb_filter *f, uint32_t peer)
{
	for (struct lb_page empty = {}; empty.number < LB_PAGES; empty.number++)
		if (f->digests[peer].pages[empty.number])
			lb_filter_set_page(f, peer, &empty);
}
