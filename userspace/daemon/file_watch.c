/* SPDX-License-Identifier: MIT */
/*
 * See file_watch.h. inotify(7) follows inodes, not names. So each directory is watched in which a
 * part of the path may be replaced: that of the file, and those of symbolic links on the way. All
 * watches are set up anew after each event, so that old ones do not pile up. A change between two
 * set-ups is not missed, because the file's state shows it.
 */
#include "daemon/file_watch.h"

#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/inotify.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "config/include.h"

/* The kernel follows up to 40 symbolic links in one path (MAXSYMLINKS). */
#define LINKS_MAX 40

/* How often one look follows files that change while it reads them. */
#define LOOKS_MAX 4

#define FOLDER_EVENTS                                                                            \
	(IN_CREATE | IN_DELETE | IN_MOVED_FROM | IN_MOVED_TO | IN_CLOSE_WRITE | IN_DELETE_SELF | \
	 IN_MOVE_SELF | IN_ONLYDIR | IN_MASK_ADD)

struct lb_file_watch {
	char *path;
	int fd;
	struct lb_config_inputs seen;  /* what is watched, as the last look found it */
	struct lb_config_inputs known; /* the files with text, as they were last reported */
};

/* Watches the directory of <path>. The file itself need not exist. */
static void file_watch_watch_parent(int fd, const char *path)
{
	char dir[PATH_MAX];
	char *slash;

	snprintf(dir, sizeof(dir), "%s", path);
	slash = strrchr(dir, '/');
	if (!slash)
		snprintf(dir, sizeof(dir), ".");
	else if (slash == dir)
		slash[1] = '\0';
	else
		*slash = '\0';
	(void)inotify_add_watch(fd, dir, FOLDER_EVENTS);
}

/*
 * Replaces the first symbolic link in <path> by its target, and watches the directory that has the
 * link. Returns false when <path> has no link.
 */
static bool file_watch_follow_link(int fd, char path[PATH_MAX])
{
	for (size_t end = 1; end <= strlen(path); end++) {
		char prefix[PATH_MAX], target[PATH_MAX], next[3 * PATH_MAX];
		const char *slash;
		ssize_t len;

		if (path[end] != '/' && path[end] != '\0')
			continue;
		snprintf(prefix, sizeof(prefix), "%.*s", (int)end, path);
		len = readlink(prefix, target, sizeof(target) - 1);
		if (len < 0)
			continue;
		target[len] = '\0';
		file_watch_watch_parent(fd, prefix);
		slash = strrchr(prefix, '/');
		if (*target == '/' || !slash)
			snprintf(next, sizeof(next), "%s%s", target, path + end);
		else
			snprintf(next, sizeof(next), "%.*s/%s%s", (int)(slash - prefix), prefix,
				 target, path + end);
		snprintf(path, PATH_MAX, "%.*s", PATH_MAX - 1, next);
		return true;
	}
	return false;
}

static void file_watch_watch_input(int fd, const struct lb_config_input *input)
{
	char path[PATH_MAX];

	snprintf(path, sizeof(path), "%s", input->path);
	/* A folder may be replaced too, which its parent sees. */
	for (size_t n = strlen(path); n > 1 && path[n - 1] == '/'; n--)
		path[n - 1] = '\0';
	for (int i = 0; i < LINKS_MAX && file_watch_follow_link(fd, path); i++)
		;
	file_watch_watch_parent(fd, path);
	/* A file may be a mount of its own. Writes to it then cause no event in its directory. */
	(void)inotify_add_watch(fd, path,
				input->folder ? FOLDER_EVENTS : IN_CLOSE_WRITE | IN_MASK_ADD);
}

/* Sets up all watches anew, with a new descriptor. Returns 0 or -errno. */
static int file_watch_set_up(struct lb_file_watch *w)
{
	LB_AUTO_CLOSE int fd = inotify_init1(IN_CLOEXEC | IN_NONBLOCK);

	if (fd < 0)
		return -errno;
	for (size_t i = 0; i < w->seen.count; i++)
		file_watch_watch_input(fd, &w->seen.all[i]);
	lb_cleanup_close(&w->fd);
	w->fd = LB_TAKE_FD(fd);
	return 0;
}

static bool file_watch_is_stale(const struct lb_config_inputs *inputs)
{
	for (size_t i = 0; i < inputs->count; i++) {
		const struct lb_config_stamp now = lb_config_stamp_of(inputs->all[i].path);

		if (!lb_config_stamp_is_same(&now, &inputs->all[i].stamp))
			return true;
	}
	return !inputs->count;
}

/* Finds out anew what the configuration consists of, and watches that. Returns 0 or -errno. */
static int file_watch_follow(struct lb_file_watch *w)
{
	int err = 0;

	for (int i = 0; i < LOOKS_MAX && !err && file_watch_is_stale(&w->seen); i++) {
		LB_AUTO(lb_config_inputs_fini) struct lb_config_inputs other = {0};
		const struct lb_config_inputs old = w->seen;

		err = lb_config_include_find(&other, w->path);
		if (err)
			return err;
		w->seen = other;
		other = old;
		err = file_watch_set_up(w);
	}
	return err;
}

/*
 * Returns the state that counts for <input>; NULL: none. An empty file is one that a program is
 * about to write, so it keeps the state that it had.
 */
static const struct lb_config_stamp *file_watch_state_of(const struct lb_file_watch *w,
							 const struct lb_config_input *input)
{
	if (input->folder || !input->stamp.inode)
		return NULL;
	if (input->stamp.size)
		return &input->stamp;
	for (size_t i = 0; i < w->known.count; i++)
		if (!strcmp(w->known.all[i].path, input->path))
			return &w->known.all[i].stamp;
	return NULL;
}

int lb_file_watch_open(struct lb_file_watch **ret, const char *path)
{
	LB_AUTO(lb_file_watch_close) struct lb_file_watch *w = calloc(1, sizeof(*w));
	int err;

	if (!w)
		return -ENOMEM;
	w->fd = -1;
	w->path = strdup(path);
	if (!w->path)
		return -ENOMEM;
	err = file_watch_follow(w);
	if (err)
		return err;
	(void)lb_file_watch_is_new(w);
	*ret = LB_TAKE_PTR(w);
	return 0;
}

void lb_file_watch_close(struct lb_file_watch **pw)
{
	struct lb_file_watch *w = *pw;

	if (!w)
		return;
	*pw = NULL;
	lb_cleanup_close(&w->fd);
	lb_config_inputs_fini(&w->seen);
	lb_config_inputs_fini(&w->known);
	free(w->path);
	free(w);
}

int lb_file_watch_fd(const struct lb_file_watch *w)
{
	return w->fd;
}

void lb_file_watch_look(struct lb_file_watch *w)
{
	char events[4096];
	int reads = 1024;

	/*
	 * If no new descriptor can be had, the old one stays. Its events are read, so that they are
	 * not seen again.
	 */
	if (file_watch_set_up(w))
		while (reads-- && read(w->fd, events, sizeof(events)) > 0)
			;
}

bool lb_file_watch_is_new(struct lb_file_watch *w)
{
	LB_AUTO(lb_config_inputs_fini) struct lb_config_inputs now = {0};
	const struct lb_config_inputs old = w->known;
	bool same = true;

	/* After a failure the old watches stay. */
	(void)file_watch_follow(w);
	if (!w->seen.all[0].stamp.size)
		return false;
	for (size_t i = 0; i < w->seen.count; i++) {
		const struct lb_config_stamp *state = file_watch_state_of(w, &w->seen.all[i]);
		const size_t n = now.count;

		if (!state)
			continue;
		if (lb_config_inputs_add(&now, w->seen.all[i].path, false, false))
			return true;
		now.all[n].stamp = *state;
		same = same && n < old.count && lb_config_stamp_is_same(state, &old.all[n].stamp);
	}
	same = same && now.count == old.count;
	w->known = now;
	now = old;
	return !same;
}
