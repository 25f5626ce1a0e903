/* SPDX-License-Identifier: MIT */
/*
 * Decides where the table of UDP flows lives, and finds the one that an earlier daemon has left. The
 * maps of the kernel's program come first. A file in the run directory outlives a daemon that is killed. A memfd is the last resort, and goes
 * to the next daemon in a takeover only. Main thread.
 */
#ifndef LB_UDP_STORE_H
#define LB_UDP_STORE_H

#include "base/words.h"
#include "udp/table_file.h"

struct lb_udp_store {
	struct lb_udp_table table;
	struct lb_udp_program *program; /* has <table>; NULL: <why> there is none */
	enum lb_why why;
	struct lb_graft_table *grafts; /* borrowed; may be NULL */
	struct lb_udp_table_file file; /* has <table> without a program */
	struct lb_udp_table_file
		former; /* an earlier daemon's table, whose flows move to <table> */
	int dir_fd;     /* the run directory; -1: there is none */
	bool is_draft;  /* <file> has a name of its own until it is claimed */
	bool is_claimed;
};

struct lb_udp_store_opts {
	uint32_t entries; /* 0: only if an earlier daemon has left a table, and of its size */
	int dir_fd;       /* borrowed; -1: there is no run directory */
	struct lb_graft_table *grafts; /* borrowed; NULL: there is none */
	enum lb_why why; /* no program is wanted or possible; pinned maps are still adopted */
	bool fresh;      /* make an empty table, whatever an earlier daemon has left */
	int handed_fd;   /* borrowed: lb_udp_store_fd() of the daemon that serves; -1: none */
};

/*
 * Opens a table, and changes nothing that another daemon may still use. Returns 0 or -errno. *ret
 * stays NULL if no table is needed.
 */
int lb_udp_store_open(struct lb_udp_store **ret, const struct lb_udp_store_opts *opts);
/* Call this when no other daemon writes any more. Afterwards the table has that daemon's flows. */
void lb_udp_store_claim(struct lb_udp_store *s);
/* Frees the table whose flows the claim has moved. That takes time, so serve first. */
void lb_udp_store_tidy(struct lb_udp_store *s);
/* Returns the descriptor that the next daemon needs; -1: it needs none. NULL is fine. */
int lb_udp_store_fd(const struct lb_udp_store *s);
/* Gives up the claim. With <keep> the next daemon goes on with the table; otherwise it is removed. */
void lb_udp_store_leave(struct lb_udp_store *s, bool keep);
/* Removes the table if it is claimed. Does nothing for NULL inside. */
void lb_udp_store_close(struct lb_udp_store **store);
/* Removes the files of a dead daemon from its run directory. Returns whether there was one. */
bool lb_udp_store_unload(int dir_fd);

#endif
