/* SPDX-License-Identifier: MIT */
/* struct lb_graft_table, for the graft files of this folder (and their tests) only. */
#ifndef LB_KERNEL_GRAFT_HANDLE_H
#define LB_KERNEL_GRAFT_HANDLE_H

#include <pthread.h>
#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <net/if.h>

#include "host/host.h"
#include "kernel/graft/guard.h"
#include "kernel/graft/load.h"
#include "kernel/graft/pin.h"
#include "kernel/graft/table.h"
#include "kernel/graft/tcx.h"
#include "kernel/records.h"

/* Maximum number of other versions whose tables are kept for their last flows. */
#define LB_GRAFT_FOREIGN_MAX 4

/* Tables of another version, in abi<N>. The program of that version is still attached. */
struct lb_graft_foreign {
	uint32_t abi;
	int dir_fd;
	int count_fd;       /* its lb_graft_count; -1: not readable, so the tables stay */
	uint64_t forwarded; /* number of packets when it was last read */
	uint64_t since_ms;  /* when <forwarded> last changed */
};

struct lb_graft_table {
	struct lb_graft_load load;
	struct lb_graft_pin pin;
	int name_fd;            /* lb_graft_home_claim(); -1: none */
	int use_fd;             /* see lb_graft_table_has_other_users(); -1: none */
	uint64_t grow_again_ms; /* when the table may try to grow again; 0: it has not failed */
	uint64_t xdp_ms;        /* atomic: lb_graft_table_note_xdp() */

	/* Only for the thread that calls lb_graft_table_consume(). */
	struct lb_records records;
	uint64_t lost_seen;
	void (*fn)(void *arg, const struct lb_graft_event *e);
	void *arg;

	/* Only for the thread that calls lb_graft_table_follow(). */
	uint32_t handle; /* of our TC filters */
	bool no_tcx;     /* never use tcx, only TC filters: for tests */
	struct lb_graft_tcx *tcx;
	struct lb_host *host; /* any thread may ask it for routes */
	struct lb_graft_guard guard;
	bool released; /* lb_graft_table_release() */
	struct lb_graft_foreign foreign[LB_GRAFT_FOREIGN_MAX];
	size_t foreign_count;
	uint64_t foreign_checked_ms;
};

/* --- entries.c -------------------------------------------------------------------------------- */

/* Adds the chunks that other daemons have pinned in <dir_fd>. 0 or -errno. */
int lb_graft_entries_adopt(struct lb_graft_table *t, int dir_fd);

/* --- attach.c --------------------------------------------------------------------------------- */

/* 0 or -errno; lb_graft_attach_close() follows in either case. */
int lb_graft_attach_open(struct lb_graft_table *t, struct lb_host_watch *watch);
/* Attaches the program to <ifindex> again, where it was detached. 0 or -errno. */
int lb_graft_attach_again(struct lb_graft_table *t, uint32_t ifindex);
/*
 * How many programs or filters of others see packets of <ifindex> before ours. -ENOENT: ours is not
 * there; -errno: unknown.
 */
int lb_graft_attach_ahead(struct lb_graft_table *t, uint32_t ifindex);
/* Detaches the program from every interface, unless <keep>. */
void lb_graft_attach_close(struct lb_graft_table *t, bool keep);
/*
 * Removes every filter whose handle, under <mask>, is <handle>. Calls <removed> (may be NULL) for
 * each. 0 or the first -errno.
 */
int lb_graft_attach_sweep(uint32_t handle, uint32_t mask,
			  void (*removed)(const char *ifname, uint32_t handle));

/* --- foreign.c -------------------------------------------------------------------------------- */

/*
 * Finds the tables of other versions that were set aside. Tables that cannot be read stay.
 */
void lb_graft_foreign_open(struct lb_graft_table *t);
/*
 * Checks the tables of other versions, at most once a minute. Removes those that no packet has used
 * for a quarter of an hour.
 */
void lb_graft_foreign_check(struct lb_graft_table *t, uint64_t now_ms);
/* Removes the tables of other versions, unless <keep>. */
void lb_graft_foreign_close(struct lb_graft_table *t, bool keep);

#endif
