/* SPDX-License-Identifier: MIT */
#include "config/yaml.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/cleanup.h"

static const struct lb_yaml_options plain;

static struct lb_yaml *parsed(const char *text)
{
	struct lb_yaml_error error = {0};
	struct lb_yaml *doc = NULL;

	if (lb_yaml_parse(&doc, text, strlen(text), &plain, &error))
		fail_msg("%u:%u: %s in:\n%s", error.line, error.column, error.text, text);
	return doc;
}

/* <text> must be refused at line:column with a message that holds <words>. */
static void check_refused(const char *text, size_t size, uint32_t line, uint32_t column,
			  const char *words)
{
	struct lb_yaml_error error = {0};
	struct lb_yaml *doc = NULL;

	assert_int_equal(lb_yaml_parse(&doc, text, size, &plain, &error), -EINVAL);
	assert_null(doc);
	if (error.line != line || error.column != column || !strstr(error.text, words))
		fail_msg("%u:%u: %s instead of %u:%u and \"%s\"", error.line, error.column,
			 error.text, line, column, words);
}

/* Returns <head>, then <count> times <unit>, then <tail>. The caller frees it. */
static char *repeated(const char *head, const char *unit, size_t count, const char *tail)
{
	char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	assert_non_null(out);
	fputs(head, out);
	for (size_t i = 0; i < count; i++)
		fputs(unit, out);
	fputs(tail, out);
	assert_int_equal(fclose(out), 0);
	return text;
}

static void nodes_know_where_they_stood(void **state)
{
	LB_AUTO(lb_yaml_free)
	struct lb_yaml *doc = parsed("a: 1\n"
				     "é:  [x, 'y']\n"
				     "c:\n"
				     "  d: z\n");
	const struct lb_yaml_node *list, *inner;

	assert_int_equal(doc->root->kind, LB_YAML_MAPPING);
	assert_int_equal(doc->root->count, 3);
	list = lb_yaml_get(doc->root, "é");
	assert_int_equal(list->kind, LB_YAML_SEQUENCE);
	assert_int_equal(list->line, 2);
	assert_int_equal(list->column, 5); /* columns are characters, not bytes */
	assert_true(lb_yaml_at(list, 0)->plain);
	assert_false(lb_yaml_at(list, 1)->plain);
	assert_int_equal(lb_yaml_at(list, 1)->column, 9);
	inner = lb_yaml_get_key(lb_yaml_get(doc->root, "c"), "d");
	assert_string_equal(inner->text, "d");
	assert_int_equal(inner->line, 4);
	assert_int_equal(inner->column, 3);
}

static void asking_for_what_is_not_there_gives_null(void **state)
{
	LB_AUTO(lb_yaml_free) struct lb_yaml *doc = parsed("a: [1]");
	const struct lb_yaml_node *list = lb_yaml_get(doc->root, "a");

	assert_null(lb_yaml_get(doc->root, "b"));
	assert_null(lb_yaml_get_key(doc->root, "b"));
	assert_null(lb_yaml_get(NULL, "a"));
	assert_null(lb_yaml_get_key(NULL, "a"));
	assert_null(lb_yaml_get(list, "a"));
	assert_null(lb_yaml_at(list, 1));
	assert_ptr_equal(lb_yaml_at(doc->root, 0), doc->root);
	assert_null(lb_yaml_at(doc->root, 1));
	assert_null(lb_yaml_at(NULL, 0));
}

static void an_alias_shares_the_anchored_node(void **state)
{
	LB_AUTO(lb_yaml_free) struct lb_yaml *doc = parsed("a: &x [1, 2]\nb: *x\nc: &x 3\nd: *x");

	assert_ptr_equal(lb_yaml_get(doc->root, "a"), lb_yaml_get(doc->root, "b"));
	/* An alias refers to the last definition of its anchor above it. */
	assert_string_equal(lb_yaml_get(doc->root, "d")->text, "3");
}

static void depth_is_bounded_exactly(void **state)
{
	LB_AUTO_FREE char *fits = NULL, *deep = NULL, *closing = NULL;
	LB_AUTO(lb_yaml_free) struct lb_yaml *doc = NULL;

	closing = repeated("", "]", LB_YAML_DEPTH_MAX, "");
	fits = repeated("", "[", LB_YAML_DEPTH_MAX, closing);
	doc = parsed(fits);
	deep = repeated("", "[", LB_YAML_DEPTH_MAX + 1, "");
	check_refused(deep, strlen(deep), 1, LB_YAML_DEPTH_MAX + 1, "nested");
}

static void number_of_values_is_bounded_exactly(void **state)
{
	LB_AUTO_FREE char *fits = NULL, *many = NULL;
	LB_AUTO(lb_yaml_free) struct lb_yaml *doc = NULL;

	fits = repeated("", "- a\n", LB_YAML_NODES_MAX - 1, "");
	doc = parsed(fits);
	assert_int_equal(doc->root->count, LB_YAML_NODES_MAX - 1);
	many = repeated("", "- a\n", LB_YAML_NODES_MAX, "");
	check_refused(many, strlen(many), LB_YAML_NODES_MAX, 3, "too large");
}

static void size_is_bounded_exactly(void **state)
{
	LB_AUTO_FREE char *text = malloc(LB_YAML_BYTES_MAX + 1);
	LB_AUTO(lb_yaml_free) struct lb_yaml *doc = NULL;
	struct lb_yaml_error error;

	assert_non_null(text);
	memset(text, '#', LB_YAML_BYTES_MAX + 1);
	memcpy(text, "a\n", 2);
	assert_int_equal(lb_yaml_parse(&doc, text, LB_YAML_BYTES_MAX, &plain, &error), 0);
	check_refused(text, LB_YAML_BYTES_MAX + 1, 1, 1, "too large");
}

static void keys_and_anchors_are_bounded(void **state)
{
	char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	for (unsigned i = 0; i <= LB_YAML_KEYS_MAX; i++)
		fprintf(out, "k%u: 1\n", i);
	assert_int_equal(fclose(out), 0);
	check_refused(text, size, LB_YAML_KEYS_MAX + 1, 1, "keys in one mapping");
	free(text);

	out = open_memstream(&text, &size);
	for (unsigned i = 0; i <= LB_YAML_ANCHORS_MAX; i++)
		fprintf(out, "- &a%u x\n", i);
	assert_int_equal(fclose(out), 0);
	check_refused(text, size, LB_YAML_ANCHORS_MAX + 1, 3, "too many anchors");
	free(text);
}

static void refusals_name_the_location(void **state)
{
	static const struct {
		const char *text;
		uint32_t line, column;
		const char *words;
	} cases[] = {
		{"", 1, 1, "empty"},
		{"# only this\n", 2, 1, "empty"},
		{"a: 1\nb: 2\na: 3\n", 3, 1, "duplicate key \"a\", first given in line 1"},
		{"{a: b,c,c}", 1, 9, "duplicate key, first given in line 1"},
		{"{a:b: 1, a:b: 2}", 1, 10, "duplicate key, first given in line 1"},
		{"a: 1\n--- \nb: 2\n", 2, 1, "second document"},
		{"a: {b: *x}", 1, 8, "names no anchor"},
		{"a: &x {b: *x}", 1, 11, "names no anchor"},
		{"a: !!int 5", 1, 4, "tags"},
		{"[a]: 1", 1, 1, "a key must be a word"},
		{"\"\": 1", 1, 1, "a key is empty"},
		{"\"x\\0y\": 1", 1, 1, "NUL"},
		{"a: [1", 2, 1, "not YAML"},
		{"a:\n\tb: 1", 2, 1, "not YAML"},
		{"é: \x01", 1, 4, "not text"},
		{"a:\n - \xff", 2, 4, "not text"},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(cases); i++)
		check_refused(cases[i].text, strlen(cases[i].text), cases[i].line, cases[i].column,
			      cases[i].words);
	check_refused("a\0b", 3, 1, 2, "NUL byte");
	check_refused(NULL, 0, 1, 1, "empty");
}

/* Checks the bytes of a value. <bytes> NULL: they are the same as the text. */
static void check_bytes(const struct lb_yaml_node *root, const char *key, const char *text,
			const char *bytes, size_t size)
{
	const struct lb_yaml_node *node = lb_yaml_get(root, key);

	assert_non_null(node);
	assert_string_equal(node->text, text);
	assert_int_equal(node->bytes_count, bytes ? size : 0);
	if (bytes)
		assert_memory_equal(node->bytes, bytes, size);
	else
		assert_null(node->bytes);
}

/*
 * The long text before the escapes, a byte order mark and other line ends must not confuse the
 * search for the source of a value.
 */
static void an_escape_with_x_can_be_read_as_one_byte(void **state)
{
	LB_AUTO(lb_yaml_free)
	struct lb_yaml *doc = parsed("\xef\xbb\xbf# \xe2\x82\xac\r\n"
				     "a: [\"\\xe9\", \"\xc3\xa9\"]\r\n"
				     "b: \"\xc3\xa9\\xe9\\u00e9\\U000000e9\\_\\N\\\\xe9 \\xC3\"\r\n"
				     "nul: \"0\\0\\x84\\x00\"\n"
				     "counted_bytes: \"\xc2\x85 \\\n \\x85\"\n"
				     "same: \"\\x41\xc3\xa9\\r\"\n"
				     "single: '\\xe9'\n");
	const struct lb_yaml_node *list = lb_yaml_get(doc->root, "a");

	assert_memory_equal(lb_yaml_at(list, 0)->bytes, "\xe9", 1);
	assert_null(lb_yaml_at(list, 1)->bytes);
	check_bytes(doc->root, "b", "éééé\xc2\xa0\xc2\x85\\xe9 Ã",
		    "é\xe9éé\xc2\xa0\xc2\x85\\xe9 \xc3", 17);
	check_bytes(doc->root, "nul", "0\x01\xc2\x84\x01", "0\0\x84\0", 4);
	assert_true(lb_yaml_get(doc->root, "nul")->has_nul);
	check_bytes(doc->root, "counted_bytes", " \xc2\x85", " \x85", 2);
	check_bytes(doc->root, "same", "Aé\r", NULL, 0);
	check_bytes(doc->root, "single", "\\xe9", NULL, 0);
	assert_false(lb_yaml_get(doc->root, "single")->escapes);
}

static void utf16_is_no_way_around_the_checks(void **state)
{
	static const char text[] = "\xff\xfe"
				   "a\0:\0 \0"
				   "1\0";

	check_refused(text, sizeof(text) - 1, 1, 1, "UTF-16");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(nodes_know_where_they_stood),
		cmocka_unit_test(asking_for_what_is_not_there_gives_null),
		cmocka_unit_test(an_alias_shares_the_anchored_node),
		cmocka_unit_test(depth_is_bounded_exactly),
		cmocka_unit_test(number_of_values_is_bounded_exactly),
		cmocka_unit_test(size_is_bounded_exactly),
		cmocka_unit_test(keys_and_anchors_are_bounded),
		cmocka_unit_test(refusals_name_the_location),
		cmocka_unit_test(an_escape_with_x_can_be_read_as_one_byte),
		cmocka_unit_test(utf16_is_no_way_around_the_checks),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
