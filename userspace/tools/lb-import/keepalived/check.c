/* SPDX-License-Identifier: MIT */
/* Translates keepalived's checkers. Each server has its own, while a rule has one for all. */
#include <string.h>

#include "tools/lb-import/keepalived/keepalived.h"

#define CARRIED                                                                          \
	"connect_ip|connect_port|connect_timeout|retry|nb_get_retry|delay_before_retry|" \
	"delay_loop|alpha|url|virtualhost|helo_name|type|name|payload|require_reply"
#define HARMLESS "warmup|log_all_failures|http_protocol|enable_sni|fast_recovery"

/* A checker inherits from its server, and that from the virtual server. */
static const struct lb_stmt *checker_setting(const struct lb_stmt *checker, const char *list)
{
	const struct lb_stmt *found = NULL;

	for (; checker->parent && !found; checker = checker->parent)
		found = lb_stmt_find(checker, list);
	return found;
}

static void checker_url(struct lb_node *check, const struct lb_stmt *url)
{
	lb_stmt_each (s, url) {
		if (lb_stmt_is(s, "path"))
			lb_node_text(check, "path", lb_stmt_word(s, 1))->from = s;
		else if (lb_stmt_is(s, "virtualhost"))
			lb_node_text(check, "host", lb_stmt_word(s, 1))->from = s;
		else if (lb_stmt_is(s, "regex"))
			lb_node_text(check, "expect_pattern", lb_stmt_word(s, 1))->from = s;
		else if (!lb_stmt_is(s, "status_code"))
			lb_remark_unknown(s);
		for (size_t i = 1; lb_stmt_is(s, "status_code") && i < s->words.count; i++) {
			const char *status = lb_stmt_word(s, i);

			(status[0] && !status[strspn(status, "0123456789-")] && status[0] != '-'
				 ? lb_node_word
				 : lb_node_text)(check, "expect_status[]", status)
				->from = s;
		}
	}
}

static void checker_http(struct lb_node *check, const struct lb_stmt *checker)
{
	const struct lb_stmt *host = checker_setting(checker, "virtualhost");
	bool has_url = false;

	lb_node_word(check, "protocol", "http");
	if (host)
		lb_node_text(check, "host", lb_stmt_word(host, 1))->from = host;
	lb_stmt_each (s, checker) {
		if (lb_stmt_is(s, "url") && has_url)
			lb_remark_differs(s, "a check has one request, so this `url` is left out");
		else if (lb_stmt_is(s, "url"))
			checker_url(check, s);
		has_url |= lb_stmt_is(s, "url");
	}
	if (!lb_node_get(check, "expect_status"))
		lb_node_word(check, "expect_status[]", "200-299");
	if (lb_stmt_is(checker, "SSL_GET"))
		lb_node_word(check, "tls", "true");
}

static void checker_smtp(struct lb_node *check, const struct lb_stmt *checker)
{
	const struct lb_stmt *name = lb_stmt_find(checker, "helo_name");
	struct lb_node *step;

	lb_node_text(lb_node_map(check, "steps[]"), "expect", "220");
	step = lb_node_map(check, "steps[]");
	lb_node_text(step, "send",
		     lb_job_print(checker->job, "HELO %s\r\n",
				  name ? lb_stmt_word(name, 1) : "smtpchecker.keepalived.org"));
	lb_node_text(step, "expect", "250");
	lb_node_text(lb_node_map(check, "steps[]"), "send", "QUIT\r\n");
}

static void checker_dns(struct lb_node *check, const struct lb_stmt *checker)
{
	const struct lb_stmt *name = lb_stmt_find(checker, "name"),
			     *type = lb_stmt_find(checker, "type");

	lb_node_word(check, "protocol", "dns");
	if (name && strcmp(lb_stmt_word(name, 1), "."))
		lb_node_text(check, "dns_name", lb_stmt_word(name, 1))->from = name;
	lb_node_text(check, "dns_type", type ? lb_stmt_word(type, 1) : "soa");
	lb_node_word(check, "expect_rcode", "noerror");
}

static void checker_udp(struct lb_node *check, const struct lb_stmt *checker)
{
	const struct lb_stmt *payload = lb_stmt_find(checker, "payload");
	const struct lb_stmt *reply = lb_stmt_find(checker, "require_reply");

	lb_node_word(check, "protocol", "udp");
	lb_node_text(check, "send_hex", payload ? lb_stmt_rest(payload, 1) : "00");
	if (!reply)
		lb_node_word(check, "allow_silence", "true");
	else if (reply->words.count > 1)
		lb_node_text(check, "expect_hex", lb_stmt_rest(reply, 1))->from = reply;
	else
		lb_node_text(check, "expect_pattern", "(?s).");
}

/* A server is down after `retry` further failures, and up after one success. */
static void checker_timing(struct lb_node *check, const struct lb_stmt *checker)
{
	const struct lb_stmt *retry = checker_setting(checker, "retry|nb_get_retry");
	const struct lb_stmt *alpha = checker_setting(checker, "alpha");
	bool dns = lb_stmt_is(checker, "DNS_CHECK"), http = lb_stmt_is(checker, "HTTP_GET|SSL_GET");
	uint64_t loop = lb_keepalived_time(checker_setting(checker, "delay_loop"), LB_MINUTE);
	uint64_t pause = lb_keepalived_time(checker_setting(checker, "delay_before_retry"),
					    dns    ? 0
					    : http ? 3 * LB_SECOND
						   : LB_SECOND);

	lb_node_time(check, "interval_ms", loop);
	lb_node_time(check, "fast_interval_ms", pause > 10 ? pause : 10);
	lb_node_time(
		check, "timeout_ms",
		lb_keepalived_time(checker_setting(checker, "connect_timeout"), 5 * LB_SECOND));
	lb_node_number(check, "fall",
		       1 + (retry ? lb_stmt_number(retry, lb_stmt_word(retry, 1))
			    : dns ? 3
				  : 1));
	lb_node_number(check, "rise", 1);
	if (lb_keepalived_is_on(alpha))
		lb_node_word(check, "initial", "unknown");
}

static struct lb_node *checker_translate(const struct lb_stmt *checker)
{
	struct lb_node *check = lb_node_new(checker, LB_NODE_MAP);

	check->key = "health_check";
	if (lb_stmt_is(checker, "HTTP_GET|SSL_GET"))
		checker_http(check, checker);
	else if (lb_stmt_is(checker, "SMTP_CHECK"))
		checker_smtp(check, checker);
	else if (lb_stmt_is(checker, "DNS_CHECK"))
		checker_dns(check, checker);
	else if (lb_stmt_is(checker, "UDP_CHECK"))
		checker_udp(check, checker);
	checker_timing(check, checker);
	lb_stmt_each (s, checker) {
		if (lb_stmt_is(s, HARMLESS))
			lb_remark_skip(s, NULL);
		else if (!lb_stmt_is(s, CARRIED))
			lb_remark_unknown(s);
	}
	return check;
}

void lb_keepalived_check(struct lb_node *rule, struct lb_node *backend,
			 const struct lb_stmt *server)
{
	const struct lb_node *first = lb_node_get(rule, "health_check");
	const struct lb_stmt *checker = NULL, *address, *port;
	struct lb_node *check;

	lb_stmt_each (s, server) {
		if (lb_stmt_is(s, "MISC_CHECK|PING_CHECK|BFD_CHECK|FILE_CHECK"))
			lb_remark_unknown(s);
		else if (lb_stmt_is(s, LB_KEEPALIVED_CHECKS) && checker)
			lb_remark_differs(s, "a server has one check, so this one is left out");
		else if (lb_stmt_is(s, LB_KEEPALIVED_CHECKS))
			checker = s;
	}
	if (!checker) {
		lb_node_word(backend, "check.enabled", "false");
		return;
	}
	check = checker_translate(checker);
	if (!first)
		lb_node_move(check, rule);
	else if (!lb_node_equal(check, first))
		lb_remark_differs(checker, "all servers have the same check, that of line %u",
				  first->from->line);
	address = lb_stmt_find(checker, "connect_ip");
	port = lb_stmt_find(checker, "connect_port");
	if (address && strcmp(lb_stmt_word(address, 1), lb_stmt_word(server, 1)))
		lb_node_text(backend, "check.address", lb_stmt_word(address, 1))->from = address;
	if (port && strcmp(lb_stmt_word(port, 1), lb_stmt_word(server, 2)))
		lb_node_number(backend, "check.port", lb_stmt_number(port, lb_stmt_word(port, 1)))
			->from = port;
}
