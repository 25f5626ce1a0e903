/* SPDX-License-Identifier: MIT */
/* See records.h. */
#include "kernel/records.h"

#include <errno.h>

#include <bpf/libbpf.h>

/* An error stops libbpf behind this record. */
static int records_on_one(void *arg, void *record, size_t size)
{
	struct lb_records *r = arg;

	r->fn(r->arg, record, size);
	return ++r->count < LB_RECORDS_SLICE ? 0 : -EAGAIN;
}

int lb_records_open(struct lb_records *r, int map_fd, lb_record_fn *fn, void *arg)
{
	*r = (struct lb_records){.fn = fn, .arg = arg};
	r->ring = ring_buffer__new(map_fd, records_on_one, r, NULL);
	return r->ring ? 0 : -errno;
}

void lb_records_close(struct lb_records *r)
{
	ring_buffer__free(r->ring);
	r->ring = NULL;
}

uint32_t lb_records_read(struct lb_records *r)
{
	r->count = 0;
	(void)ring_buffer__consume(r->ring);
	return r->count;
}
