/* SPDX-License-Identifier: MIT */
/*
 * Decides where the table of UDP flows lives, and finds the one that an earlier daemon has left.
 * The kernel's program needs BPF maps. Without it, a file in the run directory outlives a daemon
 * that is killed. A memfd is the last resort, and goes to the next daemon in a takeover only. Main
 * thread.
 */
#ifndef LB_UDP_TABLE_STORE_H
#define LB_UDP_TABLE_STORE_H

#include "base/words.h"
#include "udp/table/file.h"
#include "udp/table/maps.h"

/* A table in one of its two forms. */
struct lb_udp_home {
	struct lb_udp_table_file file;
	struct lb_udp_table_maps maps;
};

struct lb_udp_store {
	struct lb_udp_table table;
	struct lb_udp_program *program; /* NULL: sockets forward all flows */
	enum lb_why why;                /* there is no program */
	struct lb_udp_home home;        /* has <table> */
	struct lb_udp_home former;      /* an earlier daemon's table, whose flows move to <table> */
	struct lb_graft_table *grafts;
	int dir_fd;
	int history_fd;      /* the file of udp/port_history.h; -1: there is none */
	bool is_history_new; /* that file goes away unless the store is claimed */
	bool is_draft;       /* <home> is new, and goes away unless it is claimed */
	bool is_claimed;
};

struct lb_udp_store_opts {
	uint32_t entries; /* 0: only if an earlier daemon has left a table, and of its size */
	struct lb_graft_table *grafts; /* outlives the store; NULL: graft is not in service */
	enum lb_why why;               /* keeps all flows on sockets; LB_WHY_NONE: nothing does */
	int dir_fd;                    /* borrowed: the run directory; -1: there is none */
	int handed_fd;    /* borrowed: lb_udp_store_fd() of the daemon that serves; -1: none */
	bool fresh;       /* make an empty table, whatever an earlier daemon has left */
	bool is_followed; /* the table gets <changed> */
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
/* Gives up the claim. With <keep> the next daemon goes on with the table; else it is removed. */
void lb_udp_store_release(struct lb_udp_store *s, bool keep);
/* Removes the table if it is claimed. Does nothing for NULL inside. */
void lb_udp_store_close(struct lb_udp_store **store);
/* Removes the files of a dead daemon from its run directory. Returns whether there was one. */
bool lb_udp_store_unload(int dir_fd);

#endif
