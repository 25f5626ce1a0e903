/* SPDX-License-Identifier: MIT */
/* The kernel's policy rules (`ip rule`), and whether they match the answers of our listeners. */
#ifndef LB_HOST_IP_RULES_H
#define LB_HOST_IP_RULES_H

#include <netinet/in.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <lb/nat.h>

/* Rules of one address family that may match answers. */
#define LB_IP_RULES_MAX 4096u

/* Whether a condition holds for a set of packets. Later values are less certain. */
enum lb_match {
	LB_MATCH_NO,
	LB_MATCH_YES,
	LB_MATCH_SOME,    /* for some; a route lookup by a BPF program tells for which */
	LB_MATCH_UNKNOWN, /* it depends on the socket's user, which that lookup lacks */
};

struct lb_listeners {
	const struct lb_nat_listener *all; /* some may stand for a prefix: lb_nat_listener_for() */
	size_t count;
	bool udp;    /* the list is empty, and stands for UDP sockets with any address and port */
	bool ranges; /* a listener may have further ports */
};

static inline uint8_t lb_listeners_protocol(const struct lb_listeners *listeners)
{
	return listeners->udp ? IPPROTO_UDP : IPPROTO_TCP;
}

/* A condition on this host's address and port. */
struct lb_local_side {
	struct lb_nat_prefix from;
	uint16_t port_min, port_max, port_mask; /* the masked port is in this range */
};
/* Whether it holds for no, all or some of those listeners that have the address family. */
enum lb_match lb_local_side_match(const struct lb_local_side *side, bool ipv6,
				  const struct lb_listeners *listeners);

struct lb_ip_rule {
	uint32_t priority;
	uint32_t table;   /* FR_ACT_TO_TBL */
	uint32_t target;  /* FR_ACT_GOTO: a priority */
	int32_t suppress; /* routes with a prefix up to this length do not count; -1: all do */
	uint8_t action;   /* FR_ACT_* */
	bool inverted;
	struct lb_nat_prefix to;
	struct lb_local_side side;
	enum lb_match sides; /* <side>, for the listeners that the rules were read for */
	enum lb_match rest;  /* all conditions but <to> and <side> */
};

/* The rules of one address family that may match answers, in the kernel's order. */
struct lb_ip_rules {
	struct lb_ip_rule *all;
	size_t count;
	/* The route lookup for a forwarded packet may match other rules than that of a socket. */
	bool by_socket;
};

/*
 * Reads the rules for answers of <listeners>: packets without a mark, from a socket that is
 * bound to no interface. <ret> has IPv4 first, then IPv6. Returns 0, -E2BIG or -errno.
 */
int lb_ip_rules_read(const struct lb_listeners *listeners, struct lb_ip_rules ret[2]);
void lb_ip_rules_free(struct lb_ip_rules rules[2]);

/*
 * Whether <rule> matches answers to <clients>, given that its local side matches as <side> says.
 * rule->to must not be a proper part of <clients>.
 */
enum lb_match lb_ip_rule_match(const struct lb_ip_rule *rule, const struct lb_nat_prefix *clients,
			       enum lb_match side);

/* Whether any rule matches packet marks (fwmark); true when that is unknown. */
bool lb_ip_rules_match_marks(void);
struct lb_port_set;
/* Adds the ports that any rule names with `dport`. 0 or -errno. */
int lb_ip_rules_add_ports(struct lb_port_set *ports);
/* Calls <fn> with the `from` of each rule that has one, for some perhaps twice. 0 or -errno. */
int lb_ip_rules_each_source(void (*fn)(void *arg, const struct lb_nat_prefix *from), void *arg);

#endif
