/* SPDX-License-Identifier: MIT */
/*
 * Answers `certificates`. It reads no file: the list has what the rules' TLS contexts use, even if
 * the files have changed since the last reload. A rule's name also means its SNI routes.
 */
#include <errno.h>
#include <string.h>
#include <time.h>

#include "admin/job.h"
#include "base/array.h"
#include "base/cleanup.h"
#include "config/files.h"
#include "service/service.h"
#include "tls/describe.h"
#include "tls/expiry.h"
#include "tls/for_checks.h"
#include "tls/tls.h"

#define DAY_S 86400

/* A certificate, and where it is used. All is borrowed while the service is held. */
struct row {
	const struct lb_rule *rule;
	const char *block; /* of the configuration, such as "backend_tls" */
	const struct lb_expiry *file;
	const struct lb_expiry_certificate *of;
	int64_t end;  /* seconds since 1970 */
	size_t found; /* keeps the order of the configuration among equal ends */
};

struct rows {
	struct row *all;
	size_t count;
};

/* --- finding ---------------------------------------------------------------------------------- */

static int certificates_add(struct rows *rows, const struct lb_rule *rule, const char *block,
			    const struct lb_expiries *list)
{
	for (size_t i = 0; i < list->certificates_count; i++) {
		const struct lb_expiry_certificate *c = &list->certificates[i];

		if (LB_ARRAY_GROW(rows->all, rows->count))
			return -ENOMEM;
		rows->all[rows->count] = (struct row){
			.rule = rule,
			.block = block,
			.file = &list->all[c->file],
			.of = c,
			.end = lb_expiry_seconds(X509_get0_notAfter(c->cert)),
			.found = rows->count,
		};
		rows->count++;
	}
	return 0;
}

static int certificates_add_rule(struct rows *rows, const struct lb_rule *rule)
{
	const struct lb_check_contexts *checks = rule->check_tls;
	int err = 0;

	if (rule->tls)
		err = certificates_add(rows, rule, "tls", lb_tls_expiries(rule->tls));
	if (!err && rule->backend_tls)
		err = certificates_add(rows, rule, "backend_tls",
				       lb_backend_tls_expiries(rule->backend_tls));
	for (size_t i = 0; checks && i < checks->count && !err; i++)
		if (checks->all[i].key)
			err = certificates_add(rows, rule, checks->all[i].key,
					       lb_backend_tls_expiries(checks->all[i].tls));
	return err;
}

/* <name> is NULL for all rules. Returns NULL, or why the request is refused. */
static const char *certificates_find(struct rows *rows, const struct lb_service *s,
				     const char *name)
{
	const struct lb_rule *rules;
	size_t count = lb_service_rules(s, &rules);
	bool has_rule = !name;

	for (const struct lb_rule *rule = rules; rule < rules + count; rule++) {
		if (!rule->config || lb_service_is_gone(s, rule->index) ||
		    (name && strcmp(rule->config->name, name) != 0 &&
		     strcmp(lb_rule_whole(rule)->config->name, name) != 0))
			continue;
		has_rule = true;
		if (certificates_add_rule(rows, rule))
			return "out of memory";
	}
	return has_rule ? NULL : "no such rule";
}

static int certificates_compare(const void *one, const void *other)
{
	const struct row *a = one, *b = other;

	if (a->end != b->end)
		return a->end < b->end ? -1 : 1;
	return (a->found > b->found) - (a->found < b->found);
}

/* --- the reply -------------------------------------------------------------------------------- */

static void certificates_add_name(void *names, const char *name)
{
	(void)json_array_append_new(names, json_string(name));
}

static json_t *certificates_time(int64_t seconds)
{
	char text[sizeof("9999-12-31T23:59:59Z")];
	struct tm tm;

	if (!gmtime_r(&(time_t){seconds}, &tm) || !strftime(text, sizeof(text), "%FT%TZ", &tm))
		return json_null();
	return json_string(text);
}

/* Rounds down, so the number is negative from the moment of the expiry on. */
static json_int_t certificates_days_left(int64_t end, int64_t now)
{
	return end > now ? (end - now) / DAY_S : -1 - (now - end) / DAY_S;
}

static json_t *certificates_json_of(const struct row *r, int64_t now)
{
	static const char *const roles[] = {
		[LB_CERTIFICATE_SERVER] = "server",
		[LB_CERTIFICATE_CLIENT] = "client",
		[LB_CERTIFICATE_CHAIN] = "chain",
		[LB_CERTIFICATE_AUTHORITY] = "ca",
	};
	char key[LB_CONFIG_FILE_KEY_BYTES], subject[LB_TLS_DESCRIBE_MAX],
		issuer[LB_TLS_DESCRIBE_MAX];
	const X509 *cert = r->of->cert;
	json_t *names = json_array();

	lb_tls_describe_names(cert, certificates_add_name, names);
	return json_pack("{s:s,s:s,s:s,s:o?,s:o,s:s,s:s,s:o,s:o,s:I,s:o?}", "rule",
			 r->rule->config->name, "role", roles[r->of->role], "key",
			 lb_expiry_key(r->file, r->block, key, sizeof(key)), "file",
			 json_string(r->file->path), "names", names, "subject",
			 lb_tls_describe_name(X509_get_subject_name(cert), subject), "issuer",
			 lb_tls_describe_name(X509_get_issuer_name(cert), issuer), "begins",
			 certificates_time(lb_expiry_seconds(X509_get0_notBefore(cert))), "expires",
			 certificates_time(r->end), "days_left",
			 certificates_days_left(r->end, now), "last_of",
			 r->of->last_of ? json_integer(r->of->last_of) : NULL);
}

/* Returns NULL, or why the request is refused. The service is held. */
static const char *certificates_reply(struct lb_admin_job *job)
{
	struct rows rows = {};
	const char *why = certificates_find(&rows, job->opts->service, job->request.rule);
	int64_t now = (int64_t)time(NULL);

	if (rows.count)
		qsort(rows.all, rows.count, sizeof(*rows.all), certificates_compare);
	lb_admin_text_begin(&job->reply, NULL);
	lb_admin_text_begin_list(&job->reply, "certificates");
	for (size_t i = 0; i < rows.count && !job->reply.failed; i++)
		lb_admin_text_add(&job->reply, certificates_json_of(&rows.all[i], now));
	lb_admin_text_end_list(&job->reply);
	free(rows.all);
	if (!lb_admin_text_end(&job->reply) && !why)
		return "out of memory, or the list is too long; ask for one rule";
	return why;
}

void lb_admin_answer_certificates(struct lb_admin_job *job)
{
	const char *why;

	lb_service_hold(job->opts->service);
	why = certificates_reply(job);
	lb_service_let_go(job->opts->service);
	if (why)
		lb_admin_text_refuse(&job->reply, why);
	lb_admin_job_end(job);
}
