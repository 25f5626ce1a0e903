/* SPDX-License-Identifier: MIT */
/* See table/file.h. The parts follow each other: origin, meta, index, flows. */
#include "udp/table/file.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/stat.h>
#include <sys/vfs.h>
#include <unistd.h>

#include <linux/magic.h>

#include "base/cleanup.h"
#include "host/netns.h"
#include "host/sysctl.h"

#define ZFS_SUPER_MAGIC 0x2fc12fc1

/* Where the table was made. Its times hold for one boot, and its addresses for one namespace. */
struct origin {
	char magic[16];
	char boot[40]; /* all zero: unknown */
	uint64_t netns;
};
_Static_assert(sizeof(struct origin) == 64, "the parts behind it begin at a cache line");

static struct origin table_file_origin(void)
{
	LB_AUTO_CLOSE int fd = lb_sysctl_open("kernel/random/boot_id");
	struct origin here = {.magic = "layer4-lb udp", .netns = lb_netns_cookie()};

	(void)lb_sysctl_read_text(fd, here.boot, sizeof(here.boot));
	return here;
}

static size_t table_file_bytes(uint32_t entries)
{
	return sizeof(struct origin) + sizeof(struct lb_udp_meta) +
	       2 * (size_t)lb_udp_table_buckets(entries) * sizeof(struct lb_udp_bucket) +
	       entries * sizeof(struct lb_udp_flow);
}

/* Takes *fd on success. Returns 0 or -errno. */
static int table_file_map(struct lb_udp_table_file *ret, int *fd, uint32_t entries)
{
	size_t bytes = table_file_bytes(entries);
	struct origin *memory = mmap(NULL, bytes, PROT_READ | PROT_WRITE, MAP_SHARED, *fd, 0);

	if (memory == MAP_FAILED)
		return -errno;
	ret->memory = memory;
	ret->bytes = bytes;
	ret->fd = LB_TAKE_FD(*fd);
	ret->table.meta = (void *)(memory + 1);
	ret->table.index = (void *)(ret->table.meta + 1);
	ret->table.flows = (void *)(ret->table.index + 2 * (size_t)lb_udp_table_buckets(entries));
	return 0;
}

bool lb_udp_file_is_written_in_place(int fd)
{
	struct statfs fs;

	/* These two write each change to a new block. */
	return !fstatfs(fd, &fs) && fs.f_type != BTRFS_SUPER_MAGIC && fs.f_type != ZFS_SUPER_MAGIC;
}

static int table_file_allocate(int fd, size_t bytes)
{
	struct statfs fs;

	if (fstatfs(fd, &fs))
		return -errno;
	/* A file must name its boot. */
	if (!lb_udp_file_is_written_in_place(fd) || !*table_file_origin().boot)
		return -EOPNOTSUPP;
	/* Other programs need /run too. A tmpfs without a limit has no blocks at all. */
	if (fs.f_blocks && bytes > fs.f_bavail * (size_t)fs.f_bsize / 2)
		return -ENOSPC;
	return fallocate(fd, 0, 0, (off_t)bytes) ? -errno : 0;
}

int lb_udp_table_file_make(struct lb_udp_table_file *ret, int fd, uint32_t entries)
{
	LB_AUTO_CLOSE int own = fd >= 0 ? fd : memfd_create("l4lb-udp", MFD_CLOEXEC);
	size_t bytes = table_file_bytes(entries);
	int err;

	if (own < 0)
		return -errno;
	if (fd >= 0)
		err = table_file_allocate(own, bytes);
	else
		err = ftruncate(own, (off_t)bytes) ? -errno : 0;
	if (!err)
		err = table_file_map(ret, &own, entries);
	if (err)
		return err;
	*(struct origin *)ret->memory = table_file_origin();
	err = lb_udp_table_format(&ret->table, entries);
	if (err)
		lb_udp_table_file_close(ret);
	return err;
}

const char *lb_udp_table_file_open(struct lb_udp_table_file *ret, int fd)
{
	const struct origin here = table_file_origin();
	LB_AUTO_CLOSE int own = fd;
	struct {
		struct origin origin;
		struct lb_udp_meta meta;
	} head;
	struct stat st;
	int err;

	if (fstat(fd, &st) || !S_ISREG(st.st_mode) ||
	    pread(fd, &head, sizeof(head), 0) != sizeof(head) ||
	    memcmp(head.origin.magic, here.magic, sizeof(here.magic)) != 0)
		return "it is no table of flows";
	if (memcmp(head.origin.boot, here.boot, sizeof(here.boot)) != 0)
		return "it was made before the last boot";
	if (head.origin.netns != here.netns)
		return "it belongs to another network namespace";
	if (head.meta.abi != LB_UDP_ABI)
		return "it has the layout of another version";
	if (!lb_udp_table_is_sound(&head.meta) ||
	    (size_t)st.st_size != table_file_bytes(head.meta.entries))
		return "it is damaged";
	err = table_file_map(ret, &own, head.meta.entries);
	return err ? strerror(-err) : NULL;
}

void lb_udp_table_file_close(struct lb_udp_table_file *f)
{
	if (!f->memory)
		return;
	munmap(f->memory, f->bytes);
	close(f->fd);
	*f = (struct lb_udp_table_file){0};
}
