/* SPDX-License-Identifier: MIT */
/*
 * Attaches our TC programs, keeps them at their interfaces, and removes them. Others may detach
 * them: a script that clears the filters, a new qdisc, `bpftool link detach`.
 *
 * Classic TC filters hold most programs on every kernel: these run behind all tcx programs, and
 * stay when the daemon is killed. One thread at a time; host/links.h names the exceptions.
 */
#ifndef LB_KERNEL_ATTACH_H
#define LB_KERNEL_ATTACH_H

#include "host/links.h"

/* The kinds of interfaces, by what TC sees of their packets. */
enum { LB_ATTACH_ETHERNET, LB_ATTACH_LOOPBACK, LB_ATTACH_IP, LB_ATTACH_OTHER, LB_ATTACH_KINDS };

struct lb_attach_row {
	const char *what; /* first word of log lines */
	/* The programs for ingress and egress of each kind of interface; NULL: there is none. */
	const char *programs[LB_ATTACH_KINDS][2];
	/*
	 * The priority of the filter at ingress. The one at egress has the next one, because a
	 * qdisc of the kind `ingress` puts both into one list.
	 */
	uint32_t priority;
	uint32_t abi;      /* the version in the handle: see lb_links_handle() */
	bool tcx;          /* a tcx link holds the program where the kernel has tcx */
	bool forwards;     /* open flows break while the program is missing */
	bool needs_lo;     /* it is attached to lo, whichever interfaces are configured */
	const char *unfit; /* why there is no program for an interface; NULL: no warning is due */
};

enum lb_attach_id { LB_ATTACH_ADMISSION, LB_ATTACH_GRAFT, LB_ATTACH_STEERING, LB_ATTACH_PASSING };
extern const struct lb_attach_row lb_attach_rows[];

struct lb_attacher {
	/* The owner sets these before lb_attacher_open(). Each function may be NULL. */
	const struct lb_object *object; /* has the programs */
	const struct lb_graft_pin *pin; /* for a row with tcx: where its links are pinned */
	/* Replaces lb_links_opts.attach, and gets the attacher. It may call lb_attacher_put(). */
	int (*attach)(void *attacher, const struct lb_netlink_iface *i, bool wanted, bool *fresh);
	/* Whether the owner runs the program at another hook of <ifindex>. */
	bool (*is_elsewhere)(struct lb_attacher *a, uint32_t ifindex);
	/* Logs that others have removed the program. <err> 0: it is attached again. */
	void (*on_removed)(struct lb_attacher *a, struct lb_link *link, int err);
	/* Learns how many programs or filters of others see the packets of <link> before ours. */
	void (*on_position)(struct lb_attacher *a, struct lb_link *link, uint32_t ahead);

	const struct lb_attach_row *row;
	uint32_t handle; /* of our filters */
	struct lb_links *links;
	struct lb_host_reader reader;
	struct lb_graft_tcx *tcx;
	bool no_tcx;           /* never use tcx, only TC filters: for tests */
	unsigned int subjects; /* the changes since the last lb_attacher_check() */
};

/*
 * <name> is from lb_pin_name(). lb_links_attach() then attaches the programs. 0 or -errno;
 * lb_attacher_close() follows in either case.
 */
int lb_attacher_open(struct lb_attacher *a, enum lb_attach_id id, const char *name);
/* Lets <watch> note the work for lb_attacher_follow(). 0 or -errno. */
int lb_attacher_watch(struct lb_attacher *a, struct lb_host_watch *watch);
/* Detaches the programs from every interface, unless <keep>. An attacher of zeros is fine. */
void lb_attacher_close(struct lb_attacher *a, bool keep);

/* Attaches the programs again where others have removed them. Call it at least once a second. */
void lb_attacher_check(struct lb_attacher *a);
/* The same, and attaches them to new interfaces. True: interfaces or addresses may have changed. */
bool lb_attacher_follow(struct lb_attacher *a);

/* Attaches the programs to an interface of the ARPHRD_* <type>, or replaces them. 0 or -errno. */
int lb_attacher_put(struct lb_attacher *a, uint32_t ifindex, uint16_t type);
/* Removes the filters at <ifindex>. With <only_own>, those with another daemon's program stay. */
void lb_attacher_remove(struct lb_attacher *a, uint32_t ifindex, bool only_own);

/* --- the filters of any daemon ---------------------------------------------------------------- */

/* The handle of the filters of the instance with the pins <name>. */
uint32_t lb_attach_handle(enum lb_attach_id id, const char *name);
/* Whether a filter of that instance is at <ifindex>. */
bool lb_attach_is_at(enum lb_attach_id id, const char *name, uint32_t ifindex);
/* Whether <f> has none of the programs of any row. */
bool lb_attach_is_foreign(const struct lb_netlink_filter *f);

/* Selects filters of a row. Each function may be NULL. */
struct lb_attach_filters {
	uint32_t handle;
	uint32_t ignored; /* the bits in which a filter's handle may differ */
	bool (*selects)(void *arg, const struct lb_netlink_filter *f);
	void *arg;
	void (*removed)(const char *ifname, uint32_t handle); /* once for both directions */
};
/* Whether any interface has such a filter. */
bool lb_attach_exists(enum lb_attach_id id, struct lb_attach_filters which);
/* Removes these filters from every interface. 0 or the first -errno. */
int lb_attach_sweep(enum lb_attach_id id, struct lb_attach_filters which);

#endif
