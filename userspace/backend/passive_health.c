/* SPDX-License-Identifier: MIT */
/* See passive_health.h. */
#include "backend/passive_health.h"

#include <errno.h>
#include <stdlib.h>

#define DOUBLED_MAX 6u
/* The time of an unused entry in the ring buffer. */
#define NEVER UINT64_MAX

/* Returns at least 2, because the failures of a single client are not enough. */
static uint32_t passive_ring_size(const struct lb_passive_health_config *config)
{
	return config->failures + 1;
}

static void passive_forget(struct lb_passive *p, const struct lb_passive_health_config *config)
{
	for (uint32_t i = 0; i < passive_ring_size(config); i++)
		p->last[i] = (struct lb_passive_failure){.at_ms = NEVER};
}

int lb_passive_init(struct lb_passive *p, const struct lb_passive_health_config *config)
{
	*p = (struct lb_passive){.last = calloc(passive_ring_size(config), sizeof(*p->last))};
	if (!p->last)
		return -ENOMEM;
	passive_forget(p, config);
	return 0;
}

void lb_passive_fini(struct lb_passive *p)
{
	free(p->last);
	p->last = NULL;
}

bool lb_passive_note(struct lb_passive *p, const struct lb_passive_health_config *config,
		     uint64_t client, uint64_t now_ms)
{
	uint32_t n = 1;

	if (p->out)
		return false;
	for (uint32_t i = 0; i < passive_ring_size(config); i++) {
		const struct lb_passive_failure *f = &p->last[i];

		if (f->at_ms == NEVER || now_ms - f->at_ms > config->window_ms)
			continue;
		if (client && f->client == client)
			return false;
		n++;
	}
	p->last[p->next] = (struct lb_passive_failure){now_ms, client};
	p->next = p->next + 1 < passive_ring_size(config) ? p->next + 1 : 0;
	return n >= config->failures && (n > 1 || !client);
}

static uint64_t passive_time_out(const struct lb_passive *p,
				 const struct lb_passive_health_config *config)
{
	uint32_t doubled = p->times - 1 < DOUBLED_MAX ? p->times - 1 : DOUBLED_MAX;

	return config->backoff ? config->eject_ms << doubled : config->eject_ms;
}

uint64_t lb_passive_eject(struct lb_passive *p, const struct lb_passive_health_config *config,
			  bool never_worked, uint64_t now_ms)
{
	if (now_ms >= p->until_ms && !never_worked)
		p->times = 0;
	p->times++;
	p->since_ms = now_ms;
	p->out = true;
	p->until_ms = now_ms + passive_time_out(p, config);
	return passive_time_out(p, config);
}

void lb_passive_restore(struct lb_passive *p, uint32_t times, uint64_t until_ms)
{
	p->out = true;
	p->times = times ? times : 1;
	p->until_ms = until_ms;
}

void lb_passive_return(struct lb_passive *p, const struct lb_passive_health_config *config,
		       uint64_t now_ms)
{
	p->out = false;
	p->until_ms = now_ms + passive_time_out(p, config);
	passive_forget(p, config);
}

uint32_t lb_passive_most(const struct lb_passive_health_config *config, uint32_t total)
{
	uint64_t most = (uint64_t)total * config->max_ejected_percent / 100;

	/* Round up to one backend. Else a rule with two backends could never eject one. */
	if (!most && config->max_ejected_percent)
		most = 1;
	return most >= total ? total - !!total : (uint32_t)most;
}
