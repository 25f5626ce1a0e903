/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/remarks.h"

#include <stdlib.h>
#include <string.h>

#include "tools/lb-import/output.h"
#include "tools/lb-import/source.h"

#define BUCKETS 4096u

/* What leaving out a directive of any of the programs does to clients. */
#define UNKNOWN_SECURITY "tcp-request|tcp-response|http-request|harden.*|js_access|ssl_*|ssl-*"
#define UNKNOWN_OUTAGE   "log-forward|return|pass|rtmp|server"
#define UNKNOWN_ROUTING                                   \
	"dispatch|transparent|option transparent|option " \
	"persist|persist|force-persist|ignore-persist|"   \
	"hash-balance-factor|use-server|health_check|check|balancer_by_lua*"
#define UNKNOWN_TIMING \
	"timeout|rate-limit|maxconnrate|maxsessrate|maxssl*|option independent-streams"

static const char *const rank_tags[] = {
	[LB_RANK_SECURITY] = " [security]",
	[LB_RANK_OUTAGE] = " [outage]",
	[LB_RANK_ROUTING] = " [routing]",
	[LB_RANK_OTHER] = " [other]",
	[LB_RANK_TIMING] = " [timing]",
	[LB_RANK_NOTE] = "",
	[LB_RANK_SKIP] = "",
};

struct remark {
	const struct lb_stmt *s;
	enum lb_rank rank;
	const char *text;
	const struct lb_node *rule;
	size_t number;
	struct remark *same_bucket;
};

struct lb_remarks {
	struct lb_array all;
	struct remark *buckets[BUCKETS];
};

static void remarks_add(const struct lb_stmt *s, enum lb_rank rank, const char *text)
{
	struct lb_job *job = s->job;
	struct remark **bucket, *r;

	if (!job->remarks)
		job->remarks = lb_job_new(job, struct lb_remarks);
	bucket = &job->remarks->buckets[s->order % BUCKETS];
	for (r = *bucket; r; r = r->same_bucket) {
		lb_job_spend(job, 4);
		if (r->s->order == s->order && !strcmp(r->text, text)) {
			r->rule = r->rule == job->rule ? r->rule : NULL;
			return;
		}
	}
	r = lb_job_new(job, struct remark);
	*r = (struct remark){s, rank, text, job->rule, job->remarks->all.count, *bucket};
	*bucket = r;
	lb_job_push(job, &job->remarks->all, r);
}

static const char *remarks_keywords(const struct lb_stmt *s)
{
	const char *first = lb_stmt_word(s, 0), *second = lb_stmt_word(s, 1);

	if (lb_stmt_is(s, "no option|tcp-request|tcp-response"))
		return lb_job_print(s->job, "%s %.60s %.60s", first, second, lb_stmt_word(s, 2));
	if (lb_stmt_is(s, "option|timeout|stick|tcp-check|http-check|stats|rate-limit|filter"))
		return lb_job_print(s->job, "%s %.60s", first, second);
	return lb_job_print(s->job, "%.60s", first);
}

/* <text>, behind the directive of <s> unless it quotes that itself. */
static const char *remarks_with_directive(const struct lb_stmt *s, const char *text)
{
	const char *quoted;

	if (lb_stmt_is(s->parent, "map|geo|split_clients|virtual_server_group"))
		s = s->parent; /* its lines are values */
	quoted = strstr(text, lb_job_print(s->job, "`%.60s", lb_stmt_word(s, 0)));
	if (!s->words.count || (quoted && quoted == strchr(text, '`')))
		return text;
	return lb_job_print(s->job, "`%s`: %s", remarks_keywords(s), text);
}

void lb_remark(enum lb_rank rank, const struct lb_stmt *s, const char *fmt, ...)
{
	const char *text;
	va_list args;

	va_start(args, fmt);
	text = lb_job_vprint(s->job, fmt, args);
	va_end(args);
	remarks_add(s, rank, remarks_with_directive(s, text));
}

void lb_remark_unknown(const struct lb_stmt *s)
{
	enum lb_rank rank = lb_stmt_is(s, UNKNOWN_SECURITY)  ? LB_RANK_SECURITY
			    : lb_stmt_is(s, UNKNOWN_OUTAGE)  ? LB_RANK_OUTAGE
			    : lb_stmt_is(s, UNKNOWN_ROUTING) ? LB_RANK_ROUTING
			    : lb_stmt_is(s, UNKNOWN_TIMING)  ? LB_RANK_TIMING
							     : LB_RANK_OTHER;

	lb_remark(rank, s, "`%s` has no counterpart and is left out", remarks_keywords(s));
}

void lb_remark_skip(const struct lb_stmt *s, const char *keyword)
{
	remarks_add(s, LB_RANK_SKIP, keyword ?: remarks_keywords(s));
}

static int remarks_compare(const void *pa, const void *pb)
{
	const struct remark *a = *(void *const *)pa, *b = *(void *const *)pb;

	if (a->rank != b->rank)
		return a->rank < b->rank ? -1 : 1;
	if (a->s->order != b->s->order)
		return a->s->order < b->s->order ? -1 : 1;
	return a->number < b->number ? -1 : 1;
}

/* Joins the skipped statements of a file into its first one: "daemon (line 2), user (3)". */
static void remarks_join_skips(struct lb_job *job, struct lb_array *all)
{
	struct lb_buffer list = {.job = job};
	struct remark *head = NULL;
	size_t kept = 0;

	for (size_t i = 0; i < all->count; i++) {
		struct remark *r = all->at[i];

		if (r->rank != LB_RANK_SKIP) {
			all->at[kept++] = r;
			continue;
		}
		if (head && head->s->file == r->s->file) {
			lb_buffer_put(&list, lb_job_print(job, ", %s (%u)", r->text, r->s->line));
		} else {
			all->at[kept++] = head = r;
			head->rule = NULL;
			list = (struct lb_buffer){.job = job};
			lb_buffer_put(&list, "left out, because clients do not notice it: ");
			lb_buffer_put(&list,
				      lb_job_print(job, "%s (line %u)", r->text, r->s->line));
		}
		head->text = list.text;
	}
	all->count = kept;
}

size_t lb_remarks_finish(struct lb_job *job)
{
	struct lb_array *all = job->remarks ? &job->remarks->all : NULL;
	size_t differences = 0;

	if (!all)
		return 0;
	qsort(all->at, all->count, sizeof(*all->at), remarks_compare);
	remarks_join_skips(job, all);
	for (size_t i = 0; i < all->count; i++) {
		struct remark *r = all->at[i];
		struct lb_buffer b = {.job = job};

		differences += r->rank < LB_RANK_NOTE;
		if (r->rule && !r->rule->parent)
			r->rule = NULL; /* the rule was left out */
		lb_word_show(&b, lb_job_print(job, "%s:%u: %s: %s%s", r->s->file, r->s->line,
					      r->rank < LB_RANK_NOTE ? "differs" : "note", r->text,
					      rank_tags[r->rank]));
		r->text = b.text;
	}
	return differences;
}

void lb_remarks_list(struct lb_buffer *b)
{
	for (size_t i = 0; b->job->remarks && i < b->job->remarks->all.count; i++) {
		const struct remark *r = b->job->remarks->all.at[i];

		lb_buffer_put(b, r->text);
		lb_buffer_put(b, "\n");
	}
}

void lb_remarks_wrap(struct lb_buffer *b, const char *text, size_t indent)
{
	for (const char *start = "#"; *text; start = "#  ") {
		size_t column = indent + strlen(start);

		lb_buffer_put(b, lb_job_print(b->job, "%*s%s", (int)indent, "", start));
		do {
			size_t size = strcspn(text, " ");

			lb_buffer_put(b, " ");
			lb_buffer_add(b, text, size);
			column += 1 + size;
			text += size + strspn(text + size, " ");
		} while (*text && column + 1 + strcspn(text, " ") <= LB_OUTPUT_COLUMNS);
		lb_buffer_put(b, "\n");
	}
}

/* Comments name a file as seen from the folder of the first one. */
void lb_remarks_comment(struct lb_buffer *b, const struct lb_node *rule, size_t indent)
{
	const char *folder = lb_source_beside(b->job, b->job->root->from->file, "");

	for (size_t i = 0; b->job->remarks && i < b->job->remarks->all.count; i++) {
		const struct remark *r = b->job->remarks->all.at[i];

		lb_job_spend(b->job, 1);
		if (r->rule == rule)
			lb_remarks_wrap(b, lb_word_after(r->text, folder) ?: r->text, indent);
	}
}
