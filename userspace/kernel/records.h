/* SPDX-License-Identifier: MIT */
/*
 * Reads a BPF ring buffer in slices. libbpf alone reads until the ring is empty, which never
 * happens while other CPUs write faster.
 */
#ifndef LB_KERNEL_RECORDS_H
#define LB_KERNEL_RECORDS_H

#include <stddef.h>
#include <stdint.h>

#define LB_RECORDS_SLICE 512u

struct ring_buffer;

typedef void lb_record_fn(void *arg, const void *record, size_t size);

struct lb_records {
	struct ring_buffer *ring;
	lb_record_fn *fn;
	void *arg;
	uint32_t count; /* in the present slice */
};

/* <r> must not move while it is open. 0 or -errno. */
int lb_records_open(struct lb_records *r, int map_fd, lb_record_fn *fn, void *arg);
/* Harmless if <r> is all zero. */
void lb_records_close(struct lb_records *r);
/*
 * Hands up to LB_RECORDS_SLICE records to <fn>, and returns their number. No program wakes the
 * reader for the rest. So call this from the ring's level-triggered watch, which then fires again,
 * or come back after a full slice.
 */
uint32_t lb_records_read(struct lb_records *r);

#endif
