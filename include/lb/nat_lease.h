/* SPDX-License-Identifier: MIT */
/*
 * When the path `nat` (lb/nat.h) may use a backend, and which local ports. Its SYN to a backend
 * passes neither OUTPUT nor POSTROUTING, and conntrack does not see it. Leases and claims make up
 * for that. Each daemon has tables of its own for them, which are not pinned.
 *
 * LEASES. A backend has a lease for some time after a socket of the daemon has connected to it, and
 * the host has translated nothing of that connection. A SYN whose turn falls on a backend without a
 * lease stays with the listener. The daemon connects it to that backend, which earns the next
 * lease. Shortly before a lease ends, single SYNs stay with the listener for the same purpose.
 *
 * STEADY. A host is steady while nothing can change the fate of a connection without a word from
 * the kernel (tcp/nat/steady.h). The daemon checks that several times within the length of a lease,
 * and each check renews all leases. A change of the firewall that may concern a backend ends them
 * all. They are given back if the rules soon are as before, apart from those for other addresses.
 * A change of routes ends the leases of the backends whose way has changed. A connect that gets no
 * answer ends the lease of its backend.
 *
 * UPKEEP. So that no client has to earn a lease, the daemon sends backends a SYN of its own, and
 * resets the connection before it is complete (tcp/nat/upkeep.h). It does so only where leases
 * last: for a new backend, after a change, and now and then for one with a few clients. The lease
 * of a busier one ends after some minutes, and a client earns the next. It also renews claims.
 *
 * MARKS. The program marks each backend that it selects, so the daemon need not look at the others.
 * While there are no flows the daemon dozes, and the first mark wakes it up.
 *
 * CLAIMS. Masquerading gives a container any port that is not in conntrack's table. So, where
 * conntrack is in use, the daemon makes entries for the ports that the program will take next. It
 * lists the ports that other connections have. The program asks for more before they run out. On a
 * host without NAT, the daemon answers that all ports are claimed, and makes no entries.
 *
 * LOCAL. Our SYN to a backend on this host begins in PREROUTING, and conntrack follows its
 * connection, so it needs no claim. But it passes the NAT rules of that chain, which the SYN of a
 * socket never does, and a lease says nothing about them. So, where conntrack is in use, the
 * backend's own socket has to show for each flow that the SYN has arrived unchanged
 * (bpf/nat/tcp_local.h). If it has not, the daemon gets the client at once, and also the next ones
 * for a pause that grows with each such MISS. The daemon also gets the clients on this host, and
 * those whose last backend has failed: their packets would carry the conntrack entry of one
 * connection into the other. That also holds for a client on this host whose backend is behind a
 * bridge with br_netfilter.
 *
 * TRANSPARENT. With `source: client` a flow leaves from its client's address and a port of ours.
 * Only a socket with a client's address earns the lease, which so proves that the backend's answers
 * come back. Masquerading never uses a client's address, so there are no claims. The backend has
 * one source, for its route. Its answers may be missing for some clients only, so it has a DOUBT
 * (lb/nat.h) of its own, which stops no other backend. Where the firewall may filter outgoing
 * packets by their source (host/firewall.h), no client can earn a lease for the others.
 *
 * PORTS. A backend with port 0 gets the port that the client used. It has one lease for all plain
 * ports: those that no rule of this host sets apart (host/firewall.h). Other ports neither earn
 * nor use it. A claim names the backend's port, so none can be made ahead. Such a backend is
 * therefore left to the daemon where a rule masquerades. The daemon also repeats each failed try,
 * because only it knows whether the port has to be open (config/portless.h).
 *
 * Tables
 *	lb_nat_terms    struct lb_nat_terms, one
 *	lb_nat_leases   chunks of struct lb_nat_lease, by backend
 *	lb_nat_answers  struct lb_nat_answer_key -> struct lb_nat_answer
 *	lb_nat_taken    lb_nat_taken_key() of a port that another connection has -> when found
 *
 * All times are CLOCK_MONOTONIC.
 */
#ifndef LB_NAT_LEASE_H
#define LB_NAT_LEASE_H

#include <linux/types.h>
#include <stdbool.h>

#include <lb/nat.h>

/* The program uses claims for so long, and asks for new ones from LB_NAT_CLAIM_OLD_NS on. */
#define LB_NAT_CLAIM_NS     30000000000ull
#define LB_NAT_CLAIM_OLD_NS 20000000000ull

/* The lease of a transparent backend where others need none. */
#define LB_NAT_WAY_BACK_NS 1000000000ull

/* The pause after the n-th miss in a row lasts 16^n ms, with n up to this: see LOCAL. */
#define LB_NAT_MISSES_MAX 4u

enum lb_nat_mark {
	LB_NAT_UNMARKED,
	LB_NAT_SELECTED, /* since the daemon last looked */
	LB_NAT_WATCHED,  /* by the daemon, until the backend has had no flow for some seconds */
};

/* The daemon writes it, and the program its last two members. */
struct lb_nat_terms {
	__u64 lease_ns;  /* how long a lease lasts; 0: backends need none */
	__u64 void_ns;   /* the host has changed: older leases and claims do not count */
	__u64 steady_ns; /* when the host was last found STEADY */
	__u32 tracked;   /* 1: conntrack is in use */
	/* atomic: how often a socket has reached a backend that had not answered the path's SYNs */
	__u32 missed;
	__u32 ranges; /* 1: some rule has a wide range of ports (lb/ranges.h) */
	/* For PORTS. */
	__u32 masquerades;
	__u64 plain[65536 / 64]; /* a bit for each port */
	__u32 source_rules;      /* for TRANSPARENT: the result of lb_firewall_source_filters() */
	/* For MARKS. Both are atomic. */
	__u32 dozes; /* 1: the daemon wants LB_NAT_NOTICE_BUSY */
	union {
		__u8 marked[LB_NAT_BACKENDS_MAX + 1]; /* enum lb_nat_mark, by backend */
		__u64 marked_words[(LB_NAT_BACKENDS_MAX + 1) / 8];
	};
};

/* The addresses of a SYN-ACK. If it has found no socket, <daddr> and <dport> are zero. */
struct lb_nat_answer_key {
	lb_ip saddr, daddr;
	lb_port sport, dport;
};

struct lb_nat_answer {
	__u64 ns;
	__u32 ifindex; /* where it came in; 0: lo */
	__u32 pad;
};

struct lb_nat_lease {
	/* The daemon writes these. */
	__u64 granted_ns; /* when the connection that earned the lease began */
	__u64 claimed_ns; /* when the oldest of the claims was made */
	__u64 taken_ns;   /* when a port was last added to lb_nat_taken */
	__u32 claimed;    /* ports are claimed for the values of lb_nat_backend.cursor below this */
	__u32 running_out; /* from this value on, the program asks for more */
	__u8 obstacle; /* enum lb_nat_counter: why no packet can go to the backend; 0: they can */
	__u8 local;    /* 1: the backend is on this host */
	__u8 transparent; /* 1: flows leave from the client's address, see TRANSPARENT */
	/* The program writes these. The daemon clears <asked_ns> when it has answered. */
	union {
		__u8 doubted; /* with <transparent>: the opposite of lb_nat_config.proven */
		__u8 misses;  /* with <local>: how many came in a row */
	};
	/* With <transparent>: like lb_nat_config.asked_ms. With <local>: the last miss. */
	__u32 question_ms;
	__u64 renewal_ns; /* when a SYN last stayed with the listener to renew the lease */
	__u64 asked_ns;   /* when it last asked for claims */
	__u64 rested_ns;  /* when the next long search for a port may begin */
	/* For the daemon: like <granted_ns>, for each of lb_nat_backend.source. */
	__u64 reached_ns[LB_NAT_SOURCES_MAX];
	__u64 tried_ns; /* for the daemon: when its last handshake of UPKEEP began */
	__u64 pause_ns; /* ...and how long the next one has to wait */
	/* The rest is for the daemon too. */
	__u64 proven_ns; /* like <granted_ns>, which giving back moves; or when the lease ended */
	__u64 earned_ns; /* when the connection that earned the lease was complete */
	__u64 busy_ns;   /* when UPKEEP last found that the backend has had new connections */
	__u64 due_ns;    /* when it first found that with a lease that was too old */
	__u32 cursor, due_cursor; /* lb_nat_backend.cursor at these two times */
	__u32 kept;               /* 1: it held when the firewall began to change, see STEADY */
	__u32 pad;
};

/* How long the lease <l> lasts; 0: its backend needs none. */
static inline __u64 lb_nat_lease_ns(const struct lb_nat_terms *t, const struct lb_nat_lease *l)
{
	return t->lease_ns || !l->transparent ? t->lease_ns : LB_NAT_WAY_BACK_NS;
}

/* Whether something that was granted at <since_ns> for <length_ns> still holds. */
static inline bool lb_nat_holds(const struct lb_nat_terms *t, __u64 since_ns, __u64 length_ns,
				__u64 now_ns)
{
	return since_ns > t->void_ns && since_ns + length_ns > now_ns;
}

/* Whether checks of the host renew the leases at present: see STEADY. */
static inline bool lb_nat_is_steady(const struct lb_nat_terms *t, __u64 now_ns)
{
	return t->steady_ns + t->lease_ns > now_ns;
}

/* Whether the backend of <l> has a lease, or needs none. */
static inline bool lb_nat_is_leased(const struct lb_nat_terms *t, const struct lb_nat_lease *l,
				    __u64 now_ns)
{
	__u64 length_ns = lb_nat_lease_ns(t, l);
	__u64 granted_ns = *(const volatile __u64 *)&l->granted_ns;

	/* The way back of a transparent backend may break where no check sees it. */
	return !length_ns || lb_nat_holds(t, granted_ns, length_ns, now_ns) ||
	       (granted_ns > t->void_ns && !l->transparent && lb_nat_is_steady(t, now_ns));
}

/* Whether the lease of <b> is about a client that has used <port>: see PORTS. */
static inline bool lb_nat_covers(const struct lb_nat_terms *t, const struct lb_nat_backend *b,
				 __u16 port)
{
	return b->port || t->plain[port / 64] >> port % 64 & 1;
}

/* Whether the firewall has to see each client of the lease <l>: see TRANSPARENT. */
static inline bool lb_nat_filters_clients(const struct lb_nat_terms *t,
					  const struct lb_nat_lease *l, bool ipv6)
{
	return l->transparent && t->lease_ns && t->source_rules >> ipv6 & 1;
}

/* What keeps all clients of a family from <b>, as a counter, whatever its lease; 0: nothing. */
static inline __u32 lb_nat_lasting_obstacle(const struct lb_nat_terms *t,
					    const struct lb_nat_lease *l,
					    const struct lb_nat_backend *b, bool ipv6)
{
	if (b->ipv6 != ipv6)
		return LB_NAT_COUNT_UP_FAMILY;
	if (l->obstacle)
		return l->obstacle;
	if (lb_nat_filters_clients(t, l, ipv6))
		return LB_NAT_COUNT_UP_LEASE;
	return !b->port && t->masquerades && !l->transparent ? LB_NAT_COUNT_UP_CONNTRACK : 0;
}

/* Whether the backend of <l> is left to the daemon after a miss: see LOCAL. */
static inline bool lb_nat_pauses(const struct lb_nat_terms *t, const struct lb_nat_lease *l,
				 __u64 now_ns)
{
	__u32 misses = l->misses, age_ms;

	if (!misses || !l->local)
		return false;
	age_ms = (__u32)(now_ns / 1000000) - l->question_ms;
	/* The miss may have come in the millisecond of a change of the host. */
	return age_ms < 1u << 4 * misses && now_ns - (age_ms + 1) * 1000000ull > t->void_ns;
}

static inline __u64 lb_nat_taken_key(__u32 backend, __u32 source, __u16 port)
{
	return (__u64)backend << 32 | source << 16 | port;
}

_Static_assert(sizeof(struct lb_nat_lease) == 256, "whole cache lines");

#endif
