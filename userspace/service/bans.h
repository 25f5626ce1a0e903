/* SPDX-License-Identifier: MIT */
/*
 * The bans of a service. This part keeps the daemon's list and the kernel's copies equal, and ends
 * bans whose time is over. Any thread but the workers, if nothing else is said. No function here
 * holds the service, so its caller may.
 */
#ifndef LB_SERVICE_BANS_H
#define LB_SERVICE_BANS_H

#include <jansson.h>

#include "flow/store.h"
#include "rule/limits/ban_list.h"

struct lb_object;
struct lb_renames;
struct lb_service;

/* The list, for reading. */
struct lb_ban_list *lb_bans_list(const struct lb_service *s);
/* Counts the bans that were made for <rule> alone, or all bans if it is NULL. */
size_t lb_bans_count(const struct lb_service *s, const char *rule);

/*
 * Adds <ban>, or gives it its new end. No flow of its clients begins afterwards. The caller cuts
 * the open ones with lb_bans_cutter(). Returns 1 if the ban is new, 0 if it is not, -ENOSPC beyond
 * LB_BANS_MAX, or another -errno.
 */
int lb_bans_add(struct lb_service *s, const struct lb_ban *ban);
/* A visitor that cuts the flows of banned clients within <clients>, which it borrows, or of all. */
struct lb_flow_visitor lb_bans_cutter(const struct lb_service *s, const struct lb_prefix *clients);
/*
 * Lifts the bans of exactly <prefix> that were made for <rule> and by the owner <by>. NULL stands
 * for any rule or all, and for any owner or none. Returns their number.
 */
size_t lb_bans_unban(struct lb_service *s, const struct lb_prefix *prefix, const char *rule,
		     const char *by);
/* Likewise for the bans without an owner. Here <prefix> may be NULL too, for any prefix. */
size_t lb_bans_lift(struct lb_service *s, const struct lb_prefix *prefix, const char *rule);
/*
 * A save writes all bans, which takes too long for each change of many. So with many bans this
 * returns true, and the changes are saved within a second, or at the stop. False: the caller saves.
 */
bool lb_bans_save_later(struct lb_service *s);
/* Whether a takeover is under way and not decided. A change may then miss the next daemon. */
bool lb_bans_are_in_transit(const struct lb_service *s);

/* Returns <ban> as an object with "prefix", and with "rule", "by" and "until_ms" if it has them. */
json_t *lb_ban_to_json(const struct lb_ban *ban);
/* Returns an array of all bans. NULL: out of memory. */
json_t *lb_bans_export(const struct lb_service *s);
/*
 * Replaces all bans by those in <bans>, which lb_bans_export() has made. Returns 0; -EINVAL without
 * a change if <bans> is anything else; or another -errno if some are missing. For the main thread,
 * at any time of the start. The flows of these clients are cut when the service begins to serve.
 */
int lb_bans_import(struct lb_service *s, const json_t *bans);

/* --- for the other parts, in the main thread -------------------------------------------------- */

/* Makes the bans hold in a new rule with <name>, before it gets clients. */
void lb_bans_cover_rule(struct lb_service *s, struct lb_rule *rule, const char *name);
/*
 * These two move the bans of renamed rules, before and after the rules get their new names. In
 * between a ban holds under both names, so no banned client slips through. Main thread.
 */
void lb_bans_begin_rename(struct lb_service *s, const struct lb_renames *renames);
void lb_bans_end_rename(struct lb_service *s);

enum lb_bans_copy { LB_BANS_OF_FORWARDING, LB_BANS_OF_ADMISSION, LB_BANS_COPIES };

/* Keeps a copy of the bans in the empty tables of <object>, until the halt. 0 or -errno. */
int lb_bans_copy_to(struct lb_service *s, enum lb_bans_copy which, const struct lb_object *object);

#endif
