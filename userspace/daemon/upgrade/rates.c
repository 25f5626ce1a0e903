/* SPDX-License-Identifier: MIT */
/* See rates.h. A takeover must never give a client a token again that the client has spent. */
#include "daemon/upgrade/rates.h"

#include <string.h>
#include <sys/mman.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "daemon/upgrade/wire.h"
#include "rule/limits/rate_limit.h"
#include "service/internal.h"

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

int lb_takeover_rates_send(struct lb_service *s, int fd)
{
	int err = 0;

	for (size_t i = 0; i < s->rules_count && !err; i++)
		if (s->rules[i].config && s->rules[i].rate_limit && !lb_service_is_gone(s, i))
			err = takeover_rates_send_rule(&s->rules[i], fd);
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

void lb_takeover_rates_take(struct lb_service *s, const struct lb_takeover_message *m)
{
	struct lb_takeover_rule name;

	memcpy(&name, m->body, sizeof(name));
	name.name[sizeof(name.name) - 1] = '\0';
	for (size_t i = 0; i < s->rules_count; i++)
		if (s->rules[i].config && s->rules[i].rate_limit &&
		    !strcmp(s->rules[i].config->name, name.name))
			takeover_rates_take(s->rules[i].rate_limit, m->fds[0]);
}
