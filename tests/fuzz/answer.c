/* SPDX-License-Identifier: MIT */
/*
 * Input: any bytes, as the answer to a health check. The verdict does not depend on how they are
 * cut into pieces. Only an answer with a good status or the expected text gets a good verdict.
 */
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/check/answer.h"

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
	for (size_t at = 0; at < size && verdict == LB_VERDICT_MORE; at += piece)
		verdict = lb_answer_feed(a, bytes + at, piece < size - at ? piece : size - at);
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
	return 0;
}
