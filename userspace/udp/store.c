/* SPDX-License-Identifier: MIT */
/* See store.h. */
#include "udp/store.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "base/plural.h"

#define NAME  "udp-flows"
#define DRAFT "udp-flows.new"

static void store_find_former(struct lb_udp_store *s, int handed_fd)
{
	int fd = handed_fd >= 0 ? fcntl(handed_fd, F_DUPFD_CLOEXEC, 0)
				: openat(s->dir_fd, NAME, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
	const char *why;

	if (fd < 0 && (errno == ENOENT || errno == EBADF))
		return;
	why = fd < 0 ? strerror(errno) : lb_udp_table_file_open(&s->former, fd);
	if (why)
		lb_warn("udp: the flows of an earlier daemon are lost: " NAME ": %s", why);
}

static uint32_t store_count_in_use(const struct lb_udp_table *t)
{
	uint32_t count = 0;

	for (uint32_t i = 0; i < t->meta->used; i++)
		count += lb_udp_takes(lb_udp_state(&t->flows[i]), 1);
	return count;
}

/* Returns the number of entries that the table gets. */
static uint32_t store_choose_size(const struct lb_udp_store *s, uint32_t wanted)
{
	const struct lb_udp_meta *former = s->former.table.meta;

	if (!former || (wanted && (wanted >= former->entries ||
				   wanted >= store_count_in_use(&s->former.table))))
		return wanted;
	if (wanted)
		lb_warn("udp.max_flows: the previous daemon has more than %u flows, so the table "
			"keeps its size of %u",
			wanted, former->entries);
	return former->entries;
}

static int store_make_draft(struct lb_udp_store *s, uint32_t entries)
{
	int fd, err;

	(void)unlinkat(s->dir_fd, DRAFT, 0);
	fd = openat(s->dir_fd, DRAFT, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	if (fd < 0)
		return -errno;
	err = lb_udp_table_file_make(&s->file, fd, entries);
	if (err)
		(void)unlinkat(s->dir_fd, DRAFT, 0);
	s->is_draft = !err;
	return err;
}

static int store_open_file(struct lb_udp_store *s, uint32_t entries)
{
	int err = -ENOENT;

	if (s->former.memory && s->former.table.meta->entries == entries) {
		s->file = s->former;
		s->former = (struct lb_udp_table_file){0};
		return 0;
	}
	if (s->dir_fd >= 0)
		err = store_make_draft(s, entries);
	if (!err)
		return 0;
	lb_info("udp: flows will not outlive a crash: no table in the run directory: %s",
		strerror(-err));
	return lb_udp_table_file_make(&s->file, -1, entries);
}

static void store_touch(void *from, const void *to, int advice)
{
	char *page = (char *)from - (uintptr_t)from % (uintptr_t)getpagesize();

	(void)madvise(page, (size_t)((const char *)to - page), advice);
}

/* Takes the page faults for <count> flows now, while the previous daemon still serves. */
static void store_warm(const struct lb_udp_table *t, uint32_t count, int advice)
{
	if (!count)
		return;
	store_touch(t->index, t->index + 2 * (size_t)t->meta->buckets, advice);
	store_touch(t->flows, t->flows + (count < t->meta->entries ? count : t->meta->entries),
		    advice);
}

int lb_udp_store_open(struct lb_udp_store **ret, const struct lb_udp_store_opts *opts)
{
	LB_AUTO(lb_udp_store_close) struct lb_udp_store *s = calloc(1, sizeof(*s));
	uint32_t entries;
	int err;

	if (!s)
		return -ENOMEM;
	s->dir_fd = opts->dir_fd < 0 ? -1 : fcntl(opts->dir_fd, F_DUPFD_CLOEXEC, 0);
	if (!opts->fresh)
		store_find_former(s, opts->handed_fd);
	entries = store_choose_size(s, opts->entries);
	if (!entries) {
		(void)lb_udp_store_unload(s->dir_fd);
		return 0;
	}
	err = store_open_file(s, entries);
	if (err)
		return err;
	s->table = s->file.table;
	store_warm(&s->table, s->table.meta->used, MADV_POPULATE_READ);
	if (s->former.memory) {
		store_warm(&s->former.table, s->former.table.meta->used, MADV_POPULATE_READ);
		store_warm(&s->table, s->former.table.meta->used, MADV_POPULATE_WRITE);
	}
	*ret = LB_TAKE_PTR(s);
	return 0;
}

/* Whether the file in the run directory is our table. */
static bool store_has_name(const struct lb_udp_store *s)
{
	struct stat ours, named;

	return !fstat(lb_udp_store_fd(s), &ours) &&
	       !fstatat(s->dir_fd, NAME, &named, AT_SYMLINK_NOFOLLOW) &&
	       ours.st_dev == named.st_dev && ours.st_ino == named.st_ino;
}

void lb_udp_store_claim(struct lb_udp_store *s)
{
	uint32_t lost = s->former.memory ? lb_udp_table_copy(&s->table, &s->former.table) : 0;

	if (lost)
		lb_warn("udp: the table has no room for %s of the previous daemon",
			LB_COUNTED(lost, "flow"));
	if (s->is_draft && renameat(s->dir_fd, DRAFT, s->dir_fd, NAME))
		lb_warn("udp: flows will not outlive a crash: " NAME ": %s", strerror(errno));
	else if (!s->is_draft && !store_has_name(s))
		(void)lb_udp_store_unload(s->dir_fd);
	s->is_claimed = true;
}

void lb_udp_store_tidy(struct lb_udp_store *s)
{
	lb_udp_table_file_close(&s->former);
}

int lb_udp_store_fd(const struct lb_udp_store *s)
{
	return s && s->file.memory ? s->file.fd : -1;
}

bool lb_udp_store_unload(int dir_fd)
{
	(void)unlinkat(dir_fd, DRAFT, 0);
	return !unlinkat(dir_fd, NAME, 0);
}

void lb_udp_store_leave(struct lb_udp_store *s, bool keep)
{
	if (s->is_claimed && !keep)
		(void)lb_udp_store_unload(s->dir_fd);
	s->is_claimed = s->is_draft = false;
}

void lb_udp_store_close(struct lb_udp_store **store)
{
	struct lb_udp_store *s = LB_TAKE_PTR(*store);

	if (!s)
		return;
	if (s->is_draft)
		(void)unlinkat(s->dir_fd, DRAFT, 0);
	lb_udp_store_leave(s, false);
	lb_udp_table_file_close(&s->file);
	lb_udp_table_file_close(&s->former);
	lb_cleanup_close(&s->dir_fd);
	free(s);
}
