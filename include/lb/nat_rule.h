/* SPDX-License-Identifier: MIT */
/*
 * The rules and backends of the path `nat` (lb/nat.h), as the daemon and the programs share them.
 *
 * LIMITS. Both sides count the connections to a backend in struct lb_nat_backend: the program in
 * <flows>, the daemon in <used>. Each side first adds its connection, then reads the other number
 * (with a full barrier in between), and takes the connection back when the sum exceeds <limit>. So
 * the limit is never exceeded. The program reads <limit> and <out> after that barrier too: once the
 * daemon has changed them, every connection that began by the old values is in <flows>.
 *
 * The limit of a whole rule is kept in the same way, with <used> and <limit> of struct lb_nat_rule.
 * The program has no counter of its own for it: both sides add up <flows> over the list of the
 * rule's backends, from lb_nat_rule.first on. So the flows of every daemon and version count, also
 * those that began without a limit. A walk over the list may miss a flow that moves to another
 * backend, or be led astray by an entry that leaves. Both raise lb_nat_rule.changes, which the
 * walker reads before and after.
 *
 * CHUNKS. The tables of backends, leases and picks grow with the configuration. Each consists of
 * arrays of one size, its chunks, which the daemon adds to a directory (an array of maps). A chunk
 * stays as long as its directory. Versions without chunks have only lb_nat_backends, which is the
 * first chunk of backends.
 */
#ifndef LB_NAT_RULE_H
#define LB_NAT_RULE_H

#include <linux/types.h>

#include <lb/nat_rate.h>
#include <lb/sticky.h>

#define LB_NAT_RULES_MAX 4096u
/* Flows name their backend in 16 bits, and this number stands for none. */
#define LB_NAT_BACKENDS_MAX    65535u
#define LB_NAT_BACKENDS_CHUNK  4096u
#define LB_NAT_BACKENDS_CHUNKS (LB_NAT_BACKENDS_MAX / LB_NAT_BACKENDS_CHUNK + 1)
#define LB_NAT_LISTENERS_MAX   65536u
/* Enough for LB_NAT_RULES_MAX rules with source_hash. A pick takes two bytes. */
#define LB_NAT_PICKS_MAX   (1u << 29)
#define LB_NAT_PICKS_CHUNK (1u << 19)
#define LB_NAT_PICKS_EACH  4u /* the kernel gives each entry of an array 8 bytes */
#define LB_NAT_ROUTES_MAX  65536u
#define LB_NAT_SOURCES_MAX 16u /* own addresses for connections to one backend */

/* An entry of the table of picks. */
struct lb_nat_picks {
	__u16 backend[LB_NAT_PICKS_EACH];
};

/* How a backend is selected, as by the balancing methods of the daemon. */
enum lb_nat_method {
	LB_NAT_BY_TURN,   /* the picks one after the other */
	LB_NAT_BY_CLIENT, /* the pick at a hash of the client's address */
	LB_NAT_BY_TWO,    /* the less busy one of two different random backends */
	LB_NAT_BY_LOAD,   /* the least busy one of all picks, LB_NAT_LOAD_MAX at most */
	LB_NAT_BY_ORDER,  /* the first pick with capacity, among the first LB_NAT_LOAD_MAX */
};
/* The search takes time for each backend. With more, the daemon's heap is the better way. */
#define LB_NAT_LOAD_MAX 1024u
/* Slots that source_hash looks at for one client. After them, only the daemon can select. */
#define LB_NAT_HASH_ATTEMPTS 5u

/* Earlier versions may have left 1 << 7 set. */
enum lb_nat_rule_flag {
	/* It has access lists, in lb_acl_v4 and lb_acl_v6 (lb/admit.h). */
	LB_NAT_RULE_LISTS = 1 << 1,
	LB_NAT_RULE_RATES = 1 << 2,  /* its clients need tokens */
	LB_NAT_RULE_STICKY = 1 << 5, /* the programs select no backend: see lb/sticky.h */
	/* A cluster shares its rates (lb/quota.h). They are those of all nodes together. */
	LB_NAT_RULE_SHARED_RATES = 1 << 4,
	LB_NAT_RULE_SHARED_SLOTS = 1 << 6, /* a cluster shares its limits of connections */
};

struct lb_nat_rule {
	/* Its picks: <picks_at> is the number of the first one. One write of 8 bytes changes both.
	 * Without picks, the rule is not on this path. */
	union {
		__u64 picks;
		struct {
			__u32 picks_at, picks_count;
		};
	};
	__u32 turn;      /* atomic: number of picks so far; the program writes it */
	__u32 name_hash; /* for lb_graft.rule_hash */
	__u8 method;     /* enum lb_nat_method */
	__u8 tries;      /* backends that one client may try, here and in the daemon */
	/* atomic: 1 while clients wait in the rule's queue. SYNs then go to the listener, so that
	 * no new client overtakes them. */
	__u8 queued;
	__u8 flags;        /* atomic: enum lb_nat_rule_flag */
	__u32 silent_ms;   /* a backend that has not answered after this time counts as failed */
	__u64 shared_name; /* for lb_quota_key() */
	/* Not 0: the daemon may still serve a client that has had <tries>. */
	__u32 backups;
	/* The rule's own limit: see LIMITS. All are atomic. */
	__u32 limit;       /* connections it may have; 0: no limit */
	__u32 used;        /* with a limit: connections that the daemon has */
	__u8 limit_queued; /* like <queued>, for clients that wait because of <limit> */
	__u8 header;       /* the version of the PROXY header that backends get; 0: none */
	/*
	 * atomic. By the client's family, 1 for IPv6: the enum lb_nat_counter that holds for all
	 * its backends, or 0. Such a SYN gets no ticket, which would only cost time.
	 */
	__u8 barred[2];
	__u32 first;   /* 1 + its first backend; 0: it has none */
	__u32 changes; /* counts on when a walk over its backends may go wrong */
	__u32 pads[1];
	__u32 client_limit_id; /* lb_quota_limit() of <client_rate> */
	/* With LB_NAT_RULE_RATES. */
	struct lb_rate client_rate, rule_rate;
	__u64 full_ns;       /* atomic: the bucket of all clients together */
	__u32 ipv6_prefix;   /* IPv6 clients that share a prefix of this many bits count as one */
	__u32 rule_limit_id; /* lb_quota_limit() of <rule_rate> */
	__u64 spilled_ns;    /* atomic: the daemon has buckets that are not full before this time */
	union lb_sticky_rule sticky; /* with LB_NAT_RULE_STICKY */
};

/* An own address of connections to a backend, and how they leave. */
struct lb_nat_source {
	lb_ip addr;
	__u32 ifindex; /* 0: the backend is on this host */
	__u32 hop;     /* index in lb_graft_hops; 0: the kernel looks up the gateway */
	__u32 mtu;
	__u32 closed; /* 1: there is no route at the moment */
};

/* How a try to connect to a backend has failed. */
enum lb_nat_failure {
	LB_NAT_REFUSED,
	LB_NAT_SILENT, /* only programs of earlier versions count it */
	LB_NAT_UNREACHABLE,
	LB_NAT_STALE, /* an old connection on our port has answered */
	LB_NAT_FAILURE_MAX_
};

/*
 * A bit of lb_nat_backend.out: an earlier tier serves, and the program's picks may be older. Sticky
 * clients may stay with the backend all the same.
 */
#define LB_NAT_STANDS_BY (1u << 9)

struct lb_nat_backend {
	/* The daemon writes this cache line. */
	lb_ip addr;
	lb_port port;
	__u8 ipv6;
	__u8 in_use;        /* 1: the entry belongs to a backend */
	__u32 out;          /* not 0: the backend gets no new connection */
	__u32 limit;        /* connections it may have; 0: no limit */
	__u32 used;         /* atomic: connections that the daemon has to it */
	__u32 source_count; /* 1..LB_NAT_SOURCES_MAX; 0: there is none, so it is not used */
	__u32 rule;
	__u32 weight; /* for the methods that compare loads; at least 1 */
	/*
	 * For LB_NAT_BY_TWO: the backend's picks stand together, <own_picks> of them from
	 * <own_picks_at> on, which counts from the rule's first pick.
	 */
	__u32 own_picks_at, own_picks;
	__u32 host_bits; /* last bits of <addr> in which its neighbours differ (source/origin.h) */
	__u64 id;        /* the daemon's id of the backend */
	/* The program writes this one: all are atomic. */
	__u32 flows;  /* connections of this path, those that are being opened included */
	__u32 half;   /* those whose client has not completed the handshake */
	__u32 cursor; /* counts on: the next local port */
	__u32 spare;
	__u64 begun;
	__u32 failed[LB_NAT_FAILURE_MAX_]; /* how often a try has failed */
	__u32 next; /* the daemon writes it: 1 + the next backend of the rule; 0: none */
	__u32 pads[5];
	struct lb_nat_source source[LB_NAT_SOURCES_MAX];
};

/* Whether clients wait for a slot: of the rule, or at a backend. */
static inline int lb_nat_has_waiters(const volatile struct lb_nat_rule *rule)
{
	return rule->queued | rule->limit_queued;
}

/* The source and the local port that the value <turn> of lb_nat_backend.cursor stands for. */
static inline __u32 lb_nat_source_of(__u32 turn, __u32 sources)
{
	return turn % sources;
}

static inline __u16 lb_nat_port_of(__u32 turn, __u32 sources, __u16 port_min, __u32 ports)
{
	return (__u16)(port_min + turn / sources % ports);
}

_Static_assert(sizeof(struct lb_nat_rule) == 128, "two cache lines");
_Static_assert(__builtin_offsetof(struct lb_nat_rule, client_rate) == 64, "the second line");
_Static_assert(__builtin_offsetof(struct lb_nat_backend, flows) == 64, "the program's line");
_Static_assert(sizeof(struct lb_nat_source) == 32, "no holes");
_Static_assert(sizeof(struct lb_nat_backend) == 640, "whole cache lines");

#endif
