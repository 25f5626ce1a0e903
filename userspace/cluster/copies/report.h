/* SPDX-License-Identifier: MIT */
/* What a node knows about copies of flows at one moment. "Flows" are TCP entries and UDP flows. */
#ifndef LB_COPIES_REPORT_H
#define LB_COPIES_REPORT_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/address.h>

#include "cluster/wire.h"

#define LB_COPIES_PEERS_MAX   32u
#define LB_COPIES_SOURCES_MAX 1024u

enum lb_copies_source_state {
	LB_COPIES_SOURCE_AWAY,     /* this host does not have the address */
	LB_COPIES_SOURCE_ARRIVING, /* it has the address, but not yet all of its flows */
	LB_COPIES_SOURCE_HERE,
};

struct lb_copies_source_report {
	lb_mapped_ip addr;
	enum lb_copies_source_state state;
	bool is_home;      /* it is a `source` of this node's configuration */
	bool is_contested; /* this node and <holder> have both had the address for 2 s */
	/* These two are an index in <peers>, or -1. */
	int holder;                      /* another node that has the address */
	int home;                        /* another node with it as a `source` */
	uint64_t flows;                  /* that this node owns */
	uint64_t inherited, handed_over; /* since the address last came or went */
};

struct lb_copies_peer_report {
	uint64_t id;
	char name[LB_WIRE_NAME_MAX];
	bool is_member;  /* the cluster has it as alive or suspect */
	bool takes_part; /* false: an older version, or one without `cluster.addresses` */
	bool reachable;
	bool leaving;
	uint64_t kept; /* copies of its flows on this node */
};

/* Counts since the daemon's start. */
struct lb_copies_totals {
	uint64_t inherited;   /* flows that this node has continued */
	uint64_t handed_over; /* flows that another node has taken from this one */
	uint64_t lost;        /* flows that this node could not continue */
	uint64_t expired;     /* copies whose source no node has taken in time */
	uint64_t refused;     /* copies for which this node had no room */
	uint64_t unplaced;    /* copies of this node that another one has refused */
	uint64_t malformed;   /* messages */
};

/* It takes some 60 KiB. */
struct lb_copies_report {
	char heir[LB_WIRE_NAME_MAX];           /* `cluster.heir`; "": none */
	char effective_heir[LB_WIRE_NAME_MAX]; /* the node that gets the copies now; "": none */
	uint64_t flows;                        /* own flows that the stores have put */
	uint64_t acknowledged; /* those that the effective heir has, which would survive */
	uint64_t waiting;      /* changes that the effective heir has not been sent yet */
	uint64_t kept;         /* copies of other nodes' flows */
	uint64_t kept_sockets; /* copies of their sessions, for resets */
	uint64_t records;      /* all that takes memory: copies of any kind, and notes of ends */
	uint64_t sticky;       /* updates of sticky clients that are still to be sent */
	bool is_own_heir;      /* <heir> is this node, so any other one is right */
	bool is_crowded;       /* the cluster has more than LB_COPIES_PEERS_MAX other nodes */
	bool may_hold;         /* see lb_copies_may_hold() */
	bool leaving;
	/*
	 * All flows have been copied afresh since lb_copies_set_leaving(), and the effective heir
	 * has answered all that. Without an heir, only a node without <flows> is settled.
	 */
	bool settled;
	struct lb_copies_totals totals;
	uint32_t peers_count, sources_count;
	struct lb_copies_peer_report peers[LB_COPIES_PEERS_MAX];
	struct lb_copies_source_report sources[LB_COPIES_SOURCES_MAX]; /* all that float */
};

#endif
