/* SPDX-License-Identifier: MIT */
/*
 * Seeded random files, whose meaning this test works out by the original's rules. The daemon must
 * give each client the same answer from the imported file.
 */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "import/promises.h"
#include "rule/router.h"

#define FILES 500

static uint64_t seed = 40;
static char text[16384];

static unsigned int draw(size_t count)
{
	return (unsigned int)(lb_random_next(&seed) % count);
}

#define add(...) snprintf(text + strlen(text), sizeof(text) - strlen(text), __VA_ARGS__)

/* Imports and empties the file. */
static struct imported import_text(void)
{
	struct imported i = import_bytes(text, strlen(text));

	if (broken_promise(&i) || !i.config)
		fail_msg("%s\n%s%s", text, i.remarks, i.problem);
	text[0] = '\0';
	return i;
}

static bool is_listed(const struct lb_prefix *list, size_t count, const struct lb_prefix *client)
{
	for (size_t i = 0; i < count; i++)
		if (lb_prefix_contains(&list[i], client))
			return true;
	return false;
}

static bool is_served(const struct lb_rule_config *rule, const char *format, unsigned int host)
{
	struct lb_prefix client;
	char address[64];

	snprintf(address, sizeof(address), "%s%u", format, host);
	assert_int_equal(lb_prefix_parse(address, &client), 0);
	return (!rule->allow_list_count ||
		is_listed(rule->allow_list, rule->allow_list_count, &client)) &&
	       !is_listed(rule->deny_list, rule->deny_list_count, &client);
}

/* Host 256 stands for all clients outside of 10.0.0.0/24. */
static void the_first_matching_access_rule_decides(void **state)
{
	for (int file = 0; file < FILES; file++) {
		enum { UNDECIDED, SERVED, REFUSED } verdict[257] = {0};
		bool nginx = file % 2;
		struct imported got;

		add("%s", nginx ? "server { listen 80; proxy_pass 10.1.1.1:80;\n"
				: "listen a\n bind :80\n server s 10.1.1.1:80\n");
		for (unsigned int n = 1 + draw(8); n; n--) {
			unsigned int bits = draw(9), network = draw(256) >> bits << bits;
			bool allow = draw(2), all = !draw(6), unless = !nginx && !all && !draw(4);

			if (nginx && all)
				add("%s all;\n", allow ? "allow" : "deny");
			else if (nginx)
				add("%s 10.0.0.%u/%u;\n", allow ? "allow" : "deny", network,
				    32 - bits);
			else
				add(" tcp-request connection %s %s%s { src 10.0.0.%u/%u }\n",
				    allow ? "accept" : "reject", all ? "#" : "",
				    !unless   ? "if"
				    : draw(2) ? "unless"
					      : "if !",
				    network, 32 - bits);
			for (unsigned int host = 0; host <= 256; host++)
				if (!verdict[host] &&
				    (all || (host >> bits << bits == network) != unless))
					verdict[host] = allow ? SERVED : REFUSED;
		}
		add("%s", nginx ? "}\n" : "");
		got = import_text();
		assert_int_equal(got.result, LB_IMPORT_SAME);
		for (unsigned int host = 0; host < 256; host++)
			assert_int_equal(is_served(got.config->rules, "10.0.0.", host),
					 verdict[host] != REFUSED);
		assert_int_equal(is_served(got.config->rules, "192.0.2.", 1),
				 verdict[256] != REFUSED);
		assert_int_equal(is_served(got.config->rules, "2001:db8::", 1),
				 verdict[256] != REFUSED);
		imported_fini(&got);
	}
}

static const char *const names[] = {"a.org",     "www.a.org", "x.www.a.org", "ba.org",
				    "www.b.net", "b.net",     "c.io",        ""};
static const struct pattern {
	const char *method, *value;
} patterns[] = {{"str", "a.org"}, {"str", "www.a.org"},  {"str", "b.net"}, {"end", ".a.org"},
		{"end", "a.org"}, {"end", ".www.a.org"}, {"end", ".net"},  {"beg", "www."},
		{"beg", "www.a"}, {NULL, NULL}};

static bool matches(const struct pattern *p, const char *name)
{
	size_t size = p->value ? strlen(p->value) : 0;

	if (!p->method || !strcmp(p->method, "str"))
		return !p->method || !strcmp(name, p->value);
	if (!strcmp(p->method, "beg"))
		return !strncmp(name, p->value, size);
	return strlen(name) >= size && !strcmp(name + strlen(name) - size, p->value);
}

/* The port of the backend that the daemon selects. */
static unsigned int routed_port(const struct lb_config *config, const char *name, bool h2)
{
	struct lb_client_hello hello = {.alpn = (const uint8_t *)"\2h2", .alpn_len = h2 ? 3 : 0};
	const struct lb_addr client = {.sa.sa_family = AF_INET};
	const struct lb_preread greeting = {.client = &client, .hello = &hello};
	struct lb_route_choice targets[32] = {}, own = {.rule = (const void *)config->rules};
	const struct lb_route_choice *found = &own;
	const struct lb_rule_config *route;
	struct lb_router *router = NULL;

	snprintf(hello.name, sizeof(hello.name), "%s", name);
	for (size_t i = 0; i < config->sni_routes_count; i++)
		targets[i].rule = (const void *)&config->sni_routes[i];
	assert_int_equal(lb_router_new(&router, config->rules, &own, targets), 0);
	if (lb_router_has_routes(router))
		(void)lb_router_find(router, &greeting, &found);
	route = (const void *)found->rule;
	lb_router_free(&router);
	/* Each backend has its port as its timeout, which must survive the sharing of settings. */
	assert_int_equal(route->timeouts.connect_ms, 1 + route->backends[0].port % 2);
	return route->backends[0].port;
}

static void the_first_matching_use_backend_decides(void **state)
{
	int same = 0;

	for (int file = 0; file < FILES; file++) {
		unsigned int port[LB_ARRAY_SIZE(names)][2] = {0};
		struct imported got;

		add("frontend f\n bind :443\n default_backend b9\n tcp-request inspect-delay 1s\n"
		    " tcp-request content accept if { req.ssl_hello_type 1 }\n");
		for (unsigned int n = 1 + draw(6); n; n--) {
			const struct pattern *p = &patterns[draw(LB_ARRAY_SIZE(patterns))];
			unsigned int backend = 1 + draw(4);
			bool h2 = !p->method || !draw(4);

			add(" use_backend b%u if%s", backend, h2 ? " { req.ssl_alpn h2 }" : "");
			if (p->method)
				add(" { req.ssl_sni -m %s %s }", p->method, p->value);
			add("\n");
			for (size_t i = 0; i < 2 * LB_ARRAY_SIZE(names); i++)
				if (!port[i / 2][i % 2] && matches(p, names[i / 2]) &&
				    (!h2 || i % 2))
					port[i / 2][i % 2] = backend;
		}
		for (int b = 1; b <= 9; b++)
			add("backend b%d\n timeout connect %d\n server s 10.1.1.1:%d\n", b,
			    1 + b % 2, b);
		got = import_text();
		same += got.result == LB_IMPORT_SAME;
		for (size_t i = 0; got.result == LB_IMPORT_SAME && i < 2 * LB_ARRAY_SIZE(names);
		     i++)
			if (routed_port(got.config, names[i / 2], i % 2) !=
			    (port[i / 2][i % 2] ?: 9))
				fail_msg("file %d, \"%s\", h2 %zu:\n%s", file, names[i / 2], i % 2,
					 got.yaml);
		imported_fini(&got);
	}
	assert_int_equal(same, FILES);
}

static void any_bytes_of_a_check_arrive_however_they_are_quoted(void **state)
{
	for (int file = 0; file < FILES; file++) {
		unsigned char bytes[24];
		const struct lb_text *sent;
		struct imported got;

		add("listen a\n bind :80\n server s 10.1.1.1:80 check\n option tcp-check\n "
		    "tcp-check send ");
		for (size_t i = 0; i < sizeof(bytes); i++) {
			unsigned char c = bytes[i] =
				draw(2) ? (unsigned char)"\"'\\$# :{}\xc3\xa4"[draw(11)]
					: 1 + draw(255);

			if (c < ' ' || !draw(4))
				add("\\x%02x", c);
			else if (c != '\'' && draw(2))
				add("'%c'", c);
			else if (draw(2))
				add("\"%s%c\"", strchr("\"\\$", c) ? "\\" : "", c);
			else
				add("%s%c", strchr("\"'\\# ", c) ? "\\" : "", c);
		}
		got = import_text();
		sent = lb_health_check_send(&got.config->rules[0].health_check);
		assert_int_equal(sent->size, sizeof(bytes));
		assert_memory_equal(sent->data, bytes, sizeof(bytes));
		imported_fini(&got);
	}
}

#define NGINX(more)                                                             \
	"upstream pool { server 10.1.1.1:80; server 10.1.1.2:80; }\n"           \
	"server { listen 80 ssl; ssl_certificate /c; ssl_certificate_key /k;\n" \
	"ssl_client_certificate /ca; proxy_pass $to; set $to pool; " more " }\n"
#define HAPROXY(more)    "listen a\n server s [::2]:80\n bind :80 ssl crt /c ca-file /ca " more "\n"
#define KEEPALIVED(more) "virtual_server ::1 53 {\n" more "\nreal_server ::2 53 {\n}\n}\n"

/* Imports <file> with <word> in place of its @. */
static struct imported import_with(const char *file, const char *word)
{
	const char *at = strchrnul(file, '@');
	char whole[1024];

	snprintf(whole, sizeof(whole), "%.*s%s%s", (int)(at - file), file, word, at + 1);
	return import_bytes(whole, strlen(whole));
}

static void words_are_read_as_the_original_reads_them(void **state)
{
	static const struct {
		const char *file, *usual, *same, *other;
	} rows[] = {
		{NGINX("ssl_verify_client @;"), "on", "On", "yes"},
		{NGINX("ssl_verify_client @;"), "optional", "OPTIONAL", "optional_no_ca"},
		{NGINX("ssl_session_tickets @;"), "off", "Off", "no"},
		{NGINX("ssl_protocols @;"), "TLSv1.2", "tlsv1.2", "TLS1.2"},
		{NGINX("proxy_ssl @;"), "on", "ON", "true"},
		{NGINX("proxy_protocol @;"), "on", "On", ""},
		{NGINX("set @;"), "$to 10.1.1.3:80", "$TO 10.1.1.3:80", "$to nowhere"},
		{NGINX("set $to @;"), "pool", "Pool", "pools"},
		{HAPROXY("verify @"), "required", "none verify required", "Required"},
		{HAPROXY("verify @"), "required", "\"${MODE-required}\"", "\"$MODE\""},
		{HAPROXY("\n tcp-request connection reject if { src ::2 } @ LOCALHOST"), "or", "Or",
		 "o"},
		{HAPROXY("\n tcp-request @ reject if LOCALHOST"), "connection", "session",
		 "Session"},
		{"frontend a\n bind :80\n tcp-request inspect-delay 5s\n"
		 " tcp-request content accept if { req.ssl_hello_type 1 }\n"
		 " use_backend b if { req.ssl_sni @ }\nbackend b\n server s 10.1.1.1:80\n",
		 "a.org", "-i A.org", "A.org"},
		{KEEPALIVED("protocol @"), "UDP", "udp", "sctp"},
		{KEEPALIVED("inhibit_on_failure @"), "off", "no", "Off"},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++) {
		struct imported usual = import_with(rows[i].file, rows[i].usual);
		struct imported same = import_with(rows[i].file, rows[i].same);
		struct imported other = import_with(rows[i].file, rows[i].other);

		if (usual.result != LB_IMPORT_SAME || same.result != LB_IMPORT_SAME ||
		    other.result == LB_IMPORT_SAME)
			fail_msg("%s%s%s", rows[i].file, same.remarks, other.remarks);
		assert_string_equal(strstr(usual.yaml, "listen:"), strstr(same.yaml, "listen:"));
		imported_fini(&usual);
		imported_fini(&same);
		imported_fini(&other);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_first_matching_access_rule_decides),
		cmocka_unit_test(the_first_matching_use_backend_decides),
		cmocka_unit_test(any_bytes_of_a_check_arrive_however_they_are_quoted),
		cmocka_unit_test(words_are_read_as_the_original_reads_them),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
