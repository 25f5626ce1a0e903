/* SPDX-License-Identifier: MIT */
/*
 * See pin_service.h. As the owner of the folder, `--unload` makes the same checks as the daemon:
 * the run directory and all pins must belong to this user.
 */
#include "kernel/pin_service.h"

#include <errno.h>
#include <fcntl.h>
#include <linux/magic.h>
#include <sched.h>
#include <stdio.h>
#include <sys/mount.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include <cap-ng.h>

#include "base/cleanup.h"
#include "kernel/pin.h"

#define FOLDER LB_PIN_ROOT "/" LB_PIN_SERVICE

static bool pin_service_is_dir(const char *path, struct stat *st)
{
	return !lstat(path, st) && S_ISDIR(st->st_mode);
}

bool lb_pin_service_exists(void)
{
	struct stat st;

	return !geteuid() && pin_service_is_dir(FOLDER, &st);
}

bool lb_pin_service_has(const char *instance, bool inside)
{
	char name[LB_PIN_NAME_MAX], path[LB_PIN_NAME_MAX + sizeof(FOLDER)];
	struct stat st;

	if (lb_pin_name(instance, name))
		return false;
	snprintf(path, sizeof(path), "%s/%s", inside ? FOLDER : LB_PIN_ROOT, name);
	return pin_service_is_dir(path, &st);
}

/* Becomes <user>. A change from root to another user clears the effective capabilities. */
static int pin_service_become(const struct stat *user)
{
	if (setegid(user->st_gid) || seteuid(user->st_uid))
		return -errno;
	if (capng_get_caps_process())
		return -EPERM;
	for (unsigned int cap = 0; cap <= CAP_LAST_CAP; cap++)
		if (capng_have_capability(CAPNG_PERMITTED, cap))
			(void)capng_update(CAPNG_ADD, CAPNG_EFFECTIVE, cap);
	return capng_apply(CAPNG_SELECT_CAPS) ? -EPERM : 0;
}

int lb_pin_service_enter(void)
{
	struct stat st;

	if (!pin_service_is_dir(FOLDER, &st))
		return -ENOENT;
	/* Private, so that the mount below reaches no other process. */
	if (unshare(CLONE_NEWNS) || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL) ||
	    mount(FOLDER, LB_PIN_ROOT, NULL, MS_BIND, NULL))
		return -errno;
	return pin_service_become(&st);
}

/* Whether <dir> is an empty folder of root in a BPF file system, whose own root has inode 1. */
static bool pin_service_is_unused(DIR *dir)
{
	const struct dirent *entry;
	struct statfs fs;
	struct stat st;

	if (fstatfs(dirfd(dir), &fs) || fs.f_type != BPF_FS_MAGIC || fstat(dirfd(dir), &st) ||
	    st.st_uid || st.st_ino == 1)
		return false;
	while ((entry = readdir(dir)))
		if (*entry->d_name != '.')
			return false;
	return true;
}

void lb_pin_service_claim(void)
{
	LB_AUTO_CLOSE int fd = open(LB_PIN_ROOT_KEPT, O_PATH | O_NOFOLLOW | O_CLOEXEC);
	LB_AUTO(lb_pin_walk_end) DIR *dir = fd < 0 ? NULL : lb_pin_walk(fd);

	if (!dir || !geteuid() || !pin_service_is_unused(dir) || capng_get_caps_process())
		return;
	/* lb_caps_drop() drops it again. If this fails, the log later reports no pins. */
	if (!capng_update(CAPNG_ADD, CAPNG_EFFECTIVE, CAP_CHOWN) &&
	    !capng_apply(CAPNG_SELECT_CAPS) && !fchown(dirfd(dir), geteuid(), getegid()))
		(void)fchmod(dirfd(dir), 0700);
}
