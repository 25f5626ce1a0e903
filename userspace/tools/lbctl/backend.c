/* SPDX-License-Identifier: MIT */
/* See backend.h. */
#include "tools/lbctl/backend.h"

#include <stdbool.h>
#include <string.h>

#include "tools/lbctl/word.h"

/* Moves the rows of <rule> from the object <by_rule> to the end of <all>. Returns 0 or -1. */
static int backend_move_rows(json_t *all, json_t *by_rule, const char *rule)
{
	json_t *rows = json_object_get(by_rule, rule);

	return rows && (json_array_extend(all, rows) || json_object_del(by_rule, rule)) ? -1 : 0;
}

json_t *lb_reply_backends(const json_t *reply)
{
	json_t *backends = json_object_get(reply, "backends");
	json_t *unresolved = json_object_get(reply, "unresolved");
	json_t *all = json_array(), *by_rule = json_object();
	int err = !all || !by_rule;

	for (size_t i = 0; i < json_array_size(unresolved) && !err; i++) {
		json_t *row = json_array_get(unresolved, i);
		const char *rule = lb_word(row, "rule");

		if (!json_object_get(by_rule, rule))
			json_object_set_new(by_rule, rule, json_array());
		err = json_array_append(json_object_get(by_rule, rule), row);
	}
	for (size_t i = 0; i < json_array_size(backends) && !err; i++) {
		const char *rule = lb_word(json_array_get(backends, i), "rule");

		err = json_array_append(all, json_array_get(backends, i));
		if (!err && strcmp(rule, lb_word(json_array_get(backends, i + 1), "rule")) != 0)
			err = backend_move_rows(all, by_rule, rule);
	}
	/* The rest belongs to rules without any backend. */
	for (size_t i = 0; i < json_array_size(unresolved) && !err; i++)
		err = backend_move_rows(all, by_rule,
					lb_word(json_array_get(unresolved, i), "rule"));
	json_decref(by_rule);
	if (!err)
		return all;
	json_decref(all);
	return NULL;
}

const char *lb_row_title(const json_t *row)
{
	return lb_word_or_dash(row, *lb_word(row, "name") ? "name" : "backend");
}

const char *lb_row_condition(const json_t *row)
{
	return lb_word_or_dash(row, *lb_word(row, "condition") ? "condition" : "state");
}

const char *lb_row_state_text(const json_t *row)
{
	return *lb_word(row, "state_text") ? lb_word(row, "state_text") : lb_row_condition(row);
}

const char *lb_row_marks(const json_t *row)
{
	bool unchecked = json_is_false(json_object_get(row, "checked"));

	if (!json_is_true(json_object_get(row, "backup")))
		return unchecked ? "unchecked" : "";
	if (json_is_true(json_object_get(row, "serving")))
		return unchecked ? "active-backup,unchecked" : "active-backup";
	return unchecked ? "backup,unchecked" : "backup";
}
