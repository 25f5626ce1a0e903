/* SPDX-License-Identifier: MIT */
/* See config/locations.h. */
#include "config/locations.h"

#include <string.h>

#include "base/cleanup.h"

#define TEXT_BYTES 1024
/* How the checks begin a warning about a key without an effect. */
#define NO_EFFECT "does nothing"
/* The characters of a key's path, such as ".backends[2].check". */
#define PATH "abcdefghijklmnopqrstuvwxyz0123456789_.[]"

/* --- defaults --------------------------------------------------------------------------------- */

/* Rewrites a message that some of <rules> have about an inherited key. False: it is to go. */
static bool locations_name_defaults(struct lb_config_notices *notices,
				    struct lb_config_notice *notice,
				    const struct lb_yaml_node *rules)
{
	const struct lb_yaml_node *name;
	char text[TEXT_BYTES], more[48] = "";
	const char *rest;
	size_t first;

	if (!rules || !notice->rules || !lb_config_notice_names_rule(notice->key, &first, &rest))
		return true;
	snprintf(text, sizeof(text), "defaults%s", rest);
	lb_config_notice_set(notices, &notice->key, text);
	if (notice->rules >= rules->count)
		return true;
	if (notice->severity == LB_CONFIG_WARNING &&
	    !strncmp(notice->text, NO_EFFECT, strlen(NO_EFFECT)))
		return false;
	if (notice->rules > 1)
		snprintf(more, sizeof(more), " and %zu more", notice->rules - 1);
	name = lb_yaml_get(lb_yaml_at(rules, first), "name");
	if (name && name->kind == LB_YAML_SCALAR && !name->secret)
		snprintf(text, sizeof(text), "%s (in rule %.128s%s)", notice->text, name->text,
			 more);
	else
		snprintf(text, sizeof(text), "%s (in rules[%zu]%s)", notice->text, first, more);
	lb_config_notice_set(notices, &notice->text, text);
	return true;
}

/* --- included files --------------------------------------------------------------------------- */

static const struct lb_config_input *locations_find_line(const struct lb_config_inputs *inputs,
							 uint32_t line)
{
	for (size_t i = inputs->count - 1; i > 0; i--)
		if (inputs->all[i].lines_before && inputs->all[i].lines_before < line)
			return &inputs->all[i];
	return inputs->all;
}

static const struct lb_config_input *locations_find_rule(const struct lb_config_inputs *inputs,
							 size_t rule)
{
	for (const struct lb_config_input *in = inputs->all; in < inputs->all + inputs->count; in++)
		if (rule >= in->first_rule && rule - in->first_rule < in->rules)
			return in;
	return NULL;
}

/* Renumbers each "rules[N]" in *field, and names the rule's file unless that is <here>. */
static void locations_renumber(struct lb_config_notices *notices, char **field,
			       const struct lb_config_inputs *inputs,
			       const struct lb_config_input *here)
{
	LB_AUTO_FREE char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	for (const char *at = *field, *rest; out && *at;) {
		const struct lb_config_input *home = NULL;
		size_t rule, length;

		if (lb_config_notice_names_rule(at, &rule, &rest))
			home = locations_find_rule(inputs, rule);
		if (!home) {
			fputc(*at++, out);
			continue;
		}
		length = strspn(rest, PATH);
		fprintf(out, "rules[%zu]%.*s", rule - home->first_rule, (int)length, rest);
		if (home != here)
			fprintf(out, " of %s", home->path);
		at = rest + length;
	}
	if (!out || fclose(out) || !text)
		notices->out_of_memory = true;
	else
		lb_config_notice_set(notices, field, text);
}

static void locations_name_file(struct lb_config_notices *notices, struct lb_config_notice *notice,
				const struct lb_config_inputs *inputs)
{
	const struct lb_config_input *here = locations_find_line(inputs, notice->line);

	notice->line -= here->lines_before;
	if (here != inputs->all)
		lb_config_notice_set(notices, &notice->file, here->path);
	if (notice->key)
		locations_renumber(notices, &notice->key, inputs, here);
	locations_renumber(notices, &notice->text, inputs, here);
}

void lb_config_locations_settle(struct lb_config_notices *notices,
				const struct lb_config_inputs *inputs, const struct lb_yaml *doc)
{
	const struct lb_yaml_node *rules = doc ? lb_yaml_get(doc->root, "rules") : NULL;

	free(LB_TAKE_PTR(notices->shared));
	notices->shared_count = 0;
	lb_config_notices_sort(notices);
	for (size_t i = notices->count; i-- > 0;) {
		if (!locations_name_defaults(notices, &notices->items[i], rules))
			lb_config_notices_remove(notices, i);
		else if (inputs->count > 1)
			locations_name_file(notices, &notices->items[i], inputs);
	}
}
