/* SPDX-License-Identifier: MIT */
/*
 * See firewall_rule.h. The other host's port is the destination in chains that our packets pass on
 * their way out, and the source in those that its answers pass.
 */
#include "host/firewall_rule.h"

#include <net/if.h>
#include <netinet/ip.h>
#include <netinet/ip6.h>
#include <netinet/tcp.h>
#include <sys/param.h>
#include <unistd.h>

#include <linux/netfilter.h>
#include <linux/netfilter/nf_tables_compat.h>
#include <linux/netfilter/xt_CT.h>
#include <linux/netfilter/xt_TCPMSS.h>
#include <linux/netfilter/xt_connmark.h>
#include <linux/netfilter/xt_conntrack.h>
#include <linux/netfilter/xt_mark.h>
#include <linux/netfilter/xt_multiport.h>
#include <linux/netfilter/xt_tcpudp.h>

#include "host/firewall_scope.h"
#include "host/nftables_message.h"

/* Expressions and matches of iptables that see no port, unless another one has loaded it. */
#define PORT_BLIND_EXPRESSIONS                                                                    \
	" bitwise byteorder cmp counter dynset exthdr fib flow_offload immediate last limit log " \
	"lookup nat numgen objref quota range redir reject rt "
#define PORT_BLIND_MATCHES                                                                         \
	" addrtype cgroup comment connlimit connmark dscp hl iprange length limit mac mark owner " \
	"physdev pkttype policy recent rpfilter rt state statistic tcpmss tos ttl "
/* Matches of iptables to which all clients of other hosts look the same. */
#define SOURCE_BLIND_MATCHES                                                                       \
	" addrtype cgroup comment connmark dscp hl icmp icmp6 length limit mark multiport nfacct " \
	"owner physdev pkttype policy rt state statistic tcp tcpmss tos ttl udp "

/* Expressions and matches whose result changes by itself. Chance does not count. */
#define VARYING_EXPRESSIONS " connlimit dynset limit queue quota "
#define VARYING_MATCHES     " bpf condition connlimit hashlimit limit nfacct quota recent set time "

/* A wider range of own ports, like fail2ban's 0:65535, may have those of our own connections. */
#define SOME_PORTS_MAX 1024

/* What awaits its comparison. */
enum loaded {
	UNKNOWN,
	PROTOCOL,
	IFINDEX,
	IFNAME,
	MARK, /* the packet's, or some of its bits */
	ROUTE_MSS,
	SOURCE_IPV4,
	SOURCE_IPV6,
	USER, /* of the packet's socket */
	OWN_PORT,
	PEER_PORT, /* the other host's; it stays loaded while comparisons follow */
};

/* The state between two expressions of a rule. */
struct rule {
	struct lb_firewall_facts *facts;
	struct lb_firewall_path path; /* without the questions whose packets get no further */
	enum loaded loaded;
	bool compared;              /* PEER_PORT has had a comparison */
	uint32_t min, max;          /* the ports that its comparisons let pass */
	uint16_t port;              /* on lo, the rule is for this one only; 0: for any */
	uint32_t sources;           /* the families whose source address the rule has seen */
	struct lb_clamp interfaces; /* those that the rule is for */
	bool for_some_ports;        /* it is only for some of this host's ports */
	bool varies;                /* a condition may change by itself */
	bool acts;                  /* the rule does more than count and log */
};

/* --- facts ------------------------------------------------------------------------------------ */

static void nft_note(const struct rule *r, unsigned int question, bool *fact, bool holds)
{
	*fact |= holds && r->path.questions & question;
}

static void nft_note_port(const struct rule *r, struct lb_port_set *on_loopback)
{
	if (r->path.questions & LB_FIREWALL_LOOPBACK)
		lb_port_set_add(on_loopback, r->port, r->port ?: UINT16_MAX);
}

static void nft_note_clamp(const struct rule *r)
{
	if (!(r->path.questions & LB_FIREWALL_CLAMPS))
		return;
	if (r->path.family != NFPROTO_IPV6)
		lb_clamps_add(&r->facts->clamps, false, &r->interfaces);
	if (r->path.family != NFPROTO_IPV4)
		lb_clamps_add(&r->facts->clamps, true, &r->interfaces);
}

/* The rule may see the other host's port in a way that is not understood. */
static void nft_give_up(struct rule *r)
{
	if (r->path.questions & LB_FIREWALL_PORTS)
		memset(&r->facts->ports.special, 0xff, sizeof(r->facts->ports.special));
}

/* A condition tells <min>..<max> from the other ports. The smaller part is the special one. */
static void nft_split(struct rule *r, uint32_t min, uint32_t max)
{
	if (min > max || max > UINT16_MAX || !(r->path.questions & LB_FIREWALL_PORTS))
		return;
	if (max - min < LB_PORTS_MAX / 2) {
		lb_port_set_add(&r->facts->ports.special, min, max);
		return;
	}
	if (min)
		lb_port_set_add(&r->facts->ports.special, 0, min - 1);
	if (max < UINT16_MAX)
		lb_port_set_add(&r->facts->ports.special, max + 1, UINT16_MAX);
}

/* --- comparisons ------------------------------------------------------------------------------ */

static uint32_t nft_value(const struct nlattr *data, uint16_t type)
{
	return lb_nft_number(lb_netlink_inside(data, type), NFTA_DATA_VALUE);
}

/* kube-proxy and ufw have rules for loopback and link-local sources, which no client keeps. */
static bool nft_is_no_client(enum loaded loaded, const struct nlattr *value)
{
	struct in6_addr addr = {};

	if (mnl_attr_get_payload_len(value) > sizeof(addr))
		return false;
	memcpy(&addr, mnl_attr_get_payload(value), mnl_attr_get_payload_len(value));
	if (loaded == SOURCE_IPV4)
		return addr.s6_addr[0] == IN_LOOPBACKNET;
	return loaded == SOURCE_IPV6 &&
	       (IN6_IS_ADDR_LOOPBACK(&addr) || IN6_IS_ADDR_LINKLOCAL(&addr));
}

/*
 * Whether TCP packets on lo fail the test that what is <loaded> is <equal> to <value>, or is not.
 */
static bool nft_excludes_loopback(enum loaded loaded, bool equal, const struct nlattr *value)
{
	static const char name[IFNAMSIZ] = "lo";
	static const uint8_t protocol = IPPROTO_TCP;
	static const uint32_t ifindex = 1;
	static const struct {
		const void *bytes;
		size_t len;
	} known[PEER_PORT + 1] = {[PROTOCOL] = {&protocol, sizeof(protocol)},
				  [IFINDEX] = {&ifindex, sizeof(ifindex)},
				  [IFNAME] = {name, sizeof(name)}};
	const size_t len = mnl_attr_get_payload_len(value);

	return known[loaded].bytes && len <= known[loaded].len &&
	       equal != !memcmp(known[loaded].bytes, mnl_attr_get_payload(value), len);
}

/* What is loaded has to equal <value>. Rules of a bridge name its ports, which have no routes. */
static void nft_note_interface(struct rule *r, const struct nlattr *value)
{
	const uint16_t len = mnl_attr_get_payload_len(value);

	if (r->path.family == NFPROTO_BRIDGE)
		return;
	if (r->loaded == IFINDEX)
		(void)lb_nft_copy(value, &r->interfaces.ifindex, sizeof(r->interfaces.ifindex));
	if (r->loaded == IFNAME && len <= sizeof(r->interfaces.name) &&
	    lb_nft_copy(value, r->interfaces.name, len))
		r->interfaces.name_len = len;
}

static void nft_compare(struct rule *r, const struct nlattr *data)
{
	const struct nlattr *value =
		lb_netlink_inside(lb_netlink_inside(data, NFTA_CMP_DATA), NFTA_DATA_VALUE);
	const uint32_t op = lb_nft_number(data, NFTA_CMP_OP), with = nft_value(data, NFTA_CMP_DATA);

	if (op == NFT_CMP_GT || op == NFT_CMP_GTE)
		r->min = MAX(r->min, with + (op == NFT_CMP_GT));
	if (op == NFT_CMP_LT || op == NFT_CMP_LTE)
		r->max = MIN(r->max, with - (op == NFT_CMP_LT));
	if (!value || (op != NFT_CMP_EQ && op != NFT_CMP_NEQ))
		return;
	if (r->loaded == PEER_PORT)
		nft_split(r, with, with);
	if ((r->loaded == PEER_PORT || r->loaded == OWN_PORT) && op == NFT_CMP_EQ &&
	    mnl_attr_get_payload_len(value) == 2)
		r->port = (uint16_t)with;
	r->for_some_ports |= r->loaded == OWN_PORT && op == NFT_CMP_EQ;
	if (op == NFT_CMP_EQ)
		nft_note_interface(r, value);
	if (r->loaded == PROTOCOL && op == NFT_CMP_EQ && with != IPPROTO_TCP)
		r->path.questions = 0;
	if (r->loaded == USER && op == NFT_CMP_NEQ && ntohl(with) == geteuid())
		r->path.questions &= ~LB_FIREWALL_SOURCES;
	if (nft_excludes_loopback(r->loaded, op == NFT_CMP_EQ, value))
		r->path.questions &= ~LB_FIREWALL_LOOPBACK;
	if (nft_is_no_client(r->loaded, value))
		r->loaded = UNKNOWN;
}

/* Lets an expression use what is loaded. True: that stays loaded. */
static bool nft_use(struct rule *r, const char *name, const struct nlattr *data)
{
	if (!strcmp(name, "bitwise"))
		return r->loaded == SOURCE_IPV4 || r->loaded == SOURCE_IPV6 ||
		       (r->loaded == MARK && !nft_value(data, NFTA_BITWISE_XOR));
	if (!strcmp(name, "byteorder"))
		return r->loaded == ROUTE_MSS;
	if (!strcmp(name, "cmp"))
		nft_compare(r, data);
	else if (!strcmp(name, "range") && r->loaded == PEER_PORT)
		nft_split(r, nft_value(data, NFTA_RANGE_FROM_DATA),
			  nft_value(data, NFTA_RANGE_TO_DATA));
	else
		return false;
	r->compared = true;
	return r->loaded == PEER_PORT;
}

/* A port that is not compared goes into a set, a hash or some arithmetic. */
static void nft_end_port(struct rule *r)
{
	if (r->loaded == PEER_PORT && !r->compared)
		nft_give_up(r);
	else if (r->loaded == PEER_PORT)
		nft_split(r, r->min, r->max);
	r->compared = false;
	r->min = 0;
	r->max = UINT16_MAX;
}

/* --- matches and targets of iptables ---------------------------------------------------------- */

/* Returns false if the match is not understood. */
static bool nft_multiport(struct rule *r, const struct nlattr *info)
{
	struct xt_multiport_v1 m;
	bool is_wide = false;

	if (!lb_nft_copy(info, &m, sizeof(m)))
		return false;
	for (size_t i = 0; i + 1 < m.count && i + 1 < XT_MULTI_PORTS; i++)
		is_wide |= m.pflags[i] && m.ports[i + 1] - m.ports[i] >= SOME_PORTS_MAX;
	r->for_some_ports |= m.flags == XT_MULTIPORT_DESTINATION && !m.invert && !is_wide;
	if (m.flags == (r->path.out ? XT_MULTIPORT_SOURCE : XT_MULTIPORT_DESTINATION))
		return true;
	for (size_t i = 0; i < m.count && i < XT_MULTI_PORTS; i++) {
		size_t first = i;

		i += m.pflags[i] && i + 1 < XT_MULTI_PORTS;
		nft_split(r, m.ports[first], m.ports[i]);
	}
	return true;
}

static void nft_match(struct rule *r, const struct nlattr *data)
{
	const char *name = lb_nft_text(lb_netlink_inside(data, NFTA_MATCH_NAME));
	const struct nlattr *info = lb_netlink_inside(data, NFTA_MATCH_INFO);
	bool sees_source = !lb_nft_is_among(name, SOURCE_BLIND_MATCHES);
	struct lb_loopback_rules *lo = &r->facts->loopback;
	struct xt_conntrack_mtinfo1 ct;
	struct xt_tcp tcp;

	nft_note(r, LB_FIREWALL_LOOPBACK, &lo->reads_marks, !r->path.out && !strcmp(name, "mark"));
	nft_note(r, LB_FIREWALL_LOOPBACK, &lo->needs_conntrack,
		 lb_nft_is_among(name, " connbytes connlabel connlimit connmark conntrack state "));
	if (!strcmp(name, "tcp") && lb_nft_copy(info, &tcp, sizeof(tcp))) {
		const uint16_t *ports = r->path.out ? tcp.dpts : tcp.spts;

		nft_split(r, ports[0], ports[1]);
		if (tcp.spts[0] == tcp.spts[1] && !(tcp.invflags & XT_TCP_INV_SRCPT))
			r->port = tcp.spts[0];
		if (tcp.dpts[0] == tcp.dpts[1] && !(tcp.invflags & XT_TCP_INV_DSTPT)) {
			r->port = tcp.dpts[0];
			r->for_some_ports = true;
		}
	} else if (!strcmp(name, "conntrack") && lb_nft_copy(info, &ct, sizeof(ct))) {
		sees_source = ct.match_flags & (XT_CONNTRACK_ORIGSRC | XT_CONNTRACK_REPLDST);
		if (ct.match_flags & (XT_CONNTRACK_ORIGDST_PORT | XT_CONNTRACK_REPLSRC_PORT))
			nft_give_up(r);
	} else if (strcmp(name, "multiport") ? !lb_nft_is_among(name, PORT_BLIND_MATCHES)
					     : !nft_multiport(r, info)) {
		nft_give_up(r);
	}
	if (sees_source)
		r->sources = LB_FIREWALL_BOTH;
}

/* Whether the target CONNMARK has --save-mark. */
static bool nft_only_saves(const struct nlattr *info, uint32_t revision)
{
	struct xt_connmark_tginfo1 first;
	struct xt_connmark_tginfo2 second;

	if (revision == 1)
		return lb_nft_copy(info, &first, sizeof(first)) && first.mode == XT_CONNMARK_SAVE;
	return revision == 2 && lb_nft_copy(info, &second, sizeof(second)) &&
	       second.mode == XT_CONNMARK_SAVE;
}

static void nft_target(struct rule *r, const struct nlattr *data)
{
	const char *name = lb_nft_text(lb_netlink_inside(data, NFTA_TARGET_NAME));
	const struct nlattr *info = lb_netlink_inside(data, NFTA_TARGET_INFO);
	struct lb_loopback_rules *lo = &r->facts->loopback;
	struct xt_mark_tginfo2 mark;
	struct xt_tcpmss_info clamp;
	bool marks = false;

	if (lb_nft_is_among(name, " MASQUERADE SNAT NETMAP ")) {
		nft_note(r, LB_FIREWALL_PORTS, &r->facts->ports.masquerades, r->path.out);
	} else if (lb_nft_is_among(name, " NFQUEUE HMARK ")) {
		r->sources = LB_FIREWALL_BOTH;
		nft_give_up(r);
	} else if (lb_nft_is_among(name, " CT NOTRACK ")) {
		nft_note_port(r, &lo->zoned);
	} else if (!strcmp(name, "TCPMSS")) {
		if (!lb_nft_copy(info, &clamp, sizeof(clamp)) || clamp.mss != XT_TCPMSS_CLAMP_PMTU)
			nft_note_clamp(r);
	} else if (!strcmp(name, "MARK")) {
		/* Without a value, MARK only clears bits. */
		marks = !lb_nft_copy(info, &mark, sizeof(mark)) || mark.mark;
	} else if (!strcmp(name, "CONNMARK")) {
		nft_note(r, LB_FIREWALL_LOOPBACK, &lo->reads_marks, !r->path.out);
		marks = !nft_only_saves(info, lb_nft_number(data, NFTA_TARGET_REV));
	}
	if (marks && r->path.out)
		nft_note_port(r, &lo->marked);
}

/* --- expressions ------------------------------------------------------------------------------ */

static enum loaded nft_payload(struct rule *r, const struct nlattr *data)
{
	uint32_t base = lb_nft_number(data, NFTA_PAYLOAD_BASE), peer = r->path.out ? 2 : 0;
	uint32_t offset = lb_nft_number(data, NFTA_PAYLOAD_OFFSET);
	uint32_t len = lb_nft_number(data, NFTA_PAYLOAD_LEN);

	if (base == NFT_PAYLOAD_TRANSPORT_HEADER && len == 2 && (offset == 0 || offset == 2))
		return offset == peer ? PEER_PORT : OWN_PORT;
	if (base == NFT_PAYLOAD_TRANSPORT_HEADER && offset < peer + 2 && offset + len > peer)
		nft_give_up(r);
	if (base != NFT_PAYLOAD_NETWORK_HEADER)
		return UNKNOWN;
	if (len == 1 && (offset == offsetof(struct iphdr, protocol) ||
			 offset == offsetof(struct ip6_hdr, ip6_nxt)))
		return PROTOCOL;
	if (offset == offsetof(struct iphdr, saddr))
		return SOURCE_IPV4;
	return offset == offsetof(struct ip6_hdr, ip6_src) ? SOURCE_IPV6 : UNKNOWN;
}

static enum loaded nft_meta(struct rule *r, const struct nlattr *data)
{
	const uint32_t key = lb_nft_number(data, NFTA_META_KEY);

	if (key == (r->path.out ? NFT_META_OIF : NFT_META_IIF))
		return IFINDEX;
	if (key == (r->path.out ? NFT_META_OIFNAME : NFT_META_IIFNAME))
		return IFNAME;
	if (key == NFT_META_SKUID)
		return USER;
	if (key != NFT_META_MARK)
		return key == NFT_META_L4PROTO ? PROTOCOL : UNKNOWN;
	if (!lb_netlink_inside(data, NFTA_META_SREG))
		nft_note(r, LB_FIREWALL_LOOPBACK, &r->facts->loopback.reads_marks, !r->path.out);
	else if (r->path.out && r->loaded != MARK)
		nft_note_port(r, &r->facts->loopback.marked);
	return MARK;
}

/* Conntrack shows addresses and ports without loading them from the packet. */
static void nft_conntrack(struct rule *r, const struct nlattr *data)
{
	const uint32_t key = lb_nft_number(data, NFTA_CT_KEY);

	if (key == NFT_CT_ZONE && lb_netlink_inside(data, NFTA_CT_SREG))
		nft_note_port(r, &r->facts->loopback.zoned);
	else
		nft_note(r, LB_FIREWALL_LOOPBACK, &r->facts->loopback.needs_conntrack, true);
	if (key == NFT_CT_PROTO_SRC || key == NFT_CT_PROTO_DST)
		nft_give_up(r);
	if (lb_nft_number(data, NFTA_CT_DIRECTION) == IP_CT_DIR_REPLY
		    ? key == NFT_CT_DST || key == NFT_CT_DST_IP || key == NFT_CT_DST_IP6
		    : key == NFT_CT_SRC || key == NFT_CT_SRC_IP || key == NFT_CT_SRC_IP6)
		r->sources = LB_FIREWALL_BOTH;
}

/* Whether the expression `exthdr` writes or removes the MSS. */
static bool nft_changes_mss(const struct nlattr *data)
{
	return lb_nft_number(data, NFTA_EXTHDR_OP) == NFT_EXTHDR_OP_TCPOPT &&
	       lb_nft_number(data, NFTA_EXTHDR_TYPE) == TCPOPT_MAXSEG &&
	       !lb_netlink_inside(data, NFTA_EXTHDR_DREG);
}

/* Returns what the expression loads. */
static enum loaded nft_expression(struct rule *r, const char *name, const struct nlattr *data)
{
	if (!strcmp(name, "payload"))
		return nft_payload(r, data);
	if (!strcmp(name, "meta"))
		return nft_meta(r, data);
	if (!strcmp(name, "rt") && lb_nft_number(data, NFTA_RT_KEY) == NFT_RT_TCPMSS)
		return ROUTE_MSS;
	if (!strcmp(name, "match"))
		nft_match(r, data);
	else if (!strcmp(name, "target"))
		nft_target(r, data);
	else if (!strcmp(name, "ct"))
		nft_conntrack(r, data);
	else if (!strcmp(name, "exthdr") && r->loaded != ROUTE_MSS && nft_changes_mss(data))
		nft_note_clamp(r);
	else if (!strcmp(name, "notrack"))
		nft_note_port(r, &r->facts->loopback.zoned);
	else if (!strcmp(name, "connlimit"))
		nft_note(r, LB_FIREWALL_LOOPBACK, &r->facts->loopback.needs_conntrack, true);
	else if (!strcmp(name, "masq") ||
		 (!strcmp(name, "nat") && lb_nft_number(data, NFTA_NAT_TYPE) == NFT_NAT_SNAT))
		nft_note(r, LB_FIREWALL_PORTS, &r->facts->ports.masquerades, r->path.out);
	else if (!lb_nft_is_among(name, PORT_BLIND_EXPRESSIONS))
		nft_give_up(r);
	if (!strcmp(name, "queue"))
		r->sources = LB_FIREWALL_BOTH;
	return UNKNOWN;
}

/* --- what changes by itself ------------------------------------------------------------------- */

/* Whether the expression may use a named object of that <type>. One from a map may have any. */
static bool nft_may_name(const char *name, const struct nlattr *data, uint32_t type)
{
	return !strcmp(name, "objref") && (!lb_netlink_inside(data, NFTA_OBJREF_IMM_TYPE) ||
					   lb_nft_number(data, NFTA_OBJREF_IMM_TYPE) == type);
}

static bool nft_sets_helper(const char *name, const struct nlattr *data)
{
	struct xt_ct_target_info ct;

	if (nft_may_name(name, data, NFT_OBJECT_CT_HELPER))
		return true;
	return !strcmp(name, "target") &&
	       !strcmp(lb_nft_text(lb_netlink_inside(data, NFTA_TARGET_NAME)), "CT") &&
	       lb_nft_copy(lb_netlink_inside(data, NFTA_TARGET_INFO), &ct, sizeof(ct)) &&
	       *ct.helper;
}

static bool nft_counts_connections(const char *name, const struct nlattr *data)
{
	if (!strcmp(name, "match"))
		name = lb_nft_text(lb_netlink_inside(data, NFTA_MATCH_NAME));
	/* A dynset may have a `ct count` inside. */
	return lb_nft_is_among(name, " connlimit dynset ") ||
	       nft_may_name(name, data, NFT_OBJECT_CONNLIMIT);
}

static bool nft_varies(const struct rule *r, const char *name, const struct nlattr *data)
{
	/* Matches and targets have the same number for their name. */
	const char *xt = lb_nft_text(lb_netlink_inside(data, NFTA_MATCH_NAME));
	const uint32_t key = lb_nft_number(data, NFTA_META_KEY);

	/* In a chain of the type nat, the others spread connections that are translated anyway. */
	if (!r->path.out || r->path.nat)
		return !strcmp(name, "match") && !strcmp(xt, "set");
	if (!strcmp(name, "match"))
		return lb_nft_is_among(xt, VARYING_MATCHES);
	if (!strcmp(name, "target"))
		return !strcmp(xt, "NFQUEUE");
	if (!strcmp(name, "meta"))
		return key >= NFT_META_TIME_NS && key <= NFT_META_TIME_HOUR;
	return lb_nft_is_among(name, VARYING_EXPRESSIONS) ||
	       nft_may_name(name, data, NFT_OBJECT_CONNLIMIT) ||
	       nft_may_name(name, data, NFT_OBJECT_LIMIT) ||
	       nft_may_name(name, data, NFT_OBJECT_QUOTA);
}

static bool nft_acts(const char *name, const struct nlattr *data)
{
	if (!strcmp(name, "target"))
		return !lb_nft_is_among(lb_nft_text(lb_netlink_inside(data, NFTA_TARGET_NAME)),
					" LOG NFLOG ");
	return lb_nft_is_among(name, " immediate masq nat notrack queue redir reject ") ||
	       (!strcmp(name, "lookup") && lb_netlink_inside(data, NFTA_LOOKUP_DREG));
}

static void nft_note_changes(struct rule *r, const char *name, const struct nlattr *data)
{
	nft_note(r, LB_FIREWALL_STEADY, &r->facts->steady.helpers, nft_sets_helper(name, data));
	nft_note(r, LB_FIREWALL_STEADY, &r->facts->steady.counts,
		 nft_counts_connections(name, data));
	r->varies |= nft_varies(r, name, data);
	r->acts |= nft_acts(name, data);
}

/* Hands on the set of the expression `lookup`, if one of the questions needs it. */
static void nft_look_up(const struct rule *r, const struct nlattr *data, lb_firewall_jump_fn jump,
			void *arg)
{
	const char *set = lb_nft_text(lb_netlink_inside(data, NFTA_LOOKUP_SET));
	struct lb_firewall_path path = r->path;

	if (lb_nft_number(data, NFTA_LOOKUP_DREG) != NFT_REG_VERDICT) {
		path.questions &= path.out ? LB_FIREWALL_STEADY : 0;
		if (!path.questions)
			return;
	}
	jump(arg, path, set, true);
}

/* --- rules ------------------------------------------------------------------------------------ */

void lb_firewall_rule_read(struct lb_firewall_facts *facts, struct lb_firewall_path path,
			   const struct nlattr *all, lb_firewall_jump_fn jump, void *arg)
{
	struct rule r = {.facts = facts, .path = path};
	bool is_masked = false;
	const struct nlattr *e;

	mnl_attr_for_each_nested(e, all)
	{
		const char *name = lb_nft_text(lb_netlink_inside(e, NFTA_EXPR_NAME));
		const struct nlattr *data = lb_netlink_inside(e, NFTA_EXPR_DATA);

		/* Anonymous sets cannot change. */
		nft_note(&r, LB_FIREWALL_STEADY, &facts->steady.masks,
			 is_masked && !strcmp(name, "lookup") &&
				 strncmp(lb_nft_text(lb_netlink_inside(data, NFTA_LOOKUP_SET)),
					 "__", 2) != 0);
		is_masked = !strcmp(name, "bitwise") && !lb_firewall_masks_prefix(data);
		if (nft_use(&r, name, data))
			continue;
		nft_end_port(&r);
		if (r.loaded == SOURCE_IPV4 || r.loaded == SOURCE_IPV6)
			r.sources |= r.loaded == SOURCE_IPV4 ? LB_FIREWALL_IPV4 : LB_FIREWALL_IPV6;
		r.loaded = nft_expression(&r, name, data);
		if (!strcmp(name, "immediate"))
			jump(arg, r.path, lb_nft_jump(data, NFTA_IMMEDIATE_DATA), false);
		if (!strcmp(name, "lookup"))
			nft_look_up(&r, data, jump, arg);
		nft_note_changes(&r, name, data);
	}
	nft_end_port(&r);
	nft_note(&r, LB_FIREWALL_STEADY, &facts->steady.varies,
		 r.varies && r.acts && (path.out || !r.for_some_ports));
	if (path.family != NFPROTO_INET)
		r.sources &= path.family == NFPROTO_IPV6 ? LB_FIREWALL_IPV6 : LB_FIREWALL_IPV4;
	if (r.path.questions & LB_FIREWALL_SOURCES)
		facts->sources |= r.sources;
}
