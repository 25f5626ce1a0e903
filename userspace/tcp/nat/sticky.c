/* SPDX-License-Identifier: MIT */
/* See sticky.h. The programs must never select a backend themselves for a rule with `sticky`. */
#include "tcp/nat/sticky.h"

#include <string.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "kernel/nat/nat.h"
#include "kernel/nat/sticky.h"

static struct lb_nat_sticky *nat_sticky_of(struct lb_sticky_mirror *m)
{
	return lb_container_of(m, struct lb_nat_sticky, mirror);
}

static struct lb_sticky_key nat_sticky_key_of(const struct lb_nat_sticky *s,
					      const lb_mapped_ip client)
{
	struct lb_sticky_key key = {.epoch = s->epoch};

	memcpy(key.client, client, sizeof(key.client));
	return key;
}

static void nat_sticky_reset(struct lb_sticky_mirror *m, const struct lb_sticky_config *config)
{
	struct lb_nat_sticky *s = nat_sticky_of(m);
	const union lb_sticky_rule fresh = {.epoch = lb_nat_notes_new_epoch(s->nat),
					    .ipv4_prefix = (uint8_t)config->ipv4_prefix,
					    .ipv6_prefix = (uint8_t)config->ipv6_prefix,
					    .leaves_backups = s->leaves_backups};

	s->epoch = fresh.epoch;
	__atomic_store_n(&lb_nat_rule(s->nat, s->rule)->sticky.word, fresh.word, __ATOMIC_SEQ_CST);
}

static void nat_sticky_put(struct lb_sticky_mirror *m, const lb_mapped_ip client,
			   const struct lb_backend *b, uint64_t until_ms)
{
	const struct lb_nat_backend *shared = __atomic_load_n(&b->nat, __ATOMIC_ACQUIRE);
	const struct lb_nat_sticky *s = nat_sticky_of(m);
	const struct lb_sticky_key key = nat_sticky_key_of(s, client);
	struct lb_sticky_note note = {.until_ns = until_ms * 1000000, .id = b->id};

	if (!shared)
		return;
	note.backend = (uint32_t)(shared - lb_nat_backend(s->nat, 0));
	lb_nat_notes_put(s->nat, &key, &note);
}

static void nat_sticky_drop(struct lb_sticky_mirror *m, const lb_mapped_ip client)
{
	const struct lb_nat_sticky *s = nat_sticky_of(m);
	const struct lb_sticky_key key = nat_sticky_key_of(s, client);

	lb_nat_notes_drop(s->nat, &key);
}

void lb_nat_sticky_follow(struct lb_nat_sticky *s, struct lb_nat *nat, const struct lb_rule *rule)
{
	bool leaves_backups = rule->config->on_up == LB_ON_UP_RESET_BACKUPS;
	int err;

	if (!rule->config->sticky.enabled) {
		lb_nat_sticky_release(s, nat, rule);
		return;
	}
	err = lb_nat_notes_open(nat);
	if (err)
		lb_warn("rule %s: nat has no map for sticky clients, so the daemon accepts them: "
			"%s",
			rule->config->name, strerror(-err));
	if (!s->nat)
		*s = (struct lb_nat_sticky){
			{nat_sticky_reset, nat_sticky_put, nat_sticky_drop, rule->pool},
			nat,
			rule->index};
	if (!err && (s->mirror.table != rule->sticky || s->leaves_backups != leaves_backups)) {
		s->leaves_backups = leaves_backups;
		lb_sticky_set_mirror(rule->sticky, &s->mirror);
	}
	__atomic_fetch_or(&lb_nat_rule(nat, rule->index)->flags, LB_NAT_RULE_STICKY,
			  __ATOMIC_SEQ_CST);
}

void lb_nat_sticky_release(struct lb_nat_sticky *s, struct lb_nat *nat, const struct lb_rule *rule)
{
	__atomic_fetch_and(&lb_nat_rule(nat, rule->index)->flags, (uint8_t)~LB_NAT_RULE_STICKY,
			   __ATOMIC_SEQ_CST);
	lb_sticky_set_mirror(NULL, &s->mirror);
}
