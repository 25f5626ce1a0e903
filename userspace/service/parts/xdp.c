/* SPDX-License-Identifier: MIT */
/* Two parts of the service: forwarding at XDP, and the hook that it shares with admission. */
#include <stdio.h>

#include "base/cleanup.h"
#include "kernel/xdp/hook.h"
#include "service/parts/part.h"
#include "udp/table/store.h"
#include "xdp/xdp.h"

static void xdp_explain_no_table(const struct lb_service *s)
{
	char why[64];

	snprintf(why, sizeof(why), "graft is not in service (%s)",
		 lb_why_word(s->graft_report.why));
	lb_xdp_do_without(s->xdp, why);
}

/* Loads or unloads, as the configuration says. Where XDP cannot be used, the log says why. */
static int xdp_part_workers_ready(struct lb_service *s)
{
	if (s->config->graft.hook != LB_GRAFT_HOOK_XDP)
		lb_xdp_unload(s->xdp);
	else if (!s->graft_table)
		xdp_explain_no_table(s);
	else if (!lb_xdp_is_loaded(s->xdp))
		lb_xdp_load(s->xdp, s->graft_table, s->xdp_hook);
	if (s->udp_store && s->udp_store->program)
		lb_xdp_add_udp(s->xdp, s->udp_store->program);
	return 0;
}

static void xdp_part_serve(struct lb_service *s)
{
	lb_xdp_start(s->xdp);
}

static void xdp_part_reloaded(struct lb_service *s)
{
	(void)xdp_part_workers_ready(s);
	lb_xdp_start(s->xdp);
}

static void xdp_part_hand_over(struct lb_service *s)
{
	lb_xdp_hand_over(s->xdp);
}

static void xdp_part_halt(struct lb_service *s)
{
	lb_xdp_unload(s->xdp);
}

static void xdp_part_close(struct lb_service *s)
{
	lb_xdp_free(&s->xdp);
}

static json_t *xdp_part_write_counts(const struct lb_xdp_counts *c)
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

/* Saves the counters, the open pairs, and whether XDP is switched off. */
static int xdp_part_save(struct lb_service *s, const struct lb_parcel *p)
{
	LB_AUTO(lb_xdp_report_free) struct lb_xdp_report *r = NULL;
	json_t *open;

	if (lb_xdp_report(s->xdp, &r))
		return 0;
	open = json_array();
	for (size_t i = 0; i < r->view.pairs_count; i++) {
		const struct lb_xdp_pair_view *v = &r->view.pairs[i];

		if (v->state == LB_XDP_PAIR_OPEN)
			json_array_append_new(open, json_pack("[s,s]", v->in, v->out));
	}
	return lb_parcel_put(p, "xdp",
			     json_pack("{s:b,s:o,s:o}", "off", r->switched_off, "open", open,
				       "counts", xdp_part_write_counts(&r->counts)));
}

/* Returns name number <i> of a pair, or "". */
static const char *xdp_part_name(const json_t *pair, size_t i)
{
	const char *name = json_string_value(json_array_get(pair, i));

	return name ? name : "";
}

static void xdp_part_read_counts(struct lb_xdp *x, const json_t *j)
{
	struct lb_xdp_counts c = {.fallbacks = lb_parcel_number_at(j, "fallbacks")};
	const json_t *passed = json_object_get(j, "passed"), *pair;
	size_t n;

	for (enum lb_xdp_pass i = 0; i < LB_XDP_PASS_MAX_; i++)
		c.passed[i] = lb_parcel_number_at(passed, lb_xdp_pass_word(i));
	json_array_foreach(json_object_get(j, "sent"), n, pair)
	{
		lb_xdp_counts_add_packets(&c, xdp_part_name(pair, 0), xdp_part_name(pair, 1),
					  lb_parcel_number(json_array_get(pair, 2)));
	}
	lb_xdp_adopt_counts(x, &c);
}

static int xdp_part_restore(struct lb_service *s, const struct lb_parcel *p)
{
	const json_t *j = json_object_get(p->json, "xdp"), *pair;
	size_t n;

	if (!json_is_object(j))
		return 0;
	xdp_part_read_counts(s->xdp, json_object_get(j, "counts"));
	if (p->at == LB_AT_DRAIN)
		return 0;
	if (json_is_true(json_object_get(j, "off")))
		lb_xdp_switch(s->xdp, false);
	json_array_foreach(json_object_get(j, "open"), n, pair)
	{
		lb_xdp_adopt_pair(s->xdp, xdp_part_name(pair, 0), xdp_part_name(pair, 1));
	}
	return 0;
}

const struct lb_part lb_part_xdp = {
	.workers_ready = xdp_part_workers_ready,
	.serve = xdp_part_serve,
	.reloaded = xdp_part_reloaded,
	.occasions = LB_AT_COMMIT | LB_AT_DRAIN,
	.save = xdp_part_save,
	.restore = xdp_part_restore,
	.hand_over = xdp_part_hand_over,
	.halt = xdp_part_halt,
	.close = xdp_part_close,
};

/* --- the hook --------------------------------------------------------------------------------- */

static int hook_part_open(struct lb_service *s, struct lb_opening *o)
{
	const struct lb_xdp_hook_opts opts = {
		.instance = s->name,
		.takeover = o->takeover,
		.shares = s->shares && !s->rendezvous,
	};

	return lb_xdp_hook_open(&s->xdp_hook, &opts);
}

static void hook_part_reloaded(struct lb_service *s)
{
	lb_xdp_hook_retry(s->xdp_hook);
}

static void hook_part_reclaim(struct lb_service *s)
{
	lb_xdp_hook_reclaim(s->xdp_hook);
}

static void hook_part_close(struct lb_service *s)
{
	lb_xdp_hook_close(&s->xdp_hook);
}

const struct lb_part lb_part_xdp_hook = {
	.open = hook_part_open,
	.reloaded = hook_part_reloaded,
	.reclaim = hook_part_reclaim,
	.close = hook_part_close,
};
