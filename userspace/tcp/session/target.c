/* SPDX-License-Identifier: MIT */
/* See target.h. One listener may serve many ports, so only the connection knows its port. */
#include "tcp/session/target.h"

#include "backend/source/origin.h"
#include "base/clock.h"
#include "base/server_addr.h"
#include "base/unix_addr.h"
#include "config/portless.h"
#include "host/networks.h"

void lb_session_locate(struct lb_session *s, int fd)
{
	socklen_t len = sizeof(s->local);

	(void)getsockname(fd, &s->local.sa, &len);
	lb_addr_unmap(&s->local);
}

struct lb_addr lb_session_target(const struct lb_session *s)
{
	return s->backend ? lb_server_addr_at(&s->backend->addr, s->port) : (struct lb_addr){0};
}

static bool target_is_here(const struct lb_addr *addr)
{
	return lb_host_locality_of(addr, lb_clock_ns()) == LB_HOST_HERE;
}

/* Whether a backend of <pool> without a port has the address of <local>. */
static bool target_is_backend(struct lb_pool *pool, struct lb_addr local)
{
	struct lb_backend **all;
	bool found = false;
	uint32_t count;

	if (lb_pool_snapshot(pool, &all, &count))
		return true;
	lb_addr_set_port(&local, 0);
	for (uint32_t i = 0; i < count && !found; i++)
		found = lb_addr_equal(&all[i]->addr, &local);
	lb_pool_snapshot_free(&all, count);
	return found;
}

/*
 * A wide range on all addresses gets our connection to a closed port of a backend on this host.
 * With two such backends, that connection would go back and forth between their addresses.
 */
static bool target_would_circle(const struct lb_session *s)
{
	struct lb_addr target = lb_session_target(s);

	lb_addr_unmap(&target);
	if (lb_addr_equal(&target, &s->local))
		return true;
	return target_is_here(&target) &&
	       (target_is_here(&s->client) || lb_backend_keeps_clients(s->backend)) &&
	       target_is_backend(s->backend->pool, s->local);
}

bool lb_session_aim(struct lb_session *s)
{
	if (lb_addr_port(&s->backend->addr) || lb_addr_is_unix(&s->backend->addr))
		return true;
	s->port = lb_addr_port(s->destination.sa.sa_family ? &s->destination : &s->local);
	/* A header must not open ports of the servers that the rule does not offer. */
	if (s->port != lb_addr_port(&s->local) && !lb_config_has_port(s->rule->config, s->port)) {
		s->reason = LB_REASON_PROXY_HEADER;
		s->pair.detail = "the rule does not listen on the header's destination port";
		return false;
	}
	if (!target_would_circle(s))
		return true;
	s->reason = LB_REASON_CONNECT_FAILED;
	s->pair.detail = "the backend is the rule's own listener";
	return false;
}

bool lb_session_port_may_be_closed(const struct lb_session *s)
{
	return lb_config_may_be_closed(s->rule->config, &s->backend->addr, s->port);
}
