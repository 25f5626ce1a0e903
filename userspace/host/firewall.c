/* SPDX-License-Identifier: MIT */
/* See firewall.h. Only the chains that the packets of a question can reach are read. */
#include "host/firewall.h"

#include <errno.h>
#include <netinet/in.h>
#include <search.h>
#include <stdlib.h>
#include <unistd.h>

#include <linux/netfilter.h>

#include "host/iptables.h"
#include "host/nftables.h"
#include "host/nftables_message.h"

#define PLACES_MAX 2048u
/* These questions reach chains of which Kubernetes has one for each service, endpoint or pod. */
#define WIDE_QUESTIONS  (LB_FIREWALL_PORTS | LB_FIREWALL_CLAMPS | LB_FIREWALL_STEADY)
#define WIDE_PLACES_MAX 262144u

/* A chain, or a map of verdicts, that packets reach. */
struct place {
	struct place *next; /* in the order of reading */
	struct lb_firewall_path path;
	bool map;
	char *name; /* behind <table> */
	char table[];
};

struct walk {
	struct lb_firewall_facts *facts;
	struct lb_firewall_trace *trace;
	unsigned int questions;
	bool input;   /* LB_FIREWALL_LOOPBACK is asked about INPUT, not about the other hooks */
	void *places; /* a tree of tsearch(3), which owns them */
	struct place *at, **end;
	const char *table; /* of the current chain */
	size_t room;
	int err;
};

/* --- chains ----------------------------------------------------------------------------------- */

static int firewall_compare_places(const void *left, const void *right)
{
	const struct place *a = left, *b = right;
	int order = strcmp(a->name, b->name) ?: strcmp(a->table, b->table);

	return order ?: memcmp(&a->path, &b->path, sizeof(a->path)) ?: a->map - b->map;
}

static void firewall_reach(void *arg, struct lb_firewall_path path, const char *name, bool map)
{
	struct place *next, **found = NULL;
	struct walk *w = arg;

	if (w->err || !*name || !path.questions)
		return;
	next = malloc(sizeof(*next) + strlen(w->table) + strlen(name) + 2);
	if (next) {
		*next = (struct place){.path = path, .map = map};
		next->name = mempcpy(next->table, w->table, strlen(w->table) + 1);
		memcpy(next->name, name, strlen(name) + 1);
		found = tsearch(next, &w->places, firewall_compare_places);
	}
	if (!found || *found != next) {
		w->err = found ? 0 : -ENOMEM;
		free(next);
		return;
	}
	*w->end = next;
	w->end = &next->next;
	w->err = w->room-- ? 0 : -E2BIG;
}

static int firewall_on_rule(const struct nlmsghdr *n, void *arg)
{
	const struct nlattr *all = lb_nft_top(n, NFTA_RULE_EXPRESSIONS);
	struct walk *w = arg;

	lb_firewall_trace_add(w->trace, n);
	if (all)
		lb_firewall_rule_read(w->facts, w->at->path, all, firewall_reach, w);
	return MNL_CB_OK;
}

static int firewall_on_elements(const struct nlmsghdr *n, void *arg)
{
	const struct nlattr *all = lb_nft_top(n, NFTA_SET_ELEM_LIST_ELEMENTS), *e;
	struct walk *w = arg;

	if (!all)
		return MNL_CB_OK;
	mnl_attr_for_each_nested(e, all)
	{
		firewall_reach(w, w->at->path, lb_nft_jump(e, NFTA_SET_ELEM_DATA), false);
	}
	return MNL_CB_OK;
}

/*
 * Only LB_FIREWALL_PORTS needs chains of the type `nat`, and with them most rules and the marks of
 * Kubernetes. They see only a SYN, and on lo bpf/nat/tcp_local.h finds out what has become of that.
 */
static int firewall_on_chain(const struct nlmsghdr *n, void *arg)
{
	uint32_t hook = lb_nft_number(lb_nft_top(n, NFTA_CHAIN_HOOK), NFTA_HOOK_HOOKNUM);
	uint8_t family = ((const struct nfgenmsg *)mnl_nlmsg_get_payload(n))->nfgen_family;
	bool nat = !strcmp(lb_nft_text(lb_nft_top(n, NFTA_CHAIN_TYPE)), "nat");
	struct lb_firewall_path path = {.family = family, .questions = LB_FIREWALL_PORTS};
	struct walk *w = arg;

	w->facts->nat |= nat;
	if (hook == UINT32_MAX || hook == NF_INET_FORWARD)
		return MNL_CB_OK;
	path.out = family == NFPROTO_NETDEV
			   ? hook == NF_NETDEV_EGRESS
			   : hook == NF_INET_LOCAL_OUT || hook == NF_INET_POST_ROUTING;
	if ((family == NFPROTO_IPV4 || family == NFPROTO_IPV6 || family == NFPROTO_INET) &&
	    hook < NF_INET_NUMHOOKS && w->input == (hook == NF_INET_LOCAL_IN)) {
		w->facts->loopback.needs_conntrack |= nat;
		if (!nat)
			path.questions |=
				LB_FIREWALL_LOOPBACK | (path.out ? LB_FIREWALL_SOURCES : 0);
	}
	path.nat = nat;
	path.questions |= nat ? 0 : LB_FIREWALL_CLAMPS;
	path.questions |= nat && !path.out ? 0 : LB_FIREWALL_STEADY;
	path.questions &= w->questions;
	if (path.questions)
		lb_firewall_trace_add(w->trace, n);
	w->table = lb_nft_text(lb_nft_top(n, NFTA_CHAIN_TABLE));
	firewall_reach(w, path, lb_nft_text(lb_nft_top(n, NFTA_CHAIN_NAME)), false);
	return MNL_CB_OK;
}

/* Reads the current place. Returns 0 or -errno. */
static int firewall_read_place(struct walk *w)
{
	const struct lb_firewall_path path = w->at->path;
	struct lb_nftables_set set = {.flags = NFT_SET_MAP};
	int err = 0;

	w->table = w->at->table;
	if (!w->at->map)
		return lb_nftables_dump_in(NFT_MSG_GETRULE, path.family, w->table, w->at->name,
					   firewall_on_rule, w);
	if (path.out && path.questions & LB_FIREWALL_STEADY)
		err = lb_nftables_set(path.family, w->table, w->at->name, &set);
	w->facts->steady.varies |= !!(set.flags & (NFT_SET_TIMEOUT | NFT_SET_EVAL));
	if (err || !(set.flags & NFT_SET_MAP))
		return err;
	return lb_nftables_dump_in(NFT_MSG_GETSETELEM, path.family, w->table, w->at->name,
				   firewall_on_elements, w);
}

/*
 * Returns 0 or -errno. -E2BIG: there are too many chains. -EINTR and -ENOENT: the rules have
 * changed meanwhile.
 */
static int firewall_walk(struct lb_firewall_facts *facts, struct lb_firewall_trace *trace,
			 unsigned int questions, bool input)
{
	struct walk w = {
		facts,        trace,
		questions,    input,
		.end = &w.at, .room = questions & WIDE_QUESTIONS ? WIDE_PLACES_MAX : PLACES_MAX};
	int err = questions ? lb_nftables_dump(NFT_MSG_GETCHAIN, firewall_on_chain, &w) : 0;

	facts->nat |= err != 0;
	for (; w.at && !err && !w.err; w.at = w.at->next)
		err = firewall_read_place(&w);
	tdestroy(w.places, free);
	return err ?: w.err;
}

/* --- generations ------------------------------------------------------------------------------ */

bool lb_firewall_is_outdated(struct lb_firewall *f, unsigned int questions)
{
	const uint32_t before = f->generation;
	int err = lb_nftables_generation(&f->generation);

	if (!err && f->known && f->generation == before && f->questions == questions)
		return false;
	f->known = false;
	f->questions = questions;
	f->err = err;
	return true;
}

/*
 * Each chain is a dump of its own, so the kernel reports no change between two of them. A rule that
 * has moved meanwhile may be in neither. Returns 0 or -errno; -EINTR: <generation> is over.
 */
static int firewall_confirm(uint32_t generation)
{
	uint32_t now = generation;

	return lb_nftables_generation(&now) ?: now == generation ? 0 : -EINTR;
}

void lb_firewall_read(struct lb_firewall *f)
{
	struct lb_firewall_facts found = {.nat = f->err != 0};
	struct lb_loopback_rules *lo = &found.loopback;

	lb_firewall_trace_begin(f->trace);
	f->err = f->err ?: firewall_walk(&found, f->trace, f->questions, false);
	/* The chains of INPUT may be long, and most hosts need not have them read. */
	if (!f->err && (lb_port_set_count(&lo->zoned) || lb_port_set_count(&lo->marked)))
		f->err = firewall_walk(&found, NULL, LB_FIREWALL_LOOPBACK, true);
	if (!f->err && f->questions)
		f->err = firewall_confirm(f->generation);
	f->known = !f->err || f->err == -E2BIG;
	if (f->err) {
		found.sources = LB_FIREWALL_BOTH;
		lb_port_set_add(&found.ports.special, 0, UINT16_MAX);
		lb_port_set_add(&lo->zoned, 0, UINT16_MAX);
		lo->needs_conntrack = true;
		found.steady.varies = found.steady.helpers = found.steady.counts = true;
		for (int ipv6 = 0; ipv6 < 2; ipv6++)
			lb_clamps_add(&found.clamps, ipv6, &(struct lb_clamp){});
	}
	/* The rules have changed meanwhile, so another call follows. */
	if (f->err == -EINTR || f->err == -ENOENT) {
		*lo = f->facts.loopback;
		found.clamps = f->facts.clamps;
		found.steady = f->facts.steady;
	}
	f->facts = found;
}

bool lb_firewall_follow(struct lb_firewall *f, unsigned int questions)
{
	if (!lb_firewall_is_outdated(f, questions))
		return false;
	lb_firewall_read(f);
	return true;
}

bool lb_firewall_may_masquerade(const struct lb_firewall *f)
{
	/* Open vSwitch and TC's action `ct` translate without a hook of netfilter. */
	return f->facts.nat || lb_iptables_may_have_nat() ||
	       !access("/sys/module/openvswitch", F_OK) || !access("/sys/module/act_ct", F_OK);
}

uint32_t lb_firewall_source_filters(const struct lb_firewall *f)
{
	return f->facts.sources | (lb_iptables_filters_output(false) ? LB_FIREWALL_IPV4 : 0) |
	       (lb_iptables_filters_output(true) ? LB_FIREWALL_IPV6 : 0);
}

struct lb_firewall_steadiness lb_firewall_steadiness(const struct lb_firewall *f)
{
	struct lb_firewall_steadiness s = f->facts.steady;

	if (lb_iptables_accepts_all())
		return s;
	s.varies = s.counts = true;
	s.helpers |= lb_iptables_may_set_helpers();
	return s;
}

void lb_firewall_clamps(const struct lb_firewall *f, struct lb_clamps *ret)
{
	*ret = f->facts.clamps;
	lb_iptables_add_clamps(ret);
}
