/* SPDX-License-Identifier: MIT */
/*
 * The one reader of the kernel's notifications, in the network namespace of the caller. The kernel
 * reports neither changes by legacy iptables nor changes of tcx programs or sysctls.
 * One thread at a time.
 */
#ifndef LB_HOST_WATCH_H
#define LB_HOST_WATCH_H

#include <lb/graft.h>

#include "host/firewall_scope.h"
#include "host/neighbours.h"
#include "host/scope.h"
#include "loop/loop.h"

struct mnl_socket;

/* The subjects of changes, as bits of a set. */
enum {
	LB_CHANGE_LINKS = 1 << 0,      /* interfaces or addresses */
	LB_CHANGE_ROUTES = 1 << 1,     /* routes, their next hops, or policy rules */
	LB_CHANGE_NEIGHBOURS = 1 << 2, /* only after lb_host_watch_neighbours() */
	LB_CHANGE_IPSEC = 1 << 3,      /* policies */
	LB_CHANGE_TC = 1 << 4,         /* qdiscs or filters */
	LB_CHANGE_FIREWALL = 1 << 5,   /* rules of nftables */
	LB_CHANGE_TICK = 1 << 6, /* each second: time to look for what the kernel does not report */
};
#define LB_CHANGE_SUBJECTS 6 /* those that the kernel reports */
/* Changes after which packets may leave differently, and after which they may be dropped. */
#define LB_CHANGE_ROUTING \
	(LB_CHANGE_LINKS | LB_CHANGE_ROUTES | LB_CHANGE_NEIGHBOURS | LB_CHANGE_IPSEC)
#define LB_CHANGE_FILTERS (LB_CHANGE_TC | LB_CHANGE_FIREWALL)

/* One notification. */
struct lb_change {
	unsigned int subject;
	bool lost;    /* the kernel has dropped notifications: anything of <subject> may differ */
	bool removed; /* the interface or the neighbour */
	/* It is about one own link-local address of IPv6, which no forwarding path uses. */
	bool link_local;
	bool only_rules;  /* of the firewall: no set, object or table has changed */
	uint32_t ifindex; /* the interface that is removed, or whose TC has changed */
	struct lb_neighbour neighbour;
	struct lb_scope scope; /* routes or firewall rules for other peers have not changed */
};

/* The sum of several changes. All zero: there was none. */
struct lb_changes {
	unsigned int subjects;
	struct lb_scope scope; /* of those in LB_CHANGE_ROUTING */
};
void lb_changes_add(struct lb_changes *to, unsigned int subject, const struct lb_scope *scope);

/*
 * Each subject that a reader wants has a socket of its own, so that a flood of one loses nothing of
 * another. A watch without readers has no descriptors. All zero is valid.
 */
struct lb_host_watch {
	struct lb_loop *loop; /* reads the changes as they come; NULL: the owner polls <fd> */
	void (*follow)(struct lb_host_watch *w); /* runs in <loop> after that; may be NULL */
	/* The other members belong to watch.c. */
	struct lb_host_reader *readers;
	unsigned int subjects; /* of all readers */
	int fd, timer_fd;
	struct lb_watch readable;
	struct mnl_socket *sockets[LB_CHANGE_SUBJECTS];
	struct lb_firewall_memo memo; /* of one transaction, which may take several readings */
};

struct lb_host_reader {
	struct lb_host_watch *watch; /* NULL: the reader gets no changes */
	unsigned int subjects;
	void (*fn)(void *arg, const struct lb_change *c);
	void *arg;
	struct lb_host_reader *next;
};

/* 0 or -errno; lb_host_watch_remove() follows in either case. */
int lb_host_watch_add(struct lb_host_reader *r);
/* Does nothing when <r> was not added. */
void lb_host_watch_remove(struct lb_host_reader *r);
/* Begins to follow neighbours, which most hosts never need. 0 or -errno. Any thread. */
int lb_host_watch_neighbours(const struct lb_host_watch *w);
/* Hands all pending changes to their readers, in the order of the subjects. */
void lb_host_watch_read(struct lb_host_watch *w);
/* The same, and then w->follow(). */
void lb_host_watch_follow(struct lb_host_watch *w);

#endif
