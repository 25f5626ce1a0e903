/* SPDX-License-Identifier: MIT */
/* See confirm.h. */
#include "backend/failover/confirm.h"

#include <stdlib.h>

#include "backend/check/probe.h"
#include "base/cleanup.h"

struct lb_confirmation {
	struct lb_list node;
	struct lb_probe probe;
	void (*done)(void *arg, bool failed);
	void *arg;
	struct lb_task release;
};

/* The time is enough for a second SYN (RFC 6298, 2.1). */
static const struct lb_health_check_config handshake = {.protocol = LB_HEALTH_CHECK_TCP,
							.timeout_ms = 1500};

static void confirm_on_done(struct lb_probe *p, enum lb_probe_result result, const char *cause)
{
	const struct lb_confirmation *c = lb_container_of(p, struct lb_confirmation, probe);

	c->done(c->arg, result == LB_PROBE_BAD);
}

struct lb_confirmation *lb_confirmation_new(struct lb_list *all, struct lb_loop *loop,
					    const struct lb_backend *b,
					    void (*done)(void *arg, bool failed), void *arg)
{
	struct lb_confirmation *c = calloc(1, sizeof(*c));

	if (!c)
		return NULL;
	lb_list_append(all, &c->node);
	c->done = done;
	c->arg = arg;
	/* An unseen probe needs no hang-ups. */
	c->probe.loop = loop;
	c->probe.config = &handshake;
	c->probe.addr = b->addr;
	c->probe.backend = b;
	c->probe.done = confirm_on_done;
	lb_probe_init(&c->probe);
	lb_probe_start(&c->probe);
	return c;
}

static void confirm_release(struct lb_task *t)
{
	free(lb_container_of(t, struct lb_confirmation, release));
}

void lb_confirmation_free(struct lb_confirmation **pc)
{
	struct lb_confirmation *c = LB_TAKE_PTR(*pc);

	if (!c)
		return;
	lb_list_remove(&c->node);
	lb_probe_stop(&c->probe);
	/* Events of this event-loop iteration may still refer to the probe. */
	lb_loop_defer(c->probe.loop, &c->release, confirm_release);
}

void lb_confirmations_fini(struct lb_list *all)
{
	while (!lb_list_empty(all)) {
		struct lb_confirmation *c =
			lb_container_of(all->next, struct lb_confirmation, node);

		lb_confirmation_free(&c);
	}
}
