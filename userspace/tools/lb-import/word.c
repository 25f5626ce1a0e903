/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/word.h"

#include <ctype.h>
#include <string.h>

void lb_word_add_byte(struct lb_buffer *b, char byte)
{
	if (byte == '\0' || byte == LB_MARK)
		lb_buffer_add(b, (char[]){LB_MARK, (char)('0' + byte)}, 2);
	else
		lb_buffer_add(b, &byte, 1);
}

void lb_word_add_variable(struct lb_buffer *b, const char *name, const char *fallback)
{
	lb_buffer_put(b, lb_job_print(b->job, "%c{%s%s%s}", LB_MARK, name, fallback ? ":-" : "",
				      fallback ?: ""));
}

bool lb_word_has_variable(const char *word)
{
	return strstr(word, (char[]){LB_MARK, '{', '\0'});
}

bool lb_word_among(const char *word, const char *list)
{
	for (const char *end; *list; list = end + !!*end) {
		size_t size;

		end = strchrnul(list, '|');
		size = (size_t)(end - list);
		if (size > 1 && end[-1] == '*' ? !strncmp(word, list, size - 1)
					       : !strncmp(word, list, size) && !word[size])
			return true;
	}
	return false;
}

const char *lb_word_after(const char *word, const char *prefix)
{
	size_t size = strlen(prefix);

	return strncmp(word, prefix, size) ? NULL : word + size;
}

struct lb_array lb_word_split(struct lb_job *job, const char *word, const char *separators)
{
	struct lb_array parts = {0};

	for (word += strspn(word, separators); *word; word += strspn(word, separators)) {
		size_t size = strcspn(word, separators);

		lb_job_push(job, &parts, lb_job_copy(job, word, size));
		word += size;
	}
	return parts;
}

bool lb_word_digits(const char **at, uint64_t *ret)
{
	size_t count = strspn(*at, "0123456789");

	if (!count || count > 12)
		return false;
	for (*ret = 0; count; count--)
		*ret = *ret * 10 + (uint64_t)(*(*at)++ - '0');
	return true;
}

size_t lb_word_printable(const char *text)
{
	static const uint32_t least[] = {0, 0, 0xa1, 0x800, 0x10000};
	const unsigned char *at = (const unsigned char *)text;
	size_t size = at[0] >= 0xf0 ? 4 : at[0] >= 0xe0 ? 3 : 2;
	uint32_t c = at[0] & (0x7fu >> size);

	if (at[0] < 0xc0 || at[0] > 0xf4)
		return at[0] < 0x80 && isprint(at[0]);
	for (size_t i = 1; i < size; i++) {
		if ((at[i] & 0xc0) != 0x80)
			return 0;
		c = c << 6 | (at[i] & 0x3f);
	}
	/* Spaces, line breaks and marks of direction; surrogates; the byte order mark. */
	if ((c >= 0x2000 && c <= 0x206f) || (c >= 0xd800 && c <= 0xdfff) || c == 0xfeff ||
	    c == 0xfffe || c == 0xffff)
		return 0;
	return c >= least[size] && c <= 0x10ffff ? size : 0;
}

void lb_word_show(struct lb_buffer *b, const char *word)
{
	while (*word) {
		size_t size = lb_word_printable(word);

		if (size)
			lb_buffer_add(b, word, size);
		else
			lb_buffer_put(b, word[0] == LB_MARK && word[1] == '{' ? "$" : "?");
		word += size ?: 1;
	}
}
