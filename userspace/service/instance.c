/* SPDX-License-Identifier: MIT */
/*
 * See instance.h. The daemon must never follow a symbolic link that another user has put into /run.
 */
#include "service/instance.h"

#include <ctype.h>
#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <string.h>
#include <sys/file.h>
#include <sys/stat.h>
#include <time.h>

#include "base/cleanup.h"
#include "base/log.h"

#define NAME_MAX_CHARS 32
/* Interval and number of tries while the daemon that has the lock is about to end. */
#define ENDS_STEP_MS 50
#define ENDS_STEPS   200

struct lb_instance {
	int fd;
	int dir;
	bool shared;
	char path[64];
};

bool lb_instance_name_is_valid(const char *name)
{
	size_t len = strlen(name);

	for (size_t i = 0; i < len; i++)
		if (!isalnum((unsigned char)name[i]) && !strchr("-_", name[i]))
			return false;
	return len > 0 && len <= NAME_MAX_CHARS;
}

/* The content of the lock file. It is empty while the daemon serves. */
#define WORD_BYTES 7
static const char *const words[] = {
	[LB_INSTANCE_DRAINS] = "drains\n",
	[LB_INSTANCE_STANDS_IN] = "awaits\n",
};

/*
 * Locks the file "lock" in <dir>. Tries again if the locked file has lost its name meanwhile: the
 * previous holder removes the name when it ends. Returns the descriptor or -errno.
 */
static int instance_lock_file(int dir)
{
	for (int tries = 0; tries < 100; tries++) {
		LB_AUTO_CLOSE int fd = -1;
		struct stat here, there;

		fd = openat(dir, "lock", O_RDWR | O_CREAT | O_NOFOLLOW | O_CLOEXEC, 0600);
		if (fd < 0)
			return -errno;
		if (flock(fd, LOCK_EX | LOCK_NB))
			return errno == EWOULDBLOCK ? -EBUSY : -errno;
		if (fstat(fd, &here))
			return -errno;
		if (!fstatat(dir, "lock", &there, AT_SYMLINK_NOFOLLOW) &&
		    here.st_ino == there.st_ino && here.st_dev == there.st_dev)
			return ftruncate(fd, 0) ? -errno : LB_TAKE_FD(fd);
	}
	return -EBUSY;
}

bool lb_instance_path(const char *name, const char *file, char *path, size_t size)
{
	int n = snprintf(path, size, "/run/layer4-lb%s%s%s%s", name ? "-" : "", name ? name : "",
			 *file ? "/" : "", file);

	return n > 0 && (size_t)n < size;
}

bool lb_instance_is_roots(const char *name)
{
	char path[PATH_MAX];
	struct stat st;

	return lb_instance_path(name, "", path, sizeof(path)) && !lstat(path, &st) && !st.st_uid;
}

/*
 * Opens the run directory of the instance, which only this user may write to, and makes it if
 * needed. Returns 0; -ENOENT when there can be none; or another -errno, logged.
 */
static int instance_open_folder(struct lb_instance *instance, const char *name)
{
	struct stat st;

	instance->fd = -1;
	(void)lb_instance_path(name, "", instance->path, sizeof(instance->path));
	if (mkdir(instance->path, 0700) && errno != EEXIST) {
		lb_debug("no instance lock: %s: %s", instance->path, strerror(errno));
		return -ENOENT;
	}
	instance->dir = open(instance->path, O_DIRECTORY | O_NOFOLLOW | O_RDONLY | O_CLOEXEC);
	if (instance->dir < 0 || fstat(instance->dir, &st)) {
		if (errno == EACCES)
			return -ENOENT;
		lb_err("%s: %s", instance->path, strerror(errno));
		return -errno;
	}
	if (st.st_uid != geteuid() || (st.st_mode & 022)) {
		lb_err("%s: must belong to the daemon's user, and be writable by no other (owner "
		       "%u, mode %o)",
		       instance->path, st.st_uid, st.st_mode & 07777);
		return -EPERM;
	}
	return 0;
}

static void instance_free(struct lb_instance **pi)
{
	if (!*pi)
		return;
	lb_cleanup_close(&(*pi)->dir);
	free(*pi);
}

/*
 * Takes the lock. If the daemon that has it drains, it may be about to end, and this waits for up
 * to 10 s. Returns the descriptor or -errno.
 */
static int instance_lock_soon(struct lb_instance *instance, const char *name)
{
	const struct timespec step = {.tv_nsec = ENDS_STEP_MS * 1000000L};
	bool is_ending = true;
	int fd = -EBUSY;

	for (int i = 0; i < ENDS_STEPS && fd == -EBUSY && is_ending; i++) {
		/*
		 * Read this before trying the lock: a daemon that does not drain any more may have
		 * ended.
		 */
		is_ending = lb_instance_state(name) == LB_INSTANCE_DRAINS;
		fd = instance_lock_file(instance->dir);
		if (fd == -EBUSY && is_ending)
			nanosleep(&step, NULL);
	}
	return fd;
}

int lb_instance_lock(struct lb_instance **ret, const char *name)
{
	LB_AUTO(instance_free) struct lb_instance *instance = calloc(1, sizeof(*instance));
	int fd;

	if (!instance)
		return -ENOMEM;
	instance->dir = -1;
	fd = instance_open_folder(instance, name);
	if (fd)
		return fd == -ENOENT ? 0 : fd;
	fd = instance_lock_soon(instance, name);
	/* The previous daemon has ended and removed the directory. The next call makes it again. */
	if (fd == -ENOENT)
		return lb_instance_lock(ret, name);
	if (fd == -EBUSY)
		lb_err("another layer4-lb runs as this instance (%s/lock): `lbctl upgrade` or "
		       "--takeover take its place, --instance NAME keeps several apart",
		       instance->path);
	else if (fd < 0)
		lb_err("%s/lock: %s", instance->path, strerror(-fd));
	if (fd < 0)
		return fd;
	instance->fd = fd;
	*ret = LB_TAKE_PTR(instance);
	return 0;
}

int lb_instance_lock_for_unload(struct lb_instance **ret, const char *name)
{
	struct stat st;
	char path[64];
	int err;

	/* As the owner, so that nothing in the directory can lead root to other files. */
	if (geteuid() || !lb_instance_path(name, "", path, sizeof(path)) || lstat(path, &st) ||
	    !st.st_uid || seteuid(st.st_uid))
		return lb_instance_lock(ret, name);
	err = lb_instance_lock(ret, name);
	if (*ret)
		(*ret)->shared = true;
	return seteuid(0) ? -errno : err;
}

int lb_instance_adopt(struct lb_instance **ret, const char *name, int fd)
{
	LB_AUTO(instance_free) struct lb_instance *instance = calloc(1, sizeof(*instance));
	int err;

	if (!instance)
		return -ENOMEM;
	instance->dir = -1;
	err = instance_open_folder(instance, name);
	if (err)
		return err;
	/* flock(2): the lock belongs to the open file, and so to both daemons that have it open. */
	if (flock(fd, LOCK_EX | LOCK_NB)) {
		lb_err("%s/lock: what was handed over is not the lock", instance->path);
		return -EBUSY;
	}
	instance->fd = fd;
	instance->shared = true;
	*ret = LB_TAKE_PTR(instance);
	return 0;
}

void lb_instance_set_state(struct lb_instance *instance, enum lb_instance_state state)
{
	/* If this cannot be written, the next daemon waits for this one. */
	if (instance && pwrite(instance->fd, words[state], WORD_BYTES, 0) < 0)
		lb_debug("%s/lock: %s", instance->path, strerror(errno));
}

enum lb_instance_state lb_instance_state(const char *name)
{
	LB_AUTO_CLOSE int fd = -1;
	char path[64], said[WORD_BYTES + 1] = "";

	(void)lb_instance_path(name, "lock", path, sizeof(path));
	fd = open(path, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
	if (fd < 0)
		return errno == ENOENT ? LB_INSTANCE_STOPPED : LB_INSTANCE_SERVES;
	/* A killed daemon leaves its word behind: it counts only while the lock is held. */
	if (pread(fd, said, WORD_BYTES, 0) != WORD_BYTES || !flock(fd, LOCK_SH | LOCK_NB))
		return LB_INSTANCE_SERVES;
	for (size_t state = 0; state < LB_ARRAY_SIZE(words); state++)
		if (words[state] && !strcmp(said, words[state]))
			return (enum lb_instance_state)state;
	return LB_INSTANCE_SERVES;
}

/* Former daemons have a read lock on the run directory. */
void lb_instance_hand_over(struct lb_instance *instance)
{
	(void)fcntl(instance->dir, F_OFD_SETLK, &(struct flock){.l_type = F_RDLCK});
	instance->shared = true;
	close(LB_TAKE_FD(instance->fd));
}

bool lb_instance_has_former(const struct lb_instance *instance)
{
	struct flock lock = {.l_type = F_WRLCK};

	return instance && !fcntl(instance->dir, F_OFD_GETLK, &lock) && lock.l_type != F_UNLCK;
}

void lb_instance_share(struct lb_instance *instance, bool shared)
{
	instance->shared = shared;
	/*
	 * This daemon alone serves from now on. Remove the text by which the previous one said that
	 * it drains.
	 */
	if (!shared && ftruncate(instance->fd, 0))
		lb_debug("%s/lock: %s", instance->path, strerror(errno));
}

int lb_instance_fd(const struct lb_instance *instance)
{
	return instance->fd;
}

int lb_instance_dir(const struct lb_instance *instance)
{
	return instance ? instance->dir : -1;
}

void lb_instance_unlock(struct lb_instance **instance)
{
	if (!*instance)
		return;
	/*
	 * Remove the name first: a daemon that waits for the lock then sees that its file has no
	 * name.
	 */
	if (!(*instance)->shared)
		(void)unlinkat((*instance)->dir, "lock", 0);
	lb_cleanup_close(&(*instance)->fd);
	close((*instance)->dir);
	if (!(*instance)->shared)
		/* This fails while other files are in the directory, which is fine. */
		(void)rmdir((*instance)->path);
	free(*instance);
	*instance = NULL;
}
