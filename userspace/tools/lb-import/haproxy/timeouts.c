/* SPDX-License-Identifier: MIT */
/*
 * Translates the timeouts of HAProxy's connections. Data in one direction keeps both sides alive.
 * When the timeout of a side expires, HAProxy treats that side as closed, and passes a FIN on. Once
 * a side has closed, only the timeout of the other side is left, or its `-fin` in its place.
 */
#include <string.h>

#include "tools/lb-import/haproxy/limits.h"
#include "tools/lb-import/keepalive.h"

/* Without `timeout connect`, Linux gives a connect up after about this time. */
#define KERNEL_CONNECT_MS (2 * LB_MINUTE)
#define LONGEST_MS        (365 * LB_DAY)

struct timeout {
	const struct lb_stmt *from; /* NULL: there is no limit */
	uint64_t ms;                /* then LONGEST_MS */
};

/* `timeout <name>` of <proxy>, or else <fallback>. */
static struct timeout timeouts_read(const struct lb_stmt *proxy, const char *name,
				    struct timeout fallback)
{
	struct timeout t;

	t.from = lb_haproxy_timeout(proxy, name, &t.ms);
	return t.from ? t : fallback;
}

static void timeouts_write(struct lb_node *pool, const char *path, struct timeout t)
{
	lb_shared_limit(pool, path, t.from, t.ms, LONGEST_MS);
}

static void timeouts_idle(struct lb_node *pool, const struct lb_haproxy_use *use)
{
	const struct timeout none = {NULL, LONGEST_MS}, zero = {0};
	struct timeout client =
		timeouts_read(use->backend, "tunnel", timeouts_read(use->frontend, "client", none));
	struct timeout server =
		timeouts_read(use->backend, "tunnel", timeouts_read(use->backend, "server", none));
	struct timeout idle = client.ms < server.ms ? client : server;
	struct timeout client_fin = timeouts_read(use->frontend, "client-fin", zero);
	struct timeout server_fin = timeouts_read(use->backend, "server-fin", server);

	timeouts_write(pool, "timeouts.idle_ms", idle.from ? idle : zero);
	timeouts_write(pool, "timeouts.half_closed_ms", client_fin);
	if (server_fin.ms != idle.ms)
		timeouts_write(pool, "timeouts.client_closed_ms", server_fin);
	if (client.ms < server_fin.ms && client.ms < server.ms)
		lb_remark_outage(
			client.from,
			"a connection now ends after this time; HAProxy sends the server a "
			"FIN, and still passes on an answer that comes later");
	if (client_fin.ms > idle.ms)
		lb_remark_outage(client_fin.from,
				 "a half-closed connection ends after `idle_ms` at "
				 "the latest");
}

/* A time whose unit is the second, unless it has one. */
static uint64_t timeouts_seconds(const struct lb_stmt *s)
{
	uint64_t ms = s ? lb_haproxy_time(s, lb_stmt_word(s, 1)) : 0;

	return s && !strpbrk(lb_stmt_fixed(s, lb_stmt_word(s, 1)), "smhd") ? ms * LB_SECOND : ms;
}

/* <side> is "clitcpka" or "srvtcpka". */
static struct lb_import_keepalive timeouts_keepalive(const struct lb_stmt *proxy, const char *side)
{
	struct lb_job *job = proxy->job;
	const struct lb_stmt *probes = lb_stmt_setting(proxy, lb_job_print(job, "%s-cnt", side));

	return (struct lb_import_keepalive){
		lb_haproxy_option(proxy, side) ?: lb_haproxy_option(proxy, "tcpka"),
		timeouts_seconds(lb_stmt_setting(proxy, lb_job_print(job, "%s-idle", side))),
		timeouts_seconds(lb_stmt_setting(proxy, lb_job_print(job, "%s-intvl", side))),
		probes ? lb_stmt_number(probes, lb_stmt_word(probes, 1)) : 0,
	};
}

void lb_haproxy_timeouts(struct lb_node *pool, const struct lb_haproxy_use *use,
			 const struct lb_array *servers)
{
	const struct lb_haproxy_option *user = lb_haproxy_common_option(servers, "tcp-ut");
	struct timeout connect =
		timeouts_read(use->backend, "connect", (struct timeout){NULL, KERNEL_CONNECT_MS});

	lb_shared_limit(pool, "timeouts.connect_ms", connect.from, connect.ms, LB_HOUR);
	timeouts_idle(pool, use);
	lb_import_keepalive(pool, timeouts_keepalive(use->frontend, "clitcpka"),
			    timeouts_keepalive(use->backend, "srvtcpka"));
	if (!user)
		return;
	lb_node_time(pool, "timeouts.user_timeout_ms", lb_haproxy_time(user->s, user->value));
	lb_remark_outage(user->s, "the option `tcp-ut` now also ends the connection of a client "
				  "that acknowledges nothing for this time");
}
