/* SPDX-License-Identifier: MIT */
/*
 * Takes the sticky clients of all rules and routes to the next daemon, in one message for each
 * table that has some. Both daemons run on one host, so the times in the records hold for both.
 */
#include <string.h>
#include <sys/mman.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "daemon/upgrade/wire.h"
#include "rule/sticky.h"
#include "service/parts/part.h"
#include "worker.h"

_Static_assert(sizeof(struct lb_sticky_record) == 40, "other versions read it");

static void takeover_sticky_freeze_worker(struct lb_worker *w, uint32_t index, void *arg)
{
	lb_worker_freeze_sticky(w, *(const bool *)arg);
}

/*
 * With <on>, new clients of rules with `sticky` wait in the backlog. A client that this daemon
 * accepted after it has sent its tables would be missing in them.
 */
static void takeover_sticky_freeze(struct lb_service *s, bool on)
{
	for (size_t i = 0; i < s->rules_count; i++) {
		if (!s->rules[i].sticky)
			continue;
		lb_workers_do(s->workers, s->workers_count, takeover_sticky_freeze_worker, &on);
		return;
	}
}

/* A rule may be named like another rule's SNI route, so routes begin with a control character. */
static struct lb_takeover_rule takeover_sticky_name_of(const struct lb_rule *rule,
						       const char *called)
{
	struct lb_takeover_rule name = {{0}};

	(void)snprintf(name.name, sizeof(name.name), "%s%s", rule->of ? "\t" : "", called);
	return name;
}

static int takeover_sticky_send_rule(const struct lb_rule *rule, int to)
{
	const struct lb_takeover_rule name = takeover_sticky_name_of(rule, rule->config->name);
	LB_AUTO_FREE struct lb_sticky_record *all = NULL;
	LB_AUTO_CLOSE int fd = -1;
	size_t count = 0;
	int err = lb_sticky_save(rule->sticky, lb_clock_ms(), &all, &count);

	if (err || !count)
		return err;
	fd = lb_takeover_seal("l4lb-sticky", all, count * sizeof(*all));
	if (fd < 0)
		return fd;
	return lb_takeover_send(to, LB_TAKEOVER_STICKY, &name, sizeof(name), &fd, 1);
}

static int takeover_sticky_save(struct lb_service *s, const struct lb_parcel *p)
{
	int err = 0;

	if (p->at == LB_AT_CLIENTS)
		takeover_sticky_freeze(s, true);
	if (p->at != LB_AT_PAUSE || !p->hello->knows_sticky)
		return 0;
	for (size_t i = 0; i < s->rules_count && !err; i++)
		if (s->rules[i].config && s->rules[i].sticky && !lb_service_is_gone(s, i))
			err = takeover_sticky_send_rule(&s->rules[i], p->peer);
	return err;
}

static void takeover_sticky_take_rule(const struct lb_rule *rule, int fd)
{
	size_t size;
	struct lb_sticky_record *all =
		lb_takeover_map(fd, LB_STICKY_CLIENTS_MAX * sizeof(*all), &size);

	if (!all) {
		lb_warn("takeover: rule %s: cannot read its sticky clients", rule->config->name);
		return;
	}
	/* An adopted flow may have brought a client already, with a backend that it has left. */
	if (lb_sticky_restore(rule->sticky, all, size / sizeof(*all), rule->pool, true))
		lb_warn("takeover: rule %s: no memory for its sticky clients", rule->config->name);
	munmap(all, size);
}

static int takeover_sticky_restore(struct lb_service *s, const struct lb_parcel *p)
{
	for (size_t i = 0; p->message->kind == LB_TAKEOVER_STICKY && i < s->rules_count; i++) {
		struct lb_takeover_rule name;

		if (!s->rules[i].former_name || !s->rules[i].sticky)
			continue;
		name = takeover_sticky_name_of(&s->rules[i], s->rules[i].former_name);
		if (!memcmp(&name, p->message->body, sizeof(name)))
			takeover_sticky_take_rule(&s->rules[i], p->message->fds[0]);
	}
	return 0;
}

static void takeover_sticky_abort(struct lb_service *s)
{
	if (lb_service_state(s).role == LB_ROLE_FROZEN)
		takeover_sticky_freeze(s, false);
}

const struct lb_part lb_part_sticky_clients = {
	.abort = takeover_sticky_abort,
	.occasions = LB_AT_CLIENTS | LB_AT_PAUSE,
	.save = takeover_sticky_save,
	.restore = takeover_sticky_restore,
};
