/* SPDX-License-Identifier: MIT */
/* See files.h. */
#include "service/files.h"

#include <errno.h>
#include <grp.h>
#include <pwd.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/fsuid.h>
#include <sys/stat.h>
#include <time.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "base/regular_file.h"
#include "config/notices.h"
#include "config/probe.h"
#include "config/sni_routes.h"
#include "kernel/caps.h"
#include "service/internal.h"
#include "tls/backend.h"
#include "tls/expiry.h"
#include "tls/for_checks.h"
#include "tls/tls.h"

/* Longest time between two looks. Files may change at any time, and clocks may be set. */
#define LOOK_S    3600
#define KEY_BYTES 384 /* a key may have the host name of a backend in it */
/* As in systemd/layer4-lb.service. */
#define SERVICE_USER   "layer4-lb"
#define SERVICE_FOLDER "/etc/layer4-lb/"

/* --- each file of a configuration ------------------------------------------------------------- */

/* Called for a file that is to be read by a reload. <key>: "rules[0].tls.key", for example. */
typedef void (*files_fn)(void *arg, const char *key, const char *path);

struct visit {
	files_fn fn;
	void *arg;
};

__attribute__((format(printf, 3, 4))) static void
files_visit(const struct visit *v, const char *path, const char *fmt, ...)
{
	char key[KEY_BYTES];
	va_list args;

	if (!path)
		return;
	va_start(args, fmt);
	vsnprintf(key, sizeof(key), fmt, args);
	va_end(args);
	v->fn(v->arg, key, path);
}

static void files_visit_tls(const struct visit *v, const struct lb_tls_config *tls, size_t rule)
{
	files_visit(v, tls->cert, "rules[%zu].tls.cert", rule);
	files_visit(v, tls->key, "rules[%zu].tls.key", rule);
	files_visit(v, tls->ocsp, "rules[%zu].tls.ocsp", rule);
	files_visit(v, tls->client_ca, "rules[%zu].tls.client_ca", rule);
	files_visit(v, tls->client_crl, "rules[%zu].tls.client_crl", rule);
	for (size_t i = 0; i < tls->certificates_count; i++) {
		const struct lb_certificate_config *c = &tls->certificates[i];

		files_visit(v, c->cert, "rules[%zu].tls.certificates[%zu].cert", rule, i);
		files_visit(v, c->key, "rules[%zu].tls.certificates[%zu].key", rule, i);
		files_visit(v, c->ocsp, "rules[%zu].tls.certificates[%zu].ocsp", rule, i);
	}
}

/* <block> is the path of <tls> in the rule with the number <i>. */
static void files_visit_backend_tls(const struct visit *v, const struct lb_backend_tls_config *tls,
				    size_t i, const char *block)
{
	if (!tls->enabled)
		return;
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
	char block[KEY_BYTES];

	snprintf(block, sizeof(block), "%s%s.tls_settings", of->sni_route, own->path);
	if (own->backend->check.enabled)
		files_visit_backend_tls(of->visit, &own->backend->check.tls_settings, of->index,
					block);
}

/* <part> is a rule, or an SNI route with settings. */
static void files_visit_checks(struct visit_of_rule of, const struct lb_rule_config *part)
{
	char block[KEY_BYTES];

	if (!part->health_check.enabled)
		return;
	files_visit(of.visit, part->health_check.password_file,
		    "rules[%zu].%shealth_check.password_file", of.index, of.sni_route);
	snprintf(block, sizeof(block), "%shealth_check.tls_settings", of.sni_route);
	files_visit_backend_tls(of.visit, &part->health_check.tls_settings, of.index, block);
	lb_config_each_own_check(part, NULL, files_visit_own_check, &of);
}

static void files_visit_rule(const struct visit *v, const struct lb_rule_config *rule, size_t i)
{
	files_visit(v, rule->allow_list_file, "rules[%zu].allow_list_file", i);
	files_visit(v, rule->deny_list_file, "rules[%zu].deny_list_file", i);
	if (rule->tls.enabled)
		files_visit_tls(v, &rule->tls, i);
	files_visit_backend_tls(v, &rule->backend_tls, i, "backend_tls");
	files_visit_checks((struct visit_of_rule){v, i, ""}, rule);
	for (size_t j = 0; j < rule->sni_count; j++) {
		struct lb_rule_config part;
		char sni_route[32];

		if (!rule->sni[j].has_settings)
			continue;
		snprintf(sni_route, sizeof(sni_route), "sni[%zu].", j);
		lb_config_sni_route_as_rule(&part, rule, &rule->sni[j]);
		files_visit_checks((struct visit_of_rule){v, i, sni_route}, &part);
	}
}

static void files_visit_all(const struct lb_config *config, files_fn fn, void *arg)
{
	const struct visit v = {fn, arg};

	files_visit(&v, config->path, "%s", "the configuration");
	for (size_t i = 1; i < config->inputs.count; i++) {
		const struct lb_config_input *input = &config->inputs.all[i];

		/* A reload does not miss a file that has left its folder. */
		if (!input->listed || !access(input->path, F_OK) || errno != ENOENT)
			files_visit(&v, input->path, "include");
	}
	if (config->cluster.enabled)
		files_visit(&v, config->cluster.key_file, "cluster.key_file");
	for (size_t i = 0; i < config->rules_count; i++)
		files_visit_rule(&v, &config->rules[i], i);
}

/* Returns 0, or why <path> cannot be read. Only regular files and folders matter here. */
static int files_try(const char *path)
{
	LB_AUTO_CLOSE int fd = lb_regular_file_open(path);

	return fd >= 0 || fd == -ENOTSUP || fd == -EISDIR ? 0 : fd;
}

/* --- permissions ------------------------------------------------------------------------------ */

static void files_check_one(void *arg, const char *key, const char *path)
{
	struct lb_config_notices *notices = arg;
	char owner[64] = "";
	struct stat st;

	if (files_try(path) != -EACCES)
		return;
	if (!stat(path, &st))
		snprintf(owner, sizeof(owner), " (it belongs to user %u, mode %04o)",
			 (unsigned int)st.st_uid, (unsigned int)st.st_mode & 07777);
	lb_config_notices_add(
		notices, LB_CONFIG_WARNING, 0, 0, key,
		"%s: can be read at the start only%s: the daemon then gives up the capability to "
		"bypass file permissions, and reloads and upgrades will fail",
		path, owner);
}

void lb_files_check(const struct lb_config *config, struct lb_config_notices *notices)
{
	unsigned int suspended = lb_caps_suspend_file_rights();

	/* Without this right, all files have been read as a reload will read them. */
	if (!suspended)
		return;
	files_visit_all(config, files_check_one, notices);
	lb_caps_resume_file_rights(suspended);
}

static void files_check_one_as_service(void *arg, const char *key, const char *path)
{
	if (files_try(path) == -EACCES)
		lb_config_notices_add(arg, LB_CONFIG_WARNING, 0, 0, key,
				      "%s: the systemd service runs as the user " SERVICE_USER
				      ", who cannot read this file",
				      path);
}

void lb_files_check_as_service(const struct lb_config *config, struct lb_config_notices *notices)
{
	const struct passwd *user = geteuid() ? NULL : getpwnam(SERVICE_USER);
	LB_AUTO_FREE char *path = realpath(config->path, NULL);
	uid_t uid;

	if (!user || !path)
		return;
	uid = user->pw_uid;
	(void)setfsgid(user->pw_gid);
	(void)initgroups(SERVICE_USER, user->pw_gid);
	/* This also suspends the capabilities that bypass permissions. */
	(void)setfsuid(uid);
	/* A private configuration in another folder is not meant for the service. */
	if (!strncmp(path, SERVICE_FOLDER, strlen(SERVICE_FOLDER)) || !files_try(path))
		files_visit_all(config, files_check_one_as_service, notices);
	(void)setfsuid(0);
}

/* --- from time to time ------------------------------------------------------------------------ */

struct count {
	uint32_t unreadable;
	bool quiet;
};

static void files_count_one(void *arg, const char *key, const char *path)
{
	struct count *c = arg;
	int err = files_try(path);

	if (!err)
		return;
	c->unreadable++;
	if (!c->quiet)
		lb_warn("%s: %s: cannot be read: %s; the next reload will be refused", key, path,
			strerror(-err));
}

static void files_count(struct lb_service *s, bool quiet)
{
	struct count c = {.quiet = true};

	files_visit_all(s->config, files_count_one, &c);
	/* Log the files when there are more of them than before. */
	if (!quiet && c.unreadable > s->reloads.unreadable) {
		c = (struct count){0};
		files_visit_all(s->config, files_count_one, &c);
	}
	lb_service_hold(s);
	s->reloads.unreadable = c.unreadable;
	lb_service_let_go(s);
}

struct look {
	int64_t since, now, next;
	const char *rule;
};

/* Notes when <at> comes. Returns whether it has come since the last look. */
static bool files_has_come(struct look *l, int64_t at)
{
	if (at > l->now && at < l->next)
		l->next = at;
	return at > l->since && at <= l->now;
}

static void files_look_at(struct look *l, const char *block, const struct lb_expiries *expiries)
{
	char key[KEY_BYTES], text[512];

	for (size_t i = 0; i < expiries->count; i++) {
		const struct lb_expiry *e = &expiries->all[i];
		bool due = files_has_come(l, e->warn), over = files_has_come(l, e->end);

		if (due || over)
			lb_warn("rule %s: %s: %s", l->rule,
				lb_expiry_key(e, block, key, sizeof(key)),
				lb_expiry_describe(e, l->now, text, sizeof(text)));
	}
}

static void files_look_at_checks(struct look *l, const struct lb_check_contexts *set)
{
	for (size_t i = 0; set && i < set->count; i++)
		if (set->all[i].key)
			files_look_at(l, set->all[i].key, lb_backend_tls_expiries(set->all[i].tls));
}

uint64_t lb_files_look(struct lb_service *s, bool fresh)
{
	struct look l = {.now = (int64_t)time(NULL)};

	l.next = l.now + LOOK_S;
	l.since = fresh ? l.now : s->looked_s;
	for (size_t i = 0; i < s->rules_count; i++) {
		const struct lb_rule *rule = &s->rules[i];

		if (!rule->config || s->states[i].gone_ms)
			continue;
		l.rule = rule->config->name;
		files_look_at_checks(&l, rule->check_tls);
		if (rule->of)
			continue;
		if (rule->tls)
			files_look_at(&l, "tls", lb_tls_expiries(rule->tls));
		if (rule->backend_tls)
			files_look_at(&l, "backend_tls",
				      lb_backend_tls_expiries(rule->backend_tls));
	}
	files_count(s, fresh);
	s->looked_s = l.now;
	return (uint64_t)(l.next - l.now) * 1000;
}
