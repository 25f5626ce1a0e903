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

enum lb_instance_state {
	LB_INSTANCE_SERVES, /* or its daemon was killed, or nothing is known */
	/* In these two states, the next daemon takes over without --takeover. */
	LB_INSTANCE_DRAINS,
	LB_INSTANCE_STANDS_IN, /* see daemon/restart.h */
	LB_INSTANCE_STOPPED,   /* there is no lock file */
};
/* Writes LB_INSTANCE_DRAINS or LB_INSTANCE_STANDS_IN to the lock file. NULL is fine. */
void lb_instance_set_state(struct lb_instance *instance, enum lb_instance_state state);
enum lb_instance_state lb_instance_state(const char *name);

/*
 * Leaves the lock to the daemon that has taken over. If that one dies, the next need not wait for
 * the flows here. This daemon counts as a former one until lb_instance_unlock().
 */
void lb_instance_hand_over(struct lb_instance *instance);
/* Whether former daemons still drain. For the daemon that has the lock; NULL is fine. */
bool lb_instance_has_former(const struct lb_instance *instance);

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
