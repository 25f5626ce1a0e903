/* SPDX-License-Identifier: MIT */
/*
 * The files in tests/import/golden/ give the output in NAME.yaml, however they are saved.
 * Changed at random, they give a message or an output that loads. LB_GOLDEN_UPDATE=1 writes the
 * expected output. The test runs from the top of the tree.
 */
#include <glob.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "import/promises.h"
#include "rounds.h"
#include "unit/config/support.h"

#define SEED           40
#define CHANGED_COPIES RANDOM_ROUNDS(60) /* of each file, unless LB_COPIES says otherwise */

static glob_t files;

static char *original(size_t i)
{
	size_t size = 0;
	char *text = slurp(files.gl_pathv[i], &size);

	assert_non_null(text);
	return text;
}

static void assert_golden(size_t i, const char *text, bool update)
{
	struct imported got = import_bytes(text, strlen(text));
	LB_AUTO_FREE char *path = NULL, *expected = NULL;
	size_t size = 0;

	assert_true(asprintf(&path, "%s.yaml", files.gl_pathv[i]) > 0);
	if (broken_promise(&got) || got.result == LB_IMPORT_FAILED)
		fail_msg("%s: %s\n%s", files.gl_pathv[i], got.problem, got.remarks);
	if (update) {
		LB_AUTO_FCLOSE FILE *out = fopen(path, "we");

		assert_non_null(out);
		fputs(got.yaml, out);
	}
	expected = slurp(path, &size);
	assert_non_null(expected);
	assert_string_equal(got.yaml, expected);
	assert_int_equal(got.result, strstr(path, "differs") ? LB_IMPORT_DIFFERS : LB_IMPORT_SAME);
	imported_fini(&got);
}

static void each_file_gives_its_output(void **state)
{
	for (size_t i = 0; i < files.gl_pathc; i++) {
		LB_AUTO_FREE char *text = original(i);

		assert_golden(i, text, getenv("LB_GOLDEN_UPDATE"));
	}
}

static void crlf_tabs_and_a_byte_order_mark_change_nothing(void **state)
{
	for (size_t i = 0; i < files.gl_pathc; i++) {
		LB_AUTO_FREE char *text = original(i), *saved = calloc(2 * strlen(text) + 4, 1);
		char *to = stpcpy(saved, "\xef\xbb\xbf");
		bool indenting = true;

		for (const char *at = text; *at; at++) {
			indenting = *at == '\n' || (indenting && *at == ' ');
			if (*at == '\n' && !at[1])
				break;
			if (*at == '\n')
				*to++ = '\r';
			*to++ = indenting && *at == ' ' ? '\t' : *at;
		}
		assert_golden(i, saved, false);
	}
}

/* Writes <text> with a few words dropped or replaced: by others of its words, or by odd ones. */
static void write_changed(FILE *out, const char *text, uint64_t *seed)
{
	static const char *const odd[] = {"0",
					  "\"\"",
					  "99999999999",
					  "{",
					  "}",
					  ";",
					  "!",
					  "\n",
					  "*",
					  "\\",
					  "'a: #b'",
					  "\"\\x00\\n\\x1b\"",
					  "\xff\xc2\x85",
					  "::",
					  "$x",
					  "\"$x\""};
	size_t size = strlen(text);

	for (const char *at = text; *at;) {
		size_t word = strcspn(at, " \n;"), gap = strspn(at + word, " \n;");
		uint64_t dice = lb_random_next(seed) % (size / 6);
		const char *other = text + lb_random_next(seed) % size;

		other += strcspn(other, " ");
		other += strspn(other, " ");
		if (dice == 0)
			fputs(odd[lb_random_next(seed) % LB_ARRAY_SIZE(odd)], out);
		else if (dice == 1)
			fwrite(other, 1, strcspn(other, " \n;"), out);
		else if (dice != 2)
			fwrite(at, 1, word, out);
		fwrite(at + word, 1, gap, out);
		at += word + gap;
	}
}

static void a_changed_file_gives_a_message_or_an_output_that_loads(void **state)
{
	const char *wanted = getenv("LB_COPIES");
	size_t copies = wanted ? strtoul(wanted, NULL, 10) : CHANGED_COPIES;
	size_t results[LB_IMPORT_DIFFERS + 1] = {0};
	uint64_t seed = SEED;

	for (size_t n = 0; n < copies * files.gl_pathc; n++) {
		LB_AUTO_FREE char *text = original(n % files.gl_pathc), *changed = NULL;
		size_t size = 0;
		FILE *out = open_memstream(&changed, &size);
		struct imported got;

		write_changed(out, text, &seed);
		fclose(out);
		got = import_bytes(changed, size);
		if (broken_promise(&got)) {
			fprintf(stderr, "%s\n%s", changed, got.yaml);
			fail_msg("copy %zu: %s", n, broken_promise(&got));
		}
		results[got.result]++;
		imported_fini(&got);
	}
	for (size_t i = 0; i < LB_ARRAY_SIZE(results); i++)
		assert_true(results[i] > copies / 4);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(each_file_gives_its_output),
		cmocka_unit_test(crlf_tabs_and_a_byte_order_mark_change_nothing),
		cmocka_unit_test(a_changed_file_gives_a_message_or_an_output_that_loads),
	};
	int failed;

	if (glob("tests/import/golden/*.{cfg,conf}", GLOB_BRACE, NULL, &files))
		return 1;
	failed = cmocka_run_group_tests(tests, NULL, NULL);
	globfree(&files);
	return failed;
}
