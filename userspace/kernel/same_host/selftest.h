/* SPDX-License-Identifier: MIT */
/* Tests, at start, that programs find every byte that same_host_bypass delivers to them. */
#ifndef LB_KERNEL_SAME_HOST_SELFTEST_H
#define LB_KERNEL_SAME_HOST_SELFTEST_H

#include <stddef.h>

/*
 * Sends one byte past TCP and one through TCP, and then asks the receiving socket for its bytes, as
 * programs do. <scope> and <peers> are the descriptors of the tables lb_same_scope and
 * lb_same_peers. Both programs are attached, and no endpoint is in scope yet. Each wait takes half
 * a second at most.
 *
 * 0; -EOPNOTSUPP when a program would miss a byte, or -errno, with a sentence in <detail>.
 */
int lb_same_host_selftest(int scope, int peers, char *detail, size_t size);

#endif
