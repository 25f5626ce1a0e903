/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* What the programs of tc_nat work on while a flow opens. */
#ifndef LB_BPF_NAT_SCRATCH_H
#define LB_BPF_NAT_SCRATCH_H

#include <lb/graft.h>
#include <lb/nat.h>

#include "graft/packet.h"

/* What nat_change_options() is to change, and what it has found. */
struct nat_options {
	__u32 mss_min, mss_max;
	__u32 refused;   /* bit k: the option of kind k is removed */
	__u32 clock;     /* the new TSval; 0: it is shifted */
	__u32 ts_shift;  /* added to TSval */
	__u32 ecr_shift; /* subtracted from TSecr */
	__u32 tsval;     /* as it came */
	__u8 ts_at;      /* where TSval is in the options; 0: there is none */
	__u8 wscale;
	__u8 has_wscale;
	__u8 fixed; /* an option must not be changed, or its connection not be forwarded */
};

/* Where a client is. */
struct nat_origin {
	lb_mapped_ip addr;
	__u32 ifindex; /* of its route: see struct lb_nat_route */
};

/* What does not fit on a program's stack, one for each CPU. */
struct nat_scratch {
	struct packet p;
	struct lb_graft_leg leg; /* where the flow is to go */
	struct {                 /* a search for a port: see nat/ports.h */
		__u64 now;
		__u32 backend, entry, mss; /* what it is for; <mss> has to fit on the route */
		__u32 turn, source, mtu;   /* what it has found beside <leg> */
		__u32 unfit;               /* sources in a row that were of no use */
		struct nat_origin from;    /* the client that it is for */
		lb_port port;              /* the port that the client used */
		bool transparent;          /* <leg> leaves from the client's address */
	} aim;
	struct { /* from the ticket */
		__u32 rule, backend, load;
	} stamp;
	struct lb_nat_route route; /* to the client */
	struct nat_options o;
	struct lb_nat_client_key client; /* with <rated> */
	bool unknown; /* a lookup has shown that no connection has the addresses of the SYN */
	bool rated;   /* the client needs a token */
	bool locked;  /* the program holds LB_NAT_BUSY of p.entry */
};

/* The packet that this CPU works on. */
struct {
	__uint(type, BPF_MAP_TYPE_PERCPU_ARRAY);
	__uint(max_entries, 1);
	__type(key, __u32);
	__type(value, struct nat_scratch);
} lb_nat_scratch SEC(".maps");

/* The scratch as the program before this one has left it. */
static __always_inline struct nat_scratch *nat_scratch_of(void)
{
	__u32 zero = 0;

	return bpf_map_lookup_elem(&lb_nat_scratch, &zero);
}

static __always_inline struct nat_scratch *nat_scratch_new(void)
{
	struct nat_scratch *r = nat_scratch_of();

	if (r)
		__builtin_memset(r, 0, sizeof(*r));
	return r;
}

/* Writes an address of the packet as four words, IPv4 mapped. */
static __always_inline void nat_map_address(const struct packet *p, bool client, __be32 ret[4])
{
	if (p->ipv6) {
		const __be32 *from =
			client ? p->f.ip6.saddr.in6_u.u6_addr32 : p->f.ip6.daddr.in6_u.u6_addr32;

		for (int i = 0; i < 4; i++)
			ret[i] = from[i];
		return;
	}
	lb_ip_map(ret, client ? p->f.ip4.saddr : p->f.ip4.daddr);
}

/* Writes an address that has IPv4 in its first word as four words, IPv4 mapped. */
static __always_inline void nat_map_leg_address(bool ipv6, const __be32 addr[4], __be32 ret[4])
{
	if (ipv6)
		__builtin_memcpy(ret, addr, 4 * sizeof(*ret));
	else
		lb_ip_map(ret, addr[0]);
}

#endif
