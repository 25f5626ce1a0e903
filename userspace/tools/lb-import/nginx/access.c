/* SPDX-License-Identifier: MIT */
/* Translates nginx's `allow`, `deny` and `limit_conn`. */
#include <string.h>

#include "tools/lb-import/choice.h"
#include "tools/lb-import/nginx/nginx.h"

/* The lines `allow` and `deny` that hold in <server>, of which the first match wins. */
static struct lb_array access_rules(const struct lb_stmt *server)
{
	const struct lb_stmt *holder = lb_stmt_holder(server, "allow|deny");
	struct lb_array rules = {0};

	lb_stmt_each (s, holder)
		if (lb_stmt_is(s, "allow|deny"))
			lb_job_push(s->job, &rules, s);
	return rules;
}

static struct lb_clients access_clients(const struct lb_stmt *s)
{
	const char *word = lb_stmt_word(s, 1);
	struct lb_clients set = {0};

	if (!strcmp(word, "all"))
		return lb_clients_all(s->job);
	if (strcmp(word, "unix:") && !lb_clients_add(s->job, &set, word))
		lb_stmt_fail(s, "expected an address or a network, found \"%.60s\"", word);
	return set;
}

const struct lb_choice *lb_nginx_admits(const struct lb_stmt *server, bool has_address)
{
	const struct lb_choice *admits = lb_choice_truth(server, true);
	struct lb_array rules = access_rules(server);

	for (size_t i = rules.count; i--;) {
		const struct lb_stmt *s = rules.at[i];
		const char *word = lb_stmt_word(s, 1);
		const struct lb_choice *matches =
			has_address && strcmp(word, "all")
				? lb_choice_test(s, lb_when_clients(s->job, access_clients(s)))
				: lb_choice_truth(s, lb_word_among(word, "all|unix:"));

		admits = lb_choice_if(matches, lb_choice_truth(s, lb_stmt_is(s, "allow")), admits);
	}
	return lb_choice_simplify(admits);
}

/* The `limit_conn_zone` with <name>, or NULL. */
static const struct lb_stmt *access_zone(const struct lb_stmt *stream, const char *name)
{
	lb_stmt_each (s, stream) {
		const char *zone =
			lb_stmt_is(s, "limit_conn_zone") ? lb_nginx_parameter(s, "zone=") : NULL;

		zone = zone ? lb_word_after(zone, name) : NULL;
		if (zone && *zone == ':')
			return s;
	}
	return NULL;
}

static bool access_has_several_ports(const struct lb_node *addresses)
{
	lb_node_each (address, addresses) {
		const char *ports = strrchr(address->text, ':') ?: "";

		if (strchr(ports, '-') ||
		    strcmp(ports, strrchr(addresses->first->text, ':') ?: "") != 0)
			return true;
	}
	return false;
}

static void access_limits(struct lb_node *rule, const struct lb_stmt *server)
{
	const struct lb_stmt *holder = lb_stmt_holder(server, "limit_conn");
	const struct lb_node *addresses = lb_node_get(rule, "listen"), *earlier;

	if (lb_nginx_is_on(server, "limit_conn_dry_run"))
		return;
	lb_stmt_each (s, holder) {
		const struct lb_stmt *zone;
		const char *key, *path;
		uint64_t limit;
		bool of_client;

		if (!lb_stmt_is(s, "limit_conn"))
			continue;
		zone = access_zone(server->parent, lb_stmt_word(s, 1));
		key = lb_stmt_word(zone, 1);
		of_client = lb_word_among(key, "$binary_remote_addr|$remote_addr");
		if (!of_client && strcmp(key, "$server_port")) {
			lb_remark_security(
				s, "this limit is left out: its key is not the client's address");
			continue;
		}
		path = of_client ? "client_connection_limit" : "max_connections";
		earlier = lb_node_get(rule, path);
		limit = lb_stmt_number(s, lb_stmt_word(s, 2));
		if (!earlier || limit < lb_stmt_number(s, earlier->text))
			lb_node_number(rule, path, limit)->from = s;
		if (!of_client && access_has_several_ports(addresses))
			lb_remark_outage(s,
					 "this limit now holds for all ports of the rule together");
		if (of_client && lb_stmt_use(zone))
			lb_remark_security(s,
					   "each rule now counts a client's connections by itself");
	}
}

void lb_nginx_access(struct lb_node *rule, const struct lb_stmt *server)
{
	struct lb_access access = {.job = server->job};
	struct lb_array rules = access_rules(server);

	for (size_t i = 0; i < rules.count; i++)
		lb_access_add(&access, lb_stmt_is(rules.at[i], "allow"),
			      access_clients(rules.at[i]));
	lb_access_write(&access, rule);
	access_limits(rule, server);
}
