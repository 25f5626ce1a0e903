/* SPDX-License-Identifier: MIT */
/*
 * See outline.h. In JSON an outline is an object:
 *
 *   name, udp
 *   of         for a route: the position of its rule in the array
 *   listen     [[ADDRESS, LAST PORT]]
 *   matches    [HASH]
 *   backends   [HASH]
 */
#include "service/outline.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "config/listen.h"
#include "config/schema/schema.h"

/* --- marks ------------------------------------------------------------------------------------ */

static int outline_mark(struct lb_marks *m, uint32_t hash)
{
	return LB_ARRAY_APPEND(m->all, m->count, hash);
}

static int outline_compare_marks(const void *one, const void *other)
{
	const uint32_t *a = one, *b = other;

	return (*a > *b) - (*a < *b);
}

static void outline_sort_marks(struct lb_marks *m)
{
	if (m->count)
		qsort(m->all, m->count, sizeof(*m->all), outline_compare_marks);
}

static bool outline_marks_meet(const struct lb_marks *a, const struct lb_marks *b)
{
	for (size_t i = 0, j = 0; i < a->count && j < b->count;) {
		if (a->all[i] == b->all[j])
			return true;
		if (a->all[i] < b->all[j])
			i++;
		else
			j++;
	}
	return false;
}

/* --- from a configuration --------------------------------------------------------------------- */

static int outline_mark_backends(struct lb_marks *m, const struct lb_backend_config *all,
				 size_t count)
{
	int err = 0;

	for (size_t i = 0; i < count && !err; i++)
		if (all[i].origin < LB_BACKEND_ADDED_NOW)
			err = outline_mark(m, lb_hash_name(all[i].addr));
	return err;
}

/* Marks all conditions of <match> together. */
static int outline_mark_conditions(struct lb_marks *m, const struct lb_route_match *match)
{
	const struct lb_schema_block *keys = lb_schema_find(&lb_schema_route, "match")->block;
	LB_AUTO_FREE char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	if (!out)
		return -ENOMEM;
	for (const struct lb_schema_key *key = keys->keys; key < keys->keys + keys->count; key++) {
		for (size_t i = 0; key->list && i < lb_schema_list_count(key, match); i++) {
			fputs(key->name, out);
			lb_schema_value_print(key, lb_schema_list_item(key, match, i), out);
		}
	}
	if (fclose(out) || !text)
		return -ENOMEM;
	return size ? outline_mark(m, lb_hash_name(text)) : 0;
}

static int outline_mark_match(struct lb_marks *m, const struct lb_route_match *match)
{
	int err = match->names_count ? 0 : outline_mark_conditions(m, match);

	for (size_t i = 0; i < match->names_count && !err; i++)
		err = outline_mark(m, lb_hash_name(match->names[i]));
	return err;
}

static int outline_fill_route(struct lb_outline *o, const struct lb_sni_config *route)
{
	int err = outline_mark_match(&o->matches, &route->when);

	for (size_t i = 0; i < route->match_count && !err; i++)
		err = outline_mark_match(&o->matches, &route->match[i]);
	/* Routes without a condition have the same clients too. */
	return err || o->matches.count ? err : outline_mark(&o->matches, 0);
}

int lb_outline_mark_backends(struct lb_outline *o)
{
	const struct lb_rule_config *c = o->config;
	int err = c ? outline_mark_backends(&o->backends, c->backends, c->backends_count) : 0;

	for (size_t i = 0; c && !o->of && i < c->sni_count && !err; i++)
		err = outline_mark_backends(&o->backends, c->sni[i].backends,
					    c->sni[i].backends_count);
	outline_sort_marks(&o->backends);
	return err;
}

int lb_outlines_init(struct lb_outlines *o, size_t most)
{
	*o = (struct lb_outlines){.all = calloc(most + 1, sizeof(*o->all))};
	return o->all ? 0 : -ENOMEM;
}

struct lb_outline *lb_outlines_add(struct lb_outlines *all, const struct lb_rule_config *config,
				   struct lb_outline *of)
{
	struct lb_outline *o = &all->all[all->count++];

	*o = (struct lb_outline){
		.name = config->name, .of = of, .udp = lb_config_is_udp(config), .config = config};
	if (!of) {
		o->listen = config->listen_on;
		o->listen_count = config->listen_on_count;
	} else if (outline_fill_route(o, config->written)) {
		return NULL;
	}
	outline_sort_marks(&o->matches);
	return o;
}

int lb_outlines_of(struct lb_outlines *o, const struct lb_config *config)
{
	int err = lb_outlines_init(o, lb_config_all_count(config));

	for (size_t i = 0; i < lb_config_all_count(config) && !err; i++) {
		const struct lb_rule_config *rule = lb_config_all_at(config, i);

		if (!lb_outlines_add(o, rule, rule->of ? &o->all[rule->of - config->rules] : NULL))
			err = -ENOMEM;
	}
	return err;
}

void lb_outlines_fini(struct lb_outlines *o)
{
	for (size_t i = 0; i < o->count; i++) {
		if (!o->all[i].config)
			free(o->all[i].listen);
		free(o->all[i].matches.all);
		free(o->all[i].backends.all);
	}
	free(o->all);
	*o = (struct lb_outlines){0};
}

/* --- JSON ------------------------------------------------------------------------------------- */

static json_t *outline_write_marks(const struct lb_marks *m)
{
	json_auto_t *list = json_array();

	for (size_t i = 0; i < m->count; i++)
		if (json_array_append_new(list, json_integer(m->all[i])))
			return NULL;
	return LB_TAKE_PTR(list);
}

static json_t *outline_write_listen(const struct lb_outline *o)
{
	json_auto_t *list = json_array();
	char text[LB_ADDR_STR_MAX];

	for (const struct lb_listen_config *l = o->listen; l < o->listen + o->listen_count; l++)
		if (json_array_append_new(list, json_pack("[s,i]", lb_addr_format(&l->addr, text),
							  (int)l->port_max)))
			return NULL;
	return LB_TAKE_PTR(list);
}

/* Appends the outline of a rule, or of a route whose rule is at position <of>. 0 or -ENOMEM. */
static int outline_write(json_t *list, const struct lb_rule_config *config, size_t of)
{
	LB_AUTO(lb_outlines_fini) struct lb_outlines one = {0};
	struct lb_outline *o = NULL;
	json_t *item;

	if (!lb_outlines_init(&one, 1))
		o = lb_outlines_add(&one, config, config->of ? one.all : NULL);
	if (!o || lb_outline_mark_backends(o))
		return -ENOMEM;
	if (config->of)
		item = json_pack("{s:s,s:I,s:o,s:o}", "name", o->name, "of", (json_int_t)of,
				 "matches", outline_write_marks(&o->matches), "backends",
				 outline_write_marks(&o->backends));
	else
		item = json_pack("{s:s,s:b,s:o,s:o}", "name", o->name, "udp", o->udp, "listen",
				 outline_write_listen(o), "backends",
				 outline_write_marks(&o->backends));
	return json_array_append_new(list, item) ? -ENOMEM : 0;
}

/* Appends the outlines of <rule> and its routes. <at> is its position in the whole list. */
static int outline_write_rule(json_t *list, const struct lb_config *config, size_t rule, size_t at)
{
	int err = outline_write(list, &config->rules[rule], 0);

	/* All else before the rule is a route. */
	for (size_t i = 0; i < config->rules[rule].sni_count && !err; i++)
		err = outline_write(list, &config->sni_routes[at - rule + i], at);
	return err;
}

json_t *lb_outlines_write(const struct lb_config *config)
{
	json_auto_t *list = json_array();
	int err = 0;

	for (size_t i = 0; i < config->rules_count && !err; i++)
		err = outline_write_rule(list, config, i, json_array_size(list));
	return err ? NULL : LB_TAKE_PTR(list);
}

struct lb_outline_text {
	uint64_t serial; /* of the rule; 0: there is no text */
	size_t at;       /* its position, which the outlines of its routes have */
	char *text;
};

static int outline_renew_text(struct lb_outline_text *t, const struct lb_config *config,
			      size_t rule, size_t at)
{
	json_auto_t *list = NULL;

	if (t->serial == config->rules[rule].serial && t->at == at)
		return 0;
	list = json_array();
	free(t->text);
	t->text = outline_write_rule(list, config, rule, at)
			  ? NULL
			  : json_dumps(list, JSON_COMPACT | JSON_EMBED);
	t->serial = t->text ? config->rules[rule].serial : 0;
	t->at = at;
	return t->text ? 0 : -ENOMEM;
}

int lb_outlines_print(struct lb_outline_texts *texts, const struct lb_config *config, FILE *out)
{
	if (texts->count != config->rules_count) {
		lb_outline_texts_fini(texts);
		texts->all = calloc(config->rules_count + 1, sizeof(*texts->all));
		if (!texts->all)
			return -ENOMEM;
		texts->count = config->rules_count;
	}
	fputc('[', out);
	for (size_t i = 0, at = 0; i < config->rules_count;
	     at += 1 + config->rules[i++].sni_count) {
		if (outline_renew_text(&texts->all[i], config, i, at))
			return -ENOMEM;
		fputs(i ? ",\n" : "\n", out);
		fputs(texts->all[i].text, out);
	}
	fputc(']', out);
	return 0;
}

void lb_outline_texts_fini(struct lb_outline_texts *texts)
{
	for (size_t i = 0; i < texts->count; i++)
		free(texts->all[i].text);
	free(texts->all);
	*texts = (struct lb_outline_texts){0};
}

static int outline_read_marks(struct lb_marks *m, const json_t *list)
{
	int err = 0;

	for (size_t i = 0; i < json_array_size(list) && !err; i++)
		err = outline_mark(m, (uint32_t)json_integer_value(json_array_get(list, i)));
	outline_sort_marks(m);
	return err;
}

/* An address may name an interface that is gone. Such a one is left out. */
static int outline_read_listen(struct lb_outline *o, const json_t *list)
{
	o->listen = calloc(json_array_size(list) + 1, sizeof(*o->listen));
	for (size_t i = 0; o->listen && i < json_array_size(list); i++) {
		struct lb_listen_config *l = &o->listen[o->listen_count];
		const char *text;
		int last;

		if (json_unpack(json_array_get(list, i), "[s,i]", &text, &last))
			return -EINVAL;
		l->port_max = (uint32_t)last;
		o->listen_count += !lb_addr_parse(text, &l->addr);
	}
	return o->listen ? 0 : -ENOMEM;
}

static int outline_read(struct lb_outlines *all, json_t *item)
{
	struct lb_outline *o = &all->all[all->count++];
	int udp = 0, of = -1;

	if (json_unpack(item, "{s:s,s?b,s?i}", "name", &o->name, "udp", &udp, "of", &of) ||
	    of >= o - all->all)
		return -EINVAL;
	o->udp = udp;
	o->of = of < 0 ? NULL : &all->all[of];
	if (o->of && (o->of->of || strlen(o->name) <= strlen(o->of->name)))
		return -EINVAL;
	return outline_read_listen(o, json_object_get(item, "listen"))
		       ?: outline_read_marks(&o->matches, json_object_get(item, "matches"))
		       ?: outline_read_marks(&o->backends, json_object_get(item, "backends"));
}

int lb_outlines_read(struct lb_outlines *o, const json_t *list)
{
	int err = lb_outlines_init(o, json_array_size(list));

	for (size_t i = 0; i < json_array_size(list) && !err; i++)
		err = outline_read(o, json_array_get(list, i));
	return err;
}

/* --- comparing -------------------------------------------------------------------------------- */

bool lb_outlines_share_clients(const struct lb_outline *a, const struct lb_outline *b)
{
	/* Of two ranges that overlap, one has the first port of the other. */
	for (size_t i = 0; i < a->listen_count; i++)
		for (size_t j = 0; j < b->listen_count; j++)
			if (lb_config_listen_has(&a->listen[i], &b->listen[j].addr) ||
			    lb_config_listen_has(&b->listen[j], &a->listen[i].addr))
				return true;
	return outline_marks_meet(&a->matches, &b->matches);
}

bool lb_outlines_share_backends(const struct lb_outline *a, const struct lb_outline *b)
{
	return outline_marks_meet(&a->backends, &b->backends);
}

bool lb_outlines_have_same_backends(const struct lb_outline *a, const struct lb_outline *b)
{
	const struct lb_marks *x = &a->backends, *y = &b->backends;

	return x->count == y->count &&
	       (!x->count || !memcmp(x->all, y->all, x->count * sizeof(*x->all)));
}
