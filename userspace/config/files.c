/* SPDX-License-Identifier: MIT */
/* See config/files.h. */
#include "config/files.h"

#include <stdarg.h>
#include <stdio.h>
#include <sys/param.h>

#include "base/cleanup.h"
#include "base/unix_addr.h"
#include "config/probe.h"
#include "config/sni_routes.h"
#include "config/tls_files.h"

struct visit {
	lb_config_file_fn fn;
	void *arg;
	bool *uses_tls; /* set by a block that may read files without naming them; may be NULL */
};

__attribute__((format(printf, 3, 4))) static void
files_visit(const struct visit *v, const char *path, const char *fmt, ...)
{
	char key[LB_CONFIG_FILE_KEY_BYTES];
	va_list args;

	if (!path)
		return;
	va_start(args, fmt);
	vsnprintf(key, sizeof(key), fmt, args);
	va_end(args);
	v->fn(v->arg, key, path);
}

struct visit_of_folder {
	const struct visit *visit;
	const char *block;
};

static int files_visit_in_folder(void *arg, const struct lb_certificate_config *c)
{
	const struct visit_of_folder *of = arg;
	const char *const paths[] = {c->cert, c->key, c->ocsp};

	for (size_t i = 0; i < LB_ARRAY_SIZE(paths); i++)
		files_visit(of->visit, paths[i], "%s.cert", of->block);
	return 0;
}

/* <block> is the whole path of the mapping that has the keys of <c>. */
static void files_visit_certificate(const struct visit *v, const struct lb_certificate_config *c,
				    const char *block)
{
	files_visit(v, c->cert, "%s.cert", block);
	files_visit(v, c->key, "%s.key", block);
	files_visit(v, c->ocsp, "%s.ocsp", block);
	(void)lb_config_each_in_folder(c, files_visit_in_folder,
				       &(struct visit_of_folder){v, block});
}

/* <path> is that of <tls> in the rule. */
static void files_visit_tls(const struct visit *v, const struct lb_tls_config *tls, size_t rule,
			    const char *path)
{
	const struct lb_certificate_config own = lb_config_own_certificate(tls);
	char block[LB_CONFIG_FILE_KEY_BYTES];
	int length = snprintf(block, sizeof(block), "rules[%zu].%s", rule, path);

	files_visit_certificate(v, &own, block);
	files_visit(v, tls->client_ca, "%s.client_ca", block);
	files_visit(v, tls->client_crl, "%s.client_crl", block);
	files_visit(v, lb_config_dhparam_file(tls), "%s.dhparam", block);
	for (size_t i = 0; i < tls->certificates_count; i++) {
		snprintf(block + length, sizeof(block) - (size_t)length, ".certificates[%zu]", i);
		files_visit_certificate(v, &tls->certificates[i], block);
	}
}

/* <block> is the path of <tls> in the rule with the number <i>. */
static void files_visit_backend_tls(const struct visit *v, const struct lb_backend_tls_config *tls,
				    size_t i, const char *block)
{
	if (!tls->enabled)
		return;
	if (v->uses_tls)
		*v->uses_tls = true;
	files_visit(v, tls->ca, "rules[%zu].%s.ca", i, block);
	files_visit(v, tls->crl, "rules[%zu].%s.crl", i, block);
	files_visit(v, tls->client_cert, "rules[%zu].%s.client_cert", i, block);
	files_visit(v, tls->client_key, "rules[%zu].%s.client_key", i, block);
}

struct visit_of_rule {
	const struct visit *visit;
	size_t index;
	const char *sni_route; /* "sni[1].", or "" for the rule itself */
};

static void files_visit_own_check(void *arg, const struct lb_own_check *own)
{
	const struct visit_of_rule *of = arg;
	char block[LB_CONFIG_FILE_KEY_BYTES];

	snprintf(block, sizeof(block), "%s%s.tls_settings", of->sni_route, own->path);
	if (own->backend->check.enabled)
		files_visit_backend_tls(of->visit, &own->backend->check.tls_settings, of->index,
					block);
}

/* <part> is a rule, or an SNI route with settings. */
static void files_visit_checks(struct visit_of_rule of, const struct lb_rule_config *part)
{
	char block[LB_CONFIG_FILE_KEY_BYTES];

	if (!part->health_check.enabled)
		return;
	files_visit(of.visit, part->health_check.password_file,
		    "rules[%zu].%shealth_check.password_file", of.index, of.sni_route);
	snprintf(block, sizeof(block), "%shealth_check.tls_settings", of.sni_route);
	files_visit_backend_tls(of.visit, &part->health_check.tls_settings, of.index, block);
	lb_config_each_own_check(part, NULL, files_visit_own_check, &of);
}

/* The same for all files of <part> that are its own. */
static void files_visit_part(struct visit_of_rule of, const struct lb_rule_config *part)
{
	char block[LB_CONFIG_FILE_KEY_BYTES];

	snprintf(block, sizeof(block), "%stls", of.sni_route);
	if (part->tls.enabled && !part->shares_tls)
		files_visit_tls(of.visit, &part->tls, of.index, block);
	snprintf(block, sizeof(block), "%sbackend_tls", of.sni_route);
	if (!part->shares_backend_tls)
		files_visit_backend_tls(of.visit, &part->backend_tls, of.index, block);
	files_visit_checks(of, part);
}

static void files_visit_parts(const struct visit *v, const struct lb_rule_config *rule, size_t i)
{
	files_visit_part((struct visit_of_rule){v, i, ""}, rule);
	for (size_t j = 0; j < rule->sni_count; j++) {
		struct lb_rule_config part;
		char sni_route[32];

		if (!rule->sni[j].has_settings)
			continue;
		snprintf(sni_route, sizeof(sni_route), "%s[%zu].", lb_config_routes_key(rule), j);
		lb_config_sni_route_as_rule(&part, rule, &rule->sni[j]);
		files_visit_part((struct visit_of_rule){v, i, sni_route}, &part);
	}
}

void lb_config_each_file(const struct lb_config *config, lb_config_file_fn fn, void *arg)
{
	const struct visit v = {.fn = fn, .arg = arg};

	if (config->cluster.enabled)
		files_visit(&v, config->cluster.key_file, "cluster.key_file");
	for (size_t i = 0; i < config->rules_count; i++) {
		const struct lb_rule_config *rule = &config->rules[i];

		files_visit(&v, rule->allow_list_file, "rules[%zu].allow_list_file", i);
		files_visit(&v, rule->deny_list_file, "rules[%zu].deny_list_file", i);
		if (!rule->is_reused || rule->reads_files)
			files_visit_parts(&v, rule, i);
	}
}

/* <route> is "sni[1].", or "" for the rule itself. */
static void files_visit_sockets(const struct visit *v, const struct lb_backend_config *backends,
				size_t count, size_t rule, const char *route)
{
	for (size_t i = 0; i < count; i++)
		if (!strncmp(backends[i].addr, LB_UNIX_PREFIX "/", strlen(LB_UNIX_PREFIX "/")))
			files_visit(v, backends[i].addr + strlen(LB_UNIX_PREFIX),
				    "rules[%zu].%sbackends[%zu]", rule, route, i);
}

void lb_config_each_socket(const struct lb_config *config, lb_config_file_fn fn, void *arg)
{
	const struct visit v = {.fn = fn, .arg = arg};

	for (size_t i = 0; i < config->rules_count; i++) {
		const struct lb_rule_config *rule = &config->rules[i];

		files_visit_sockets(&v, rule->backends, rule->backends_count, i, "");
		for (size_t j = 0; j < rule->sni_count; j++) {
			const struct lb_sni_config *route = &rule->sni[j];
			char path[32];

			snprintf(path, sizeof(path), "%s[%zu].", lb_config_routes_key(rule), j);
			files_visit_sockets(&v, route->backends, route->backends_count, i, path);
		}
	}
}

static void files_note(void *found, const char *key, const char *path)
{
	*(bool *)found = true;
}

bool lb_config_reads_files(const struct lb_rule_config *rule)
{
	bool found = false;

	files_visit_parts(&(struct visit){files_note, &found, &found}, rule, 0);
	return found;
}

#define RECENT_FILES 8u

struct stamps {
	struct lb_config_inputs *inputs;
	int err;
};

static void files_stamp_one(void *arg, const char *key, const char *path)
{
	struct stamps *s = arg;

	/* Rules that inherit their files name the same few, one after the other. */
	for (size_t i = 1; i <= MIN(s->inputs->count, RECENT_FILES); i++)
		if (!strcmp(s->inputs->all[s->inputs->count - i].path, path))
			return;
	if (!s->err)
		s->err = lb_config_inputs_add(s->inputs, path, false, false);
}

int lb_config_stamp_files(const struct lb_config *config, struct lb_config_inputs *inputs)
{
	struct stamps s = {.inputs = inputs};

	lb_config_each_file(config, files_stamp_one, &s);
	return s.err;
}
