/* SPDX-License-Identifier: MIT */
/* Translates the configuration of another load balancer into lb.yaml. */
#ifndef LB_IMPORT_IMPORT_H
#define LB_IMPORT_IMPORT_H

#include <stdbool.h>
#include <stddef.h>
#include <stdio.h>

/* These are the exit codes of lb-import. */
enum lb_import_result {
	LB_IMPORT_SAME = 0,
	LB_IMPORT_FAILED = 1,
	LB_IMPORT_DIFFERS = 2,
};

enum lb_import_format {
	LB_IMPORT_GUESS = 0,
	LB_IMPORT_HAPROXY,
	LB_IMPORT_NGINX,
	LB_IMPORT_KEEPALIVED,
	LB_IMPORT_FORMATS_
};

/* The words for `--from`, by enum lb_import_format. */
extern const char *const lb_import_format_names[LB_IMPORT_FORMATS_];

struct lb_import_input {
	enum lb_import_format format;
	char *const *paths; /* files and folders that together are one configuration */
	size_t paths_count;
	bool without_defaults; /* the output is for `include`: see includable.h */
	/* If not NULL: the contents of the one file. No file and no variable is read then. */
	const char *data;
	size_t size;
};

/* Writes lb.yaml to <out> and the remarks to <err>. After a failure, <out> has got nothing. */
enum lb_import_result lb_import(const struct lb_import_input *input, FILE *out, FILE *err);

#endif
