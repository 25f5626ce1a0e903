/* SPDX-License-Identifier: MIT */
/* See backend_state.h. */
#include "backend/failover/backend_state.h"

#include <inttypes.h>
#include <stdarg.h>
#include <stdio.h>
#include <string.h>

__attribute__((format(printf, 3, 4))) static void state_append(char *text, size_t size,
							       const char *format, ...)
{
	size_t len = strlen(text);
	va_list args;

	va_start(args, format);
	(void)vsnprintf(text + len, size - len, format, args);
	va_end(args);
}

#define APPEND(text, ...) state_append(text, sizeof(text), __VA_ARGS__)

static uint64_t state_age_ms(uint64_t then_ms, uint64_t now_ms)
{
	return now_ms > then_ms ? now_ms - then_ms : 0;
}

/* Begins one of several causes: "down for 12 min: ". */
static void state_append_title(struct lb_backend_state *s, enum lb_trouble trouble, uint64_t ms)
{
	static const struct {
		uint64_t ms;
		const char *word;
	} units[] = {{86400000, "d"}, {3600000, "h"}, {60000, "min"}, {1000, "s"}};
	size_t i = 0;

	while (units[i].ms > 1000 && ms < 2 * units[i].ms)
		i++;
	APPEND(s->cause, "%s%s for %" PRIu64 " %s: ", *s->cause ? "; " : "",
	       lb_trouble_word(trouble), ms / units[i].ms, units[i].word);
}

static void state_append_cause(struct lb_backend_state *s, enum lb_trouble trouble,
			       const struct lb_causes_record *r, bool drains_by_file)
{
	switch (trouble) {
	case LB_TROUBLE_DRAINING:
		APPEND(s->cause,
		       drains_by_file ? "drain: true in the configuration" : "drained by lbctl");
		break;
	case LB_TROUBLE_DISABLED:
		APPEND(s->cause, "disabled by lbctl");
		break;
	case LB_TROUBLE_DOWN:
		if (r->recovering)
			APPEND(s->cause, "checks pass again, but not yet often enough%s%s",
			       *r->asked ? "; before: " : "", r->asked);
		else
			APPEND(s->cause, "%s", *r->asked ? r->asked : "no check has passed yet");
		break;
	case LB_TROUBLE_EJECTED:
		APPEND(s->cause, "too many connections failed%s%s", *r->flow ? "; the last: " : "",
		       r->flow);
		break;
	case LB_TROUBLE_REMOVED:
		APPEND(s->cause, "removed by lbctl, by a reload or from DNS");
		break;
	case LB_TROUBLE_NO_WAY_BACK:
	case LB_TROUBLE_MASQUERADED:
		APPEND(s->cause, "%s", r->source);
		break;
	case LB_TROUBLE_FAILING:
		APPEND(s->cause, "%s", *r->flow ? r->flow : "cannot connect");
		break;
	default:
		APPEND(s->cause, "no address: %s",
		       *r->asked ? r->asked : "the service has no endpoint");
	}
}

void lb_backend_state_of(const struct lb_causes_record *record, bool drains_by_file,
			 uint64_t now_ms, struct lb_backend_state *ret)
{
	unsigned int shown = lb_causes_shown(record);
	uint64_t newest_ms = shown ? 0 : record->changed_ms;

	ret->state[0] = ret->cause[0] = '\0';
	for (enum lb_trouble t = 0; t < LB_TROUBLES_MAX_; t++) {
		if (!(shown & 1u << t))
			continue;
		if (!(LB_TROUBLES_IN_SERVICE & 1u << t))
			APPEND(ret->state, "%s%s", *ret->state ? "+" : "", lb_trouble_word(t));
		if (shown != 1u << t)
			state_append_title(ret, t, state_age_ms(record->since_ms[t], now_ms));
		state_append_cause(ret, t, record, drains_by_file);
		if (record->since_ms[t] > newest_ms)
			newest_ms = record->since_ms[t];
	}
	if (!*ret->state)
		APPEND(ret->state, "up");
	memcpy(ret->condition, ret->state, sizeof(ret->condition));
	for (enum lb_trouble t = 0; t < LB_TROUBLES_MAX_; t++)
		if (shown & LB_TROUBLES_IN_SERVICE & 1u << t)
			APPEND(ret->condition, "+%s", lb_trouble_word(t));
	ret->since_ms = state_age_ms(newest_ms, now_ms);
}
