/* SPDX-License-Identifier: MIT */
/*
 * See ban_list.h. The list is a sorted array of pointers. A client is looked up once for each
 * length of prefix that is in use, and that is one length for most lists.
 */
#include "rule/limits/ban_list.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include <lb/ban.h>

#include "base/cleanup.h"

struct item {
	struct lb_ban ban;
	bool goes;    /* only for the thread that changes the list */
	char texts[]; /* the rule and the owner */
};

struct lb_ban_list {
	pthread_rwlock_t lock; /* the thread that changes the list reads without it */
	struct item **items;
	size_t count; /* atomic for lb_ban_list_count() */
	size_t room;
	uint32_t of_length[2][129]; /* the number of bans, for IPv4 and IPv6, by their bits */
};

/* --- the order -------------------------------------------------------------------------------- */

static int ban_list_compare_prefixes(const struct lb_prefix *a, const struct lb_prefix *b)
{
	if (a->family != b->family)
		return a->family - b->family;
	return memcmp(a->bytes, b->bytes, sizeof(a->bytes)) ?: a->bits - b->bits;
}

/* Among the bans of a prefix, the one for all rules comes first. */
static int ban_list_compare_targets(const struct lb_ban *a, const struct lb_ban *b)
{
	return ban_list_compare_prefixes(&a->prefix, &b->prefix)
		       ?: strcmp(a->rule ?: "", b->rule ?: "");
}

/* Among the bans of a target, the one without an owner comes first. */
static int ban_list_compare(const struct lb_ban *a, const struct lb_ban *b)
{
	return ban_list_compare_targets(a, b) ?: strcmp(a->by ?: "", b->by ?: "");
}

/* Returns where <ban> is, or where it belongs. */
static size_t ban_list_place_of(const struct lb_ban_list *list, const struct lb_ban *ban)
{
	size_t low = 0, high = list->count;

	while (low < high) {
		size_t middle = low + (high - low) / 2;

		if (ban_list_compare(&list->items[middle]->ban, ban) < 0)
			low = middle + 1;
		else
			high = middle;
	}
	return low;
}

/* Whether there is a ban at the place <at>, and it has the target of <like>. */
static bool ban_list_is_target_at(const struct lb_ban_list *list, size_t at,
				  const struct lb_ban *like)
{
	return at < list->count && !ban_list_compare_targets(&list->items[at]->ban, like);
}

/* Returns the list's ban with the target and the owner of <like>, or NULL. */
static struct lb_ban *ban_list_get(const struct lb_ban_list *list, const struct lb_ban *like)
{
	size_t at = ban_list_place_of(list, like);

	if (at == list->count || ban_list_compare(&list->items[at]->ban, like))
		return NULL;
	return &list->items[at]->ban;
}

static uint32_t *ban_list_count_of(struct lb_ban_list *list, const struct lb_prefix *like)
{
	return &list->of_length[like->family == AF_INET6][like->bits];
}

/* --- changes ---------------------------------------------------------------------------------- */

static int ban_list_make_room(struct lb_ban_list *list)
{
	size_t room = MAX(2 * list->room, 64);
	struct item **grown;

	if (list->count == LB_BANS_MAX)
		return -ENOSPC;
	if (list->count < list->room)
		return 0;
	grown = reallocarray((void *)list->items, room, sizeof(struct item *));
	if (!grown)
		return -ENOMEM;
	list->items = grown;
	list->room = room;
	return 0;
}

static int ban_list_insert(struct lb_ban_list *list, const struct lb_ban *ban)
{
	size_t rule_size = ban->rule ? strlen(ban->rule) + 1 : 0;
	size_t by_size = ban->by ? strlen(ban->by) + 1 : 0;
	size_t at = ban_list_place_of(list, ban);
	int err = ban_list_make_room(list);
	struct item *item = err ? NULL : calloc(1, sizeof(*item) + rule_size + by_size);

	if (!item)
		return err ?: -ENOMEM;
	item->ban = *ban;
	if (ban->rule)
		item->ban.rule = memcpy(item->texts, ban->rule, rule_size);
	if (ban->by)
		item->ban.by = memcpy(item->texts + rule_size, ban->by, by_size);
	memmove((void *)&list->items[at + 1], (void *)&list->items[at],
		(list->count - at) * sizeof(struct item *));
	list->items[at] = item;
	++*ban_list_count_of(list, &ban->prefix);
	__atomic_store_n(&list->count, list->count + 1, __ATOMIC_RELEASE);
	return 1;
}

int lb_ban_list_put(struct lb_ban_list *list, const struct lb_ban *ban)
{
	struct lb_ban *known = ban_list_get(list, ban);
	int r = 0;

	pthread_rwlock_wrlock(&list->lock);
	if (known)
		known->until_ms = ban->until_ms;
	else
		r = ban_list_insert(list, ban);
	pthread_rwlock_unlock(&list->lock);
	return r;
}

/* Frees the items that go. They all lie between <first> and <end>. */
static void ban_list_close_gaps(struct lb_ban_list *list, size_t first, size_t end)
{
	size_t kept = first;

	pthread_rwlock_wrlock(&list->lock);
	for (size_t at = first; at < end; at++) {
		struct item *item = list->items[at];

		if (item->goes) {
			--*ban_list_count_of(list, &item->ban.prefix);
			free(item);
		} else {
			list->items[kept++] = item;
		}
	}
	memmove((void *)&list->items[kept], (void *)&list->items[end],
		(list->count - end) * sizeof(struct item *));
	__atomic_store_n(&list->count, list->count - (end - kept), __ATOMIC_RELEASE);
	pthread_rwlock_unlock(&list->lock);
}

size_t lb_ban_list_remove(struct lb_ban_list *list, const struct lb_prefix *prefix, lb_ban_fn *goes,
			  void (*vacated)(void *arg, const struct lb_ban *ban), void *arg)
{
	size_t at = prefix ? ban_list_place_of(list, &(struct lb_ban){.prefix = *prefix}) : 0;
	size_t first = 0, end = 0, gone = 0;
	const struct lb_ban *stays = NULL; /* the latest ban that does not go */

	for (; at < list->count; at++) {
		struct item *item = list->items[at];

		if (prefix && ban_list_compare_prefixes(&item->ban.prefix, prefix))
			break;
		item->goes = goes(arg, &item->ban);
		if (!item->goes) {
			stays = &item->ban;
			continue;
		}
		if ((!stays || ban_list_compare_targets(stays, &item->ban)) &&
		    !ban_list_is_target_at(list, at + 1, &item->ban))
			vacated(arg, &item->ban);
		if (!gone++)
			first = at;
		end = at + 1;
	}
	if (gone)
		ban_list_close_gaps(list, first, end);
	return gone;
}

/* --- questions -------------------------------------------------------------------------------- */

size_t lb_ban_list_count(const struct lb_ban_list *list)
{
	return __atomic_load_n(&list->count, __ATOMIC_ACQUIRE);
}

void lb_ban_list_each(struct lb_ban_list *list, lb_ban_fn *fn, void *arg)
{
	pthread_rwlock_rdlock(&list->lock);
	for (size_t at = 0; at < list->count && fn(arg, &list->items[at]->ban); at++)
		continue;
	pthread_rwlock_unlock(&list->lock);
}

bool lb_ban_list_has(struct lb_ban_list *list, const struct lb_ban *ban)
{
	bool has;

	pthread_rwlock_rdlock(&list->lock);
	has = ban_list_get(list, ban);
	pthread_rwlock_unlock(&list->lock);
	return has;
}

bool lb_ban_list_has_target(struct lb_ban_list *list, const struct lb_ban *ban)
{
	const struct lb_ban first = {.prefix = ban->prefix, .rule = ban->rule};
	bool has;

	pthread_rwlock_rdlock(&list->lock);
	has = ban_list_is_target_at(list, ban_list_place_of(list, &first), &first);
	pthread_rwlock_unlock(&list->lock);
	return has;
}

/* Returns whichever ends last: <last>, or a ban that was made for <prefix> and <rule>. */
static const struct lb_ban *ban_list_later(const struct lb_ban_list *list,
					   const struct lb_prefix *prefix, const char *rule,
					   const struct lb_ban *last)
{
	const struct lb_ban first = {.prefix = *prefix, .rule = rule};
	bool any_rule = rule && !strcmp(rule, LB_BAN_ANY_RULE);

	for (size_t at = ban_list_place_of(list, &first); at < list->count; at++) {
		const struct lb_ban *ban = &list->items[at]->ban;

		if (any_rule ? ban_list_compare_prefixes(&ban->prefix, prefix)
			     : ban_list_compare_targets(ban, &first))
			break;
		if (ban->until_ms > last->until_ms)
			last = ban;
	}
	return last;
}

bool lb_ban_list_find(struct lb_ban_list *list, const struct lb_prefix *clients, const char *rule,
		      uint64_t now_ms, lb_ban_fn *found, void *arg)
{
	const struct lb_ban none = {.until_ms = now_ms}, *last = &none;
	struct lb_prefix p = *clients;
	bool holds;

	pthread_rwlock_rdlock(&list->lock);
	for (;;) {
		if (*ban_list_count_of(list, &p)) {
			last = ban_list_later(list, &p, NULL, last);
			if (rule)
				last = ban_list_later(list, &p, rule, last);
		}
		if (!p.bits)
			break;
		p.bits--;
		p.bytes[p.bits / 8] &= (uint8_t) ~(0x80u >> p.bits % 8);
	}
	holds = last != &none;
	if (holds && found)
		(void)found(arg, last);
	pthread_rwlock_unlock(&list->lock);
	return holds;
}

struct lb_prefix lb_ban_prefix_of(const struct lb_addr *client)
{
	struct lb_prefix p = {.family = AF_INET6, .bits = 128, .bytes = {0}};
	struct lb_addr addr = *client;

	lb_addr_unmap(&addr);
	if (addr.sa.sa_family == AF_INET6) {
		p.in6 = addr.in6.sin6_addr;
		return p;
	}
	p.family = AF_INET;
	p.bits = 32;
	memcpy(p.bytes, &addr.in4.sin_addr, sizeof(addr.in4.sin_addr));
	return p;
}

/* --- beginning and end ------------------------------------------------------------------------ */

int lb_ban_list_new(struct lb_ban_list **ret)
{
	struct lb_ban_list *list = calloc(1, sizeof(*list));

	if (!list)
		return -ENOMEM;
	pthread_rwlock_init(&list->lock, NULL);
	*ret = list;
	return 0;
}

void lb_ban_list_free(struct lb_ban_list **plist)
{
	LB_AUTO_FREE struct lb_ban_list *list = LB_TAKE_PTR(*plist);

	if (!list)
		return;
	for (size_t at = 0; at < list->count; at++)
		free(list->items[at]);
	free((void *)list->items);
	pthread_rwlock_destroy(&list->lock);
}
