/* SPDX-License-Identifier: MIT */
/* See via.h. The ports in `listen` of such a rule must never make a start or a reload fail. */
#include "service/parts/via.h"

#include <errno.h>
#include <string.h>

#include <lb/via.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "config/listen.h"
#include "host/nftables_message.h"
#include "host/source_port.h"
#include "kernel/via.h"
#include "service/parts/part.h"
#include "worker.h"

_Static_assert(2 * LB_LISTEN_ALL_MAX <= LB_VIA_MAX, "the table takes two configurations");

/* So long replaced sockets stay. A SYN-ACK that is lost twice arrives after three seconds. */
#define REPLACED_MS 3500u

struct lb_via {
	struct lb_via_program *program;
	struct mnl_socket *answers;    /* see lb_source_port_open() */
	bool works[2];                 /* hidden sockets can serve TCP; UDP */
	bool worked[2];                /* the same at the last commit */
	bool tried[2];                 /* the same was tried before, and a failure is in the log */
	struct lb_via_address *closed; /* those of the last commit */
	size_t closed_count;
	uint64_t replace_ms; /* when the replaced sockets are closed; 0: there are none */
};

static void via_load(struct lb_via *v, const struct lb_rule_config *rule)
{
	const bool udp = lb_config_is_udp(rule);
	char why[256] = "";
	int err = v->program ? 0 : lb_via_program_open(&v->program, why, sizeof(why));

	if (!err && udp) {
		err = lb_source_port_open(&v->answers);
		(void)snprintf(why, sizeof(why), "nftables: %s", strerror(-err));
	}
	v->works[udp] = !err;
	if (err && !v->tried[udp])
		lb_warn("listen_via does not work for %s: %s; rules such as %s bind their own "
			"ports, "
			"or stay closed with `fallback: false`",
			udp ? "UDP" : "TCP", why, rule->name);
	v->tried[udp] = true;
}

int lb_via_prepare(struct lb_service *s, const struct lb_config *config)
{
	bool seen[2] = {};

	s->via = s->via ?: calloc(1, sizeof(*s->via));
	if (!s->via)
		return -ENOMEM;
	for (size_t i = 0; i < config->rules_count; i++) {
		const struct lb_rule_config *rule = &config->rules[i];
		const bool udp = lb_config_is_udp(rule);

		if (!rule->listen_via.port || s->via->works[udp] || seen[udp])
			continue;
		seen[udp] = true;
		via_load(s->via, rule);
	}
	return 0;
}

static int via_port_if(const bool works[2], const struct lb_rule_config *rule)
{
	if (!rule->listen_via.port || works[lb_config_is_udp(rule)])
		return rule->listen_via.port;
	return rule->listen_via.fallback ? 0 : LB_VIA_CLOSED;
}

int lb_via_port(const struct lb_via *v, const struct lb_rule_config *rule)
{
	return via_port_if(v->works, rule);
}

static int via_protocol_of(const struct lb_rule_config *rule)
{
	return lb_config_is_udp(rule) ? IPPROTO_UDP : IPPROTO_TCP;
}

static bool via_is_closed(const struct lb_via *v, const struct lb_address *at)
{
	for (size_t i = 0; i < v->closed_count; i++)
		if (v->closed[i].protocol == via_protocol_of(at->config) &&
		    lb_addr_equal(&v->closed[i].addr, at->addr))
			return true;
	return false;
}

bool lb_via_replaces(const struct lb_via *v, const struct lb_rule_config *was,
		     const struct lb_rule_config *is)
{
	return via_port_if(v->worked, was) != lb_via_port(v, is);
}

bool lb_via_keeps(const struct lb_via *v, const struct lb_address *was,
		  const struct lb_rule_config *is)
{
	return !lb_via_replaces(v, was->config, is) && !via_is_closed(v, was);
}

int lb_via_note(struct lb_via_change *c, const struct lb_via *v, const struct lb_address *at,
		int fd)
{
	const bool hidden = lb_via_port(v, at->config);
	const struct lb_via_address a = {*at->addr, via_protocol_of(at->config), hidden ? fd : -1};
	char text[LB_ADDR_STR_MAX];

	if (fd >= 0)
		return v->program ? LB_ARRAY_APPEND(c->opened, c->opened_count, a) : 0;
	if (hidden || !at->config->listen_via.port)
		return fd;
	if (!via_is_closed(v, at))
		lb_warn("rule %s: cannot listen on %s: %s; it stays closed until a reload can bind "
			"it",
			at->config->name, lb_addr_format(at->addr, text), strerror(-fd));
	return LB_ARRAY_APPEND(c->closed, c->closed_count, a);
}

void lb_via_commit(struct lb_via *v, struct lb_via_change *c)
{
	char text[LB_ADDR_STR_MAX];

	for (size_t i = 0; i < c->opened_count; i++) {
		const struct lb_via_address *a = &c->opened[i];
		int err = lb_via_program_steer(v->program, a->protocol, &a->addr, a->fd);

		if (!err)
			continue;
		lb_err("listen_via: %s gets no clients until the next reload: %s",
		       lb_addr_format(&a->addr, text), strerror(-err));
		(void)LB_ARRAY_APPEND(c->closed, c->closed_count, *a);
	}
	free(v->closed);
	v->closed = LB_TAKE_PTR(c->closed);
	v->closed_count = c->closed_count;
	memcpy(v->worked, v->works, sizeof(v->worked));
	if (c->replaces)
		v->replace_ms = lb_clock_ms() + REPLACED_MS;
}

void lb_via_change_fini(struct lb_via_change *c)
{
	free(c->opened);
	free(c->closed);
	*c = (struct lb_via_change){0};
}

static bool via_is_replaced(const struct lb_rule *rule, uint16_t via, void *v)
{
	return via != via_port_if(((const struct lb_via *)v)->worked, rule->config);
}

static void via_close_replaced(struct lb_worker *w, uint32_t index, void *v)
{
	lb_worker_close_replaced(w, via_is_replaced, v);
}

int lb_via_look(struct lb_service *s)
{
	const uint64_t now = lb_clock_ms();

	if (!s->via->replace_ms)
		return -1;
	if (now < s->via->replace_ms)
		return (int)(s->via->replace_ms - now);
	s->via->replace_ms = 0;
	LB_PARTS_CALL(s, opening, unlisten);
	lb_workers_do(s->workers, s->workers_count, via_close_replaced, s->via);
	LB_PARTS_CALL(s, opening, settle);
	return -1;
}

/* The table of nftables stays, because answers may still be on their way. */
static void via_hand_over(struct lb_service *s)
{
	lb_via_program_close(&s->via->program);
}

static void via_close(struct lb_service *s)
{
	if (!s->via)
		return;
	lb_via_program_close(&s->via->program);
	lb_netlink_close(&s->via->answers);
	free(s->via->closed);
	free(LB_TAKE_PTR(s->via));
}

const struct lb_part lb_part_via = {.hand_over = via_hand_over, .close = via_close};
