/* SPDX-License-Identifier: MIT */
/* See announced.h. */
#include "cluster/passing/announced.h"

#include <string.h>

#include "base/array.h"

void lb_announced_fini(struct lb_announced *a)
{
	for (uint32_t i = 0; i < LB_PAGES; i++)
		free(a->pages[i].hashes);
}

static bool announced_is_used(const struct lb_announced_hash *h)
{
	return h->flows || h->held_in;
}

/* Returns the index at which <low> is or belongs. */
static uint32_t announced_search(const struct lb_announced_page *p, uint32_t low)
{
	uint32_t first = 0, end = p->count;

	while (first < end) {
		uint32_t middle = (first + end) / 2;

		if (p->hashes[middle].low < low)
			first = middle + 1;
		else
			end = middle;
	}
	return first;
}

static struct lb_announced_hash *announced_find(const struct lb_announced *a, uint64_t hash)
{
	const struct lb_announced_page *p = &a->pages[lb_page_of(hash)];
	uint32_t at = announced_search(p, lb_low_of(hash));

	return at < p->count && p->hashes[at].low == lb_low_of(hash) ? &p->hashes[at] : NULL;
}

/* Notes that <low> has come or gone, with a flow or else with a hold. */
static void announced_note(struct lb_announced *a, uint32_t page, uint32_t low, bool with_flow)
{
	if (with_flow && low != LB_PAGE_ALL &&
	    a->updates_end - a->updates_first < LB_ANNOUNCED_UPDATES)
		a->updates[a->updates_end++ % LB_ANNOUNCED_UPDATES] = lb_hash_at(page, low);
	else
		lb_page_set_add(&a->changed, page);
}

/* Returns an unused place for <low>, or else the rest of the page. */
static struct lb_announced_hash *announced_insert(struct lb_announced_page *p, uint32_t low)
{
	uint32_t at = announced_search(p, low);

	if (p->count == LB_PAGE_LOWS_MAX - 1 || LB_ARRAY_GROW(p->hashes, p->count)) {
		p->rest.low = LB_PAGE_ALL;
		return &p->rest;
	}
	memmove(p->hashes + at + 1, p->hashes + at, (p->count++ - at) * sizeof(*p->hashes));
	p->hashes[at] = (struct lb_announced_hash){.low = low};
	return &p->hashes[at];
}

/* Returns what stands for <hash> from now on. The caller must use it. */
static struct lb_announced_hash *announced_enter(struct lb_announced *a, uint64_t hash,
						 bool with_flow)
{
	uint32_t page = lb_page_of(hash);
	struct lb_announced_hash *h =
		announced_find(a, hash) ?: announced_insert(&a->pages[page], lb_low_of(hash));

	if (!announced_is_used(h)) {
		lb_digests_add(&a->digests, page, lb_digest_of(page, h->low));
		announced_note(a, page, h->low, with_flow);
	}
	return h;
}

/* <h> has lost a flow or its hold. Removes it if that was the last use. */
static void announced_leave(struct lb_announced *a, uint32_t page, struct lb_announced_hash *h,
			    bool with_flow)
{
	struct lb_announced_page *p = &a->pages[page];

	if (announced_is_used(h))
		return;
	lb_digests_add(&a->digests, page, -lb_digest_of(page, h->low));
	announced_note(a, page, h->low, with_flow);
	if (h != &p->rest)
		memmove(h, h + 1, (size_t)(p->hashes + --p->count - h) * sizeof(*h));
}

void lb_announced_add(struct lb_announced *a, uint64_t hash)
{
	announced_enter(a, hash, true)->flows++;
}

void lb_announced_remove(struct lb_announced *a, uint64_t hash)
{
	struct lb_announced_hash *h = announced_find(a, hash);

	if (!h || !h->flows)
		h = &a->pages[lb_page_of(hash)].rest;
	h->flows--;
	announced_leave(a, lb_page_of(hash), h, true);
}

void lb_announced_hold(struct lb_announced *a, uint64_t hash)
{
	announced_enter(a, hash, false)->held_in = a->releases + 1;
	a->has_holds = true;
}

void lb_announced_release(struct lb_announced *a)
{
	if (!a->has_holds)
		return;
	a->releases++;
	a->has_holds = false;
	a->has_released = true;
}

static void announced_settle_one(struct lb_announced *a, uint32_t page, struct lb_announced_hash *h)
{
	if (!h->held_in || h->held_in == a->releases + 1)
		return;
	h->held_in = 0;
	announced_leave(a, page, h, false);
}

void lb_announced_settle(struct lb_announced *a)
{
	for (uint32_t page = 0; a->has_released && page < LB_PAGES; page++) {
		struct lb_announced_page *p = &a->pages[page];

		for (uint32_t i = p->count; i--;)
			announced_settle_one(a, page, &p->hashes[i]);
		announced_settle_one(a, page, &p->rest);
	}
	a->has_released = false;
}

bool lb_announced_has(const struct lb_announced *a, uint64_t hash)
{
	return announced_find(a, hash);
}

void lb_announced_read(const struct lb_announced *a, uint32_t number, struct lb_page *ret)
{
	const struct lb_announced_page *p = &a->pages[number];

	ret->number = number;
	for (ret->count = 0; ret->count < p->count; ret->count++)
		ret->lows[ret->count] = p->hashes[ret->count].low;
	if (announced_is_used(&p->rest))
		ret->lows[ret->count++] = LB_PAGE_ALL;
}
