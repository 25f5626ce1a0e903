/* SPDX-License-Identifier: MIT */
/*
 * graft_pin: decides whether this daemon adopts the tables of an earlier daemon, and where tables
 * of another version wait for the end of their flows. It must never touch a set of tables that it
 * cannot use: their flows are recorded nowhere else.
 */
#include "kernel/graft/pin.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <string.h>
#include <sys/statvfs.h>
#include <unistd.h>

#include <bpf/bpf.h>

#include "base/cleanup.h"
#include "kernel/graft/home.h"
#include "kernel/note.h"

#define META      "lb_graft_meta"
#define PROGRAM   LB_GRAFT_PROGRAM
#define SUCCESSOR PROGRAM "_new"
/* Maximum size of lb_graft_meta in any version. */
#define META_BYTES_MAX 4096

/* --- names ------------------------------------------------------------------------------------ */

uint32_t lb_graft_pin_abi_of(const char *name)
{
	char again[16];
	unsigned int abi;

	if (sscanf(name, "abi%9u", &abi) != 1)
		return 0;
	lb_graft_pin_abi_name(abi, again);
	return strcmp(name, again) ? 0 : abi;
}

void lb_graft_pin_abi_name(uint32_t abi, char ret[16])
{
	snprintf(ret, 16, "abi%u", abi);
}

static bool graft_pin_is_ours_by_name(const char *name)
{
	return !strncmp(name, "lb_graft", strlen("lb_graft")) ||
	       !strncmp(name, "lb_nat_", strlen("lb_nat_")) ||
	       !strncmp(name, "lb_udp_", strlen("lb_udp_")) ||
	       !strncmp(name, PROGRAM, strlen(PROGRAM));
}

static int graft_pin_add_name(int dir_fd, const char *name, struct lb_graft_pin_names *names,
			      struct lb_note note)
{
	if (names->count == LB_GRAFT_PINS_MAX || strlen(name) >= sizeof(names->name[0]))
		return lb_note(note, -EPERM, "pin %s does not belong to layer4-lb", name);
	snprintf(names->name[names->count++], sizeof(names->name[0]), "%s", name);
	return lb_pin_check(dir_fd, name, note.text, note.size);
}

int lb_graft_pin_names(int dir_fd, struct lb_graft_pin_names *ret, char *note_text, size_t size)
{
	LB_AUTO(lb_pin_walk_end) DIR *dir = lb_pin_walk(dir_fd);
	struct lb_note note = {note_text, size};
	struct lb_graft_pin_names names = {};
	const struct dirent *d;
	bool meta = false;
	int r = 0;

	if (!dir)
		return lb_note(note, -EPERM, "cannot read the directory: %s", strerror(errno));
	while (!r && (d = readdir(dir))) {
		if (!strcmp(d->d_name, META))
			meta = true;
		else if (graft_pin_is_ours_by_name(d->d_name))
			r = graft_pin_add_name(dir_fd, d->d_name, &names, note);
	}
	if (!r && meta)
		r = graft_pin_add_name(dir_fd, META, &names, note);
	if (!r)
		*ret = names;
	return r;
}

/* --- looking ---------------------------------------------------------------------------------- */

int lb_graft_pin_open(struct lb_graft_pin *ret, const char *name, char *note, size_t size)
{
	int r;

	*ret = (struct lb_graft_pin){.root_fd = -1, .dir_fd = -1};
	snprintf(ret->name, sizeof(ret->name), "%s", name);
	r = lb_pin_root_open(LB_PIN_ROOT, false, &ret->root_fd, note, size);
	if (!r)
		r = lb_pin_dir_open(ret->root_fd, name, false, &ret->dir_fd, note, size);
	ret->closed = r == -EACCES;
	if (r && r != -ENOENT)
		return r;
	note[0] = '\0';
	return 0;
}

void lb_graft_pin_close(struct lb_graft_pin *pin)
{
	lb_cleanup_close(&pin->dir_fd);
	lb_cleanup_close(&pin->root_fd);
	pin->dir_fd = pin->root_fd = -1;
}

/* Opens pin <name>. 0; -ENOENT; -EPERM with a note. */
static int graft_pin_open(int dir_fd, const char *name, int *ret, struct lb_note note)
{
	int fd;

	if (lb_pin_check(dir_fd, name, note.text, note.size))
		return -EPERM;
	fd = lb_pin_get(dir_fd, name);
	if (fd == -ENOENT)
		return fd;
	if (fd < 0)
		return lb_note(note, -EPERM, "cannot open pin %s: %s", name, strerror(-fd));
	*ret = fd;
	return 0;
}

/*
 * Reads the first members of lb_graft_meta, which are the same in all versions. 0; -ENOENT: there
 * is none; -EPERM with a note.
 */
static int graft_pin_read_meta(int dir_fd, struct lb_graft_meta *ret, struct lb_note note)
{
	LB_AUTO_CLOSE int fd = -1;
	unsigned char value[META_BYTES_MAX];
	struct bpf_map_info info;
	const uint32_t zero = 0;
	int r;

	r = graft_pin_open(dir_fd, META, &fd, note);
	if (r)
		return r;
	/*
	 * If the pin is a program, the kernel returns another struct, which does not pass these
	 * checks.
	 */
	info = lb_map_info(fd);
	if (info.type != BPF_MAP_TYPE_ARRAY || info.key_size != sizeof(zero) ||
	    info.value_size > sizeof(value) ||
	    info.value_size < offsetof(struct lb_graft_meta, mark) ||
	    bpf_map_lookup_elem(fd, &zero, value))
		return lb_note(note, -EPERM, "pin " META " is not what its name says");
	memcpy(ret, value, offsetof(struct lb_graft_meta, mark));
	return 0;
}

static int graft_pin_find_in(int dir_fd, const struct lb_graft_meta *meta,
			     struct lb_graft_found *found, struct lb_note note)
{
	int r = 0;

	if (!meta->entries || meta->entries > LB_GRAFT_ENTRIES_MAX)
		return lb_note(note, -EPERM, "pin " META " speaks of %u grafts", meta->entries);
	for (unsigned int i = 0; i < LB_GRAFT_MAP_MAX_ && !r; i++) {
		r = graft_pin_open(dir_fd, lb_graft_map_name(i), &found->fds[i], note);
		if (r == -ENOENT && lb_graft_map_may_lack(i))
			r = 0;
		if (r == -ENOENT)
			r = lb_note(note, -EPERM, "pin %s is missing", lb_graft_map_name(i));
	}
	found->dir_fd = fcntl(dir_fd, F_DUPFD_CLOEXEC, 0);
	if (!r && found->dir_fd < 0)
		r = lb_note(note, -errno, "cannot open the directory: %s", strerror(errno));
	found->adoptable = true;
	found->entries = meta->entries;
	return r;
}

/* Looks for tables of our version that another version has set aside. */
static int graft_pin_find_aside(const struct lb_graft_pin *pin, struct lb_graft_found *found,
				struct lb_note note)
{
	LB_AUTO_CLOSE int fd = -1;
	struct lb_graft_meta meta = {};
	char name[16];
	int r;

	lb_graft_pin_abi_name(LB_GRAFT_ABI, name);
	r = lb_pin_dir_open(pin->dir_fd, name, false, &fd, note.text, note.size);
	if (!r)
		r = graft_pin_read_meta(fd, &meta, note);
	if (!r)
		r = lb_graft_home_check(fd, pin->name, note.text, note.size);
	if (r)
		return r == -ENOENT ? 0 : r;
	if (meta.abi != LB_GRAFT_ABI)
		return lb_note(note, -EPERM, "%s/" META " is of version %u", name, meta.abi);
	found->aside = true;
	return graft_pin_find_in(fd, &meta, found, note);
}

static int graft_pin_find_any(const struct lb_graft_pin *pin, struct lb_graft_found *found,
			      struct lb_note note)
{
	struct lb_graft_pin_names names;
	struct lb_graft_meta meta = {};
	int r;

	r = lb_graft_pin_names(pin->dir_fd, &names, note.text, note.size);
	if (!r)
		r = graft_pin_read_meta(pin->dir_fd, &meta, note);
	if ((!r || r == -ENOENT) && lb_graft_home_lock(pin->dir_fd, note.text, note.size))
		return -EPERM;
	if (!r)
		r = lb_graft_home_check(pin->dir_fd, pin->name, note.text, note.size);
	if (r == -ENOENT)
		return graft_pin_find_aside(pin, found, note);
	if (r)
		return r;
	if (meta.abi == LB_GRAFT_ABI)
		return graft_pin_find_in(pin->dir_fd, &meta, found, note);
	if (!meta.abi)
		return lb_note(note, -EPERM, "pin " META " has no version");
	found->foreign_abi = meta.abi;
	return graft_pin_find_aside(pin, found, note);
}

int lb_graft_pin_find(const struct lb_graft_pin *pin, struct lb_graft_found *ret, char *note_text,
		      size_t size)
{
	struct lb_note note = {note_text, size};
	struct lb_graft_found found = {.dir_fd = -1};
	int r = 0;

	for (unsigned int i = 0; i < LB_GRAFT_MAP_MAX_; i++)
		found.fds[i] = -1;
	if (pin->dir_fd >= 0)
		r = graft_pin_find_any(pin, &found, note);
	if (r) {
		lb_graft_found_close(&found);
		return r;
	}
	note_text[0] = '\0';
	*ret = found;
	return 0;
}

void lb_graft_found_close(struct lb_graft_found *found)
{
	for (unsigned int i = 0; i < LB_GRAFT_MAP_MAX_; i++) {
		lb_cleanup_close(&found->fds[i]);
		found->fds[i] = -1;
	}
	lb_cleanup_close(&found->dir_fd);
	found->dir_fd = -1;
}

/* --- committing ------------------------------------------------------------------------------- */

/* Moves all pins of grafts, or none. lb_graft_meta is moved last, and moved back first. */
static int graft_pin_move(int from_fd, int to_fd, struct lb_note note)
{
	struct lb_graft_pin_names names = {};
	size_t done = 0;
	int r;

	r = lb_graft_pin_names(from_fd, &names, note.text, note.size);
	if (r)
		return r;
	while (done < names.count &&
	       !renameat2(from_fd, names.name[done], to_fd, names.name[done], RENAME_NOREPLACE))
		done++;
	if (done == names.count)
		return 0;
	lb_note(note, -EPERM, "cannot move pin %s: %s", names.name[done], strerror(errno));
	while (done--)
		renameat(to_fd, names.name[done], from_fd, names.name[done]);
	return -EPERM;
}

/* Moves pins from the directory to its abi<N>, or back. */
static int graft_pin_move_aside(const struct lb_graft_pin *pin, uint32_t abi, bool back,
				struct lb_note note)
{
	LB_AUTO_CLOSE int fd = -1;
	char name[16];
	int r;

	lb_graft_pin_abi_name(abi, name);
	r = lb_pin_dir_open(pin->dir_fd, name, !back, &fd, note.text, note.size);
	if (!r)
		r = back ? graft_pin_move(fd, pin->dir_fd, note)
			 : graft_pin_move(pin->dir_fd, fd, note);
	/*
	 * This fails unless abi<N> is empty. It is empty after the way back, or when nothing could
	 * be moved there.
	 */
	if (back || r)
		unlinkat(pin->dir_fd, name, AT_REMOVEDIR);
	return r ? -EPERM : 0;
}

/*
 * The pins that every set of tables has are removed even when descriptors have run out. The walk
 * finds the others: tables may have grown.
 */
static void graft_pin_remove_tables(const struct lb_graft_pin *pin)
{
	LB_AUTO(lb_pin_walk_end) DIR *dir = lb_pin_walk(pin->dir_fd);
	const struct dirent *d;

	for (unsigned int i = LB_GRAFT_MAP_MAX_; i--;)
		unlinkat(pin->dir_fd, lb_graft_map_name(i), 0);
	unlinkat(pin->dir_fd, PROGRAM, 0);
	unlinkat(pin->dir_fd, LB_GRAFT_HOME, 0);
	while (dir && (d = readdir(dir)))
		if (graft_pin_is_ours_by_name(d->d_name))
			unlinkat(pin->dir_fd, d->d_name, 0);
}

static int graft_pin_put(const struct lb_graft_pin *pin, const char *name, int fd,
			 struct lb_note note)
{
	int r = lb_pin_put(pin->dir_fd, name, fd);

	return r ? lb_note(note, -ENOENT, "cannot pin %s: %s", name, strerror(-r)) : 0;
}

/* Replaces the old program's pin by a pin of ours, in one step. */
static int graft_pin_replace_program(const struct lb_graft_pin *pin, int prog_fd,
				     struct lb_note note)
{
	int r;

	unlinkat(pin->dir_fd, SUCCESSOR, 0);
	r = graft_pin_put(pin, SUCCESSOR, prog_fd, note);
	if (!r && renameat(pin->dir_fd, SUCCESSOR, pin->dir_fd, PROGRAM))
		r = lb_note(note, -EPERM, "cannot replace pin " PROGRAM ": %s", strerror(errno));
	if (r)
		unlinkat(pin->dir_fd, SUCCESSOR, 0);
	return r ? -EPERM : 0;
}

static int graft_pin_note_home(const struct lb_graft_pin *pin, const struct lb_graft_load *load,
			       struct lb_note note)
{
	int r = lb_graft_home_note(pin->dir_fd, load->fds[LB_GRAFT_MAP_GRAFTS]);

	/* Without this map the next daemon could not be sure that the tables belong to it. */
	return r ? lb_note(note, r, "cannot pin " LB_GRAFT_HOME ": %s", strerror(-r)) : 0;
}

/* Pins the maps that the tables of an earlier version lack, or removes these pins again. */
static int graft_pin_lacking(const struct lb_graft_pin *pin, const struct lb_graft_found *found,
			     const struct lb_graft_load *load, bool remove, struct lb_note note)
{
	int r = 0;

	for (unsigned int i = 0; i < LB_GRAFT_MAP_MAX_ && !r; i++) {
		if (found->fds[i] >= 0)
			continue;
		if (remove)
			unlinkat(pin->dir_fd, lb_graft_map_name(i), 0);
		else
			r = graft_pin_put(pin, lb_graft_map_name(i), load->fds[i], note);
	}
	return r;
}

/* Pins our program, and the maps that tables of an earlier version may lack. */
static int graft_pin_complete(const struct lb_graft_pin *pin, const struct lb_graft_found *found,
			      const struct lb_graft_load *load, struct lb_note note)
{
	int r = graft_pin_lacking(pin, found, load, false, note);

	if (!r)
		r = graft_pin_note_home(pin, load, note);
	if (!r)
		r = graft_pin_replace_program(pin, load->prog_fd, note);
	if (r) {
		graft_pin_lacking(pin, found, load, true, note);
		return -EPERM;
	}
	/* Only earlier versions use these tables. They make them again when they are missing. */
	unlinkat(pin->dir_fd, "lb_nat_clients", 0);
	unlinkat(pin->dir_fd, "lb_nat_picks", 0);
	return 0;
}

/*
 * Pins a new set of tables. Pins without lb_graft_meta are of a daemon that died while it made them
 * (G1), and are removed.
 */
static int graft_pin_new(const struct lb_graft_pin *pin, const struct lb_graft_load *load,
			 struct lb_note note)
{
	int r;

	graft_pin_remove_tables(pin);
	r = graft_pin_put(pin, PROGRAM, load->prog_fd, note);
	if (!r)
		r = graft_pin_note_home(pin, load, note);
	for (unsigned int i = 0; i < LB_GRAFT_MAP_MAX_ && !r; i++)
		r = graft_pin_put(pin, lb_graft_map_name(i), load->fds[i], note);
	if (r)
		graft_pin_remove_tables(pin);
	return r;
}

static int graft_pin_all(const struct lb_graft_pin *pin, const struct lb_graft_found *found,
			 const struct lb_graft_load *load, struct lb_note note)
{
	int r;

	if (!found->adoptable)
		return graft_pin_new(pin, load, note);
	if (!found->aside)
		return graft_pin_complete(pin, found, load, note);
	if (!found->foreign_abi)
		graft_pin_remove_tables(pin);
	r = graft_pin_move_aside(pin, LB_GRAFT_ABI, true, note);
	if (r)
		return r;
	r = graft_pin_complete(pin, found, load, note);
	if (r)
		graft_pin_move_aside(pin, LB_GRAFT_ABI, false, (struct lb_note){});
	return r;
}

/*
 * Opens or makes the directory, and locks it. With a note: -ENOENT we can pin nothing; -EPERM or
 * -errno. Tables on a read-only mount can still be adopted.
 */
static int graft_pin_prepare(struct lb_graft_pin *pin, struct lb_note note)
{
	struct statvfs fs;
	int r = 0;

	if (pin->root_fd < 0)
		r = lb_pin_root_open(LB_PIN_ROOT, true, &pin->root_fd, note.text, note.size);
	if (!r && pin->dir_fd < 0)
		r = lb_pin_dir_open(pin->root_fd, pin->name, true, &pin->dir_fd, note.text,
				    note.size);
	if (!r)
		r = lb_graft_home_lock(pin->dir_fd, note.text, note.size);
	if (!r && !fstatvfs(pin->dir_fd, &fs) && fs.f_flag & ST_RDONLY)
		return lb_note(note, -ENOENT, LB_PIN_ROOT " is read-only");
	return r == -EACCES ? -ENOENT : r;
}

int lb_graft_pin_commit(struct lb_graft_pin *pin, const struct lb_graft_found *found,
			const struct lb_graft_load *load, char *note_text, size_t size)
{
	struct lb_note note = {note_text, size};
	int r = graft_pin_prepare(pin, note);

	if (!r && found->foreign_abi)
		r = graft_pin_move_aside(pin, found->foreign_abi, false, note);
	if (r)
		return r == -ENOENT ? 0 : r;
	r = graft_pin_all(pin, found, load, note);
	if (r && found->foreign_abi)
		graft_pin_move_aside(pin, found->foreign_abi, true, (struct lb_note){});
	pin->pinned = !r;
	if (r)
		unlinkat(pin->root_fd, pin->name, AT_REMOVEDIR);
	return r == -ENOENT ? 0 : r;
}

int lb_graft_pin_reclaim(const struct lb_graft_pin *pin, const struct lb_graft_load *load)
{
	return pin->pinned ? graft_pin_replace_program(pin, load->prog_fd, (struct lb_note){}) : 0;
}

void lb_graft_pin_remove(struct lb_graft_pin *pin)
{
	if (!pin->pinned)
		return;
	graft_pin_remove_tables(pin);
	unlinkat(pin->root_fd, pin->name, AT_REMOVEDIR);
	pin->pinned = false;
}
