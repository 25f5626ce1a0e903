/* SPDX-License-Identifier: MIT */
/*
 * See ip_rules.h. The conditions are those of fib_rule_match() and fib4_rule_match(). One that this
 * file does not know is left to the kernel.
 */
#include "host/ip_rules.h"

#include <errno.h>
#include <stdlib.h>
#include <unistd.h>

#include <linux/fib_rules.h>
#include <linux/rtnetlink.h>

#include <lb/nat_route.h>

#include "base/array.h"
#include "base/port_set.h"
#include "host/netlink_ask.h"
#include "host/prefix.h"

#define RULES_SPORT_MASK 28 /* FRA_SPORT_MASK, which the headers of Linux 6.1 lack */
#define RULES_DPORT_MASK 29

/* --- matching --------------------------------------------------------------------------------- */

static enum lb_match rules_both(enum lb_match a, enum lb_match b)
{
	if (a == LB_MATCH_NO || b == LB_MATCH_NO)
		return LB_MATCH_NO;
	return a > b ? a : b;
}

static enum lb_match rules_if(bool holds)
{
	return holds ? LB_MATCH_YES : LB_MATCH_NO;
}

enum lb_match lb_local_side_match(const struct lb_local_side *side, bool ipv6,
				  const struct lb_listeners *listeners)
{
	bool seen[2] = {}; /* a listener that does not match, and one that does */
	bool all_ports = !side->port_min && side->port_max >= side->port_mask;

	if ((listeners->udp || listeners->ranges) && !all_ports)
		return LB_MATCH_SOME;
	if (listeners->udp)
		return side->from.bits <= lb_prefix_of(ipv6, NULL, 0).bits ? LB_MATCH_YES
									   : LB_MATCH_SOME;
	for (size_t i = 0; i < listeners->count; i++) {
		const struct lb_nat_listener *l = &listeners->all[i];
		const struct lb_nat_prefix own = lb_nat_listener_prefix(l);
		uint16_t port = ntohs(l->port) & side->port_mask;
		bool has_port = port >= side->port_min && port <= side->port_max;

		if (lb_ip_is_mapped(l->addr) == ipv6)
			continue;
		seen[has_port && lb_prefix_covers(&side->from, &own)] = true;
		seen[true] |= has_port && lb_prefix_covers(&own, &side->from);
	}
	return seen[false] && seen[true] ? LB_MATCH_SOME : rules_if(seen[true]);
}

enum lb_match lb_ip_rule_match(const struct lb_ip_rule *rule, const struct lb_nat_prefix *clients,
			       enum lb_match side)
{
	enum lb_match match = rules_both(side, rule->rest);

	if (!lb_prefix_covers(&rule->to, clients))
		match = LB_MATCH_NO;
	return rule->inverted && match <= LB_MATCH_YES ? rules_if(match == LB_MATCH_NO) : match;
}

/* --- reading ---------------------------------------------------------------------------------- */

struct reading {
	const struct lb_listeners *listeners;
	struct lb_ip_rules rules[2];
	int err;
};

/* A listener belongs to root or to our user, and a BPF program looks routes up as root. */
static enum lb_match rules_match_users(const struct fib_rule_uid_range *users)
{
	bool root = !users->start, we = users->start <= geteuid() && geteuid() <= users->end;

	return root == we ? rules_if(we) : LB_MATCH_UNKNOWN;
}

/* Stores an attribute in <r>. Returns whether it holds, if it is a condition of r->rest. */
static enum lb_match rules_read_attr(const struct fib_rule_hdr *h, const struct nlattr *a,
				     uint8_t protocol, struct lb_ip_rule *r)
{
	const struct fib_rule_port_range *ports = mnl_attr_get_payload(a);

	switch (mnl_attr_get_type(a)) {
	case FRA_PRIORITY:
		r->priority = mnl_attr_get_u32(a);
		break;
	case FRA_TABLE:
		r->table = mnl_attr_get_u32(a);
		break;
	case FRA_GOTO:
		r->target = mnl_attr_get_u32(a);
		break;
	case FRA_SUPPRESS_PREFIXLEN:
		r->suppress = (int32_t)mnl_attr_get_u32(a);
		break;
	case FRA_DST:
		r->to = lb_prefix_of(h->family == AF_INET6, mnl_attr_get_payload(a), h->dst_len);
		break;
	case FRA_SRC:
		r->side.from =
			lb_prefix_of(h->family == AF_INET6, mnl_attr_get_payload(a), h->src_len);
		break;
	case FRA_SPORT_RANGE:
		r->side.port_min = ports->start;
		r->side.port_max = ports->end;
		break;
	case RULES_SPORT_MASK:
		r->side.port_mask = mnl_attr_get_u16(a);
		break;
	case FRA_FWMARK: /* with FRA_FWMASK, see rules_on_rule() */
	case FRA_FWMASK:
	case FRA_FLOW:     /* a label for the route, no condition */
	case FRA_PROTOCOL: /* the program that made the rule */
	case FRA_PAD:
		break;
	case FRA_IIFNAME: /* this host's own packets count as coming from lo */
		return rules_if(!strcmp(mnl_attr_get_str(a), "lo"));
	case FRA_OIFNAME:
	case FRA_L3MDEV:
		return LB_MATCH_NO;
	case FRA_IP_PROTO:
		return rules_if(mnl_attr_get_u8(a) == protocol);
	case FRA_UID_RANGE:
		return rules_match_users(mnl_attr_get_payload(a));
	default:
		return LB_MATCH_SOME;
	}
	return LB_MATCH_YES;
}

static int rules_add(struct lb_ip_rules *to, const struct lb_ip_rule *r)
{
	return to->count == LB_IP_RULES_MAX ? -E2BIG : LB_ARRAY_APPEND(to->all, to->count, *r);
}

static int rules_on_rule(const struct nlmsghdr *n, void *arg)
{
	const struct fib_rule_hdr *h = mnl_nlmsg_get_payload(n);
	bool ipv6 = h->family == AF_INET6;
	struct lb_ip_rule r = {
		.table = h->table,
		.suppress = -1,
		.action = h->action,
		.inverted = h->flags & FIB_RULE_INVERT,
		.to = lb_prefix_of(ipv6, NULL, 0),
		.side = {lb_prefix_of(ipv6, NULL, 0), 0, UINT16_MAX, UINT16_MAX},
		.rest = h->tos ? LB_MATCH_SOME : LB_MATCH_YES,
	};
	uint32_t mark = 0, mask = 0;
	struct reading *to = arg;
	uint8_t protocol = lb_listeners_protocol(to->listeners);
	const struct nlattr *a;

	/* The kernel also lists the rules for multicast routing, as families of their own. */
	if (n->nlmsg_type != RTM_NEWRULE || (h->family != AF_INET && !ipv6) ||
	    h->action == FR_ACT_NOP || h->flags & FIB_RULE_UNRESOLVED)
		return MNL_CB_OK;
	mnl_attr_for_each(a, n, sizeof(*h))
	{
		uint16_t type = mnl_attr_get_type(a);

		r.rest = rules_both(r.rest, rules_read_attr(h, a, protocol, &r));
		mark = type == FRA_FWMARK ? mnl_attr_get_u32(a) : mark;
		mask = type == FRA_FWMASK ? mnl_attr_get_u32(a) : mask;
		/* __bpf_redirect_neigh_v4() knows the interface, but neither ports nor user. */
		to->rules[ipv6].by_socket |= type == FRA_OIFNAME || type == FRA_UID_RANGE ||
					     type == FRA_SPORT_RANGE || type == FRA_DPORT_RANGE;
	}
	r.rest = rules_both(r.rest, rules_if(!(mark & mask)));
	r.sides = lb_local_side_match(&r.side, ipv6, to->listeners);
	if (r.inverted || rules_both(r.sides, r.rest) != LB_MATCH_NO)
		to->err = rules_add(&to->rules[ipv6], &r);
	return to->err ? MNL_CB_STOP : MNL_CB_OK;
}

static void rules_forget(void *arg)
{
	struct reading *to = arg;

	lb_ip_rules_free(to->rules);
	to->err = 0;
}

static int rules_dump(mnl_cb_t on_rule, void (*forget)(void *arg), void *arg)
{
	LB_NETLINK_REQUEST buf[64];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETRULE, NLM_F_DUMP);

	mnl_nlmsg_put_extra_header(n, sizeof(struct fib_rule_hdr));
	return lb_netlink_dump(NETLINK_ROUTE, n, on_rule, forget, arg);
}

int lb_ip_rules_read(const struct lb_listeners *listeners, struct lb_ip_rules ret[2])
{
	struct reading to = {.listeners = listeners};
	int r = rules_dump(rules_on_rule, rules_forget, &to);

	if (r || to.err)
		lb_ip_rules_free(to.rules);
	memcpy(ret, to.rules, sizeof(to.rules));
	return r ? r : to.err;
}

void lb_ip_rules_free(struct lb_ip_rules rules[2])
{
	for (int i = 0; i < 2; i++) {
		free(rules[i].all);
		rules[i] = (struct lb_ip_rules){};
	}
}

/* --- single conditions of all rules ----------------------------------------------------------- */

struct search {
	void (*source)(void *arg, const struct lb_nat_prefix *from); /* may be NULL */
	void *arg;
	bool marks;
};

static int rules_search(const struct nlmsghdr *n, void *arg)
{
	const struct fib_rule_hdr *h = mnl_nlmsg_get_payload(n);
	bool ipv6 = h->family == AF_INET6;
	struct search *s = arg;
	const struct nlattr *a;

	mnl_attr_for_each(a, n, sizeof(*h))
	{
		/* A rule has the mask also when the mark has to be 0 (fib_nl_fill_rule). */
		s->marks |= mnl_attr_get_type(a) == FRA_FWMASK;
		if (s->source && mnl_attr_get_type(a) == FRA_SRC && h->src_len &&
		    (ipv6 || h->family == AF_INET)) {
			const struct lb_nat_prefix from =
				lb_prefix_of(ipv6, mnl_attr_get_payload(a), h->src_len);

			s->source(s->arg, &from);
		}
	}
	return MNL_CB_OK;
}

bool lb_ip_rules_match_marks(void)
{
	struct search s = {};

	return rules_dump(rules_search, NULL, &s) || s.marks;
}

int lb_ip_rules_each_source(void (*fn)(void *arg, const struct lb_nat_prefix *from), void *arg)
{
	return rules_dump(rules_search, NULL, &(struct search){.source = fn, .arg = arg});
}

static int rules_on_ports(const struct nlmsghdr *n, void *ports)
{
	const struct nlattr *a;

	mnl_attr_for_each(a, n, sizeof(struct fib_rule_hdr))
	{
		const struct fib_rule_port_range *range = mnl_attr_get_payload(a);

		if (mnl_attr_get_type(a) == FRA_DPORT_RANGE)
			lb_port_set_add(ports, range->start, range->end);
		if (mnl_attr_get_type(a) == RULES_DPORT_MASK && mnl_attr_get_u16(a) != UINT16_MAX)
			lb_port_set_add(ports, 0, UINT16_MAX);
	}
	return MNL_CB_OK;
}

int lb_ip_rules_add_ports(struct lb_port_set *ports)
{
	return rules_dump(rules_on_ports, NULL, ports);
}
