/* SPDX-License-Identifier: MIT */
/* Plays the server for a check that is configured as in lb.yaml. */
#ifndef LB_TESTS_UNIT_BACKEND_CHECK_TALK_H
#define LB_TESTS_UNIT_BACKEND_CHECK_TALK_H

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

#include "backend/check/answer.h"
#include "base/cleanup.h"
#include "config/load.h"

/* In place of the server's next bytes: it closes the connection, or the time is over. */
#define CLOSE "(close)"
#define LATE  "(late)"

struct talk {
	const char *check;     /* the keys of `health_check` */
	const char *server[6]; /* what the server sends, one after the other */
	const char *result;    /* "good", "more", or the beginning of the explained cause */
	const char *said;      /* all that the check sends; NULL: anything */
};

static inline struct lb_config *talk_load(const char *check)
{
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
	struct lb_config *config = NULL;
	char text[2048];

	snprintf(text, sizeof(text),
		 "rules: [{name: r, listen: '0.0.0.0:1', backends: ['10.0.0.1:1'],"
		 " health_check: {%s}}]",
		 check);
	if (lb_config_parse(&config, text, strlen(text), &notices))
		fail_msg("%s: %s", check, notices.items[0].text);
	return config;
}

static inline enum lb_verdict talk_hear(struct lb_answer *a, const char *text, size_t piece)
{
	enum lb_verdict verdict = LB_VERDICT_MORE;
	size_t len = strlen(text);

	if (!strcmp(text, CLOSE))
		return lb_answer_end(a);
	if (!strcmp(text, LATE))
		return lb_answer_expire(a);
	for (size_t at = 0; at < len && verdict == LB_VERDICT_MORE; at += piece)
		verdict = lb_answer_feed(a, text + at, piece < len - at ? piece : len - at);
	return verdict;
}

/* The server's bytes arrive in pieces of <piece>. What a cause quotes depends on that. */
static inline void talk_in_pieces(const struct talk *t, size_t piece)
{
	LB_AUTO(lb_config_free) struct lb_config *config = talk_load(t->check);
	const struct lb_health_check_config *check = &config->rules[0].health_check;
	size_t size = 0, compared = strcspn(t->result, piece < SIZE_MAX ? "\"" : "");
	char cause[LB_ANSWER_CAUSE_BYTES];
	LB_AUTO_FREE char *said = NULL;
	FILE *out = open_memstream(&said, &size);
	enum lb_verdict verdict;
	struct lb_answer a;
	const char *result;

	assert_non_null(out);
	if (lb_check_ops_of(check)->request)
		lb_check_ops_of(check)->request(check, "host", out);
	lb_answer_init(&a, check);
	verdict = lb_answer_feed(&a, NULL, 0);
	for (const char *const *next = t->server; *next && verdict == LB_VERDICT_MORE; next++)
		verdict = talk_hear(&a, *next, piece);
	fwrite(a.reply, 1, a.reply_len, out);
	assert_int_equal(fclose(out), 0);
	lb_answer_fini(&a);
	result = verdict == LB_VERDICT_GOOD ? "good" : "more";
	if (verdict == LB_VERDICT_BAD)
		result = lb_answer_explain(&a, a.cause, cause);
	if (strncmp(result, t->result, compared) != 0)
		fail_msg("%s in pieces of %zu: %s, not %s", t->check, piece, result, t->result);
	if (t->said)
		assert_string_equal(said, t->said);
}

static inline void talk_all(const struct talk *talks, size_t count)
{
	for (size_t i = 0; i < count; i++) {
		talk_in_pieces(&talks[i], SIZE_MAX);
		for (size_t piece = 1; piece < 9; piece++)
			talk_in_pieces(&talks[i], piece);
	}
}

/* Returns <head>, <count> times 'x', and <tail>. The caller frees it. */
static inline char *talk_padded(const char *head, size_t count, const char *tail)
{
	char *text = NULL;

	assert_true(asprintf(&text, "%s%*s%s", head, (int)count, "", tail) > 0);
	memset(text + strlen(head), 'x', count);
	return text;
}

#endif
