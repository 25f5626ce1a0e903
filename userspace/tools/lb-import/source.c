/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/source.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#include "base/cleanup.h"
#include "base/regular_file.h"
#include "tools/lb-import/remarks.h"

#define GLOB_STEPS 50000 /* what a look into a large folder costs */

static _Noreturn void source_too_large(struct lb_job *job, const char *path)
{
	lb_job_fail(job, "%s: too large: all files together may have %u bytes", path,
		    LB_SOURCE_BYTES_MAX);
}

struct lb_source *lb_source_of_bytes(struct lb_job *job, const char *path, const char *data,
				     size_t size)
{
	struct lb_source *source = lb_job_new(job, struct lb_source);
	size_t i = size >= 3 && !memcmp(data, "\xef\xbb\xbf", 3) ? 3 : 0;
	uint32_t line = 1;
	bool is_reported = false;
	char *to, *with_cr;

	job->bytes_read += size;
	if (job->bytes_read > LB_SOURCE_BYTES_MAX)
		source_too_large(job, path);
	if (size >= 2 && (!memcmp(data, "\xff\xfe", 2) || !memcmp(data, "\xfe\xff", 2)))
		lb_job_fail(job, "%s:1: the file is in UTF-16: save it as UTF-8", path);
	to = lb_job_alloc(job, size + 1);
	with_cr = memchr(data, '\r', size) ? lb_job_alloc(job, size + 1) : to;
	*source = (struct lb_source){.job = job, .path = path, .text = to, .text_with_cr = with_cr};
	for (; i < size; i++) {
		char c = data[i];

		if (c == '\r' && i + 1 < size && data[i + 1] == '\n')
			continue;
		if (c == '\0' || c == LB_MARK)
			lb_job_fail(job, "%s:%u: this is no text file", path, line);
		if (!is_reported && i && lb_source_is_behind_cr(data[i - 1], c)) {
			lb_remark_security(lb_stmt_new(job, path, line),
					   "a CR alone begins no new line, as in the original, so "
					   "what follows may be lost: end the lines with LF");
			is_reported = true;
		}
		line += c == '\n';
		*to++ = c == '\r' || c == '\f' || c == '\v' ? ' ' : c;
		*with_cr++ = c == '\r' ? c : to[-1];
	}
	return source;
}

static int source_open_fd(const char *path, bool included)
{
	int fd;

	if (included)
		return lb_regular_file_open(path);
	fd = strcmp(path, "-") ? open(path, O_RDONLY | O_CLOEXEC) : dup(STDIN_FILENO);
	return fd < 0 ? -errno : fd;
}

/* Returns 0 or -errno. Only the user may name a pipe: one in an include could block for good. */
static int source_read(struct lb_job *job, const char *path, bool included, struct lb_source **ret)
{
	size_t room = LB_SOURCE_BYTES_MAX + 1, size = 0;
	struct stat st = {0};
	char *data;
	int fd, err;

	if (++job->files_read > LB_SOURCE_FILES_MAX)
		lb_job_fail(job, "%s: more than %u files are included", path, LB_SOURCE_FILES_MAX);
	if (job->isolated)
		return -ENOENT;
	if (!stat(path, &st) && S_ISREG(st.st_mode) && strcmp(path, "-")) {
		if (st.st_size > LB_SOURCE_BYTES_MAX)
			source_too_large(job, path);
		room = (size_t)st.st_size + 1;
	}
	data = lb_job_alloc(job, room);
	fd = source_open_fd(path, included);
	if (fd < 0)
		return fd;
	err = lb_read_all(fd, data, room, &size);
	close(fd);
	if (err == -EFBIG)
		source_too_large(job, path);
	if (err)
		return err;
	*ret = lb_source_of_bytes(job, path, data, size);
	(*ret)->device = st.st_dev;
	(*ret)->inode = st.st_ino;
	return 0;
}

static const char *source_problem(int err)
{
	return err == -ENOTSUP ? "not a regular file" : strerrordesc_np(-err);
}

struct lb_source *lb_source_open(struct lb_job *job, const char *path)
{
	struct lb_source *source = NULL;
	int err = source_read(job, path, false, &source);

	if (err)
		lb_job_fail(job, "%s: cannot be read: %s", path, source_problem(err));
	return source;
}

static int source_glob_error(const char *path, int err)
{
	return err == EACCES;
}

struct lb_array lb_source_glob(const struct lb_stmt *s, const char *pattern)
{
	struct lb_job *job = s->job;
	struct lb_array paths = {0};
	int err;

	lb_job_spend(job, GLOB_STEPS);
	if (job->isolated)
		return paths;
	globfree(&job->found);
	job->found = (glob_t){0};
	err = glob(pattern, 0, source_glob_error, &job->found);
	if (err && err != GLOB_NOMATCH)
		lb_remark_outage(s, "the folder of %s cannot be read", pattern);
	for (size_t i = 0; i < job->found.gl_pathc; i++)
		lb_job_push(job, &paths, lb_job_print(job, "%s", job->found.gl_pathv[i]));
	return paths;
}

const char *lb_source_beside(struct lb_job *job, const char *beside, const char *path)
{
	const char *slash = strrchr(beside, '/');

	if (path[0] == '/' || !slash)
		return path;
	return lb_job_print(job, "%.*s/%s", (int)(slash - beside), beside, path);
}

const char *lb_source_absolute(struct lb_job *job, const char *path)
{
	char folder[PATH_MAX];

	if (path[0] == '/' || job->isolated || access(path, F_OK) ||
	    !getcwd(folder, sizeof(folder)))
		return path;
	return lb_job_print(job, "%s/%s", folder[1] ? folder : "", path);
}

static bool source_is(const char *path, mode_t type)
{
	struct stat st;

	return !stat(path, &st) && (st.st_mode & S_IFMT) == type;
}

bool lb_source_is_missing(const struct lb_job *job, const char *path)
{
	return job->isolated || (access(path, F_OK) && errno == ENOENT);
}

/* <folder> and <pattern> as one pattern, in which the folder's name stands for itself. */
static const char *source_pattern_in(struct lb_job *job, const char *folder, const char *pattern)
{
	struct lb_buffer b = {.job = job};

	for (; *folder; folder++) {
		lb_buffer_put(&b, strchr("*?[\\", *folder) ? "\\" : "");
		lb_buffer_add(&b, folder, 1);
	}
	if (!b.text)
		return pattern;
	return lb_job_print(job, "%s%s%s", b.text, b.text[b.size - 1] == '/' ? "" : "/", pattern);
}

struct lb_array lb_source_expand(const struct lb_stmt *s, const char *path, const char *patterns)
{
	struct lb_array files = {0}, choices = lb_word_split(s->job, patterns, "|");

	if (s->job->isolated || !strcmp(path, "-") || !source_is(path, S_IFDIR)) {
		lb_job_push(s->job, &files, path);
		return files;
	}
	for (size_t i = 0; i < choices.count && !files.count; i++) {
		struct lb_array found =
			lb_source_glob(s, source_pattern_in(s->job, path, choices.at[i]));

		for (size_t j = 0; j < found.count; j++)
			if (source_is(found.at[j], S_IFREG))
				lb_job_push(s->job, &files, found.at[j]);
	}
	if (!files.count)
		lb_job_fail(s->job, "%s: this folder has no readable file named like %s", path,
			    patterns);
	return files;
}

const char *lb_source_main_of(struct lb_job *job, const char *file, const char *name)
{
	const char *above = lb_source_beside(job, file, lb_job_print(job, "../%s", name));
	char resolved[PATH_MAX];

	if (job->isolated || !strcmp(file, "-") ||
	    source_is(lb_source_beside(job, file, name), S_IFREG) || !source_is(above, S_IFREG) ||
	    !realpath(lb_source_beside(job, above, "."), resolved))
		return file;
	return lb_job_print(job, "%s/%s", resolved, name);
}

static void source_enter(const struct lb_stmt *s, struct lb_source *source,
			 const struct lb_source *includer)
{
	source->includer = includer;
	source->depth = includer ? includer->depth + 1 : 0;
	for (const struct lb_source *above = includer; above; above = above->includer)
		if (above->inode == source->inode && above->device == source->device)
			lb_stmt_fail(s, "the includes form a circle: %s includes itself",
				     source->path);
	if (source->depth > LB_SOURCE_DEPTH_MAX)
		lb_stmt_fail(s, "includes are nested more than %u deep", LB_SOURCE_DEPTH_MAX);
}

struct lb_array lb_source_include(const struct lb_stmt *s, const struct lb_source *includer,
				  const char *pattern)
{
	struct lb_array paths = {0}, sources = {0};
	struct lb_job *job = s->job;

	if (strpbrk(pattern, "*?["))
		paths = lb_source_glob(s, pattern);
	else
		lb_job_push(job, &paths, pattern);
	if (!paths.count)
		lb_remark_note(s, "%s matches no file on this host", pattern);
	for (size_t i = 0; i < paths.count; i++) {
		struct lb_source *source = NULL;
		int err = source_read(job, paths.at[i], true, &source);

		if (err) {
			/* The file may have rules that refuse clients. */
			lb_remark_security(s, "%s is left out: %s", (char *)paths.at[i],
					   source_problem(err));
			continue;
		}
		source_enter(s, source, includer);
		lb_job_push(job, &sources, source);
	}
	return sources;
}

void lb_source_report_empty(const struct lb_stmt *s, const struct lb_source *source)
{
	const char *at = source->text;

	while (*(at += strspn(at, " \t\n")) == '#')
		at = strchrnul(at, '\n');
	if (!*at)
		lb_remark_security(s, "%s is empty, and entries that it gets later have no effect",
				   source->path);
}
