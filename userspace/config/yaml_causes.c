/* SPDX-License-Identifier: MIT */
/* See config/yaml_causes.h. The text is no valid YAML, and may be no valid UTF-8. */
#include "config/yaml_causes.h"

#include <stdint.h>
#include <stdio.h>
#include <string.h>

#include "base/blank.h"

struct lb_yaml_place lb_yaml_place_of(const char *data, size_t size, size_t offset)
{
	struct lb_yaml_place mark = {0};

	for (size_t i = 0; i < offset && i < size; i++) {
		if (data[i] == '\n') {
			mark.line++;
			mark.column = 0;
		} else if (((unsigned char)data[i] & 0xc0) != 0x80) {
			mark.column++;
		}
	}
	return mark;
}

bool lb_yaml_is_indented_by_tab(const char *data, size_t size, size_t line)
{
	const char *c = data, *end = data + size;

	while (line-- && c < end) {
		c = memchr(c, '\n', (size_t)(end - c));
		if (!c)
			return false;
		c++;
	}
	while (c < end && *c == ' ')
		c++;
	return c < end && *c == '\t';
}

/* Returns the length of the line at <at> without its comment. */
static size_t causes_length_of_text(const char *at, size_t left)
{
	const char *stop = memchr(at, '\n', left);
	size_t length = stop ? (size_t)(stop - at) : left;

	for (size_t i = 0; i < length; i++)
		if (at[i] == '#' && (!i || at[i - 1] == ' ' || at[i - 1] == '\t'))
			return i;
	return length;
}

/*
 * Finds a character that looks like a space, but is none for YAML, in the line <line> or in the
 * last line with text before it. libyaml stumbles over it only later. Returns its offset; SIZE_MAX:
 * there is none.
 */
static size_t causes_find_odd_blank(const char *data, size_t size, size_t line, uint32_t *code)
{
	size_t found = SIZE_MAX, begin = 0;

	for (size_t number = 0; number <= line && begin < size; number++) {
		const char *at = data + begin, *stop = memchr(at, '\n', size - begin);
		size_t length = causes_length_of_text(at, size - begin);

		/* This line has text, so those before it do not matter, but for the last one. */
		if (length && number < line)
			found = SIZE_MAX;
		/* A byte order mark at the beginning of the file does no harm. */
		for (size_t i = begin ? 0 : 3; i < length && found == SIZE_MAX; i++)
			if (lb_blank_odd(at + i, length - i, code))
				found = begin + i;
		begin = stop ? (size_t)(stop - data) + 1 : size;
	}
	return found;
}

void lb_yaml_suspect_odd_blank(const char *data, size_t size, size_t line, char *buf, size_t room)
{
	uint32_t code = 0;
	size_t found = causes_find_odd_blank(data, size, line, &code);
	struct lb_yaml_place mark;

	*buf = '\0';
	if (found == SIZE_MAX)
		return;
	mark = lb_yaml_place_of(data, size, found);
	snprintf(buf, room, "; %s (U+%04X) in line %zu, column %zu is no space for YAML",
		 lb_blank_name(code), code, mark.line + 1, mark.column + 1);
}
