/* SPDX-License-Identifier: MIT */
/* Translates keepalived's checkers. Each server has its own, while a rule has one for all. */
#include <string.h>
#include <strings.h>

#include "tools/lb-import/checks.h"
#include "tools/lb-import/keepalived/keepalived.h"

#define CARRIED                                                                               \
	"connect_ip|connect_port|connect_timeout|retry|delay_before_retry|delay_loop|alpha|"  \
	"url|virtualhost|http_protocol|enable_sni|fast_recovery|helo_name|type|name|payload|" \
	"require_reply"
#define HARMLESS "warmup|log_all_failures"
#define OF_HTTP  "HTTP_GET|SSL_GET"

#define DNS_TYPES "A|NS|CNAME|SOA|MX|TXT|AAAA"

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
	const struct lb_stmt *against = lb_stmt_find(url, "regex_no_match");

	lb_stmt_each (s, url) {
		const char *value = lb_stmt_word(s, 1);

		if (lb_stmt_is(s, "path"))
			lb_node_text(check, "path", value)->from = s;
		else if (lb_stmt_is(s, "regex"))
			lb_node_text(check, "expect_pattern",
				     against ? lb_checks_pattern_against(s->job, value)
					     : lb_checks_pattern(s->job, value))
				->from = s;
		else if (!lb_stmt_is(s, "status_code|virtualhost|regex_no_match"))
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

/* keepalived ignores a `url` without a `path`. Returns the first other one from <s> on, or NULL. */
static const struct lb_stmt *checker_next_url(const struct lb_stmt *s)
{
	while (s && !(lb_stmt_is(s, "url") && lb_stmt_find(s, "path")))
		s = lb_stmt_next(s);
	return s;
}

/* keepalived verifies no certificate, even with `ca`. */
static void checker_tls(struct lb_node *check, const struct lb_stmt *checker)
{
	const struct lb_stmt *ssl = lb_stmt_find(checker->parent->parent->parent, "SSL");
	const struct lb_stmt *cert = lb_stmt_find(ssl, "certificate"),
			     *key = lb_stmt_find(ssl, "key");

	lb_node_word(check, "tls", "true");
	if (!cert || !key)
		return;
	lb_node_word(check, "tls_settings.ignore_verify", "true");
	lb_node_text(check, "tls_settings.client_cert", lb_stmt_word(cert, 1))->from = cert;
	lb_node_text(check, "tls_settings.client_key", lb_stmt_word(key, 1))->from = key;
	if (lb_stmt_find(ssl, "password"))
		lb_remark_outage(lb_stmt_find(ssl, "password"),
				 "the daemon needs the checks' key without a password");
}

static void checker_http(struct lb_node *check, const struct lb_stmt *checker)
{
	const struct lb_stmt *url = checker_next_url(checker->first), *more = url;
	const struct lb_stmt *host = checker_setting(url, "virtualhost");
	bool tls = lb_stmt_is(checker, "SSL_GET");

	lb_node_word(check, "protocol", "http");
	if (!lb_stmt_is(lb_stmt_find(checker, "http_protocol"), "http_protocol 1.1"))
		lb_node_word(check, "http_version", "1.0");
	/* Our `host` is also the server name of TLS. */
	if (host && tls && !lb_keepalived_is_on(lb_stmt_find(checker, "enable_sni")))
		lb_node_text(check, "headers[]",
			     lb_job_print(host->job, "Host: %s", lb_stmt_word(host, 1)))
			->from = host;
	else if (host)
		lb_node_text(check, "host", lb_stmt_word(host, 1))->from = host;
	checker_url(check, url);
	while ((more = checker_next_url(more->next)))
		lb_remark_routing(more, "a check has one request, so this `url` is left out");
	if (!lb_node_get(check, "expect_status"))
		lb_node_word(check, "expect_status[]", "200-299");
	if (tls)
		checker_tls(check, checker);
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

/*
 * DNS_CHECK always asks over UDP, whereas `protocol: dns` uses the protocol of its rule. So this
 * writes the query itself, and expects a response to its id with the code 0 (RFC 1035, 4.1).
 */
static void checker_dns_by_udp(struct lb_node *check, const struct lb_stmt *checker,
			       const char *name, const char *type)
{
	static const unsigned int numbers[] = {1, 2, 5, 6, 15, 16, 28}; /* of DNS_TYPES */
	struct lb_array labels = lb_word_split(checker->job, name, ".");
	struct lb_array types = lb_word_split(checker->job, DNS_TYPES, "|");
	struct lb_buffer hex = {.job = checker->job};
	size_t which = 0;

	type = lb_stmt_choice(checker, type, DNS_TYPES, strcasecmp);
	while (strcmp(type, types.at[which]) != 0)
		which++;
	lb_buffer_put(&hex, "6c6201000001000000000000"); /* the id "lb", recursion, one question */
	for (size_t i = 0; i < labels.count; i++) {
		lb_buffer_put(&hex, lb_job_print(hex.job, "%02zx", strlen(labels.at[i])));
		for (const unsigned char *c = labels.at[i]; *c; c++)
			lb_buffer_put(&hex, lb_job_print(hex.job, "%02x", *c));
	}
	lb_buffer_put(&hex, lb_job_print(hex.job, "00%04x0001", numbers[which]));
	lb_node_word(check, "protocol", "udp");
	lb_node_text(check, "send_hex", hex.text);
	lb_node_text(check, "expect_pattern",
		     "^lb[\\x80-\\xff][\\x00\\x10\\x20\\x30\\x80\\x90\\xa0\\xb0]");
}

static void checker_dns(struct lb_node *check, const struct lb_stmt *checker, bool udp)
{
	const struct lb_stmt *name = lb_stmt_find(checker, "name"),
			     *type = lb_stmt_find(checker, "type");

	if (!udp) {
		checker_dns_by_udp(check, checker, lb_stmt_word(name, 1),
				   type ? lb_stmt_word(type, 1) : "soa");
		return;
	}
	lb_node_word(check, "protocol", "dns");
	if (name && strcmp(lb_stmt_word(name, 1), "."))
		lb_node_text(check, "dns_name", lb_stmt_word(name, 1))->from = name;
	lb_node_text(check, "dns_type", type ? lb_stmt_word(type, 1) : "soa");
	lb_node_word(check, "expect_rcode", "noerror");
}

/* The hexadecimal digits of <s> in pairs. A digit that is left over in a word is a byte too. */
static const char *checker_hex(const struct lb_stmt *s)
{
	struct lb_buffer hex = {.job = s->job};

	for (size_t i = 1; i < s->words.count; i++) {
		const char *word = lb_stmt_word(s, i);
		size_t pairs = strlen(word) & ~(size_t)1;

		lb_buffer_add(&hex, word, pairs);
		if (word[pairs])
			lb_buffer_put(&hex, lb_job_print(s->job, "0%c", word[pairs]));
	}
	return hex.text ?: "";
}

static void checker_udp(struct lb_node *check, const struct lb_stmt *checker)
{
	const struct lb_stmt *payload = lb_stmt_find(checker, "payload");
	const struct lb_stmt *reply = lb_stmt_find(checker, "require_reply");

	lb_node_word(check, "protocol", "udp");
	lb_node_text(check, "send_hex", payload ? checker_hex(payload) : "00");
	if (!reply)
		lb_node_word(check, "allow_silence", "true");
	else if (reply->words.count > 1)
		lb_node_text(check, "expect_hex", checker_hex(reply))->from = reply;
	else
		lb_node_text(check, "expect_pattern", "(?s).");
}

/*
 * A server is down after `retry` further failures, and up after one success. A URL that has failed
 * must pass twice, and only `fast_recovery` leaves out the pause in between.
 */
static void checker_timing(struct lb_node *own, const struct lb_stmt *checker)
{
	bool dns = lb_stmt_is(checker, "DNS_CHECK"), http = lb_stmt_is(checker, OF_HTTP);
	const struct lb_stmt *retry = checker_setting(checker, "retry");
	uint64_t loop = lb_keepalived_time(checker_setting(checker, "delay_loop"), LB_MINUTE);
	uint64_t limit =
		lb_keepalived_time(checker_setting(checker, "connect_timeout"), 5 * LB_SECOND);
	uint64_t pause = lb_keepalived_time(checker_setting(checker, "delay_before_retry"),
					    dns    ? loop
					    : http ? 3 * LB_SECOND
						   : LB_SECOND);

	if (http && lb_stmt_find(checker, "retry|nb_get_retry"))
		retry = lb_stmt_find(checker, "retry|nb_get_retry");
	lb_node_time(own, "interval_ms", loop);
	lb_node_time(own, "fast_interval_ms", pause > 10 ? pause : 10);
	if (http && pause > loop)
		lb_node_time(own, "down_interval_ms", pause);
	if (http || lb_stmt_is(checker, "SMTP_CHECK"))
		lb_node_time(own, "connect_timeout_ms", limit);
	lb_node_time(own, "timeout_ms", limit);
	lb_node_number(own, "fall",
		       1 + (retry ? lb_stmt_number(retry, lb_stmt_word(retry, 1))
			    : dns ? 3
				  : 1));
	lb_node_number(own, "rise",
		       http && !lb_keepalived_is_on(lb_stmt_find(checker, "fast_recovery")) ? 2
											    : 1);
}

/* Returns what all servers of a rule must have in common. */
static struct lb_node *checker_translate(const struct lb_stmt *checker, bool udp)
{
	struct lb_node *check = lb_node_new(checker, LB_NODE_MAP);

	check->key = "health_check";
	if (lb_stmt_is(checker, OF_HTTP))
		checker_http(check, checker);
	else if (lb_stmt_is(checker, "SMTP_CHECK"))
		checker_smtp(check, checker);
	else if (lb_stmt_is(checker, "DNS_CHECK"))
		checker_dns(check, checker, udp);
	else if (lb_stmt_is(checker, "UDP_CHECK"))
		checker_udp(check, checker);
	if (udp && !lb_node_get(check, "protocol"))
		lb_node_word(check, "protocol", "tcp");
	if (lb_keepalived_is_on(checker_setting(checker, "alpha")))
		lb_node_word(check, "initial", "unknown");
	lb_stmt_each (s, checker) {
		if (lb_stmt_is(s, HARMLESS))
			lb_remark_skip(s, NULL);
		else if (lb_stmt_is(s, "nb_get_retry") && !lb_stmt_is(checker, OF_HTTP))
			lb_remark_note(s, "keepalived ignores it in %s, so it is left out",
				       lb_stmt_word(checker, 0));
		else if (!lb_stmt_is(s, CARRIED "|nb_get_retry"))
			lb_remark_unknown(s);
	}
	return check;
}

/* The checker of <server> that is carried over, or NULL. */
static const struct lb_stmt *checker_of(const struct lb_stmt *server)
{
	const struct lb_stmt *checker = NULL;

	lb_stmt_each (s, server) {
		if (lb_stmt_is(s, "MISC_CHECK|PING_CHECK|BFD_CHECK|FILE_CHECK"))
			lb_remark_routing(s, "this check has no counterpart and is left out");
		else if (lb_stmt_is(s, OF_HTTP) && !checker_next_url(s->first))
			lb_remark_note(s,
				       "keepalived ignores it without a `url`, so it is left out");
		else if (lb_stmt_is(s, LB_KEEPALIVED_CHECKS) && checker)
			lb_remark_routing(s, "a server has one check, so this one is left out");
		else if (lb_stmt_is(s, LB_KEEPALIVED_CHECKS))
			checker = s;
	}
	return checker;
}

static void checker_target(struct lb_node *own, const struct lb_stmt *checker)
{
	const struct lb_stmt *address = lb_stmt_find(checker, "connect_ip");
	const struct lb_stmt *port = lb_stmt_find(checker, "connect_port");

	if (address && strcmp(lb_stmt_word(address, 1), lb_stmt_word(checker->parent, 1)))
		lb_node_text(own, "address", lb_stmt_word(address, 1))->from = address;
	if (port && strcmp(lb_stmt_word(port, 1), lb_stmt_word(checker->parent, 2)))
		lb_node_number(own, "port", lb_stmt_number(port, lb_stmt_word(port, 1)))->from =
			port;
}

void lb_keepalived_checks(struct lb_node *rule, bool udp)
{
	struct lb_node *backends = lb_node_get(rule, "backends"), *first = NULL;
	struct lb_array checked = {0};

	lb_node_each (backend, backends) {
		const struct lb_stmt *checker = checker_of(backend->from);
		struct lb_node *check;

		if (!checker)
			continue;
		check = checker_translate(checker, udp);
		first = first ?: check;
		if (!lb_node_equal(check, first))
			lb_remark_routing(checker,
					  "all servers have the same check, that of line %u",
					  first->from->line);
		lb_node_map(backend, "check")->from = checker;
		checker_target(lb_node_get(backend, "check"), checker);
		checker_timing(lb_node_get(backend, "check"), checker);
		lb_job_push(checker->job, &checked, backend);
	}
	if (!first)
		return;
	lb_node_each (backend, backends)
		if (!lb_node_get(backend, "check"))
			lb_node_word(backend, "check.enabled", "false");
	lb_node_move(first, rule);
	lb_checks_gather(first, &checked);
}
