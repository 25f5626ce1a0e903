/* SPDX-License-Identifier: MIT */
/* See nftables_batch.h. */
#include "host/nftables_batch.h"

#include <arpa/inet.h>
#include <errno.h>

#include <linux/netfilter.h>

void lb_nft_nest(struct lb_nft_batch *b, uint16_t type)
{
	b->nests[b->depth++] = mnl_attr_nest_start(b->n, type);
}

void lb_nft_unnest(struct lb_nft_batch *b, size_t depth)
{
	while (b->depth > depth)
		mnl_attr_nest_end(b->n, b->nests[--b->depth]);
}

static void batch_put_header(struct lb_nft_batch *b, uint16_t type, uint16_t flags)
{
	struct nfgenmsg *m;

	lb_nft_unnest(b, 0);
	b->n = lb_netlink_request(b->n ? mnl_nlmsg_get_payload_tail(b->n) : b->bytes, type, flags);
	m = mnl_nlmsg_put_extra_header(b->n, sizeof(*m));
	m->nfgen_family = NFPROTO_INET;
	m->res_id = htons(NFNL_SUBSYS_NFTABLES);
}

/* All kinds of objects name their table in the same attribute. */
void lb_nft_put_message(struct lb_nft_batch *b, uint16_t type)
{
	if (!b->n)
		batch_put_header(b, NFNL_MSG_BATCH_BEGIN, 0);
	batch_put_header(b, NFNL_SUBSYS_NFTABLES << 8 | type,
			 type == NFT_MSG_DELTABLE ? 0 : NLM_F_CREATE | NLM_F_APPEND);
	mnl_attr_put_strz(b->n, NFTA_TABLE_NAME, b->table);
}

void lb_nft_put_number(struct lb_nft_batch *b, uint16_t type, uint32_t value)
{
	mnl_attr_put_u32(b->n, type, htonl(value));
}

void lb_nft_put_value(struct lb_nft_batch *b, uint16_t type, const void *value, size_t len)
{
	struct nlattr *nest = mnl_attr_nest_start(b->n, type);

	mnl_attr_put(b->n, NFTA_DATA_VALUE, len, value);
	mnl_attr_nest_end(b->n, nest);
}

void lb_nft_put_chain(struct lb_nft_batch *b, const char *name, const char *type, uint32_t hook,
		      int32_t priority)
{
	lb_nft_put_message(b, NFT_MSG_NEWCHAIN);
	mnl_attr_put_strz(b->n, NFTA_CHAIN_NAME, name);
	mnl_attr_put_strz(b->n, NFTA_CHAIN_TYPE, type);
	lb_nft_nest(b, NFTA_CHAIN_HOOK);
	lb_nft_put_number(b, NFTA_HOOK_HOOKNUM, hook);
	lb_nft_put_number(b, NFTA_HOOK_PRIORITY, (uint32_t)priority);
}

void lb_nft_put_rule(struct lb_nft_batch *b, const char *chain)
{
	lb_nft_put_message(b, NFT_MSG_NEWRULE);
	mnl_attr_put_strz(b->n, NFTA_RULE_CHAIN, chain);
	lb_nft_nest(b, NFTA_RULE_EXPRESSIONS);
}

void lb_nft_put_expression(struct lb_nft_batch *b, const char *name)
{
	lb_nft_unnest(b, 1);
	lb_nft_nest(b, NFTA_LIST_ELEM);
	mnl_attr_put_strz(b->n, NFTA_EXPR_NAME, name);
	lb_nft_nest(b, NFTA_EXPR_DATA);
}

void lb_nft_load_meta(struct lb_nft_batch *b, uint32_t key, uint32_t reg)
{
	lb_nft_put_expression(b, "meta");
	lb_nft_put_number(b, NFTA_META_KEY, key);
	lb_nft_put_number(b, NFTA_META_DREG, reg);
}

void lb_nft_compare(struct lb_nft_batch *b, uint32_t op, const void *value, size_t len)
{
	lb_nft_put_expression(b, "cmp");
	lb_nft_put_number(b, NFTA_CMP_SREG, NFT_REG_1);
	lb_nft_put_number(b, NFTA_CMP_OP, op);
	lb_nft_put_value(b, NFTA_CMP_DATA, value, len);
}

void lb_nft_mask(struct lb_nft_batch *b, const void *mask, size_t len)
{
	lb_nft_put_expression(b, "bitwise");
	lb_nft_put_number(b, NFTA_BITWISE_SREG, NFT_REG_1);
	lb_nft_put_number(b, NFTA_BITWISE_DREG, NFT_REG_1);
	lb_nft_put_number(b, NFTA_BITWISE_LEN, len);
	lb_nft_put_value(b, NFTA_BITWISE_MASK, mask, len);
	lb_nft_put_value(b, NFTA_BITWISE_XOR, &(uint32_t){0}, len);
}

void lb_nft_match_meta(struct lb_nft_batch *b, uint32_t key, uint8_t value)
{
	lb_nft_load_meta(b, key, NFT_REG_1);
	lb_nft_compare(b, NFT_CMP_EQ, &value, 1);
}

struct mnl_socket *lb_nft_open(void)
{
	return mnl_socket_open2(NETLINK_NETFILTER, SOCK_CLOEXEC | SOCK_NONBLOCK);
}

/* The kernel works the batch off within sendto(2), and answers only with errors. */
int lb_nft_send(struct mnl_socket *s, struct lb_nft_batch *b, bool commit)
{
	struct {
		struct nlmsghdr header;
		struct nlmsgerr result;
	} answer;
	int len;

	lb_nft_unnest(b, 0);
	if (commit)
		batch_put_header(b, NFNL_MSG_BATCH_END, 0);
	len = (int)((char *)mnl_nlmsg_get_payload_tail(b->n) - b->bytes);
	(void)setsockopt(mnl_socket_get_fd(s), SOL_SOCKET, SO_SNDBUFFORCE, &len, sizeof(len));
	if (mnl_socket_sendto(s, b->bytes, len) < 0)
		return -errno;
	if (recv(mnl_socket_get_fd(s), &answer, sizeof(answer), 0) < 0)
		return errno == EAGAIN ? 0 : -errno;
	return answer.result.error;
}
