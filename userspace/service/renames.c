/* SPDX-License-Identifier: MIT */
/* See renames.h. */
#include "service/renames.h"

#include <errno.h>
#include <string.h>

#include "base/cleanup.h"

static int renames_put(json_t **names, const char *from, const char *to)
{
	if (!*names)
		*names = json_object();
	return json_object_set_new(*names, from, json_string(to)) ? -ENOMEM : 0;
}

/* Whether the name of the retired <was> has since become that of a rule in service. */
static bool renames_has_lost_name(const struct lb_kinship *k, const struct lb_outline *was)
{
	for (size_t i = 0; was->retired && i < k->was.count; i++)
		if (!k->was.all[i].retired && !strcmp(k->was.all[i].name, was->name))
			return true;
	return false;
}

int lb_renames_of(struct lb_renames *r, const struct lb_kinship *k)
{
	int err = 0;

	for (size_t i = 0; i < k->was.count && !err; i++) {
		const struct lb_outline *was = &k->was.all[i];

		if (lb_outline_is_renamed(was) && !renames_has_lost_name(k, was))
			err = renames_put(&r->now, was->name, was->same->name)
				      ?: renames_put(&r->before, was->same->name, was->name);
	}
	return err;
}

int lb_renames_since(struct lb_renames *r, const json_t *outlines, const struct lb_config *config)
{
	LB_AUTO(lb_kinship_fini) struct lb_kinship k = {0};
	int err = lb_outlines_read(&k.was, outlines) ?: lb_outlines_of(&k.is, config);

	return err ?: lb_recognise(&k) ?: lb_renames_of(r, &k);
}

void lb_renames_fini(struct lb_renames *r)
{
	json_decref(LB_TAKE_PTR(r->now));
	json_decref(LB_TAKE_PTR(r->before));
}

static const char *renames_translate(const json_t *there, const json_t *back, const char *name)
{
	const char *other = json_string_value(json_object_get(there, name));

	return other || json_object_get(back, name) ? other : name;
}

const char *lb_renames_now(const struct lb_renames *r, const char *was)
{
	return renames_translate(r->now, r->before, was);
}

const char *lb_renames_before(const struct lb_renames *r, const char *is)
{
	return renames_translate(r->before, r->now, is);
}

static void renames_apply_to_list(const struct lb_renames *r, json_t *list)
{
	for (size_t i = json_array_size(list); i-- > 0;) {
		json_t *rule = json_object_get(json_array_get(list, i), "rule");
		const char *was = json_string_value(rule);
		const char *is = was ? lb_renames_now(r, was) : NULL;

		if (was && !is)
			(void)json_array_remove(list, i);
		else if (is != was)
			(void)json_string_set(rule, is);
	}
}

void lb_renames_apply(const struct lb_renames *r, json_t *json)
{
	if (!r->now)
		return;
	renames_apply_to_list(r, json);
	for (void *at = json_object_iter(json); at; at = json_object_iter_next(json, at))
		lb_renames_apply(r, json_object_iter_value(at));
}
