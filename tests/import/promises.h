/* SPDX-License-Identifier: MIT */
/* Runs lb-import on bytes in memory, for its unit tests and its fuzzer. */
#ifndef LB_TESTS_IMPORT_PROMISES_H
#define LB_TESTS_IMPORT_PROMISES_H

#include <stdlib.h>
#include <string.h>

#include "config/load.h"
#include "tools/lb-import/import.h"

struct imported {
	enum lb_import_result result;
	char *yaml, *remarks;
	struct lb_config *config; /* NULL: there is no output, or it does not load */
	char problem[512];        /* why it does not load */
};

static inline struct imported import_input(const struct lb_import_input *input)
{
	struct lb_config_notices notices = {0};
	struct imported i = {0};
	size_t yaml_size = 0, remarks_size = 0;
	FILE *out = open_memstream(&i.yaml, &yaml_size);
	FILE *err = open_memstream(&i.remarks, &remarks_size);

	if (!out || !err)
		abort();
	i.result = lb_import(input, out, err);
	fclose(out);
	fclose(err);
	if (yaml_size && lb_config_parse(&i.config, i.yaml, yaml_size, &notices))
		for (size_t n = notices.count; n--;)
			if (notices.items[n].severity == LB_CONFIG_ERROR)
				lb_config_notice_format(&notices.items[n], NULL, i.problem,
							sizeof(i.problem));
	lb_config_notices_fini(&notices);
	return i;
}

static inline struct imported import_bytes(const char *data, size_t size)
{
	static char name[] = "original";
	char *paths[] = {name};

	return import_input(&(struct lb_import_input){
		.paths = paths, .paths_count = 1, .data = data, .size = size});
}

static inline void imported_fini(struct imported *i)
{
	lb_config_free(&i->config);
	free(i->yaml);
	free(i->remarks);
}

/* The promise that <i> breaks, or NULL. */
static inline const char *broken_promise(const struct imported *i)
{
	for (const char *line = i->remarks; *line; line = strchr(line, '\n') + 1) {
		if (strncmp(line, "original:", 9) && i->result != LB_IMPORT_FAILED)
			return "each remark names its file";
		if (!strchr(line, '\n'))
			return "each remark is a line";
	}
	if (strpbrk(i->remarks, "\1\033\r") || strpbrk(i->yaml, "\1\033\r"))
		return "text of the original stays text";
	if (i->result == LB_IMPORT_FAILED)
		return i->yaml[0] || !i->remarks[0] ? "a failure has a message and no output"
						    : NULL;
	if (i->result == LB_IMPORT_DIFFERS &&
	    !(strstr(i->remarks, "differs:") && strstr(i->yaml, "differs:")))
		return "a difference is named twice";
	/* Variables have no value here, and names no address. */
	return i->config || strstr(i->yaml, "!env") || strstr(i->problem, "only in a file")
		       ? NULL
		       : i->problem;
}

#endif
