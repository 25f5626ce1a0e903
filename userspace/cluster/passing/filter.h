/* SPDX-License-Identifier: MIT */
/*
 * Writes the filter of lb/passing_filter.h, and keeps the digests of each peer's part (pages.h).
 *
 * A hash for which its bucket has no slot counts in the digests too. It cannot be removed alone, so
 * its page then differs from the peer's, and is fetched again. That ends the overflow.
 */
#ifndef LB_PASSING_FILTER_WRITER_H
#define LB_PASSING_FILTER_WRITER_H

#include "cluster/passing/pages.h"

/* All zero: there is no filter, and only lb_filter_clear() and lb_filter_adopt() may be called. */
struct lb_filter {
	struct lb_filter_bucket *buckets; /* borrowed */
	uint32_t bits;
	struct lb_digests digests[LB_FILTER_PEERS];
};

/* Lets the zeroed <f> go on with 2^<bits> <buckets>, which an earlier daemon may have filled. */
void lb_filter_adopt(struct lb_filter *f, struct lb_filter_bucket *buckets, uint32_t bits);
/* Repeating one of these two does no harm. */
void lb_filter_add(struct lb_filter *f, uint32_t peer, uint64_t hash);
void lb_filter_remove(struct lb_filter *f, uint32_t peer, uint64_t hash);
/* Replaces a page of <peer>. The program finds the hashes that stay at every moment. */
void lb_filter_set_page(struct lb_filter *f, uint32_t peer, const struct lb_page *page);
/* Removes all that <peer> has announced. */
void lb_filter_clear(struct lb_filter *f, uint32_t peer);

#endif
