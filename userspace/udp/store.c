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

#include <linux/bpf.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "base/plural.h"
#include "kernel/map_types.h"
#include "kernel/mapping.h"
#include "kernel/udp/program.h"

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

/* --- the maps of the kernel's program --------------------------------------------------------- */

static size_t store_bytes_of(const struct lb_udp_store *s, enum lb_udp_map which)
{
	const struct bpf_map_info info = lb_map_info(lb_udp_program_map_fd(s->program, which));

	return (size_t)info.max_entries * info.value_size;
}

static int store_map(const struct lb_udp_store *s, enum lb_udp_map which, void *ret)
{
	return lb_mapping_open(lb_udp_program_map_fd(s->program, which), 1,
			       store_bytes_of(s, which), ret);
}

static void store_close_maps(struct lb_udp_store *s)
{
	if (!s->program)
		return;
	lb_mapping_close(s->table.meta, 1, store_bytes_of(s, LB_UDP_MAP_META));
	lb_mapping_close(s->table.index, 1, store_bytes_of(s, LB_UDP_MAP_INDEX));
	lb_mapping_close(s->table.flows, 1, store_bytes_of(s, LB_UDP_MAP_FLOWS));
	s->table = (struct lb_udp_table){0};
	lb_udp_program_close(&s->program);
}

static bool store_maps_fit(const struct lb_udp_store *s)
{
	const struct lb_udp_meta *m = s->table.meta;

	return m->abi == LB_UDP_ABI && m->used <= m->entries &&
	       m->entries * sizeof(*s->table.flows) == store_bytes_of(s, LB_UDP_MAP_FLOWS) &&
	       m->buckets == lb_udp_table_buckets(m->entries) &&
	       2 * sizeof(*s->table.index) * m->buckets == store_bytes_of(s, LB_UDP_MAP_INDEX);
}

/* Loads the program with the maps <adopted>, or with new ones. Returns 0, or -errno after a message. */
static int store_load(struct lb_udp_store *s, struct lb_graft_table *grafts, uint32_t entries,
		      const int *adopted)
{
	char detail[256];
	int err = lb_udp_program_open(&s->program, grafts, entries, lb_udp_table_buckets(entries),
				      adopted, detail, sizeof(detail));

	if (!err)
		err = store_map(s, LB_UDP_MAP_META, &s->table.meta);
	if (!err)
		err = store_map(s, LB_UDP_MAP_INDEX, &s->table.index);
	if (!err)
		err = store_map(s, LB_UDP_MAP_FLOWS, &s->table.flows);
	if (!err && !adopted)
		err = lb_udp_table_format(&s->table, entries);
	if (!err && !store_maps_fit(s))
		err = -ESTALE;
	if (!err)
		return 0;
	lb_warn("udp: %s: %s",
		adopted ? "the flows of an earlier daemon are lost"
			: "graft is not in service (load)",
		*detail ? detail : strerror(-err));
	store_close_maps(s);
	return err;
}

/* Sets s->program, or else s->why. A table in a file is later than any in maps. */
static void store_open_maps(struct lb_udp_store *s, const struct lb_udp_store_opts *opts,
			    uint32_t entries)
{
	int fds[LB_UDP_MAP_MAX_];

	s->grafts = opts->grafts;
	if (s->grafts && !opts->fresh && !s->former.memory &&
	    !lb_udp_program_find(s->grafts, fds)) {
		if (!store_load(s, s->grafts, 0, fds) && entries &&
		    entries != s->table.meta->entries)
			lb_warn("udp.max_flows: the table of the previous daemon keeps its size of "
				"%u",
				s->table.meta->entries);
		for (int i = 0; i < LB_UDP_MAP_MAX_; i++)
			close(fds[i]);
	}
	if (!s->program && (opts->why || (entries && store_load(s, s->grafts, entries, NULL))))
		s->why = opts->why ? opts->why : LB_WHY_LOAD;
}

/* --- the table -------------------------------------------------------------------------------- */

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
	store_open_maps(s, opts, entries);
	if (!entries && !s->program) {
		(void)lb_udp_store_unload(s->dir_fd);
		return 0;
	}
	err = s->program ? 0 : store_open_file(s, entries);
	if (err)
		return err;
	if (!s->program)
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
	if (s->grafts && !s->program)
		lb_udp_program_remove(s->grafts);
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
	if (s->is_claimed && !keep && s->program)
		lb_udp_program_remove(s->grafts);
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
	store_close_maps(s);
	lb_udp_table_file_close(&s->file);
	lb_udp_table_file_close(&s->former);
	lb_cleanup_close(&s->dir_fd);
	free(s);
}
