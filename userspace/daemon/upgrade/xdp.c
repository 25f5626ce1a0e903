/* SPDX-License-Identifier: MIT */
/* See xdp.h. */
#include "daemon/upgrade/xdp.h"

#include "base/cleanup.h"
#include "xdp/xdp.h"

static json_t *takeover_xdp_write_counts(const struct lb_xdp_counts *c)
{
	json_t *passed = json_object(), *sent = json_array();

	for (enum lb_xdp_pass i = 0; i < LB_XDP_PASS_MAX_; i++)
		json_object_set_new(passed, lb_xdp_pass_word(i),
				    json_integer((json_int_t)c->passed[i]));
	for (const struct lb_xdp_pair_count *p = c->pairs; p < c->pairs + c->pairs_count; p++)
		json_array_append_new(sent,
				      json_pack("[s,s,I]", p->in, p->out, (json_int_t)p->packets));
	return json_pack("{s:o,s:o,s:I}", "passed", passed, "sent", sent, "fallbacks",
			 (json_int_t)c->fallbacks);
}

json_t *lb_takeover_xdp_write(struct lb_xdp *x)
{
	LB_AUTO(lb_xdp_report_free) struct lb_xdp_report *r = NULL;
	json_t *open;

	if (lb_xdp_report(x, &r))
		return NULL;
	open = json_array();
	for (size_t i = 0; i < r->view.pairs_count; i++) {
		const struct lb_xdp_pair_view *p = &r->view.pairs[i];

		if (p->state == LB_XDP_PAIR_OPEN)
			json_array_append_new(open, json_pack("[s,s]", p->in, p->out));
	}
	return json_pack("{s:b,s:o,s:o}", "off", r->switched_off, "open", open, "counts",
			 takeover_xdp_write_counts(&r->counts));
}

static uint64_t takeover_xdp_number(const json_t *j)
{
	return json_integer_value(j) > 0 ? (uint64_t)json_integer_value(j) : 0;
}

/* Returns name number <i> of a pair, or "". */
static const char *takeover_xdp_name(const json_t *pair, size_t i)
{
	const char *name = json_string_value(json_array_get(pair, i));

	return name ? name : "";
}

static void takeover_xdp_read_counts(struct lb_xdp *x, const json_t *j)
{
	struct lb_xdp_counts c = {.fallbacks =
					  takeover_xdp_number(json_object_get(j, "fallbacks"))};
	const json_t *passed = json_object_get(j, "passed"), *pair;
	size_t n;

	for (enum lb_xdp_pass i = 0; i < LB_XDP_PASS_MAX_; i++)
		c.passed[i] = takeover_xdp_number(json_object_get(passed, lb_xdp_pass_word(i)));
	json_array_foreach(json_object_get(j, "sent"), n, pair)
	{
		lb_xdp_counts_add_packets(&c, takeover_xdp_name(pair, 0),
					  takeover_xdp_name(pair, 1),
					  takeover_xdp_number(json_array_get(pair, 2)));
	}
	lb_xdp_adopt_counts(x, &c);
}

void lb_takeover_xdp_read(struct lb_xdp *x, const json_t *j, bool counters)
{
	const json_t *pair;
	size_t n;

	if (!json_is_object(j))
		return;
	takeover_xdp_read_counts(x, json_object_get(j, "counts"));
	if (counters)
		return;
	if (json_is_true(json_object_get(j, "off")))
		lb_xdp_switch(x, false);
	json_array_foreach(json_object_get(j, "open"), n, pair)
	{
		lb_xdp_adopt_pair(x, takeover_xdp_name(pair, 0), takeover_xdp_name(pair, 1));
	}
}
