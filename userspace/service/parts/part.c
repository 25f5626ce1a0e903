/* SPDX-License-Identifier: MIT */
/* See part.h. Runs the thread `host`. */
#include "service/parts/part.h"

#include <string.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "rule/paths.h"

static void parts_host_changed(struct lb_host_watch *w)
{
	LB_PARTS_CALL(lb_container_of(w, struct lb_service, watch), opening, host_changed);
}

static int parts_check_thread(int err)
{
	if (err)
		lb_err("cannot start the thread that follows the host: %s", strerror(-err));
	return err;
}

int lb_parts_open(struct lb_service *s, struct lb_opening *o)
{
	int err = lb_loop_new(&s->host.loop);

	s->watch.loop = s->host.loop;
	s->watch.follow = parts_host_changed;
	err = parts_check_thread(err) ?: LB_PARTS_TRY(s, open, o);
	/* The flow table must not take our own filters for a change. */
	if (!err && s->grafts)
		lb_host_watch_follow(&s->watch);
	return err;
}

int lb_parts_start(struct lb_service *s)
{
	int err = lb_thread_start(&s->host, s->host.loop, "host");

	return parts_check_thread(err) ?: LB_PARTS_TRY(s, start);
}

void lb_parts_halt(struct lb_service *s)
{
	lb_thread_stop(&s->host);
	LB_PARTS_UNWIND(s, halt);
}

void lb_parts_close(struct lb_service *s)
{
	LB_PARTS_UNWIND(s, close);
	lb_loop_free(s->host.loop);
}

bool lb_parts_ask_for(const struct lb_config *config, enum lb_carrier_id path)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (!lb_config_is_udp(&config->rules[i]) &&
		    lb_rule_paths(&config->rules[i]).asked >= path)
			return true;
	return false;
}
