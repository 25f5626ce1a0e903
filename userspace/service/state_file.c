/* SPDX-License-Identifier: MIT */
/* See state_file.h. */
#include "service/state_file.h"

#include <errno.h>
#include <fcntl.h>
#include <libgen.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/regular_file.h"

static int state_file_load(const char *path, char **text, size_t *size)
{
	LB_AUTO_CLOSE int fd = lb_regular_file_open(path);
	struct stat st;

	if (fd < 0)
		return fd;
	if (fstat(fd, &st))
		return -errno;
	if (st.st_size > LB_STATE_FILE_BYTES_MAX)
		return -EFBIG;
	*text = malloc((size_t)st.st_size + 1);
	return *text ? lb_read_all(fd, *text, (size_t)st.st_size + 1, size) : -ENOMEM;
}

int lb_state_file_read(const char *path, json_t **ret, char why[LB_STATE_FILE_WHY_MAX])
{
	LB_AUTO_FREE char *text = NULL;
	size_t size = 0;
	int err = state_file_load(path, &text, &size);
	json_error_t error;
	json_t *root;

	if (err) {
		(void)snprintf(why, LB_STATE_FILE_WHY_MAX, "it cannot be read: %s",
			       err == -ENOTSUP ? "not a regular file" : strerror(-err));
		return err;
	}
	root = json_loadb(text, size, 0, &error);
	if (!root) {
		(void)snprintf(why, LB_STATE_FILE_WHY_MAX, "it is damaged in line %d", error.line);
		return -EINVAL;
	}
	*ret = root;
	return 0;
}

/* Makes the change of a name in the folder of <path> last. Not every file system can do that. */
static void state_file_sync_folder(const char *path)
{
	LB_AUTO_FREE char *copy = strdup(path);
	LB_AUTO_CLOSE int fd = copy ? open(dirname(copy), O_RDONLY | O_DIRECTORY | O_CLOEXEC) : -1;

	if (fd >= 0)
		(void)fsync(fd);
}

static int state_file_create(const char *path, const char *text)
{
	LB_AUTO_CLOSE int fd = -1;

	/* A crash may have left the file. O_EXCL then follows no link that was put there. */
	(void)unlink(path);
	fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0640);
	if (fd < 0 || dprintf(fd, "%s\n", text) < 0 || fsync(fd))
		return -errno;
	return 0;
}

int lb_state_file_write(const char *path, const char *text)
{
	LB_AUTO_FREE char *fresh = NULL;
	struct stat st;
	int err;

	if (lstat(path, &st) && !text)
		return errno == ENOENT ? 0 : -errno;
	/* As root, a path such as /dev/null would be replaced. */
	if (!stat(path, &st) && !S_ISREG(st.st_mode))
		return -ENOTSUP;
	if (asprintf(&fresh, "%s.new", path) < 0) {
		fresh = NULL;
		return -ENOMEM;
	}
	err = text ? state_file_create(fresh, text) : 0;
	if (!err && (text ? rename(fresh, path) : unlink(path)))
		err = -errno;
	if (err)
		(void)unlink(fresh);
	else
		state_file_sync_folder(path);
	return err;
}
