/* SPDX-License-Identifier: MIT */
/*
 * Formats messages about the configuration. They quote a file that may be hostile, so characters
 * that could steer a terminal or split a log line are replaced.
 */
#include "config/config_notices.h"

#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include "base/blank.h"
#include "base/plural.h"

/* Longest message: two excerpts of the file and a sentence. */
#define TEXT_MAX 512

/*
 * Returns a copy of <text> in which control characters are replaced: C0, DEL, and C1 in its
 * two-byte UTF-8 form. Characters that nobody sees, but that matter to a parser, are written as
 * <U+00A0>.
 */
static char *notices_make_printable(const char *text)
{
	char *result = NULL;
	size_t size = 0, n;
	FILE *out = open_memstream(&result, &size);

	if (!out)
		return NULL;
	for (const char *p = text, *end = text + strlen(text); p < end; p += n) {
		const unsigned char *c = (const unsigned char *)p;
		uint32_t code;

		n = lb_blank_odd(p, (size_t)(end - p), &code);
		if (n) {
			fprintf(out, "<U+%04X>", code);
			continue;
		}
		n = 1;
		if (*c < 0x20 || *c == 0x7f) {
			fputc('?', out);
		} else if (c[0] == 0xc2 && c[1] >= 0x80 && c[1] < 0xa0) {
			fputs("??", out);
			n = 2;
		} else {
			fputc(*c, out);
		}
	}
	if (fclose(out)) {
		free(result);
		return NULL;
	}
	return result;
}

static struct lb_config_notice *notices_append(struct lb_config_notices *n)
{
	struct lb_config_notice *items = n->items;

	/* The array doubles when <count> is a power of two: no capacity needs to be stored. */
	if ((n->count & (n->count - 1)) == 0) {
		items = realloc(items, (n->count ? n->count * 2 : 1) * sizeof(*items));
		if (!items)
			return NULL;
		n->items = items;
	}
	return &items[n->count];
}

void lb_config_notices_add(struct lb_config_notices *n, enum lb_config_severity severity,
			   uint32_t line, uint32_t column, const char *key, const char *fmt, ...)
{
	struct lb_config_notice *notice;
	char text[TEXT_MAX];
	va_list ap;

	if (severity == LB_CONFIG_ERROR ? n->errors++ >= LB_CONFIG_ERRORS_KEPT
					: n->warnings++ >= LB_CONFIG_WARNINGS_KEPT)
		return;
	notice = notices_append(n);
	if (!notice) {
		n->out_of_memory = true;
		return;
	}
	va_start(ap, fmt);
	vsnprintf(text, sizeof(text), fmt, ap);
	va_end(ap);

	*notice = (struct lb_config_notice){
		.severity = severity,
		.line = line,
		.column = column,
		.key = key ? notices_make_printable(key) : NULL,
		.text = notices_make_printable(text),
	};
	if (!notice->text || (key && !notice->key)) {
		free(notice->key);
		free(notice->text);
		n->out_of_memory = true;
		return;
	}
	n->count++;
}

static int notices_compare(const void *left, const void *right)
{
	const struct lb_config_notice *a = left, *b = right;

	if (a->line != b->line)
		return a->line < b->line ? -1 : 1;
	if (a->column != b->column)
		return a->column < b->column ? -1 : 1;
	if (a->severity != b->severity)
		return a->severity < b->severity ? -1 : 1;
	return strcmp(a->text, b->text);
}

void lb_config_notices_sort(struct lb_config_notices *n)
{
	if (n->count)
		qsort(n->items, n->count, sizeof(*n->items), notices_compare);
}

int lb_config_notice_format(const struct lb_config_notice *notice, const char *path, char *buf,
			    size_t size)
{
	char place[32] = "";

	if (notice->line)
		snprintf(place, sizeof(place), "%u:%u: ", notice->line, notice->column);
	return snprintf(buf, size, "%s%s%s%s%s%s%s", path ? path : "",
			!path          ? ""
			: notice->line ? ":"
				       : ": ",
			place, notice->severity == LB_CONFIG_ERROR ? "" : "warning: ",
			notice->key ? notice->key : "", notice->key ? ": " : "", notice->text);
}

void lb_config_notices_print(const struct lb_config_notices *n, const char *path, FILE *out)
{
	for (size_t i = 0; i < n->count; i++) {
		char line[2 * TEXT_MAX];

		lb_config_notice_format(&n->items[i], path, line, sizeof(line));
		fprintf(out, "%s\n", line);
	}
	if (n->errors > LB_CONFIG_ERRORS_KEPT)
		fprintf(out, "%s%s%s\n", path ? path : "", path ? ": " : "",
			LB_COUNTED(n->errors - LB_CONFIG_ERRORS_KEPT, "more error"));
	if (n->warnings > LB_CONFIG_WARNINGS_KEPT)
		fprintf(out, "%s%s%s\n", path ? path : "", path ? ": " : "",
			LB_COUNTED(n->warnings - LB_CONFIG_WARNINGS_KEPT, "more warning"));
}

void lb_config_notices_fini(struct lb_config_notices *n)
{
	for (size_t i = 0; i < n->count; i++) {
		free(n->items[i].key);
		free(n->items[i].text);
	}
	free(n->items);
	*n = (struct lb_config_notices){0};
}
