/* SPDX-License-Identifier: MIT */
/*
 * What all BPF objects have in common. A loader calls lb_libbpf_log_start(), opens its skeleton and
 * sets its sizes, calls lb_object_load(), and after any failure lb_object_explain().
 */
#ifndef LB_KERNEL_OBJECT_H
#define LB_KERNEL_OBJECT_H

#include <stddef.h>
#include <stdint.h>

struct bpf_object_skeleton;

/*
 * Loads the maps and programs of an open skeleton. 0 or -errno. When the verifier has refused a
 * program, <detail> holds its reason; otherwise <detail> is "".
 */
int lb_object_load(struct bpf_object_skeleton *skeleton, char *detail, size_t size);
/*
 * Writes why object <name> has failed with <err>, unless <detail> has a reason already: libbpf's
 * first warning, or else the text of <err>.
 */
void lb_object_explain(const char *name, int err, char *detail, size_t size);
/*
 * Copies the last line of a verifier log that is not part of the closing statistics into <ret>; ""
 * when there is none. Pure.
 */
void lb_object_last_line(const char *log, char *ret, size_t size);

#define LB_OBJECT_COUNTERS_MAX 8u

/*
 * Sums <key> of the per-CPU array <fd> over all CPUs. A value consists of <count> counters, at most
 * LB_OBJECT_COUNTERS_MAX. 0, or -errno with <ret> untouched. Any thread; allocates nothing.
 */
int lb_object_sum(int fd, uint32_t key, uint64_t *ret, size_t count);

#endif
