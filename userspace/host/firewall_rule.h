/* SPDX-License-Identifier: MIT */
/* The questions about the firewall, and what one rule of nftables adds to their answers. */
#ifndef LB_HOST_FIREWALL_RULE_H
#define LB_HOST_FIREWALL_RULE_H

#include "base/port_set.h"
#include "host/clamps.h"

struct nlattr;

enum {
	/*
	 * May NAT of this host give one of its ports to another connection? Masquerading does that,
	 * and so does any other translation when two connections would look the same
	 * (nf_nat_l4proto_unique_tuple()). The rules are not read: it is enough that NAT has a
	 * hook.
	 */
	LB_FIREWALL_NAT = 1 << 0,
	/* What may rules do with TCP packets on lo? See loopback.h. */
	LB_FIREWALL_LOOPBACK = 1 << 1,
	/*
	 * May outgoing TCP be filtered by its source address? With `source: client`, one client's
	 * connection then proves nothing about another's.
	 */
	LB_FIREWALL_SOURCES = 1 << 2,
	/*
	 * Which ports of other hosts may be treated specially? If a TCP connection of this host
	 * passes to one of the other ports, it would pass alike to all of them. A port counts as
	 * special if any condition sets it apart from most ports, and all ports do if a condition
	 * is not understood.
	 */
	LB_FIREWALL_PORTS = 1 << 3,
	/*
	 * At which interfaces may a rule set the MSS of this host's connections? Of its conditions,
	 * only a single interface or a prefix of names is understood. A clamp to the route's MTU
	 * does not count, because every path obeys that MTU.
	 */
	LB_FIREWALL_CLAMPS = 1 << 4,
	/*
	 * Can the fate of this host's TCP connections change although the rules do not? That is so
	 * with limits, times of day, ipsets, queues, and sets whose elements come or expire by
	 * themselves. Of the rules for incoming packets, only an ipset for all ports counts. And
	 * may a rule give TCP connections a helper, or count the open ones? Chains of the type
	 * `nat` are not read.
	 */
	LB_FIREWALL_STEADY = 1 << 5,
};

/* Bits of a set of address families. */
enum { LB_FIREWALL_IPV4 = 1, LB_FIREWALL_IPV6 = 2, LB_FIREWALL_BOTH = 3 };

/* One member for each question. It has a meaning only if the question was asked. */
struct lb_firewall_facts {
	bool nat;
	struct lb_loopback_rules {
		struct lb_port_set zoned; /* they get a zone, or NOTRACK */
		struct lb_port_set marked;
		bool needs_conntrack, reads_marks;
	} loopback;
	uint32_t sources; /* the families that may have such a filter */
	struct {
		struct lb_port_set special;
		bool masquerades; /* a rule may give other connections an address of this host */
	} ports;
	struct lb_clamps clamps;
	struct lb_firewall_steadiness {
		bool varies, helpers, counts;
		bool masks; /* a rule looks up other bits of an address than a prefix in a set */
	} steady;
};

/* How packets come to a rule. */
struct lb_firewall_path {
	uint8_t family;    /* NFPROTO_* of its table */
	bool out;          /* they are on their way out */
	bool nat;          /* in a chain of the type nat */
	uint8_t questions; /* those that are about these packets */
};

/*
 * Gets a chain or a <map> of verdicts to which packets go on. <name> "": there is none. For
 * LB_FIREWALL_STEADY alone, a <map> may also be a set that decides about outgoing packets.
 */
typedef void (*lb_firewall_jump_fn)(void *arg, struct lb_firewall_path path, const char *name,
				    bool map);
/* Adds to <facts> what a rule with NFTA_RULE_EXPRESSIONS <all> may do. */
void lb_firewall_rule_read(struct lb_firewall_facts *facts, struct lb_firewall_path path,
			   const struct nlattr *all, lb_firewall_jump_fn jump, void *arg);

#endif
