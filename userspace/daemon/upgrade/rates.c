/* SPDX-License-Identifier: MIT */
/*
 * Carries the tokens of clients (limits/rate_limit.h) from one daemon to the next, in one message
 * for each rule. A takeover must never give a client a token again that the client has spent.
 */
#include <string.h>
#include <sys/mman.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "daemon/upgrade/wire.h"
#include "rule/limits/rate_limit.h"
#include "service/parts/part.h"

/*
 * Sends the tokens of one rule's clients. If memory is short, they are not sent, and the clients
 * begin with full buckets in the next daemon.
 */
static int takeover_rates_send_rule(const struct lb_rule *rule, int to)
{
	LB_AUTO_FREE struct lb_rate_limit_record *all = NULL;
	struct lb_takeover_rule name = {{0}};
	LB_AUTO_CLOSE int fd = -1;
	size_t count = 0;

	if (strlen(rule->config->name) >= sizeof(name.name) ||
	    lb_rate_limit_save(rule->rate_limit, lb_clock_ns(), &all, &count) || !count)
		return 0;
	(void)snprintf(name.name, sizeof(name.name), "%s", rule->config->name);
	fd = lb_takeover_seal("l4lb-rates", all, count * sizeof(*all));
	return fd < 0 ? 0 : lb_takeover_send(to, LB_TAKEOVER_RATES, &name, sizeof(name), &fd, 1);
}

static int takeover_rates_save(struct lb_service *s, const struct lb_parcel *p)
{
	int err = 0;

	for (size_t i = 0; i < s->rules_count && !err; i++)
		if (s->rules[i].config && s->rules[i].rate_limit && !lb_service_is_gone(s, i))
			err = takeover_rates_send_rule(&s->rules[i], p->peer);
	return err;
}

static void takeover_rates_take(struct lb_rate_limit *limit, int fd)
{
	size_t size;
	struct lb_rate_limit_record *all = lb_takeover_map(fd, LB_TAKEOVER_STATE_MAX, &size);
	uint64_t now = lb_clock_ns();

	if (!all)
		return;
	for (size_t i = 0; i < size / sizeof(*all); i++)
		lb_rate_limit_restore(limit, &all[i], now);
	munmap(all, size);
}

static int takeover_rates_restore(struct lb_service *s, const struct lb_parcel *p)
{
	struct lb_takeover_rule name;

	if (p->message->kind != LB_TAKEOVER_RATES)
		return 0;
	memcpy(&name, p->message->body, sizeof(name));
	name.name[sizeof(name.name) - 1] = '\0';
	for (size_t i = 0; i < s->rules_count; i++)
		if (s->rules[i].former_name && s->rules[i].rate_limit &&
		    !strcmp(s->rules[i].former_name, name.name))
			takeover_rates_take(s->rules[i].rate_limit, p->message->fds[0]);
	return 0;
}

const struct lb_part lb_part_rates = {
	.occasions = LB_AT_CLIENTS,
	.save = takeover_rates_save,
	.restore = takeover_rates_restore,
};
