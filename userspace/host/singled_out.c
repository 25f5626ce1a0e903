/* SPDX-License-Identifier: MIT */
/*
 * See singled_out.h. In doubt an address is singled out: its connections then keep their sockets.
 */
#include "host/singled_out.h"

#include <errno.h>
#include <stdlib.h>

#include <linux/fib_rules.h>
#include <linux/rtnetlink.h>

#include "base/cleanup.h"
#include "host/netlink_ask.h"
#include "host/prefix.h"

/* Gets the prefix of each policy rule that has one. */
struct singled_reader {
	void (*fn)(void *arg, const struct lb_nat_prefix *from);
	void *arg;
};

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

static int singled_on_rule(const struct nlmsghdr *n, void *arg)
{
	const struct fib_rule_hdr *h = mnl_nlmsg_get_payload(n);
	const struct singled_reader *reader = arg;
	const struct nlattr *a;

	if (n->nlmsg_type != RTM_NEWRULE || (h->family != AF_INET && h->family != AF_INET6) ||
	    !h->src_len)
		return MNL_CB_OK;
	mnl_attr_for_each(a, n, sizeof(*h))
	{
		struct lb_nat_prefix from;

		if (mnl_attr_get_type(a) != FRA_SRC)
			continue;
		from = lb_prefix_of(h->family == AF_INET6, mnl_attr_get_payload(a), h->src_len);
		from = singled_by(&from);
		reader->fn(reader->arg, &from);
	}
	return MNL_CB_OK;
}

/* A prefix may come twice. Returns 0 or -errno. */
static int singled_read_rules(struct singled_reader reader)
{
	LB_NETLINK_REQUEST buf[64];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETRULE, NLM_F_DUMP);

	mnl_nlmsg_put_extra_header(n, sizeof(struct fib_rule_hdr));
	return lb_netlink_dump(NETLINK_ROUTE, n, singled_on_rule, NULL, &reader);
}

/* --- one address ------------------------------------------------------------------------------ */

struct singled_search {
	const struct lb_nat_prefix *source;
	bool found;
};

static void singled_compare_source(void *arg, const struct lb_nat_prefix *from)
{
	struct singled_search *s = arg;

	s->found |= singled_is_ipv6(from) == singled_is_ipv6(s->source) &&
		    lb_prefix_covers(from, s->source);
}

bool lb_singled_out_by_rule(const struct lb_nat_prefix *source)
{
	struct singled_search s = {.source = source};

	return singled_read_rules((struct singled_reader){singled_compare_source, &s}) || s.found;
}

/* --- all addresses ---------------------------------------------------------------------------- */

/* Counts on when the list is full. */
static void singled_add(void *arg, const struct lb_nat_prefix *p)
{
	struct lb_singled_out *s = arg;

	if (s->count < LB_NAT_SINGLED_MAX)
		s->all[s->count] = *p;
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
		const struct lb_nat_prefix from = singled_by(&p->side.from);

		/* The route lookup without a source meets a policy for all addresses. */
		if (lb_ipsec_is_for(p, IPPROTO_TCP) &&
		    p->side.from.bits > lb_prefix_of(p->ipv6, NULL, 0).bits)
			singled_add(s, &from);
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
	int err = s.all ? singled_read_rules((struct singled_reader){singled_add, &s}) : -ENOMEM;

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
