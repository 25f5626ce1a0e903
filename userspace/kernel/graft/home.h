/* SPDX-License-Identifier: MIT */
/*
 * Finds out which daemon and which network namespace a set of graft tables belongs to. One BPF file
 * system may serve several containers, each with a network namespace of its own, and tables are of
 * use only where their program is attached.
 *
 * A small map that is pinned beside the tables names their network namespace. A lock on the
 * directory (flock(2)) shows that their daemon is alive. The lock belongs to the open file, so the
 * next daemon gets it with the descriptor.
 *
 * Two containers in one network namespace, each with a BPF file system of its own, do not see each
 * other's lock. So a daemon with grafts also binds an abstract Unix socket, whose name belongs to
 * the network namespace. The next daemon gets the socket like the lock, or the name becomes free.
 */
#ifndef LB_KERNEL_GRAFT_HOME_H
#define LB_KERNEL_GRAFT_HOME_H

#include <stdbool.h>
#include <stddef.h>

#define LB_GRAFT_HOME "lb_graft_home"
/* Names that begin so are claimed for daemons that share listeners (service/place.h). */
#define LB_GRAFT_HOME_PLACE "layer4-lb-place-"
/*
 * The version in the handle of TC filters (host/links.h) when the pins are closed to the daemon.
 * Such a daemon replaces the filters of its like, and leaves those of a daemon with pins alone.
 */
#define LB_GRAFT_ABI_UNPINNED 0xffu

/*
 * Binds the abstract socket of <instance> in this network namespace. 0 with the socket in *ret;
 * *ret is -1 when the name cannot be bound but no daemon of ours has it. -EPERM with a note:
 * another daemon has the name.
 */
int lb_graft_home_claim(const char *instance, int *ret, char *note, size_t size);
/* Whether a process of any user has bound the socket of <instance>. True when that is unknown. */
bool lb_graft_home_is_taken(const char *instance);
/* How many other instances have bound theirs. SIZE_MAX when that is unknown. */
size_t lb_graft_home_count_others(const char *instance);
/* Locks the directory. 0, or -EPERM with a note: another daemon has locked it. */
int lb_graft_home_lock(int dir_fd, char *note, size_t size);

/*
 * Finds out whether the tables in <dir_fd>, which is locked, belong to this network namespace. 0:
 * they do. -ENOENT: they belong to another namespace and their daemon has ended, so they may be
 * replaced. -EPERM with a note: their daemon may be alive elsewhere. <instance> is the name of the
 * instance's directory, by which its filters are found.
 */
int lb_graft_home_check(int dir_fd, const char *instance, char *note, size_t size);

/*
 * Records in <dir_fd> that the tables whose lb_grafts is <grafts_fd> belong to this network
 * namespace. 0 or -errno.
 */
int lb_graft_home_note(int dir_fd, int grafts_fd);

/* Whether a filter of <instance>, of any version, is attached in this network namespace. */
bool lb_graft_home_has_filters(const char *instance);
/* The same, without the filters of LB_GRAFT_ABI_UNPINNED. */
bool lb_graft_home_has_pinned_filters(const char *instance);

#endif
