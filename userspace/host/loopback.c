/* SPDX-License-Identifier: MIT */
/*
 * See loopback.h. Chains of the type `nat` are left out, and with them the marks of Kubernetes.
 * They see only a SYN, and bpf/nat/tcp_local.h finds out what has become of that.
 */
#include "host/loopback.h"

#include <errno.h>
#include <net/if.h>
#include <netinet/in.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter/xt_connmark.h>
#include <linux/netfilter/xt_mark.h>
#include <linux/netfilter/xt_tcpudp.h>

#include "base/cleanup.h"
#include "host/nftables.h"
#include "host/nftables_message.h"
#include "host/nftables_walk.h"
#include "host/port_rules.h"

#define READ_MS 1000u

/* The state between two expressions of a rule. */
struct reading {
	bool applies;
	uint16_t port; /* the rule is for this one only; 0: for any */
	bool loaded_port;
	bool loaded_mark;   /* the packet's, or some of its bits */
	const void *loaded; /* what the last expression loads for TCP on lo; NULL: unknown */
	size_t loaded_bytes;
};

struct walk {
	struct lb_nft_walk at;
	struct lb_loopback_rules *found;
	struct reading rule;
};

static void loopback_add(struct lb_port_set *set, uint16_t port)
{
	lb_port_set_add(set, port, port ? port : UINT16_MAX);
}

/* --- conditions ------------------------------------------------------------------------------- */

static void loopback_load(struct reading *r, bool out, const char *name, const struct nlattr *data)
{
	static const char interface[IFNAMSIZ] = "lo";
	static const uint8_t protocol = IPPROTO_TCP;
	static const uint32_t ifindex = 1;
	uint32_t key = strcmp(name, "meta") ? UINT32_MAX : lb_nft_number(data, NFTA_META_KEY);
	bool masked = r->loaded_mark && !strcmp(name, "bitwise") &&
		      !lb_nft_number(lb_netlink_inside(data, NFTA_BITWISE_XOR), NFTA_DATA_VALUE);

	*r = (struct reading){.applies = r->applies,
			      .port = r->port,
			      .loaded_mark = masked || key == NFT_META_MARK};
	if (!strcmp(name, "payload")) {
		uint32_t base = lb_nft_number(data, NFTA_PAYLOAD_BASE);
		uint32_t offset = lb_nft_number(data, NFTA_PAYLOAD_OFFSET);
		uint32_t len = lb_nft_number(data, NFTA_PAYLOAD_LEN);

		r->loaded_port = base == NFT_PAYLOAD_TRANSPORT_HEADER && len == 2 &&
				 (offset == 0 || offset == 2);
		/* The protocol of IPv4, and the next header of IPv6. */
		if (base == NFT_PAYLOAD_NETWORK_HEADER && len == 1 && (offset == 9 || offset == 6))
			key = NFT_META_L4PROTO;
	}
	if (key == NFT_META_L4PROTO) {
		r->loaded = &protocol;
		r->loaded_bytes = sizeof(protocol);
	} else if (key == (out ? NFT_META_OIF : NFT_META_IIF)) {
		r->loaded = &ifindex;
		r->loaded_bytes = sizeof(ifindex);
	} else if (key == (out ? NFT_META_OIFNAME : NFT_META_IIFNAME)) {
		r->loaded = interface;
		r->loaded_bytes = sizeof(interface);
	}
}

static void loopback_compare(struct reading *r, const struct nlattr *data)
{
	const struct nlattr *with = lb_netlink_inside(data, NFTA_CMP_DATA);
	const struct nlattr *value = lb_netlink_inside(with, NFTA_DATA_VALUE);
	uint32_t op = lb_nft_number(data, NFTA_CMP_OP);

	if (!value || (op != NFT_CMP_EQ && op != NFT_CMP_NEQ))
		return;
	if (r->loaded_port && op == NFT_CMP_EQ && mnl_attr_get_payload_len(value) == 2)
		r->port = (uint16_t)lb_nft_number(with, NFTA_DATA_VALUE);
	if (r->loaded && mnl_attr_get_payload_len(value) <= r->loaded_bytes)
		r->applies = (op == NFT_CMP_EQ) == !memcmp(r->loaded, mnl_attr_get_payload(value),
							   mnl_attr_get_payload_len(value));
}

/* A match of iptables. */
static void loopback_match(struct walk *w, struct reading *r, const struct nlattr *data)
{
	const char *name = lb_nft_text(lb_netlink_inside(data, NFTA_MATCH_NAME));
	struct xt_tcp tcp;

	w->found->reads_marks |= !w->at.out && !strcmp(name, "mark");
	w->found->needs_conntrack |=
		lb_nft_is_among(name, " connbytes connlabel connlimit connmark conntrack state ");
	if (strcmp(name, "tcp") != 0 ||
	    !lb_nft_copy(lb_netlink_inside(data, NFTA_MATCH_INFO), &tcp, sizeof(tcp)))
		return;
	if (tcp.spts[0] == tcp.spts[1] && !(tcp.invflags & XT_TCP_INV_SRCPT))
		r->port = tcp.spts[0];
	if (tcp.dpts[0] == tcp.dpts[1] && !(tcp.invflags & XT_TCP_INV_DSTPT))
		r->port = tcp.dpts[0];
}

/* --- actions ---------------------------------------------------------------------------------- */

/* Whether the target CONNMARK has --save-mark. */
static bool loopback_only_saves(const struct nlattr *info, uint32_t revision)
{
	struct xt_connmark_tginfo1 first;
	struct xt_connmark_tginfo2 second;

	if (revision == 1)
		return lb_nft_copy(info, &first, sizeof(first)) && first.mode == XT_CONNMARK_SAVE;
	return revision == 2 && lb_nft_copy(info, &second, sizeof(second)) &&
	       second.mode == XT_CONNMARK_SAVE;
}

/* A target of iptables. */
static void loopback_target(struct walk *w, uint16_t port, const struct nlattr *data)
{
	const char *name = lb_nft_text(lb_netlink_inside(data, NFTA_TARGET_NAME));
	const struct nlattr *info = lb_netlink_inside(data, NFTA_TARGET_INFO);
	struct xt_mark_tginfo2 mark;
	bool marks = false;

	if (lb_nft_is_among(name, " CT NOTRACK "))
		loopback_add(&w->found->zoned, port);
	/* Without a value, MARK only clears bits. */
	if (!strcmp(name, "MARK"))
		marks = !lb_nft_copy(info, &mark, sizeof(mark)) || mark.mark;
	if (!strcmp(name, "CONNMARK")) {
		w->found->reads_marks |= !w->at.out;
		marks = !loopback_only_saves(info, lb_nft_number(data, NFTA_TARGET_REV));
	}
	if (marks && w->at.out)
		loopback_add(&w->found->marked, port);
}

static bool loopback_on_expression(struct lb_nft_walk *at, const char *name,
				   const struct nlattr *data)
{
	struct walk *w = lb_container_of(at, struct walk, at);
	struct reading *r = &w->rule;
	bool ct = !strcmp(name, "ct");

	if (!strcmp(name, "cmp")) {
		loopback_compare(r, data);
	} else if (!strcmp(name, "match")) {
		loopback_match(w, r, data);
	} else if (!strcmp(name, "target")) {
		loopback_target(w, r->port, data);
	} else if (!strcmp(name, "notrack") ||
		   (ct && lb_nft_number(data, NFTA_CT_KEY) == NFT_CT_ZONE &&
		    lb_netlink_inside(data, NFTA_CT_SREG))) {
		loopback_add(&w->found->zoned, r->port);
	} else if (!strcmp(name, "meta") && lb_nft_number(data, NFTA_META_KEY) == NFT_META_MARK) {
		if (!lb_netlink_inside(data, NFTA_META_SREG))
			w->found->reads_marks |= !w->at.out;
		else if (w->at.out && !r->loaded_mark)
			loopback_add(&w->found->marked, r->port);
	} else {
		w->found->needs_conntrack |= ct || !strcmp(name, "connlimit");
	}
	loopback_load(r, w->at.out, name, data);
	return r->applies;
}

/* --- chains ----------------------------------------------------------------------------------- */

static void loopback_on_rule(struct lb_nft_walk *at)
{
	lb_container_of(at, struct walk, at)->rule = (struct reading){.applies = true};
}

/* Reads all that can be reached from the chains at <hooks>. 0 or -errno. */
static int loopback_walk(struct lb_loopback_rules *found, unsigned int hooks)
{
	struct walk w = {{hooks, loopback_on_rule, loopback_on_expression}, found};
	int err = lb_nft_walk(&w.at);

	found->needs_conntrack |= w.at.has_nat;
	return err;
}

static bool loopback_has_ports(const struct lb_loopback_rules *r)
{
	return lb_port_set_count(&r->zoned) || lb_port_set_count(&r->marked);
}

/* The chains of INPUT may be long, and most hosts need not have them read. */
static int loopback_read(struct lb_loopback_rules *ret)
{
	int err = loopback_walk(ret, 1u << NF_INET_PRE_ROUTING | 1u << NF_INET_LOCAL_OUT |
					     1u << NF_INET_POST_ROUTING);

	return err || !loopback_has_ports(ret) ? err : loopback_walk(ret, 1u << NF_INET_LOCAL_IN);
}

static void loopback_follow_nftables(struct lb_loopback *l)
{
	struct lb_loopback_rules found = {};
	uint32_t generation = 0;
	int err = lb_nftables_generation(&generation);

	if (!err && l->known && generation == l->generation)
		return;
	err = err ? err : loopback_read(&found);
	l->generation = generation;
	l->known = !err || err == -E2BIG;
	/* The rules have changed meanwhile, so another call follows. */
	if (err == -EINTR || err == -ENOENT)
		return;
	if (err) {
		loopback_add(&found.zoned, 0);
		found.needs_conntrack = true;
	}
	l->nftables = found;
}

/* --- the interface ---------------------------------------------------------------------------- */

bool lb_loopback_follow(struct lb_loopback *l, bool changed, uint64_t now_ms)
{
	const struct lb_loopback_rules *r = &l->nftables;
	struct lb_port_set ports = {};

	if (!changed && l->read_ms && now_ms - l->read_ms < READ_MS)
		return false;
	l->read_ms = now_ms;
	loopback_follow_nftables(l);
	if (r->needs_conntrack)
		lb_port_set_join(&ports, &r->zoned);
	if (r->reads_marks)
		lb_port_set_join(&ports, &r->marked);
	if (lb_port_rules_legacy_may_need_output())
		loopback_add(&ports, 0);
	if (!memcmp(&ports, &l->ports, sizeof(ports)))
		return false;
	pthread_mutex_lock(&l->lock);
	l->ports = ports;
	pthread_mutex_unlock(&l->lock);
	return true;
}

bool lb_loopback_needs_output(struct lb_loopback *l, uint16_t port)
{
	bool needs;

	pthread_mutex_lock(&l->lock);
	needs = port ? lb_port_set_has(&l->ports, port) : lb_port_set_count(&l->ports) != 0;
	pthread_mutex_unlock(&l->lock);
	return needs;
}
