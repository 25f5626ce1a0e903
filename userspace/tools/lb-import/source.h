/* SPDX-License-Identifier: MIT */
/* Reads the files of the original, within limits that hold for all of them together. */
#ifndef LB_IMPORT_SOURCE_H
#define LB_IMPORT_SOURCE_H

#include <sys/types.h>

#include "tools/lb-import/statement.h"

#define LB_SOURCE_BYTES_MAX (8u * 1024 * 1024)
#define LB_SOURCE_FILES_MAX 8192u
#define LB_SOURCE_DEPTH_MAX 16u

struct lb_source {
	struct lb_job *job;
	const char *path;
	const char *text; /* without byte order mark, carriage returns and control characters */
	/* The same with each CR that no LF follows. HAProxy's kinds of files differ about it. */
	const char *text_with_cr;
	const struct lb_source *includer;
	unsigned int depth;
	dev_t device;
	ino_t inode;
};

/* Whether the character <c> follows a CR in its line. Only LF ends a line in the originals. */
static inline bool lb_source_is_behind_cr(int previous, int c)
{
	return previous == '\r' && c != '\r' && c != '\n';
}

/* A file of the command line, which may be a pipe; "-" is standard input. */
struct lb_source *lb_source_open(struct lb_job *job, const char *path);
struct lb_source *lb_source_of_bytes(struct lb_job *job, const char *path, const char *data,
				     size_t size);

/*
 * The files that <path> of the command line stands for. Those of a folder are the ones that match
 * the first of <patterns>, a list like "*.cfg|*.conf", that matches any.
 */
struct lb_array lb_source_expand(const struct lb_stmt *s, const char *path, const char *patterns);
/* The file <name> in the folder above <file>, if it is there and not beside it; else <file>. */
const char *lb_source_main_of(struct lb_job *job, const char *file, const char *name);
bool lb_source_is_missing(const struct lb_job *job, const char *path);

/* The paths that match <pattern>, in order. A folder that cannot be read is a difference of <s>. */
struct lb_array lb_source_glob(const struct lb_stmt *s, const char *pattern);
/* <path> as seen from the folder of the file <beside>. */
const char *lb_source_beside(struct lb_job *job, const char *beside, const char *path);
/* <path> from the root on, if it exists: the daemon has another working directory. */
const char *lb_source_absolute(struct lb_job *job, const char *path);

/*
 * The files that the statement <s> in <includer> names by <pattern>, as struct lb_source. A file
 * that is missing is a difference. A circle ends the job. <includer> may be NULL.
 */
struct lb_array lb_source_include(const struct lb_stmt *s, const struct lb_source *includer,
				  const char *pattern);
/*
 * Reports <source>, which <s> names, if it has only comments. Such a file waits to be filled, and
 * the output keeps no trace of it.
 */
void lb_source_report_empty(const struct lb_stmt *s, const struct lb_source *source);

#endif
