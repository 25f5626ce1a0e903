/* SPDX-License-Identifier: MIT */
/* See store.h. The parts of the table follow each other: meta, index, flows. */
#include "udp/store.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/cleanup.h"

int lb_udp_store_open(struct lb_udp_store **ret, uint32_t entries)
{
	LB_AUTO(lb_udp_store_close) struct lb_udp_store *s = calloc(1, sizeof(*s));
	size_t buckets = 2 * (size_t)lb_udp_table_buckets(entries);
	void *memory;
	int err;

	if (!s)
		return -ENOMEM;
	s->bytes = sizeof(*s->table.meta) + buckets * sizeof(*s->table.index) +
		   entries * sizeof(*s->table.flows);
	s->fd = memfd_create("lb-udp", MFD_CLOEXEC);
	if (s->fd < 0 || ftruncate(s->fd, (off_t)s->bytes))
		return -errno;
	memory = mmap(NULL, s->bytes, PROT_READ | PROT_WRITE, MAP_SHARED, s->fd, 0);
	if (memory == MAP_FAILED)
		return -errno;
	s->table.meta = memory;
	s->table.index = (void *)(s->table.meta + 1);
	s->table.flows = (void *)(s->table.index + buckets);
	err = lb_udp_table_format(&s->table, entries);
	if (err)
		return err;
	*ret = LB_TAKE_PTR(s);
	return 0;
}

void lb_udp_store_close(struct lb_udp_store **store)
{
	struct lb_udp_store *s = LB_TAKE_PTR(*store);

	if (!s)
		return;
	if (s->table.meta)
		munmap(s->table.meta, s->bytes);
	if (s->fd >= 0)
		close(s->fd);
	free(s);
}
