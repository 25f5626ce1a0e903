/* SPDX-License-Identifier: MIT */
/* See includable.h. Two files cannot listen at one address, so an address tells them apart. */
#include "tools/lb-import/includable.h"

#include <string.h>

#include "tools/lb-import/output.h"
#include "tools/lb-import/print.h"
#include "tools/lb-import/remarks.h"

#define IN_EVERY_FILE "rules|health_ports"

/* The first address of <rule>, as a part of a name: "80", "10.0.0.1-80", "v6-53-udp". */
static const char *includable_suffix(const struct lb_node *rule)
{
	struct lb_job *job = rule->from->job;
	const char *address = lb_node_get(rule, "listen")->first->text;
	struct lb_buffer b = {.job = job};
	struct lb_array parts;

	if (lb_word_after(address, "[::]"))
		lb_buffer_put(&b, "v6");
	parts = lb_word_split(job, lb_word_after(address, "0.0.0.0:") ?: address, "[]:%{}\1");
	for (size_t i = 0; i < parts.count; i++)
		lb_buffer_put(&b,
			      lb_job_print(job, "%s%.46s", b.size ? "-" : "", (char *)parts.at[i]));
	return lb_job_print(job, "%.56s%s", b.text ?: "",
			    lb_node_get(rule, "protocol") ? "-udp" : "");
}

static const char *includable_name(struct lb_job *job, const char *name, const char *suffix)
{
	const char *joined = lb_job_print(job, "-%s", suffix);
	size_t size = strlen(name), more = strlen(joined);

	if (size > more && !strcmp(name + size - more, joined))
		return name;
	if (size > 4 && !strcmp(name + size - 4, "-udp") && strstr(joined, "-udp"))
		return includable_name(job, lb_job_copy(job, name, size - 4), suffix);
	return lb_job_print(job, "%.64s%s", name, joined);
}

/* Renames the tables and limits in and below <node>, which rules share by their names. */
static void includable_rename_shared(struct lb_node *node, const char *suffix)
{
	struct lb_node *name = lb_node_get(node, "sticky.table");

	if (!node->key && !strcmp(node->parent->key, "shared_limits"))
		name = lb_node_get(node, "name");
	if (name)
		name->text = lb_job_print(node->from->job, "%.64s-%s", name->text, suffix);
	lb_node_each (child, node)
		includable_rename_shared(child, suffix);
}

/* Health ports name rules, and routes as "rule/route". <names> has pairs of old and new ones. */
static void includable_rename_needs(struct lb_node *node, const struct lb_array *names)
{
	struct lb_job *job = node->from->job;

	lb_node_each (child, node)
		includable_rename_needs(child, names);
	if (!node->text || strcmp(node->key ?: node->parent->key, "rules") != 0)
		return;
	lb_job_spend(job, names->count);
	for (size_t i = 0; i < names->count; i += 2) {
		const char *route = lb_word_after(node->text, names->at[i]);

		if (route && (!*route || *route == '/')) {
			node->text = lb_job_print(job, "%s%s", (char *)names->at[i + 1], route);
			return;
		}
	}
}

void lb_includable(struct lb_job *job)
{
	struct lb_node *rules = lb_node_get(job->root, "rules");
	struct lb_array names = {0};

	lb_node_each (rule, rules) {
		struct lb_node *name = lb_node_get(rule, "name");

		lb_job_push(job, &names, name->text);
		name->text = includable_name(job, name->text, includable_suffix(rule));
		lb_job_push(job, &names, name->text);
	}
	if (rules && rules->first)
		includable_rename_shared(rules, includable_suffix(rules->first));
	job->rule = NULL;
	for (struct lb_node *key = job->root->first, *next; key; key = next) {
		struct lb_buffer b = {.job = job};

		next = key->next;
		if (!strcmp(key->key, "health_ports"))
			includable_rename_needs(key, &names);
		if (lb_word_among(key->key, IN_EVERY_FILE))
			continue;
		lb_print_value(&b, key);
		lb_remark_note(key->from,
			       "only one file may have `%s`; put this into the main file: %s: %s",
			       key->key, key->key, b.text);
		lb_node_move(key, NULL);
	}
}
