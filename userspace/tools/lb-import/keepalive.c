/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/keepalive.h"

#include "tools/lb-import/host.h"
#include "tools/lb-import/remarks.h"
#include "tools/lb-import/shared.h"

#define TIME_MAX_MS (9 * LB_HOUR)

static void keepalive_complete(struct lb_import_keepalive *k)
{
	struct lb_job *job = k->from ? k->from->job : NULL;

	if (!job)
		return;
	if (!k->idle_ms)
		k->idle_ms = LB_SECOND * lb_host_sysctl(job, "net/ipv4/tcp_keepalive_time", 7200);
	if (!k->interval_ms)
		k->interval_ms =
			LB_SECOND * lb_host_sysctl(job, "net/ipv4/tcp_keepalive_intvl", 75);
	if (!k->probes)
		k->probes = (uint64_t)lb_host_sysctl(job, "net/ipv4/tcp_keepalive_probes", 9);
}

void lb_import_keepalive(struct lb_node *pool, struct lb_import_keepalive of_client,
			 struct lb_import_keepalive of_server)
{
	const struct lb_import_keepalive *k = of_client.from ? &of_client : &of_server;

	if (!k->from)
		return;
	keepalive_complete(&of_client);
	keepalive_complete(&of_server);
	/* Probes that come earlier keep a connection through firewalls on both sides. */
	if (of_server.from && of_server.idle_ms < k->idle_ms)
		k = &of_server;
	if (of_client.from && of_server.from &&
	    (of_client.idle_ms != of_server.idle_ms ||
	     of_client.interval_ms != of_server.interval_ms ||
	     of_client.probes != of_server.probes))
		lb_remark_timing(k->from,
				 "this keepalive now applies to clients and servers alike");
	lb_shared_limit(pool, "timeouts.keepalive_ms", k->from, k->idle_ms, TIME_MAX_MS);
	lb_shared_limit(pool, "timeouts.keepalive_interval_ms", k->from, k->interval_ms,
			TIME_MAX_MS);
	lb_node_number(pool, "timeouts.keepalive_probes", k->probes)->from = k->from;
}
