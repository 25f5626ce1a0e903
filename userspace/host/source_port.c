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
#include "host/nftables_batch.h"

/* The lower half of the mark. It has none of the bits that kube-proxy and Cilium route by. */
#define TAG      0x004cu
#define PRIORITY (-450) /* before NF_IP_PRI_CONNTRACK_DEFRAG */
#define CHAIN    "answers"

static void source_put_matches(struct lb_nft_batch *b)
{
	lb_nft_match_meta(b, NFT_META_L4PROTO, IPPROTO_UDP);
	lb_nft_load_meta(b, NFT_META_MARK, NFT_REG_1);
	lb_nft_mask(b, &(uint32_t){0xffff}, 4);
	lb_nft_compare(b, NFT_CMP_EQ, &(uint32_t){TAG}, 4);
	lb_nft_load_meta(b, NFT_META_SKUID, NFT_REG_1);
	lb_nft_compare(b, NFT_CMP_EQ, &(uint32_t){geteuid()}, 4);
}

/* The mark has the port in network byte order. */
static void source_put_rewrite(struct lb_nft_batch *b)
{
	lb_nft_load_meta(b, NFT_META_MARK, NFT_REG_1);
	lb_nft_put_expression(b, "bitwise");
	lb_nft_put_value(b, NFTA_BITWISE_DATA, &(uint32_t){16}, 4);
	lb_nft_put_number(b, NFTA_BITWISE_OP, NFT_BITWISE_RSHIFT);
	lb_nft_put_number(b, NFTA_BITWISE_SREG, NFT_REG_1);
	lb_nft_put_number(b, NFTA_BITWISE_DREG, NFT_REG_1);
	lb_nft_put_number(b, NFTA_BITWISE_LEN, 4);

	lb_nft_put_expression(b, "payload");
	lb_nft_put_number(b, NFTA_PAYLOAD_SREG, NFT_REG_1);
	lb_nft_put_number(b, NFTA_PAYLOAD_BASE, NFT_PAYLOAD_TRANSPORT_HEADER);
	lb_nft_put_number(b, NFTA_PAYLOAD_OFFSET, offsetof(struct udphdr, uh_sport));
	lb_nft_put_number(b, NFTA_PAYLOAD_LEN, 2);
	lb_nft_put_number(b, NFTA_PAYLOAD_CSUM_TYPE, NFT_PAYLOAD_CSUM_INET);
	lb_nft_put_number(b, NFTA_PAYLOAD_CSUM_OFFSET, offsetof(struct udphdr, uh_sum));
}

static void source_clear_mark(struct lb_nft_batch *b)
{
	lb_nft_put_expression(b, "immediate");
	lb_nft_put_value(b, NFTA_IMMEDIATE_DATA, &(uint32_t){0}, 4);
	lb_nft_put_number(b, NFTA_IMMEDIATE_DREG, NFT_REG_1);
	lb_nft_put_expression(b, "meta");
	lb_nft_put_number(b, NFTA_META_KEY, NFT_META_MARK);
	lb_nft_put_number(b, NFTA_META_SREG, NFT_REG_1);
}

int lb_source_port_open(struct mnl_socket **ret)
{
	LB_AUTO(lb_netlink_close) struct mnl_socket *s = lb_nft_open();
	LB_NETLINK_REQUEST bytes[2048] = {0};
	char table[32];
	struct lb_nft_batch b = {table, bytes};
	int err;

	if (!s || mnl_socket_bind(s, 0, MNL_SOCKET_AUTOPID))
		return -errno;
	/* During a takeover each daemon has a table. */
	(void)snprintf(table, sizeof(table), "layer4-lb-via-%u", mnl_socket_get_portid(s));
	lb_nft_put_message(&b, NFT_MSG_NEWTABLE);
	lb_nft_put_number(&b, NFTA_TABLE_FLAGS, NFT_TABLE_F_OWNER);
	lb_nft_put_chain(&b, CHAIN, "route", NF_INET_LOCAL_OUT, PRIORITY);
	lb_nft_put_rule(&b, CHAIN);
	source_put_matches(&b);
	source_put_rewrite(&b);
	source_clear_mark(&b);
	err = lb_nft_send(s, &b, true);
	if (!err)
		*ret = LB_TAKE_PTR(s);
	return err;
}

int lb_source_port_set(int fd, uint16_t port)
{
	const uint32_t mark = (uint32_t)htons(port) << 16 | TAG;

	return setsockopt(fd, SOL_SOCKET, SO_MARK, &mark, sizeof(mark)) ? -errno : 0;
}
