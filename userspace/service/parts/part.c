/* SPDX-License-Identifier: MIT */
/* See part.h. Decides the order of the parts, and runs the two threads that they share. */
#include "service/parts/part.h"

#include <string.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "rule/paths.h"

static const struct lb_part *const opening[] = {
	&lb_part_sockmap,   &lb_part_graft,     &lb_part_nat, &lb_part_steering, &lb_part_xdp_hook,
	&lb_part_admission, &lb_part_same_host, &lb_part_udp, &lb_part_xdp,
};
/* In service, a part may depend on those before it. So parts let go from last to first. */
static const struct lb_part *const serving[] = {
	&lb_part_sockmap, &lb_part_same_host, &lb_part_steering,  &lb_part_graft, &lb_part_nat,
	&lb_part_udp,     &lb_part_xdp_hook,  &lb_part_admission, &lb_part_xdp,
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
#define FORWARDS(verb, s)                  \
	for (size_t i = 0; i < PARTS; i++) \
	serving[i]->verb ? serving[i]->verb(s) : (void)0
#define BACKWARDS(verb, s)               \
	for (size_t i = PARTS; i-- > 0;) \
	serving[i]->verb ? serving[i]->verb(s) : (void)0

/* Graft reads the watch once more, so no other reader may come before it. */
static void parts_follow(struct lb_host_watch *w)
{
	for (size_t i = 0; i < PARTS; i++)
		if (opening[i]->follow)
			opening[i]->follow(lb_container_of(w, struct lb_service, watch));
}

static int parts_check_threads(int err)
{
	if (err)
		lb_err("cannot start the threads that follow the host: %s", strerror(-err));
	return err;
}

int lb_parts_open(struct lb_service *s, struct lb_opening *o)
{
	int err = lb_loop_new(&s->host.loop) ?: lb_loop_new(&s->routes.loop);

	s->watch.loop = s->host.loop;
	s->watch.follow = parts_follow;
	return parts_check_threads(err) ?: TRY_EACH(open, s, o);
}

int lb_parts_join(struct lb_service *s)
{
	return TRY_EACH(join, s);
}

int lb_parts_start(struct lb_service *s)
{
	int err = TRY_EACH(start, s);

	if (err)
		return err;
	err = lb_thread_start(&s->host, s->host.loop, "host");
	return parts_check_threads(err ?: lb_thread_start(&s->routes, s->routes.loop, "routes"));
}

void lb_parts_serve(struct lb_service *s)
{
	FORWARDS(serve, s);
}

int lb_parts_prepare(struct lb_service *s, const struct lb_config *fresh)
{
	return TRY_EACH(prepare, s, fresh);
}

void lb_parts_reloaded(struct lb_service *s)
{
	FORWARDS(reloaded, s);
}

void lb_parts_release(struct lb_service *s)
{
	BACKWARDS(release, s);
}

void lb_parts_reclaim(struct lb_service *s)
{
	lb_thread_pause(&s->host);
	FORWARDS(reclaim, s);
	lb_thread_resume(&s->host);
}

void lb_parts_leave(struct lb_service *s)
{
	lb_thread_pause(&s->host);
	BACKWARDS(leave, s);
	lb_thread_resume(&s->host);
}

void lb_parts_halt(struct lb_service *s)
{
	lb_thread_stop(&s->host);
	lb_thread_stop(&s->routes);
	BACKWARDS(halt, s);
}

void lb_parts_close(struct lb_service *s)
{
	BACKWARDS(close, s);
	lb_loop_free(s->host.loop);
	lb_loop_free(s->routes.loop);
}

bool lb_parts_ask_for(const struct lb_config *config, enum lb_carrier_id path)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (!lb_config_is_udp(&config->rules[i]) &&
		    lb_rule_paths(&config->rules[i]).asked >= path)
			return true;
	return false;
}
