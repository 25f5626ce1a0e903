/* SPDX-License-Identifier: MIT */
/* See counts.h. */
#include "xdp/counts.h"

#include <stdio.h>
#include <string.h>

/* Returns the row of the pair, or c->pairs_count. */
static size_t counts_find(const struct lb_xdp_counts *c, const char *in, const char *out)
{
	size_t i = 0;

	while (i < c->pairs_count &&
	       (strcmp(c->pairs[i].in, in) != 0 || strcmp(c->pairs[i].out, out) != 0))
		i++;
	return i;
}

void lb_xdp_counts_add_packets(struct lb_xdp_counts *c, const char *in, const char *out,
			       uint64_t packets)
{
	size_t i;

	if (!packets)
		return;
	i = counts_find(c, in, out);
	if (i == c->pairs_count && i >= LB_XDP_COUNTS_PAIRS_MAX) {
		in = out = LB_XDP_COUNTS_OTHER;
		i = counts_find(c, in, out);
	}
	if (i == c->pairs_count) {
		snprintf(c->pairs[i].in, IF_NAMESIZE, "%s", in);
		snprintf(c->pairs[i].out, IF_NAMESIZE, "%s", out);
		c->pairs_count++;
	}
	c->pairs[i].packets += packets;
}

uint64_t lb_xdp_counts_packets(const struct lb_xdp_counts *c, const char *in, const char *out)
{
	size_t i = counts_find(c, in, out);

	return i < c->pairs_count ? c->pairs[i].packets : 0;
}

static uint64_t counts_growth(uint64_t was, uint64_t is)
{
	return is > was ? is - was : 0;
}

void lb_xdp_counts_add_growth(struct lb_xdp_counts *c, const struct lb_xdp_counts *was,
			      const struct lb_xdp_counts *is)
{
	for (size_t i = 0; i < LB_XDP_PASS_MAX_; i++)
		c->passed[i] += counts_growth(was->passed[i], is->passed[i]);
	c->fallbacks += counts_growth(was->fallbacks, is->fallbacks);
	for (const struct lb_xdp_pair_count *p = is->pairs; p < is->pairs + is->pairs_count; p++)
		lb_xdp_counts_add_packets(
			c, p->in, p->out,
			counts_growth(lb_xdp_counts_packets(was, p->in, p->out), p->packets));
}

const char *lb_xdp_pass_word(enum lb_xdp_pass why)
{
	static const char *const words[] = {
#define LB_XDP_PASS(symbol, word, help) #word,
#include <lb/xdp_passes.def>
#undef LB_XDP_PASS
	};

	return words[why];
}
