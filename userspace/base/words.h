/* SPDX-License-Identifier: MIT */
/*
 * The words in which the access log, the metrics and lbctl speak of a flow: its forwarding path,
 * why it is not on a faster one, and how it ended. Pure.
 */
#ifndef LB_BASE_WORDS_H
#define LB_BASE_WORDS_H

/* The forwarding paths, slowest first. Logs and metrics call them carriers. */
enum lb_carrier_id {
	LB_CARRIER_RELAY,
	LB_CARRIER_SOCKMAP,
	LB_CARRIER_GRAFT,
	LB_CARRIER_NAT,
	LB_CARRIER_MAX_,
	LB_CARRIER_NONE = LB_CARRIER_MAX_, /* the flow has not been carried */
};
/* Returns NULL for LB_CARRIER_NONE. */
const char *lb_carrier_word(enum lb_carrier_id carrier);

enum lb_why {
#define LB_WHY(symbol, word, help, advice) LB_WHY_##symbol,
#include <lb/whys.def>
#undef LB_WHY
	LB_WHY_MAX_
};
const char *lb_why_word(enum lb_why why);
const char *lb_why_help(enum lb_why why);

enum lb_reason {
#define LB_REASON(symbol, word, help, advice) LB_REASON_##symbol,
#include <lb/reasons.def>
#undef LB_REASON
	LB_REASON_MAX_
};
const char *lb_reason_word(enum lb_reason reason);

#endif
