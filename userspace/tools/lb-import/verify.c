/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/verify.h"

#include <errno.h>
#include <string.h>

#include "base/cleanup.h"
#include "config/load.h"
#include "tools/lb-import/print.h"
#include "tools/lb-import/remarks.h"
#include "tools/lb-import/routes.h"

#define ROUNDS_MAX 64

/* Without one of these keys a rule would serve the wrong clients, or in plain text. */
#define PROTECTING \
	"tls|backend_tls|allow_list*|deny_list*|accept_proxy_protocol|proxy_protocol|protocol"

struct refusal {
	char key[160], text[400];
	struct lb_node *node;
};

/* Fills <refusals>, which has LB_CONFIG_ERRORS_KEPT entries. Returns their number. */
static size_t verify_load(struct lb_job *job, struct refusal *refusals)
{
	struct lb_config_notices notices = {0};
	struct lb_buffer b = {.job = job};
	struct lb_config *config = NULL;
	size_t count = 0;
	int err;

	lb_print(&b, job->root, true);
	lb_job_spend(job, 32 * b.size);
	err = lb_config_parse(&config, b.text, b.size, &notices);
	for (size_t i = 0; i < notices.count && count < LB_CONFIG_ERRORS_KEPT; i++) {
		const struct lb_config_notice *n = &notices.items[i];

		if (n->severity != LB_CONFIG_ERROR)
			continue;
		snprintf(refusals[count].key, sizeof(refusals[count].key), "%s", n->key ?: "");
		snprintf(refusals[count].text, sizeof(refusals[count].text), "%s", n->text);
		count++;
	}
	lb_config_notices_fini(&notices);
	lb_config_free(&config);
	if (err && !count)
		lb_job_fail(job, "out of memory");
	return count;
}

/* The last node that exists on a path like "rules[2].backends[0].weight". */
static struct lb_node *verify_locate(struct lb_job *job, const char *path)
{
	struct lb_array steps = lb_word_split(job, path, ".[]");
	struct lb_node *node = job->root, *rule = NULL, *route = NULL;

	for (size_t i = 0; i < steps.count; i++) {
		const char *step = steps.at[i];
		struct lb_node *child = node->first;
		uint64_t index = 0;

		if (node->kind == LB_NODE_LIST && lb_word_digits(&step, &index))
			for (; child && index; index--)
				child = child->next;
		else
			child = lb_node_get(node, step);
		if (rule && lb_word_among(step, PROTECTING) && !strstr(path, "check"))
			return rule;
		/* Without one of its conditions, a route would take the clients of others. */
		if (route && lb_word_among(step, LB_ROUTES_CONDITIONS))
			return route;
		if (!child)
			break;
		if (i == 3 && !strcmp(steps.at[2], "routes"))
			route = child;
		node = child;
		if (i == 1 && !strcmp(steps.at[0], "rules"))
			rule = node;
	}
	return node;
}

/* The rule that <node> is in; NULL: it is in none. *gone: it has left the tree with its parent. */
static struct lb_node *verify_rule_of(struct lb_job *job, struct lb_node *node, bool *gone)
{
	const struct lb_node *rules = lb_node_get(job->root, "rules");
	struct lb_node *rule = NULL;

	for (; node->parent; node = node->parent)
		if (node->parent == rules)
			rule = node;
	*gone = node != job->root;
	return rule;
}

/* What clients lose with the key at <path>. */
static enum lb_rank verify_rank_of(struct lb_job *job, const char *path)
{
	static const char *const keys[] = {
		[LB_RANK_SECURITY] = "rate_limit|client_connection_limit|clients",
		[LB_RANK_OUTAGE] = "listen|health_ports",
		[LB_RANK_ROUTING] =
			"backends|sni|routes|sticky|balance|health_check|passive_health",
		[LB_RANK_OTHER] = "",
		[LB_RANK_TIMING] = "timeouts|queue|rule_queue",
	};
	struct lb_array steps = lb_word_split(job, path, ".[]");

	for (size_t i = steps.count; i--;)
		for (size_t rank = 0; rank < LB_ARRAY_SIZE(keys); rank++)
			if (lb_word_among(steps.at[i], keys[rank]))
				return (enum lb_rank)rank;
	return LB_RANK_OTHER;
}

static void verify_leave_out(struct lb_job *job, const struct refusal *r)
{
	const char *key = strrchr(r->key, '.'), *what;
	struct lb_node *node = r->node;
	enum lb_rank rank;
	bool gone;

	if (node == job->root || node == lb_node_get(job->root, "rules"))
		lb_job_fail(job, "%s: the result does not fit into one lb.yaml: %s",
			    job->root->from->file, r->text);
	job->rule = verify_rule_of(job, node, &gone);
	if (gone)
		return;
	if (node == job->rule)
		what = lb_job_print(job, "the rule %s", lb_node_get(node, "name")->text);
	else if (node->key)
		what = lb_job_print(job, "`%s`", node->key);
	else
		what = lb_job_print(job, "an entry of `%s`", node->parent->key);
	rank = node == job->rule ? LB_RANK_OUTAGE : verify_rank_of(job, r->key);
	if (lb_word_among(r->key, "access_log*|admin*"))
		rank = LB_RANK_NOTE;
	if (key && (!node->key || strcmp(key + 1, node->key)))
		lb_remark(rank, node->from, "%s is left out: %s: %s", what, key + 1, r->text);
	else
		lb_remark(rank, node->from, "%s is left out: %s", what, r->text);
	/* A backend is nothing without its address, and a rule needs its name for the remarks. */
	if (node->key && lb_word_among(node->key, "addr|name"))
		node = node->parent;
	for (struct lb_node *parent; node->parent; node = parent) {
		parent = node->parent;
		lb_node_move(node, NULL);
		if (parent->count || parent == job->root)
			break;
	}
}

void lb_verify(struct lb_job *job)
{
	struct refusal *refusals = lb_job_alloc(job, LB_CONFIG_ERRORS_KEPT * sizeof(*refusals));

	for (int round = 0; round < ROUNDS_MAX; round++) {
		size_t count = lb_node_get(job->root, "rules") ? verify_load(job, refusals) : 0;

		if (!count)
			return;
		/* The numbers in the paths hold only until the first entry is removed. */
		for (size_t i = 0; i < count; i++)
			refusals[i].node = verify_locate(job, refusals[i].key);
		for (size_t i = 0; i < count; i++)
			verify_leave_out(job, &refusals[i]);
	}
	lb_job_fail(job, "%s: too much cannot be carried over, such as %s: %s",
		    job->root->from->file, refusals[0].key, refusals[0].text);
}
