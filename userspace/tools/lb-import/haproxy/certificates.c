/* SPDX-License-Identifier: MIT */
/*
 * Finds the files that HAProxy loads for `crt` and `crt-list`: bundles, folders, and the files
 * beside a certificate. A path that this host lacks is taken as it stands.
 */
#include <string.h>
#include <sys/stat.h>

#include "base/cleanup.h"
#include "base/regular_file.h"
#include "tools/lb-import/files.h"
#include "tools/lb-import/haproxy/tls.h"

#define PEM_BYTES_MAX 65536

/* The type of the file, such as S_IFDIR; 0: there is none. */
static mode_t crt_type(const struct lb_stmt *s, const char *path)
{
	struct stat st;

	lb_job_spend(s->job, 256);
	return s->job->isolated || stat(path, &st) ? 0 : st.st_mode & S_IFMT;
}

static bool crt_contains(const struct lb_stmt *s, const char *path, const char *text)
{
	LB_AUTO_CLOSE int fd = s->job->isolated ? -1 : lb_regular_file_open(path);
	char data[PEM_BYTES_MAX];
	size_t size = 0;
	bool found;

	if (fd >= 0)
		(void)lb_read_all(fd, data, sizeof(data), &size);
	found = size && memmem(data, size, text, strlen(text));
	explicit_bzero(data, size);
	return found;
}

static bool crt_loads(const struct lb_stmt *s, const char *kind)
{
	const struct lb_stmt *extra = lb_haproxy_global(s, "ssl-load-extra-files");

	return !extra || lb_stmt_search(extra, 1, lb_job_print(s->job, "all|%s", kind));
}

/* The file of <kind>, such as "ocsp", that HAProxy loads with the certificate <path>; or NULL. */
static const char *crt_beside(const struct lb_stmt *s, const char *path, const char *kind)
{
	size_t size = strlen(path);

	if (lb_haproxy_global(s, "ssl-load-extra-del-ext") &&
	    !strcmp(strrchr(path, '.') ?: "", ".crt"))
		size -= strlen(".crt");
	path = lb_job_print(s->job, "%.*s.%s", (int)size, path, kind);
	return crt_loads(s, kind) && crt_type(s, path) ? path : NULL;
}

const char *lb_haproxy_key_file(const struct lb_stmt *s, const char *path)
{
	return crt_contains(s, path, "PRIVATE KEY-----") ? NULL : crt_beside(s, path, "key");
}

const char *lb_haproxy_ca_file(const struct lb_haproxy_option *o)
{
	const char *path = lb_haproxy_path(o->s, "ca-base", o->value);

	if (o->value[0] == '@' || crt_type(o->s, path) == S_IFDIR)
		lb_remark_outage(o->s, "`%s` must be one file: join the files of %.80s", o->name,
				 o->value);
	return path;
}

/* What a certificate brings with it for the whole block. */
static void crt_look_into(struct lb_node *tls, const struct lb_stmt *s, const char *path)
{
	if (crt_beside(s, path, "sctl"))
		lb_remark_differs(s, "`crt`: the timestamps (.sctl) of %s are no longer sent",
				  path);
	/* HAProxy only warns about a response that it cannot use. */
	if (!lb_node_get(tls, "ocsp_optional") && crt_beside(s, path, "ocsp"))
		lb_node_word(tls, "ocsp_optional", "true");
	if (!lb_node_get(tls, "dhparam") && crt_contains(s, path, "BEGIN DH PARAMETERS"))
		lb_node_text(tls, "dhparam", path);
}

/* HAProxy selects a certificate by its common name too. The default one needs no name. */
static void crt_check_common_name(const struct lb_node *tls, const struct lb_stmt *s,
				  const char *path, bool is_first)
{
	const char *name = is_first && !lb_node_get(tls, "strict_sni")
				   ? NULL
				   : lb_files_unused_name(s->job, path);

	if (name)
		lb_remark_outage(s,
				 "clients that ask for %.80s no longer get %.200s unless you list "
				 "its `names`: that is only its common name",
				 name, path);
}

/* <names> replace those of the certificate, unless there are none. */
static struct lb_node *crt_add_entry(struct lb_node *tls, const char *path,
				     const struct lb_array *names)
{
	bool is_first = !lb_node_get(tls, "cert") && !lb_node_get(tls, "certificates");
	struct lb_node *to = is_first && !names->count ? tls : lb_node_map(tls, "certificates[]");

	lb_node_text(to, "cert", path);
	for (size_t i = 0; i < names->count; i++)
		lb_node_text(to, "names[]", names->at[i]);
	return to;
}

static void crt_add_file(struct lb_node *tls, const struct lb_stmt *s, const char *path,
			 const struct lb_array *names)
{
	const char *key = lb_haproxy_key_file(s, path), *ocsp = crt_beside(s, path, "ocsp");
	struct lb_node *to = crt_add_entry(tls, path, names);

	if (key)
		lb_node_text(to, "key", key);
	if (ocsp)
		lb_node_text(to, "ocsp", ocsp);
	crt_look_into(tls, s, path);
	if (!names->count)
		crt_check_common_name(tls, s, path, to == tls);
}

/* The daemon reads a folder as HAProxy does by default. Otherwise its present files are listed. */
static void crt_add_folder(struct lb_node *tls, const struct lb_stmt *s, const char *path,
			   const struct lb_array *names)
{
	const struct lb_stmt *unusual = lb_haproxy_global(s, "ssl-load-extra-*");
	struct lb_array files = lb_source_glob(
		s, lb_job_print(s->job, "%s%s*", path, path[strlen(path) - 1] == '/' ? "" : "/"));
	bool is_first = false;

	if (unusual)
		lb_remark_note(s, "the output has the present files of %s, not the folder", path);
	else
		is_first = crt_add_entry(tls, path, names) == tls;
	for (size_t i = 0; i < files.count; i++) {
		if (lb_word_among(strrchr(files.at[i], '.') ?: "", ".key|.ocsp|.issuer|.sctl") ||
		    crt_type(s, files.at[i]) != S_IFREG)
			continue;
		if (unusual) {
			crt_add_file(tls, s, files.at[i], names);
			continue;
		}
		crt_look_into(tls, s, files.at[i]);
		if (!names->count)
			crt_check_common_name(tls, s, files.at[i], is_first);
		is_first = false;
	}
}

/* A path that does not exist stands for PATH.ecdsa and PATH.rsa. Returns whether there are any. */
static bool crt_add_bundle(struct lb_node *tls, const struct lb_stmt *s, const char *path,
			   const struct lb_array *names)
{
	static const char *const types[] = {"dsa", "ecdsa", "rsa"};
	bool found = false;

	for (size_t i = 0; i < LB_ARRAY_SIZE(types) && crt_loads(s, "bundle"); i++) {
		const char *file = lb_job_print(s->job, "%s.%s", path, types[i]);

		if (!crt_type(s, file))
			continue;
		crt_add_file(tls, s, file, names);
		found = true;
	}
	return found;
}

static void crt_add(struct lb_node *tls, const struct lb_stmt *s, const char *word,
		    const struct lb_array *names)
{
	const char *path = lb_haproxy_path(s, "crt-base", word);
	mode_t type = crt_type(s, path);

	if (word[0] == '@')
		lb_remark_outage(s, "`crt` cannot come from a `crt-store`: name the files of %.80s",
				 word);
	if (type == S_IFDIR)
		crt_add_folder(tls, s, path, names);
	else if (type || !crt_add_bundle(tls, s, path, names))
		crt_add_file(tls, s, path, names);
}

/* A line is `FILE [OPTIONS] NAME..`. HAProxy skips one that begins with a CR. */
static void crt_add_line(struct lb_node *tls, const struct lb_stmt *s, const char *list,
			 const char *line)
{
	const char *end = strrchr(line, ']');
	struct lb_array words = lb_word_split(s->job, line, " \t\r["), filters = words, names = {0};

	if (!words.count || *line == '\r' || *(char *)words.at[0] == '#')
		return;
	if (end) {
		filters = lb_word_split(s->job, end + 1, " \t\r");
		lb_remark(strstr(line, "verify") ? LB_RANK_SECURITY : LB_RANK_OTHER, s,
			  "`crt-list`: the options in %s are left out; those of `bind` hold", list);
	}
	for (size_t i = !end; i < filters.count; i++)
		if (*(char *)filters.at[i] != '!')
			lb_job_push(s->job, &names, filters.at[i]);
		else
			lb_remark_security(s, "`crt-list`: the names with ! in %s are left out",
					   list);
	crt_add(tls, s, words.at[0], &names);
}

static void crt_add_list(struct lb_node *tls, const struct lb_stmt *s, const char *word)
{
	const char *path = lb_haproxy_path(s, "", lb_stmt_fixed(s, word));
	struct lb_array sources = lb_source_include(s, NULL, path), lines;

	if (!sources.count)
		return;
	lines = lb_word_split(s->job, ((struct lb_source *)sources.at[0])->text_with_cr, "\n");
	lb_remark_note(s, "the output has the present entries of %s, not the file", path);
	for (size_t i = 0; i < lines.count; i++)
		crt_add_line(tls, s, path, lines.at[i]);
}

void lb_haproxy_certificates(struct lb_node *tls, const struct lb_array *options)
{
	struct lb_array own = {0}, any = {0};

	lb_job_push(tls->from->job, &any, "*");
	for (size_t i = 0; i < options->count; i++) {
		const struct lb_haproxy_option *o = options->at[i];

		if (!strcmp(o->name, "default-crt"))
			crt_add(tls, o->s, o->value, &any);
		if (lb_word_among(o->name, "crt|default-crt"))
			crt_add(tls, o->s, o->value, &own);
		else if (!strcmp(o->name, "crt-list"))
			crt_add_list(tls, o->s, o->value);
	}
}
