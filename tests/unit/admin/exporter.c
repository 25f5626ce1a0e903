/* SPDX-License-Identifier: MIT */
/*
 * The exporter over a loopback connection. A library implements HTTP, so these tests cover the
 * answers.
 */
#include "admin/exporter.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <unistd.h>

#include <cmocka.h>

#include "admin/page.h"
#include "base/cleanup.h"

#define PATIENCE_SECONDS 10

#define PAGE "# TYPE l4lb_active_connections gauge\nl4lb_active_connections 7\n"

struct scene {
	struct lb_exporter *exporter;
	int render_result;
	bool alive, ready;
	lb_exporter_overview_fn overview;
	char reply[65536];
};

static int render_page(FILE *out, const struct lb_metrics_selection *selection, void *arg)
{
	const struct scene *s = arg;

	for (size_t i = 0; i < selection->count; i++)
		fprintf(out, "# rule \"%s\"\n", selection->rules[i]);
	fputs(PAGE, out);
	return s->render_result;
}

static bool is_alive(void *arg)
{
	const struct scene *s = arg;

	return s->alive;
}

/* The rule "a b/c" is ready, and "down" is not. */
static int is_ready(void *arg, const char *rule, char why[LB_READY_WHY_MAX])
{
	const struct scene *s = arg;

	(void)snprintf(why, LB_READY_WHY_MAX, "because of %s", rule ? rule : "the daemon");
	if (!rule || !strcmp(rule, "a b/c"))
		return s->ready ? 0 : -EAGAIN;
	return strcmp(rule, "down") ? -ENOENT : -EAGAIN;
}

static int may_hold_sources(void *arg, char why[LB_READY_WHY_MAX])
{
	const struct scene *s = arg;

	(void)snprintf(why, LB_READY_WHY_MAX, "not yet");
	return s->alive ? 0 : -EAGAIN;
}

static int open_at(struct scene *s, struct lb_exporter **ret, const struct lb_addr *addr)
{
	const struct lb_exporter_opts opts = {.addr = addr,
					      .fd = -1,
					      .render = render_page,
					      .alive = is_alive,
					      .ready = is_ready,
					      .sources = may_hold_sources,
					      .overview = s->overview,
					      .arg = s};

	return lb_exporter_open(ret, &opts);
}

static struct lb_addr loopback(const char *text)
{
	struct lb_addr addr;

	assert_int_equal(lb_addr_parse(text, &addr), 0);
	lb_addr_set_port(&addr, 0);
	return addr;
}

static int setup_scene(void **state)
{
	static struct scene s;
	struct lb_addr addr = loopback("127.0.0.1:1");

	memset(&s, 0, sizeof(s));
	s.alive = true;
	*state = &s;
	return open_at(&s, &s.exporter, &addr);
}

static int teardown_scene(void **state)
{
	struct scene *s = *state;

	lb_exporter_close(&s->exporter);
	return 0;
}

static int connected(const struct lb_addr *addr)
{
	const struct timeval patience = {.tv_sec = PATIENCE_SECONDS};
	int fd = socket(addr->sa.sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);

	assert_true(fd >= 0);
	assert_int_equal(setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof(patience)), 0);
	assert_int_equal(connect(fd, &addr->sa, lb_addr_len(addr)), 0);
	return fd;
}

/* Sends the request and reads the reply until the server closes. */
static const char *ask(struct scene *s, const struct lb_addr *addr, const char *request)
{
	int fd = connected(addr);
	size_t len = 0;
	ssize_t got;

	assert_int_equal(send(fd, request, strlen(request), MSG_NOSIGNAL), strlen(request));
	while (len < sizeof(s->reply) - 1 &&
	       (got = recv(fd, s->reply + len, sizeof(s->reply) - 1 - len, 0)) > 0)
		len += (size_t)got;
	s->reply[len] = '\0';
	close(fd);
	return s->reply;
}

static const char *request(struct scene *s, const char *method, const char *path)
{
	char text[256];

	snprintf(text, sizeof(text), "%s %s HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n",
		 method, path);
	return ask(s, lb_exporter_addr(s->exporter), text);
}

static int status_of(const char *reply)
{
	int status = 0;

	sscanf(reply, "HTTP/1.1 %d", &status);
	return status;
}

static const char *body_of(const char *reply)
{
	const char *end = strstr(reply, "\r\n\r\n");

	return end ? end + 4 : "(no body)";
}

static void metrics_are_what_render_wrote(void **state)
{
	for (int scrape = 0; scrape < 2; scrape++) {
		const char *reply = request(*state, "GET", "/metrics");

		assert_int_equal(status_of(reply), 200);
		assert_non_null(strstr(reply, "Content-Type: text/plain; version=0.0.4"));
		assert_string_equal(body_of(reply), PAGE);
	}
}

/* Asks for the metrics with an Accept-Encoding header. True: the answer is compressed. */
static bool comes_compressed(struct scene *s, const char *accept)
{
	char text[256];
	const char *reply;

	snprintf(text, sizeof(text),
		 "GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n"
		 "Accept-Encoding: %s\r\n\r\n",
		 accept);
	reply = ask(s, lb_exporter_addr(s->exporter), text);
	assert_int_equal(status_of(reply), 200);
	assert_non_null(strstr(reply, "Vary: Accept-Encoding\r\n"));
	if (strstr(reply, "Content-Encoding: gzip\r\n"))
		return !memcmp(body_of(reply), "\x1f\x8b", 2);
	assert_string_equal(body_of(reply), PAGE);
	return false;
}

static void page_is_compressed_for_clients_that_accept_gzip(void **state)
{
	static const char *const yes[] = {"gzip", "deflate, gzip;q=1.0, *;q=0.5",
					  "br,GZIP ; q=0.1"};
	static const char *const no[] = {
		"identity", "gzip;q=0", "deflate, gzip; q=0.0, br", "gzipped", "x-gzip;v=gzip", "",
		",",        ";"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(yes); i++)
		assert_true(comes_compressed(*state, yes[i]));
	for (size_t i = 0; i < LB_ARRAY_SIZE(no); i++)
		assert_false(comes_compressed(*state, no[i]));
}

static void rules_can_be_selected_by_name(void **state)
{
	struct scene *s = *state;

	assert_string_equal(body_of(request(s, "GET", "/metrics?rule=web")),
			    "# rule \"web\"\n" PAGE);
	assert_string_equal(body_of(request(s, "GET", "/metrics?rule=a%20%26b%2Fc&x=1&rule=&rule")),
			    "# rule \"a &b/c\"\n# rule \"\"\n# rule \"\"\n" PAGE);
	/* Clients may add arguments, for example to avoid caches. */
	assert_string_equal(body_of(request(s, "GET", "/metrics?time=1")), PAGE);
	s->render_result = -ENOENT;
	assert_int_equal(status_of(request(s, "GET", "/metrics?rule=nobody")), 404);
}

static void head_tells_the_length_without_the_page(void **state)
{
	const char *reply = request(*state, "HEAD", "/metrics");
	char length[64];

	snprintf(length, sizeof(length), "Content-Length: %zu\r\n", strlen(PAGE));
	assert_int_equal(status_of(reply), 200);
	assert_non_null(strstr(reply, length));
	assert_string_equal(body_of(reply), "");
}

static void connection_can_be_used_for_more_than_one_scrape(void **state)
{
	struct scene *s = *state;
	const char *reply = ask(s, lb_exporter_addr(s->exporter),
				"GET / HTTP/1.1\r\nHost: x\r\n\r\n"
				"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
	const char *second = strstr(body_of(reply), "HTTP/1.1 200");

	assert_non_null(second);
	assert_string_equal(body_of(second), PAGE);
}

static void root_points_to_the_metrics(void **state)
{
	const char *reply = request(*state, "GET", "/");

	assert_int_equal(status_of(reply), 200);
	assert_non_null(strstr(body_of(reply), "/metrics"));
}

static void questions_are_answered_by_status(void **state)
{
	struct scene *s = *state;

	assert_int_equal(status_of(request(s, "GET", "/healthz")), 200);
	s->alive = false;
	assert_int_equal(status_of(request(s, "GET", "/healthz")), 503);
	assert_int_equal(status_of(request(s, "GET", "/sourcez")), 503);
	assert_string_equal(body_of(s->reply), "not yet\n");
	s->alive = true;
	assert_int_equal(status_of(request(s, "GET", "/sourcez")), 200);
	assert_int_equal(status_of(request(s, "GET", "/readyz")), 503);
	s->ready = true;
	assert_int_equal(status_of(request(s, "GET", "/readyz")), 200);
	assert_int_equal(status_of(request(s, "HEAD", "/readyz")), 200);
	/* /healthz does not depend on the metrics. */
	s->render_result = -EIO;
	assert_int_equal(status_of(request(s, "GET", "/healthz")), 200);
}

static void all_named_rules_must_be_ready(void **state)
{
	static const struct {
		const char *path, *body;
		int status;
	} cases[] = {
		{"/readyz?rule=a%20b%2Fc", "ready\n", 200},
		{"/readyz?verbose&rule=a+b/c&rule=a+b/c", "ready\n", 200},
		{"/readyz?other=down", "ready\n", 200},
		{"/readyz?rule=a+b/c&rule=down", "because of down\n", 503},
		{"/readyz?rule=down&rule=a+b/c", "because of down\n", 503},
		{"/readyz?rule=down&rule=none&rule=down", "because of none\n", 404},
		{"/readyz?rule=a+b/c%00", "because of \n", 404},
		{"/readyz?rule=", "because of \n", 404},
		{"/readyz?rule", "because of \n", 404},
	};
	struct scene *s = *state;

	assert_string_equal(body_of(request(s, "GET", "/readyz")), "not ready\n");
	s->ready = true;
	for (size_t i = 0; i < sizeof(cases) / sizeof(*cases); i++) {
		assert_int_equal(status_of(request(s, "GET", cases[i].path)), cases[i].status);
		assert_string_equal(body_of(s->reply), cases[i].body);
		assert_int_equal(status_of(request(s, "HEAD", cases[i].path)), cases[i].status);
		assert_string_equal(body_of(s->reply), "");
	}
}

static void other_paths_are_not_found(void **state)
{
	static const char *const paths[] = {"/metrics/", "/metric", "/../etc/passwd", "//metrics"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(paths); i++)
		assert_int_equal(status_of(request(*state, "GET", paths[i])), 404);
}

static void other_methods_are_not_allowed(void **state)
{
	static const char *const methods[] = {"POST", "PUT", "DELETE", "OPTIONS", "get"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(methods); i++) {
		const char *reply = request(*state, methods[i], "/metrics");

		assert_int_equal(status_of(reply), 405);
		assert_non_null(strstr(reply, "Allow: GET, HEAD\r\n"));
	}
}

static void body_of_a_get_is_skipped(void **state)
{
	struct scene *s = *state;
	const char *reply = ask(s, lb_exporter_addr(s->exporter),
				"GET /metrics HTTP/1.1\r\nHost: x\r\nConnection: close\r\n"
				"Content-Length: 5\r\n\r\nhello");

	assert_int_equal(status_of(reply), 200);
	assert_string_equal(body_of(reply), PAGE);
}

static void failed_render_shows_no_half_page(void **state)
{
	struct scene *s = *state;
	const char *reply;

	s->render_result = -EIO;
	reply = request(s, "GET", "/metrics");
	assert_int_equal(status_of(reply), 500);
	assert_null(strstr(reply, "l4lb_"));
}

static void address_in_use_is_said_so(void **state)
{
	struct scene *s = *state;
	struct lb_exporter *second = (void *)state;

	assert_int_equal(open_at(s, &second, lb_exporter_addr(s->exporter)), -EADDRINUSE);
	assert_ptr_equal(second, state);
}

static void address_is_free_again_after_close(void **state)
{
	struct scene *s = *state;
	struct lb_addr addr = *lb_exporter_addr(s->exporter);

	request(s, "GET", "/metrics"); /* leaves a connection in TIME_WAIT */
	lb_exporter_close(&s->exporter);
	assert_null(s->exporter);
	lb_exporter_close(&s->exporter);
	assert_int_equal(open_at(s, &s->exporter, &addr), 0);
	assert_int_equal(status_of(request(s, "GET", "/metrics")), 200);
}

static void ipv6_is_served(void **state)
{
	struct lb_addr addr = loopback("[::1]:1");
	struct scene s = {0};
	int err = open_at(&s, &s.exporter, &addr);

	if (err == -EADDRNOTAVAIL || err == -EAFNOSUPPORT) {
		print_message("no IPv6 here\n");
		skip();
	}
	assert_int_equal(err, 0);
	assert_string_equal(body_of(request(&s, "GET", "/metrics")), PAGE);
	lb_exporter_close(&s.exporter);
}

/*
 * There are more silent clients than slots. lb_exporter_close() does not wait for them, and closes
 * all their connections.
 */
static void silent_clients_do_not_hold_up_close(void **state)
{
	struct scene *s = *state;
	char byte;
	int fds[24];

	for (size_t i = 0; i < LB_ARRAY_SIZE(fds); i++)
		fds[i] = connected(lb_exporter_addr(s->exporter));
	lb_exporter_close(&s->exporter);
	for (size_t i = 0; i < LB_ARRAY_SIZE(fds); i++) {
		assert_true(recv(fds[i], &byte, 1, 0) == 0 || errno == ECONNRESET);
		close(fds[i]);
	}
}

/* Each slow client may take ten seconds. Other clients must not wait for them. */
static void slow_clients_keep_nobody_out(void **state)
{
	struct scene *s = *state;
	int fds[40];

	for (size_t i = 0; i < LB_ARRAY_SIZE(fds); i++) {
		fds[i] = connected(lb_exporter_addr(s->exporter));
		assert_int_equal(send(fds[i], "G", 1, MSG_NOSIGNAL), 1);
	}
	for (int scrape = 0; scrape < 20; scrape++)
		assert_int_equal(status_of(request(s, "GET", "/healthz")), 200);
	for (size_t i = 0; i < LB_ARRAY_SIZE(fds); i++)
		close(fds[i]);
}

/* --- the dashboard ---------------------------------------------------------------------------- */

static int write_overview(char **ret, size_t *len, void *arg)
{
	const struct scene *s = arg;

	if (s->render_result)
		return s->render_result;
	*ret = strdup("{\"ok\":true}\n");
	*len = strlen(*ret);
	return 0;
}

static int setup_page(void **state)
{
	static struct scene s;
	struct lb_addr addr = loopback("127.0.0.1:1");

	memset(&s, 0, sizeof(s));
	s.overview = write_overview;
	*state = &s;
	return open_at(&s, &s.exporter, &addr);
}

static const char *request_as(struct scene *s, const char *host, const char *path)
{
	char text[256];

	snprintf(text, sizeof(text), "GET %s HTTP/1.1\r\n%s%s%sConnection: close\r\n\r\n", path,
		 host ? "Host: " : "", host ? host : "", host ? "\r\n" : "");
	return ask(s, lb_exporter_addr(s->exporter), text);
}

static void the_page_is_there_when_it_is_wanted(void **state)
{
	const char *reply = request_as(*state, "127.0.0.1:9091", "/");
	size_t len;

	assert_int_equal(status_of(reply), 200);
	assert_non_null(strstr(reply, "Content-Type: text/html; charset=utf-8"));
	assert_memory_equal(body_of(reply), lb_page_html(&len), 100);
	reply = request_as(*state, "localhost", "/overview.json");
	assert_int_equal(status_of(reply), 200);
	assert_non_null(strstr(reply, "Content-Type: application/json"));
	assert_string_equal(body_of(reply), "{\"ok\":true}\n");
}

static void without_it_there_is_none(void **state)
{
	assert_int_equal(status_of(request_as(*state, "127.0.0.1", "/overview.json")), 404);
	assert_null(strstr(request_as(*state, "127.0.0.1", "/"), "<html"));
}

static void nobody_else_is_told_or_may_frame_it(void **state)
{
	static const char *const paths[] = {"/", "/overview.json", "/metrics", "/nothing"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(paths); i++) {
		const char *reply = request_as(*state, "[::1]:9091", paths[i]);

		assert_non_null(strstr(reply, "Content-Security-Policy: default-src 'none'; "));
		assert_non_null(strstr(reply, "frame-ancestors 'none'"));
		assert_non_null(strstr(reply, "X-Content-Type-Options: nosniff"));
		assert_non_null(strstr(reply, "Cross-Origin-Resource-Policy: same-origin"));
		assert_non_null(strstr(reply, "Cache-Control: no-store"));
		assert_null(strstr(reply, "Access-Control-"));
	}
}

static void a_name_that_may_be_anybodys_gets_nothing(void **state)
{
	static const char *const hosts[] = {"evil.example", "evil.example:9091", "", NULL};

	for (size_t i = 0; i < LB_ARRAY_SIZE(hosts); i++) {
		assert_int_equal(status_of(request_as(*state, hosts[i], "/")) / 100, 4);
		assert_int_equal(status_of(request_as(*state, hosts[i], "/overview.json")) / 100,
				 4);
	}
	/* Prometheus may use a host name, so /metrics accepts any Host header. */
	assert_int_equal(status_of(request_as(*state, "lb.example", "/metrics")), 200);
}

static void an_overview_that_failed_is_said_so(void **state)
{
	struct scene *s = *state;

	s->render_result = -ENOMEM;
	assert_int_equal(status_of(request_as(s, "127.0.0.1", "/overview.json")), 500);
}

#define page_test(f)  cmocka_unit_test_setup_teardown(f, setup_page, teardown_scene)
#define scene_test(f) cmocka_unit_test_setup_teardown(f, setup_scene, teardown_scene)

int main(void)
{
	const struct CMUnitTest tests[] = {
		scene_test(metrics_are_what_render_wrote),
		scene_test(page_is_compressed_for_clients_that_accept_gzip),
		scene_test(rules_can_be_selected_by_name),
		scene_test(head_tells_the_length_without_the_page),
		scene_test(connection_can_be_used_for_more_than_one_scrape),
		scene_test(root_points_to_the_metrics),
		scene_test(questions_are_answered_by_status),
		scene_test(all_named_rules_must_be_ready),
		scene_test(other_paths_are_not_found),
		scene_test(other_methods_are_not_allowed),
		scene_test(body_of_a_get_is_skipped),
		scene_test(failed_render_shows_no_half_page),
		scene_test(address_in_use_is_said_so),
		scene_test(address_is_free_again_after_close),
		cmocka_unit_test(ipv6_is_served),
		scene_test(silent_clients_do_not_hold_up_close),
		scene_test(slow_clients_keep_nobody_out),
		page_test(the_page_is_there_when_it_is_wanted),
		scene_test(without_it_there_is_none),
		page_test(nobody_else_is_told_or_may_frame_it),
		page_test(a_name_that_may_be_anybodys_gets_nothing),
		page_test(an_overview_that_failed_is_said_so),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
