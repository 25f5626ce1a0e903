/* SPDX-License-Identifier: MIT */
/*
 * Translates HAProxy's `tcp-request` rules. Those about addresses and counters become access lists
 * and limits for clients. The others become a condition, and so routes that refuse.
 */
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/regular_file.h"
#include "config/prefix_file.h"
#include "tools/lb-import/haproxy/routing.h"

#define REJECT "reject|silent-drop"

/* One list of rules, such as `tcp-request content`. Its first `accept` or `reject` ends it. */
struct list {
	struct lb_haproxy_guard *guard;
	const struct lb_stmt *proxy;
	const struct lb_haproxy_arrival *arrival;
	struct lb_array rules;    /* their statements */
	struct lb_array verdicts; /* struct verdict, for what the guard has not taken */
	bool has_accepted;        /* some clients skip the rules that follow */
	bool reads_data;          /* one of the rules so far does */
	bool reads_more;          /* than the address, so access lists cannot go on */
};

struct verdict {
	const struct lb_choice *holds, *admits;
};

static struct lb_array access_rules(const struct lb_stmt *proxy, const char *list)
{
	const struct lb_stmt *blocks[] = {proxy->inherits, proxy};
	struct lb_array rules = {0};

	for (size_t i = 0; i < LB_ARRAY_SIZE(blocks); i++)
		lb_stmt_each (s, blocks[i])
			if (lb_stmt_is(s, list))
				lb_job_push(s->job, &rules, s);
	return rules;
}

static bool access_does(const struct lb_stmt *s, const char *actions)
{
	return lb_word_among(lb_stmt_word(s, 2), actions);
}

/* The first rule behind the one with number <i> that has one of <actions>, or NULL. */
static const struct lb_stmt *access_next(const struct list *l, size_t i, const char *actions)
{
	while (++i < l->rules.count) {
		lb_job_spend(l->proxy->job, 8);
		if (access_does(l->rules.at[i], actions))
			return l->rules.at[i];
	}
	return NULL;
}

/* The rule that tracks the counter which <fetch> reads, or NULL. *is_before: it precedes <s>. */
static const struct lb_stmt *access_tracker(const struct list *l, const struct lb_stmt *s,
					    const char *fetch, bool *is_before)
{
	static const char *const lists[] = {"tcp-request connection", "tcp-request session",
					    "tcp-request content"};
	const char *action = lb_word_after(fetch, "src_") ? "track-sc*"
			     : lb_word_after(fetch, "sc_")
				     ? lb_job_print(s->job, "track-sc%.1s", strchr(fetch, '(') + 1)
				     : lb_job_print(s->job, "track-%.3s", fetch);

	*is_before = true;
	for (size_t i = 0; i < LB_ARRAY_SIZE(lists); i++) {
		struct lb_array rules = access_rules(l->proxy, lists[i]);

		for (size_t j = 0; j < rules.count; j++) {
			*is_before &= rules.at[j] != s;
			if (access_does(rules.at[j], action))
				return rules.at[j];
		}
	}
	return NULL;
}

/* Whether some clients do not reach the rule <s>, or do not meet its condition. */
static bool access_is_for_some(const struct list *l, const struct lb_stmt *s)
{
	struct lb_array rules =
		access_rules(l->proxy, lb_job_print(s->job, "tcp-request %s", lb_stmt_word(s, 1)));

	for (size_t i = 0; i < rules.count && rules.at[i] != s; i++)
		if (access_does(rules.at[i], "accept"))
			return true;
	return lb_stmt_search(s, 1, "if|unless");
}

/* Whether <fetch> names a table, and that is another one than <table>. */
static bool access_reads_other_table(const char *fetch, const struct lb_stmt *table)
{
	struct lb_array words = lb_word_split(table->job, fetch, "(,)");
	size_t at = lb_word_after(fetch, "sc_") ? 2 : 1;

	return at < words.count && strcmp(words.at[at], lb_stmt_word(table->parent, 1));
}

/* Sets the number <path>, unless it has a lower one already. */
static void access_lower(struct lb_node *rule, const char *path, const struct lb_stmt *s,
			 uint64_t limit)
{
	const struct lb_node *before = lb_node_get(rule, path);

	if (!before || limit < strtoull(before->text, NULL, 10))
		lb_node_number(rule, path, limit)->from = s;
}

static bool access_rate(struct lb_node *rule, const struct lb_stmt *s, const char *stored,
			uint64_t limit)
{
	const char *period = lb_word_after(stored, "conn_rate(");
	uint64_t ms =
		period ? lb_haproxy_time(s, lb_job_copy(s->job, period, strcspn(period, ")"))) : 0;
	uint64_t rate = ms ? (limit * LB_SECOND + ms - 1) / ms : 0;

	if (!rate)
		return false;
	lb_node_map(rule, "rate_limit")->from = s;
	access_lower(rule, "rate_limit.connections_per_second", s, rate);
	access_lower(rule, "rate_limit.burst", s, limit);
	lb_remark_security(s,
			   "a client above the rate still gets %" PRIu64 " new connections a "
			   "second; HAProxy refuses all of them",
			   rate);
	return true;
}

/* `sc0_conn_cur gt 10`, `src_conn_rate(table) ge 5` and their like. */
static bool access_limit(struct list *l, const struct lb_stmt *s, const struct lb_haproxy_test *t)
{
	const char *counter = strstr(t->fetch, "_conn_cur") ? "conn_cur" : "conn_rate", *name;
	const struct lb_stmt *track, *table;
	bool is_tracked;
	uint64_t limit;

	if (!lb_word_among(t->fetch, "sc0_*|sc1_*|sc2_*|sc_conn_cur(*|sc_conn_rate(*|src_*") ||
	    !lb_word_after(strchr(t->fetch, '_') + 1, counter) || t->values.count != 2 ||
	    !lb_word_among(t->values.at[0], "gt|ge") || strstr(t->fetch, "),"))
		return false;
	track = access_tracker(l, s, t->fetch, &is_tracked);
	name = lb_haproxy_value(track, "table");
	table = lb_stmt_find(
		name[0] ? lb_stmt_named(l->proxy->parent, "frontend|backend|listen", name)
			: l->proxy,
		"stick-table");
	/* A rule before the tracking one does not count the client's new connection. */
	limit = lb_stmt_number(t->s, t->values.at[1]) + !is_tracked;
	limit -= limit && !strcmp(t->values.at[0], "ge");
	if (strcmp(lb_stmt_word(track, 3), "src") || !limit || !table ||
	    access_reads_other_table(t->fetch, table))
		return false;
	if (!is_tracked && t->fetch[1] == 'c') {
		lb_remark_note(s, "this limit is left out: no earlier rule tracks its counter");
		return true;
	}
	if (!strstr(lb_stmt_rest(table, 1), counter)) {
		lb_remark_note(s, "this limit is left out: its table does not store %s", counter);
		return true;
	}
	if (table != l->guard->table && lb_stmt_use(table))
		lb_remark_security(s, "each rule now counts its clients by itself");
	l->guard->table = table;
	if (lb_haproxy_value(table, "peers")[0])
		lb_remark_security(table, "the counters are not shared with peers");
	if (l->has_accepted || access_is_for_some(l, track))
		lb_remark_outage(s, "this limit now applies to all clients");
	if (strcmp(counter, "conn_cur"))
		return access_rate(l->guard->rule, s, strstr(lb_stmt_rest(table, 1), counter),
				   limit);
	access_lower(l->guard->rule, "client_connection_limit", s, limit);
	return true;
}

/* False if the daemon would refuse the file as <key>: it has netmasks, or allows no client. */
static bool access_can_keep_file(const struct lb_job *job, const char *path, const char *key)
{
	int fd = job->isolated ? -1 : lb_regular_file_open(path);
	LB_AUTO_FCLOSE FILE *in = fd < 0 ? NULL : fdopen(fd, "r");
	struct lb_prefixes prefixes = {0};
	char problem[256];
	size_t line = 0;
	bool good;

	if (!in) {
		lb_cleanup_close(&fd);
		return true;
	}
	good = !lb_prefix_file_read(in, &prefixes, &line, problem, sizeof(problem)) &&
	       (prefixes.count || !strcmp(key, "deny_list_file"));
	lb_prefixes_free(&prefixes);
	/* The daemon would also obey entries that HAProxy does not see. */
	rewind(in);
	for (int previous = 0, c; good && (c = getc_unlocked(in)) != EOF; previous = c)
		good = !lb_source_is_behind_cr(previous, c);
	return good;
}

/* Keeps the file of `src -f` as the list <key>. */
static bool access_list_file(struct list *l, const struct lb_stmt *s,
			     const struct lb_haproxy_test *t, const char *key)
{
	const char *path = t->files.count == 1 ? lb_haproxy_path(s, "", t->files.at[0]) : NULL;

	if (strcmp(t->fetch, "src") || !path || t->values.count || l->has_accepted ||
	    lb_node_get(l->guard->rule, key) || !access_can_keep_file(s->job, path, key))
		return false;
	lb_node_text(l->guard->rule, key, path)->from = s;
	return true;
}

/* The term of <clause>, if it has only one, with one test. */
static const struct lb_haproxy_term *access_sole_term(const struct lb_array *clause)
{
	const struct lb_haproxy_term *term = clause->count == 1 ? clause->at[0] : NULL;

	return term && term->tests.count == 1 ? term : NULL;
}

/* Removes the clauses of a `reject` that become a limit or a list in a file. */
static void access_take_clauses(struct list *l, struct lb_haproxy_condition *c)
{
	size_t kept = 0;

	for (size_t i = 0; i < c->clauses.count; i++) {
		const struct lb_haproxy_term *term = access_sole_term(c->clauses.at[i]);

		if (!term ||
		    !(access_list_file(l, c->s, term->tests.at[0],
				       term->negated ? "allow_list_file" : "deny_list_file") ||
		      (!term->negated && access_limit(l, c->s, term->tests.at[0]))))
			c->clauses.at[kept++] = c->clauses.at[i];
	}
	c->clauses.count = kept;
}

/* Whether the `accept` with number <i> and a `reject` of all others have become a list's file. */
static bool access_take_file(struct list *l, size_t i, const struct lb_haproxy_condition *c)
{
	const struct lb_haproxy_term *term =
		c->clauses.count == 1 ? access_sole_term(c->clauses.at[0]) : NULL;
	const struct lb_stmt *next = access_next(l, i, "accept|" REJECT);

	return term && access_does(next, REJECT) && next->words.count == 3 &&
	       access_list_file(l, c->s, term->tests.at[0],
				term->negated ? "deny_list_file" : "allow_list_file");
}

static void access_add_verdict(struct list *l, const struct lb_haproxy_condition *c, bool accept)
{
	struct verdict *v = lb_job_new(c->s->job, struct verdict);
	const char *unknown = NULL;
	struct lb_clients set;

	*v = (struct verdict){lb_haproxy_condition_holds(c, l->arrival, &unknown),
			      lb_choice_truth(c->s, accept)};
	if (unknown)
		lb_remark(accept ? LB_RANK_OUTAGE : LB_RANK_SECURITY, c->s,
			  "this test of `%.60s` cannot be carried over, so clients that it %s",
			  unknown,
			  accept ? "accepts may now be refused" : "rejects may now be served");
	l->has_accepted |= accept && (v->holds->next || v->holds->value);
	if (l->guard && !l->reads_more && lb_choice_clients(v->holds, &set)) {
		lb_access_add(&l->guard->access, accept, set);
		if (!accept)
			return;
	} else {
		l->reads_more |= accept;
	}
	lb_job_push(c->s->job, &l->verdicts, v);
}

static bool access_is_wait_end(const struct lb_haproxy_test *t)
{
	return !strcmp(t->fetch, "wait_end");
}

static bool access_reads_data(const struct lb_haproxy_test *t)
{
	return lb_word_among(t->fetch, "req.*|req_*|payload*");
}

static bool access_reads_address(const struct lb_haproxy_test *t)
{
	return !strcmp(t->fetch, "src");
}

/* Names the conditions that mean something else at their place than in a route. */
static void access_check_place(const struct list *l, const struct lb_haproxy_condition *c)
{
	const struct lb_stmt *s = c->s;

	if (!lb_stmt_is(s, "tcp-request content") && lb_haproxy_condition_has(c, access_reads_data))
		lb_remark_security(s, "this rule now sees the client's data, which HAProxy has "
				      "not yet read at this point");
	if (l->arrival->link && lb_stmt_is(s, "tcp-request connection") &&
	    lb_haproxy_condition_has(c, access_reads_address))
		lb_remark_security(s, "this rule now sees the client's address, which HAProxy "
				      "learns only later from the PROXY header");
}

/* Translates the rule with number <i>. False: the rules that follow are done too. */
static bool access_rule(struct list *l, size_t i)
{
	const struct lb_stmt *s = l->rules.at[i];
	bool accept = access_does(s, "accept");
	struct lb_haproxy_condition c;

	if (access_does(s, "capture|set-var*|unset-var*|set-log-level"))
		lb_remark_skip(s, NULL);
	else if (!access_does(s, "accept|track-sc*|" REJECT) && !lb_haproxy_expects_header(s))
		lb_remark_unknown(s);
	else if (lb_haproxy_expects_header(s) && access_is_for_some(l, s))
		lb_remark_outage(s, "clients that an earlier rule accepts now need the header too");
	if (!accept && !access_does(s, REJECT))
		return true;
	c = lb_haproxy_condition(s);
	/* Behind tests of the data, WAIT_END is for silent clients. Otherwise it is a tarpit. */
	l->reads_data |= lb_haproxy_condition_has(&c, access_reads_data);
	if (!l->reads_data && lb_haproxy_condition_has(&c, access_is_wait_end) &&
	    lb_haproxy_inspect_delay(l->proxy))
		lb_remark_timing(s, "clients are no longer held back for `inspect-delay`");
	/* An `accept` only matters if a rule follows that could refuse. */
	if (accept && !access_next(l, i, REJECT))
		return true;
	access_check_place(l, &c);
	if (l->guard && !c.negated && accept && access_take_file(l, i, &c))
		return false;
	if (l->guard && !c.negated && !accept)
		access_take_clauses(l, &c);
	access_add_verdict(l, &c, accept);
	return true;
}

/* The condition under which a client passes <name>, and then the condition <rest>. */
static const struct lb_choice *access_list(struct list l, const char *name,
					   const struct lb_choice *rest)
{
	const struct lb_choice *admits = lb_choice_truth(l.proxy, true);

	l.rules = access_rules(l.proxy, name);
	for (size_t i = 0; i < l.rules.count && access_rule(&l, i);)
		i++;
	if (l.guard)
		lb_access_next_list(&l.guard->access);
	for (size_t i = l.verdicts.count; i--;) {
		const struct verdict *v = l.verdicts.at[i];

		if (i + 1 == l.verdicts.count)
			admits = lb_choice_truth(v->admits->from, true);
		admits = lb_choice_if(v->holds, v->admits, admits);
	}
	if (!rest->next && rest->value)
		return admits;
	return lb_choice_if(lb_choice_simplify(admits), rest, lb_choice_truth(admits->from, false));
}

/* `tcp-request connection` runs before a PROXY header is read, so it selects the proxies. */
static void access_proxies(struct list l)
{
	struct lb_node *rule = l.guard->rule;
	struct lb_clients proxies;

	l.guard = NULL;
	if (!lb_choice_clients(
		    access_list(l, "tcp-request connection", lb_choice_truth(l.proxy, true)),
		    &proxies) ||
	    !(proxies.family[0].count + proxies.family[1].count)) {
		lb_remark_security(l.proxy,
				   "`tcp-request connection` is left out: list the proxies "
				   "in `accept_proxy_protocol`");
		return;
	}
	lb_node_move(lb_node_get(rule, "accept_proxy_protocol"), NULL);
	lb_clients_write(rule, "accept_proxy_protocol[]", proxies);
}

const struct lb_choice *lb_haproxy_access(struct lb_haproxy_guard *guard,
					  const struct lb_stmt *proxy,
					  const struct lb_haproxy_arrival *arrival)
{
	const struct lb_choice *admits = lb_choice_truth(proxy, true);
	struct list l = {guard, proxy, arrival};

	if (proxy == arrival->frontend) {
		if (guard && arrival->has_header)
			access_proxies(l);
		else
			admits = access_list(l, "tcp-request connection", admits);
		admits = access_list(l, "tcp-request session", admits);
	}
	return lb_choice_simplify(access_list(l, "tcp-request content", admits));
}

void lb_haproxy_access_write(struct lb_haproxy_guard *guard)
{
	const struct lb_node *file = lb_node_get(guard->rule, "allow_list_file");

	/* A client needs to be in only one of `allow_list` and its file. */
	if (file)
		lb_clients_write(guard->rule, "deny_list[]", guard->access.denied);
	else
		lb_access_write(&guard->access, guard->rule);
}

const struct lb_stmt *lb_haproxy_inspect_delay(const struct lb_stmt *proxy)
{
	const struct lb_stmt *delay = lb_stmt_setting(proxy, "tcp-request inspect-delay");
	struct lb_array rules = access_rules(proxy, "tcp-request content");

	for (size_t i = 0; delay && i < rules.count; i++) {
		const struct lb_stmt *s = rules.at[i];
		struct lb_haproxy_condition c = lb_haproxy_condition(s);
		struct lb_haproxy_test sample = {s, lb_stmt_word(s, 3), ""};

		if (lb_haproxy_condition_has(&c, lb_haproxy_test_waits) ||
		    (access_does(s, "capture|track-sc*") && lb_haproxy_test_waits(&sample)))
			return lb_haproxy_time(delay, lb_stmt_word(delay, 2)) ? delay : NULL;
		if (access_does(s, "accept") && s->words.count == 3)
			break;
	}
	return NULL;
}
