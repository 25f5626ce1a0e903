/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/checks.h"

#include <string.h>

/* Another value in the rule than in some of its backends would only confuse the reader. */
#define ONLY_IF_EQUAL "address|port"
#define NOT_IN_RULE   "tls_name"

/* Whether the rule can have <value>: no backend would inherit a key that it should not have. */
static bool checks_can_gather(const struct lb_node *value, const struct lb_array *backends)
{
	lb_job_spend(value->from->job, 16 * backends->count);
	for (size_t i = 0; i < backends->count; i++) {
		const struct lb_node *other =
			lb_node_get(lb_node_get(backends->at[i], "check"), value->key);

		if (!other ||
		    (lb_word_among(value->key, ONLY_IF_EQUAL) && !lb_node_equal(value, other)))
			return false;
	}
	return !lb_word_among(value->key, NOT_IN_RULE);
}

void lb_checks_gather(struct lb_node *check, const struct lb_array *backends)
{
	for (struct lb_node *value = lb_node_map(backends->at[0], "check")->first, *next; value;
	     value = next) {
		next = value->next;
		if (!checks_can_gather(value, backends))
			continue;
		lb_node_move(value, check);
		for (size_t i = 1; i < backends->count; i++) {
			struct lb_node *other =
				lb_node_get(lb_node_get(backends->at[i], "check"), value->key);

			if (lb_node_equal(value, other))
				lb_node_move(other, NULL);
		}
	}
	for (size_t i = 0; i < backends->count; i++)
		if (!lb_node_map(backends->at[i], "check")->count)
			lb_node_move(lb_node_get(backends->at[i], "check"), NULL);
}

/* Our patterns also take CR for the end of a line. */
static const char *checks_newline(const char *regex)
{
	return strpbrk(regex, ".$") || strstr(regex, "(?m") ? "(*LF)" : "";
}

const char *lb_checks_pattern(struct lb_job *job, const char *regex)
{
	return lb_job_print(job, "%s%s", checks_newline(regex), regex);
}

const char *lb_checks_pattern_against(struct lb_job *job, const char *regex)
{
	return lb_job_print(job, "%s^(?!(?s:.*?)(?:%s))", checks_newline(regex), regex);
}
