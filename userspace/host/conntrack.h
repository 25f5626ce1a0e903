/* SPDX-License-Identifier: MIT */
/*
 * Updates the host's connection tracking table (nf_conntrack), if there is one, for grafted
 * connections. Firewall rules like `ct state established accept` look connections up in that table.
 * So does NAT before it gives a port to a connection that it masquerades. Packets of a graft bypass
 * conntrack, so the table is wrong unless the daemon corrects it.
 *
 * The functions here never load conntrack, block, or fail: without CAP_NET_ADMIN or
 * ctnetlink they leave the table alone. They also ignore connections of zones other than 0. Any
 * thread.
 */
#ifndef LB_HOST_CONNTRACK_H
#define LB_HOST_CONNTRACK_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"
#include "host/tuple.h"

/*
 * Opens the socket to conntrack if conntrack is loaded already, so that no worker has to wait while
 * the kernel loads the module behind that socket (ctnetlink). Otherwise the first call of another
 * function does this, once.
 */
void lb_conntrack_open(void);

/* Deletes the entry of a connection: conntrack sees no packets of it any more. */
void lb_conntrack_forget(const struct lb_tuple *tuple);
/*
 * Ends the entries of <count> connections, LB_CONNTRACK_BATCH at most, with one system call. They
 * stay in TIME_WAIT for a minute, so that a late FIN passes the firewall and gets our stack's
 * answer. When the table is a quarter full, they are deleted instead.
 */
#define LB_CONNTRACK_BATCH 64u
void lb_conntrack_close_all(const struct lb_tuple *tuples, size_t count);
/*
 * Makes an entry for a client's connection, unless it has an open one: we may have ended it by
 * mistake. It counts as new until we answer, so firewall rules still judge the client.
 */
void lb_conntrack_restore(const struct lb_tuple *tuple);
/*
 * Makes conntrack accept any sequence number of this connection, because from now on it sees only
 * one direction.
 */
void lb_conntrack_relax(const struct lb_tuple *tuple);
/*
 * Makes a new entry for this connection, whatever conntrack knows about it. We are about to send a
 * packet to <tuple>'s saddr, and with the entry conntrack takes it for a part of the connection.
 * <outgoing>: this host began the connection. After a reset or FIN, the entry expires like that of
 * a socket, and a SYN with its addresses counts as new.
 */
void lb_conntrack_expect(const struct lb_tuple *tuple, bool outgoing);

/*
 * Whether a firewall rule or NAT of this host seems to use conntrack: the table has entries. Cheap.
 */
bool lb_conntrack_is_used(void);
/* Like lb_conntrack_is_used(), but it asks the kernel again before it returns false. */
bool lb_conntrack_is_used_now(void);
/*
 * Notes whether conntrack has followed a new connection of ours, and tells the last such result.
 * It says whether an empty table means that nothing is tracked, or that entries were deleted.
 */
void lb_conntrack_note_tracking(bool tracked);
bool lb_conntrack_was_tracking(void);
/* Whether the table is nearly full. Cheap. */
bool lb_conntrack_is_crowded(void);
/* Whether conntrack is loaded, but has refused our requests. Cheap. */
bool lb_conntrack_is_denied(void);

struct lb_conntrack_fill {
	uint32_t entries, most;
};
/* How full the table was when lb_conntrack_is_used() last asked. Cheap. */
struct lb_conntrack_fill lb_conntrack_fill(void);

enum lb_conntrack_entry {
	LB_CONNTRACK_NONE,
	LB_CONNTRACK_CLOSED, /* the connection is over, or the entry is a claim */
	LB_CONNTRACK_OPEN,
	LB_CONNTRACK_TRANSLATED, /* NAT changes its addresses or ports */
};
/*
 * Looks up the connection of a socket whose packets arrive with <tuple>, or else another connection
 * that masquerading has given these addresses.
 */
enum lb_conntrack_entry lb_conntrack_find(const struct lb_tuple *tuple);
/*
 * Looks up <count> tuples, LB_CONNTRACK_BATCH at most. In the result, bit i is set if tuples[i]
 * belongs to a connection that NAT changes.
 */
uint64_t lb_conntrack_translated(const struct lb_tuple *tuples, size_t count);
/* The same for tuples that certainly have no entry. */
uint64_t lb_conntrack_missing(const struct lb_tuple *tuples, size_t count);
/*
 * How often each of <flows> flows looks whether its entry was deleted. Notifications would cost
 * time for every connection of the host, and older entries send none. The number of look-ups in a
 * second is bounded. It is higher for a while after a change of the firewall, <changed_ms> ago.
 */
static inline uint64_t lb_conntrack_look_ms(uint64_t flows, uint64_t changed_ms)
{
	return flows / (changed_ms < 10000 ? 16 : 2);
}

enum lb_conntrack_help {
	LB_CONNTRACK_UNHELPED,
	LB_CONNTRACK_RELATED, /* a helper has expected it, like a data connection of FTP */
	LB_CONNTRACK_HELPED,  /* a helper, such as ftp or sip, has to read all its packets */
};
/* The highest value among the connections of <count> sockets, two at most. */
enum lb_conntrack_help lb_conntrack_help(const struct lb_tuple *tuples, size_t count);

/* Whether NAT gives our connection from <own> to <peer> another source address: *ret, port 0. */
bool lb_conntrack_rewrites_source(const struct lb_addr *own, const struct lb_addr *peer,
				  struct lb_addr *ret);

/*
 * Claims our ports of <count> connections that we may soon begin, LB_CONNTRACK_BATCH at most. Their
 * answers arrive with <tuples>. NAT then gives these ports to no other connection for
 * LB_CONNTRACK_CLAIM_S seconds. A claim looks like the entry of a connection in TIME_WAIT. In the
 * result, bit i is set if the port of tuples[i] is not claimed: usually another connection has it.
 */
#define LB_CONNTRACK_CLAIM_S 45u
uint64_t lb_conntrack_claim(const struct lb_tuple *tuples, size_t count);
/* Turns the entries of <count> own connections that are over into such claims. */
void lb_conntrack_retire(const struct lb_tuple *tuples, size_t count);

/* Interval in seconds at which lb_conntrack_hold() must be repeated. */
#define LB_CONNTRACK_RENEW_S 240u
/*
 * Keeps the entry of a grafted connection for <seconds>, or makes one. While the entry exists, NAT
 * gives its port to no other connection. <first> is the tuple of the connection's first packet.
 * The caller repeats the call every LB_CONNTRACK_RENEW_S seconds, and calls
 * lb_conntrack_close_all() at the end.
 *
 * A table that is nearly full would soon refuse new connections. In that case the entry is deleted
 * instead.
 */
void lb_conntrack_hold(const struct lb_tuple *first, uint32_t seconds);

struct lb_conntrack_hold {
	struct lb_tuple first;
	uint32_t seconds;
	bool answered;
	bool assured; /* with <answered>: a full table does not drop it */
	bool make;    /* the entry, if there is none */
};
/* Keeps <count> entries, LB_CONNTRACK_BATCH at most, however full the table is. */
void lb_conntrack_hold_all(const struct lb_conntrack_hold *all, size_t count);

/*
 * Whether packets that arrive over <ifindex> pass netfilter before TC: it is a bridge, and
 * br_netfilter is loaded.
 */
bool lb_conntrack_sees_bridge(uint32_t ifindex);

#endif
