/* SPDX-License-Identifier: MIT */
/* See view.h. */
#include "xdp/view.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/log.h"

struct lb_xdp_interface_view lb_xdp_view_interface(const struct lb_xdp_interface *i)
{
	struct lb_xdp_interface_view v = {.at_xdp = i->number >= 0 && !i->why_not_in[0]};

	memcpy(v.name, i->name, sizeof(v.name));
	if (!v.at_xdp)
		snprintf(v.why, sizeof(v.why), "%s", i->why_not_in);
	else if (i->why_not_out[0])
		snprintf(v.why, sizeof(v.why), "packets that leave here take TC, as %s",
			 i->why_not_out);
	else if (i->why_not_redirect[0])
		snprintf(v.why, sizeof(v.why), "packets from other interfaces take TC, as %s",
			 i->why_not_redirect);
	else if (i->why_not_onward[0])
		snprintf(v.why, sizeof(v.why), "packets for other interfaces take TC, as %s",
			 i->why_not_onward);
	return v;
}

/* The arrays have room for one more, so that calloc(3) fails only for lack of memory. */
static int view_allocate(struct lb_xdp_view *ret, size_t interfaces, size_t pairs)
{
	struct lb_xdp_view v = {
		.interfaces = calloc(interfaces + 1, sizeof(*v.interfaces)),
		.interfaces_count = interfaces,
		.pairs = calloc(pairs + 1, sizeof(*v.pairs)),
		.pairs_count = pairs,
	};

	if (!v.interfaces || !v.pairs) {
		lb_xdp_view_fini(&v);
		return -ENOMEM;
	}
	*ret = v;
	return 0;
}

static struct lb_xdp_pair_view view_pair(const struct lb_xdp_interface *in,
					 const struct lb_xdp_interface *out,
					 const struct lb_xdp_pairs *pairs)
{
	struct lb_xdp_pair_view v = {.in_number = (uint32_t)in->number,
				     .out_number = (uint32_t)out->number};
	const char *why;

	memcpy(v.in, in->name, sizeof(v.in));
	memcpy(v.out, out->name, sizeof(v.out));
	v.state = lb_xdp_pairs_state(pairs, v.in_number, v.out_number, &why);
	snprintf(v.why, sizeof(v.why), "%s", why);
	return v;
}

int lb_xdp_view_build(struct lb_xdp_view *ret, const struct lb_xdp_interface *list, size_t count,
		      const struct lb_xdp_pairs *pairs)
{
	const struct lb_xdp_interface *ifaces[LB_XDP_IFACES_MAX];
	size_t n = 0;

	for (size_t i = 0; i < count && n < LB_XDP_IFACES_MAX; i++)
		if (list[i].number >= 0)
			ifaces[n++] = &list[i];
	if (view_allocate(ret, count, n * n))
		return -ENOMEM;
	for (size_t i = 0; i < count; i++)
		ret->interfaces[i] = lb_xdp_view_interface(&list[i]);
	for (size_t in = 0; in < n; in++)
		for (size_t out = 0; out < n; out++)
			ret->pairs[in * n + out] = view_pair(ifaces[in], ifaces[out], pairs);
	return 0;
}

int lb_xdp_view_copy(struct lb_xdp_view *ret, const struct lb_xdp_view *v)
{
	if (view_allocate(ret, v->interfaces_count, v->pairs_count))
		return -ENOMEM;
	for (size_t i = 0; i < v->interfaces_count; i++)
		ret->interfaces[i] = v->interfaces[i];
	for (size_t i = 0; i < v->pairs_count; i++)
		ret->pairs[i] = v->pairs[i];
	return 0;
}

void lb_xdp_view_fini(struct lb_xdp_view *v)
{
	free(v->interfaces);
	free(v->pairs);
	*v = (struct lb_xdp_view){};
}

/* Two views mostly have the same order, so the search for a row begins at its index <from>. */
static const struct lb_xdp_pair_view *view_find_pair(const struct lb_xdp_view *v, size_t from,
						     const char *in, const char *out)
{
	for (size_t i = 0; i < v->pairs_count; i++) {
		const struct lb_xdp_pair_view *p = &v->pairs[(from + i) % v->pairs_count];

		if (!strcmp(p->in, in) && !strcmp(p->out, out))
			return p;
	}
	return NULL;
}

const struct lb_xdp_pair_view *lb_xdp_view_find_pair(const struct lb_xdp_view *v, const char *in,
						     const char *out)
{
	return view_find_pair(v, 0, in, out);
}

static const struct lb_xdp_interface_view *view_find_interface(const struct lb_xdp_view *v,
							       size_t from, const char *name)
{
	for (size_t i = 0; i < v->interfaces_count; i++) {
		const struct lb_xdp_interface_view *row =
			&v->interfaces[(from + i) % v->interfaces_count];

		if (!strcmp(row->name, name))
			return row;
	}
	return NULL;
}

static void view_log_interface(const struct lb_xdp_interface_view *was,
			       const struct lb_xdp_interface_view *is)
{
	if (was && was->at_xdp == is->at_xdp && !strcmp(was->why, is->why))
		return;
	if (is->at_xdp)
		lb_info("xdp: %s uses XDP%s%s", is->name, is->why[0] ? "; " : "", is->why);
	else
		lb_info("xdp: %s uses TC, as %s", is->name, is->why);
}

static void view_log_pair(const struct lb_xdp_pair_view *was, struct lb_xdp_pair_view *is)
{
	enum lb_xdp_pair_state before = was ? was->logged : LB_XDP_PAIR_UNTRIED;

	is->logged = is->state == LB_XDP_PAIR_UNTRIED ? before : is->state;
	if (is->logged == before)
		return;
	if (is->state == LB_XDP_PAIR_OPEN)
		lb_info("xdp: packets from %s to %s take XDP", is->in, is->out);
	else if (is->state == LB_XDP_PAIR_FAILED)
		lb_warn("xdp: packets from %s to %s take TC, as %s; `lbctl xdp on` tries again",
			is->in, is->out, is->why);
	else if (before == LB_XDP_PAIR_OPEN)
		lb_info("xdp: packets from %s to %s take TC, as %s", is->in, is->out, is->why);
}

void lb_xdp_view_log(const struct lb_xdp_view *was, struct lb_xdp_view *is)
{
	for (size_t i = 0; i < is->interfaces_count; i++)
		view_log_interface(view_find_interface(was, i, is->interfaces[i].name),
				   &is->interfaces[i]);
	for (size_t i = 0; i < is->pairs_count; i++)
		view_log_pair(view_find_pair(was, i, is->pairs[i].in, is->pairs[i].out),
			      &is->pairs[i]);
}

const char *lb_xdp_pair_state_word(enum lb_xdp_pair_state state)
{
	static const char *const words[] = {
		[LB_XDP_PAIR_BARRED] = "barred",
		[LB_XDP_PAIR_UNTRIED] = "untried",
		[LB_XDP_PAIR_OPEN] = "open",
		[LB_XDP_PAIR_FAILED] = "failed",
	};

	return words[state];
}
