/* SPDX-License-Identifier: MIT */
/* See store.h. */
#include "udp/table/store.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/param.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "base/plural.h"

#define NAME    "udp-flows"
#define DRAFT   "udp-flows.new"
#define HISTORY "udp-ports"

/* The pinned maps of an earlier daemon. */
struct pinned {
	bool found;
	int fds[LB_UDP_MAP_MAX_];
};

static void store_close_pinned(struct pinned *p)
{
	for (int i = 0; i < LB_UDP_MAP_MAX_ && p->found; i++)
		close(p->fds[i]);
}

/* Its <meta> is NULL if <h> has no table. */
static const struct lb_udp_table *store_table_of(const struct lb_udp_home *h)
{
	return h->file.memory ? &h->file.table : &h->maps.table;
}

static void store_close_home(struct lb_udp_home *h)
{
	lb_udp_table_file_close(&h->file);
	lb_udp_table_maps_close(&h->maps);
}

/* --- the earlier daemon's table --------------------------------------------------------------- */

static void store_find_file(struct lb_udp_store *s, int handed_fd)
{
	int fd = handed_fd >= 0 ? fcntl(handed_fd, F_DUPFD_CLOEXEC, 0)
				: openat(s->dir_fd, NAME, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
	const char *why;

	if (fd < 0 && (errno == ENOENT || errno == EBADF))
		return;
	why = fd < 0 ? strerror(errno) : lb_udp_table_file_open(&s->former.file, fd);
	if (why)
		lb_warn("udp: the flows of an earlier daemon are lost: " NAME ": %s", why);
}

static void store_find_maps(struct lb_udp_store *s, struct pinned *pinned)
{
	int err = s->grafts ? lb_udp_program_find(s->grafts, pinned->fds) : -ENOENT;
	const char *why;

	pinned->found = !err;
	if (err == -ENOENT)
		return;
	why = err ? strerror(-err) : lb_udp_table_maps_open(&s->former.maps, pinned->fds);
	if (why)
		lb_warn("udp: the flows of an earlier daemon are lost: its BPF maps: %s", why);
}

/* The file is removed only when the maps have all its flows, so it comes first. */
static void store_find_former(struct lb_udp_store *s, int handed_fd, struct pinned *pinned)
{
	store_find_file(s, handed_fd);
	if (!s->former.file.memory)
		store_find_maps(s, pinned);
}

static uint32_t store_count_in_use(const struct lb_udp_table *t)
{
	uint32_t count = 0;

	for (uint32_t i = 0; i < t->meta->used; i++)
		count += lb_udp_takes(lb_udp_state(&t->flows[i]), 1);
	return count;
}

/* Returns the number of entries that a new table gets. */
static uint32_t store_choose_size(const struct lb_udp_store *s, uint32_t wanted)
{
	const struct lb_udp_table *former = store_table_of(&s->former);

	if (former->meta && (!wanted || store_count_in_use(former) > wanted))
		return former->meta->entries;
	return wanted;
}

/* --- our table -------------------------------------------------------------------------------- */

/* Pinned maps go on as they are: their program forwards all the time. */
static void store_open_maps(struct lb_udp_store *s, uint32_t entries, const struct pinned *pinned)
{
	const int *adopted = s->former.maps.table.meta ? pinned->fds : NULL;
	char detail[256];
	int err =
		lb_udp_program_open(&s->program, s->grafts, entries, lb_udp_table_buckets(entries),
				    adopted, detail, sizeof(detail));

	if (!err && !adopted)
		err = lb_udp_table_maps_make(&s->home.maps, s->program, entries);
	if (err) {
		lb_warn("udp: sockets forward all flows: %s", *detail ? detail : strerror(-err));
		lb_udp_program_close(&s->program);
		s->why = LB_WHY_LOAD;
		return;
	}
	s->is_draft = !adopted;
	if (adopted) {
		s->home.maps = s->former.maps;
		s->former.maps = (struct lb_udp_table_maps){0};
	}
}

static int store_make_draft(struct lb_udp_store *s, uint32_t entries)
{
	int fd, err;

	(void)unlinkat(s->dir_fd, DRAFT, 0);
	fd = openat(s->dir_fd, DRAFT, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	if (fd < 0)
		return -errno;
	err = lb_udp_table_file_make(&s->home.file, fd, entries);
	if (err)
		(void)unlinkat(s->dir_fd, DRAFT, 0);
	s->is_draft = !err;
	return err;
}

/* Whether the file in the run directory is <fd>. */
static bool store_has_name(const struct lb_udp_store *s, int fd)
{
	struct stat ours, named;

	return !fstat(fd, &ours) && !fstatat(s->dir_fd, NAME, &named, AT_SYMLINK_NOFOLLOW) &&
	       ours.st_dev == named.st_dev && ours.st_ino == named.st_ino;
}

static int store_open_file(struct lb_udp_store *s, uint32_t entries)
{
	int err = -ENOENT;

	/* The file of another container would be lost with a crash of this one. */
	if (s->former.file.memory && s->former.file.table.meta->entries == entries &&
	    store_has_name(s, s->former.file.fd)) {
		s->home.file = s->former.file;
		s->former.file = (struct lb_udp_table_file){0};
		return 0;
	}
	if (s->dir_fd >= 0)
		err = store_make_draft(s, entries);
	if (s->is_draft)
		return 0;
	lb_info("udp: flows will not outlive a crash: no table in the run directory: %s",
		strerror(-err));
	return lb_udp_table_file_make(&s->home.file, -1, entries);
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

static void store_warm_all(const struct lb_udp_store *s)
{
	const struct lb_udp_table *former = store_table_of(&s->former);

	store_warm(&s->table, s->table.meta->used, MADV_POPULATE_READ);
	if (former->meta) {
		store_warm(former, former->meta->used, MADV_POPULATE_READ);
		store_warm(&s->table, former->meta->used, MADV_POPULATE_WRITE);
	}
}

static void store_open_history(struct lb_udp_store *s)
{
	if (s->dir_fd < 0 || !lb_udp_file_is_written_in_place(s->dir_fd))
		return;
	s->history_fd = openat(s->dir_fd, HISTORY, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
	s->is_history_new = s->history_fd >= 0;
	if (!s->is_history_new)
		s->history_fd = openat(s->dir_fd, HISTORY, O_RDWR | O_NOFOLLOW | O_CLOEXEC);
}

static bool store_remove_file(int dir_fd)
{
	(void)unlinkat(dir_fd, DRAFT, 0);
	return !unlinkat(dir_fd, NAME, 0);
}

/* Removes files, maps and program, whichever daemon has made them. */
static void store_remove(const struct lb_udp_store *s)
{
	(void)lb_udp_store_unload(s->dir_fd);
	if (s->grafts)
		lb_udp_program_remove(s->grafts);
}

int lb_udp_store_open(struct lb_udp_store **ret, const struct lb_udp_store_opts *opts)
{
	LB_AUTO(lb_udp_store_close) struct lb_udp_store *s = calloc(1, sizeof(*s));
	LB_AUTO(store_close_pinned) struct pinned pinned = {0};
	uint32_t entries;
	int err;

	if (!s)
		return -ENOMEM;
	s->history_fd = -1;
	s->grafts = opts->grafts;
	s->why = opts->why;
	s->dir_fd = opts->dir_fd < 0 ? -1 : fcntl(opts->dir_fd, F_DUPFD_CLOEXEC, 0);
	if (!opts->fresh)
		store_find_former(s, opts->handed_fd, &pinned);
	entries = store_choose_size(s, opts->entries);
	if (!entries) {
		store_remove(s);
		return 0;
	}
	if (s->why == LB_WHY_NONE)
		store_open_maps(s, entries, &pinned);
	err = s->program ? 0 : store_open_file(s, entries);
	if (err)
		return err;
	s->table = *store_table_of(&s->home);
	if (opts->is_followed) {
		s->table.changed = calloc(howmany(s->table.meta->entries, 64), sizeof(uint64_t));
		if (!s->table.changed)
			return -ENOMEM;
	}
	if (opts->entries && s->table.meta->entries != opts->entries)
		lb_warn("udp.max_flows: the table of the previous daemon keeps its size of %u "
			"flows; stop the daemon and start it to apply %u",
			s->table.meta->entries, opts->entries);
	store_open_history(s);
	store_warm_all(s);
	*ret = LB_TAKE_PTR(s);
	return 0;
}

/* --- from one daemon to the next -------------------------------------------------------------- */

void lb_udp_store_claim(struct lb_udp_store *s)
{
	const struct lb_udp_table *former = store_table_of(&s->former);
	bool renames = s->is_draft && !s->program;
	uint32_t lost;

	if (s->grafts && !s->program)
		lb_udp_program_remove(s->grafts);
	/* The earlier daemon's xdp_udp runs until its deadline, and would count in that table. */
	if (s->former.maps.table.meta)
		lb_udp_table_next_epoch(former);
	lost = former->meta ? lb_udp_table_copy(&s->table, former) : 0;
	if (lost)
		lb_warn("udp: the table has no room for %s of the previous daemon",
			LB_COUNTED(lost, "flow"));
	if (renames && renameat(s->dir_fd, DRAFT, s->dir_fd, NAME))
		lb_warn("udp: flows will not outlive a crash: " NAME ": %s", strerror(errno));
	else if (!renames && !store_has_name(s, lb_udp_store_fd(s)))
		(void)store_remove_file(s->dir_fd);
	s->is_draft = s->is_history_new = false;
	s->is_claimed = true;
}

void lb_udp_store_tidy(struct lb_udp_store *s)
{
	store_close_home(&s->former);
}

int lb_udp_store_fd(const struct lb_udp_store *s)
{
	return s && s->home.file.memory ? s->home.file.fd : -1;
}

bool lb_udp_store_unload(int dir_fd)
{
	(void)unlinkat(dir_fd, HISTORY, 0);
	return store_remove_file(dir_fd);
}

void lb_udp_store_release(struct lb_udp_store *s, bool keep)
{
	if (s->is_claimed && !keep)
		store_remove(s);
	s->is_claimed = false;
}

void lb_udp_store_close(struct lb_udp_store **store)
{
	struct lb_udp_store *s = LB_TAKE_PTR(*store);

	if (!s)
		return;
	if (s->is_draft && s->program)
		lb_udp_program_remove(s->grafts);
	else if (s->is_draft)
		(void)unlinkat(s->dir_fd, DRAFT, 0);
	if (s->is_history_new)
		(void)unlinkat(s->dir_fd, HISTORY, 0);
	lb_cleanup_close(&s->history_fd);
	lb_udp_store_release(s, false);
	store_close_home(&s->home);
	store_close_home(&s->former);
	lb_udp_program_close(&s->program);
	lb_cleanup_close(&s->dir_fd);
	free(s->table.changed);
	free(s);
}
