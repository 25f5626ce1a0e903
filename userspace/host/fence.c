/* SPDX-License-Identifier: MIT */
/*
 * See fence.h. With IPv4 alone, the table is:
 *
 *   chain ports {
 *           type filter hook prerouting priority dstnat - 10
 *           iif lo accept
 *           ip frag-off & 0x1fff != 0 accept
 *           meta l4proto { icmp, ipv6-icmp } accept
 *           tcp flags & (syn | ack) != syn accept        # connections of a closed port may drain
 *           ip daddr @addresses4 ip daddr . meta l4proto . th dport != @open4 reject
 *           ip daddr @addresses4 socket wildcard 1 reject
 *   }
 *   chain answers {                                      # only with an owner
 *           type filter hook output priority dstnat - 10
 *           ip saddr @addresses4 meta skuid != OWNER oif != lo reject with tcp reset
 *           ip saddr @addresses4 meta skuid != OWNER oif != lo meta l4proto udp drop
 *   }
 *   chain own_clients {                                  # only while a port is listed as closed
 *           type filter hook output priority dstnat - 10
 *           ip frag-off & 0x1fff != 0 accept
 *           tcp flags & (syn | ack) != syn accept
 *           ip daddr @addresses4 ip daddr . meta l4proto . th dport @closed4 reject
 *   }
 *   chain no_dnat {                                      # and the same for the hook output
 *           type nat hook prerouting priority dstnat - 10
 *           ip daddr @addresses4 dnat to ip daddr        # the first one wins: nf_nat_inet_fn()
 *   }
 */
#include "host/fence.h"

#include <errno.h>
#include <netinet/ip.h>
#include <netinet/ip6.h>
#include <netinet/tcp.h>

#include <linux/netfilter.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "host/nftables.h"
#include "host/nftables_batch.h"

#define PRIORITY (-110)
#define LOOPBACK 1
/* The length of an attribute has 16 bits, so long lists of elements need several messages. */
#define MESSAGE_ELEMENTS 512u
#define ELEMENT_BYTES    48u
#define RULES_BYTES      32768u
/* Types by which nft(8) prints keys. Those of a concatenation have six bits each. */
#define TYPE_IPV4         7u
#define TYPE_IPV6         8u
#define TYPE_WITH_PORT(t) ((t) << 12 | 12u << 6 | 13u)

enum set { ADDRESSES, OPEN, CLOSED, SETS };
/* The clients that a rule refuses. */
enum refused { NOT_OPEN, FOR_WILDCARD, LISTED_CLOSED };

static const struct family {
	uint8_t number;             /* AF_* and NFPROTO_* are the same */
	uint32_t offset, len, type; /* of the destination address */
	const char *sets[SETS];
} families[] = {
	{AF_INET, 16, 4, TYPE_IPV4, {"addresses4", "open4", "closed4"}},
	{AF_INET6, 24, 16, TYPE_IPV6, {"addresses6", "open6", "closed6"}},
};

/* A rule's comment in the format of nft(8). That of the first rule has a hash of all contents. */
struct comment {
	uint8_t type, len;
	char text[17];
};

/* --- sets ------------------------------------------------------------------------------------- */

/* Writes address, protocol and port, each padded to four bytes. */
static void fence_key(struct lb_fence_port p, uint8_t key[24])
{
	const bool v4 = p.addr.sa.sa_family == AF_INET;
	const size_t len = v4 ? 4 : 16;

	memset(key, 0, 24);
	memcpy(key, v4 ? (const void *)&p.addr.in4.sin_addr : &p.addr.in6.sin6_addr, len);
	key[len] = (uint8_t)p.protocol;
	memcpy(key + len + 4, &p.addr.in4.sin_port, 2);
}

static size_t fence_count(const struct lb_fence *f, enum set set)
{
	return set == ADDRESSES ? f->addresses_count
	       : set == OPEN    ? f->open_count
				: f->closed_count;
}

static struct lb_fence_port fence_item(const struct lb_fence *f, enum set set, size_t i)
{
	if (set == ADDRESSES)
		return (struct lb_fence_port){f->addresses[i]};
	return set == OPEN ? f->open[i] : f->closed[i];
}

static void fence_put_set(struct lb_nft_batch *b, const struct lb_fence *fence,
			  const struct family *f, enum set set)
{
	const size_t count = fence_count(fence, set);
	const uint32_t len = f->len + (set == ADDRESSES ? 0 : 8);
	const char *name = f->sets[set];

	lb_nft_put_message(b, NFT_MSG_NEWSET);
	mnl_attr_put_strz(b->n, NFTA_SET_NAME, name);
	lb_nft_put_number(b, NFTA_SET_ID, f->number * SETS + set);
	lb_nft_put_number(b, NFTA_SET_KEY_TYPE,
			  set == ADDRESSES ? f->type : TYPE_WITH_PORT(f->type));
	lb_nft_put_number(b, NFTA_SET_KEY_LEN, len);
	for (size_t i = 0, written = 0; i < count; i++) {
		const struct lb_fence_port item = fence_item(fence, set, i);
		uint8_t key[24];

		if (item.addr.sa.sa_family != f->number)
			continue;
		if (written++ % MESSAGE_ELEMENTS == 0) {
			lb_nft_put_message(b, NFT_MSG_NEWSETELEM);
			mnl_attr_put_strz(b->n, NFTA_SET_ELEM_LIST_SET, name);
			lb_nft_nest(b, NFTA_SET_ELEM_LIST_ELEMENTS);
		}
		fence_key(item, key);
		lb_nft_nest(b, NFTA_LIST_ELEM);
		lb_nft_put_value(b, NFTA_SET_ELEM_KEY, key, len);
		lb_nft_unnest(b, 1);
	}
}

/* --- expressions: all but the parts of a concatenation use the first register ----------------- */

static void fence_load(struct lb_nft_batch *b, uint32_t base, uint32_t offset, uint32_t len,
		       uint32_t reg)
{
	lb_nft_put_expression(b, "payload");
	lb_nft_put_number(b, NFTA_PAYLOAD_BASE, base);
	lb_nft_put_number(b, NFTA_PAYLOAD_OFFSET, offset);
	lb_nft_put_number(b, NFTA_PAYLOAD_LEN, len);
	lb_nft_put_number(b, NFTA_PAYLOAD_DREG, reg);
}

static void fence_look_up(struct lb_nft_batch *b, const char *set, uint32_t flags)
{
	lb_nft_put_expression(b, "lookup");
	mnl_attr_put_strz(b->n, NFTA_LOOKUP_SET, set);
	lb_nft_put_number(b, NFTA_LOOKUP_SREG, NFT_REG_1);
	lb_nft_put_number(b, NFTA_LOOKUP_FLAGS, flags);
}

/* Each use loads the address again, because nft(8) cannot print a register that is used twice. */
static void fence_load_address(struct lb_nft_batch *b, const struct family *f)
{
	fence_load(b, NFT_PAYLOAD_NETWORK_HEADER, f->offset, f->len, NFT_REG_1);
}

static void fence_match_address(struct lb_nft_batch *b, const struct family *f)
{
	lb_nft_match_meta(b, NFT_META_NFPROTO, f->number);
	fence_load_address(b, f);
	fence_look_up(b, f->sets[ADDRESSES], 0);
}

static void fence_match_port(struct lb_nft_batch *b, const struct family *f, enum set set,
			     uint32_t flags)
{
	const uint32_t behind = NFT_REG32_00 + f->len / 4;

	fence_load_address(b, f);
	lb_nft_load_meta(b, NFT_META_L4PROTO, behind);
	fence_load(b, NFT_PAYLOAD_TRANSPORT_HEADER, offsetof(struct tcphdr, th_dport), 2,
		   behind + 1);
	fence_look_up(b, f->sets[set], flags);
}

/* The search runs the programs at sk_lookup, so it finds the socket that the packet will get. */
static void fence_match_wildcard(struct lb_nft_batch *b)
{
	lb_nft_put_expression(b, "socket");
	lb_nft_put_number(b, NFTA_SOCKET_KEY, NFT_SOCKET_WILDCARD);
	lb_nft_put_number(b, NFTA_SOCKET_DREG, NFT_REG_1);
	lb_nft_compare(b, NFT_CMP_EQ, &(uint8_t){1}, 1);
}

static void fence_verdict(struct lb_nft_batch *b, uint32_t code)
{
	struct nlattr *data, *verdict;

	lb_nft_put_expression(b, "immediate");
	lb_nft_put_number(b, NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT);
	data = mnl_attr_nest_start(b->n, NFTA_IMMEDIATE_DATA);
	verdict = mnl_attr_nest_start(b->n, NFTA_DATA_VERDICT);
	lb_nft_put_number(b, NFTA_VERDICT_CODE, code);
	mnl_attr_nest_end(b->n, verdict);
	mnl_attr_nest_end(b->n, data);
}

/* Accepts the packet unless the bits <mask> of the register have <value>. */
static void fence_accept_unless(struct lb_nft_batch *b, const void *mask, const void *value,
				size_t len)
{
	lb_nft_mask(b, mask, len);
	lb_nft_compare(b, NFT_CMP_NEQ, value, len);
	fence_verdict(b, NF_ACCEPT);
}

/* --- chains ----------------------------------------------------------------------------------- */

static void fence_put_loopback(struct lb_nft_batch *b, const struct comment *comment)
{
	lb_nft_put_rule(b, "ports");
	lb_nft_load_meta(b, NFT_META_IIF, NFT_REG_1);
	lb_nft_compare(b, NFT_CMP_EQ, &(uint32_t){LOOPBACK}, 4);
	fence_verdict(b, NF_ACCEPT);
	lb_nft_unnest(b, 0);
	mnl_attr_put(b->n, NFTA_RULE_USERDATA, sizeof(*comment), comment);
}

static void fence_put_exceptions(struct lb_nft_batch *b, const char *chain)
{
	lb_nft_put_rule(b, chain);
	lb_nft_match_meta(b, NFT_META_L4PROTO, IPPROTO_TCP);
	fence_load(b, NFT_PAYLOAD_TRANSPORT_HEADER, offsetof(struct tcphdr, th_flags), 1,
		   NFT_REG_1);
	fence_accept_unless(b, &(uint8_t){TH_SYN | TH_ACK}, &(uint8_t){TH_SYN}, 1);

	for (int v6 = 0; v6 < 2; v6++) {
		lb_nft_put_rule(b, chain);
		lb_nft_match_meta(b, NFT_META_L4PROTO, v6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP);
		fence_verdict(b, NF_ACCEPT);
	}
}

/* Only a first fragment has a port, but nft_payload_fast_eval() of Linux 6.12 reads one in all. */
static void fence_put_fragments(struct lb_nft_batch *b, const char *chain)
{
	const uint16_t first = 0;

	lb_nft_put_rule(b, chain);
	lb_nft_match_meta(b, NFT_META_NFPROTO, NFPROTO_IPV4);
	fence_load(b, NFT_PAYLOAD_NETWORK_HEADER, offsetof(struct ip, ip_off), 2, NFT_REG_1);
	fence_accept_unless(b, &(uint16_t){htons(IP_OFFMASK)}, &first, 2);

	lb_nft_put_rule(b, chain);
	lb_nft_match_meta(b, NFT_META_NFPROTO, NFPROTO_IPV6);
	lb_nft_put_expression(b, "exthdr");
	mnl_attr_put_u8(b->n, NFTA_EXTHDR_TYPE, IPPROTO_FRAGMENT);
	lb_nft_put_number(b, NFTA_EXTHDR_OFFSET, offsetof(struct ip6_frag, ip6f_offlg));
	lb_nft_put_number(b, NFTA_EXTHDR_LEN, 2);
	lb_nft_put_number(b, NFTA_EXTHDR_DREG, NFT_REG_1);
	fence_accept_unless(b, &(uint16_t){IP6F_OFF_MASK}, &first, 2);
}

/* TCP gets a reset, because hosts limit the rate of ICMP errors. */
static void fence_reject(struct lb_nft_batch *b, bool tcp)
{
	lb_nft_put_expression(b, "reject");
	lb_nft_put_number(b, NFTA_REJECT_TYPE, tcp ? NFT_REJECT_TCP_RST : NFT_REJECT_ICMPX_UNREACH);
	mnl_attr_put_u8(b->n, NFTA_REJECT_ICMP_CODE, NFT_REJECT_ICMPX_PORT_UNREACH);
}

static void fence_put_refusals(struct lb_nft_batch *b, const char *chain, enum refused which)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(families); i++)
		for (int tcp = 1; tcp >= 0; tcp--) {
			lb_nft_put_rule(b, chain);
			if (tcp)
				lb_nft_match_meta(b, NFT_META_L4PROTO, IPPROTO_TCP);
			fence_match_address(b, &families[i]);
			if (which == FOR_WILDCARD)
				fence_match_wildcard(b);
			else if (which == NOT_OPEN)
				fence_match_port(b, &families[i], OPEN, NFT_LOOKUP_F_INV);
			else
				fence_match_port(b, &families[i], CLOSED, 0);
			fence_reject(b, tcp);
		}
}

static void fence_put_filter(struct lb_nft_batch *b, const char *chain, enum refused which)
{
	fence_put_exceptions(b, chain);
	fence_put_fragments(b, chain);
	fence_put_refusals(b, chain, which);
}

/*
 * The rule for wildcards misses a socket that is bound to the address, and a SYN that meets one
 * in TIME_WAIT (nft_socket_eval()). The owner of a socket shows only in what it sends, and not in a
 * SYN-ACK with a cookie (tcp_make_synack()). The reset goes to the socket, because once that is
 * closed, its retransmissions would have no owner either.
 */
static void fence_put_answers(struct lb_nft_batch *b, const struct family *f, uint32_t owner,
			      bool tcp)
{
	lb_nft_put_rule(b, "answers");
	lb_nft_match_meta(b, NFT_META_L4PROTO, tcp ? IPPROTO_TCP : IPPROTO_UDP);
	lb_nft_match_meta(b, NFT_META_NFPROTO, f->number);
	fence_load(b, NFT_PAYLOAD_NETWORK_HEADER, f->offset - f->len, f->len, NFT_REG_1);
	fence_look_up(b, f->sets[ADDRESSES], 0);
	lb_nft_load_meta(b, NFT_META_OIF, NFT_REG_1);
	lb_nft_compare(b, NFT_CMP_NEQ, &(uint32_t){LOOPBACK}, 4);
	lb_nft_load_meta(b, NFT_META_SKUID, NFT_REG_1);
	lb_nft_compare(b, NFT_CMP_NEQ, &owner, 4);
	if (tcp)
		fence_reject(b, true);
	else
		fence_verdict(b, NF_DROP);
}

static void fence_put_no_dnat(struct lb_nft_batch *b, const char *chain, uint32_t hook)
{
	lb_nft_put_chain(b, chain, "nat", hook, PRIORITY);
	for (size_t i = 0; i < LB_ARRAY_SIZE(families); i++) {
		lb_nft_put_rule(b, chain);
		fence_match_address(b, &families[i]);
		fence_load_address(b, &families[i]);
		lb_nft_put_expression(b, "nat");
		lb_nft_put_number(b, NFTA_NAT_TYPE, NFT_NAT_DNAT);
		lb_nft_put_number(b, NFTA_NAT_FAMILY, families[i].number);
		lb_nft_put_number(b, NFTA_NAT_REG_ADDR_MIN, NFT_REG_1);
	}
}

static void fence_put_table(struct lb_nft_batch *b, const struct lb_fence *fence,
			    const struct comment *comment)
{
	lb_nft_put_message(b, NFT_MSG_NEWTABLE);
	for (size_t i = 0; i < LB_ARRAY_SIZE(families); i++)
		for (int set = 0; set < SETS; set++)
			fence_put_set(b, fence, &families[i], set);
	lb_nft_put_chain(b, "ports", "filter", NF_INET_PRE_ROUTING, PRIORITY);
	fence_put_loopback(b, comment);
	fence_put_filter(b, "ports", NOT_OPEN);
	if (fence->bars_wildcards)
		fence_put_refusals(b, "ports", FOR_WILDCARD);
	if (fence->owner)
		lb_nft_put_chain(b, "answers", "filter", NF_INET_LOCAL_OUT, PRIORITY);
	for (size_t i = 0; fence->owner && i < LB_ARRAY_SIZE(families); i++) {
		fence_put_answers(b, &families[i], *fence->owner, true);
		fence_put_answers(b, &families[i], *fence->owner, false);
	}
	if (fence->closed_count) {
		lb_nft_put_chain(b, "own_clients", "filter", NF_INET_LOCAL_OUT, PRIORITY);
		fence_put_filter(b, "own_clients", LISTED_CLOSED);
	}
	if (fence->bars_dnat) {
		fence_put_no_dnat(b, "no_dnat", NF_INET_PRE_ROUTING);
		fence_put_no_dnat(b, "no_dnat_output", NF_INET_LOCAL_OUT);
	}
}

/* --- the kernel ------------------------------------------------------------------------------- */

static int fence_send(struct lb_nft_batch *b, bool commit)
{
	LB_AUTO(lb_netlink_close) struct mnl_socket *s = lb_nft_open();

	return s ? lb_nft_send(s, b, commit) : -errno;
}

/* The hash does not depend on the order of the lists. */
static struct comment fence_comment(const struct lb_fence *f)
{
	struct comment c = {.len = sizeof(c.text)};
	unsigned long long sum = lb_hash_name(LB_VERSION) + f->bars_dnat + 2u * f->bars_wildcards;
	uint8_t key[24];

	if (f->owner)
		sum += lb_hash_mix(1ull + *f->owner);
	for (int set = 0; set < SETS; set++)
		for (size_t i = 0; i < fence_count(f, set); i++) {
			fence_key(fence_item(f, set, i), key);
			sum += lb_hash_mix(lb_hash(key, sizeof(key)) + set);
		}
	snprintf(c.text, sizeof(c.text), "%016llx", sum);
	return c;
}

static int fence_on_rule(const struct nlmsghdr *n, void *comment)
{
	lb_nft_copy(lb_nft_top(n, NFTA_RULE_USERDATA), comment, sizeof(struct comment));
	return MNL_CB_OK;
}

int lb_fence_set(const struct lb_fence *f)
{
	struct comment is = {0}, wanted = f->addresses_count ? fence_comment(f) : is;
	int err = lb_nftables_dump_in(NFT_MSG_GETRULE, NFPROTO_INET, f->table, "ports",
				      fence_on_rule, &is);
	LB_AUTO_FREE char *bytes = NULL;
	struct lb_nft_batch b = {f->table};

	if (!err && (!memcmp(&is, &wanted, sizeof(is)) || (f->yields && is.len)))
		return 0;
	bytes = calloc(1, RULES_BYTES + (f->addresses_count + f->open_count + f->closed_count) *
						ELEMENT_BYTES);
	if (!bytes)
		return -ENOMEM;
	b.bytes = bytes;
	/* Only a table that exists can be deleted. */
	lb_nft_put_message(&b, NFT_MSG_NEWTABLE);
	lb_nft_put_message(&b, NFT_MSG_DELTABLE);
	if (f->addresses_count)
		fence_put_table(&b, f, &wanted);
	return fence_send(&b, true);
}

struct reader {
	const struct family *family;
	void (*fn)(void *arg, const struct lb_fence_port *p);
	void *arg;
};

/* Reverses fence_key(). */
static int fence_on_elements(const struct nlmsghdr *n, void *reader)
{
	const struct nlattr *all = lb_nft_top(n, NFTA_SET_ELEM_LIST_ELEMENTS), *element;
	const struct reader *to = reader;
	const size_t len = to->family->len;

	if (!all)
		return MNL_CB_OK;
	mnl_attr_for_each_nested(element, all)
	{
		struct lb_fence_port p = {.addr.in6.sin6_family = to->family->number};
		uint8_t key[24];

		if (!lb_nft_copy(lb_netlink_inside(lb_netlink_inside(element, NFTA_SET_ELEM_KEY),
						   NFTA_DATA_VALUE),
				 key, len + 8))
			continue;
		memcpy(len == 4 ? (void *)&p.addr.in4.sin_addr : &p.addr.in6.sin6_addr, key, len);
		p.protocol = key[len];
		memcpy(&p.addr.in4.sin_port, key + len + 4, 2);
		to->fn(to->arg, &p);
	}
	return MNL_CB_OK;
}

int lb_fence_each_port(const char *table, void (*fn)(void *arg, const struct lb_fence_port *p),
		       void *arg)
{
	for (const struct family *f = families; f < families + LB_ARRAY_SIZE(families); f++)
		for (int set = OPEN; set <= CLOSED; set++) {
			const int err = lb_nftables_dump_in(NFT_MSG_GETSETELEM, NFPROTO_INET, table,
							    f->sets[set], fence_on_elements,
							    &(struct reader){f, fn, arg});

			if (err && err != -ENOENT)
				return err;
		}
	return 0;
}

bool lb_fence_misses_wildcards(void)
{
	LB_NETLINK_REQUEST bytes[1024] = {0};
	struct lb_nft_batch b = {"layer4-lb-trial", bytes};

	lb_nft_put_message(&b, NFT_MSG_NEWTABLE);
	lb_nft_put_chain(&b, "ports", "filter", NF_INET_PRE_ROUTING, PRIORITY);
	lb_nft_put_rule(&b, "ports");
	fence_match_wildcard(&b);
	return fence_send(&b, false) == -ENOENT;
}
