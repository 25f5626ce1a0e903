/* SPDX-License-Identifier: MIT */
/*
 * What follows when ICMP or this host says that a backend cannot get a datagram. That counts
 * against the backend, and the client gets another one, as `retries` allows. The daemon keeps no
 * copy of a datagram: it sends one again only if it is whole in the ICMP message. An established
 * flow first waits for the error to pass (stay.h).
 */
#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <lb/flow.h>

#include "backend/balance/select.h"
#include "backend/balance/sticky.h"
#include "base/cleanup.h"
#include "host/networks.h"
#include "rule/limits/client_key.h"
#include "udp/client_port.h"
#include "udp/copy/copy.h"
#include "udp/lane.h"
#include "udp/proxy_protocol.h"
#include "udp/target.h"

/* ICMP messages end at 576 or 1280 bytes (RFC 1812, 4443). A payload this long may be cut. */
#define QUOTE_V4 (576u - 2 * (20u + 8u))
#define QUOTE_V6 (1280u - 2 * (40u + 8u))
/* ICMP that comes this long after the last datagram is not about it. ARP gives up after 3 s. */
#define STRAY_NS  10000000000ull
#define MOMENT_NS 1000000000ull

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
	const struct lb_failed_try failed = {lb_udp_target(e), lb_try_failure_of(error), error};
	const struct lb_addr client = lb_udp_client_of(lb_udp_flow_of(e));
	uint64_t retries = e->rule->config->retries;

	lb_failed_tries_log(e->rule->config->name, e->backend, failed.failure,
			    lb_try_udp_cause(error), 1);
	/* A firewall that sees the client's address may refuse just that client. */
	lb_account_failed(e->udp->opts.account, e->rule, e->backend, 1,
			  lb_backend_keeps_clients(e->backend) ? lb_client_hash(&client) : 0);
	if (e->served)
		lb_udp_history_free(&e->history);
	if (!e->history)
		e->history = calloc(1, sizeof(*e->history));
	if (!e->history || lb_tried_add(&e->history->tried, e->backend->id))
		return false;
	lb_failed_tries_add(&e->history->failed, &failed);
	if (!e->history->tries)
		e->history->has_spare = e->sticky && retries && lb_sticky_is_failing(e->sticky);
	/* A datagram cannot wait for the same backend, so every retry goes to another one. */
	return e->rule->config->redispatch && e->history->tries < retries + e->history->has_spare;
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
	const struct lb_addr own = lb_udp_own_of(f);
	struct lb_udp *u = e->udp;
	struct lb_udp_entry *next;

	c.history = LB_TAKE_PTR(e->history);
	c.history->tries++;
	e->moved = !c.rule->config->udp.per_datagram;
	lb_udp_end(e, LB_REASON_RESET_BY_BACKEND, error);
	next = lb_udp_flow_for(u, &c);
	if (next)
		lb_udp_ask_again(next, m);
	else if (c.onward)
		lb_udp_ask_anew(u, &c.addr, &own, m);
}

/* Sends <m>, which the resting entry <e> has counted, by the flow that has followed it. */
static void retry_send_again(struct lb_udp_entry *e, const struct lb_udp_message *m)
{
	const struct lb_udp_key *key = &lb_udp_flow_of(e)->side[LB_LEG_CLIENT].key;
	struct lb_udp_entry *next = lb_udp_find(e->udp, LB_LEG_CLIENT, key);

	if (next && m)
		lb_udp_ask_again(next, m);
}

/* The backend of the resting entry <e> has gone out of service while it refused <m>. */
static void retry_after_end(struct lb_udp_entry *e, const struct lb_udp_message *m)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	const struct lb_addr client = lb_udp_client_of(f), own = lb_udp_own_of(f);

	lb_udp_ask_anew(e->udp, &client, &own, m);
}

/* Gives <e>, which its backend has never served, another backend. */
static void retry_move(struct lb_udp_entry *e, const struct lb_udp_message *m, int error)
{
	struct lb_udp_entry *next = lb_udp_move(e);

	if (!next) {
		lb_udp_end(e, LB_REASON_CONNECT_FAILED, error);
		return;
	}
	next->history->tries++;
	if (m)
		lb_udp_ask_again(next, m);
}

void lb_udp_refused(struct lb_udp_entry *e, const struct lb_udp_message *m, int error)
{
	bool has_try, ends;

	if (!e->rule) {
		if (e->moved)
			retry_send_again(e, m);
		else if (e->has_retry && m)
			retry_after_end(e, m);
		return;
	}
	if (lb_udp_park(e, LB_UDP_LOOK_NOW))
		return;
	/* The backend is not to blame. The client's next datagram gets another source. */
	if (error != ECONNREFUSED && lb_udp_lost_source(e, LB_UDP_LOOK_AFTER_ERROR)) {
		lb_udp_end(e, LB_REASON_NO_SOURCE, error);
		return;
	}
	/* The flow stays, so that a late stream does not make a new one with each datagram. */
	if (lb_udp_port_may_be_closed(e)) {
		if (!lb_udp_would_move(e))
			return;
		/* Only a refusal shows that the host lives. */
		if (e->sticky && error != ECONNREFUSED)
			lb_select_end_doubt(e->rule->select, e->backend);
		lb_udp_end(e, LB_REASON_RESET_BY_BACKEND, error);
		return;
	}
	lb_udp_account(e);
	/* The rule of a flow without a listener may be removed, and must get no further flow. */
	has_try = retry_note(e, error) && !e->socket && lb_udp_lane_hold(e);
	ends = e->served || e->rule->config->udp.per_datagram;
	has_try = has_try && (m || !ends);
	/* Without a retry, only the client's next flow can find another backend. */
	if (e->sticky)
		lb_select_sticky_failed(e->rule->select, e->sticky, e->backend->id,
					e->rule->config->redispatch && !has_try);
	if (!has_try)
		lb_udp_end(e, ends ? LB_REASON_RESET_BY_BACKEND : LB_REASON_CONNECT_FAILED, error);
	else if (ends)
		retry_in_next_flow(e, m, error);
	else
		retry_move(e, m, error);
}

/* --- ICMP ------------------------------------------------------------------------------------- */

static bool retry_is_within(const struct lb_udp_entry *e, unsigned int leg, uint64_t ns)
{
	uint64_t last_ns = __atomic_load_n(&lb_udp_flow_of(e)->side[leg].last_ns, __ATOMIC_RELAXED);

	return last_ns && last_ns + ns > lb_loop_now_ns(e->udp->loop);
}

/*
 * Whether <report> says that the backend of <e> is out of reach. "Time exceeded" does not: a client
 * can cause it, and so can a lost fragment. After EMSGSIZE the kernel knows the path's MTU. Only a
 * closed port outweighs an answer of a moment ago (RFC 1122, 3.2.2.1).
 */
static bool retry_believes(const struct lb_udp_entry *e, const struct lb_udp_error *report)
{
	if (!report->unreachable || report->error == EMSGSIZE ||
	    !retry_is_within(e, LB_LEG_CLIENT, STRAY_NS))
		return false;
	return report->error == ECONNREFUSED || !retry_is_within(e, LB_LEG_BACKEND, MOMENT_NS);
}

static bool retry_is_from_backend(const struct lb_udp_error *report)
{
	struct lb_addr backend = report->quoted.peer;

	lb_addr_set_port(&backend, 0);
	return lb_addr_equal(&report->reporter, &backend);
}

/* Firewalls on the way reject with "port unreachable" too, but from their own address. */
static bool retry_is_port_closed(const struct lb_udp_error *report)
{
	return report->error == ECONNREFUSED && retry_is_from_backend(report);
}

/*
 * Any host can send ICMP with a payload of its choice, without forging its address. A backend would
 * get that as the client's, so only what the backend or this host quotes is sent again.
 */
static bool retry_trusts_quote(const struct lb_udp *u, const struct lb_udp_error *report)
{
	return retry_is_from_backend(report) ||
	       lb_host_locality_of(&report->reporter, lb_loop_now_ns(u->loop)) == LB_HOST_HERE;
}

/* Makes <quoted> the client's datagram. False: it is not whole, as some systems quote little. */
static bool retry_recover(const struct lb_udp_flow *f, struct lb_udp_message *quoted)
{
	uint32_t sizes = f->side[LB_LEG_CLIENT].sizes;

	if (quoted->bytes >= (quoted->peer.sa.sa_family == AF_INET ? QUOTE_V4 : QUOTE_V6) ||
	    !lb_udp_proxy_strip(f, quoted))
		return false;
	return quoted->bytes == (sizes & 0xffff) || (quoted->bytes && quoted->bytes == sizes >> 16);
}

/* The key of the flow that <quoted> has left. An ICMP error goes to the datagram's source. */
static struct lb_udp_key retry_key_of(const struct lb_udp_message *quoted)
{
	struct lb_udp_key key = lb_udp_key_of(&quoted->peer, &quoted->own);

	key.own_port = htons(quoted->own_port);
	return key;
}

static void retry_on_report(struct lb_udp *u, struct lb_udp_inbox_message *msg)
{
	const struct lb_udp_key key = retry_key_of(&msg->datagrams);
	struct lb_udp_entry *e = lb_udp_find_at_socket(u, &key);
	struct lb_udp_error report = msg->report;
	bool is_whole;

	report.quoted = msg->datagrams;
	report.quoted.tos = 0; /* it is that of the ICMP message */
	if (!e || !retry_believes(e, &report) ||
	    (e->rule && !retry_is_port_closed(&report) && lb_udp_outlasts(e, report.error)))
		return;
	is_whole =
		retry_recover(lb_udp_flow_of(e), &report.quoted) && retry_trusts_quote(u, &report);
	lb_udp_refused(e, is_whole ? &report.quoted : NULL, report.error);
}

void lb_udp_read_errors(struct lb_udp *u, struct lb_udp_port *port)
{
	struct lb_udp_inbox_message msg = {.fn = retry_on_report};

	for (uint32_t i = 0; i < LB_UDP_BATCH; i++) {
		struct lb_udp_key key;
		struct lb_udp *keeper;

		if (!lb_udp_io_receive_error(u->io, port->socket, &msg.report))
			return;
		msg.datagrams = msg.report.quoted;
		msg.datagrams.own_port = port->number;
		key = retry_key_of(&msg.datagrams);
		msg.entry = lb_udp_entry_at_socket(u, &key);
		keeper = lb_udp_keeper(u, msg.entry);
		if (keeper == u)
			retry_on_report(u, &msg);
		else if (keeper)
			(void)lb_udp_post_answer(u, keeper, &msg);
	}
}
