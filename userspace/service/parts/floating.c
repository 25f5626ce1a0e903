/* SPDX-License-Identifier: MIT */
/*
 * Tells the backends when a floating `source` address comes or goes. New connections then use it
 * from its first moment on, and health checks need not wait for their interval. Which node owns the
 * flows of a source is decided elsewhere, in copies/.
 */
#include <stdlib.h>
#include <string.h>

#include "backend/failover/backends.h"
#include "backend/source/source.h"
#include "base/array.h"
#include "base/log.h"
#include "config/shared.h"
#include "host/route.h"
#include "service/parts/part.h"

struct floating_source {
	struct lb_addr addr;
	bool here;
	bool in_doubt; /* a change of the host may concern it */
};

struct floating_list {
	struct floating_source *all;
	size_t count;
};

/* It belongs to the thread `host`. */
struct lb_floating {
	struct lb_host_reader reader;
	struct floating_list sources;
};

static const struct floating_source *floating_find(const struct floating_list *list,
						   const struct lb_addr *addr)
{
	for (size_t i = 0; i < list->count; i++)
		if (lb_addr_equal(&list->all[i].addr, addr))
			return &list->all[i];
	return NULL;
}

static int floating_add(struct floating_list *list, const struct lb_addr *all, size_t count)
{
	int err = 0;

	for (size_t i = 0; i < count && !err; i++)
		if (!floating_find(list, &all[i]))
			err = LB_ARRAY_APPEND(list->all, list->count,
					      (struct floating_source){.addr = all[i]});
	return err;
}

static int floating_list(struct floating_list *list, const struct lb_config *config)
{
	int err = 0;

	for (size_t i = 0; i < lb_config_all_count(config) && !err; i++) {
		const struct lb_rule_config *rule = lb_config_all_at(config, i);

		err = floating_add(list, rule->source, rule->source_count);
		for (size_t j = 0; j < rule->backends_count && !err; j++)
			err = floating_add(list, rule->backends[j].source,
					   rule->backends[j].source_count);
	}
	return err;
}

static void floating_begin(struct floating_source *source)
{
	char addr[LB_ADDR_STR_MAX];

	source->here = lb_own_address_is_here(&source->addr);
	if (!source->here)
		lb_info("source %s floats, and is not on this host yet: until it is, connections "
			"leave from other addresses and have no copies",
			lb_addr_format_host(&source->addr, addr));
}

/* Follows the sources of the configuration in force. The thread `host` waits meanwhile. */
static void floating_configure(struct lb_service *s)
{
	struct floating_list fresh = {}, *old = &s->floating->sources;

	lb_sources_set_floating(lb_config_has_heir(s->config));
	if (lb_sources_float() && floating_list(&fresh, s->config))
		lb_warn("out of memory: some floating sources are noticed only after a second");
	for (size_t i = 0; i < fresh.count; i++) {
		const struct floating_source *known = floating_find(old, &fresh.all[i].addr);

		if (known)
			fresh.all[i] = *known;
		else
			floating_begin(&fresh.all[i]);
	}
	free(old->all);
	*old = fresh;
}

/* An address counts from the moment of its local route, which follows the address itself. */
static void floating_on_change(void *arg, const struct lb_change *c)
{
	const struct floating_list *list = arg;

	for (struct floating_source *f = list->all; f < list->all + list->count; f++) {
		bool ipv6 = f->addr.sa.sa_family == AF_INET6;
		__be32 words[4] = {f->addr.in4.sin_addr.s_addr};

		if (ipv6)
			memcpy(words, &f->addr.in6.sin6_addr, sizeof(words));
		f->in_doubt |= lb_scope_has(&c->scope, ipv6, words);
	}
}

static void floating_host_changed(struct lb_service *s)
{
	bool moved = false;

	for (size_t i = 0; s->floating && i < s->floating->sources.count; i++) {
		struct floating_source *f = &s->floating->sources.all[i];
		bool here = f->in_doubt ? lb_own_address_is_here(&f->addr) : f->here;

		moved |= here != f->here;
		f->here = here;
		f->in_doubt = false;
	}
	if (!moved)
		return;
	lb_sources_note_move();
	lb_backends_follow_sources(s->backends);
}

/* A reload may add `heir`, but not `addresses`. */
static int floating_open(struct lb_service *s, struct lb_opening *o)
{
	struct lb_floating *f;
	int err = -ENOMEM;

	if (!lb_config_shares_addresses(s->config))
		return 0;
	f = s->floating = calloc(1, sizeof(*f));
	if (f) {
		f->reader = (struct lb_host_reader){.watch = &s->watch,
						    .subjects = LB_CHANGE_LINKS | LB_CHANGE_ROUTES,
						    .fn = floating_on_change,
						    .arg = &f->sources};
		err = lb_host_watch_add(&f->reader);
	}
	if (err)
		lb_err("cluster: the addresses of this host cannot be watched: %s", strerror(-err));
	else
		floating_configure(s);
	return err;
}

static void floating_reloaded(struct lb_service *s)
{
	if (!s->floating)
		return;
	lb_thread_pause(&s->host);
	floating_configure(s);
	lb_thread_resume(&s->host);
}

static void floating_close(struct lb_service *s)
{
	if (!s->floating)
		return;
	lb_host_watch_remove(&s->floating->reader);
	free(s->floating->sources.all);
	free(s->floating);
	s->floating = NULL;
}

const struct lb_part lb_part_floating = {
	.open = floating_open,
	.host_changed = floating_host_changed,
	.reloaded = floating_reloaded,
	.close = floating_close,
};
