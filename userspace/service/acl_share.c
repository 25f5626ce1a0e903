/* SPDX-License-Identifier: MIT */
/* See acl_share.h. The entries of a file are known by its serial number (config/list_files.h). */
#include "service/acl_share.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/list.h"
#include "kernel/admission/acl_list.h"

/*
 * A shared map costs a descriptor. That pays for a large list, which admission and nat both get,
 * and for one of several rules. During a reload, its forecast (cuts.h) is a holder too.
 */
#define SHARED_ENTRIES 4096u
#define SHARED_HOLDERS 3u

/* What a tree is made of. */
struct lists {
	const struct lb_prefix *allow, *deny;
	size_t allow_count, deny_count;
	uint64_t allow_file, deny_file;
};

struct tree {
	struct lb_list node;
	struct lb_acl *acl;
	unsigned int holders;
	struct lists lists;
	struct lb_prefix entries[]; /* of <lists> */
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static struct lb_list trees = {&trees, &trees};

/* --- comparing -------------------------------------------------------------------------------- */

static struct lists share_lists_of(const struct lb_rule_config *c)
{
	return (struct lists){c->allow_list,      c->deny_list,         c->allow_list_count,
			      c->deny_list_count, c->allow_file.serial, c->deny_file.serial};
}

static bool share_has_same_entries(const struct lb_prefix *a, const struct lb_prefix *b,
				   size_t count)
{
	return !count || a == b || !memcmp(a, b, count * sizeof(*a));
}

static bool share_has_same_lists(struct lists a, struct lists b)
{
	return a.allow_file == b.allow_file && a.deny_file == b.deny_file &&
	       a.allow_count == b.allow_count && a.deny_count == b.deny_count &&
	       share_has_same_entries(a.allow, b.allow, a.allow_count) &&
	       share_has_same_entries(a.deny, b.deny, a.deny_count);
}

bool lb_acl_share_has_lists(const struct lb_rule_config *c)
{
	return c->allow_list_count || c->deny_list_count || c->allow_file.count ||
	       c->deny_file.count;
}

bool lb_acl_share_is_same(const struct lb_rule_config *a, const struct lb_rule_config *b)
{
	return share_has_same_lists(share_lists_of(a), share_lists_of(b));
}

/* --- compiling -------------------------------------------------------------------------------- */

/* Copies <count> prefixes, and returns the end of the copy. */
static struct lb_prefix *share_copy(struct lb_prefix *to, const struct lb_prefix *from,
				    size_t count)
{
	return count ? mempcpy(to, from, count * sizeof(*to)) : to;
}

static int share_compile(struct lb_acl **ret, const struct lb_rule_config *c)
{
	const size_t allowed = c->allow_list_count + c->allow_file.count;
	const size_t denied = c->deny_list_count + c->deny_file.count;
	LB_AUTO_FREE struct lb_prefix *all = calloc(allowed + denied, sizeof(*all));
	struct lb_prefix *end = all;

	if (!all)
		return -ENOMEM;
	end = share_copy(end, c->allow_list, c->allow_list_count);
	end = share_copy(end, c->allow_file.all, c->allow_file.count);
	end = share_copy(end, c->deny_list, c->deny_list_count);
	share_copy(end, c->deny_file.all, c->deny_file.count);
	return lb_acl_new(ret, all, allowed, all + allowed, denied);
}

/* Returns a tree without holders; NULL: out of memory. */
static struct tree *share_new(const struct lb_rule_config *c)
{
	LB_AUTO_FREE struct tree *t = calloc(
		1, sizeof(*t) + (c->allow_list_count + c->deny_list_count) * sizeof(*t->entries));
	struct lb_prefix *deny;

	if (!t || share_compile(&t->acl, c))
		return NULL;
	deny = share_copy(t->entries, c->allow_list, c->allow_list_count);
	share_copy(deny, c->deny_list, c->deny_list_count);
	t->lists = share_lists_of(c);
	t->lists.allow = t->entries;
	t->lists.deny = deny;
	lb_list_append(&trees, &t->node);
	return LB_TAKE_PTR(t);
}

/* --- holding ---------------------------------------------------------------------------------- */

static struct tree *share_find(struct lists lists)
{
	lb_list_for_each (node, &trees) {
		struct tree *t = lb_container_of(node, struct tree, node);

		if (share_has_same_lists(t->lists, lists))
			return t;
	}
	return NULL;
}

static void share_each_family(const struct lb_acl *acl, void (*fn)(const void *nodes))
{
	uint32_t count;

	fn(lb_acl_v4_nodes(acl, &count));
	fn(lb_acl_v6_nodes(acl, &count));
}

int lb_acl_share_get(struct lb_acl **ret, const struct lb_rule_config *c)
{
	struct tree *t;

	if (!lb_acl_share_has_lists(c))
		return 0;
	pthread_mutex_lock(&lock);
	t = share_find(share_lists_of(c)) ?: share_new(c);
	if (t) {
		if (++t->holders >= SHARED_HOLDERS ||
		    c->allow_file.count + c->deny_file.count >= SHARED_ENTRIES)
			share_each_family(t->acl, lb_acl_list_share);
		*ret = t->acl;
	}
	pthread_mutex_unlock(&lock);
	return t ? 0 : -ENOMEM;
}

static void share_let_go(struct tree *t)
{
	if (--t->holders)
		return;
	share_each_family(t->acl, lb_acl_list_unshare);
	lb_list_remove(&t->node);
	lb_acl_free(&t->acl);
	free(t);
}

void lb_acl_share_put(struct lb_acl **pacl)
{
	const struct lb_acl *acl = LB_TAKE_PTR(*pacl);

	if (!acl)
		return;
	pthread_mutex_lock(&lock);
	lb_list_for_each (node, &trees) {
		struct tree *t = lb_container_of(node, struct tree, node);

		if (t->acl != acl)
			continue;
		share_let_go(t);
		break;
	}
	pthread_mutex_unlock(&lock);
}
