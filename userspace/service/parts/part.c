/* SPDX-License-Identifier: MIT */
/* See part.h. Decides the order of the parts, and runs the thread `host`. */
#include "service/parts/part.h"

#include <string.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "rule/paths.h"

/* Parts also follow the host in this order. A floating source is known before graft tells nat. */
static const struct lb_part *const opening[] = {
	&lb_part_floating,  &lb_part_sockmap,  &lb_part_graft,    &lb_part_bans,
	&lb_part_nat,       &lb_part_steering, &lb_part_xdp_hook, &lb_part_admission,
	&lb_part_same_host, &lb_part_udp,      &lb_part_xdp,      &lb_part_ranges,
	&lb_part_setup,     &lb_part_passing,  &lb_part_copies,   &lb_part_replica_handlers,
};
/* In service, a part may depend on those before it. So parts let go from last to first. */
static const struct lb_part *const serving[] = {
	&lb_part_sockmap, &lb_part_same_host, &lb_part_steering, &lb_part_graft,
	&lb_part_nat,     &lb_part_udp,       &lb_part_xdp_hook, &lb_part_admission,
	&lb_part_xdp,     &lb_part_ranges,    &lb_part_bans,     &lb_part_floating,
	&lb_part_setup,   &lb_part_passing,   &lb_part_copies,   &lb_part_replica_handlers,
};
#define PARTS LB_ARRAY_SIZE(opening)
_Static_assert(sizeof(serving) == sizeof(opening), "each part is in both arrays");

#define TRY_EACH(verb, ...)                                                          \
	({                                                                           \
		int err_ = 0;                                                        \
		for (size_t i = 0; i < PARTS && !err_; i++)                          \
			err_ = opening[i]->verb ? opening[i]->verb(__VA_ARGS__) : 0; \
		err_;                                                                \
	})
#define CALL(part, verb, s) ((part)->verb ? (part)->verb(s) : (void)0)

static void parts_host_changed(struct lb_host_watch *w)
{
	for (size_t i = 0; i < PARTS; i++)
		CALL(opening[i], host_changed, lb_container_of(w, struct lb_service, watch));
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
	err = parts_check_thread(err) ?: TRY_EACH(open, s, o);
	/* The flow table must not take our own filters for a change. */
	if (!err && s->grafts)
		lb_host_watch_follow(&s->watch);
	return err;
}

int lb_parts_workers_ready(struct lb_service *s)
{
	return TRY_EACH(workers_ready, s);
}

int lb_parts_cluster_ready(struct lb_service *s)
{
	return TRY_EACH(cluster_ready, s);
}

int lb_parts_start(struct lb_service *s)
{
	int err = lb_thread_start(&s->host, s->host.loop, "host");

	return parts_check_thread(err) ?: TRY_EACH(start, s);
}

void lb_parts_serve(struct lb_service *s)
{
	for (size_t i = 0; i < PARTS; i++)
		CALL(serving[i], serve, s);
}

int lb_parts_prepare(struct lb_service *s, const struct lb_config *fresh)
{
	return TRY_EACH(prepare, s, fresh);
}

void lb_parts_reloaded(struct lb_service *s)
{
	for (size_t i = 0; i < PARTS; i++)
		CALL(serving[i], reloaded, s);
}

void lb_parts_release(struct lb_service *s)
{
	for (size_t i = PARTS; i--;)
		CALL(serving[i], release, s);
}

void lb_parts_reclaim(struct lb_service *s)
{
	for (size_t i = 0; i < PARTS; i++)
		CALL(serving[i], reclaim, s);
}

void lb_parts_hand_over(struct lb_service *s)
{
	for (size_t i = PARTS; i--;)
		CALL(serving[i], hand_over, s);
}

void lb_parts_halt(struct lb_service *s)
{
	lb_thread_stop(&s->host);
	for (size_t i = PARTS; i--;)
		CALL(serving[i], halt, s);
}

void lb_parts_close(struct lb_service *s)
{
	for (size_t i = PARTS; i--;)
		CALL(serving[i], close, s);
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
