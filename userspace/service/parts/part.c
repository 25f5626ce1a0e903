/* SPDX-License-Identifier: MIT */
/* See part.h. Runs the thread `host`. */
#include "service/parts/part.h"

#include <errno.h>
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

int lb_parts_save(struct lb_service *s, const struct lb_parcel *p)
{
	int err = 0;

	for (size_t i = 0; i < s->parts->count && !err; i++)
		if (s->parts->serving[i]->occasions & p->at && s->parts->serving[i]->save)
			err = s->parts->serving[i]->save(s, p);
	return err;
}

int lb_parts_restore(struct lb_service *s, const struct lb_parcel *p)
{
	int first = 0;

	for (size_t i = 0; i < s->parts->count; i++) {
		const struct lb_part *part = s->parts->serving[i];
		int err = part->occasions & p->at && part->restore ? part->restore(s, p) : 0;

		first = first ?: err;
	}
	return first;
}

int lb_parcel_put(const struct lb_parcel *p, const char *key, json_t *value)
{
	return json_object_set_new(p->json, key, value) && p->at < LB_AT_COMMIT ? -ENOMEM : 0;
}

uint64_t lb_parcel_number(const json_t *j)
{
	return json_integer_value(j) > 0 ? (uint64_t)json_integer_value(j) : 0;
}

bool lb_parts_ask_for(const struct lb_config *config, enum lb_carrier_id path)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (!lb_config_is_udp(&config->rules[i]) &&
		    lb_rule_paths(&config->rules[i]).asked >= path)
			return true;
	return false;
}
