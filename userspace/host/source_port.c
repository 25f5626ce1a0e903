/* SPDX-License-Identifier: MIT */
/*
 * See source_port.h. A chain of the type `route` looks the route up again without the mark:
 *
 *   chain answers {
 *           type route hook output priority -450
 *           meta l4proto udp meta skuid <ours> meta mark & 0xffff == TAG
 *                   udp sport set meta mark >> 16 meta mark set 0
 *   }
 */
#include "host/source_port.h"

#include <arpa/inet.h>
#include <errno.h>
#include <netinet/udp.h>
#include <stddef.h>
#include <stdio.h>
#include <unistd.h>

#include <linux/netfilter.h>

#include "base/cleanup.h"
#include "host/nftables_message.h"

/* The lower half of the mark. It has none of the bits that kube-proxy and Cilium route by. */
#define TAG      0x004cu
#define PRIORITY (-450) /* before NF_IP_PRI_CONNTRACK_DEFRAG */
#define CHAIN    "answers"

struct batch {
	_Alignas(struct nlmsghdr) char bytes[2048];
	char table[32];
	struct nlmsghdr *n;         /* the last message */
	struct nlattr *item, *data; /* the nests of its last expression */
};

static void source_header(struct batch *b, uint16_t type, uint16_t flags)
{
	struct nfgenmsg *m;

	b->n = lb_netlink_request(b->n ? mnl_nlmsg_get_payload_tail(b->n) : b->bytes, type, flags);
	m = mnl_nlmsg_put_extra_header(b->n, sizeof(*m));
	m->nfgen_family = NFPROTO_INET;
	m->res_id = htons(NFNL_SUBSYS_NFTABLES);
}

static void source_message(struct batch *b, uint16_t type)
{
	source_header(b, NFNL_SUBSYS_NFTABLES << 8 | type, NLM_F_CREATE | NLM_F_APPEND);
	mnl_attr_put_strz(b->n, NFTA_TABLE_NAME, b->table);
}

/* Begins an expression of the rule. */
static void source_expression(struct batch *b, const char *name)
{
	b->item = mnl_attr_nest_start(b->n, NFTA_LIST_ELEM);
	mnl_attr_put_strz(b->n, NFTA_EXPR_NAME, name);
	b->data = mnl_attr_nest_start(b->n, NFTA_EXPR_DATA);
}

/* Adds an attribute to the last expression, and extends the nests around it. */
static void source_number(struct batch *b, uint16_t type, uint32_t value)
{
	mnl_attr_put_u32(b->n, type, htonl(value));
	mnl_attr_nest_end(b->n, b->data);
	mnl_attr_nest_end(b->n, b->item);
}

/* The same for the contents of a register. A number must follow, which extends the nests. */
static void source_value(struct batch *b, uint16_t type, const void *value, size_t len)
{
	struct nlattr *nest = mnl_attr_nest_start(b->n, type);

	mnl_attr_put(b->n, NFTA_DATA_VALUE, len, value);
	mnl_attr_nest_end(b->n, nest);
}

/* Loads <key> with NFTA_META_DREG, or sets it with NFTA_META_SREG. */
static void source_meta(struct batch *b, uint32_t key, uint16_t direction)
{
	source_expression(b, "meta");
	source_number(b, NFTA_META_KEY, key);
	source_number(b, direction, NFT_REG_1);
}

static void source_require(struct batch *b, const void *value, size_t len)
{
	source_expression(b, "cmp");
	source_value(b, NFTA_CMP_DATA, value, len);
	source_number(b, NFTA_CMP_SREG, NFT_REG_1);
	source_number(b, NFTA_CMP_OP, NFT_CMP_EQ);
}

/* Loads the upper half of the mark, or else the lower one. */
static void source_load_half(struct batch *b, bool upper)
{
	source_meta(b, NFT_META_MARK, NFTA_META_DREG);
	source_expression(b, "bitwise");
	if (upper) {
		source_value(b, NFTA_BITWISE_DATA, &(uint32_t){16}, 4);
		source_number(b, NFTA_BITWISE_OP, NFT_BITWISE_RSHIFT);
	} else {
		source_value(b, NFTA_BITWISE_MASK, &(uint32_t){0xffff}, 4);
		source_value(b, NFTA_BITWISE_XOR, &(uint32_t){0}, 4);
	}
	source_number(b, NFTA_BITWISE_SREG, NFT_REG_1);
	source_number(b, NFTA_BITWISE_DREG, NFT_REG_1);
	source_number(b, NFTA_BITWISE_LEN, 4);
}

/* The mark has the port in network byte order. */
static void source_put_rule(struct batch *b)
{
	struct nlattr *list;

	source_message(b, NFT_MSG_NEWRULE);
	mnl_attr_put_strz(b->n, NFTA_RULE_CHAIN, CHAIN);
	list = mnl_attr_nest_start(b->n, NFTA_RULE_EXPRESSIONS);
	source_meta(b, NFT_META_L4PROTO, NFTA_META_DREG);
	source_require(b, &(uint8_t){IPPROTO_UDP}, 1);
	source_load_half(b, false);
	source_require(b, &(uint32_t){TAG}, 4);
	source_meta(b, NFT_META_SKUID, NFTA_META_DREG);
	source_require(b, &(uint32_t){geteuid()}, 4);

	source_load_half(b, true);
	source_expression(b, "payload");
	source_number(b, NFTA_PAYLOAD_SREG, NFT_REG_1);
	source_number(b, NFTA_PAYLOAD_BASE, NFT_PAYLOAD_TRANSPORT_HEADER);
	source_number(b, NFTA_PAYLOAD_OFFSET, offsetof(struct udphdr, uh_sport));
	source_number(b, NFTA_PAYLOAD_LEN, 2);
	source_number(b, NFTA_PAYLOAD_CSUM_TYPE, NFT_PAYLOAD_CSUM_INET);
	source_number(b, NFTA_PAYLOAD_CSUM_OFFSET, offsetof(struct udphdr, uh_sum));

	source_expression(b, "immediate");
	source_value(b, NFTA_IMMEDIATE_DATA, &(uint32_t){0}, 4);
	source_number(b, NFTA_IMMEDIATE_DREG, NFT_REG_1);
	source_meta(b, NFT_META_MARK, NFTA_META_SREG);
	mnl_attr_nest_end(b->n, list);
}

static void source_put_table(struct batch *b)
{
	struct nlattr *hook;

	source_message(b, NFT_MSG_NEWTABLE);
	mnl_attr_put_u32(b->n, NFTA_TABLE_FLAGS, htonl(NFT_TABLE_F_OWNER));
	source_message(b, NFT_MSG_NEWCHAIN);
	mnl_attr_put_strz(b->n, NFTA_CHAIN_NAME, CHAIN);
	mnl_attr_put_strz(b->n, NFTA_CHAIN_TYPE, "route");
	hook = mnl_attr_nest_start(b->n, NFTA_CHAIN_HOOK);
	mnl_attr_put_u32(b->n, NFTA_HOOK_HOOKNUM, htonl(NF_INET_LOCAL_OUT));
	mnl_attr_put_u32(b->n, NFTA_HOOK_PRIORITY, htonl((uint32_t)PRIORITY));
	mnl_attr_nest_end(b->n, hook);
	source_put_rule(b);
}

/* The kernel works the batch off within sendto(2), and answers only with errors. */
int lb_source_port_open(struct mnl_socket **ret)
{
	LB_AUTO(lb_netlink_close)
	struct mnl_socket *s = mnl_socket_open2(NETLINK_NETFILTER, SOCK_CLOEXEC | SOCK_NONBLOCK);
	struct batch b = {};
	struct {
		struct nlmsghdr header;
		struct nlmsgerr result;
	} answer;

	if (!s || mnl_socket_bind(s, 0, MNL_SOCKET_AUTOPID))
		return -errno;
	/* During a takeover each daemon has a table. */
	(void)snprintf(b.table, sizeof(b.table), "layer4-lb-via-%u", mnl_socket_get_portid(s));
	source_header(&b, NFNL_MSG_BATCH_BEGIN, 0);
	source_put_table(&b);
	source_header(&b, NFNL_MSG_BATCH_END, 0);
	if (mnl_socket_sendto(s, b.bytes, (char *)mnl_nlmsg_get_payload_tail(b.n) - b.bytes) < 0)
		return -errno;
	if (recv(mnl_socket_get_fd(s), &answer, sizeof(answer), 0) >= 0)
		return answer.result.error ?: -EPROTO;
	if (errno != EAGAIN)
		return -errno;
	*ret = LB_TAKE_PTR(s);
	return 0;
}

int lb_source_port_set(int fd, uint16_t port)
{
	const uint32_t mark = (uint32_t)htons(port) << 16 | TAG;

	return setsockopt(fd, SOL_SOCKET, SO_MARK, &mark, sizeof(mark)) ? -errno : 0;
}
