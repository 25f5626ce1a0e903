/* SPDX-License-Identifier: MIT */
/* See acl_cut.h. The file must never have lists that a later reload has replaced. */
#include "service/acl_cut.h"

#include <errno.h>
#include <fcntl.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "base/plural.h"
#include "flow/visit.h"
#include "service/acl_file.h"
#include "service/instance.h"
#include "service/internal.h"

#define FRESH LB_ACL_FILE ".new"

/* --- the flows of this daemon ----------------------------------------------------------------- */

static bool acl_cut_is_wanted(const struct lb_rule *rule)
{
	return rule->config && !rule->of && rule->acl && rule->config->acl_cut_existing;
}

static void acl_cut_rule(struct lb_service *s, const struct lb_rule *rule, const struct lb_acl *acl)
{
	const struct lb_flows denied = LB_FLOWS_DENIED(rule->id, acl);
	size_t flows =
		lb_flows_visit(&s->limits.stores, LB_FLOW_CUTTER(denied, LB_REASON_ACL_DENIED));

	if (flows)
		lb_info("rule %s: %s of clients that are now denied: reset", rule->config->name,
			LB_COUNTED(flows, "flow"));
}

bool lb_acl_cut_ends(const struct lb_rule *rule, const struct lb_addr *client)
{
	rule = rule->of ?: rule;
	return acl_cut_is_wanted(rule) && !lb_acl_allows(rule->acl, client);
}

void lb_acl_cut_flows(struct lb_service *s)
{
	for (size_t i = 0; i < s->rules_count; i++)
		if (acl_cut_is_wanted(&s->rules[i]))
			acl_cut_rule(s, &s->rules[i], s->rules[i].acl);
}

/* --- the daemon that serves ------------------------------------------------------------------- */

/* Opens a file of the run directory. NULL: see errno. */
static FILE *acl_cut_open(const struct lb_service *s, const char *name, int flags)
{
	LB_AUTO_CLOSE int fd =
		openat(lb_instance_dir(s->instance), name, flags | O_CLOEXEC | O_NOFOLLOW, 0600);
	FILE *file = fd < 0 ? NULL : fdopen(fd, flags == O_RDONLY ? "r" : "w");

	if (file)
		(void)LB_TAKE_FD(fd);
	return file;
}

/* Whether there is a file that this daemon has not seen yet. */
static bool acl_cut_notice_file(struct lb_service *s)
{
	const struct stat was = s->acl_file;

	return !fstatat(lb_instance_dir(s->instance), LB_ACL_FILE, &s->acl_file, 0) &&
	       (was.st_ino != s->acl_file.st_ino ||
		memcmp(&was.st_ctim, &s->acl_file.st_ctim, sizeof(was.st_ctim)) != 0);
}

static bool acl_cut_is_published(const struct lb_service *s, size_t i)
{
	return acl_cut_is_wanted(&s->rules[i]) && !s->states[i].gone_ms;
}

/* Old daemons know <rule> by the name that it had there. */
static void acl_cut_write_rule(const struct lb_service *s, const struct lb_rule *rule, FILE *out)
{
	struct lb_rule_config known = *rule->config;

	known.name = (char *)(rule->former_name ?: lb_renames_before(&s->renames, known.name));
	if (known.name)
		lb_acl_file_write(out, &known);
}

static int acl_cut_write(const struct lb_service *s)
{
	FILE *out = acl_cut_open(s, FRESH, O_WRONLY | O_CREAT | O_TRUNC);
	int dir = lb_instance_dir(s->instance);
	bool failed;

	if (!out)
		return -errno;
	for (size_t i = 0; i < s->rules_count; i++)
		if (acl_cut_is_published(s, i))
			acl_cut_write_rule(s, &s->rules[i], out);
	failed = ferror(out);
	if (fclose(out) || failed || renameat(dir, FRESH, dir, LB_ACL_FILE))
		return errno ? -errno : -EIO;
	return 0;
}

void lb_acl_cut_publish(struct lb_service *s)
{
	bool has_lists = false;
	int err;

	lb_acl_cut_withdraw(s);
	for (size_t i = 0; i < s->rules_count; i++)
		has_lists |= acl_cut_is_published(s, i);
	/* The previous daemon counts as a former one only a moment after the commit. */
	if (!has_lists || !s->instance || s->shares ||
	    (!lb_service_predecessor(s).pid && !lb_instance_has_former(s->instance)))
		return;
	err = acl_cut_write(s);
	if (err) {
		lb_acl_cut_withdraw(s);
		lb_warn("acl_cut_existing does not reach old daemons: %s", strerror(-err));
	}
	(void)acl_cut_notice_file(s);
}

void lb_acl_cut_withdraw(struct lb_service *s)
{
	if (!s->instance)
		return;
	(void)unlinkat(lb_instance_dir(s->instance), FRESH, 0);
	(void)unlinkat(lb_instance_dir(s->instance), LB_ACL_FILE, 0);
}

/* --- an old daemon ---------------------------------------------------------------------------- */

static int acl_cut_follow_record(struct lb_service *s, FILE *in)
{
	LB_AUTO(lb_acl_record_fini) struct lb_acl_record r = {0};
	int err = lb_acl_file_read(in, &r);

	for (size_t i = 0; !err && i < s->rules_count; i++) {
		const struct lb_rule *rule = &s->rules[i];

		if (rule->config && !rule->of && !strcmp(rule->config->name, r.rule))
			acl_cut_rule(s, rule, r.acl);
	}
	return err;
}

void lb_acl_cut_follow(struct lb_service *s)
{
	FILE *in;
	int err;

	if (!s->instance || !acl_cut_notice_file(s))
		return;
	in = acl_cut_open(s, LB_ACL_FILE, O_RDONLY);
	err = in ? 0 : -errno;
	while (!err)
		err = acl_cut_follow_record(s, in);
	if (in)
		(void)fclose(in);
	if (err != -ENOENT)
		lb_warn("the new access lists do not reach the flows here: %s", strerror(-err));
}
