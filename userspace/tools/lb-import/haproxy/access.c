/* SPDX-License-Identifier: MIT */
/* Translates HAProxy's `tcp-request` rules into access lists and limits for clients. */
#include <inttypes.h>
#include <string.h>

#include "tools/lb-import/haproxy/haproxy.h"

struct rules {
	struct lb_node *rule;
	struct lb_access access;
	const struct lb_stmt *proxy;
	const struct lb_stmt *table; /* of the last limit */
	bool refuses_plain;
	/* Of the current list: */
	const struct lb_stmt *track;
	bool has_accepted;     /* some addresses skip the rules that follow */
	bool tls_is_accepted;  /* only clients without TLS reach the rules that follow */
	const char *good_file; /* its clients are accepted */
	const struct lb_stmt *good_file_at;
};

static const struct lb_stmt *access_table(const struct rules *r, const struct lb_stmt *track)
{
	const char *name = lb_haproxy_value(track, "table");

	return lb_stmt_find(
		name[0] ? lb_stmt_named(r->proxy->parent, "frontend|backend|listen", name)
			: r->proxy,
		"stick-table");
}

static bool access_limit(struct rules *r, const struct lb_stmt *s,
			 const struct lb_haproxy_clause *c)
{
	const struct lb_stmt *track = r->track, *table;
	const char *stored, *period;
	uint64_t limit = c->limit, ms;

	/* A rule before the tracking one does not count the client's new connection. */
	if (!track) {
		track = lb_stmt_find(r->proxy, "tcp-request connection track-sc*|"
					       "tcp-request session track-sc*|"
					       "tcp-request content track-sc*");
		limit++;
	}
	table = access_table(r, track);
	if (strcmp(lb_stmt_word(track, 3), "src") || !limit || !table)
		return false;
	stored = strstr(lb_stmt_rest(table, 1), c->counter);
	if (!stored) {
		lb_remark_note(s, "this limit is left out: its table does not store %s",
			       c->counter);
		return true;
	}
	if (table != r->table && lb_stmt_use(table))
		lb_remark_differs(s, "each rule now counts its clients by itself");
	r->table = table;
	if (r->has_accepted || lb_stmt_search(track, 1, "if|unless"))
		lb_remark_differs(s, "this limit now applies to all clients");
	if (!strcmp(c->counter, "conn_cur")) {
		lb_node_number(r->rule, "client_connection_limit", limit)->from = s;
		return true;
	}
	period = lb_word_after(stored, "conn_rate(");
	ms = period ? lb_haproxy_time(s, lb_job_copy(s->job, period, strcspn(period, ")"))) : 0;
	if (!ms)
		return false;
	lb_node_map(r->rule, "rate_limit")->from = s;
	lb_node_number(r->rule, "rate_limit.connections_per_second",
		       (limit * LB_SECOND + ms - 1) / ms);
	lb_node_number(r->rule, "rate_limit.burst", limit);
	lb_remark_differs(s,
			  "a client above the rate still gets %" PRIu64 " new connections a "
			  "second; HAProxy refuses all of them",
			  (uint64_t)((limit * LB_SECOND + ms - 1) / ms));
	return true;
}

static bool access_list_file(struct rules *r, const struct lb_stmt *s, const char *key,
			     const char *path)
{
	if (r->has_accepted || lb_node_get(r->rule, key))
		return false;
	lb_node_text(r->rule, key, path)->from = s;
	return true;
}

/* Returns false if the rule cannot be carried over. */
static bool access_reject(struct rules *r, const struct lb_stmt *s,
			  const struct lb_haproxy_clause *c)
{
	bool of_clients = lb_haproxy_clause_is_of_clients(c), all = of_clients && !c->has_clients;

	if (c->unknown || c->has_names || c->alpn.count || c->tls)
		return false;
	if (!c->has_clients && (c->not_tls || (r->tls_is_accepted && (all || c->waited)))) {
		r->refuses_plain = true;
		return lb_node_get(r->rule, "sni") && !r->has_accepted;
	}
	if (r->tls_is_accepted)
		return false;
	if (c->counter)
		return access_limit(r, s, c);
	if (c->clients_file)
		return !r->good_file &&
		       access_list_file(r, s, c->not_in_file ? "allow_list_file" : "deny_list_file",
					c->clients_file);
	if (all && r->good_file && access_list_file(r, s, "allow_list_file", r->good_file)) {
		r->good_file = NULL;
		return true;
	}
	if (of_clients)
		lb_access_add(&r->access, false, all ? lb_clients_all(s->job) : c->clients);
	return of_clients;
}

static bool access_accept(struct rules *r, const struct lb_stmt *s,
			  const struct lb_haproxy_clause *c)
{
	if (lb_haproxy_clause_is_of_clients(c)) {
		lb_access_add(&r->access, true,
			      c->has_clients ? c->clients : lb_clients_all(s->job));
		r->has_accepted = true;
	} else if (c->unknown || c->has_clients || c->not_tls || c->counter) {
		return false;
	} else if (c->clients_file && !c->not_in_file && !r->good_file) {
		r->good_file = c->clients_file;
		r->good_file_at = s;
	} else if (c->tls && !c->has_names && !c->alpn.count) {
		r->tls_is_accepted = true;
	} else {
		return false;
	}
	return true;
}

/* An `accept` only matters if a rule follows that could refuse. */
static bool access_is_followed_by_reject(const struct lb_stmt *s)
{
	const char *list = lb_stmt_word(s, 1);

	while ((s = lb_stmt_next(s)))
		if (lb_stmt_is(s, "tcp-request") && !strcmp(lb_stmt_word(s, 1), list) &&
		    lb_word_among(lb_stmt_word(s, 2), "reject|silent-drop"))
			return true;
	return false;
}

static void access_rule(struct rules *r, const struct lb_stmt *s, uint16_t port)
{
	const char *action = lb_stmt_word(s, 2);
	bool accept = !strcmp(action, "accept");
	struct lb_array clauses;

	if (lb_word_after(action, "track-sc")) {
		r->track = s;
		return;
	}
	if (lb_word_among(action, "capture|set-var*|set-log-level") ||
	    (accept && !access_is_followed_by_reject(s))) {
		if (!accept || !lb_node_get(r->rule, "sni"))
			lb_remark_skip(s, NULL);
		return;
	}
	if (!accept && !lb_word_among(action, "reject|silent-drop")) {
		lb_remark_unknown(s);
		return;
	}
	clauses = lb_haproxy_condition(s, port);
	for (size_t i = 0; i < clauses.count; i++)
		if (!(accept ? access_accept : access_reject)(r, s, clauses.at[i]))
			lb_remark_differs(s,
					  "this condition cannot be carried over, so clients that "
					  "it %s may now be %s",
					  accept ? "accepts" : "rejects",
					  accept ? "refused" : "served");
}

static void access_list(struct rules *r, const struct lb_stmt *proxy, const char *list,
			uint16_t port)
{
	const struct lb_stmt *blocks[] = {lb_stmt_holder(proxy->inherits, list), proxy};

	r->proxy = proxy;
	r->has_accepted = r->tls_is_accepted = false;
	for (size_t i = 0; i < 2; i++)
		lb_stmt_each (s, blocks[i])
			if (lb_stmt_is(s, list))
				access_rule(r, s, port);
	if (r->good_file)
		lb_remark_differs(r->good_file_at, "the rules that follow now apply to the clients "
						   "of this file too");
	r->good_file = NULL;
	lb_access_next_list(&r->access);
}

bool lb_haproxy_access(struct lb_node *rule, const struct lb_stmt *frontend,
		       const struct lb_stmt *backend, uint16_t port)
{
	struct rules r = {.rule = rule, .access.job = frontend->job};
	const struct lb_node *file;

	access_list(&r, frontend, "tcp-request connection", port);
	access_list(&r, frontend, "tcp-request session", port);
	access_list(&r, frontend, "tcp-request content", port);
	if (backend && backend != frontend)
		access_list(&r, backend, "tcp-request content", port);
	lb_access_write(&r.access, rule);
	file = lb_node_get(rule, "allow_list_file");
	if (file && lb_node_get(rule, "allow_list"))
		lb_remark_differs(file->from, "a client now needs to be in only one of this file "
					      "and `allow_list`");
	return r.refuses_plain;
}
