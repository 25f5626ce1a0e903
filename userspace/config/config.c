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
#include "config/config_questions.h"
#include "config/config_routes.h"
#include "config/config_rules.h"
#include "config/config_secrets.h"
#include "config/schema.h"
#include "config/yaml.h"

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

/* Fills in defaults that are taken from another key, and brings names into their usual form. */
static void config_fill_in(struct lb_config *config, const struct lb_yaml_node *root,
			   const char *num_acceptors, struct lb_config_notices *notices)
{
	if (!lb_yaml_get(root, "workers"))
		config_set_workers(config, num_acceptors, notices);
	config->metrics_enabled = config->metrics_addr.sa.sa_family != AF_UNSPEC;
	lb_config_rules_fill_in(config, root, notices);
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
		r = lb_config_rules_read_files(config, doc->root, notices);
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

void lb_config_free(struct lb_config **config)
{
	if (!*config)
		return;
	lb_config_rules_free(*config);
	lb_config_routes_free(*config);
	lb_config_listen_free(*config);
	lb_schema_free(&lb_schema_root, *config);
	free((*config)->path);
	free(*config);
	*config = NULL;
}
