/* SPDX-License-Identifier: MIT */
/* See report.h. */
#include "udp/report.h"

#include <linux/sock_diag.h>
#include <sys/param.h>

#include <lb/flow.h>

#include "base/cleanup.h"
#include "udp/shard.h"

/* The log says at most so often that the table is full, and so often that the ports are. */
#define WARN_MS 60000u

static void report_add(struct lb_udp_report *r, const struct lb_udp *u)
{
	r->flows += lb_count_read(&u->open_count);
	r->awaited += lb_count_read(&u->awaited_count);
	r->late += lb_count_read(&u->late);
	for (size_t i = 0; i < LB_UDP_DROP_MAX_; i++)
		r->dropped[i] += lb_count_read(&u->opts.account->ends.dropped[i]);
	for (size_t i = 0; i < LB_CARRIER_MAX_; i++)
		r->on_path[i] += lb_count_read(&u->on_path[i]);
	if (u != u->home)
		r->sent[r->others_count++] = lb_count_read(&u->sent);
}

struct lb_udp_report lb_udp_report(const struct lb_udp *u)
{
	const struct lb_udp_meta *meta = u->opts.table.meta;
	uint64_t used = __atomic_load_n(&meta->used, __ATOMIC_RELAXED);
	uint64_t free = lb_count_read(&u->common->free_count);
	struct lb_udp_report r = {
		.entries = used - MIN(used, free),
		.entries_max = meta->entries,
		.ports = lb_count_read(&u->opts.fds->ports),
		.program = u->opts.program,
		.first_other = u->opts.first_other,
	};

	lb_udp_for_each_shard (s, u)
		report_add(&r, s);
	return r;
}

enum lb_why lb_udp_why_not_kernel(const struct lb_udp *u)
{
	return __atomic_load_n(&u->opts.why, __ATOMIC_RELAXED);
}

uint32_t lb_udp_overflows_of(int fd)
{
	uint32_t info[SK_MEMINFO_VARS] = {0};
	socklen_t len = sizeof(info);

	return getsockopt(fd, SOL_SOCKET, SO_MEMINFO, info, &len) ? 0 : info[SK_MEMINFO_DROPS];
}

void lb_udp_count_overflows(struct lb_udp *u)
{
	lb_list_for_each (node, &u->common->listeners) {
		struct lb_udp_listener *l = lb_container_of(node, struct lb_udp_listener, node);
		uint32_t now = lb_udp_overflows_of(l->socket.fd);

		lb_count(&u->opts.account->ends.dropped[LB_UDP_DROP_OVERFLOW], now - l->overflows);
		l->overflows = now;
	}
}

void lb_udp_warn_refused(struct lb_udp *u, const struct lb_rule *rule, enum lb_reason reason)
{
	uint64_t now_ms = lb_loop_now_ms(u->loop),
		 *next_ms = &u->common->warn_ms[reason == LB_REASON_FULL];
	uint64_t was_ms = __atomic_load_n(next_ms, __ATOMIC_RELAXED);
	const char *name = rule->config->name;

	if ((reason != LB_REASON_FULL && reason != LB_REASON_NO_PORT) || now_ms < was_ms ||
	    !__sync_bool_compare_and_swap(next_ms, was_ms, now_ms + WARN_MS))
		return;
	if (reason == LB_REASON_FULL)
		lb_warn("rule %s: new UDP flows are refused: the table of %u flows is full; raise "
			"udp.max_flows, or end flows sooner with udp.answers or timeouts.idle_ms",
			name, u->opts.table.meta->entries);
	else if (!lb_fd_budget_allows_port(u->opts.fds, true))
		lb_warn("rule %s: new UDP flows are refused: no file descriptor is left for "
			"another "
			"local port; raise the limit of open files",
			name);
	else
		lb_warn("rule %s: new UDP flows are refused: the local ports %u to %u are in use; "
			"add addresses with `source`, widen udp.port_min and port_max, or end "
			"flows "
			"sooner with udp.answers or timeouts.idle_ms",
			name, u->opts.port_min, u->opts.port_max);
}
