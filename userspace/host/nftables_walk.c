/* SPDX-License-Identifier: MIT */
/* See nftables_walk.h. */
#include "host/nftables_walk.h"

#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>

#include <linux/netfilter.h>

#include "base/array.h"
#include "host/nftables.h"
#include "host/nftables_message.h"

#define PLACES_MAX 2048u

/* A chain, or a map of verdicts, that packets of one direction reach. */
struct place {
	uint8_t family;
	bool out, map;
	char table[NFT_NAME_MAXLEN], name[NFT_NAME_MAXLEN];
};

struct walk {
	struct lb_nft_walk *user;
	struct place *places;
	size_t count, visited;
	struct place at;
	int err;
};

static void walk_reach(struct walk *w, const char *name, bool map)
{
	struct place next = w->at;

	next.map = map;
	memset(next.name, 0, sizeof(next.name));
	(void)snprintf(next.name, sizeof(next.name), "%s", name);
	if (w->err || !*name)
		return;
	for (size_t i = 0; i < w->count; i++)
		if (!memcmp(&w->places[i], &next, sizeof(next)))
			return;
	w->err = w->count == PLACES_MAX ? -E2BIG : LB_ARRAY_APPEND(w->places, w->count, next);
}

static int walk_on_rule(const struct nlmsghdr *n, void *arg)
{
	const struct nlattr *all = lb_nft_top(n, NFTA_RULE_EXPRESSIONS), *e;
	struct walk *w = arg;

	if (!all)
		return MNL_CB_OK;
	w->user->on_rule(w->user);
	mnl_attr_for_each_nested(e, all)
	{
		const char *name = lb_nft_text(lb_netlink_inside(e, NFTA_EXPR_NAME));
		const struct nlattr *data = lb_netlink_inside(e, NFTA_EXPR_DATA);

		if (!w->user->on_expression(w->user, name, data))
			break;
		if (!strcmp(name, "immediate"))
			walk_reach(w, lb_nft_jump(data, NFTA_IMMEDIATE_DATA), false);
		if (!strcmp(name, "lookup") &&
		    lb_nft_number(data, NFTA_LOOKUP_DREG) == NFT_REG_VERDICT)
			walk_reach(w, lb_nft_text(lb_netlink_inside(data, NFTA_LOOKUP_SET)), true);
	}
	return MNL_CB_OK;
}

static int walk_on_elements(const struct nlmsghdr *n, void *w)
{
	const struct nlattr *all = lb_nft_top(n, NFTA_SET_ELEM_LIST_ELEMENTS), *e;

	if (!all)
		return MNL_CB_OK;
	mnl_attr_for_each_nested(e, all)
	{
		walk_reach(w, lb_nft_jump(e, NFTA_SET_ELEM_DATA), false);
	}
	return MNL_CB_OK;
}

static int walk_on_chain(const struct nlmsghdr *n, void *arg)
{
	uint32_t hook = lb_nft_number(lb_nft_top(n, NFTA_CHAIN_HOOK), NFTA_HOOK_HOOKNUM);
	uint8_t family = ((const struct nfgenmsg *)mnl_nlmsg_get_payload(n))->nfgen_family;
	struct walk *w = arg;

	if ((family != NFPROTO_IPV4 && family != NFPROTO_IPV6 && family != NFPROTO_INET) ||
	    hook >= NF_INET_NUMHOOKS || !(w->user->hooks >> hook & 1))
		return MNL_CB_OK;
	if (!strcmp(lb_nft_text(lb_nft_top(n, NFTA_CHAIN_TYPE)), "nat")) {
		w->user->has_nat = true;
		return MNL_CB_OK;
	}
	w->at = (struct place){.family = family, .out = hook >= NF_INET_LOCAL_OUT};
	(void)snprintf(w->at.table, sizeof(w->at.table), "%s",
		       lb_nft_text(lb_nft_top(n, NFTA_CHAIN_TABLE)));
	walk_reach(w, lb_nft_text(lb_nft_top(n, NFTA_CHAIN_NAME)), false);
	return MNL_CB_OK;
}

int lb_nft_walk(struct lb_nft_walk *user)
{
	struct walk w = {.user = user};
	int err = lb_nftables_dump(NFT_MSG_GETCHAIN, walk_on_chain, &w);

	while (!err && !w.err && w.visited < w.count) {
		w.at = w.places[w.visited++];
		user->family = w.at.family;
		user->out = w.at.out;
		err = lb_nftables_dump_in(w.at.map ? NFT_MSG_GETSETELEM : NFT_MSG_GETRULE,
					  w.at.family, w.at.table, w.at.name,
					  w.at.map ? walk_on_elements : walk_on_rule, &w);
	}
	free(w.places);
	return err ? err : w.err;
}
