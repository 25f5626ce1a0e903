/* SPDX-License-Identifier: MIT */
/*
 * graft_foreign: decides when the tables of another version can be removed. The program of that
 * version runs on beside ours, for the flows that it has. This version understands only two things
 * of such tables: how many packets were forwarded (graft_counters.def), and under which names and
 * handles they are found. It must never remove them while packets still use them.
 */
#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <unistd.h>

#include <bpf/bpf.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "kernel/graft/handle.h"
#include "kernel/object.h"

#define CHECK_MS 60000u
#define QUIET_MS (15u * 60u * 1000u)

/* Opens the counter of forwarded packets; -1 when this version cannot read it. */
static int foreign_open_count(int dir_fd)
{
	LB_AUTO_CLOSE int fd = lb_pin_get(dir_fd, lb_graft_map_name(LB_GRAFT_MAP_COUNT));
	const struct bpf_map_info info = lb_map_info(fd);

	if (info.type != BPF_MAP_TYPE_PERCPU_ARRAY || info.value_size != sizeof(uint64_t))
		return -1;
	return LB_TAKE_FD(fd);
}

static void foreign_add(struct lb_graft_table *t, const char *name, uint32_t abi)
{
	struct lb_graft_foreign f = {.abi = abi, .since_ms = lb_clock_ms()};

	if (t->foreign_count == LB_GRAFT_FOREIGN_MAX ||
	    lb_pin_dir_open(t->pin.dir_fd, name, false, &f.dir_fd, NULL, 0))
		return;
	f.count_fd = foreign_open_count(f.dir_fd);
	if (f.count_fd >= 0)
		lb_object_sum(f.count_fd, 0, &f.forwarded, 1);
	t->foreign[t->foreign_count++] = f;
}

static int foreign_find_all(struct lb_graft_table *t)
{
	LB_AUTO(lb_pin_walk_end) DIR *dir = lb_pin_walk(t->pin.dir_fd);
	const struct dirent *d;

	if (!dir)
		return -errno;
	while ((d = readdir(dir))) {
		uint32_t abi = lb_graft_pin_abi_of(d->d_name);

		if (abi && abi != LB_GRAFT_ABI)
			foreign_add(t, d->d_name, abi);
	}
	return 0;
}

void lb_graft_foreign_open(struct lb_graft_table *t)
{
	int r;

	if (t->pin.dir_fd < 0)
		return;
	r = foreign_find_all(t);
	if (r)
		lb_warn("graft: tables of other versions stay until --unload: %s", strerror(-r));
}

/*
 * The filters are removed first, so that no program looks for a graft in tables that are half
 * removed.
 */
static int foreign_remove_one(const struct lb_graft_table *t, const struct lb_graft_foreign *f)
{
	const struct lb_attach_filters filters = {.handle = lb_links_handle(t->pin.name, f->abi)};
	struct lb_graft_pin_names names;
	char name[16];
	int r;

	r = lb_attach_sweep(LB_ATTACH_GRAFT, filters);
	if (!r)
		r = lb_graft_tcx_sweep(&t->pin, f->abi, NULL);
	if (!r)
		r = lb_graft_pin_names(f->dir_fd, &names, NULL, 0);
	if (r)
		return r;
	for (size_t i = 0; i < names.count; i++)
		unlinkat(f->dir_fd, names.name[i], 0);
	lb_graft_pin_abi_name(f->abi, name);
	return unlinkat(t->pin.dir_fd, name, AT_REMOVEDIR) ? -errno : 0;
}

static void foreign_release(struct lb_graft_foreign *f)
{
	lb_cleanup_close(&f->count_fd);
	close(f->dir_fd);
}

static bool foreign_is_done(struct lb_graft_foreign *f, uint64_t now_ms)
{
	uint64_t forwarded;

	if (f->count_fd < 0 || lb_object_sum(f->count_fd, 0, &forwarded, 1))
		return false;
	if (forwarded != f->forwarded) {
		f->forwarded = forwarded;
		f->since_ms = now_ms;
	}
	return now_ms - f->since_ms >= QUIET_MS;
}

void lb_graft_foreign_check(struct lb_graft_table *t, uint64_t now_ms)
{
	if (!t->foreign_count || now_ms - t->foreign_checked_ms < CHECK_MS)
		return;
	t->foreign_checked_ms = now_ms;
	for (size_t i = t->foreign_count; i--;) {
		struct lb_graft_foreign *f = &t->foreign[i];
		int r;

		if (!foreign_is_done(f, now_ms))
			continue;
		r = foreign_remove_one(t, f);
		if (r)
			lb_warn("graft: cannot remove the tables of version %u: %s", f->abi,
				strerror(-r));
		else
			lb_info("graft: the tables of version %u had no packet for %u minutes: "
				"removed",
				f->abi, QUIET_MS / 60000u);
		/* After a failure the tables stay until the next start, or until --unload. */
		foreign_release(f);
		*f = t->foreign[--t->foreign_count];
	}
}

void lb_graft_foreign_close(struct lb_graft_table *t, bool keep)
{
	for (size_t i = 0; i < t->foreign_count; i++) {
		if (!keep)
			foreign_remove_one(t, &t->foreign[i]);
		foreign_release(&t->foreign[i]);
	}
	t->foreign_count = 0;
}
