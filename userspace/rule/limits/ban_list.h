/* SPDX-License-Identifier: MIT */
/*
 * The list of bans. A ban names a prefix, and holds in all rules or in one, for ever or until a
 * time. Times are milliseconds since 1970, so that they keep their meaning after a reboot. A ban
 * whose time is over holds no more, also while it is still in the list.
 *
 * The prefix and the rule are the ban's target. A target has at most one ban of each owner, and one
 * without an owner.
 *
 * Any thread may read the list, and one thread at a time may change it.
 */
#ifndef LB_LIMITS_BAN_LIST_H
#define LB_LIMITS_BAN_LIST_H

#include <stddef.h>

#include "base/addr.h"
#include "config/prefix.h"

#define LB_BAN_FOREVER UINT64_MAX
/* Asks lb_ban_list_find() for the bans of whichever rule. No rule has this name. */
#define LB_BAN_ANY_RULE ""

struct lb_ban {
	struct lb_prefix prefix;
	const char *rule; /* NULL: all rules */
	uint64_t until_ms;
	const char *by; /* the owner; NULL: none */
};

struct lb_ban_list;

/* Returns 0 or -ENOMEM. */
int lb_ban_list_new(struct lb_ban_list **ret);
void lb_ban_list_free(struct lb_ban_list **list);

/*
 * Copies <ban> into the list. One with the same target and owner gets the new end. Returns 1 if the
 * ban is new, 0 if it is not, -ENOSPC beyond LB_BANS_MAX, or -ENOMEM.
 */
int lb_ban_list_put(struct lb_ban_list *list, const struct lb_ban *ban);

/* A function that gets a ban must not use the list, nor keep a pointer into the ban. */
typedef bool lb_ban_fn(void *arg, const struct lb_ban *ban);

/*
 * Asks <goes> about each ban of exactly <prefix>, or about all bans if that is NULL. Removes those
 * for which it returns true, and returns their number. If a target loses all its bans, <vacated>
 * gets one of them. Readers wait for neither function.
 */
size_t lb_ban_list_remove(struct lb_ban_list *list, const struct lb_prefix *prefix, lb_ban_fn *goes,
			  void (*vacated)(void *arg, const struct lb_ban *ban), void *arg);

/* Calls <fn> for each ban, in the order of their addresses, until it returns false. */
void lb_ban_list_each(struct lb_ban_list *list, lb_ban_fn *fn, void *arg);
size_t lb_ban_list_count(const struct lb_ban_list *list);

/*
 * Whether a ban holds for all of <clients> in <rule> at <now_ms>. Without a <rule> only the bans of
 * all rules count. <found>, unless NULL, gets the one that ends last.
 */
bool lb_ban_list_find(struct lb_ban_list *list, const struct lb_prefix *clients, const char *rule,
		      uint64_t now_ms, lb_ban_fn *found, void *arg);
/* Whether the list has a ban with the target and the owner of <ban>. */
bool lb_ban_list_has(struct lb_ban_list *list, const struct lb_ban *ban);
/* Whether the list has a ban with the target of <ban>, whoever owns it. */
bool lb_ban_list_has_target(struct lb_ban_list *list, const struct lb_ban *ban);

/* Returns the prefix that covers only <client>. An IPv4-mapped address counts as IPv4. */
struct lb_prefix lb_ban_prefix_of(const struct lb_addr *client);

#endif
