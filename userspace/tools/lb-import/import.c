/* SPDX-License-Identifier: MIT */
/* The steps of a translation: read, translate, verify, shorten, print. */
#include "tools/lb-import/import.h"

#include <string.h>

#include "config/yaml.h"
#include "tools/lb-import/affinity.h"
#include "tools/lb-import/braces.h"
#include "tools/lb-import/files.h"
#include "tools/lb-import/haproxy/haproxy.h"
#include "tools/lb-import/includable.h"
#include "tools/lb-import/keepalived/keepalived.h"
#include "tools/lb-import/listeners.h"
#include "tools/lb-import/nginx/nginx.h"
#include "tools/lb-import/print.h"
#include "tools/lb-import/refusals.h"
#include "tools/lb-import/shared.h"
#include "tools/lb-import/shorten.h"
#include "tools/lb-import/verify.h"

const char *const lb_import_format_names[LB_IMPORT_FORMATS_] = {
	[LB_IMPORT_GUESS] = "auto",
	[LB_IMPORT_HAPROXY] = "haproxy",
	[LB_IMPORT_NGINX] = "nginx",
	[LB_IMPORT_KEEPALIVED] = "keepalived",
};

/* What is read of a folder. A main file includes the others, and HAProxy's -f takes only *.cfg. */
static const char *const import_folder_patterns[LB_IMPORT_FORMATS_] = {
	[LB_IMPORT_GUESS] = "nginx.conf|keepalived.conf|*.cfg|*.conf|*.stream",
	[LB_IMPORT_HAPROXY] = "*.cfg",
	[LB_IMPORT_NGINX] = "nginx.conf|*.conf|*.stream|*",
	[LB_IMPORT_KEEPALIVED] = "keepalived.conf|*.conf",
};

/* The first line that only one of the programs would have decides. */
static enum lb_import_format import_guess(const struct lb_source *source)
{
	for (const char *at = source->text; *at; at = strchrnul(at, '\n')) {
		size_t size;
		char word[32];

		at += strspn(at, " \t\n");
		size = strcspn(at, "#!\n");
		snprintf(word, sizeof(word), "%.*s", (int)strcspn(at, " \t\n{#"), at);
		if (!size)
			continue;
		if (lb_word_among(word, "global_defs|vrrp_*|virtual_server*|static_*"))
			return LB_IMPORT_KEEPALIVED;
		if (memchr(at, ';', size) || lb_word_among(word, "stream|upstream|events|http"))
			return LB_IMPORT_NGINX;
		if (lb_word_among(word, LB_HAPROXY_SECTIONS))
			return LB_IMPORT_HAPROXY;
	}
	return LB_IMPORT_GUESS;
}

/* The files of the command line and of its folders, as struct lb_source. */
static struct lb_array import_open(const struct lb_stmt *root, const struct lb_import_input *input)
{
	struct lb_array sources = {0};
	struct lb_job *job = root->job;

	for (size_t i = 0; i < input->paths_count; i++) {
		struct lb_array files = lb_source_expand(root, input->paths[i],
							 import_folder_patterns[input->format]);

		for (size_t j = 0; j < files.count; j++)
			lb_job_push(job, &sources,
				    input->data ? lb_source_of_bytes(job, files.at[j], input->data,
								     input->size)
						: lb_source_open(job, files.at[j]));
	}
	return sources;
}

static void import_translate(struct lb_job *job, const struct lb_import_input *input)
{
	struct lb_stmt *root = lb_stmt_new(job, input->paths[0], 1);
	struct lb_array sources = import_open(root, input);
	enum lb_import_format format = input->format;

	job->root = lb_node_new(root, LB_NODE_MAP);
	for (size_t i = 0; i < sources.count && !format; i++)
		format = import_guess(sources.at[i]);
	if (!format)
		lb_job_fail(
			job,
			"%s: this looks like no file of HAProxy, nginx or keepalived; --from says "
			"which it is",
			root->file);
	for (size_t i = 0; i < sources.count; i++) {
		const struct lb_source *source = sources.at[i];

		job->main_file =
			job->main_file ?: lb_source_main_of(job, source->path, "nginx.conf");
		if (format == LB_IMPORT_HAPROXY)
			lb_haproxy_read(root, source);
		else
			lb_braces_read(root, source,
				       format == LB_IMPORT_NGINX ? LB_BRACES_NGINX
								 : LB_BRACES_KEEPALIVED);
	}
	if (format == LB_IMPORT_HAPROXY)
		lb_haproxy_translate(root);
	else if (format == LB_IMPORT_NGINX)
		lb_nginx_translate(root);
	else
		lb_keepalived_translate(root);
}

static bool import_has_rules(const struct lb_job *job)
{
	const struct lb_node *rules = lb_node_get(job->root, "rules");

	return rules && rules->count;
}

/* The first value that has a variable, or NULL. */
static const struct lb_node *import_find_variable(const struct lb_node *node)
{
	const struct lb_node *found = lb_word_has_variable(node->text ?: "") ? node : NULL;

	lb_node_each (child, node)
		found = found ?: import_find_variable(child);
	return found;
}

/* None of the programs closes a connection because it looks idle in a drain. */
static void import_keep_idle(const struct lb_job *job)
{
	const struct lb_node *rules = lb_node_get(job->root, "rules");

	lb_node_each (rule, rules) {
		const struct lb_node *protocol = lb_node_get(rule, "protocol");

		if (!protocol || strcmp(protocol->text, "udp") != 0)
			lb_node_word(rule, "timeouts.drain_idle_ms", "never");
	}
}

static void import_print_head(struct lb_buffer *b, size_t differences)
{
	struct lb_buffer head = {.job = b->job};

	lb_word_show(&head, lb_job_print(b->job, "Imported from %s", b->job->root->from->file));
	if (differences)
		lb_buffer_put(&head, lb_job_print(b->job, ", with %zu difference%s", differences,
						  differences == 1 ? "" : "s"));
	lb_buffer_put(&head, ". `man lb-import` says what differs for every file.");
	lb_remarks_wrap(b, head.text, 0);
	lb_remarks_comment(b, NULL, 0);
}

static enum lb_import_result import_run(struct lb_job *job, const struct lb_import_input *input,
					FILE *out, FILE *err)
{
	struct lb_buffer yaml = {.job = job}, remarks = {.job = job};
	size_t differences;

	import_translate(job, input);
	lb_affinity(job);
	lb_listeners_settle(job);
	lb_refusals_settle(job);
	lb_shared_upgrade_drain(job);
	import_keep_idle(job);
	if (import_has_rules(job))
		lb_verify(job);
	lb_files_note_hidden(job);
	if (input->without_defaults)
		lb_includable(job);
	job->rule = NULL;
	if (import_find_variable(job->root))
		lb_remark_note(import_find_variable(job->root)->from,
			       "variables stay variables: set them for --check, and for the "
			       "service in /etc/default/layer4-lb");
	differences = lb_remarks_finish(job);
	lb_remarks_list(&remarks);
	fputs(remarks.text ?: "", err);
	if (!import_has_rules(job))
		lb_job_fail(job, "%s: nothing in this file becomes a rule", input->paths[0]);
	lb_shorten(job, !input->without_defaults);
	import_print_head(&yaml, differences);
	lb_print(&yaml, job->root, false);
	if (yaml.size > LB_YAML_BYTES_MAX)
		lb_job_fail(job, "%s: the result does not fit into one lb.yaml", input->paths[0]);
	fputs(yaml.text, out);
	return differences ? LB_IMPORT_DIFFERS : LB_IMPORT_SAME;
}

/* The message quotes the original, whose control characters must not reach a terminal. */
static void import_print_failure(const char *text, FILE *err)
{
	for (size_t size; *text; text += size ?: 1) {
		size = lb_word_printable(text);
		fwrite(size ? text : "?", 1, size ?: 1, err);
	}
	fputc('\n', err);
}

static enum lb_import_result import_try(struct lb_job *job, const struct lb_import_input *input,
					FILE *out, FILE *err)
{
	if (!setjmp(job->failed))
		return import_run(job, input, out, err);
	import_print_failure(job->failure, err);
	return LB_IMPORT_FAILED;
}

enum lb_import_result lb_import(const struct lb_import_input *input, FILE *out, FILE *err)
{
	struct lb_job job = {.isolated = input->data};
	enum lb_import_result result = import_try(&job, input, out, err);

	lb_job_fini(&job);
	return result;
}
