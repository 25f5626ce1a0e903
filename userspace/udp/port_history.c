/* SPDX-License-Identifier: MIT */
/* See port_history.h. */
#include "udp/port_history.h"

#include <errno.h>
#include <stddef.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/vfs.h>
#include <unistd.h>

#include "base/cleanup.h"

/* So many pairs of addresses have a history of their own. */
#define HISTORIES_OWN 255u
/* With `source: client` each client is a pair. These are hashed to the other histories. */
#define HISTORIES (HISTORIES_OWN + 128u)
#define PAIRS     65536u
/* The file leaves so much of its file system free. systemd refuses to reload below 16 MiB. */
#define SPARE_BYTES (20u << 20)

/* The next daemon reads this. Another layout needs another name for the file. */
struct history_file {
	uint8_t by_pair[PAIRS]; /* by the hash of the addresses: 1 + their history, or 0 */
	uint64_t uses;
	uint64_t last_use[HISTORIES_OWN]; /* <uses> at that time */
	uint32_t now[HISTORIES];
	uint32_t stamps[HISTORIES][UINT16_MAX + 1];
};

struct lb_udp_port_histories {
	int fd;                                     /* borrowed */
	struct history_file *file;                  /* <memory> if there is no file */
	struct lb_udp_port_history each[HISTORIES]; /* <stamps> is NULL until the first use */
	struct history_file memory;                 /* for what has no room in the file */
};

/* Allocates the blocks of a mapped file. Without room this fails, where a write raises SIGBUS. */
static bool history_allocate(void *from, const void *to)
{
	char *page = (char *)from - (uintptr_t)from % (uintptr_t)getpagesize();

	return !madvise(page, (size_t)((const char *)to - page), MADV_POPULATE_WRITE);
}

static struct history_file *history_map(int fd)
{
	struct history_file *f;

	if (fd < 0 || ftruncate(fd, sizeof(*f)))
		return NULL;
	f = mmap(NULL, sizeof(*f), PROT_READ | PROT_WRITE, MAP_SHARED, fd, 0);
	if (f == MAP_FAILED)
		return NULL;
	if (history_allocate(f, f->stamps))
		return f;
	munmap(f, sizeof(*f));
	return NULL;
}

int lb_udp_port_histories_open(struct lb_udp_port_histories **ret, int fd, uint16_t min,
			       uint16_t max)
{
	struct lb_udp_port_histories *all = calloc(1, sizeof(*all));

	if (!all)
		return -ENOMEM;
	all->fd = fd;
	all->file = history_map(fd) ?: &all->memory;
	for (uint32_t i = 0; i < HISTORIES; i++)
		all->each[i] = (struct lb_udp_port_history){
			.now = &all->file->now[i], .min = min, .max = max};
	*ret = all;
	return 0;
}

void lb_udp_port_histories_close(struct lb_udp_port_histories **pall)
{
	struct lb_udp_port_histories *all = LB_TAKE_PTR(*pall);

	if (all && all->file != &all->memory)
		munmap(all->file, sizeof(*all->file));
	free(all);
}

/* Other programs need /run too. A tmpfs without a limit has no blocks at all. */
static bool history_has_room(int fd)
{
	struct statfs fs;

	return fstatfs(fd, &fs) || !fs.f_blocks || fs.f_bavail * (size_t)fs.f_bsize >= SPARE_BYTES;
}

/* The ports of an earlier daemon's flows count as just left. Adopted flows take theirs again. */
static void history_begin(struct lb_udp_port_histories *all, uint32_t index)
{
	struct lb_udp_port_history *h = &all->each[index];

	h->stamps = all->file->stamps[index];
	if (!history_has_room(all->fd) ||
	    !history_allocate(h->stamps + h->min, h->stamps + h->max + 1))
		h->stamps = all->memory.stamps[index];
	*h->now = (*h->now & ~LB_UDP_STAMP_TAKEN) ?: LB_UDP_STAMP_STEP;
	for (uint32_t port = h->min; port <= h->max; port++)
		if (h->stamps[port] & LB_UDP_STAMP_TAKEN)
			h->stamps[port] = *h->now;
}

/* A new pair gets the history that has been unused for longest, such as a removed backend's. */
static uint32_t history_assign(struct history_file *f, uint64_t hash)
{
	uint8_t *assigned = &f->by_pair[hash % PAIRS];
	uint32_t index = *assigned;

	if (index) {
		index--;
	} else {
		for (uint32_t i = 1; i < HISTORIES_OWN; i++)
			if (f->last_use[i] < f->last_use[index])
				index = i;
		*assigned = (uint8_t)(index + 1);
	}
	f->last_use[index] = ++f->uses;
	return index;
}

struct lb_udp_port_history *lb_udp_port_history_of(struct lb_udp_port_histories *all,
						   struct lb_udp_key key, bool from_client)
{
	uint32_t index;
	uint64_t hash;

	key.own_port = 0;
	/* The table's secret would not do: the next daemon may have another. */
	hash = lb_udp_hash(&key, 1);
	index = from_client ? HISTORIES_OWN + (uint32_t)(hash % (HISTORIES - HISTORIES_OWN))
			    : history_assign(all->file, hash);
	if (!all->each[index].stamps)
		history_begin(all, index);
	return &all->each[index];
}

void lb_udp_port_history_take(struct lb_udp_port_history *h, uint16_t port)
{
	if (!lb_udp_port_age(h, port))
		return;
	h->stamps[port] |= LB_UDP_STAMP_TAKEN;
	h->taken++;
}

void lb_udp_port_history_release(struct lb_udp_port_history *h, uint16_t port)
{
	if (port < h->min || port > h->max)
		return;
	h->taken -= h->stamps[port] & LB_UDP_STAMP_TAKEN;
	*h->now += LB_UDP_STAMP_STEP;
	h->stamps[port] = *h->now;
}
