/* SPDX-License-Identifier: MIT */
/*
 * What follows when ICMP or this host says that a backend cannot get a datagram. That counts
 * against the backend, and the client gets another one, as `retries` allows. The daemon keeps no
 * copy of a datagram: it sends one again only if it is whole in the ICMP message.
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <lb/flow.h>

#include "balance/select.h"
#include "base/cleanup.h"
#include "udp/internal.h"

/* ICMP messages end at 576 or 1280 bytes (RFC 1812, 4443). A payload this long may be cut. */
#define QUOTE_V4 (576u - 2 * (20u + 8u))
#define QUOTE_V6 (1280u - 2 * (40u + 8u))

void lb_udp_history_free(struct lb_udp_history **h)
{
	if (!*h)
		return;
	lb_tried_clear(&(*h)->tried);
	lb_failed_tries_free(&(*h)->failed);
	free(LB_TAKE_PTR(*h));
}

/* Reports the failure, and adds it to the history. Returns whether the client has a try left. */
static bool retry_note(struct lb_udp_entry *e, int error)
{
	const struct lb_failed_try failed = {e->backend->addr, lb_try_failure_of(error), error};

	lb_failed_tries_log(e->rule->config->name, e->backend, failed.failure, strerror(error), 1);
	lb_account_failed(e->udp->opts.account, e->rule, e->backend, 1);
	if (e->sticky)
		lb_select_sticky_failed(e->rule->select, e->sticky, e->backend->id);
	if (e->answered)
		lb_udp_history_free(&e->history);
	if (!e->history)
		e->history = calloc(1, sizeof(*e->history));
	if (!e->history || lb_tried_add(&e->history->tried, e->backend->id))
		return false;
	lb_failed_tries_add(&e->history->failed, &failed);
	if (e->history->tries >= e->rule->config->retries)
		return false;
	e->history->tries++;
	return true;
}

/* Ends <e>, and gives <m> to the flow that its client has next. */
static void retry_in_next_flow(struct lb_udp_entry *e, const struct lb_udp_message *m, int error)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_udp_client c = {
		.rule = e->rule,
		.addr = lb_udp_client_of(f),
		.key = f->side[LB_LEG_CLIENT].key,
	};
	struct lb_udp_entry *next;

	c.history = LB_TAKE_PTR(e->history);
	e->moved = !c.rule->config->udp.per_datagram;
	lb_udp_end(e, LB_REASON_RESET_BY_BACKEND, error);
	next = lb_udp_flow_for(e->udp, &c);
	if (next)
		lb_udp_ask(next, m);
}

/* Sends <m>, which the resting entry <e> has counted, by the flow that has followed it. */
static void retry_send_again(struct lb_udp_entry *e, const struct lb_udp_message *m)
{
	const struct lb_udp_key *key = &lb_udp_flow_of(e)->side[LB_LEG_CLIENT].key;
	struct lb_udp_entry *next = lb_udp_find(e->udp, LB_LEG_CLIENT, key);

	if (next && m)
		lb_udp_ask(next, m);
}

void lb_udp_refused(struct lb_udp_entry *e, const struct lb_udp_message *m, int error)
{
	bool has_try;

	if (!e->rule) {
		if (e->moved)
			retry_send_again(e, m);
		return;
	}
	lb_udp_account(e);
	has_try = retry_note(e, error);
	if (!e->answered && !e->rule->config->udp.per_datagram) {
		if (has_try && lb_udp_move(e)) {
			retry_send_again(e, m);
			return;
		}
		/* The history counts the tries before the last. */
		if (has_try)
			e->history->tries--;
		lb_udp_end(e, LB_REASON_CONNECT_FAILED, error);
	} else if (has_try && m) {
		retry_in_next_flow(e, m, error);
	} else {
		lb_udp_end(e, LB_REASON_RESET_BY_BACKEND, error);
	}
}

/* Whether <quoted> is a whole datagram of <f>. Some systems quote only a few bytes. */
static bool retry_is_whole(const struct lb_udp_flow *f, const struct lb_udp_message *quoted)
{
	uint32_t sizes = f->side[LB_LEG_CLIENT].sizes;

	if (quoted->bytes >= (quoted->peer.sa.sa_family == AF_INET ? QUOTE_V4 : QUOTE_V6))
		return false;
	return quoted->bytes == (sizes & 0xffff) || (quoted->bytes && quoted->bytes == sizes >> 16);
}

void lb_udp_read_errors(struct lb_udp *u, struct lb_udp_port *port)
{
	struct lb_udp_error report;

	for (uint32_t i = 0; i < LB_UDP_BATCH; i++) {
		const struct lb_udp_message *m = &report.quoted;
		struct lb_udp_entry *e;
		struct lb_udp_key key;

		if (!lb_udp_io_receive_error(u->io, port->socket, &report))
			return;
		/* An ICMP error goes to the source of the datagram that it is about. */
		key = lb_udp_key_of(&m->peer, &m->own);
		key.own_port = htons(port->number);
		e = lb_udp_find(u, LB_LEG_BACKEND, &key);
		/* The kernel has noted the path's MTU, and sends the next datagram in fragments. */
		if (!e || !report.error || report.error == EMSGSIZE)
			continue;
		report.quoted.tos = 0; /* it is that of the ICMP message */
		lb_udp_refused(e, retry_is_whole(lb_udp_flow_of(e), m) ? m : NULL, report.error);
	}
}
