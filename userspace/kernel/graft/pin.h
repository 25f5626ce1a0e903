/* SPDX-License-Identifier: MIT */
/*
 * Pins of the graft tables. They keep the tables when the daemon ends, and by them the next daemon
 * finds the tables. They are in the instance's directory (kernel/pin.h), beside the pins of
 * sockmap:
 *
 *	layer4-lb/			the tables in use, and the program
 *	layer4-lb/abi<N>/		tables of version N, set aside while their last flows live
 *
 * Invariants, besides P1-P3 of kernel/pin.h
 *  G1  A set of tables is complete when it has lb_graft_meta, which is pinned last and moved last.
 *  G2  Looking changes nothing, and a commit that fails puts back what it has moved.
 */
#ifndef LB_KERNEL_GRAFT_PIN_H
#define LB_KERNEL_GRAFT_PIN_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "kernel/graft/load.h"
#include "kernel/pin.h"

struct lb_graft_pin {
	int root_fd; /* -1: no BPF file system (yet) */
	int dir_fd;  /* -1: no directory (yet) */
	char name[LB_PIN_NAME_MAX];
	bool closed; /* the file system or the directory is closed to our user */
	bool pinned; /* the tables in use are pinned */
	bool vanish; /* the pins end with this daemon, because their file system does */
};

/* Tables that earlier daemons have left. */
struct lb_graft_found {
	bool adoptable;             /* there are tables to adopt; <fds> and <entries> are valid */
	bool aside;                 /* these tables were set aside by another version */
	int fds[LB_GRAFT_MAP_MAX_]; /* owned */
	int dir_fd;                 /* owned: where these tables are pinned */
	uint32_t entries;           /* entries their meta claims, 1..LB_GRAFT_ENTRIES_MAX */
	uint32_t foreign_abi;       /* version of the tables in use; 0: none, or ours */
};

/*
 * Opens the directories that exist, and makes none. 0, also when there are none. With a note:
 * -EACCES they are closed to us; -EPERM the directory is not ours; -errno it is unknown whether
 * there is one. The caller closes *ret in any case.
 */
int lb_graft_pin_open(struct lb_graft_pin *ret, const char *name, char *note, size_t size);
/* Closes the descriptors; the pins stay. */
void lb_graft_pin_close(struct lb_graft_pin *pin);

/*
 * Looks for tables of earlier daemons. 0, also when there are none. With a note: -EPERM a pin is
 * not ours, or is not what its name says; or another -errno.
 */
int lb_graft_pin_find(const struct lb_graft_pin *pin, struct lb_graft_found *ret, char *note,
		      size_t size);
void lb_graft_found_close(struct lb_graft_found *found);

/*
 * Pins the loaded program and its tables, after it has moved tables of another version aside. 0:
 * pin->pinned is set, or else the objects are not pinned and <note> says why. -EPERM or -errno with
 * a note: everything is as it was before.
 */
int lb_graft_pin_commit(struct lb_graft_pin *pin, const struct lb_graft_found *found,
			const struct lb_graft_load *load, char *note, size_t size);
/* Makes the program's pin lead to our program again. 0 or -EPERM. */
int lb_graft_pin_reclaim(const struct lb_graft_pin *pin, const struct lb_graft_load *load);
/* Removes the pins of the tables in use, and the directory when nothing else is in it. */
void lb_graft_pin_remove(struct lb_graft_pin *pin);

/* --- for foreign.c and unload.c --------------------------------------------------------------- */

#define LB_GRAFT_PINS_MAX 96
struct lb_graft_pin_names {
	char name[LB_GRAFT_PINS_MAX][32];
	size_t count;
};

/*
 * Finds the names in <dir_fd> that belong to grafts of any version, lb_graft_meta last, and checks
 * all of them (P2). 0 or -EPERM with a note.
 */
int lb_graft_pin_names(int dir_fd, struct lb_graft_pin_names *ret, char *note, size_t size);
/* Pure: "abi7" -> 7; 0 for anything else. */
uint32_t lb_graft_pin_abi_of(const char *name);
void lb_graft_pin_abi_name(uint32_t abi, char ret[16]);

#endif
