/* SPDX-License-Identifier: MIT */
/* See words.h. */
#include "base/words.h"

static const char *const carriers[LB_CARRIER_NONE + 1] = {
	[LB_CARRIER_RELAY] = "relay",
	[LB_CARRIER_SOCKMAP] = "sockmap",
	[LB_CARRIER_GRAFT] = "graft",
	[LB_CARRIER_NAT] = "nat",
};

static const struct {
	const char *word;
	const char *help;
} whys[] = {
#define LB_WHY(symbol, why_word, why_help, advice) {#why_word, why_help},
#include <lb/whys.def>
#undef LB_WHY
};

static const char *const reasons[] = {
#define LB_REASON(symbol, word, help, advice) #word,
#include <lb/reasons.def>
#undef LB_REASON
};

const char *lb_carrier_word(enum lb_carrier_id carrier)
{
	return carriers[carrier];
}

const char *lb_why_word(enum lb_why why)
{
	return whys[why].word;
}

const char *lb_why_help(enum lb_why why)
{
	return whys[why].help;
}

const char *lb_reason_word(enum lb_reason reason)
{
	return (unsigned int)reason < LB_REASON_MAX_ ? reasons[reason] : "?";
}
