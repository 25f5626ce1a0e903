/* SPDX-License-Identifier: MIT */
/*
 * `client_connection_limit` on the path `nat` (lb/nat.h).
 *
 * One word in lb_nat_conns counts all open connections of a client: those of this path, and those
 * of the daemon, which adds its own by tc_nat_conns. A compare-and-swap of that word admits a
 * connection, so the limit is exact. A client without connections has no entry.
 *
 * A connection of this path is admitted when its client completes the handshake, so a forged SYN
 * keeps nobody out. The word also counts the handshakes that are under way. A SYN for which they
 * leave no room goes to the listener, and the daemon decides by the open connections alone. If it
 * thereby gives away the slot that a handshake was heading for, that client gets a reset.
 *
 * MARKS. The mark of a flow says what it has added to which word. The program that pays the flow's
 * LB_NAT_SLOT takes that back. When the daemon takes the flow over, it only clears the mark.
 *
 * SPILLING. When the table has no room for a client of the daemon, the daemon counts that client
 * alone, and sets lb_nat_conns_rule.spilled until all such clients have an entry or have gone. All
 * SYNs of the rule go to the listener meanwhile. The daemon sets the flag and then looks for the
 * entry once more; a program makes the entry and then reads the flag. So one sees the other.
 *
 * CLUSTER. For a client that the cluster tracks, the limit is this node's share (lb/quota.h). The
 * daemon lowers a share and then counts; a program counts and then reads the share once more. Any
 * other client may begin up to half of the node's own quota here. Its next SYN goes to the daemon,
 * which starts to track it.
 *
 * Each daemon has its own tables, and makes the two large ones for the first rule with a limit.
 * Flows that have no mark there, because they are older than the limit or the daemon, move into the
 * flow table, which counts them.
 */
#ifndef LB_NAT_CONNS_H
#define LB_NAT_CONNS_H

#include <linux/types.h>

#include <lb/address.h>

/* A client of a rule. */
struct lb_nat_conns_key {
	__be32 net[2]; /* the first half of an IPv6 address, or IPv4 in net[0] */
	__u16 rule;
	__u16 ipv6;
};

/*
 * The parts of a client's word. The kernel gives the memory of a deleted entry to the next one at
 * once. So the word has a tag, a hash of its key, and is 0 while its entry is being deleted.
 */
#define LB_NAT_CONNS_HALF     1u         /* one handshake */
#define LB_NAT_CONNS_OPEN     (1u << 12) /* one open connection */
#define LB_NAT_CONNS_TAG      (1ull << 40)
#define LB_NAT_CONNS_HALF_MAX (LB_NAT_CONNS_OPEN - 1)
#define LB_NAT_CONNS_OPEN_MAX ((1u << 28) - 1)

struct lb_nat_conns {
	__u64 word; /* atomic */
};

struct lb_nat_conns_mark {
	struct lb_nat_conns_key key;
	__u32 added; /* atomic: 0, LB_NAT_CONNS_HALF or LB_NAT_CONNS_OPEN */
};

/* The daemon writes it. All members are atomic. */
struct lb_nat_conns_rule {
	__u32 limit;     /* 0: the rule's clients are not counted */
	__u32 name_hash; /* a flow of an earlier daemon may have the index of another rule */
	__u32 spilled;
	__u32 pad;
};

/* What the daemon asks tc_nat_conns to do. */
enum lb_nat_conns_ask_for {
	LB_NAT_CONNS_ADD,    /* add <count> connections, unless there would be more than <max> */
	LB_NAT_CONNS_REMOVE, /* remove <count> connections that the daemon has added */
	LB_NAT_CONNS_READ,
	/* Leave the connection of <entry> to the daemon. LB_NAT_CONNS_REFUSED: it has no mark. */
	LB_NAT_CONNS_INHERIT,
	LB_NAT_CONNS_PAY, /* take back what the flow in <entry> has added */
};

struct lb_nat_conns_ask {
	__u32 what; /* enum lb_nat_conns_ask_for */
	struct lb_nat_conns_key key;
	__u32 count, max;
	__u32 entry;
};

/* The answers, beside the number of open connections that the client has afterwards. */
#define LB_NAT_CONNS_REFUSED (-1)
#define LB_NAT_CONNS_NO_ROOM (-2)

static inline void lb_nat_conns_key_of(__u32 rule, const lb_mapped_ip addr,
				       struct lb_nat_conns_key *ret)
{
	bool ipv6 = !lb_ip_is_mapped(addr);

	ret->net[0] = ipv6 ? addr[0] : addr[3];
	ret->net[1] = ipv6 ? addr[1] : 0;
	ret->rule = (__u16)rule;
	ret->ipv6 = ipv6;
}

/* The first address of the client <key>. */
static inline void lb_nat_conns_address_of(const struct lb_nat_conns_key *key, lb_mapped_ip ret)
{
	ret[0] = key->net[0];
	ret[1] = key->net[1];
	ret[2] = ret[3] = 0;
	if (!key->ipv6)
		lb_ip_map(ret, key->net[0]);
}

static inline __u32 lb_nat_conns_open(__u64 word)
{
	return (__u32)(word % LB_NAT_CONNS_TAG / LB_NAT_CONNS_OPEN);
}

static inline __u32 lb_nat_conns_half(__u64 word)
{
	return (__u32)(word % LB_NAT_CONNS_OPEN);
}

_Static_assert(sizeof(struct lb_nat_conns_key) == 12, "no holes: it is hashed");
_Static_assert(sizeof(struct lb_nat_conns_mark) == 16, "no holes");

#endif
