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
#include "config/listen.h"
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
	rule = lb_rule_whole(rule);
	return acl_cut_is_wanted(rule) && !lb_acl_allows(rule->acl, client);
}

void lb_acl_cut_flows(struct lb_service *s)
{
	for (size_t i = 0; i < s->rules_count; i++)
		if (acl_cut_is_wanted(&s->rules[i]))
			acl_cut_rule(s, &s->rules[i], s->rules[i].acl);
}

/* One call of lb_acl_cut_merged(). */
struct merging {
	const struct lb_rule *into;
	size_t flows; /* atomic */
};

/* The other addresses of the flow's rule may have gone to a rule with other lists. */
static void acl_cut_visit_merged(void *arg, const struct lb_flow_ref *f)
{
	struct merging *m = arg;
	struct lb_flow_snapshot s;

	lb_flow_snapshot(f, &s);
	if (!lb_config_serves_address(m->into->config, &s.listener))
		return;
	__atomic_fetch_add(&m->flows, 1, __ATOMIC_RELAXED);
	f->store->ops->cut(f, LB_REASON_ACL_DENIED);
}

void lb_acl_cut_merged(struct lb_service *s, const struct lb_rule *rule, const struct lb_rule *into)
{
	struct merging m = {.into = into};
	const struct lb_flow_visitor v = {.which = LB_FLOWS_DENIED(rule->id, into->acl),
					  .visit = acl_cut_visit_merged,
					  .arg = &m};

	if (acl_cut_is_wanted(into))
		lb_flows_visit(&s->limits.stores, v);
	if (m.flows)
		lb_info("rule %s: %s of clients that rule %s denies: reset", rule->config->name,
			LB_COUNTED(m.flows, "flow"), into->config->name);
}

/* --- the daemon that serves ------------------------------------------------------------------- */

/* Whether there is a file that this daemon has not seen yet. */
static bool acl_cut_notice_file(struct lb_service *s)
{
	return lb_acl_file_notice(lb_instance_dir(s->instance), &s->acl_file);
}

static int acl_cut_write(const struct lb_service *s)
{
	int dir = lb_instance_dir(s->instance), err;
	FILE *out = lb_acl_file_open(dir, FRESH, O_WRONLY | O_CREAT | O_TRUNC);
	bool failed;

	if (!out)
		return -errno;
	err = lb_acl_file_write_outlines(out, s->config);
	for (size_t i = 0; i < s->rules_count; i++)
		if (acl_cut_is_wanted(&s->rules[i]) && !s->states[i].gone_ms)
			lb_acl_file_write(out, s->rules[i].config);
	failed = err || ferror(out);
	if (fclose(out) || failed || renameat(dir, FRESH, dir, LB_ACL_FILE))
		return err ?: errno ? -errno : -EIO;
	return 0;
}

void lb_acl_cut_publish(struct lb_service *s)
{
	int err;

	/* The previous daemon counts as a former one only a moment after the commit. */
	if (!s->instance || s->shares ||
	    (!lb_service_predecessor(s).pid && !lb_instance_has_former(s->instance))) {
		lb_acl_cut_withdraw(s);
		return;
	}
	err = acl_cut_write(s);
	if (err) {
		lb_acl_cut_withdraw(s);
		lb_warn("acl_cut_existing and new names of rules do not reach old daemons: %s",
			strerror(-err));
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

static int acl_cut_follow_record(struct lb_service *s, const struct lb_renames *renames, FILE *in)
{
	LB_AUTO(lb_acl_record_fini) struct lb_acl_record r = {0};
	int err = lb_acl_file_read(in, &r);
	const char *name = err ? NULL : lb_renames_now(renames, r.rule);

	for (size_t i = 0; name && i < s->rules_count; i++) {
		const struct lb_rule *rule = &s->rules[i];

		if (rule->config && !rule->of && !strcmp(rule->config->name, name))
			acl_cut_rule(s, rule, r.acl);
	}
	return err;
}

/* Returns -ENOENT at the end of the file, or another -errno. */
static int acl_cut_follow_file(struct lb_service *s, FILE *in)
{
	LB_AUTO(lb_renames_fini) struct lb_renames renames = {0};
	json_auto_t *outlines = NULL;
	int err = lb_acl_file_read_outlines(in, &outlines);

	err = err ?: lb_renames_since(&renames, outlines, s->config);
	while (!err)
		err = acl_cut_follow_record(s, &renames, in);
	return err;
}

void lb_acl_cut_follow(struct lb_service *s)
{
	FILE *in;
	int err;

	if (!s->instance || !acl_cut_notice_file(s))
		return;
	in = lb_acl_file_open(lb_instance_dir(s->instance), LB_ACL_FILE, O_RDONLY);
	err = in ? acl_cut_follow_file(s, in) : -errno;
	if (in)
		(void)fclose(in);
	if (err != -ENOENT)
		lb_warn("the new access lists do not reach the flows here: %s", strerror(-err));
}

/* A file that has only just come may be meant for a daemon that is about to become an old one. */
void lb_acl_cut_leave(struct lb_service *s)
{
	if (s->instance && !lb_instance_has_former(s->instance) && !acl_cut_notice_file(s))
		(void)unlinkat(lb_instance_dir(s->instance), LB_ACL_FILE, 0);
}
