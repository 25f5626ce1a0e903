/* SPDX-License-Identifier: MIT */
/*
 * Loads a configuration in steps: bytes -> tree -> structs -> defaults that depend on several keys
 * -> checks for contradictions. These functions must never return a configuration that had an
 * error.
 */
#include "config/config.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>

#include "base/blank.h"
#include "base/cleanup.h"
#include "base/regular_file.h"
#include "config/config_check.h"
#include "config/config_listen.h"
#include "config/config_probe.h"
#include "config/config_protocol.h"
#include "config/config_questions.h"
#include "config/config_routes.h"
#include "config/config_secrets.h"
#include "config/schema.h"
#include "config/yaml.h"

const struct lb_check_protocol lb_check_protocols[LB_HEALTH_CHECK_MAX_] = {
#define LB_CHECK_PROTOCOL(symbol, name, tls, keys, help) {#name, " " keys " ", LB_CHECK_TLS_##tls},
#include "config/health_check.def"
#undef LB_CHECK_PROTOCOL
};

/* --- defaults that are computed --------------------------------------------------------------- */

static void config_set_workers(struct lb_config *config, const char *num_acceptors,
			       struct lb_config_notices *notices)
{
	const struct lb_schema_key *key = lb_schema_find(&lb_schema_root, "workers");
	char expected[96];

	if (!num_acceptors || !num_acceptors[0])
		return;
	if (lb_schema_value_parse(key, num_acceptors, true, &config->workers))
		lb_config_notices_add(notices, LB_CONFIG_ERROR, 0, 0, "NUM_ACCEPTORS",
				      "expected %s in the environment, found \"%.40s\"",
				      lb_schema_value_expected(key, expected, sizeof(expected)),
				      num_acceptors);
}

/*
 * The default of `on_up`. `on_down: reset` is meant to keep all clients on one server. Connections
 * to a backup must then be reset when a regular backend is back. Sticky clients stay instead,
 * unless that would defeat `backups: first`.
 */
static enum lb_on_up config_default_on_up(const struct lb_rule_config *rule)
{
	bool first = rule->backups == LB_BACKUPS_FIRST;
	bool applies = first || lb_config_has_backup(rule);

	if (rule->sticky.enabled && !(first && lb_config_sticks_per_client(rule)))
		return LB_ON_UP_KEEP;
	return applies && rule->on_down == LB_ON_DOWN_RESET ? LB_ON_UP_RESET_BACKUPS
							    : LB_ON_UP_KEEP;
}

/*
 * Removes the dot at the end of a host name, which stands for the DNS root. Leaves "*." and ".." to
 * the checks, which refuse them.
 */
static void config_cut_dot(char *name)
{
	size_t len = strlen(name);

	if (len > 1 && name[len - 1] == '.' && !strchr("*.", name[len - 2]))
		name[len - 1] = '\0';
}

/* Fills in defaults that are taken from another key, and brings names into their usual form. */
static void config_fill_in(struct lb_config *config, const struct lb_yaml_node *root,
			   const char *num_acceptors, struct lb_config_notices *notices)
{
	if (!lb_yaml_get(root, "workers"))
		config_set_workers(config, num_acceptors, notices);
	config->metrics_enabled = config->metrics_addr.sa.sa_family != AF_UNSPEC;

	for (size_t i = 0; i < config->rules_count; i++) {
		const struct lb_yaml_node *node = lb_yaml_at(lb_yaml_get(root, "rules"), i);
		struct lb_rule_config *rule = &config->rules[i];

		if (!lb_yaml_get(node, "acceleration"))
			rule->acceleration = config->acceleration;
		lb_config_protocol_apply(rule, i, node, notices);
		if (!lb_yaml_get(node, "on_up"))
			rule->on_up = config_default_on_up(rule);
		if (rule->rate_limit.enabled && !rule->rate_limit.burst)
			rule->rate_limit.burst = rule->rate_limit.connections_per_second;
		if (rule->rate_limit.enabled && !rule->rate_limit.rule_burst)
			rule->rate_limit.rule_burst = rule->rate_limit.rule_connections_per_second;
		lb_config_questions_build(&rule->health_check, i, node, notices);
		lb_config_probe_fill_in(rule);
		lb_schema_find_obstacles(&lb_schema_rule, rule, rule->obstacle);
		for (size_t j = 0; j < rule->sni_count; j++)
			for (size_t k = 0; k < rule->sni[j].names_count; k++)
				config_cut_dot(rule->sni[j].names[k]);
	}
}

/* --- characters that nobody sees -------------------------------------------------------------- */

/*
 * Whether <text> begins or ends with a character that looks like a space but is none for YAML, or
 * has one before a '#', which then begins no comment.
 */
static bool config_has_stray_blank(const char *text)
{
	const char *trimmed = text;
	size_t size = strlen(text);

	lb_blank_trim(&trimmed, &size);
	if (trimmed != text || text[size])
		return true;
	for (size_t i = 0, n; i < size; i++) {
		n = lb_blank_odd(text + i, size - i, NULL);
		if (n && text[i + n] == '#')
			return true;
	}
	return false;
}

static void config_warn_of_stray_blanks(const struct lb_yaml *doc,
					struct lb_config_notices *notices)
{
	for (const struct lb_yaml_node *node = doc->all; node; node = node->next)
		if (node->kind == LB_YAML_SCALAR && node->plain &&
		    config_has_stray_blank(node->text))
			lb_config_notices_add(
				notices, LB_CONFIG_WARNING, node->line, node->column, NULL,
				"an invisible character is a part of \"%.80s\": type a "
				"space instead",
				notices->warnings >= LB_CONFIG_WARNINGS_KEPT || node->secret ||
						lb_config_questions_is_secret(doc->root, node)
					? LB_SCHEMA_HIDDEN
					: node->text);
}

/* --- bytes -> configuration ------------------------------------------------------------------- */

static int config_build(struct lb_config *config, const struct lb_yaml_node *root,
			const char *num_acceptors, lb_config_extra_check extra_check,
			struct lb_config_notices *notices)
{
	int r;

	r = lb_schema_read(&lb_schema_root, root, config, notices);
	if (!r && !notices->errors) {
		config_fill_in(config, root, num_acceptors, notices);
		r = lb_config_listen_build(config, root, notices);
		if (!r && !notices->errors)
			r = lb_config_check(config, root, notices);
		if (!r && extra_check && !notices->errors)
			extra_check(config, root, notices);
		if (!r && !notices->errors) {
			lb_config_merge_backends(config);
			r = lb_config_routes_build(config);
		}
	}
	lb_config_notices_sort(notices);
	if (r || notices->out_of_memory)
		return -ENOMEM;
	return notices->errors ? -EINVAL : 0;
}

/* The caller frees the file's tree *doc, also after a failure. */
static int config_parse(struct lb_config **ret, struct lb_yaml **doc, const char *data, size_t size,
			const char *num_acceptors, lb_config_extra_check extra_check,
			struct lb_config_notices *notices)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	struct lb_yaml_error error = {0};
	int r;

	r = lb_yaml_parse(doc, data, size, &error);
	if (r == -EINVAL)
		lb_config_notices_add(notices, LB_CONFIG_ERROR, error.line, error.column, NULL,
				      "%s", error.text);
	if (r)
		return r;
	config = calloc(1, sizeof(*config));
	if (!config)
		return -ENOMEM;
	lb_config_secrets_mark(*doc);
	config_warn_of_stray_blanks(*doc, notices);
	r = config_build(config, (*doc)->root, num_acceptors, extra_check, notices);
	if (r)
		return r;
	*ret = LB_TAKE_PTR(config);
	return 0;
}

int lb_config_parse(struct lb_config **ret, const char *data, size_t size,
		    struct lb_config_notices *notices)
{
	LB_AUTO(lb_yaml_free) struct lb_yaml *doc = NULL;

	return config_parse(ret, &doc, data, size, NULL, NULL, notices);
}

/* --- file -> bytes ---------------------------------------------------------------------------- */

/*
 * Reads a whole file, or a pipe, whose size is unknown: the size limit holds for both. Free *ret
 * with free(3), also after a failure.
 */
static int config_read_file(const char *path, char **ret, size_t *size)
{
	LB_AUTO_CLOSE int fd = open(path, O_RDONLY | O_CLOEXEC);

	if (fd < 0)
		return -errno;
	*ret = malloc(LB_YAML_BYTES_MAX + 1);
	return *ret ? lb_read_all(fd, *ret, LB_YAML_BYTES_MAX + 1, size) : -ENOMEM;
}

/* --- lists in files --------------------------------------------------------------------------- */

static void config_complain_file(struct lb_config_notices *notices, size_t rule, const char *key,
				 const char *path, size_t line, const char *text)
{
	char where[64];

	snprintf(where, sizeof(where), "rules[%zu].%s", rule, key);
	if (line)
		lb_config_notices_add(notices, LB_CONFIG_ERROR, 0, 0, where, "%s:%zu: %s", path,
				      line, text);
	else
		lb_config_notices_add(notices, LB_CONFIG_ERROR, 0, 0, where, "%s: %s", path, text);
}

static int config_open_list(FILE **ret, const char *path)
{
	LB_AUTO_CLOSE int fd = lb_regular_file_open(path);

	if (fd < 0)
		return fd;
	*ret = fdopen(fd, "r");
	if (!*ret)
		return -errno;
	(void)LB_TAKE_FD(fd);
	return 0;
}

/* Reads one list file. Returns 0 even when the file has errors, which go to <notices>; -ENOMEM. */
static int config_read_list(struct lb_prefixes *ret, const char *path, const char *key, size_t rule,
			    struct lb_config_notices *notices)
{
	LB_AUTO_FCLOSE FILE *in = NULL;
	char text[256];
	size_t line = 0;
	int err;

	if (!path)
		return 0;
	err = config_open_list(&in, path);
	if (!err)
		err = lb_prefix_file_read(in, ret, &line, text, sizeof(text));
	if (err == -ENOMEM)
		return err;
	if (err == -ENOTSUP)
		config_complain_file(notices, rule, key, path, 0, "not a regular file");
	else if (err && err != -EINVAL)
		config_complain_file(notices, rule, key, path, 0, strerrordesc_np(-err));
	else if (err)
		config_complain_file(notices, rule, key, path, line, text);
	return 0;
}

/*
 * Reads allow_list_file and deny_list_file of all rules. An allow list file without entries is an
 * error: an empty allow list admits every client, and the author wanted to admit none.
 */
static int config_read_lists(struct lb_config *config, struct lb_config_notices *notices)
{
	for (size_t i = 0; i < config->rules_count; i++) {
		struct lb_rule_config *r = &config->rules[i];
		int err = config_read_list(&r->allow_file, r->allow_list_file, "allow_list_file", i,
					   notices);

		if (!err)
			err = config_read_list(&r->deny_file, r->deny_list_file, "deny_list_file",
					       i, notices);
		if (err)
			return err;
		if (r->allow_list_file && !notices->errors && !r->allow_file.count)
			config_complain_file(
				notices, i, "allow_list_file", r->allow_list_file, 0,
				"has no entry: leave the key out to allow all clients");
	}
	return notices->errors ? -EINVAL : 0;
}

static int config_read_passwords(struct lb_config *config, const struct lb_yaml_node *root,
				 struct lb_config_notices *notices)
{
	for (size_t i = 0; i < config->rules_count; i++) {
		struct lb_health_check_config *check = &config->rules[i].health_check;
		const char *problem = lb_config_questions_read_password(check);
		const struct lb_yaml_node *rule = lb_yaml_at(lb_yaml_get(root, "rules"), i);
		const struct lb_yaml_node *at =
			lb_yaml_get(lb_yaml_get(rule, "health_check"), "password_file");
		char key[64];

		if (!problem)
			continue;
		snprintf(key, sizeof(key), "rules[%zu].health_check.password_file", i);
		lb_config_notices_add(notices, LB_CONFIG_ERROR, at->line, at->column, key, "%s: %s",
				      check->password_file, problem);
	}
	lb_config_notices_sort(notices);
	/* Routes are copies of their rule. */
	for (size_t i = 0; i < config->routes_count; i++)
		config->routes[i].health_check.password_in_file =
			config->routes[i].of->health_check.password_in_file;
	return notices->errors ? -EINVAL : 0;
}

int lb_config_load(struct lb_config **ret, const char *path, lb_config_extra_check extra_check,
		   struct lb_config_notices *notices)
{
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	LB_AUTO(lb_yaml_free) struct lb_yaml *doc = NULL;
	LB_AUTO_FREE char *data = NULL;
	size_t size = 0;
	int r;

	r = config_read_file(path, &data, &size);
	if (r == -EFBIG)
		lb_config_notices_add(notices, LB_CONFIG_ERROR, 1, 1, NULL,
				      "too large: more than %u bytes", LB_YAML_BYTES_MAX);
	else if (r)
		lb_config_notices_add(notices, LB_CONFIG_ERROR, 1, 1, NULL, "cannot be read: %s",
				      strerrordesc_np(-r));
	if (!r)
		r = config_parse(&config, &doc, data, size, getenv("NUM_ACCEPTORS"), extra_check,
				 notices);
	if (!r)
		r = config_read_lists(config, notices);
	if (!r)
		r = config_read_passwords(config, doc->root, notices);
	if (r)
		return r;

	config->path = strdup(path);
	if (!config->path)
		return -ENOMEM;
	*ret = LB_TAKE_PTR(config);
	return 0;
}

/* --- print, free ------------------------------------------------------------------------------ */

void lb_config_print(const struct lb_config *config, FILE *out)
{
	lb_schema_print(&lb_schema_root, config, out);
}

static void config_free_own_dated(void *arg, const struct lb_own_check *own)
{
	lb_dated_files_fini(&own->backend->check.tls_settings.dated);
}

void lb_dated_files_fini(struct lb_dated_files *files)
{
	for (size_t i = 0; i < files->count; i++)
		free(files->all[i].path);
	free(files->all);
	*files = (struct lb_dated_files){0};
}

void lb_config_free(struct lb_config **config)
{
	if (!*config)
		return;
	for (size_t i = 0; i < (*config)->rules_count; i++) {
		lb_prefixes_free(&(*config)->rules[i].allow_file);
		lb_prefixes_free(&(*config)->rules[i].deny_file);
		lb_config_questions_free(&(*config)->rules[i].health_check);
		lb_dated_files_fini(&(*config)->rules[i].tls.dated);
		lb_dated_files_fini(&(*config)->rules[i].backend_tls.dated);
		lb_dated_files_fini(&(*config)->rules[i].health_check.tls_settings.dated);
		lb_config_each_own_check(&(*config)->rules[i], NULL, config_free_own_dated, NULL);
	}
	lb_config_routes_free(*config);
	lb_config_listen_free(*config);
	lb_schema_free(&lb_schema_root, *config);
	free((*config)->path);
	free(*config);
	*config = NULL;
}
