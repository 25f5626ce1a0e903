/* SPDX-License-Identifier: MIT */
/* See health.h. */
#include "backend/check/health.h"

#define NEXT_MIN_MS 10u
/* A longer `rise` or `fall` is meant to take long. Within one interval, it would be a flood. */
#define HURRIED_MAX 100u

void lb_health_init(struct lb_health *h, const struct lb_health_check_config *config)
{
	*h = (struct lb_health){.up = !config->enabled ||
				      config->initial == LB_HEALTH_CHECK_INITIAL_UP};
}

/* Returns how many consecutive contradicting results change the state. */
static uint32_t health_needed(const struct lb_health *h,
			      const struct lb_health_check_config *config)
{
	return h->up || h->paused ? config->fall : config->rise;
}

bool lb_health_note(struct lb_health *h, const struct lb_health_check_config *config, bool good)
{
	bool first = !h->asked;

	h->asked = true;
	if (good == h->up && !h->paused) {
		h->streak = 0;
		return false;
	}
	if (++h->streak < health_needed(h, config) && !first && !(good && h->paused))
		return false;
	*h = (struct lb_health){.up = good, .asked = true};
	return true;
}

bool lb_health_note_pause(struct lb_health *h)
{
	bool begins = h->up || !h->asked;

	*h = (struct lb_health){.paused = begins || h->paused, .asked = true};
	return begins;
}

uint64_t lb_health_fast_ms(const struct lb_health *h, const struct lb_health_check_config *config)
{
	uint32_t needed = health_needed(h, config);
	uint64_t ms = config->interval_ms / (needed <= HURRIED_MAX ? needed : 1);

	if (config->fast_interval_ms)
		return config->fast_interval_ms;
	return ms < NEXT_MIN_MS ? NEXT_MIN_MS : ms;
}

uint64_t lb_health_next_ms(const struct lb_health *h, const struct lb_health_check_config *config)
{
	if (h->streak)
		return lb_health_fast_ms(h, config);
	if (h->up || h->paused || !config->down_interval_ms)
		return config->interval_ms;
	return config->down_interval_ms;
}
