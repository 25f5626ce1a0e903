/* SPDX-License-Identifier: MIT */
/* See place.h. */
#include "service/place.h"

#include <errno.h>
#include <stdio.h>
#include <time.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "kernel/graft/home.h"

#define STEP_MS 100
#define STEPS   600

/* Returns whether place <index> is free, and takes it. */
static bool place_try(struct lb_place *p, uint32_t index)
{
	char name[32], note[192];

	snprintf(name, sizeof(name), LB_GRAFT_HOME_PLACE "%u", index);
	if (lb_graft_home_claim(name, &p->fd, note, sizeof(note)))
		return false;
	p->index = index;
	return true;
}

static bool place_try_all(struct lb_place *p)
{
	for (uint32_t i = 0; i < LB_PLACES; i++)
		if (place_try(p, (p->index + i) % LB_PLACES))
			return true;
	return false;
}

int lb_place_take(struct lb_place *ret, const char *instance)
{
	const struct timespec step = {.tv_nsec = STEP_MS * 1000000L};
	const char *name = instance ? instance : "";
	bool taken = ret->fd >= 0 || place_try_all(ret);

	if (!taken)
		lb_info("%u other daemons share their listeners here: this one starts when one of "
			"them has ended",
			LB_PLACES);
	for (int i = 0; i < STEPS && !taken; i++) {
		nanosleep(&step, NULL);
		taken = place_try_all(ret);
	}
	if (!taken) {
		lb_err("%u other daemons share their listeners here, and none of them has ended",
		       LB_PLACES);
		return -EBUSY;
	}
	snprintf(ret->name, sizeof(ret->name), "%s%s%s", name, ret->index && *name ? "-" : "",
		 ret->index ? "second" : "");
	return 0;
}

bool lb_place_has_other(const struct lb_place *p)
{
	char name[32];

	for (uint32_t i = 0; i < LB_PLACES; i++) {
		snprintf(name, sizeof(name), LB_GRAFT_HOME_PLACE "%u", i);
		if (i != p->index && lb_graft_home_is_taken(name))
			return true;
	}
	return false;
}

void lb_place_release(struct lb_place *p)
{
	lb_cleanup_close(&p->fd);
	p->fd = -1;
}

struct lb_graft_config lb_place_ports(const struct lb_graft_config *whole, uint32_t index)
{
	uint32_t count = ((uint32_t)whole->port_max - whole->port_min + 1) / LB_PLACES;
	struct lb_graft_config part = *whole;

	/* A single port cannot be divided. */
	if (!count)
		return part;
	part.port_min = (uint16_t)(whole->port_min + index * count);
	part.port_max = (uint16_t)(part.port_min + count - 1);
	return part;
}
