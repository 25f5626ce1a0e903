/* SPDX-License-Identifier: MIT */
/*
 * See release.h. Both daemons must never hold one of these resources at the same time.
 */
#include "upgrade/release.h"

#include <string.h>

#include "admin/admin.h"
#include "admin/exporter.h"
#include "base/log.h"
#include "kernel/nat/nat.h"
#include "kernel/steer/steer.h"
#include "kernel/xdp/hook.h"
#include "service/cluster.h"
#include "service/instance.h"
#include "service/internal.h"
#include "service/parts/admission.h"
#include "tcp/nat/nat.h"
#include "tcp/nat/rules.h"
#include "tcp/table/entries.h"
#include "upgrade/udp.h"
#include "upgrade/wire.h"
#include "worker.h"
#include "xdp/xdp.h"

static void release_lend_grafts(struct lb_worker *w, uint32_t index, void *arg)
{
	lb_worker_lend_grafts(w);
}

static void release_take_grafts(struct lb_worker *w, uint32_t index, void *arg)
{
	lb_worker_take_grafts(w);
}

/*
 * With <away>, sessions do not become grafts any more, and then worker 0 lets go of the table of
 * grafted flows. Without <away>, worker 0 takes the table again, and sessions may become grafts.
 */
static void release_move_grafts(struct lb_service *s, bool away)
{
	if (!s->grafts)
		return;
	lb_grafts_lend(s->grafts, away);
	lb_workers_sync(s->workers, s->workers_count);
	lb_workers_do(s->workers, 1, away ? release_lend_grafts : release_take_grafts, NULL);
}

void lb_release_grafts(struct lb_service *s)
{
	release_move_grafts(s, true);
}

void lb_release_begin(struct lb_service *s)
{
	/* Until the other daemon opens the path, the listeners get all new connections. */
	lb_nat_service_leave(s->nat_service);
	if (s->nat_service)
		lb_nat_rules_explain(&s->nat, LB_WHY_CHANGING);
	lb_release_grafts(s);
	lb_same_host_leave(s->same_host);
	lb_sockmap_tables_leave_pins(s->kernel);
	s->released = true;
}

void lb_release_undo(struct lb_service *s)
{
	int err;

	if (s->exporter)
		lb_exporter_resume(s->exporter);
	if (!s->released)
		return;
	s->released = false;
	lb_sockmap_tables_take_pins(s->kernel, s->name);
	err = lb_same_host_take(s->same_host, s->name);
	if (err)
		lb_warn("same_host_bypass is not in service any more: %s", strerror(-err));
	err = s->graft_table ? lb_graft_table_reclaim(s->graft_table) : 0;
	if (err)
		lb_warn("graft: the program is not attached everywhere: %s", strerror(-err));
	err = s->nat.nat ? lb_nat_reclaim(s->nat.nat) : 0;
	if (err)
		lb_warn("nat: the programs are not in service again: %s", strerror(-err));
	lb_nat_service_recount(s->nat_service);
	release_move_grafts(s, false);
	lb_nat_service_open_path(s->nat_service, &s->nat);
	lb_xdp_hook_reclaim(s->xdp_hook);
	lb_admission_reclaim(s->admission);
	lb_steer_reclaim(s->steer);
}

struct leaving {
	const struct lb_addr *keeps;
	size_t count;
};

static bool release_is_kept(const struct lb_addr *addr, void *arg)
{
	const struct leaving *l = arg;

	for (size_t i = 0; i < l->count; i++)
		if (lb_addr_equal(&l->keeps[i], addr))
			return true;
	return false;
}

static void release_leave_listeners(struct lb_worker *w, uint32_t index, void *arg)
{
	lb_worker_leave_listeners(w, release_is_kept, arg);
}

void lb_release_finish(struct lb_service *s, pid_t successor, const struct lb_takeover_taken *taken,
		       const struct lb_addr *keeps, size_t keeps_count)
{
	struct leaving l = {keeps, keeps_count};

	s->left = true;
	__atomic_store_n(&s->successor, successor, __ATOMIC_RELEASE);
	__atomic_store_n(&s->draining, true, __ATOMIC_RELAXED);
	/* Do this first, so that new clients of the admin socket reach the other daemon. */
	if (s->admin) {
		lb_admin_share(s->admin, taken->has[LB_TAKEOVER_ADMIN]);
		lb_admin_leave(s->admin);
	}
	lb_workers_do(s->workers, s->workers_count, release_leave_listeners, &l);
	lb_xdp_leave(s->xdp);
	lb_cluster_silence(s->cluster);
	if (s->exporter)
		lb_exporter_leave(s->exporter);
	lb_takeover_udp_leave(s, taken->has[LB_TAKEOVER_UDP_FLOWS]);
	lb_instance_share(s->instance, true);
	/* If the successor dies, the daemon after it need not wait for the flows here. */
	lb_instance_unlock(&s->instance);
	lb_admission_leave(s->admission);
	if (s->graft_table)
		lb_graft_table_leave(s->graft_table);
}
