/* SPDX-License-Identifier: MIT */
/*
 * Answers `sticky` and `unstick`. The admin thread walks the tables itself, while it holds the
 * service. A rule's name also means its SNI routes.
 */
#include <errno.h>
#include <string.h>
#include <sys/param.h>

#include "admin/job.h"
#include "admin/target.h"
#include "backend/balance/select.h"
#include "backend/balance/sticky_update.h"
#include "backend/label.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "base/plural.h"
#include "base/server_addr.h"
#include "rule/sticky.h"
#include "service/service.h"

/* A request, and what it has found so far. */
struct answer {
	struct lb_admin_job *job;
	uint64_t now_ms;
	json_t *rules; /* a row for each rule */
	json_t *shown; /* its keys are the shared tables whose clients are listed already */
	size_t matched, listed;
	bool has_rule, has_backend; /* the names in the request exist */
};

/* One rule's part of a request. */
struct part {
	const struct lb_rule *rule;
	struct lb_backend **backends; /* with references, sorted by identity */
	uint32_t count;
	struct lb_sticky_filter which;
};

/* The key of a search in part.backends. */
struct wanted {
	const struct lb_sticky *table;
	uint64_t identity;
};

static int sticky_compare_identity(const void *wanted, const void *backend)
{
	const struct wanted *w = wanted;
	uint64_t b = lb_sticky_identity(w->table, *(struct lb_backend *const *)backend);

	return (w->identity > b) - (w->identity < b);
}

static int sticky_compare_backends(const void *one, const void *other, void *table)
{
	const struct wanted w = {table,
				 lb_sticky_identity(table, *(struct lb_backend *const *)one)};

	return sticky_compare_identity(&w, other);
}

static int sticky_compare_records(const void *one, const void *other)
{
	return memcmp(((const struct lb_sticky_record *)one)->key,
		      ((const struct lb_sticky_record *)other)->key, sizeof(lb_mapped_ip));
}

/* Writes an address or a prefix. */
static const char *sticky_format_client(const struct lb_sticky_record *r,
					char buf[LB_PREFIX_STR_MAX])
{
	bool ipv4 = lb_ip_is_mapped(r->key);
	struct lb_prefix p = {.family = ipv4 ? AF_INET : AF_INET6,
			      .bits = (uint8_t)(ipv4 ? r->bits - 96 : r->bits)};

	memcpy(p.bytes, ipv4 ? &r->key[3] : r->key, ipv4 ? sizeof(*r->key) : sizeof(r->key));
	lb_prefix_format(&p, buf);
	if (r->bits == 128)
		buf[strcspn(buf, "/")] = '\0';
	return buf;
}

static json_t *sticky_json_of(const struct answer *a, const struct part *p,
			      const struct lb_sticky_record *r)
{
	const struct lb_sticky_config *config = &p->rule->config->sticky;
	const struct wanted wanted = {lb_rule_sticky(p->rule), r->backend};
	struct lb_backend *const *found =
		p->count ? bsearch(&wanted, (void *)p->backends, p->count,
				   sizeof(struct lb_backend *), sticky_compare_identity)
			 : NULL;
	const struct lb_backend *b = found ? *found : NULL;
	uint64_t left_ms =
		r->idle_ms + config->ttl_ms - MIN(a->now_ms, r->idle_ms + config->ttl_ms);
	char client[LB_PREFIX_STR_MAX], addr[LB_ADDR_STR_MAX];

	return json_pack(
		"{s:s,s:s,s:s?,s:s?,s:s?,s:I,s:o}", "client",
		config->ipv4_prefix || config->ipv6_prefix ? sticky_format_client(r, client)
							   : "all",
		"rule", p->rule->config->name, "backend", b ? b->config->addr : NULL, "name",
		b ? lb_backend_name(b) : NULL, "address",
		b ? lb_server_addr_format(&b->addr, addr) : NULL, "flows", (json_int_t)r->flows,
		"expires_in_ms", r->flows ? json_null() : json_integer((json_int_t)left_ms));
}

static int sticky_list(struct answer *a, const struct part *p)
{
	size_t max = a->job->request.limit - a->listed, found;
	LB_AUTO_FREE struct lb_sticky_record *all = calloc(max + 1, sizeof(*all));

	if (!all)
		return -ENOMEM;
	found = lb_sticky_list(lb_rule_sticky(p->rule), &p->which, a->now_ms, all, max);
	a->matched += found;
	found = MIN(found, max);
	a->listed += found;
	qsort(all, found, sizeof(*all), sticky_compare_records);
	for (size_t i = 0; i < found; i++)
		lb_admin_text_add(&a->job->reply, sticky_json_of(a, p, &all[i]));
	return 0;
}

/* Lists a shared table only for the first of its rules that the request means. */
static int sticky_list_once(struct answer *a, const struct part *p)
{
	const char *table = p->count ? p->rule->config->sticky.table : NULL;

	if ((p->which.backends && !p->which.backends_count) ||
	    (table && json_object_get(a->shown, table)))
		return 0;
	if (table && json_object_set_new(a->shown, table, json_true()))
		return -ENOMEM;
	return sticky_list(a, p);
}

static void sticky_clear(struct answer *a, const struct part *p)
{
	const struct lb_sticky_time now = {a->now_ms, lb_clock_real_ms()};
	size_t found = lb_sticky_clear_everywhere(lb_rule_sticky(p->rule), &p->which, now);
	const struct lb_rule *rules;
	size_t count = lb_service_rules(a->job->opts->service, &rules);

	if (!found)
		return;
	a->matched += found;
	/* A client may wait in the queue for the backend that it had. */
	for (size_t i = 0; i < count; i++)
		if (lb_rule_sticky(&rules[i]) == lb_rule_sticky(p->rule))
			lb_select_look_again(rules[i].select);
	lb_info("rule %s: %s cleared by lbctl", p->rule->config->name,
		LB_COUNTED(found, "sticky client"));
}

static int sticky_do_part(struct answer *a, struct part *p)
{
	const struct lb_admin_request *r = &a->job->request;
	LB_AUTO_FREE uint64_t *meant = calloc(p->count + 1, sizeof(*meant));

	if (!meant)
		return -ENOMEM;
	if (p->count)
		qsort_r((void *)p->backends, p->count, sizeof(struct lb_backend *),
			sticky_compare_backends, lb_rule_sticky(p->rule));
	p->which = (struct lb_sticky_filter){.clients = r->by_client ? &r->client : NULL,
					     .backends = r->backend ? meant : NULL};
	for (uint32_t i = 0; r->backend && i < p->count; i++)
		if (lb_backend_is_called(p->backends[i], r->backend))
			meant[p->which.backends_count++] =
				lb_sticky_identity(lb_rule_sticky(p->rule), p->backends[i]);
	a->has_backend |= p->which.backends_count > 0;
	if (r->verb == LB_ADMIN_STICKY)
		return sticky_list_once(a, p);
	sticky_clear(a, p);
	return 0;
}

static int sticky_do_rule(struct answer *a, const struct lb_rule *rule)
{
	struct part p = {.rule = rule};
	struct lb_sticky_counts counts;
	int err = lb_pool_snapshot(rule->pool, &p.backends, &p.count);

	if (err)
		return err;
	err = sticky_do_part(a, &p);
	lb_pool_snapshot_free(&p.backends, p.count);
	counts = lb_sticky_count(lb_rule_sticky(rule), a->now_ms);
	if (json_array_append_new(a->rules,
				  json_pack("{s:s,s:s*,s:I,s:I,s:I}", "rule", rule->config->name,
					    "table", rule->config->sticky.table, "clients",
					    (json_int_t)counts.clients, "max_clients",
					    (json_int_t)rule->config->sticky.max_clients,
					    "overflows", (json_int_t)counts.overflows)))
		return -ENOMEM;
	return err;
}

/* Returns NULL, or why the request is refused. The service is held. */
static const char *sticky_do_rules(struct answer *a, const struct lb_service *s)
{
	const struct lb_admin_request *r = &a->job->request;
	const struct lb_rule *rules;
	size_t count = lb_service_rules(s, &rules);

	for (const struct lb_rule *rule = rules; rule < rules + count; rule++) {
		if (!rule->config || lb_service_is_gone(s, rule->index) ||
		    (r->rule && strcmp(rule->config->name, r->rule) != 0 &&
		     strcmp(lb_rule_whole(rule)->config->name, r->rule) != 0))
			continue;
		a->has_rule = true;
		if (rule->config->sticky.enabled && sticky_do_rule(a, rule))
			return "out of memory";
	}
	if (r->rule && !a->has_rule)
		return "no such rule";
	if (r->rule && !json_array_size(a->rules))
		return "this rule has no `sticky`";
	return r->backend && !a->has_backend ? "no rule with `sticky` has such a backend" : NULL;
}

void lb_admin_answer_sticky(struct lb_admin_job *job)
{
	const struct lb_admin_request *r = &job->request;
	bool lists = r->verb == LB_ADMIN_STICKY;
	struct answer a = {.job = job, .now_ms = lb_clock_ms()};
	const char *why;

	if (!lists && !r->rule && !r->backend && !r->by_client) {
		lb_admin_job_refuse(job, "unstick needs a rule, a backend or a client");
		return;
	}
	a.rules = json_array();
	a.shown = json_object();
	lb_admin_text_begin(&job->reply, NULL);
	if (lists)
		lb_admin_text_begin_list(&job->reply, "clients");
	lb_service_hold(job->opts->service);
	why = sticky_do_rules(&a, job->opts->service);
	lb_service_let_go(job->opts->service);
	json_decref(a.shown);
	if (lists)
		lb_admin_text_end_list(&job->reply);
	lb_admin_text_add_member(&job->reply, lists ? "matched" : "cleared",
				 json_integer((json_int_t)a.matched));
	lb_admin_text_add_member(&job->reply, "rules", a.rules);
	if (!lb_admin_text_end(&job->reply) && !why)
		why = "out of memory";
	if (why)
		lb_admin_text_refuse(&job->reply, why);
	lb_admin_job_end(job);
}
