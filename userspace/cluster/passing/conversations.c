/* SPDX-License-Identifier: MIT */
/*
 * See conversations.h. A message is one section of a datagram. All numbers are big-endian.
 *
 *	format 1 | kind 1 | by kind:
 *	HELLO
 *	SUMMARY   (digest 4)*                                   of each group
 *	DIGESTS   (group 1 | count 1 | (page 1 | digest 4)*)*   pages rise; the others have 0
 *	PAGES     (page 2 | count 2 | (low 4)*)*                low parts rise
 *	UPDATES   (present 1 | hash 5)*
 */
#include "cluster/passing/conversations.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/bytes.h"
#include "base/cleanup.h"
#include "cluster/passing/filter.h"

#define FORMAT 1u
enum kind { HELLO = 1, SUMMARY, DIGESTS, PAGES, UPDATES, KINDS };

#define HELLO_MS   200u
#define SUMMARY_MS 1000u
/* A summary waits so long for the changes that would make it differ. */
#define OVERDUE_MS 4000u

/* The messages of one tick: to all peers together, and to one, whose socket must hold them. */
#define UPDATE_MESSAGES    LB_FILTER_PEERS
#define UPDATES_TO_ONE     4u
#define COMPARING_MESSAGES (LB_CONVERSATIONS_TICK_MESSAGES - UPDATE_MESSAGES)
#define COMPARING_TO_ONE   8u

_Static_assert(2 + 4 + 4 * LB_PAGE_LOWS_MAX <= LB_CONVERSATIONS_MESSAGE_MAX, "a page fits");

struct peer {
	uint64_t id; /* 0: the slot is free */
	/* Of its flows. */
	bool is_known;           /* a summary has matched */
	bool differs[LB_GROUPS]; /* by the last summary, and the digests are not sent yet */
	uint64_t hello_ms;       /* when the next one is due */
	/* Of our flows. */
	bool has_greeted;
	uint64_t summary_ms; /* when the next one is due; 0: at the next tick */
	struct lb_page_set owed;
	uint32_t next_page; /* where the search in <owed> goes on */
};

struct lb_conversations {
	lb_conversations_say_fn say;
	void *arg;
	bool has_begun;
	uint32_t updates_told; /* those before this one were sent once, and wait for their repeat */
	uint32_t next_slot;    /* whose turn it is */
	struct peer peers[LB_FILTER_PEERS];
	struct lb_announced own;
	struct lb_filter filter;
};

int lb_conversations_new(struct lb_conversations **ret, lb_conversations_say_fn say, void *arg)
{
	/* calloc() does not touch the pages of unused digests, so those cost no memory. */
	struct lb_conversations *c = calloc(1, sizeof(*c));

	if (!c)
		return -ENOMEM;
	c->say = say;
	c->arg = arg;
	*ret = c;
	return 0;
}

void lb_conversations_free(struct lb_conversations **pc)
{
	struct lb_conversations *c = LB_TAKE_PTR(*pc);

	if (c)
		lb_announced_fini(&c->own);
	free(c);
}

struct lb_announced *lb_conversations_own(struct lb_conversations *c)
{
	return &c->own;
}

void lb_conversations_set_peer(struct lb_conversations *c, uint32_t slot, uint64_t id)
{
	if (c->peers[slot].id == id)
		return;
	lb_filter_clear(&c->filter, slot);
	c->peers[slot] = (struct peer){.id = id};
}

void lb_conversations_set_filter(struct lb_conversations *c, struct lb_filter_bucket *buckets,
				 uint32_t bits)
{
	lb_filter_adopt(&c->filter, buckets, bits);
	for (uint32_t slot = 0; slot < LB_FILTER_PEERS; slot++)
		if (!c->peers[slot].id)
			lb_filter_clear(&c->filter, slot);
}

uint32_t lb_conversations_awaited(const struct lb_conversations *c)
{
	uint32_t peers = 0;

	for (uint32_t slot = 0; c->filter.buckets && slot < LB_FILTER_PEERS; slot++)
		if (c->peers[slot].id && !c->peers[slot].is_known)
			peers |= 1u << slot;
	return peers;
}

/* --- in --------------------------------------------------------------------------------------- */

/* A message is read twice. The first reading only checks it. */
struct reading {
	struct lb_reader in;
	struct lb_conversations *c; /* NULL in the first reading */
	uint32_t slot;
};

/* Returns the next number, of <bytes>. One outside of <least>..<most> makes the message bad. */
static uint64_t conversations_get(struct reading *r, size_t bytes, uint64_t least, uint64_t most)
{
	uint64_t value = lb_read_number(&r->in, bytes);

	r->in.bad |= value < least || value > most;
	return r->in.bad ? 0 : value;
}

static uint32_t conversations_get_digest(struct reading *r)
{
	return (uint32_t)conversations_get(r, 4, 0, UINT32_MAX);
}

/* Returns the filter if this reading is to change it, or else NULL. */
static struct lb_filter *conversations_filter_of(const struct reading *r)
{
	return r->c && r->c->filter.buckets ? &r->c->filter : NULL;
}

static void conversations_read_hello(struct reading *r)
{
	if (r->c)
		r->c->peers[r->slot].has_greeted = true;
}

static void conversations_read_summary(struct reading *r)
{
	const struct lb_filter *filter = conversations_filter_of(r);
	bool differs[LB_GROUPS], any = false;

	for (uint32_t group = 0; group < LB_GROUPS; group++) {
		uint32_t digest = conversations_get_digest(r);

		differs[group] = filter && digest != filter->digests[r->slot].groups[group];
		any |= differs[group];
	}
	if (!filter)
		return;
	memcpy(r->c->peers[r->slot].differs, differs, sizeof(differs));
	r->c->peers[r->slot].is_known |= !any;
}

static void conversations_read_digests(struct reading *r)
{
	while (lb_reader_has_more(&r->in)) {
		uint64_t first = conversations_get(r, 1, 0, LB_GROUPS - 1) * LB_GROUP_PAGES;
		uint64_t count = conversations_get(r, 1, 0, LB_GROUP_PAGES);
		uint32_t theirs[LB_GROUP_PAGES] = {};

		for (uint64_t page, least = 0; count--; least = page + 1) {
			page = conversations_get(r, 1, least, LB_GROUP_PAGES - 1);
			theirs[page] = conversations_get_digest(r);
		}
		for (uint32_t i = 0; r->c && i < LB_GROUP_PAGES; i++)
			if (theirs[i] != r->c->own.digests.pages[first + i])
				lb_page_set_add(&r->c->peers[r->slot].owed, (uint32_t)first + i);
	}
}

static void conversations_read_pages(struct reading *r)
{
	struct lb_filter *filter = conversations_filter_of(r);

	while (lb_reader_has_more(&r->in)) {
		struct lb_page page;

		page.number = (uint32_t)conversations_get(r, 2, 0, LB_PAGES - 1);
		page.count = (uint32_t)conversations_get(r, 2, 0, LB_PAGE_LOWS_MAX);
		for (uint32_t i = 0, least = 0; i < page.count; least = page.lows[i++] + 1)
			page.lows[i] = (uint32_t)conversations_get(r, 4, least, LB_PAGE_ALL);
		if (filter)
			lb_filter_set_page(filter, r->slot, &page);
	}
}

static void conversations_read_updates(struct reading *r)
{
	struct lb_filter *filter = conversations_filter_of(r);

	while (lb_reader_has_more(&r->in)) {
		bool is_present = conversations_get(r, 1, 0, 1);
		uint64_t hash = conversations_get(r, LB_FILTER_HASH_BITS / 8, 0, UINT64_MAX);

		if (filter && is_present)
			lb_filter_add(filter, r->slot, hash);
		else if (filter)
			lb_filter_remove(filter, r->slot, hash);
	}
}

int lb_conversations_receive(struct lb_conversations *c, uint64_t id, const uint8_t *bytes,
			     size_t len)
{
	static void (*const readers[KINDS])(struct reading * r) = {
		[HELLO] = conversations_read_hello,     [SUMMARY] = conversations_read_summary,
		[DIGESTS] = conversations_read_digests, [PAGES] = conversations_read_pages,
		[UPDATES] = conversations_read_updates,
	};
	struct reading trial;
	uint32_t slot = 0;

	while (slot < LB_FILTER_PEERS && c->peers[slot].id != id)
		slot++;
	if (!id || slot == LB_FILTER_PEERS)
		return -ENOENT;
	if (len < 2)
		return -EBADMSG;
	if (bytes[0] != FORMAT || bytes[1] >= KINDS || !readers[bytes[1]])
		return -EPROTONOSUPPORT;
	trial = (struct reading){.in = {bytes + 2, len - 2}};
	readers[bytes[1]](&trial);
	if (trial.in.bad || trial.in.left)
		return -EBADMSG;
	readers[bytes[1]](&(struct reading){.in = {bytes + 2, len - 2}, .c = c, .slot = slot});
	return 0;
}

/* --- out -------------------------------------------------------------------------------------- */

static void conversations_begin(struct lb_writer *w, enum kind kind)
{
	w->len = 0;
	lb_write_number(w, FORMAT, 1);
	lb_write_number(w, kind, 1);
}

/* Whether <w> has more than its head. */
static bool conversations_has_items(const struct lb_writer *w)
{
	return w->len > 2;
}

/* Adds the updates from *at to <end>, as far as they fit. Each says how it is now. */
static void conversations_put_updates(const struct lb_conversations *c, struct lb_writer *w,
				      uint32_t *at, uint32_t end)
{
	while (*at != end && lb_writer_fits(w, 1 + LB_FILTER_HASH_BITS / 8)) {
		uint64_t hash = c->own.updates[(*at)++ % LB_ANNOUNCED_UPDATES];

		lb_write_number(w, lb_announced_has(&c->own, hash), 1);
		lb_write_number(w, hash, LB_FILTER_HASH_BITS / 8);
	}
}

/* Those of the last tick are repeated only in the room that the fresh ones leave. */
static void conversations_tell_updates(struct lb_conversations *c, uint32_t peers)
{
	uint32_t repeats_end = c->updates_told;
	uint8_t bytes[LB_CONVERSATIONS_MESSAGE_MAX];
	struct lb_writer w = {bytes, sizeof(bytes)};

	for (uint32_t i = 0; i < MIN(UPDATE_MESSAGES / peers, UPDATES_TO_ONE); i++) {
		conversations_begin(&w, UPDATES);
		conversations_put_updates(c, &w, &c->updates_told, c->own.updates_end);
		conversations_put_updates(c, &w, &c->own.updates_first, repeats_end);
		if (!conversations_has_items(&w))
			break;
		for (const struct peer *p = c->peers; p < c->peers + LB_FILTER_PEERS; p++)
			if (p->id)
				c->say(c->arg, p->id, w.bytes, w.len);
	}
	c->own.updates_first = repeats_end;
}

/* Each of the next four functions returns whether it has written a message for the peer. */

static bool conversations_write_hello(struct lb_conversations *c, struct peer *p, uint64_t now_ms,
				      struct lb_writer *w)
{
	if (!c->filter.buckets || p->is_known || now_ms < p->hello_ms)
		return false;
	p->hello_ms = now_ms + HELLO_MS;
	conversations_begin(w, HELLO);
	return true;
}

static bool conversations_write_summary(struct lb_conversations *c, struct peer *p, uint64_t now_ms,
					struct lb_writer *w)
{
	bool would_differ = p->owed.is_used || c->updates_told != c->own.updates_end;

	if (!p->summary_ms || (p->has_greeted && p->summary_ms > now_ms))
		p->summary_ms = now_ms;
	if (now_ms < p->summary_ms + (would_differ ? OVERDUE_MS : 0))
		return false;
	p->has_greeted = false;
	p->summary_ms = now_ms + SUMMARY_MS;
	conversations_begin(w, SUMMARY);
	for (uint32_t group = 0; group < LB_GROUPS; group++)
		lb_write_number(w, c->own.digests.groups[group], 4);
	return true;
}

static bool conversations_put_group(struct lb_writer *w, const struct lb_digests *d, uint32_t group)
{
	const uint32_t *pages = &d->pages[(size_t)group * LB_GROUP_PAGES];
	size_t count = 0;

	for (uint32_t i = 0; i < LB_GROUP_PAGES; i++)
		count += pages[i] != 0;
	if (!lb_writer_fits(w, 2 + 5 * count))
		return false;
	lb_write_number(w, group, 1);
	lb_write_number(w, count, 1);
	for (uint32_t i = 0; i < LB_GROUP_PAGES; i++) {
		if (!pages[i])
			continue;
		lb_write_number(w, i, 1);
		lb_write_number(w, pages[i], 4);
	}
	return true;
}

static bool conversations_write_digests(struct lb_conversations *c, struct peer *p,
					struct lb_writer *w)
{
	conversations_begin(w, DIGESTS);
	for (uint32_t group = 0; group < LB_GROUPS; group++) {
		if (p->differs[group] &&
		    !conversations_put_group(w, &c->filter.digests[p - c->peers], group))
			break;
		p->differs[group] = false;
	}
	return conversations_has_items(w);
}

static bool conversations_put_page(struct lb_writer *w, const struct lb_announced *own,
				   uint32_t number)
{
	struct lb_page page;

	lb_announced_read(own, number, &page);
	if (!lb_writer_fits(w, 4 + 4 * (size_t)page.count))
		return false;
	lb_write_number(w, number, 2);
	lb_write_number(w, page.count, 2);
	for (uint32_t i = 0; i < page.count; i++)
		lb_write_number(w, page.lows[i], 4);
	return true;
}

/* The search goes round, so pages that change all the time do not keep the others waiting. */
static bool conversations_write_pages(struct lb_conversations *c, struct peer *p,
				      struct lb_writer *w)
{
	conversations_begin(w, PAGES);
	for (uint32_t seen = 0; p->owed.is_used && seen < LB_PAGES;) {
		uint64_t *word = &p->owed.words[p->next_page / 64], bit = 1ull << p->next_page % 64;
		uint32_t step = *word ? 1 : 64 - p->next_page % 64;

		if (*word & bit && !conversations_put_page(w, &c->own, p->next_page))
			return true;
		*word &= ~bit;
		p->next_page = (p->next_page + step) % LB_PAGES;
		seen += step;
	}
	p->owed.is_used = false;
	return conversations_has_items(w);
}

/* Gives the peers turns of one message, until none needs one or the tick has sent its share. */
static void conversations_compare(struct lb_conversations *c, uint64_t now_ms)
{
	uint32_t left = COMPARING_MESSAGES, done = 0;
	uint8_t bytes[LB_CONVERSATIONS_MESSAGE_MAX];
	struct lb_writer w = {bytes, sizeof(bytes)};

	for (uint32_t turn = 0; left && turn < COMPARING_TO_ONE * LB_FILTER_PEERS; turn++) {
		uint32_t slot = c->next_slot++ % LB_FILTER_PEERS;
		struct peer *p = &c->peers[slot];

		if (!p->id || done >> slot & 1)
			continue;
		if (conversations_write_hello(c, p, now_ms, &w) ||
		    conversations_write_summary(c, p, now_ms, &w) ||
		    conversations_write_digests(c, p, &w) || conversations_write_pages(c, p, &w)) {
			c->say(c->arg, p->id, w.bytes, w.len);
			left--;
		} else {
			done |= 1u << slot;
		}
	}
}

static void conversations_owe(struct peer *p, const struct lb_page_set *pages)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(pages->words); i++)
		p->owed.words[i] |= pages->words[i];
	p->owed.is_used = true;
}

void lb_conversations_tick(struct lb_conversations *c, uint64_t now_ms)
{
	uint32_t peers = 0;

	lb_announced_settle(&c->own);
	/* Peers may know the first set from the previous daemon. The summary will show that. */
	for (struct peer *p = c->peers; c->has_begun && p < c->peers + LB_FILTER_PEERS; p++) {
		peers += p->id != 0;
		if (p->id && c->own.changed.is_used)
			conversations_owe(p, &c->own.changed);
	}
	if (c->own.changed.is_used)
		c->own.changed = (struct lb_page_set){};
	if (peers)
		conversations_tell_updates(c, peers);
	else
		c->own.updates_first = c->updates_told = c->own.updates_end;
	c->has_begun = true;
	conversations_compare(c, now_ms);
}
