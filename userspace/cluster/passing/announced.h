/* SPDX-License-Identifier: MIT */
/*
 * The hashes that this node announces, by page (pages.h), and what has changed among them. A hash
 * is in the set while a flow has it or while it is held.
 *
 * Nothing here fails. A page that has no room or no memory for a hash gets LB_PAGE_ALL instead.
 */
#ifndef LB_PASSING_ANNOUNCED_H
#define LB_PASSING_ANNOUNCED_H

#include "cluster/passing/pages.h"

#define LB_ANNOUNCED_UPDATES 32768u

struct lb_announced_hash {
	uint32_t low;
	uint32_t flows;
	uint32_t held_in; /* 0, or 1 + the lb_announced.releases of its last hold */
};

struct lb_announced_page {
	struct lb_announced_hash *hashes; /* base/array.h; by rising <low> */
	uint32_t count;
	struct lb_announced_hash rest; /* all that had no room, as LB_PAGE_ALL */
};

/* All zero: it is empty. */
struct lb_announced {
	struct lb_announced_page pages[LB_PAGES];
	struct lb_digests digests;
	uint32_t releases;
	bool has_holds, has_released;
	/*
	 * A ring of the hashes that have come or gone with a flow. Both positions only grow, and
	 * wrap around. The reader moves <updates_first>.
	 */
	uint64_t updates[LB_ANNOUNCED_UPDATES];
	uint32_t updates_first, updates_end;
	/* The pages with other changes: by holds, or with a full ring. The reader empties it. */
	struct lb_page_set changed;
};

void lb_announced_fini(struct lb_announced *a);

/* A flow with <hash> has begun or ended. Each end needs its beginning. */
void lb_announced_add(struct lb_announced *a, uint64_t hash);
void lb_announced_remove(struct lb_announced *a, uint64_t hash);

/* Keeps <hash> in the set until the next release. Repeating it does no harm. */
void lb_announced_hold(struct lb_announced *a, uint64_t hash);
/* Ends all holds at the next lb_announced_settle(), except those that are renewed before it. */
void lb_announced_release(struct lb_announced *a);
void lb_announced_settle(struct lb_announced *a);

/* Whether <hash> itself is in the set. */
bool lb_announced_has(const struct lb_announced *a, uint64_t hash);
void lb_announced_read(const struct lb_announced *a, uint32_t number, struct lb_page *ret);

#endif
