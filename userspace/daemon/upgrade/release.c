/* SPDX-License-Identifier: MIT */
/*
 * See release.h. Both daemons must never hold one of these resources at the same time.
 */
#include "daemon/upgrade/release.h"

#include "admin/admin.h"
#include "backend/failover/backends.h"
#include "base/cleanup.h"
#include "daemon/upgrade/udp.h"
#include "daemon/upgrade/wire.h"
#include "service/instance.h"
#include "service/internal.h"
#include "service/parts/part.h"
#include "service/rendezvous.h"
#include "worker.h"

static void release_do_nothing(void *arg)
{
}

void lb_release_begin(struct lb_service *s)
{
	/* Waits for a reset that is under way: its later slices could not cut in a lent table. */
	lb_backends_call(s->backends, release_do_nothing, NULL);
	lb_service_step(s, LB_ON_FREEZE);
}

void lb_release_undo(struct lb_service *s)
{
	if (s->admin)
		lb_admin_stay(s->admin);
	lb_service_step(s, LB_ON_THAW);
}

struct kept {
	const struct lb_addr *keeps;
	size_t count;
};

static bool release_is_kept(const struct lb_addr *addr, void *arg)
{
	const struct kept *l = arg;

	for (size_t i = 0; i < l->count; i++)
		if (lb_addr_equal(&l->keeps[i], addr))
			return true;
	return false;
}

static void release_worker_listeners(struct lb_worker *w, uint32_t index, void *arg)
{
	lb_worker_hand_over_listeners(w, release_is_kept, arg);
}

void lb_release_listeners(struct lb_service *s, const struct lb_addr *keeps, size_t keeps_count)
{
	struct kept l = {keeps, keeps_count};

	lb_workers_do(s->workers, s->workers_count, release_worker_listeners, &l);
}

void lb_release_to_kernel(struct lb_service *s)
{
	lb_release_begin(s);
	lb_service_step(s, LB_ON_HAND_OVER);
	lb_takeover_udp_pause(s, true);
	lb_takeover_udp_hand_over(s, true);
	LB_PARTS_UNWIND(s, hand_over);
}

static bool release_lingers(const struct lb_service *s)
{
	for (size_t i = 0; i < s->rules_count; i++)
		if (s->rules[i].config && s->rules[i].config->timeouts.upgrade_drain_ms)
			return true;
	return false;
}

void lb_release_prepare_finish(struct lb_service *s)
{
	/* The first ban or drain that the other daemon gets must reach the flows here too. */
	if (s->admin && !s->shares)
		lb_admin_prepare_hand_over(s->admin, release_lingers(s));
}

void lb_release_finish(struct lb_service *s, pid_t successor, const struct lb_takeover_taken *taken,
		       const struct lb_addr *keeps, size_t keeps_count)
{
	__atomic_store_n(&s->successor, successor, __ATOMIC_RELEASE);
	lb_service_step(s, LB_ON_HAND_OVER);
	/* Do this first, so that new clients of the admin socket reach the other daemon. */
	if (s->admin && !s->shares) {
		lb_admin_share(s->admin, taken->has[LB_TAKEOVER_ADMIN]);
		lb_admin_hand_over(s->admin);
	}
	lb_release_listeners(s, keeps, keeps_count);
	LB_PARTS_UNWIND(s, silence);
	lb_takeover_udp_hand_over(s, taken->has[LB_TAKEOVER_UDP_FLOWS]);
	if (s->rendezvous) {
		lb_rendezvous_set_stopping(s->rendezvous, false);
		close(LB_TAKE_FD(s->rendezvous->dir_fd));
		lb_place_release(&s->place);
	} else {
		lb_instance_hand_over(s->instance);
	}
	LB_PARTS_UNWIND(s, hand_over);
	LB_PARTS_CALL(s, opening, settle);
}
