/* SPDX-License-Identifier: MIT */
/* See check.h. Decides which line of lb.yaml a message about a certificate names. */
#include "tls/check.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include "base/cleanup.h"
#include "config/probe.h"
#include "config/sni_route_parts.h"
#include "config/yaml.h"
#include "tls/authorities.h"
#include "tls/backend.h"
#include "tls/cache.h"
#include "tls/expiry.h"
#include "tls/file.h"
#include "tls/policy.h"
#include "tls/rule_files.h"

#define KEY_BYTES 160

/* What all rules share while they are checked. */
struct all {
	struct lb_config *config;
	bool has_system; /* config->named has the system's authorities */
};

struct position {
	struct all *all;
	size_t index;                    /* of the rule */
	const char *path;                /* of the mapping <home> in the rule; NULL: the rule */
	const struct lb_yaml_node *home; /* has the block */
	const char *block;               /* "tls", "backend_tls" or "tls_settings" */
};

static void check_tls_complain(struct lb_config_notices *notices, const struct position *at,
			       enum lb_config_severity severity,
			       const struct lb_tls_problem *problem)
{
	const struct lb_yaml_node *where = lb_yaml_get_key(at->home, at->block), *found;
	const struct lb_yaml_node *home = lb_yaml_get(at->home, at->block);
	char path[KEY_BYTES], item[32] = "";

	if (problem->item != SIZE_MAX) {
		home = lb_yaml_at(lb_yaml_get(home, "certificates"), problem->item);
		snprintf(item, sizeof(item), ".certificates[%zu]", problem->item);
	}
	found = problem->key ? lb_yaml_get_key(home, problem->key) : NULL;
	where = found ? found : where;
	snprintf(path, sizeof(path), "rules[%zu].%s%s%s%s%s%s", at->index, at->path ? at->path : "",
		 at->path ? "." : "", at->block, item, problem->key ? "." : "",
		 problem->key ? problem->key : "");
	lb_config_notices_add(notices, severity, where ? where->line : 0, where ? where->column : 0,
			      path, "%s", problem->text);
}

static void check_warn_of_expiry(struct lb_config_notices *notices, const struct position *at,
				 const struct lb_expiries *expiries)
{
	int64_t now = (int64_t)time(NULL);

	for (size_t i = 0; i < expiries->count; i++) {
		const struct lb_expiry *e = &expiries->all[i];
		struct lb_tls_problem problem;

		if (!lb_expiry_is_due(e, now))
			continue;
		problem = (struct lb_tls_problem){.key = e->key, .item = e->item};
		lb_expiry_describe(e, now, problem.text, sizeof(problem.text));
		check_tls_complain(notices, at, LB_CONFIG_WARNING, &problem);
	}
}

/* Notes content and end of each file in <expiries>. Returns 0 or -ENOMEM. */
static int check_note_files(struct lb_dated_files *files, const struct lb_expiries *expiries)
{
	if (!expiries->count)
		return 0;
	files->all = calloc(expiries->count, sizeof(*files->all));
	if (!files->all)
		return -ENOMEM;
	for (size_t i = 0; i < expiries->count; i++) {
		const char *path = expiries->all[i].path;
		struct lb_dated_file *file = &files->all[files->count];
		const struct lb_tls_file *read = lb_tls_file_get(path);

		file->end = expiries->all[i].end;
		if (!file->end)
			continue;
		files->count++;
		file->path = strdup(path);
		if (!file->path || !read)
			return -ENOMEM;
		memcpy(file->digest, read->digest, sizeof(file->digest));
	}
	return 0;
}

static void check_warn_of_distrust(struct lb_config_notices *notices, const struct position *at)
{
	struct lb_tls_problem problem = LB_TLS_PROBLEM_NONE;

	snprintf(problem.text, sizeof(problem.text),
		 "this system has no certificate authorities, so no backend will be accepted: set "
		 "`ca`, or install them (ca-certificates)");
	check_tls_complain(notices, at, LB_CONFIG_WARNING, &problem);
}

static void check_towards_clients(struct lb_rule_config *rule, const struct position *at,
				  struct lb_config_notices *notices)
{
	struct lb_tls_problem problem = LB_TLS_PROBLEM_NONE;
	const struct lb_tls_rule_files *files = NULL;
	SSL_CTX *ctx = NULL;
	int err;

	if (!rule->tls.enabled || rule->shares_tls)
		return;
	err = lb_tls_policy_try_for_clients(&ctx, &rule->tls, &problem);
	err = err ?: lb_tls_rule_files_get(&files, ctx, &rule->tls, &problem);
	if (err == -EINVAL)
		check_tls_complain(notices, at, LB_CONFIG_ERROR, &problem);
	else if (err)
		notices->out_of_memory = true;
	if (err)
		return;
	memcpy(rule->tls.files, files->digest, sizeof(rule->tls.files));
	check_warn_of_expiry(notices, at, &files->expiries);
	if (check_note_files(&rule->tls.dated, &files->expiries))
		notices->out_of_memory = true;
}

/* `reload_on_change` watches these files too, although no key names them. */
static int check_stamp_system(struct all *all)
{
	LB_AUTO(lb_tls_authorities_fini) struct lb_tls_authorities system = {0};
	int err = lb_tls_authorities_find(&system);

	all->has_system = true;
	for (size_t i = 0; i < system.count && !err; i++)
		err = lb_config_inputs_add(&all->config->named, system.paths[i], false, false);
	for (size_t i = 0; i < system.directories_count && !err; i++)
		err = lb_config_inputs_add(&all->config->named, system.directories[i], true, false);
	return err;
}

static void check_towards_backends(struct lb_backend_tls_config *config, const struct position *at,
				   struct lb_config_notices *notices)
{
	LB_AUTO(lb_backend_tls_free) struct lb_backend_tls *tls = NULL;
	struct lb_tls_problem problem = LB_TLS_PROBLEM_NONE;

	if (!config->enabled)
		return;
	if (!config->ca && !config->ignore_verify && !at->all->has_system &&
	    check_stamp_system(at->all))
		notices->out_of_memory = true;
	if (lb_backend_tls_digest(config, config->files))
		notices->out_of_memory = true;
	if (lb_backend_tls_try(&tls, config, &problem) == -EINVAL)
		check_tls_complain(notices, at, LB_CONFIG_ERROR, &problem);
	if (!tls)
		return;
	check_warn_of_expiry(notices, at, lb_backend_tls_expiries(tls));
	if (lb_backend_tls_trusts_nobody(tls))
		check_warn_of_distrust(notices, at);
	if (check_note_files(&config->dated, lb_backend_tls_expiries(tls)))
		notices->out_of_memory = true;
}

/* A walk over the backends of a rule that have `check`. */
struct walk {
	struct all *all;
	size_t index;
	struct lb_config_notices *notices;
	const struct lb_backend_tls_config *last; /* the settings that were read last */
};

static void check_backend(void *arg, const struct lb_own_check *own)
{
	struct walk *w = arg;
	struct lb_backend_tls_config *config = &own->backend->check.tls_settings;
	const struct position at = {w->all, w->index, own->path, own->node, "tls_settings"};

	if (!own->backend->check.enabled || !config->enabled)
		return;
	/* An alias may give thousands of backends the same settings. */
	if (w->last && lb_config_is_same_tls(w->last, config)) {
		memcpy(config->files, w->last->files, sizeof(config->files));
		return;
	}
	check_towards_backends(config, &at, w->notices);
	w->last = config;
}

static void check_rule(void *arg, struct lb_rule_config *rule, size_t index,
		       const struct lb_yaml_node *node, struct lb_config_notices *notices)
{
	struct position at = {.all = arg, .index = index, .home = node};
	struct walk w = {.all = arg, .index = index, .notices = notices};

	at.block = "tls";
	check_towards_clients(rule, &at, notices);
	at.block = "backend_tls";
	if (!rule->shares_backend_tls)
		check_towards_backends(&rule->backend_tls, &at, notices);
	if (!rule->health_check.enabled)
		return;
	lb_config_each_own_check(rule, at.home, check_backend, &w);
	at.path = "health_check";
	at.home = lb_yaml_get(at.home, at.path);
	at.block = "tls_settings";
	check_towards_backends(&rule->health_check.tls_settings, &at, notices);
}

void lb_tls_check(struct lb_config *config, const struct lb_yaml_node *root,
		  struct lb_config_notices *notices)
{
	const struct lb_yaml_node *rules = lb_yaml_get(root, "rules");
	struct all all = {.config = config};
	LB_TLS_LOAD(load);

	for (size_t i = 0; i < config->rules_count; i++)
		lb_config_each_part(&config->rules[i], i, lb_yaml_at(rules, i), notices, check_rule,
				    &all);
}
