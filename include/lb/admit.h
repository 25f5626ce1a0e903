/* SPDX-License-Identifier: MIT */
/*
 * Admission: which clients may open a connection to which rule. The daemon owns the policy and
 * enforces all of it when it accepts; the programs at XDP and TC ingress look at the same tables
 * and refuse the SYN of a client that would be refused, before it costs a socket.
 *
 * The programs only ever refuse a SYN for an address and port that a rule listens on, in a frame
 * for this host, and only while the daemon lives (<lease_ns>). They pass every SYN that they cannot
 * decide about: the daemon checks it when it accepts.
 *
 * ACCESS LISTS. `allow_list` and `deny_list` become one sorted list of the addresses at which the
 * verdict changes. That list is stored as a static search tree whose nodes are cache lines:
 *
 *	node n has the keys key[0] < key[1] < ..; child c of node n is node n * (keys + 1) + c + 1.
 *
 * The verdict for an address is that of the greatest key that is not beyond it. The last node that
 * the search reaches holds it:
 *
 *	bit c of <verdicts>: 1 when addresses just before key[c] (and after key[c - 1]) are allowed.
 *
 * Unused keys hold the greatest address. The verdict at and after such a key is that of the
 * greatest address itself.
 */
#ifndef LB_ADMIT_H
#define LB_ADMIT_H

#include <linux/types.h>

#include <lb/address.h>

/*
 * The version of struct lb_admit_meta, which is all that a daemon of another version reads: each
 * daemon makes its own tables and programs. Raised when the layout or meaning of that struct
 * changes.
 */
#define LB_ADMIT_ABI 1

#define LB_ADMIT_RULES_MAX     4096u   /* rules whose clients the programs can refuse */
#define LB_ADMIT_LISTENERS_MAX 65536u  /* addresses and ports that all rules listen on */
#define LB_ADMIT_REFUSED_MAX   131072u /* entries of lb_refused: clients without a token */
#define LB_ADMIT_IFACES_MAX    4096u   /* entries of lb_admit_cards: a power of two */
/* SYNs that lb_admit_refusal.refused counts. Then CPUs in a flood no longer share a cache line. */
#define LB_ADMIT_COUNTED_MAX 1024u

/* The key of lb_listeners. */
struct lb_admit_listener {
	lb_mapped_ip addr;
	lb_port port;
	__u8 pad[2];
};

/* How the programs refuse the SYN of a client that exceeds a rate. */
enum lb_admit_refuse {
	/* With a TCP reset, but no more than LB_ADMIT_RESETS_MAX for each connection that the
	 * daemon refuses. Further SYNs are dropped: they are a flood. */
	LB_ADMIT_REFUSE_AUTO,
	LB_ADMIT_REFUSE_RESET,
	LB_ADMIT_REFUSE_DROP,
};
#define LB_ADMIT_RESETS_MAX 16u

/* An entry of lb_admit_rules: the limits of the rule that has the same index. */
struct lb_admit_rule {
	/* CLOCK_MONOTONIC: the rule's SYNs are refused until then, as all its clients together have
	 * used up the rate. 0: they are not. */
	__u64 refused_until_ns;
	__u8 acl;         /* 1: the rule has access lists, at its index in lb_acl_v4 and _v6 */
	__u8 rate_limit;  /* 1: the rule has a rate limit, so its clients may be in lb_refused */
	__u8 ipv6_prefix; /* IPv6 clients that share a prefix of this many bits count as one */
	__u8 refuse;      /* enum lb_admit_refuse */
	__u32 refused;    /* atomic: as lb_admit_refusal.refused, for <refused_until_ns> */
};

/* A client of a rule: the key of lb_refused. An IPv6 address is cut to the rule's <ipv6_prefix>. */
struct lb_admit_client {
	__u32 rule;
	lb_mapped_ip addr;
};
/*
 * The value in lb_refused. When the table is full, the daemon alone refuses further clients.
 */
struct lb_admit_refusal {
	__u64 until_ns; /* CLOCK_MONOTONIC: the client's SYNs are refused until then */
	/* atomic: SYNs that the programs have refused since the daemon refused this client. They
	 * are part of what the client asks for. Counted up to LB_ADMIT_COUNTED_MAX. */
	__u32 refused;
	__u32 pad;
};

struct lb_admit_meta {
	__u64 lease_ns; /* the deadline, CLOCK_MONOTONIC: after it, nothing is dropped */
	__u32 instance; /* the daemon's instance: a hash of its name */
	__u32 abi;
};

/*
 * lb_admit_cards: an interface's own MAC address. XDP sees frames before the kernel has compared
 * their destination with it. The index in the table is the interface's modulo the size of the
 * table. When two interfaces share an entry, the program passes all frames of the one that it does
 * not name.
 */
struct lb_admit_card {
	__u32 interface; /* its ifindex; 0: the entry is empty */
	lb_mac mac;
	__u8 pad[2];
};

/* The keys of access lists, in host order: an IPv4 address, and one half of an IPv6 address. */
typedef __u32 lb_acl_ipv4;
typedef __u64 lb_acl_half;

/* A node of an access list: one cache line for IPv4, two for IPv6. */
#define LB_ACL_V4_KEYS 15
struct lb_acl_v4_node {
	lb_acl_ipv4 key[LB_ACL_V4_KEYS];
	__u32 verdicts;
};
#define LB_ACL_V6_KEYS 7
struct lb_acl_v6_node {
	struct {
		lb_acl_half high, low;
	} key[LB_ACL_V6_KEYS];
	__u32 verdicts;
	__u32 pad[3];
};
/*
 * Levels of an access list's search tree: enough for 16 million addresses where the verdict
 * changes.
 */
#define LB_ACL_LEVELS 8

/* The hook that decided about a SYN. */
enum lb_admit_hook {
	LB_ADMIT_HOOK_XDP,
	LB_ADMIT_HOOK_TC,
	LB_ADMIT_HOOK_MAX_,
};

/* What became of a SYN. */
enum lb_admit_verdict {
#define LB_ADMIT_VERDICT(symbol, word, help) LB_ADMIT_##symbol,
#include <lb/admit_verdicts.def>
#undef LB_ADMIT_VERDICT
	LB_ADMIT_VERDICT_MAX_
};

/* An entry of lb_admit_count (per CPU): the SYNs of one rule at one hook, by verdict. */
struct lb_admit_counts {
	__u64 n[LB_ADMIT_VERDICT_MAX_];
	__u64 resets; /* refused SYNs that were answered with a reset; the others were dropped */
};

/*
 * The counters take memory on every possible CPU, so they come in chunks for this many rules. The
 * daemon puts a chunk, named lb_admit_count, into lb_admit_chunks before one of its rules listens.
 */
#define LB_ADMIT_CHUNK_RULES   64u
#define LB_ADMIT_CHUNK_ENTRIES (LB_ADMIT_CHUNK_RULES * LB_ADMIT_HOOK_MAX_)
#define LB_ADMIT_CHUNKS_MAX    (LB_ADMIT_RULES_MAX / LB_ADMIT_CHUNK_RULES)

/* The index of the counters in their chunk. */
static inline __u32 lb_admit_counts_at(__u32 rule, enum lb_admit_hook hook)
{
	return rule % LB_ADMIT_CHUNK_RULES * LB_ADMIT_HOOK_MAX_ + hook;
}

/*
 * The only entry of lb_admit_notes, from which the debug log names refused clients. A program
 * writes a note only if the place for its client is free, and the daemon frees all places once a
 * second. So a flood only reads this memory, and one client cannot take the places of the others.
 */
#define LB_ADMIT_NOTES     16u
#define LB_ADMIT_NOTE_BUSY 0xffu
struct lb_admit_notes {
	__u32 round; /* the daemon raises it, so that other clients share a place each time */
	struct lb_admit_note {
		/* atomic. LB_ADMIT_PASSED: the place is free; LB_ADMIT_NOTE_BUSY: it is written */
		__u32 verdict;
		struct lb_admit_client client;
	} all[LB_ADMIT_NOTES];
};

_Static_assert(sizeof(struct lb_admit_listener) == 20, "no holes: it is hashed");
_Static_assert(sizeof(struct lb_admit_client) == 20, "no holes: it is hashed");
_Static_assert(sizeof(struct lb_admit_refusal) == 16, "no holes");
_Static_assert(sizeof(struct lb_admit_card) == 12, "no holes");
_Static_assert(sizeof(struct lb_admit_rule) == 16, "as the daemon maps it");
_Static_assert(sizeof(struct lb_acl_v4_node) == 64, "a cache line");
_Static_assert(sizeof(struct lb_acl_v6_node) == 128, "two cache lines");

#endif
