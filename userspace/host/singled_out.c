/* SPDX-License-Identifier: MIT */
/*
 * See singled_out.h. In doubt an address is singled out: its connections then keep their sockets.
 */
#include "host/singled_out.h"

#include <errno.h>
#include <stdlib.h>

#include "base/cleanup.h"
#include "host/ip_rules.h"
#include "host/prefix.h"

static bool singled_is_ipv6(const struct lb_nat_prefix *p)
{
	return !lb_ip_is_mapped(p->addr);
}

/*
 * The addresses that a condition on <from> tells from the zero address, which stands for no source
 * in a route lookup. If <from> has that address, these are all others: the whole family covers
 * them.
 */
static struct lb_nat_prefix singled_by(const struct lb_nat_prefix *from)
{
	const struct lb_nat_prefix family = lb_prefix_of(singled_is_ipv6(from), NULL, 0);

	return lb_prefix_has(from, family.addr) ? family : *from;
}

/* --- one address ------------------------------------------------------------------------------ */

struct singled_search {
	const struct lb_nat_prefix *source;
	bool found;
};

static void singled_compare_source(void *arg, const struct lb_nat_prefix *from)
{
	const struct lb_nat_prefix by = singled_by(from);
	struct singled_search *s = arg;

	s->found |= singled_is_ipv6(&by) == singled_is_ipv6(s->source) &&
		    lb_prefix_covers(&by, s->source);
}

bool lb_singled_out_by_rule(const struct lb_nat_prefix *source)
{
	struct singled_search s = {.source = source};

	return lb_ip_rules_each_source(singled_compare_source, &s) || s.found;
}

/* --- all addresses ---------------------------------------------------------------------------- */

/* Adds what a condition on <from> singles out. Counts on when the list is full. */
static void singled_add(void *arg, const struct lb_nat_prefix *from)
{
	struct lb_singled_out *s = arg;

	if (s->count < LB_NAT_SINGLED_MAX)
		s->all[s->count] = singled_by(from);
	s->count++;
}

static void singled_add_family(struct lb_singled_out *s, bool ipv6)
{
	const struct lb_nat_prefix family = lb_prefix_of(ipv6, NULL, 0);

	singled_add(s, &family);
}

static void singled_add_policies(struct lb_singled_out *s, struct lb_ipsec *ipsec)
{
	pthread_mutex_lock(&ipsec->lock);
	for (size_t i = 0; i < ipsec->count; i++) {
		const struct lb_ipsec_policy *p = &ipsec->policies[i];

		/* The route lookup without a source meets a policy for all addresses. */
		if (lb_ipsec_is_for(p, IPPROTO_TCP) &&
		    p->side.from.bits > lb_prefix_of(p->ipv6, NULL, 0).bits)
			singled_add(s, &p->side.from);
	}
	pthread_mutex_unlock(&ipsec->lock);
}

static int singled_compare(const void *one, const void *other)
{
	return lb_prefix_compare(one, other);
}

int lb_singled_out_read(struct lb_ipsec *ipsec, bool all_ipv6, struct lb_singled_out *ret)
{
	LB_AUTO(lb_singled_out_free)
	struct lb_singled_out s = {.all = malloc(LB_NAT_SINGLED_MAX * sizeof(*s.all))};
	int err = s.all ? lb_ip_rules_each_source(singled_add, &s) : -ENOMEM;

	if (err)
		return err;
	singled_add_policies(&s, ipsec);
	if (all_ipv6)
		singled_add_family(&s, true);
	if (s.count > LB_NAT_SINGLED_MAX) {
		s.count = 0;
		singled_add_family(&s, false);
		singled_add_family(&s, true);
	}
	qsort(s.all, s.count, sizeof(*s.all), singled_compare);
	ret->count = s.count;
	ret->all = LB_TAKE_PTR(s.all);
	return 0;
}

bool lb_singled_out_lists(const struct lb_singled_out *s, const struct lb_nat_prefix *p)
{
	return s->count && bsearch(p, s->all, s->count, sizeof(*p), singled_compare);
}

void lb_singled_out_free(struct lb_singled_out *s)
{
	free(s->all);
	*s = (struct lb_singled_out){};
}
