/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/health_port.h"

#include <stdlib.h>
#include <string.h>

#include "tools/lb-import/remarks.h"

struct lb_node *lb_health_port_new(const struct lb_stmt *from)
{
	from->job->rule = NULL;
	return lb_node_new(from, LB_NODE_MAP);
}

struct lb_node *lb_health_port_path(struct lb_node *port, const struct lb_stmt *from,
				    const char *pattern, const struct lb_health_answer *answer)
{
	struct lb_node *path = lb_node_map(port, "paths[]");

	path->from = from;
	lb_node_text(path, "path", pattern);
	if (answer->status != 200)
		lb_node_number(path, "status", answer->status);
	if (!answer->body || !answer->body[0])
		return path;
	lb_node_text(path, "body", answer->body);
	if (answer->type && answer->type[0] && strcmp(answer->type, "text/plain"))
		lb_node_text(path, "content_type", answer->type);
	return path;
}

void lb_health_port_add(struct lb_node *port)
{
	struct lb_node *root = port->from->job->root, *spare;

	if (!lb_node_get(port, "listen"))
		return;
	spare = lb_node_map(root, "health_ports[]");
	lb_node_move(port, spare->parent);
	lb_node_move(spare, NULL);
}

void lb_health_port_replace_page(const struct lb_stmt *s)
{
	lb_node_word(s->job->root, "admin.page", "true");
	lb_remark_note(s, "dashboard and metrics are at `admin.metrics` instead, by default "
			  "127.0.0.1:9091");
}

static void health_port_rename(struct lb_node *node, const char *from, const char *to)
{
	bool is_of_need = node->key && !strcmp(node->key, "rules");

	lb_node_each (child, node) {
		lb_job_spend(node->from->job, 1);
		if (is_of_need && !strcmp(child->text, from))
			child->text = to;
		health_port_rename(child, from, to);
	}
}

void lb_health_port_forget_route(const struct lb_node *rule, const struct lb_node *route)
{
	struct lb_job *job = rule->from->job;
	struct lb_node *ports = lb_node_get(job->root, "health_ports");
	const struct lb_node *name = lb_node_get(route, "name");
	const char *own = lb_node_get(rule, "name")->text;

	if (ports && name)
		health_port_rename(ports, lb_job_print(job, "%s/%s", own, name->text), own);
}

static bool health_port_is_prefix(const char *pattern)
{
	return pattern[0] && pattern[strlen(pattern) - 1] == '*';
}

static int health_port_compare(const void *one, const void *other)
{
	const char *a = *(const char *const *)one, *b = *(const char *const *)other;

	if (health_port_is_prefix(a) != health_port_is_prefix(b))
		return health_port_is_prefix(a) ? 1 : -1;
	if (health_port_is_prefix(a) && strlen(a) != strlen(b))
		return strlen(a) < strlen(b) ? 1 : -1;
	return strcmp(a, b);
}

void lb_health_port_sort(struct lb_job *job, struct lb_array *patterns)
{
	size_t kept = 0;

	lb_job_spend(job, 64 * patterns->count);
	if (patterns->count)
		qsort(patterns->at, patterns->count, sizeof(*patterns->at), health_port_compare);
	for (size_t i = 0; i < patterns->count; i++)
		if (!kept || strcmp(patterns->at[kept - 1], patterns->at[i]))
			patterns->at[kept++] = patterns->at[i];
	patterns->count = kept;
}
