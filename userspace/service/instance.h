/* SPDX-License-Identifier: MIT */
/*
 * One daemon per instance: a lock file in the instance's run directory, /run/layer4-lb for the
 * default instance, /run/layer4-lb-NAME for others.
 */
#ifndef LB_SERVICE_INSTANCE_H
#define LB_SERVICE_INSTANCE_H

#include <stdbool.h>
#include <stddef.h>

struct lb_instance;

/* Whether <name> is 1 to 32 letters, digits, '-' or '_'. */
bool lb_instance_name_is_valid(const char *name);

/*
 * Takes the lock of instance <name>. Returns 0; -EBUSY, logged, when another daemon runs as this
 * instance; or another -errno, logged. Without the right to write to /run there is no lock and *ret
 * stays NULL: such a daemon has no pins that could conflict either.
 */
int lb_instance_lock(struct lb_instance **ret, const char *name);
/*
 * The same for `--unload`, in a process with one thread. Root also gets the lock in a run directory
 * of another user, and leaves that directory to its owner.
 */
int lb_instance_lock_for_unload(struct lb_instance **ret, const char *name);
/*
 * Shares the lock <fd>, which another daemon still holds. On success *ret owns <fd>. The lock file
 * stays when this daemon ends, until lb_instance_share() says otherwise. Returns 0 or -errno,
 * logged.
 */
int lb_instance_adopt(struct lb_instance **ret, const char *name, int fd);
/*
 * Says in the lock file that this daemon drains: the next daemon of this instance may take over,
 * and need not wait for the flows here. NULL is fine.
 */
void lb_instance_set_draining(struct lb_instance *instance);
/* Whether the daemon of instance <name> runs and drains. */
bool lb_instance_is_draining(const char *name);
/* Whether the instance has a run directory that belongs to root. */
bool lb_instance_is_roots(const char *name);
/*
 * Notes whether another daemon holds the lock too. If it does, the lock file stays when this one
 * ends.
 */
void lb_instance_share(struct lb_instance *instance, bool shared);
/* Returns the descriptor of the lock, so that another daemon can share it. */
int lb_instance_fd(const struct lb_instance *instance);
/* Returns the descriptor of the run directory; -1 for NULL. */
int lb_instance_dir(const struct lb_instance *instance);
/* Removes the lock file, unless it is shared. NULL inside is fine. */
void lb_instance_unlock(struct lb_instance **instance);

/*
 * Writes the path of <file> in the run directory of instance <name>. Returns false when <path> is
 * too short for it.
 */
bool lb_instance_path(const char *name, const char *file, char *path, size_t size);

#endif
