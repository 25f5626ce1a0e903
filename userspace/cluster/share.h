/* SPDX-License-Identifier: MIT */
/*
 * Shared limits: one limit for all nodes of a cluster. Of a limit of R tokens per second, each of N
 * nodes has its own quota, R / N. It leases the part that it does not need to nodes that lack
 * quota. A node may spend its own quota, minus what it has leased to others, plus what others have
 * leased to it. So all nodes together spend R at most, no matter which messages are lost. The nodes
 * do not count tokens together; they only make sure that no two nodes use the same quota.
 *
 *	A: "key k: you may have 150/s"  ----->  B spends 150/s more, until the loan is over;
 *	A spends 150/s less                     every message of A prolongs it
 *	A: "key k: you may have 50/s"   ----->  B spends 50/s more, and says that it heard it;
 *	                                <-----  only then, or when the loan is over for certain,
 *	A takes back 100/s
 *
 * A loan is leased quota with a time limit. No clock is compared with another one. For B, the loan
 * runs from the time, by B's clock, at which B sent the last message that A had received. For A, it
 * runs from the time, by A's clock, at which A sent the loan, and lasts an eighth longer. A node
 * that is cut off can prolong neither its own loans nor those of others. So on each side of a
 * partition all nodes are back at their own quota after the duration of a loan, and when the
 * partition heals there is nothing to pay back.
 *
 * A node that lacks quota reports its demand. A node with spare quota divides it in proportion to
 * what the others lack. Nodes exchange only keys for which a node lacks quota. Every
 * LB_SHARE_TICK_MS a node sends at most LB_SHARE_FANOUT others one datagram each, with the keys of
 * the highest demand first. This bounds the traffic. In a large cluster quota therefore moves more
 * slowly, and loans last longer.
 *
 * N is the number of nodes that the cluster should have: those that are present, and those that are
 * silent but not yet forgotten, and at least size_min. While some nodes have not yet heard of
 * others, all nodes together may exceed the limit; lb_share_bound() says by how much. It does not
 * cover two cases. One is nodes with different limits for the same key. The other is a node that
 * restarts while it has leased quota to others: until the loan is over, both that node and the
 * borrower spend it.
 *
 * A key is tracked from when this node or another one lacks quota for it. Before that, the caller
 * applies this node's own quota with a bucket of its own. Tokens that this bucket lacks when
 * tracking begins are missing in the key's bucket, too.
 *
 * Connections: of a limit of M connections at a time each node has its own quota of M / N, in whole
 * connections. The remainder goes to nodes that a hash chooses, one connection each. Quota is
 * leased in the same way, but an open connection cannot be taken back: the quota that it uses
 * returns when it ends. So a borrower reports with each message how many connections it keeps.
 * Leased quota does not return by a timeout, and a silent borrower keeps all of it. A node may have
 * more connections than all its quota allows, because other nodes have joined, the limit was
 * reduced, or the lending node has restarted. It reports this excess to all other nodes, and each
 * of them leaves as much of its own quota unused. So all nodes together have M connections at most
 * as long as the set of nodes stays the same, and no connection has to be closed. A node that has
 * just joined may use its own quota before it hears of an excess.
 *
 * Demand of a rate also includes SYNs that the kernel refused (lb_share_missed()), although their
 * addresses may be forged. Otherwise a node would lease no quota for clients that the kernel keeps
 * away from it. This is what a flood of forged SYNs can do:
 *
 *	- Nothing without a real client that exceeds its quota at this node. Each of its
 *	  connections that completes the handshake and is refused vouches for up to
 *	  LB_SHARE_MISSED_MAX SYNs.
 *	- With such a client, the flood can raise this node's demand up to the limit. Other nodes
 *	  then lease it quota that they do not need. A node takes quota back when its own clients
 *	  come, so the flood cannot take the own quota of a node from its clients.
 *	- While clients of several nodes want more than the own quota there, the node with the
 *	  flood gets a larger part of what is left.
 *
 * What this node may spend is kept as in lb/quota.h, so that the kernel's programs can spend it too
 * (lb_share_move()). Their requests count as demand.
 *
 * Deterministic: time and the network are arguments. Time is that of a clock that is never set.
 * Only one thread at a time may use a struct lb_share. Memory is limited to keys_max keys, each
 * with an entry per node.
 */
#ifndef LB_CLUSTER_SHARE_H
#define LB_CLUSTER_SHARE_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <lb/quota.h>

#define LB_SHARE_TICK_MS  100u
#define LB_SHARE_FANOUT   8u
#define LB_SHARE_LOAN_MS  1000u /* shortest duration of a loan */
#define LB_SHARE_KEYS_MAX 4096u
/* SYNs that lb_share_missed() counts for each refused connection. */
#define LB_SHARE_MISSED_MAX 16u
/* Largest limit that can be shared. */
#define LB_SHARE_LIMIT_MAX 1000000000u
#define LB_SHARE_RULE_MAX  129u

struct lb_share;

/* A limit for all nodes together. */
struct lb_share_limit {
	uint32_t most;  /* tokens a second, or connections; 1..LB_SHARE_LIMIT_MAX */
	uint32_t burst; /* tokens; connections have none */
};

/* Readable name of a key. It also tells keys apart whose hashes are equal. */
struct lb_share_label {
	char rule[LB_SHARE_RULE_MAX]; /* "": no caller on this node has asked for the key */
	uint8_t kind;                 /* enum lb_share_kind */
	uint8_t addr[16]; /* of a client or a backend; all zero: the limit of the whole rule */
	uint16_t port;    /* of a backend */
};

/* The connections that this node has for a key. */
struct lb_share_use {
	uint32_t most;   /* the current limit; 0: no rule on this node has it any more */
	uint32_t used;   /* open connections */
	uint32_t wanted; /* additional connections that clients wait for */
};

struct lb_share_params {
	uint64_t self;     /* id of this node */
	uint32_t session;  /* random number, a new one at each start */
	uint32_t size_min; /* smallest number of nodes that limits are divided by */
	uint32_t nodes_max, keys_max;
	/* Sends <bytes>, at most <section_max>, to <node>. Must not call functions of this file. */
	void (*send)(void *arg, uint64_t node, const uint8_t *bytes, size_t len);
	/*
	 * Called at least once a tick for each key of connections that a caller on this node has
	 * asked for. From now on no new connection may raise the number of open ones above <max>.
	 * Once that is in force, the function counts the connections into *ret. NULL: this node has
	 * no limits of connections. Must not call functions of this file.
	 */
	void (*use)(void *arg, const struct lb_share_label *label, uint32_t max,
		    struct lb_share_use *ret);
	void *arg;
	size_t section_max;
};

/* Memory for the quotas that others use, too. */
struct lb_share_home {
	struct lb_quota_node *node;
	struct lb_quota *quotas; /* keys_max of them, all zero */
	/* The quota of <key> is now at <index>, or gone. Must not call functions of this file. */
	void (*add)(void *arg, uint64_t key, uint32_t index);
	void (*remove)(void *arg, uint64_t key);
	void *arg;
};

/* A request for one token or connection. */
struct lb_share_ask {
	uint64_t key;
	struct lb_share_limit limit;
	const struct lb_share_label *label;
	/* Rates only: what the caller's own bucket lacks to be full, in parts of LB_SHARE_TOKEN. */
	uint64_t lacks;
};

enum lb_share_verdict {
	LB_SHARE_HAS,
	LB_SHARE_REFUSED,
	/*
	 * The key is not tracked, or another label has the same key. The caller applies
	 * lb_share_safe() itself.
	 */
	LB_SHARE_UNTRACKED,
};

struct lb_share_counts {
	uint64_t sent, sent_bytes, received, malformed;
	uint64_t stale;     /* dropped: older than the last one, or from an unknown node */
	uint64_t untracked; /* number of times that a key could not be tracked */
};

struct lb_share_view {
	uint64_t key;
	const struct lb_share_label *label; /* valid during the call only */
	struct lb_share_limit limit;
	/* Values of this node, in thousandths of a token per second, or of a connection. */
	uint64_t demand, safe, lent, borrowed, share;
	uint64_t used; /* open connections, in thousandths */
};

/* Returns 0, -EINVAL or -ENOMEM. Copies <params>. */
int lb_share_new(struct lb_share **ret, const struct lb_share_params *params, uint64_t now_us);
/* Does nothing if *s is NULL. */
void lb_share_free(struct lb_share **s);
/* Keeps the quotas in <to> from now on, or with NULL in its own memory. Copies <to>. */
void lb_share_move(struct lb_share *s, const struct lb_share_home *to);

/*
 * Node <id> is present, or present again. Returns 0, -ENOSPC beyond nodes_max, or -ENOMEM. After an
 * error the node is not counted.
 */
int lb_share_join(struct lb_share *s, uint64_t id, uint64_t now_us);
/* Node <id> is silent. It keeps its own quota. */
void lb_share_silent(struct lb_share *s, uint64_t id);
/* Node <id> has left, or was silent for so long that it has been forgotten. */
void lb_share_withdraw(struct lb_share *s, uint64_t id, uint64_t now_us);

/* Returns the key for <label>: a hash that is the same on every node. */
uint64_t lb_share_key(const struct lb_share_label *label);

/*
 * Returns whether there is a token for <ask>. With LB_SHARE_REFUSED, *until_us is the latest time
 * to ask again.
 */
enum lb_share_verdict lb_share_look(struct lb_share *s, const struct lb_share_ask *ask,
				    uint64_t now_us, uint64_t *until_us);
/*
 * Rates only. The kernel has refused <count> SYNs for the key of <ask> before the last connection
 * for which lb_share_look() returned LB_SHARE_REFUSED. This adds to this node's demand.
 */
void lb_share_missed(struct lb_share *s, const struct lb_share_ask *ask, uint32_t count);
/* Spends the token that lb_share_look() has just found. */
void lb_share_spend(struct lb_share *s, const struct lb_share_ask *ask);
/*
 * Connections only. Returns true, with the number of connections that this node may have in *max,
 * or false if the key is not tracked.
 */
bool lb_share_max(struct lb_share *s, const struct lb_share_ask *ask, uint64_t now_us,
		  uint32_t *max);
/* Connections only. Records that a client was refused, which adds to this node's demand. */
void lb_share_want(struct lb_share *s, const struct lb_share_ask *ask);
/* Starts to track the key of <ask>. Returns 0 or -ENOSPC. */
int lb_share_track(struct lb_share *s, const struct lb_share_ask *ask, uint64_t now_us);
/* Tracks the key of <ask> if possible, and gives it its label and limit. Counts no demand. */
void lb_share_name(struct lb_share *s, const struct lb_share_ask *ask, uint64_t now_us);
/*
 * Whether other nodes have reported, since the last tick, keys of connections that were unknown
 * here. A caller that has connections of such a key calls lb_share_max() before the next tick.
 * Otherwise they are not counted.
 */
bool lb_share_has_strangers(const struct lb_share *s);
/* Calls lb_share_params.use for each key of connections, as a tick does. */
void lb_share_announce(const struct lb_share *s);
/* To be called every LB_SHARE_TICK_MS. */
void lb_share_tick(struct lb_share *s, uint64_t now_us);
/*
 * Handles a message from node <id>: the bytes that lb_share_params.send was given there. Returns
 * true if that node's connections use more of this node's quota than was known here. The caller
 * then lowers its limits without waiting for the tick, see lb_share_announce().
 */
bool lb_share_receive(struct lb_share *s, uint64_t id, const uint8_t *bytes, size_t len,
		      uint64_t now_us);

/* This node's own quota of <limit>, in thousandths of a token per second. */
uint64_t lb_share_safe(const struct lb_share *s, const struct lb_share_limit *limit);
/*
 * Returns the most tokens that all nodes together can spend in any <window_us>. This is the rate
 * and burst of the limit, times the sum of 1 / N over all nodes, each with the N that it knows,
 * plus a token for each node.
 */
uint64_t lb_share_bound(const struct lb_share *s, const struct lb_share_limit *limit,
			uint64_t window_us);
/* Number of nodes that limits are divided by. */
uint32_t lb_share_size(const struct lb_share *s);
/* Number of tracked keys. */
uint32_t lb_share_keys(const struct lb_share *s);
void lb_share_each(struct lb_share *s, uint64_t now_us,
		   void (*fn)(void *arg, const struct lb_share_view *view), void *arg);
const struct lb_share_counts *lb_share_counts(const struct lb_share *s);

#endif
