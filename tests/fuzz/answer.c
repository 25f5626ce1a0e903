/* SPDX-License-Identifier: MIT */
/*
 * Input: any bytes, as the answer to a health check. The verdict does not depend on how they are
 * cut into pieces. Only an answer with a good status or the expected text gets a good verdict.
 * No cause quotes the password.
 */
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/check/answer.h"
#include "config/load.h"

#define PASSWORD "sesame"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define demand(cond) ((cond) ? (void)0 : complain(#cond))

static void complain(const char *what)
{
	fprintf(stderr, "broken promise: %s\n", what);
	abort();
}

static enum lb_verdict fed(struct lb_answer *a, const struct lb_health_check_config *config,
			   const char *bytes, size_t size, size_t piece)
{
	enum lb_verdict verdict = LB_VERDICT_MORE;

	lb_answer_init(a, config);
	/* The id of a DNS question is random, and the input must give the same run each time. */
	if (config->protocol == LB_HEALTH_CHECK_DNS)
		a->number = 0;
	if (!lb_check_ops_of(config)->feed)
		return lb_answer_take(a, bytes, size);
	for (size_t at = 0; at < size && verdict == LB_VERDICT_MORE; at += piece)
		verdict = lb_answer_feed(a, bytes + at, piece < size - at ? piece : size - at);
	lb_answer_fini(a);
	return verdict;
}

/*
 * Checks that search an answer, or see a role. Each needs <text> to pass. Steps drop what has
 * arrived when they send, so their verdict may depend on the pieces.
 */
static const struct {
	const char *keys, *text;
} searches[] = {
	{"expect: +, expect_contains: PONG, expect_lacks: ERR", "PONG"},
	{"protocol: http, expect_contains: u", "u"},
	{"protocol: http, expect_lacks: down, expect_pattern: 'u(p|b){1,9}$'", "u"},
	{"protocol: redis, role: primary", "master"},
	{"protocol: redis, role: replica, user: check", "l"},
	{"protocol: mysql, role: primary", "\n"},
	{"protocol: pgsql, role: primary", "f"},
	{"steps: [{expect: '220'}, {send: 'A {password}', expect: '+'}, {expect_lacks: ERR},"
	 " {send: B, expect_pattern: 'role:\\w'}, {send: QUIT}]",
	 "role:"},
};
#define SEARCHES (sizeof(searches) / sizeof(*searches))

static const struct lb_health_check_config *search_config(size_t i)
{
	static struct lb_config *configs[SEARCHES];
	struct lb_config_notices notices = {0};
	char text[512];

	if (!configs[i]) {
		snprintf(text, sizeof(text),
			 "rules: [{name: r, listen: '0.0.0.0:1', backends: ['10.0.0.1:1'],"
			 " health_check: {password: " PASSWORD ", %s}}]",
			 searches[i].keys);
		demand(!lb_config_parse(&configs[i], text, strlen(text), &notices));
		lb_config_notices_fini(&notices);
	}
	return &configs[i]->rules[0].health_check;
}

/* Feeds all bytes, and then ends the answer if it has no verdict yet. */
static enum lb_verdict searched(size_t i, const char *bytes, size_t size, size_t piece)
{
	enum lb_verdict verdict = LB_VERDICT_MORE;
	char cause[LB_ANSWER_CAUSE_BYTES];
	struct lb_answer a;

	lb_answer_init(&a, search_config(i));
	for (size_t at = 0; at < size && verdict == LB_VERDICT_MORE; at += piece)
		verdict = lb_answer_feed(&a, bytes + at, piece < size - at ? piece : size - at);
	if (verdict == LB_VERDICT_MORE)
		verdict = size % 2 ? lb_answer_end(&a) : lb_answer_expire(&a);
	demand(verdict != LB_VERDICT_MORE && !a.kept.data);
	demand(verdict == LB_VERDICT_BAD ||
	       memmem(bytes, size, searches[i].text, strlen(searches[i].text)));
	demand(!strstr(lb_answer_explain(&a, a.cause, cause), PASSWORD));
	return verdict;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	char expect[] = "+PONG", user[] = "check";
	const struct lb_health_check_config configs[] = {
#define LB_CHECK_PROTOCOL(symbol, name, tls, keys, help) \
	{.protocol = LB_HEALTH_CHECK_##symbol,           \
	 .user = user,                                   \
	 .expect = {expect, sizeof(expect) - 1}},
#include "config/health_check.def"
#undef LB_CHECK_PROTOCOL
		{.protocol = LB_HEALTH_CHECK_PGSQL, .user = user, .query = user},
	};
	const char *bytes = (const char *)data;

	for (size_t i = 0; i < sizeof(configs) / sizeof(*configs); i++) {
		struct lb_answer whole, pieces;
		enum lb_verdict verdict = fed(&whole, &configs[i], bytes, size, size + 1);

		demand(fed(&pieces, &configs[i], bytes, size, 1) == verdict);
		demand(fed(&pieces, &configs[i], bytes, size, 7) == verdict);
		demand((verdict == LB_VERDICT_BAD) == (whole.cause[0] != '\0'));
		demand(memchr(whole.cause, 0, sizeof(whole.cause)));
		demand(whole.reply_len <= sizeof(whole.reply));
		if (i == LB_HEALTH_CHECK_HTTP && verdict == LB_VERDICT_GOOD)
			demand(whole.number >= 200 && whole.number < 400 && size > 12);
		if (i == LB_HEALTH_CHECK_TCP && verdict == LB_VERDICT_GOOD)
			demand(!memcmp(bytes, expect, sizeof(expect) - 1));
		if (verdict == LB_VERDICT_MORE)
			demand(lb_answer_end(&whole) == LB_VERDICT_BAD);
	}
	for (size_t i = 0; i < SEARCHES; i++) {
		enum lb_verdict verdict = searched(i, bytes, size, size + 1);

		for (size_t piece = 1; piece <= 7; piece += 6)
			demand(searched(i, bytes, size, piece) == verdict ||
			       search_config(i)->steps);
	}
	return 0;
}
