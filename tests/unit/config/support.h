/* SPDX-License-Identifier: MIT */
/* Functions that the tests of the configuration share. Include after <cmocka.h>. */
#ifndef LB_TESTS_UNIT_CONFIG_SUPPORT_H
#define LB_TESTS_UNIT_CONFIG_SUPPORT_H

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "config/load.h"

/* Returns the canonical form of <config>. The caller frees it. */
static inline char *printed(const struct lb_config *config)
{
	char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	assert_non_null(out);
	lb_config_print(config, out);
	assert_int_equal(fclose(out), 0);
	return text;
}

/*
 * Returns one line per notice, "line:column: message". The caller frees it. Where gcc 12 inlines
 * this function, it may take the result for a pointer to <text> (-Wdangling-pointer).
 */
static __attribute__((noinline, unused)) char *listed(const struct lb_config_notices *notices)
{
	char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	assert_non_null(out);
	lb_config_notices_print(notices, NULL, out);
	assert_int_equal(fclose(out), 0);
	return text;
}

/* Fails the test, and says why, when <text> does not load. Free with lb_config_free(). */
static inline struct lb_config *loaded(const char *text, struct lb_config_notices *notices)
{
	struct lb_config *config = NULL;

	if (lb_config_parse(&config, text, strlen(text), notices)) {
		lb_config_notices_print(notices, "test", stderr);
		fail_msg("does not load:\n%s", text);
	}
	return config;
}

/* Fails unless <text> loads with one warning that contains <words>, or for NULL with none. */
static inline void assert_warning(const char *text, const char *words)
{
	struct lb_config_notices notices = {0};
	struct lb_config *config = loaded(text, &notices);
	char *said = listed(&notices);

	if (notices.warnings != (words != NULL) || (words && !strstr(said, words)))
		fail_msg("%s\ngives: %s", text, said);
	free(said);
	lb_config_free(&config);
	lb_config_notices_fini(&notices);
}

/*
 * Returns the whole file and a NUL behind it. The caller frees it. NULL: the file cannot be read.
 */
static inline char *slurp(const char *path, size_t *size)
{
	FILE *in = fopen(path, "re");
	char *text = NULL;
	FILE *out;
	int c;

	if (!in)
		return NULL;
	out = open_memstream(&text, size);
	assert_non_null(out);
	while ((c = fgetc(in)) != EOF)
		fputc(c, out);
	fclose(in);
	assert_int_equal(fclose(out), 0);
	return text;
}

#endif
