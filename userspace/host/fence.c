/* SPDX-License-Identifier: MIT */
/*
 * See fence.h. The messages are written here because libnftables would also parse the tables of
 * other programs, and has the licence GPL. With IPv4 alone, the table is:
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
#include "host/nftables_message.h"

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

struct batch {
	const struct lb_fence *fence;
	char *bytes;
	struct nlmsghdr *n; /* the last message */
	/* Its nests that are still open: a list, an item of it, and that item's data. */
	struct nlattr *nests[3];
	size_t depth;
	uint32_t sets;
};

/* --- messages --------------------------------------------------------------------------------- */

static void fence_nest(struct batch *b, uint16_t type)
{
	b->nests[b->depth++] = mnl_attr_nest_start(b->n, type);
}

static void fence_unnest(struct batch *b, size_t depth)
{
	while (b->depth > depth)
		mnl_attr_nest_end(b->n, b->nests[--b->depth]);
}

static void fence_header(struct batch *b, uint16_t type, uint16_t flags)
{
	struct nfgenmsg *m;

	fence_unnest(b, 0);
	b->n = lb_netlink_request(b->n ? mnl_nlmsg_get_payload_tail(b->n) : b->bytes, type, flags);
	m = mnl_nlmsg_put_extra_header(b->n, sizeof(*m));
	m->nfgen_family = NFPROTO_INET;
	m->res_id = htons(NFNL_SUBSYS_NFTABLES);
}

/* All kinds of objects name their table in the same attribute. */
static void fence_message(struct batch *b, uint16_t type)
{
	fence_header(b, NFNL_SUBSYS_NFTABLES << 8 | type,
		     type == NFT_MSG_DELTABLE ? 0 : NLM_F_CREATE | NLM_F_APPEND);
	mnl_attr_put_strz(b->n, NFTA_TABLE_NAME, b->fence->table);
}

static void fence_number(struct batch *b, uint16_t type, uint32_t value)
{
	mnl_attr_put_u32(b->n, type, htonl(value));
}

static void fence_value(struct batch *b, uint16_t type, const void *value, size_t len)
{
	struct nlattr *nest = mnl_attr_nest_start(b->n, type);

	mnl_attr_put(b->n, NFTA_DATA_VALUE, len, value);
	mnl_attr_nest_end(b->n, nest);
}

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

static void fence_put_set(struct batch *b, const struct family *f, enum set set)
{
	const size_t count = fence_count(b->fence, set);
	const uint32_t len = f->len + (set == ADDRESSES ? 0 : 8);
	const char *name = f->sets[set];

	fence_message(b, NFT_MSG_NEWSET);
	mnl_attr_put_strz(b->n, NFTA_SET_NAME, name);
	fence_number(b, NFTA_SET_ID, ++b->sets);
	fence_number(b, NFTA_SET_KEY_TYPE, set == ADDRESSES ? f->type : TYPE_WITH_PORT(f->type));
	fence_number(b, NFTA_SET_KEY_LEN, len);
	for (size_t i = 0, written = 0; i < count; i++) {
		const struct lb_fence_port item = fence_item(b->fence, set, i);
		uint8_t key[24];

		if (item.addr.sa.sa_family != f->number)
			continue;
		if (written++ % MESSAGE_ELEMENTS == 0) {
			fence_message(b, NFT_MSG_NEWSETELEM);
			mnl_attr_put_strz(b->n, NFTA_SET_ELEM_LIST_SET, name);
			fence_nest(b, NFTA_SET_ELEM_LIST_ELEMENTS);
		}
		fence_key(item, key);
		fence_nest(b, NFTA_LIST_ELEM);
		fence_value(b, NFTA_SET_ELEM_KEY, key, len);
		fence_unnest(b, 1);
	}
}

/* --- expressions: all but the parts of a concatenation use the first register ----------------- */

static void fence_expression(struct batch *b, const char *name)
{
	fence_unnest(b, 1);
	fence_nest(b, NFTA_LIST_ELEM);
	mnl_attr_put_strz(b->n, NFTA_EXPR_NAME, name);
	fence_nest(b, NFTA_EXPR_DATA);
}

static void fence_load_meta(struct batch *b, uint32_t key, uint32_t reg)
{
	fence_expression(b, "meta");
	fence_number(b, NFTA_META_KEY, key);
	fence_number(b, NFTA_META_DREG, reg);
}

static void fence_load(struct batch *b, uint32_t base, uint32_t offset, uint32_t len, uint32_t reg)
{
	fence_expression(b, "payload");
	fence_number(b, NFTA_PAYLOAD_BASE, base);
	fence_number(b, NFTA_PAYLOAD_OFFSET, offset);
	fence_number(b, NFTA_PAYLOAD_LEN, len);
	fence_number(b, NFTA_PAYLOAD_DREG, reg);
}

static void fence_compare(struct batch *b, uint32_t op, const void *value, size_t len)
{
	fence_expression(b, "cmp");
	fence_number(b, NFTA_CMP_SREG, NFT_REG_1);
	fence_number(b, NFTA_CMP_OP, op);
	fence_value(b, NFTA_CMP_DATA, value, len);
}

static void fence_match_meta(struct batch *b, uint32_t key, uint8_t value)
{
	fence_load_meta(b, key, NFT_REG_1);
	fence_compare(b, NFT_CMP_EQ, &value, 1);
}

static void fence_look_up(struct batch *b, const char *set, uint32_t flags)
{
	fence_expression(b, "lookup");
	mnl_attr_put_strz(b->n, NFTA_LOOKUP_SET, set);
	fence_number(b, NFTA_LOOKUP_SREG, NFT_REG_1);
	fence_number(b, NFTA_LOOKUP_FLAGS, flags);
}

/* Each use loads the address again, because nft(8) cannot print a register that is used twice. */
static void fence_load_address(struct batch *b, const struct family *f)
{
	fence_load(b, NFT_PAYLOAD_NETWORK_HEADER, f->offset, f->len, NFT_REG_1);
}

static void fence_match_address(struct batch *b, const struct family *f)
{
	fence_match_meta(b, NFT_META_NFPROTO, f->number);
	fence_load_address(b, f);
	fence_look_up(b, f->sets[ADDRESSES], 0);
}

static void fence_match_port(struct batch *b, const struct family *f, enum set set, uint32_t flags)
{
	const uint32_t behind = NFT_REG32_00 + f->len / 4;

	fence_load_address(b, f);
	fence_load_meta(b, NFT_META_L4PROTO, behind);
	fence_load(b, NFT_PAYLOAD_TRANSPORT_HEADER, offsetof(struct tcphdr, th_dport), 2,
		   behind + 1);
	fence_look_up(b, f->sets[set], flags);
}

/* The search runs the programs at sk_lookup, so it finds the socket that the packet will get. */
static void fence_match_wildcard(struct batch *b)
{
	fence_expression(b, "socket");
	fence_number(b, NFTA_SOCKET_KEY, NFT_SOCKET_WILDCARD);
	fence_number(b, NFTA_SOCKET_DREG, NFT_REG_1);
	fence_compare(b, NFT_CMP_EQ, &(uint8_t){1}, 1);
}

static void fence_accept(struct batch *b)
{
	struct nlattr *data, *verdict;

	fence_expression(b, "immediate");
	fence_number(b, NFTA_IMMEDIATE_DREG, NFT_REG_VERDICT);
	data = mnl_attr_nest_start(b->n, NFTA_IMMEDIATE_DATA);
	verdict = mnl_attr_nest_start(b->n, NFTA_DATA_VERDICT);
	fence_number(b, NFTA_VERDICT_CODE, NF_ACCEPT);
	mnl_attr_nest_end(b->n, verdict);
	mnl_attr_nest_end(b->n, data);
}

/* Accepts the packet unless the bits <mask> of the register have <value>. */
static void fence_accept_unless(struct batch *b, const void *mask, const void *value, size_t len)
{
	fence_expression(b, "bitwise");
	fence_number(b, NFTA_BITWISE_SREG, NFT_REG_1);
	fence_number(b, NFTA_BITWISE_DREG, NFT_REG_1);
	fence_number(b, NFTA_BITWISE_LEN, len);
	fence_value(b, NFTA_BITWISE_MASK, mask, len);
	fence_value(b, NFTA_BITWISE_XOR, &(uint32_t){0}, len);
	fence_compare(b, NFT_CMP_NEQ, value, len);
	fence_accept(b);
}

/* --- chains ----------------------------------------------------------------------------------- */

static void fence_chain(struct batch *b, const char *name, const char *type, uint32_t hook)
{
	fence_message(b, NFT_MSG_NEWCHAIN);
	mnl_attr_put_strz(b->n, NFTA_CHAIN_NAME, name);
	mnl_attr_put_strz(b->n, NFTA_CHAIN_TYPE, type);
	fence_nest(b, NFTA_CHAIN_HOOK);
	fence_number(b, NFTA_HOOK_HOOKNUM, hook);
	fence_number(b, NFTA_HOOK_PRIORITY, (uint32_t)PRIORITY);
}

static void fence_rule(struct batch *b, const char *chain)
{
	fence_message(b, NFT_MSG_NEWRULE);
	mnl_attr_put_strz(b->n, NFTA_RULE_CHAIN, chain);
	fence_nest(b, NFTA_RULE_EXPRESSIONS);
}

static void fence_put_loopback(struct batch *b, const struct comment *comment)
{
	fence_rule(b, "ports");
	fence_load_meta(b, NFT_META_IIF, NFT_REG_1);
	fence_compare(b, NFT_CMP_EQ, &(uint32_t){LOOPBACK}, 4);
	fence_accept(b);
	fence_unnest(b, 0);
	mnl_attr_put(b->n, NFTA_RULE_USERDATA, sizeof(*comment), comment);
}

static void fence_put_exceptions(struct batch *b, const char *chain)
{
	fence_rule(b, chain);
	fence_match_meta(b, NFT_META_L4PROTO, IPPROTO_TCP);
	fence_load(b, NFT_PAYLOAD_TRANSPORT_HEADER, offsetof(struct tcphdr, th_flags), 1,
		   NFT_REG_1);
	fence_accept_unless(b, &(uint8_t){TH_SYN | TH_ACK}, &(uint8_t){TH_SYN}, 1);

	for (int v6 = 0; v6 < 2; v6++) {
		fence_rule(b, chain);
		fence_match_meta(b, NFT_META_L4PROTO, v6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP);
		fence_accept(b);
	}
}

/* Only a first fragment has a port, but nft_payload_fast_eval() of Linux 6.12 reads one in all. */
static void fence_put_fragments(struct batch *b, const char *chain)
{
	const uint16_t first = 0;

	fence_rule(b, chain);
	fence_match_meta(b, NFT_META_NFPROTO, NFPROTO_IPV4);
	fence_load(b, NFT_PAYLOAD_NETWORK_HEADER, offsetof(struct ip, ip_off), 2, NFT_REG_1);
	fence_accept_unless(b, &(uint16_t){htons(IP_OFFMASK)}, &first, 2);

	fence_rule(b, chain);
	fence_match_meta(b, NFT_META_NFPROTO, NFPROTO_IPV6);
	fence_expression(b, "exthdr");
	mnl_attr_put_u8(b->n, NFTA_EXTHDR_TYPE, IPPROTO_FRAGMENT);
	fence_number(b, NFTA_EXTHDR_OFFSET, offsetof(struct ip6_frag, ip6f_offlg));
	fence_number(b, NFTA_EXTHDR_LEN, 2);
	fence_number(b, NFTA_EXTHDR_DREG, NFT_REG_1);
	fence_accept_unless(b, &(uint16_t){IP6F_OFF_MASK}, &first, 2);
}

/* TCP gets a reset, because hosts limit the rate of ICMP errors. */
static void fence_reject(struct batch *b, bool tcp)
{
	fence_expression(b, "reject");
	fence_number(b, NFTA_REJECT_TYPE, tcp ? NFT_REJECT_TCP_RST : NFT_REJECT_ICMPX_UNREACH);
	mnl_attr_put_u8(b->n, NFTA_REJECT_ICMP_CODE, NFT_REJECT_ICMPX_PORT_UNREACH);
}

static void fence_put_refusals(struct batch *b, const char *chain, enum refused which)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(families); i++)
		for (int tcp = 1; tcp >= 0; tcp--) {
			fence_rule(b, chain);
			if (tcp)
				fence_match_meta(b, NFT_META_L4PROTO, IPPROTO_TCP);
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

static void fence_put_filter(struct batch *b, const char *chain, enum refused which)
{
	fence_put_exceptions(b, chain);
	fence_put_fragments(b, chain);
	fence_put_refusals(b, chain, which);
}

static void fence_put_no_dnat(struct batch *b, const char *chain, uint32_t hook)
{
	fence_chain(b, chain, "nat", hook);
	for (size_t i = 0; i < LB_ARRAY_SIZE(families); i++) {
		fence_rule(b, chain);
		fence_match_address(b, &families[i]);
		fence_load_address(b, &families[i]);
		fence_expression(b, "nat");
		fence_number(b, NFTA_NAT_TYPE, NFT_NAT_DNAT);
		fence_number(b, NFTA_NAT_FAMILY, families[i].number);
		fence_number(b, NFTA_NAT_REG_ADDR_MIN, NFT_REG_1);
	}
}

static void fence_put_table(struct batch *b, const struct comment *comment)
{
	fence_message(b, NFT_MSG_NEWTABLE);
	for (size_t i = 0; i < LB_ARRAY_SIZE(families); i++)
		for (int set = 0; set < SETS; set++)
			fence_put_set(b, &families[i], set);
	fence_chain(b, "ports", "filter", NF_INET_PRE_ROUTING);
	fence_put_loopback(b, comment);
	fence_put_filter(b, "ports", NOT_OPEN);
	if (b->fence->bars_wildcards)
		fence_put_refusals(b, "ports", FOR_WILDCARD);
	if (b->fence->closed_count) {
		fence_chain(b, "own_clients", "filter", NF_INET_LOCAL_OUT);
		fence_put_filter(b, "own_clients", LISTED_CLOSED);
	}
	if (b->fence->bars_dnat) {
		fence_put_no_dnat(b, "no_dnat", NF_INET_PRE_ROUTING);
		fence_put_no_dnat(b, "no_dnat_output", NF_INET_LOCAL_OUT);
	}
}

/* --- the kernel ------------------------------------------------------------------------------- */

/* The kernel works the batch off within sendto(2), and answers only with errors. */
static int fence_send(const struct batch *b)
{
	LB_AUTO(lb_netlink_close)
	struct mnl_socket *s = mnl_socket_open2(NETLINK_NETFILTER, SOCK_CLOEXEC | SOCK_NONBLOCK);
	int len = (char *)mnl_nlmsg_get_payload_tail(b->n) - b->bytes;
	struct {
		struct nlmsghdr header;
		struct nlmsgerr result;
	} answer;

	if (!s)
		return -errno;
	(void)setsockopt(mnl_socket_get_fd(s), SOL_SOCKET, SO_SNDBUFFORCE, &len, sizeof(len));
	if (mnl_socket_sendto(s, b->bytes, len) < 0)
		return -errno;
	if (recv(mnl_socket_get_fd(s), &answer, sizeof(answer), 0) < 0)
		return errno == EAGAIN ? 0 : -errno;
	return answer.result.error;
}

/* The hash does not depend on the order of the lists. */
static struct comment fence_comment(const struct lb_fence *f)
{
	struct comment c = {.len = sizeof(c.text)};
	unsigned long long sum = lb_hash_name(LB_VERSION) + f->bars_dnat + 2u * f->bars_wildcards;
	uint8_t key[24];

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
	struct batch b = {.fence = f};

	if (!err && (!memcmp(&is, &wanted, sizeof(is)) || (f->yields && is.len)))
		return 0;
	bytes = calloc(1, RULES_BYTES + (f->addresses_count + f->open_count + f->closed_count) *
						ELEMENT_BYTES);
	if (!bytes)
		return -ENOMEM;
	b.bytes = bytes;
	fence_header(&b, NFNL_MSG_BATCH_BEGIN, 0);
	/* Only a table that exists can be deleted. */
	fence_message(&b, NFT_MSG_NEWTABLE);
	fence_message(&b, NFT_MSG_DELTABLE);
	if (f->addresses_count)
		fence_put_table(&b, &wanted);
	fence_header(&b, NFNL_MSG_BATCH_END, 0);
	return fence_send(&b);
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

/* The kernel checks a batch that has no end, and then undoes it. */
bool lb_fence_misses_wildcards(void)
{
	LB_NETLINK_REQUEST bytes[1024] = {0};
	struct batch b = {&(struct lb_fence){"layer4-lb-trial"}, bytes};

	fence_header(&b, NFNL_MSG_BATCH_BEGIN, 0);
	fence_message(&b, NFT_MSG_NEWTABLE);
	fence_chain(&b, "ports", "filter", NF_INET_PRE_ROUTING);
	fence_rule(&b, "ports");
	fence_match_wildcard(&b);
	fence_unnest(&b, 0);
	return fence_send(&b) == -ENOENT;
}
