/* SPDX-License-Identifier: MIT */
/*
 * The interfaces that a BPF program is attached to: the configured ones, or else every interface
 * that has an address and Ethernet framing, lo included. On request, interfaces that only a route
 * leads over count too. The list follows interfaces that are added, get an address or are removed.
 * The functions in lb_links_opts do the attaching, so the program may be at any hook.
 *
 * One thread opens, attaches, follows and closes. Any thread may call lb_links_is_attached(),
 * lb_links_mtu(), lb_links_indexes() and lb_links_attached().
 */
#ifndef LB_HOST_LINKS_H
#define LB_HOST_LINKS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <net/if.h>

#include "host/netlink.h"
#include "host/watch.h"

/* Maximum number of interfaces. The program is not attached to interfaces beyond it. */
#define LB_LINKS_MAX 4096

struct lb_links;

/*
 * The handle of our TC filters: it tells instances and versions apart, by 23 bits of a hash of the
 * instance's pin directory and 8 bits of <abi>. Pure. The result must never change, because later
 * versions find the filters by it.
 */
#define LB_LINKS_HANDLE_MASK 0xffffff00u /* the bits of the instance */
uint32_t lb_links_handle(const char *pin_name, uint32_t abi);

/* An interface that the program is attached to, or should be attached to. */
struct lb_link {
	uint32_t ifindex;
	uint32_t mtu;
	uint16_t type; /* ARPHRD_* */
	bool attached;
	bool doubted;     /* it is to be attached again; other threads go by <attached> meanwhile */
	bool complained;  /* the log already says why it is not attached */
	bool new_filters; /* its qdiscs or filters have changed; the owner resets it */
	/*
	 * For the program's owner, 0 at first; only the thread that calls lb_links_follow() uses
	 * it. graft/guard.c keeps 1 + the number of programs that run before the graft program
	 * here.
	 */
	uint32_t ahead;
	uint64_t missed_ms; /* for the owner too: since when its filter is missing */
	char name[IF_NAMESIZE];
};

/* lb_links_opts.attach() returns this when there is nothing to attach. */
#define LB_LINKS_NOT_THERE 1

struct lb_links_opts {
	const char *what; /* first word of log lines */
	bool routed;      /* an interface without an address counts when a route leads over it */
	bool unframed;    /* interfaces without Ethernet framing count too */
	bool early;       /* a recreated interface counts before it has its address again */
	void *arg;        /* first argument of the functions below */
	/*
	 * Attaches the program to <i>, or makes sure that it is attached. When the interface is not
	 * <wanted>, it does so only where an earlier daemon has left its program. 0, with *fresh
	 * when no program of ours was there; LB_LINKS_NOT_THERE; or -errno.
	 */
	int (*attach)(void *arg, const struct lb_netlink_iface *i, bool wanted, bool *fresh);
	void (*detach)(void *arg, const struct lb_link *link); /* NULL: always closed with <keep> */
	const char *(*explain)(void *arg, int err);
};

/* 0 or -errno; <opts> is copied. */
int lb_links_open(struct lb_links **ret, const struct lb_links_opts *opts);
/* Detaches the program from every interface, unless <keep>. NULL is fine. */
void lb_links_close(struct lb_links **l, bool keep);

/*
 * Attaches the program to the <count> named <interfaces>. With <count> 0, attaches it to every
 * interface that has an address and Ethernet framing, lo included. 0, or -errno when no interface
 * could be attached.
 */
int lb_links_attach(struct lb_links *l, char *const *interfaces, size_t count);

/*
 * Attaches the program again, to the interfaces of the last lb_links_attach(), also where it is
 * attached already. 0, or -errno when no interface could be attached.
 */
int lb_links_attach_again(struct lb_links *l);

/*
 * Calls <fn> for every interface that the program is attached to. Only for the thread that calls
 * lb_links_follow().
 */
void lb_links_each(struct lb_links *l, void (*fn)(void *arg, struct lb_link *link), void *arg);
/*
 * Notes that the program is no longer attached to <link>, which comes from lb_links_each().
 * lb_links_follow() tries it again, also after changes of interfaces, addresses or its filters.
 */
void lb_links_lose(struct lb_links *l, struct lb_link *link);

/* Notes a change for lb_links_follow(). <links> is the struct lb_links. */
void lb_links_note(void *links, const struct lb_change *c);
/*
 * Attaches the program to new interfaces, after the changes that were noted. True when it has read
 * the interfaces again. Call it at least once a second.
 */
bool lb_links_follow(struct lb_links *l);
/* How often the program has been attached so far. For the thread that follows. */
uint32_t lb_links_attachments(const struct lb_links *l);

/* The MTU of <ifindex>; 0: the program is not attached there. */
uint32_t lb_links_mtu(struct lb_links *l, uint32_t ifindex);
static inline bool lb_links_is_attached(struct lb_links *l, uint32_t ifindex)
{
	return lb_links_mtu(l, ifindex);
}
/*
 * Writes the indexes of the attached interfaces, and returns their number. Those count too at which
 * the program is just being attached again.
 */
size_t lb_links_indexes(struct lb_links *l, uint32_t ret[LB_LINKS_MAX]);
/*
 * Writes the names of the attached interfaces, such as "lo, eth0", for the log line. Returns <buf>.
 */
const char *lb_links_attached(struct lb_links *l, char *buf, size_t size);

/* Calls <fn> for every interface of the host, also after a failure. 0 or the first -errno. */
int lb_links_sweep(int (*fn)(void *arg, const struct lb_netlink_iface *i), void *arg);

#endif
