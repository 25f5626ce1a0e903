/* SPDX-License-Identifier: MIT */
/*
 * See recognise.h. A rule is known by its name or by its clients. Backends alone prove nothing,
 * because unrelated rules often have the same. They only decide where name and clients disagree:
 * two rules may have swapped their names, or their addresses.
 */
#include "service/recognise.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/name_index.h"

typedef bool (*likeness_fn)(const struct lb_outline *a, const struct lb_outline *b);

/* Returns the name of a rule, or what follows it in the name of a route. */
static const char *recognise_own_name(const struct lb_outline *o)
{
	return o->name + (o->of ? strlen(o->of->name) : 0);
}

static bool recognise_share_name(const struct lb_outline *a, const struct lb_outline *b)
{
	return !strcmp(recognise_own_name(a), recognise_own_name(b));
}

/* What a pair must have in common, from the best evidence to the weakest. */
static const likeness_fn evidence[][2] = {
	{recognise_share_name, lb_outlines_share_clients},
	{recognise_share_name, lb_outlines_have_same_backends},
	{lb_outlines_have_same_backends, lb_outlines_share_clients},
	{recognise_share_name, lb_outlines_share_backends},
	{lb_outlines_share_backends, lb_outlines_share_clients},
	{recognise_share_name},
	{lb_outlines_share_clients},
};

/* Flows cannot change their protocol, and a route cannot change its rule. */
static void recognise_try(struct lb_outline *was, struct lb_outline *is, const likeness_fn needs[2])
{
	if (was->same || was->udp != is->udp || was->of != (is->of ? is->of->same : NULL) ||
	    !needs[0](was, is) || (needs[1] && !needs[1](was, is)))
		return;
	was->same = is;
	is->same = was;
}

/* Whether <is> still needs a partner in the round for <routes>, or in that for rules. */
static bool recognise_is_open(const struct lb_outline *is, bool routes)
{
	return !is->same && (routes ? is->of && is->of->same : !is->of);
}

/* Pairs what has kept its name and its clients, which is nearly everything, without a search. */
static int recognise_unchanged(struct lb_kinship *k, bool routes)
{
	LB_AUTO(lb_name_index_fini) struct lb_name_index names = {0};
	int err = lb_name_index_init(&names, k->was.count);

	if (err)
		return err;
	for (struct lb_outline *was = k->was.all; was < k->was.all + k->was.count; was++)
		if (!!was->of == routes && !was->retired)
			(void)lb_name_index_add(&names, was->of, recognise_own_name(was), was);
	for (struct lb_outline *is = k->is.all; is < k->is.all + k->is.count; is++) {
		const struct lb_outline *was;

		if (!recognise_is_open(is, routes))
			continue;
		was = lb_name_index_find(&names, routes ? is->of->same : NULL,
					 recognise_own_name(is));
		if (was)
			recognise_try(&k->was.all[was - k->was.all], is, evidence[0]);
	}
	return 0;
}

/* Pairs the rest. With equal evidence, a rule in service comes before a retired one. */
static int recognise_changed(struct lb_kinship *k, bool routes)
{
	LB_AUTO_FREE struct lb_outline **left =
		calloc(k->was.count + 1, sizeof(struct lb_outline *));
	size_t count = 0;
	int err = 0;

	if (!left)
		return -ENOMEM;
	for (int retired = 0; retired < 2; retired++)
		for (struct lb_outline *was = k->was.all; was < k->was.all + k->was.count; was++)
			if (!was->same && !!was->of == routes && was->retired == retired)
				left[count++] = was;
	for (size_t i = 0; i < count && !err; i++)
		err = lb_outline_mark_backends(left[i]);
	for (size_t i = 0; i < k->is.count && count && !err; i++)
		if (recognise_is_open(&k->is.all[i], routes))
			err = lb_outline_mark_backends(&k->is.all[i]);
	for (size_t e = 0; e < LB_ARRAY_SIZE(evidence) && !err; e++)
		for (struct lb_outline *is = k->is.all; is < k->is.all + k->is.count; is++)
			for (size_t i = 0; i < count && recognise_is_open(is, routes); i++)
				recognise_try(left[i], is, evidence[e]);
	return err;
}

/* --- merges ----------------------------------------------------------------------------------- */

/* Whether the route <is> is in a rule that gets clients of the rule of <was>. */
static bool recognise_is_in_reach(const struct lb_outline *was, const struct lb_outline *is)
{
	return !lb_outline_ends(was->of) && !is->config->written->refuse &&
	       (was->of->same == is->of || lb_outlines_share_clients(was->of, is->of));
}

/*
 * Whether <is> takes the place of <was>, which has no partner. A rule that has always overlapped
 * with it, as one at a wildcard address does, takes nothing over.
 */
static bool recognise_absorbs(const struct lb_outline *was, const struct lb_outline *is)
{
	const struct lb_outline *before = is->same;

	if (was->udp != is->udp || !was->of != !is->of ||
	    (was->of && !recognise_is_in_reach(was, is)))
		return false;
	if (recognise_share_name(was, is) && (!was->retired || was->was_merged))
		return true;
	return lb_outlines_share_clients(was, is) &&
	       (was->was_merged || !before || before->of != was->of ||
		!lb_outlines_share_clients(was, before));
}

static void recognise_merges(struct lb_kinship *k)
{
	for (struct lb_outline *was = k->was.all; was < k->was.all + k->was.count; was++)
		for (size_t i = 0; i < k->is.count && lb_outline_ends(was); i++)
			if (recognise_absorbs(was, &k->is.all[i]))
				was->merged_into = &k->is.all[i];
}

int lb_recognise(struct lb_kinship *k)
{
	int err = recognise_unchanged(k, false) ?: recognise_changed(k, false);

	err = err ?: recognise_unchanged(k, true) ?: recognise_changed(k, true);
	if (!err)
		recognise_merges(k);
	return err;
}

void lb_kinship_fini(struct lb_kinship *k)
{
	lb_outlines_fini(&k->was);
	lb_outlines_fini(&k->is);
}

bool lb_outline_is_renamed(const struct lb_outline *o)
{
	return o->same && strcmp(o->name, o->same->name) != 0;
}
