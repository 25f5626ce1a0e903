/* SPDX-License-Identifier: MIT */
/*
 * The counters of XDP as users see them. A program counts by the numbers of interfaces, and ends
 * with a reload or an upgrade. These sums go by the names of interfaces, and never fall.
 */
#ifndef LB_XDP_COUNTS_H
#define LB_XDP_COUNTS_H

#include <stddef.h>
#include <stdint.h>

#include <net/if.h>

#include <lb/xdp.h>

/* Further pairs count together, under the names LB_XDP_COUNTS_OTHER. */
#define LB_XDP_COUNTS_PAIRS_MAX 256u
#define LB_XDP_COUNTS_OTHER     "(other)"

struct lb_xdp_pair_count {
	char in[IF_NAMESIZE], out[IF_NAMESIZE];
	uint64_t packets;
};

/* All zero: nothing has been counted. */
struct lb_xdp_counts {
	uint64_t passed[LB_XDP_PASS_MAX_];
	uint64_t fallbacks;
	size_t pairs_count;
	struct lb_xdp_pair_count pairs[LB_XDP_COUNTS_PAIRS_MAX + 1];
};

/* A pair gets its row with its first packet. */
void lb_xdp_counts_add_packets(struct lb_xdp_counts *c, const char *in, const char *out,
			       uint64_t packets);
uint64_t lb_xdp_counts_packets(const struct lb_xdp_counts *c, const char *in, const char *out);
/* Adds to <c> what another daemon has counted from <was> to <is>. */
void lb_xdp_counts_add_growth(struct lb_xdp_counts *c, const struct lb_xdp_counts *was,
			      const struct lb_xdp_counts *is);

/* The word of xdp_passes.def. */
const char *lb_xdp_pass_word(enum lb_xdp_pass why);

#endif
