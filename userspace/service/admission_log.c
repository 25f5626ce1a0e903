/* SPDX-License-Identifier: MIT */
/* See admission_log.h. */
#include "service/admission_log.h"

#include <inttypes.h>

#include "base/log.h"
#include "base/plural.h"
#include "rule/refusal.h"
#include "service/internal.h"

#define SECOND   1000000000ull
#define PERIOD_S 60u

static struct lb_admission_seen admission_log_sum(const struct lb_rule *rule)
{
	struct lb_admission_seen sum = {};

	for (int h = 0; h < LB_ADMIT_HOOK_MAX_; h++) {
		struct lb_admit_counts c;

		if (!lb_admit_counts(rule->admit, rule->index, h, &c))
			continue;
		for (int i = LB_ADMIT_PASSED + 1; i < LB_ADMIT_VERDICT_MAX_; i++)
			sum.refused += c.n[i];
		sum.resets += c.resets;
	}
	return sum;
}

static void admission_log_look(struct lb_admission_log *l, const struct lb_rule *rule)
{
	struct lb_admission_seen now = admission_log_sum(rule), *last = &l->seen[rule->index];
	uint64_t refused = now.refused - last->refused, resets = now.resets - last->resets;

	*last = now;
	if (refused)
		lb_info("rule %s: the kernel refused %s in the last %u s: %" PRIu64
			" with a reset, %" PRIu64 " without an answer",
			rule->config->name, LB_COUNTED(refused, "SYN"), PERIOD_S, resets,
			refused - resets);
}

static void admission_log_name_clients(struct lb_service *service, struct lb_admit *admit)
{
	static const char *const causes[] = {
#define LB_ADMIT_VERDICT(symbol, word, help) #word,
#include <lb/admit_verdicts.def>
#undef LB_ADMIT_VERDICT
	};
	struct lb_admit_note notes[LB_ADMIT_NOTES];
	size_t count = lb_admit_take_notes(admit, notes);

	if (!count || lb_log_get_level() < LB_LOG_DEBUG || pthread_mutex_trylock(&service->lock))
		return;
	for (const struct lb_admit_note *n = notes; n < notes + count; n++) {
		struct lb_addr client;

		lb_addr_from_bytes(&client, (const uint8_t *)n->client.addr, 0);
		if (n->client.rule < service->rules_count && service->rules[n->client.rule].config)
			lb_refusal_log(&service->rules[n->client.rule], &client, "the kernel",
				       causes[n->verdict]);
	}
	lb_service_let_go(service);
}

void lb_admission_log_tick(struct lb_admission_log *l, struct lb_service *service,
			   struct lb_admit *admit, uint64_t now_ns)
{
	const struct lb_rule *rules;
	size_t count;

	admission_log_name_clients(service, admit);
	if (!l->next_ns)
		l->next_ns = now_ns + PERIOD_S * SECOND;
	/* A reload may hold the service for long, and this thread must not wait for it. */
	if (now_ns < l->next_ns || pthread_mutex_trylock(&service->lock))
		return;
	l->next_ns = now_ns + PERIOD_S * SECOND;
	count = lb_service_rules(service, &rules);
	for (size_t i = 0; i < count; i++)
		if (rules[i].config && rules[i].admit && rules[i].index < LB_ADMIT_RULES_MAX &&
		    !lb_service_is_gone(service, i))
			admission_log_look(l, &rules[i]);
	lb_service_let_go(service);
}
