/* SPDX-License-Identifier: MIT */
/* See silence.h. */
#include "udp/silence.h"

#include <sys/param.h>

#include "rule/limits/client_key.h"
#include "udp/internal.h"

/* So many open questions in a row make a backend suspect, and so many turns prove its fault. */
#define ENOUGH 4u

static bool silence_applies(const struct lb_rule *rule)
{
	return rule->config->passive_health.enabled && lb_udp_counts_answers(rule);
}

/* Returns the record of <client>. NULL: it has none, and the caller does not <add> one. */
static struct lb_udp_asker *silence_asker(struct lb_udp *u, const struct lb_rule *rule,
					  struct lb_addr client, bool add)
{
	uint64_t key = lb_hash_mix(lb_client_hash(&client) ^ rule->id);
	struct lb_udp_asker *a = &u->common->silences.clients[key % LB_UDP_SILENCES];

	if (a->key != key && add)
		*a = (struct lb_udp_asker){.key = key};
	return a->key == key ? a : NULL;
}

static enum lb_udp_blame silence_note(const struct lb_udp_entry *e)
{
	LB_UDP_LOCKED(&e->udp->common->lock);
	const struct lb_backend *b = e->backend;
	struct lb_udp_silence *s = &e->udp->common->silences.backends[b->id % LB_UDP_SILENCES];
	struct lb_udp_asker *a =
		silence_asker(e->udp, e->rule, lb_udp_client_of(lb_udp_flow_of(e)), true);
	uint64_t answered_ns = lb_udp_answered_ns(b);

	if (s->backend != b->id || s->answered_ns != answered_ns)
		*s = (struct lb_udp_silence){.backend = b->id, .answered_ns = answered_ns};
	if (!s->turns || a->answered_ns > s->turn_ns) {
		s->turns += s->turns < ENOUGH;
		s->turn_ns = lb_loop_now_ns(e->udp->loop);
	}
	s->questions += s->questions < ENOUGH;
	if (s->questions < ENOUGH)
		return LB_UDP_BLAME_UNKNOWN;
	a->avoids = b->id;
	return s->turns < ENOUGH ? LB_UDP_BLAME_SUSPECTED : LB_UDP_BLAME_BACKEND;
}

enum lb_udp_blame lb_udp_silence_note(const struct lb_udp_entry *e)
{
	return silence_applies(e->rule) ? silence_note(e) : LB_UDP_BLAME_UNKNOWN;
}

void lb_udp_silence_answered(const struct lb_udp_entry *e, uint64_t ns)
{
	if (silence_applies(e->rule)) {
		LB_UDP_LOCKED(&e->udp->common->lock);
		struct lb_udp_asker *a =
			silence_asker(e->udp, e->rule, lb_udp_client_of(lb_udp_flow_of(e)), false);

		if (a)
			a->answered_ns = MAX(a->answered_ns, ns);
	}
}

static uint64_t silence_take_suspect(struct lb_udp *u, const struct lb_rule *rule,
				     const struct lb_addr *client)
{
	LB_UDP_LOCKED(&u->common->lock);
	struct lb_udp_asker *a = silence_asker(u, rule, *client, false);
	uint64_t id = a ? a->avoids : 0;

	if (a)
		a->avoids = 0;
	return id;
}

uint64_t lb_udp_silence_take_suspect(struct lb_udp *u, const struct lb_rule *rule,
				     const struct lb_addr *client)
{
	return silence_applies(rule) ? silence_take_suspect(u, rule, client) : 0;
}
