/* SPDX-License-Identifier: MIT */
/*
 * The one reader of the kernel's notifications, in the network namespace of the caller. The kernel
 * reports neither changes by legacy iptables nor changes of tcx programs or sysctls. One thread.
 */
#ifndef LB_HOST_WATCH_H
#define LB_HOST_WATCH_H

#include <lb/graft.h>

#include "host/neighbours.h"
#include "host/scope.h"

struct mnl_socket;

/* The subjects of changes, as bits of a set. */
enum {
	LB_CHANGE_LINKS = 1 << 0,      /* interfaces or addresses */
	LB_CHANGE_ROUTES = 1 << 1,     /* routes, their next hops, or policy rules */
	LB_CHANGE_NEIGHBOURS = 1 << 2, /* only after lb_host_watch_neighbours() */
	LB_CHANGE_IPSEC = 1 << 3,      /* policies */
	LB_CHANGE_TC = 1 << 4,         /* qdiscs or filters */
	LB_CHANGE_FIREWALL = 1 << 5,   /* rules of nftables */
};
#define LB_CHANGE_SUBJECTS 6
/* Changes after which packets may leave differently, and after which they may be dropped. */
#define LB_CHANGE_ROUTING \
	(LB_CHANGE_LINKS | LB_CHANGE_ROUTES | LB_CHANGE_NEIGHBOURS | LB_CHANGE_IPSEC)
#define LB_CHANGE_FILTERS (LB_CHANGE_TC | LB_CHANGE_FIREWALL)

/* One notification. */
struct lb_change {
	unsigned int subject;
	bool lost;    /* the kernel has dropped notifications: anything of <subject> may differ */
	bool removed; /* the interface or the neighbour */
	uint32_t ifindex; /* the interface that is removed, or whose TC has changed */
	struct lb_neighbour neighbour;
	struct lb_scope scope; /* routes to other peers have not changed */
};

/* The sum of several changes. All zero: there was none. */
struct lb_changes {
	unsigned int subjects;
	struct lb_scope scope; /* of those in LB_CHANGE_ROUTING */
};
void lb_changes_add(struct lb_changes *to, unsigned int subject, const struct lb_scope *scope);

/* Each subject has a socket of its own, so that a flood of one loses nothing of another. */
struct lb_host_watch {
	unsigned int subjects; /* 0: it is not open */
	int fd;                /* readable when lb_host_watch_read() has something to read */
	struct mnl_socket *sockets[LB_CHANGE_SUBJECTS];
};

/* <w> is all zero. 0 or -errno; lb_host_watch_close() follows in either case. */
int lb_host_watch_open(struct lb_host_watch *w, unsigned int subjects);
void lb_host_watch_close(struct lb_host_watch *w);
/* Makes w->fd readable every <seconds>, by the timer *fd, which is the caller's. 0 or -errno. */
int lb_host_watch_add_timer(const struct lb_host_watch *w, unsigned int seconds, int *fd);
/* Begins to follow neighbours, which most hosts never need. 0 or -errno. Any thread. */
int lb_host_watch_neighbours(const struct lb_host_watch *w);
/* Hands all pending changes to <fn>, in the order of the subjects. */
void lb_host_watch_read(struct lb_host_watch *w, void (*fn)(void *arg, const struct lb_change *c),
			void *arg);

#endif
