/* SPDX-License-Identifier: MIT */
/*
 * See prefix_file.h. The reader must never skip a line that it does not understand: it could be the
 * entry that matters.
 */
#include "config/prefix_file.h"

#include <errno.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdlib.h>
#include <string.h>

#include "base/array.h"
#include "base/blank.h"

/* Longer than any valid line. The limit keeps a file without newlines from filling the memory. */
#define LINE_MAX_BYTES 512u

/* Removes what spreadsheets write around the only value of a line: quotation marks, commas. */
static void list_strip_cell(const char **entry, size_t *size)
{
	while (*size && (*entry)[*size - 1] == ',') {
		--*size;
		lb_blank_trim(entry, size);
	}
	if (*size >= 2 && **entry == '"' && (*entry)[*size - 1] == '"') {
		++*entry;
		*size -= 2;
	}
}

/* Returns the entry in <line> without comment and blanks; NULL when the line has none. */
static char *list_entry_of(char *line)
{
	size_t size = strcspn(line, "#;");
	const char *entry = line;

	lb_blank_trim(&entry, &size);
	list_strip_cell(&entry, &size);
	line += entry - line;
	line[size] = '\0';
	return size ? line : NULL;
}

/* Says that <entry> is no prefix. Names the first byte that is not ASCII: editors may hide it. */
static void list_describe_entry(const char *entry, char *text, size_t size)
{
	char meant[LB_PREFIX_STR_MAX];
	const char *c = entry;
	struct lb_prefix p;
	int n;

	if (!lb_prefix_parse_netmask(entry, &p)) {
		snprintf(text, size, "'%.64s' has a netmask: write %s", entry,
			 lb_prefix_format(&p, meant));
		return;
	}
	while (*c && (unsigned char)*c < 0x80)
		c++;
	n = snprintf(text, size, "'%.64s' is neither an address nor a prefix such as 10.0.0.0/8",
		     entry);
	if (*c && n > 0 && (size_t)n < size)
		snprintf(text + n, size - (size_t)n, "; byte 0x%02x follows '%.*s'",
			 (unsigned char)*c, c - entry < 48 ? (int)(c - entry) : 48, entry);
}

/*
 * Says that <entry>, which stands for <p>, has host bits. In a list that a program wrote, that may
 * mean that the file ends in the middle of an entry: 10.1.2.0/2 is the beginning of 10.1.2.0/24.
 */
static void list_describe_host_bits(const char *entry, const struct lb_prefix *p, bool ends_file,
				    char *text, size_t size)
{
	char meant[LB_PREFIX_STR_MAX];

	snprintf(text, size,
		 "'%.64s' is not a network address: write %s, or %.*s for this address alone%s",
		 entry, lb_prefix_format(p, meant), (int)strcspn(entry, "/"), entry,
		 ends_file ? "; or is the rest of the file missing?" : "");
}

/* <last>: the file ends with this line, which has no newline. */
static int list_read_line(struct lb_prefixes *list, char *line, bool last, char *text, size_t size)
{
	struct lb_prefix p;
	char *entry;

	entry = list_entry_of(line);
	if (!entry)
		return 0;
	if (lb_prefix_parse(entry, &p)) {
		list_describe_entry(entry, text, size);
		return -EINVAL;
	}
	if (lb_prefix_has_host_bits(entry)) {
		list_describe_host_bits(entry, &p, last, text, size);
		return -EINVAL;
	}
	if (list->count == LB_PREFIX_FILE_MAX) {
		snprintf(text, size, "more than %u entries", LB_PREFIX_FILE_MAX);
		return -EINVAL;
	}
	return LB_ARRAY_APPEND(list->all, list->count, p);
}

/*
 * Reads the next line, without its end, which is a newline, a carriage return or both. Returns 1; 0
 * at the end of the file; -EINVAL when the line is too long or has a NUL.
 */
static int list_next_line(FILE *in, char *buf, size_t size)
{
	size_t n = 0;
	int c;

	while ((c = getc_unlocked(in)) != EOF && c != '\n' && c != '\r') {
		if (!c || n == size - 1)
			return -EINVAL;
		buf[n++] = (char)c;
	}
	buf[n] = '\0';
	if (c == '\r') {
		int next = getc_unlocked(in);

		if (next != '\n' && next != EOF)
			(void)ungetc(next, in);
	}
	return n || c != EOF;
}

/* Whether the line that could not be read begins with the mark of UTF-16. */
static bool list_is_utf16(const char *line)
{
	return !memcmp(line, "\xff\xfe", 2) || !memcmp(line, "\xfe\xff", 2);
}

int lb_prefix_file_read(FILE *in, struct lb_prefixes *ret, size_t *line, char *text, size_t size)
{
	char buf[LINE_MAX_BYTES] = "";
	struct lb_prefixes list = {};
	int err = 0, got;

	*line = 0;
	while (!err && (got = list_next_line(in, buf, sizeof(buf)))) {
		++*line;
		if (got > 0) {
			err = list_read_line(&list, buf, feof(in), text, size);
			continue;
		}
		if (*line == 1 && list_is_utf16(buf))
			snprintf(text, size, "this is UTF-16: save the file as UTF-8");
		else
			snprintf(text, size, "is longer than %u bytes, or is not text",
				 LINE_MAX_BYTES - 1);
		err = got;
	}
	if (!err && ferror(in))
		err = errno ? -errno : -EIO;
	if (err) {
		lb_prefixes_free(&list);
		return err;
	}
	*ret = list;
	return 0;
}

void lb_prefixes_free(struct lb_prefixes *p)
{
	free(p->all);
	*p = (struct lb_prefixes){};
}
