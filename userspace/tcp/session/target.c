/* SPDX-License-Identifier: MIT */
/* See target.h. One listener may serve many ports, so only the connection knows its port. */
#include "tcp/session/target.h"

#include "base/server_addr.h"
#include "config/portless.h"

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

bool lb_session_aim(struct lb_session *s)
{
	struct lb_addr target;

	if (lb_addr_port(&s->backend->addr))
		return true;
	s->port = lb_addr_port(s->destination.sa.sa_family ? &s->destination : &s->local);
	/* A header must not open ports of the servers that the rule does not offer. */
	if (s->port != lb_addr_port(&s->local) && !lb_config_has_port(s->rule->config, s->port)) {
		s->reason = LB_REASON_PROXY_HEADER;
		s->pair.detail = "the rule does not listen on the header's destination port";
		return false;
	}
	target = lb_session_target(s);
	lb_addr_unmap(&target);
	if (!lb_addr_equal(&target, &s->local))
		return true;
	s->reason = LB_REASON_CONNECT_FAILED;
	s->pair.detail = "the backend is the rule's own listener";
	return false;
}

bool lb_session_port_may_be_closed(const struct lb_session *s)
{
	return lb_config_may_be_closed(s->rule->config, &s->backend->addr, s->port);
}
