/* SPDX-License-Identifier: MIT */
/*
 * Types and functions of the files share*.c, for these files only. Rates are in thousandths of a
 * token per second, and tokens in billionths, so a rate times microseconds gives tokens.
 * Connections are counted in thousandths, too, but always whole ones.
 */
#ifndef LB_CLUSTER_SHARE_STATE_H
#define LB_CLUSTER_SHARE_STATE_H

#include "cluster/share.h"

#define TOKEN LB_SHARE_TOKEN

/* The state of a key between this node and another one. */
struct pair {
	/*
	 * <lent> is leased to the other node. That node may still spend <feared>, until <feared_us>
	 * at the latest, because it may not know yet that <lent> was reduced.
	 */
	uint64_t lent, feared, feared_us;
	uint64_t lowered_us; /* stamp of the message that lowered <lent> */
	/* Leased from the other node until <borrowed_us>. */
	uint64_t borrowed, borrowed_us;
	/*
	 * Connections only. <kept>: this node's connections that use the other node's quota, or may
	 * do so by the next tick. <claimed>: the other node's connections that use this node's
	 * quota, as it reports. <excess>: the other node's connections beyond every quota.
	 */
	uint64_t kept, claimed, excess;
	bool answer; /* the next message must tell the other node <kept> */
	/* The demand of the other node, valid until <wanted_us>. */
	uint64_t demand, wanted_us;
};

struct key {
	bool held;     /* a limit of connections, else of a rate */
	bool young;    /* the demand of this node is not known yet */
	uint32_t next; /* the next key in the hash chain: its index + 1, 0: none */
	uint64_t key;
	struct lb_share_label label;
	struct lb_share_limit limit; /* burst 0: no caller on this node has asked for it */
	/* What this node may spend per second, valid until <share_us>. */
	uint64_t share, share_us;
	uint64_t demand;
	uint32_t asked;  /* number of asks since <since_us> */
	uint32_t missed; /* SYNs since then that the kernel refused */
	uint64_t since_us;
	/*
	 * Connections: <used> are open, <excess> of these are beyond every quota, and <lacked> were
	 * refused, which counts as demand until <short_us>.
	 */
	uint64_t used, excess;
	uint64_t lacked, short_us;
	struct pair *pairs; /* one for each entry of lb_share.nodes */
};

struct node {
	uint64_t id; /* 0: this entry is free */
	bool there;
	uint32_t session;
	uint64_t stamp_us; /* stamp of its last message, on its own clock; 0: none yet */
	/* stamp of the last message from this node that it had received, on this node's clock */
	uint64_t heard_us;
	uint32_t size; /* number of nodes that it divides limits by; 0: not known */
};

struct lb_share {
	struct lb_share_params params;
	struct node *nodes;
	uint32_t nodes_count;    /* entries that are or were in use */
	uint32_t pairs_capacity; /* number of <pairs> that each key has memory for */
	struct key *keys;
	uint32_t keys_count; /* entries in use */
	uint32_t *heads;     /* hash chains, as many as keys_max */
	uint32_t known;      /* number of nodes, including this one and those that are leaving */
	uint32_t leaving;    /* number of nodes that have left, but count until <left_us> */
	uint64_t left_us;
	uint32_t next_node; /* the next one that gets a message */
	uint32_t next_key;  /* the next one to examine for eviction */
	uint64_t tick_us, stamp_us;
	bool strangers; /* other nodes have reported unknown keys of connections */
	struct lb_share_counts counts;
	struct lb_share_home home; /* has a quota for each entry of <keys> */
	/* The home while there is no other. */
	struct lb_quota_node own_node;
	struct lb_quota *own_quotas;
};

/* --- share.c ---------------------------------------------------------------------------------- */
/* Finds a tracked key. NULL: the key is not tracked. */
struct key *share_find(const struct lb_share *s, uint64_t key);
/* Tracks a key of connections (<held>) or of a rate. NULL: there is no room for it. */
struct key *share_add(struct lb_share *s, uint64_t key, bool held, uint32_t most, uint64_t now_us);
/* Finds a node. <id> 0 finds a free entry. NULL: there is none. */
struct node *share_node(const struct lb_share *s, uint64_t id);

/* Returns the duration of a loan. */
uint64_t share_loan_us(const struct lb_share *s);
/* This node's own quota of the limit of <k>. */
uint64_t share_safe(const struct lb_share *s, const struct key *k);
/* The part of the own quota that this node needs itself and does not lease to others. */
uint64_t share_need(const struct lb_share *s, const struct key *k);
void share_set_limit(struct lb_share *s, struct key *k, uint32_t most, uint64_t now_us);
/*
 * Computes the share again, at which the bucket fills from now on. To be called after a change of
 * anything that the share depends on.
 */
void share_refill(struct lb_share *s, struct key *k, uint64_t now_us);

/*
 * Connections only. Returns how much of <amount>, which was offered a moment ago, can be leased to
 * <node>. When the function returns, this node no longer admits connections that need this part of
 * its quota.
 */
uint64_t share_held_spare(struct lb_share *s, struct key *k, uint32_t node, uint64_t amount,
			  uint64_t now_us);
/*
 * The quota for a demand of <demand> connections, with a reserve so that the next ones need not
 * wait.
 */
uint64_t share_held_wish(uint64_t demand);
/*
 * Returns the demand to report to <node>. For connections it leaves out what the nodes before
 * <node> lease to this one, so that no demand is reported twice. For a rate it is the whole demand.
 */
uint64_t share_held_demand(const struct key *k, uint32_t node, uint64_t now_us);
/*
 * Connections only. <node> has received the messages up to <stamp_us>. It keeps <kept> connections
 * that use this node's quota, and has <excess> connections beyond every quota.
 */
void share_held_heard(struct key *k, uint32_t node, uint64_t stamp_us, uint64_t kept,
		      uint64_t excess);
/* <node> has restarted, and its former connections have ended. */
void share_held_new_life(struct key *k, uint32_t node);

/*
 * Returns how much of this node's quota <node> may use: what is leased to it, or what it reports to
 * keep, whichever is more.
 */
uint64_t share_away(const struct key *k, uint32_t node);
/*
 * What share_away() returns, plus the connections of <node> beyond every quota. This node must not
 * use any of it.
 */
uint64_t share_barred(const struct key *k, uint32_t node);
/* Returns how much could be leased to <node>. The loan begins only when a message tells <node>. */
uint64_t share_offer(const struct lb_share *s, const struct key *k, uint32_t node, uint64_t now_us);
/* Records that a message with <stamp_us> has leased <amount> to <node>. */
void share_lend(struct lb_share *s, struct key *k, uint32_t node, uint64_t amount,
		uint64_t stamp_us, uint64_t now_us);
/* Rates only. <node> has received the messages up to <stamp_us>. */
void share_heard(struct lb_share *s, uint32_t node, uint64_t stamp_us, uint64_t now_us);

/* --- share_quota.c ---------------------------------------------------------------------------- */
struct lb_quota *share_quota(const struct lb_share *s, const struct key *k);
/* Returns the tokens in the bucket of <k>, and its terms in *ret. */
int64_t share_tokens(const struct lb_share *s, const struct key *k, uint64_t now_us,
		     struct lb_quota_now *ret);
/* Lets the bucket fill at the share of <k>, and at <alone> once a loan has ended. */
void share_set_terms(struct lb_share *s, const struct key *k, uint64_t alone, bool lent,
		     uint64_t now_us);
/* Fills the bucket, except for <lacks>. */
void share_fill(struct lb_share *s, const struct key *k, uint64_t lacks, uint64_t now_us);
/* Adds the requests of the kernel's programs to those of <k>. */
void share_collect(struct lb_share *s, struct key *k);
/* The next three set the members of lb/quota.h with these names. */
void share_set_slots(const struct lb_share *s, const struct key *k, uint32_t slots);
void share_set_slots_until(struct lb_share *s, uint64_t until_us);
void share_set_sizes(struct lb_share *s);
/* Lets the programs find the quota of <k>. */
void share_list(struct lb_share *s, const struct key *k);
/* Takes the quota of <k> from the programs, and clears it. */
void share_unlist(struct lb_share *s, const struct key *k);

/* --- share_message.c -------------------------------------------------------------------------- */
/* Sends a message to <node>. Returns false if there is nothing to say. */
bool share_send_to(struct lb_share *s, uint32_t node, uint64_t now_us);

static inline uint64_t share_smaller(uint64_t a, uint64_t b)
{
	return a < b ? a : b;
}

static inline uint64_t share_larger(uint64_t a, uint64_t b)
{
	return a > b ? a : b;
}

#endif
