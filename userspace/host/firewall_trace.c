/* SPDX-License-Identifier: MIT */
/* See firewall_trace.h. A hash leaves out handles and counters, which change no verdict. */
#include "host/firewall_trace.h"

#include <stdlib.h>

#include <lb/hash.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "host/firewall_scope.h"
#include "host/nftables_message.h"

#define STEPS_MAX 65536u

static uint64_t trace_mix(uint64_t hash, const struct nlattr *a)
{
	return lb_hash_mix(hash + (a ? lb_hash(a, mnl_attr_get_len(a)) : 1));
}

static struct lb_firewall_step trace_chain(const struct nlmsghdr *n, uint8_t nfproto)
{
	static const uint16_t parts[] = {NFTA_CHAIN_TABLE, NFTA_CHAIN_NAME, NFTA_CHAIN_HOOK,
					 NFTA_CHAIN_POLICY, NFTA_CHAIN_TYPE};
	struct lb_firewall_step step = {nfproto};

	for (size_t i = 0; i < LB_ARRAY_SIZE(parts); i++)
		step.hash = trace_mix(step.hash, lb_nft_top(n, parts[i]));
	return step;
}

static struct lb_firewall_step trace_rule(const struct nlmsghdr *n, uint8_t nfproto)
{
	const struct nlattr *all = lb_nft_top(n, NFTA_RULE_EXPRESSIONS), *e;
	struct lb_firewall_step step = {nfproto, lb_firewall_scope_of_rule(nfproto, all)};

	step.hash = trace_mix(step.hash, lb_nft_top(n, NFTA_RULE_TABLE));
	step.hash = trace_mix(step.hash, lb_nft_top(n, NFTA_RULE_CHAIN));
	if (!all)
		return step;
	mnl_attr_for_each_nested(e, all)
	{
		if (!lb_nft_is_among(lb_nft_text(lb_netlink_inside(e, NFTA_EXPR_NAME)),
				     " counter last quota "))
			step.hash = trace_mix(step.hash, e);
	}
	return step;
}

void lb_firewall_trace_free(struct lb_firewall_trace *t)
{
	free(t->steps);
	*t = (struct lb_firewall_trace){};
}

void lb_firewall_trace_begin(struct lb_firewall_trace *t)
{
	if (!t)
		return;
	lb_firewall_trace_free(t);
	t->is_whole = true;
}

void lb_firewall_trace_add(struct lb_firewall_trace *t, const struct nlmsghdr *n)
{
	const uint8_t nfproto = ((const struct nfgenmsg *)mnl_nlmsg_get_payload(n))->nfgen_family;
	const bool is_chain = NFNL_MSG_TYPE(n->nlmsg_type) == NFT_MSG_NEWCHAIN;

	if (!t || !t->is_whole)
		return;
	if (t->count == STEPS_MAX ||
	    LB_ARRAY_APPEND(t->steps, t->count, (is_chain ? trace_chain : trace_rule)(n, nfproto)))
		lb_firewall_trace_free(t);
}

void lb_firewall_trace_copy(struct lb_firewall_trace *to, const struct lb_firewall_trace *from)
{
	lb_firewall_trace_free(to);
	to->steps = calloc(from->count + 1, sizeof(*to->steps));
	for (; to->steps && to->count < from->count; to->count++)
		to->steps[to->count] = from->steps[to->count];
	to->is_whole = to->steps && from->is_whole;
}

bool lb_firewall_traces_agree(const struct lb_firewall_trace *a, const struct lb_firewall_trace *b,
			      bool (*matters)(void *arg, const struct lb_scope *scope), void *arg)
{
	size_t i = 0, k = 0;

	while (i < a->count || k < b->count) {
		if (i < a->count && k < b->count && a->steps[i].hash == b->steps[k].hash) {
			i++;
			k++;
		} else if (k < b->count && !matters(arg, &b->steps[k].scope)) {
			k++;
		} else if (i < a->count && !matters(arg, &a->steps[i].scope)) {
			i++;
		} else {
			return false;
		}
	}
	return a->is_whole && b->is_whole;
}
