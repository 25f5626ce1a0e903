/* SPDX-License-Identifier: MIT */
/* struct lb_admit, for the admit files of this folder (and their tests) only. */
#ifndef LB_KERNEL_ADMISSION_HANDLE_H
#define LB_KERNEL_ADMISSION_HANDLE_H

#include <pthread.h>

#include "kernel/admission/admit.h"
#include "kernel/attach.h"
#include "kernel/object.h"

struct tc_admit;
struct xdp_admit;

#define LB_ADMIT_TC_PROGRAM  "tc_admit"
#define LB_ADMIT_XDP_PROGRAM "xdp_admit"
#define LB_ADMIT_META        "lb_admit_meta"

enum lb_admit_at { LB_ADMIT_AT_XDP_NATIVE, LB_ADMIT_AT_XDP_GENERIC, LB_ADMIT_AT_TC };

struct lb_admit_attachment {
	uint32_t ifindex;
	enum lb_admit_at at;
	bool wants_xdp;
	char name[IF_NAMESIZE];
	char reason[96];
};

struct lb_admit {
	struct lb_object tc_object, xdp_object;
	enum lb_admit_mode mode;
	uint32_t handle;     /* of our filters; identifies the instance in lb_admit_meta */
	struct tc_admit *tc; /* owns the tables */
	struct lb_admit_rule *rules;
	struct lb_admit_meta *meta;
	struct lb_admit_notes *notes;
	int chunks[LB_ADMIT_CHUNKS_MAX]; /* atomic: the maps in lb_admit_chunks; -1: none */
	uint32_t listeners;              /* atomic */
	uint32_t refused;                /* atomic: entries of lb_refused */

	/* For attach.c. */
	struct lb_attacher attacher;
	struct xdp_admit *xdp;
	struct lb_netlink_iface *seen; /* LB_LINKS_MAX, scratch */
	int ifaces_fd;                 /* lb_admit_cards; -1: XDP is not loaded */
	int xdp_err;                   /* why it cannot be loaded */
	struct lb_xdp_hook *hook;
	bool insists; /* the configuration asks for XDP explicitly */
	bool beside;  /* keep programs that are attached already */
	bool left;    /* attached programs belong to another daemon */
	pthread_mutex_t lock;
	struct lb_admit_attachment
		*attachments; /* LB_LINKS_MAX; only one thread writes, under <lock> */
	size_t attachments_count;
};

/* Loads the XDP program, once. 0 or -errno. */
int lb_admit_load_xdp(struct lb_admit *a);

/* --- attach.c --------------------------------------------------------------------------------- */

/*
 * Called when the tables are loaded. 0 or -errno; lb_admit_attach_close() follows in either case.
 */
int lb_admit_attach_open(struct lb_admit *a, const char *name, struct lb_host_watch *watch);
void lb_admit_attach_close(struct lb_admit *a);
/* Tells the XDP program that frames for <mac> that arrive over <ifindex> are for this host. */
void lb_admit_set_iface(struct lb_admit *a, uint32_t ifindex, const uint8_t mac[6]);

/* --- sweep.c ---------------------------------------------------------------------------------- */

/*
 * Detaches admission programs from every interface of this network namespace: those of <instance>
 * (a handle), and with <dead_too> also those whose daemon's deadline has passed. Without it, prints
 * a line for each to stdout. 0 or the first -errno. Needs CAP_SYS_ADMIN.
 */
int lb_admit_sweep(uint32_t instance, bool dead_too);

#endif
