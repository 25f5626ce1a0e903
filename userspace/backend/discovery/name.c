/* SPDX-License-Identifier: MIT */
/* See name.h. A name must never lose its addresses because a lookup fails. */
#include "backend/discovery/name.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/discovery/srv.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "config/portless.h"

/* Time until the next lookup after one that has failed or found no address. */
#define RETRY_MS 5000u

/* An address of the last answer. */
struct option {
	struct lb_resolved found;
	bool failed; /* see lb_name_avoid() */
};

/* The options of one host: the name itself, or the target of one of its SRV records. */
struct host {
	struct option *options;
	uint32_t count;
	uint32_t used;          /* how many of them are in use */
	struct option *current; /* the one in use; NULL: none or several are */
};

struct lb_name {
	struct lb_list all_node, wait_node;
	struct lb_names *all;
	const char *host;
	uint16_t port;
	struct lb_resolve_config config;
	void *owner;
	struct lb_timer timer; /* until the next lookup */
	struct lb_resolve *lookup;
	struct lb_srv_memory *memory;
	uint64_t asked_ms;       /* when the last lookup ended */
	struct lb_resolved *use; /* sorted; owned */
	uint32_t use_count;
	/* Where one address is used at a time: all of the last answer, the best one first. */
	struct option *options;
	uint32_t options_count;
	bool searching; /* all options of a host have failed */
	bool known;     /* see lb_name_is_known() */
	bool awaited;   /* see lb_name_await() */
	bool failing;
	char cause[256]; /* why the last lookup failed, while <failing> */
	char part[160];  /* the part for which it failed; "": the whole name */
};

struct lb_names {
	struct lb_names_opts opts;
	struct lb_list names;
	struct lb_list waiting;
	uint32_t running;
	uint64_t random;
};

/* --- sets ------------------------------------------------------------------------------------- */

static int name_compare_hosts(const struct lb_addr *x, const struct lb_addr *y)
{
	int order;

	if (x->sa.sa_family != y->sa.sa_family)
		return x->sa.sa_family < y->sa.sa_family ? -1 : 1;
	if (x->sa.sa_family == AF_INET)
		return memcmp(&x->in4.sin_addr, &y->in4.sin_addr, sizeof(x->in4.sin_addr));
	order = memcmp(&x->in6.sin6_addr, &y->in6.sin6_addr, sizeof(x->in6.sin6_addr));
	if (order)
		return order;
	return (x->in6.sin6_scope_id > y->in6.sin6_scope_id) -
	       (x->in6.sin6_scope_id < y->in6.sin6_scope_id);
}

/* For qsort(). The order must not depend on the answer, because `balance` may go by it. */
static int name_compare(const void *a, const void *b)
{
	const struct lb_resolved *x = a, *y = b;
	int order = name_compare_hosts(&x->addr, &y->addr);

	if (x->rank != y->rank)
		return x->rank < y->rank ? -1 : 1;
	if (x->weightless != y->weightless)
		return x->weightless ? 1 : -1;
	return order ? order : (int)lb_addr_port(&x->addr) - (int)lb_addr_port(&y->addr);
}

static bool name_is_same(const struct lb_resolved *a, const struct lb_resolved *b)
{
	return lb_addr_equal(&a->addr, &b->addr) && a->weight == b->weight && a->rank == b->rank;
}

static bool name_is_in_use(const struct lb_name *n, const struct lb_resolved *set, uint32_t count)
{
	if (n->use_count != count)
		return false;
	for (uint32_t i = 0; i < count; i++)
		if (!name_is_same(&n->use[i], &set[i]))
			return false;
	return true;
}

/* Uses <set>, which it takes over. Returns whether the name has other addresses now. */
static bool name_use(struct lb_name *n, struct lb_resolved *set, uint32_t count)
{
	qsort(set, count, sizeof(*set), name_compare);
	if (name_is_in_use(n, set, count)) {
		free(set);
		return false;
	}
	free(n->use);
	n->use = set;
	n->use_count = count;
	return true;
}

static bool name_uses_one(const struct lb_name *n)
{
	return n->config.addresses == LB_RESOLVE_ADDRESSES_FIRST &&
	       !(n->port && lb_config_is_service(n->host));
}

static struct option *name_find(const struct lb_name *n, const struct lb_addr *addr)
{
	for (uint32_t i = 0; i < n->options_count; i++)
		if (lb_addr_equal(&n->options[i].found.addr, addr))
			return &n->options[i];
	return NULL;
}

static bool name_uses(const struct lb_name *n, const struct lb_addr *addr)
{
	for (uint32_t i = 0; i < n->use_count; i++)
		if (lb_addr_equal(&n->use[i].addr, addr))
			return true;
	return false;
}

/* Returns the host of the option <o>. */
static struct host name_host_of(const struct lb_name *n, struct option *o)
{
	const struct option *end = n->options + n->options_count;
	struct host h = {.options = o};

	while (h.options > n->options && h.options[-1].found.record == o->found.record)
		h.options--;
	for (struct option *at = h.options; at < end && at->found.record == o->found.record; at++) {
		h.count++;
		if (name_uses(n, &at->found.addr))
			h.current = h.used++ ? NULL : at;
	}
	return h;
}

/* Remembers the addresses of <answer>, and which of them have failed. Returns 0 or -ENOMEM. */
static int name_note_options(struct lb_name *n, const struct lb_resolve_answer *answer)
{
	struct option *fresh = calloc(answer->count + 1, sizeof(*fresh));
	const struct lb_resolved *found = answer->found;

	if (!fresh)
		return -ENOMEM;
	for (uint32_t i = 0; i < answer->count; i++) {
		const struct option *old = name_find(n, &found[i].addr);
		bool has_others = (i && found[i - 1].record == found[i].record) ||
				  (i + 1 < answer->count && found[i + 1].record == found[i].record);

		/* A single address is used in any case, so its failures do not matter. */
		fresh[i] = (struct option){found[i], old && old->failed && has_others};
	}
	free(n->options);
	n->options = fresh;
	n->options_count = answer->count;
	return 0;
}

/* Returns the one address to use: the current one or the first that has not failed; NULL: none. */
static const struct option *name_choose(const struct host *h)
{
	if (h->current && !h->current->failed)
		return h->current;
	for (uint32_t i = 0; i < h->count; i++)
		if (!h->options[i].failed)
			return &h->options[i];
	return NULL;
}

/*
 * Uses one option of each host, or all of them when all have failed. Returns 1 if the name has
 * other addresses now, 0, or -ENOMEM.
 */
static int name_use_options(struct lb_name *n)
{
	struct lb_resolved *set = calloc(n->options_count + 1, sizeof(*set));
	uint32_t count = 0;

	if (!set)
		return -ENOMEM;
	n->searching = false;
	for (uint32_t at = 0; at < n->options_count;) {
		const struct host h = name_host_of(n, &n->options[at]);
		const struct option *one = name_choose(&h);

		for (uint32_t i = 0; i < h.count; i++)
			if (!one || one == &h.options[i])
				set[count++] = h.options[i].found;
		n->searching = n->searching || !one;
		at += h.count;
	}
	return name_use(n, set, count);
}

/* Uses what <answer> says. Returns as name_use_options() does. */
static int name_use_answer(struct lb_name *n, const struct lb_resolve_answer *answer)
{
	struct lb_resolved *set;

	if (name_uses_one(n))
		return name_note_options(n, answer) ? -ENOMEM : name_use_options(n);
	set = calloc(answer->count + 1, sizeof(*set));
	if (!set)
		return -ENOMEM;
	memcpy(set, answer->found, answer->count * sizeof(*set));
	return name_use(n, set, answer->count);
}

/* --- one look-up after the other -------------------------------------------------------------- */

static void name_on_done(void *arg, const struct lb_resolve_answer *answer);

/*
 * Returns a random time between 0.9 times <ms> and <ms>. It is never longer, because an answer must
 * not be used beyond its TTL.
 */
static uint64_t name_spread(struct lb_names *all, uint64_t ms)
{
	return ms - lb_random_next(&all->random) % (ms / 10 + 1);
}

static uint64_t name_next_ms(const struct lb_name *n, const struct lb_resolve_answer *answer)
{
	uint64_t most = n->config.interval_ms, ms = most;

	if (answer && answer->count && answer->ttl_s)
		ms = answer->ttl_s * 1000ull;
	if (!answer || !answer->count || (answer->cause && ms > RETRY_MS))
		ms = RETRY_MS;
	/* The TTL of a cluster's DNS is a constant, which says nothing about the life of a pod. */
	if (ms < LB_NAME_SHORTEST_MS || lb_config_is_service(n->host))
		ms = LB_NAME_SHORTEST_MS;
	return ms < most ? ms : most;
}

static void name_wait_for_next(struct lb_name *n, const struct lb_resolve_answer *answer)
{
	lb_timer_start(n->all->opts.loop, &n->timer, name_spread(n->all, name_next_ms(n, answer)));
}

static void name_start(struct lb_name *n)
{
	const struct lb_resolve_ask ask = {
		.loop = n->all->opts.loop,
		.host = n->host,
		.port = n->port,
		.config = n->config,
		.memory = &n->memory,
		.done = name_on_done,
		.arg = n,
	};

	/* Without memory or descriptors, the lookup is tried again later. */
	if (lb_resolve_start(&n->lookup, &ask))
		name_wait_for_next(n, NULL);
	else
		n->all->running++;
}

static void name_on_due(struct lb_timer *t)
{
	struct lb_name *n = lb_container_of(t, struct lb_name, timer);

	if (n->all->running < LB_NAME_LOOKUPS_MAX)
		name_start(n);
	else
		lb_list_append(&n->all->waiting, &n->wait_node);
}

static void name_start_next(struct lb_names *all)
{
	struct lb_name *n;

	if (lb_list_empty(&all->waiting))
		return;
	n = lb_container_of(all->waiting.next, struct lb_name, wait_node);
	lb_list_remove(&n->wait_node);
	name_start(n);
}

/* <part>: see struct lb_resolve_answer; "": the whole lookup has failed. */
static void name_fail(struct lb_name *n, const char *cause, const char *part)
{
	bool known = n->failing && !strncmp(n->part, part, sizeof(n->part) - 1);

	(void)snprintf(n->cause, sizeof(n->cause), "%s%s%s", cause, *part ? ", only for " : "",
		       part);
	(void)snprintf(n->part, sizeof(n->part), "%s", part);
	n->failing = true;
	if (!known)
		n->all->opts.event(n->owner, LB_NAME_FAILED, n->cause);
}

static void name_take(struct lb_name *n, const struct lb_resolve_answer *answer)
{
	int changed = name_use_answer(n, answer);

	if (changed < 0) {
		name_fail(n, strerror(ENOMEM), "");
		return;
	}
	n->awaited = false;
	if (answer->part) {
		name_fail(n, answer->cause, answer->part);
	} else if (n->failing) {
		n->failing = false;
		n->all->opts.event(n->owner, LB_NAME_RECOVERED, NULL);
	}
	if (changed)
		n->all->opts.event(n->owner, LB_NAME_CHANGED, NULL);
}

static void name_on_done(void *arg, const struct lb_resolve_answer *answer)
{
	struct lb_name *n = arg;
	struct lb_names *all = n->all;
	bool good = !answer->cause;

	n->lookup = NULL;
	n->asked_ms = lb_loop_now_ms(all->opts.loop);
	n->known = n->known || answer->count || !answer->unanswered;
	all->running--;
	name_wait_for_next(n, answer);
	if (good || answer->part)
		name_take(n, answer);
	else
		name_fail(n, answer->cause, "");
	all->opts.asked(n->owner, good);
	name_start_next(all);
}

const char *lb_name_cause(const struct lb_name *n)
{
	return n->failing ? n->cause : NULL;
}

bool lb_name_is_known(const struct lb_name *n)
{
	return n->known;
}

void lb_name_hurry(struct lb_name *n)
{
	uint64_t now = lb_loop_now_ms(n->all->opts.loop), next = n->asked_ms + LB_NAME_SHORTEST_MS;

	/* Without the timer, a lookup is running or waits for its turn. */
	if (!n->timer.armed || n->timer.due_ms <= next)
		return;
	lb_timer_start(n->all->opts.loop, &n->timer, next > now ? next - now : 0);
}

/* --- one of several addresses ----------------------------------------------------------------- */

static void name_change_use(struct lb_name *n)
{
	/* Without memory, everything stays as it is until the next failure or lookup. */
	if (name_use_options(n) > 0)
		n->all->opts.event(n->owner, LB_NAME_CHANGED, NULL);
}

bool lb_name_can_avoid(const struct lb_name *n, const struct lb_addr *addr)
{
	struct option *o = name_find(n, addr);
	struct host h;

	if (!o)
		return false;
	h = name_host_of(n, o);
	return h.count > 1 && h.current == o;
}

void lb_name_avoid(struct lb_name *n, const struct lb_addr *addr)
{
	struct option *o = name_find(n, addr);

	if (!o || !lb_name_can_avoid(n, addr))
		return;
	o->failed = true;
	name_change_use(n);
}

bool lb_name_is_searching(const struct lb_name *n)
{
	return n->searching;
}

void lb_name_prefer(struct lb_name *n, const struct lb_addr *addr)
{
	struct option *o = name_find(n, addr);

	if (!o || name_host_of(n, o).used < 2)
		return;
	o->failed = false;
	name_change_use(n);
}

/* --- from one daemon to the next -------------------------------------------------------------- */

void lb_names_each(struct lb_names *names, lb_name_fn fn, void *arg)
{
	lb_list_for_each (node, &names->names) {
		struct lb_name *n = lb_container_of(node, struct lb_name, all_node);
		bool fails = n->failing && !n->part[0];

		fn(arg, n, &(struct lb_name_state){n->host, n->port, &n->config, n->memory, fails});
	}
}

int lb_name_restore(struct lb_name *n, const struct lb_srv_memory *memory,
		    const struct lb_addr *used, uint32_t count)
{
	LB_AUTO_FREE struct lb_resolved *set = calloc(count + 1, sizeof(*set));
	LB_AUTO_FREE struct lb_resolved *found = NULL;
	int ret = lb_srv_rank(memory->records, memory->count,
			      lb_config_is_srv(n->host, n->port) ? n->config.addresses
								 : LB_RESOLVE_ADDRESSES_ALL,
			      &found);

	if (ret < 0 || !set || lb_srv_remember(&n->memory, memory->records, memory->count))
		return -ENOMEM;
	/* With `addresses: first`, an address that is in use stays. */
	for (uint32_t i = 0; i < count; i++)
		set[i] = (struct lb_resolved){.addr = used[i], .weight = 1};
	(void)name_use(n, LB_TAKE_PTR(set), count);
	ret = name_use_answer(n,
			      &(struct lb_resolve_answer){.found = found, .count = (uint32_t)ret});
	n->known = true;
	n->all->opts.event(n->owner, LB_NAME_CHANGED, NULL);
	return ret < 0 ? ret : 0;
}

void lb_name_await(struct lb_name *n)
{
	n->awaited = true;
}

bool lb_name_is_awaited(const struct lb_name *n)
{
	return n->awaited;
}

/* --- adding and removing names ---------------------------------------------------------------- */

int lb_names_new(struct lb_names **ret, const struct lb_names_opts *opts)
{
	struct lb_names *all = calloc(1, sizeof(*all));

	if (!all)
		return -ENOMEM;
	if (lb_resolve_init()) {
		free(all);
		return -ENOMEM;
	}
	all->opts = *opts;
	all->random = lb_loop_now_ns(opts->loop) | 1;
	lb_list_init(&all->names);
	lb_list_init(&all->waiting);
	*ret = all;
	return 0;
}

void lb_names_free(struct lb_names **names)
{
	struct lb_names *all = *names;

	if (!all)
		return;
	*names = NULL;
	/* Empty the queue first: else lb_name_remove() would start waiting lookups. */
	while (!lb_list_empty(&all->waiting))
		lb_list_remove(all->waiting.next);
	while (!lb_list_empty(&all->names)) {
		struct lb_name *n = lb_container_of(all->names.next, struct lb_name, all_node);

		lb_name_remove(&n);
	}
	free(all);
}

int lb_name_add(struct lb_names *names, const char *host, uint16_t port,
		const struct lb_resolve_config *config, void *owner, struct lb_name **ret)
{
	struct lb_name *n = calloc(1, sizeof(*n));

	if (!n)
		return -ENOMEM;
	n->all = names;
	n->host = host;
	n->port = port;
	n->config = *config;
	n->owner = owner;
	lb_timer_init(&n->timer, name_on_due);
	lb_list_init(&n->wait_node);
	lb_list_append(&names->names, &n->all_node);
	lb_timer_start(names->opts.loop, &n->timer, 0);
	*ret = n;
	return 0;
}

void lb_name_remove(struct lb_name **pn)
{
	struct lb_name *n = *pn;

	if (!n)
		return;
	*pn = NULL;
	lb_timer_stop(n->all->opts.loop, &n->timer);
	lb_list_remove(&n->wait_node);
	lb_list_remove(&n->all_node);
	if (n->lookup) {
		lb_resolve_cancel(&n->lookup);
		n->all->running--;
		name_start_next(n->all);
	}
	lb_srv_forget(&n->memory);
	free(n->use);
	free(n->options);
	free(n);
}

void lb_name_move(struct lb_name *n, void *owner, const struct lb_resolve_config *config)
{
	n->owner = owner;
	n->config = *config;
}

uint32_t lb_name_addresses(const struct lb_name *n, const struct lb_resolved **ret)
{
	*ret = n->use;
	return n->use_count;
}
