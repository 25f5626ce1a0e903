/* SPDX-License-Identifier: MIT */
/* Loads and attaches the verdict program and its maps. Only load.c uses the skeleton. */
#ifndef LB_KERNEL_SOCKMAP_LOAD_H
#define LB_KERNEL_SOCKMAP_LOAD_H

#include <stddef.h>
#include <stdint.h>

#include <lb/bucket.h>
#include <lb/event.h>
#include <lb/flow.h>

#include "kernel/chunks.h"
#include "kernel/object.h"
#include "kernel/pin.h"

struct sk_verdict;

struct lb_load {
	struct lb_object object; /* owns every descriptor below */
	struct sk_verdict *skel;
	uint32_t pairs;
	uint32_t workers;
	uint32_t buckets_count;
	int socks_fd;
	int cookies_fd;
	struct lb_chunks gates;           /* struct lb_gate, one per leg; shared with the program */
	struct lb_ring_state *ring_state; /* one per worker; shared with the program */
	struct lb_bucket *buckets;        /* buckets_count of them; shared with the program */
};

/*
 * Loads and attaches the program. <pairs> is 1..LB_SOCKMAP_PAIRS_MAX, <workers> 1..LB_WORKERS_MAX,
 * <buckets> 1..LB_BUCKETS_MAX. On success *ret owns program and maps. Otherwise -errno, *ret
 * untouched, nothing loaded, and <detail> holds the reason: the verifier's last line or libbpf's
 * first warning. RLIMIT_MEMLOCK does not matter: every kernel that sockmap supports charges BPF
 * memory to the memory control group.
 */
int lb_load_open(struct lb_load *ret, uint32_t pairs, uint32_t workers, uint32_t buckets,
		 char *detail, size_t size);
/* Harmless on a zeroed struct; leaves it zeroed. */
void lb_load_close(struct lb_load *l);

/*
 * Puts ring <ring_fd> into worker <worker>'s slot, where the program uses it at once. 0 or -errno.
 */
int lb_load_set_ring(struct lb_load *l, uint32_t worker, int ring_fd);

/* Lists the maps and programs that get a pin, and returns their number. For NULL only by name. */
size_t lb_load_objects(const struct lb_load *l, struct lb_pin_object ret[LB_PIN_OBJECTS_MAX]);

#endif
