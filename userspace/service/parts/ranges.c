/* SPDX-License-Identifier: MIT */
/* See ranges.h. */
#include "service/parts/ranges.h"

#include <errno.h>
#include <string.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "config/listen.h"
#include "config/probe.h"
#include "config/sni_routes.h"
#include "service/parts/part.h"
#include "udp/io.h"

_Static_assert(LB_LISTEN_WIDE_MAX <= LB_RANGES_MAX, "the table takes all ranges");

static int ranges_add(struct lb_ranges_plan *plan, const struct lb_listen_config *l,
		      const struct lb_bound *listeners)
{
	struct lb_range *range = &plan->ranges[plan->count];
	int fd = lb_bound_find(listeners, &l->addr);

	if (fd < 0)
		return fd;
	*range = (struct lb_range){
		.port_min = lb_addr_port(&l->addr),
		.port_max = (uint16_t)l->port_max,
		.protocol = (uint8_t)listeners->protocol,
		.ipv6 = l->addr.sa.sa_family == AF_INET6,
		.any = lb_addr_is_any(&l->addr),
	};
	lb_addr_to_bytes(&l->addr, (uint8_t *)range->addr);
	plan->listeners[plan->count++] = fd;
	if (listeners->protocol == IPPROTO_TCP)
		return 0;
	return lb_udp_socket_report_ports((struct lb_udp_socket){fd, l->addr.sa.sa_family});
}

/* Adds the ranges of <rule> on all addresses (<any>), or those on single ones. */
static int ranges_add_rule(struct lb_ranges_plan *plan, const struct lb_rule_config *rule, bool any,
			   const struct lb_bound *listeners)
{
	int err = 0;

	for (size_t i = 0; i < rule->listen_on_count && !err; i++)
		if (lb_config_listen_is_wide(rule, i) &&
		    lb_addr_is_any(&rule->listen_on[i].addr) == any)
			err = ranges_add(plan, &rule->listen_on[i], listeners);
	return err;
}

/* <host> has no family if it is a name. */
static int ranges_add_gap(struct lb_ranges_plan *plan, const struct lb_addr *host, uint16_t port,
			  bool udp)
{
	struct lb_range_gap gap = {.port = port, .protocol = udp ? IPPROTO_UDP : IPPROTO_TCP};

	if (host->sa.sa_family && !lb_addr_is_any(host))
		lb_addr_to_bytes(host, (uint8_t *)gap.addr);
	for (const struct lb_range *r = plan->ranges; r < plan->ranges + plan->count; r++)
		if (r->protocol == gap.protocol && port >= r->port_min && port <= r->port_max)
			return LB_ARRAY_APPEND(plan->gaps, plan->gaps_count, gap) ? -ENOMEM : 0;
	return 0;
}

static int ranges_add_gaps(struct lb_ranges_plan *plan, const struct lb_rule_config *rule)
{
	int err = 0;

	for (size_t i = 0; i < rule->backends_count && !err; i++) {
		const struct lb_backend_config *b = &rule->backends[i];
		const struct lb_check_target check = lb_config_check_target(rule, b);
		struct lb_addr host;

		if (lb_addr_parse_host(strchr(b->host, ':') ? AF_INET6 : AF_INET, b->host, &host))
			host.sa.sa_family = AF_UNSPEC;
		err = ranges_add_gap(plan, &host, b->port, lb_config_is_udp(rule));
		if (check.address.sa.sa_family)
			host = check.address;
		if (!err && lb_config_is_checked(rule, b))
			err = ranges_add_gap(plan, &host, check.port ?: b->port,
					     rule->health_check.by_datagram);
	}
	return err;
}

int lb_ranges_serve(struct lb_ranges **ret, const struct lb_config *config,
		    const struct lb_bound *tcp, const struct lb_bound *udp)
{
	const struct lb_rule_config *rule, *end = config->rules + config->rules_count, *user = NULL;
	struct lb_ranges_plan plan = {};
	char detail[256] = "";
	int err = 0;

	for (rule = config->rules; rule < end && !user; rule++)
		if (lb_config_listens_wide(rule))
			user = rule;
	if (!user)
		return 0;
	for (int any = 0; any < 2; any++)
		for (rule = user; rule < end && !err; rule++)
			err = ranges_add_rule(&plan, rule, any, lb_config_is_udp(rule) ? udp : tcp);
	for (size_t i = 0; i < lb_config_all_count(config) && !err; i++)
		err = ranges_add_gaps(&plan, lb_config_all_at(config, i));
	err = err ?: lb_ranges_open(ret, &plan, detail, sizeof(detail));
	free(plan.gaps);
	if (err)
		lb_err("rule %s: more than %u ports need a BPF program (docs/ports.md): %s",
		       user->name, LB_LISTEN_RULE_MAX, *detail ? detail : strerror(-err));
	return err;
}

static void ranges_close(struct lb_service *s)
{
	lb_ranges_close(&s->ranges);
}

const struct lb_part lb_part_ranges = {
	.leave = ranges_close,
	.close = ranges_close,
};
