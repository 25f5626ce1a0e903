/* SPDX-License-Identifier: MIT */
/*
 * Queries over netlink, in the network namespace of the caller: interfaces, addresses, TC filters
 * and policy rules. Only lb_netlink_clsact() needs a capability (CAP_NET_ADMIN).
 */
#ifndef LB_HOST_NETLINK_H
#define LB_HOST_NETLINK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <linux/types.h>
#include <net/if.h>

#include "base/addr.h"

struct lb_netlink_iface {
	uint32_t ifindex;
	uint32_t mtu;
	uint32_t ipv6_mtu; /* for IPv6, as a router may have announced it; 0: no IPv6 there */
	uint16_t type;     /* ARPHRD_* */
	bool loopback;     /* its type is ARPHRD_LOOPBACK */
	bool framed;       /* packets have an Ethernet header, as also on loopback */
	bool addressed;    /* it has an IPv4 or a global IPv6 address */
	bool bridge;
	bool calls_netfilter[2]; /* its nf_call_iptables and nf_call_ip6tables, as a bridge */
	bool in_vrf;             /* it is a VRF, or belongs to one */
	uint8_t mac[6];          /* zero: it has no address of this length */
	char name[IF_NAMESIZE];
	char kind[16];   /* such as "veth" or "bond"; "": a card, or lo */
	uint32_t master; /* the bond, bridge or VRF that it belongs to; 0: none */
	uint32_t lower;  /* the interface of this namespace that it is on top of; 0: none */
	bool up, carrier;
	bool backup; /* it belongs to a bond, which drops what arrives here */
};

/*
 * Fills <ret> with the interfaces as they are now. Returns their number, or -errno. Interfaces
 * beyond <max> are left out.
 */
int lb_netlink_ifaces(struct lb_netlink_iface *ret, size_t max);
/* The same for one interface, but without <addressed>. Returns 0 or -errno. */
int lb_netlink_iface(uint32_t ifindex, struct lb_netlink_iface *ret);
/* Whether the name has no character that means something to keepalived or to the shell. */
bool lb_netlink_is_plain_name(const char *name);

/*
 * Hands every address of this host to <fn>, with port 0. Addresses of lo are included, and an
 * address may come twice. 0 or -errno.
 */
int lb_netlink_addresses(void (*fn)(void *arg, const struct lb_addr *addr), void *arg);

enum lb_netlink_parent { LB_NETLINK_INGRESS, LB_NETLINK_EGRESS, LB_NETLINK_ROOT_QDISC };

/* A TC filter. */
struct lb_netlink_filter {
	uint32_t ifindex;
	uint32_t handle;
	uint32_t priority;
	uint32_t program_id; /* 0: it has no BPF program */
	char program[16];    /* name of its BPF program if libbpf attached it; else "" */
};
/*
 * Calls <fn> for every filter of the kind "bpf" at <parent> of <ifindex>, for some perhaps twice.
 * A <priority> other than 0 selects those that have it. 0, also when there are none, or -errno.
 */
int lb_netlink_filters(uint32_t ifindex, enum lb_netlink_parent parent, uint32_t priority,
		       void (*fn)(void *arg, const struct lb_netlink_filter *f), void *arg);
/*
 * Number of filters of any kind at TC ingress of <ifindex> that run before <priority>, or -errno.
 */
int lb_netlink_filters_before(uint32_t ifindex, uint32_t priority);

/*
 * Whether <ifindex> has a filter of any kind at <parent> that <counts>: 1, 0 or -errno. A qdisc of
 * the kind "ingress" shows its filters for LB_NETLINK_EGRESS too.
 */
int lb_netlink_has_filter(uint32_t ifindex, enum lb_netlink_parent parent,
			  bool (*counts)(const struct lb_netlink_filter *f));

struct lb_netlink_qdisc {
	uint32_t ifindex;
	uint32_t handle; /* 0: the kernel has put it there by itself */
	const char *kind;
};
/* Calls <fn> for every qdisc of every interface, for some perhaps twice. 0 or -errno. */
int lb_netlink_qdiscs(void (*fn)(void *arg, const struct lb_netlink_qdisc *q), void *arg);

/* Makes sure that <ifindex> has a clsact qdisc. 0 or -errno. */
int lb_netlink_clsact(uint32_t ifindex);

#endif
