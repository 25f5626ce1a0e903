/* SPDX-License-Identifier: MIT */
/* See target.h. One listener may serve many ports, so only the connection knows its port. */
#include "tcp/session/target.h"

#include "base/server_addr.h"
#include "config/portless.h"

struct lb_addr lb_session_local(const struct lb_session *s)
{
	struct lb_addr own = {0};
	socklen_t len = sizeof(own);

	(void)getsockname(s->pair.leg[LB_LEG_CLIENT].watch.fd, &own.sa, &len);
	lb_addr_unmap(&own);
	return own;
}

struct lb_addr lb_session_target(const struct lb_session *s)
{
	return lb_server_addr_at(&s->backend->addr, s->port);
}

bool lb_session_aim(struct lb_session *s)
{
	struct lb_addr local, target;

	if (lb_addr_port(&s->backend->addr))
		return true;
	local = lb_session_local(s);
	s->port = lb_addr_port(s->destination.sa.sa_family ? &s->destination : &local);
	/* A header must not open ports of the servers that the rule does not offer. */
	if (s->port != lb_addr_port(&local) && !lb_config_has_port(s->rule->config, s->port)) {
		s->reason = LB_REASON_PROXY_HEADER;
		s->pair.detail = "the rule does not listen on the header's destination port";
		return false;
	}
	target = lb_session_target(s);
	lb_addr_unmap(&target);
	if (!lb_addr_equal(&target, &local))
		return true;
	s->reason = LB_REASON_CONNECT_FAILED;
	s->pair.detail = "the backend is the rule's own listener";
	return false;
}

bool lb_session_port_may_be_closed(const struct lb_session *s)
{
	return lb_config_may_be_closed(s->rule->config, &s->backend->addr, s->port);
}
