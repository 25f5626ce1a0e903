/* SPDX-License-Identifier: MIT */
/* See api.h. The token must go to no other server than the given one, and never into the log. */
#include "tools/lb-kube/api.h"

#include <sys/param.h>
#include <sys/random.h>

#include "base/clock.h"
#include "base/log.h"
#include "tools/common/text_file.h"

#define BODY_MAX          (16u << 20) /* etcd stores objects of up to 1.5 MiB */
#define TOKEN_MAX         16384
#define CONNECT_S         5L
#define IDLE_S            60L
#define BACKOFF_MS        500u
#define BACKOFF_DOUBLINGS 4u
#define RETRY_AFTER_MAX_S 60
#define WARN_MS           60000u

void lb_kube_api_open(struct lb_kube_api *api, const struct lb_kube_options *options)
{
	curl_global_init(CURL_GLOBAL_DEFAULT);
	*api = (struct lb_kube_api){options, lb_kube_must(curl_multi_init())};
}

void lb_kube_api_close(struct lb_kube_api *api)
{
	curl_multi_cleanup(api->multi);
	curl_global_cleanup();
}

uint32_t lb_kube_random(uint32_t limit)
{
	uint32_t number;

	if (getrandom(&number, sizeof(number), GRND_NONBLOCK) < 0)
		number = lb_clock_ns();
	return number % limit;
}

/* --- answers ---------------------------------------------------------------------------------- */

static int api_status(const struct lb_kube_request *r)
{
	long status = LB_KUBE_NO_ANSWER;

	curl_easy_getinfo(r->easy, CURLINFO_RESPONSE_CODE, &status);
	return status;
}

static bool api_hand_lines(struct lb_kube_request *r)
{
	size_t used = 0;

	for (char *end; (end = memchr(r->body + used, '\n', r->len - used));
	     used = end + 1 - r->body) {
		json_auto_t *object = lb_kube_parse(r->body + used, end - r->body - used);

		if (!r->line(r, object))
			return false;
	}
	r->len -= used;
	memmove(r->body, r->body + used, r->len);
	return true;
}

static size_t api_on_data(char *data, size_t one, size_t len, void *arg)
{
	struct lb_kube_request *r = arg;

	r->too_large = r->len + len > BODY_MAX;
	if (r->too_large || !len)
		return 0;
	r->body = lb_kube_must(realloc(r->body, r->len + len));
	memcpy(r->body + r->len, data, len);
	r->len += len;
	if (r->line && lb_kube_is_success(api_status(r)) && memchr(data, '\n', len))
		return api_hand_lines(r) ? len : 0;
	return len;
}

static void api_finish(struct lb_kube_request *r, CURLcode result)
{
	json_auto_t *answer = result || !r->len ? NULL : lb_kube_parse(r->body, r->len);
	int status = result ? LB_KUBE_NO_ANSWER : api_status(r);
	curl_off_t wait_s = 0;

	curl_easy_getinfo(r->easy, CURLINFO_RETRY_AFTER, &wait_s);
	r->retry_after_s = MIN(MAX(wait_s, 0), RETRY_AFTER_MAX_S);
	lb_kube_request_cancel(r);
	if (r->too_large) {
		status = LB_KUBE_TOO_LARGE;
		snprintf(r->error, sizeof(r->error), "the answer exceeds %u MiB", BODY_MAX >> 20);
	} else if (!result) {
		snprintf(r->error, sizeof(r->error), "status %d: %s", status,
			 json_string_value(json_object_get(answer, "message"))
				 ?: "unexpected answer");
	} else {
		r->api->failed_ms = lb_clock_ms();
		if (!*r->error)
			snprintf(r->error, sizeof(r->error), "%s", curl_easy_strerror(result));
	}
	r->done(r, status, answer);
}

void lb_kube_api_run(struct lb_kube_api *api, int ms)
{
	int left;

	curl_multi_poll(api->multi, NULL, 0, ms, NULL);
	curl_multi_perform(api->multi, &left);
	for (const CURLMsg *m; (m = curl_multi_info_read(api->multi, &left));) {
		void *r = NULL;

		curl_easy_getinfo(m->easy_handle, CURLINFO_PRIVATE, &r);
		api_finish(r, m->data.result);
	}
}

void lb_kube_request_failed(struct lb_kube_request *r, const char *what)
{
	const uint32_t half_ms = (BACKOFF_MS << MIN(r->failures, BACKOFF_DOUBLINGS)) / 2;
	const uint64_t now_ms = lb_clock_ms();

	if (!r->failures++ || now_ms - r->warned_ms >= WARN_MS) {
		lb_warn("cannot %s: %s", what, r->error);
		r->warned_ms = now_ms;
	}
	r->next_ms = now_ms + MAX(half_ms, r->retry_after_s * 1000) + lb_kube_random(half_ms);
}

void lb_kube_request_succeeded(struct lb_kube_request *r, const char *what)
{
	if (r->failures)
		lb_info("can %s again", what);
	r->failures = 0;
}

/* --- requests --------------------------------------------------------------------------------- */

static void api_add_header(struct lb_kube_request *r, const char *name, const char *value)
{
	LB_AUTO_FREE char *line = lb_kube_format("%s%s", name, value);

	r->headers = lb_kube_must(curl_slist_append(r->headers, line));
}

static bool api_add_token(struct lb_kube_request *r)
{
	LB_AUTO_FREE char *path = lb_kube_format("%s/token", r->api->options->credentials);
	char token[TOKEN_MAX];
	int err = lb_text_file_read(path, token, sizeof(token));

	token[strcspn(token, " \t\r\n")] = '\0';
	if (err || !*token) {
		snprintf(r->error, sizeof(r->error), "%s: %s", path,
			 err ? strerror(-err) : "expected a token");
		return false;
	}
	api_add_header(r, "Authorization: Bearer ", token);
	return true;
}

/* With HTTP/1.1 each watch has a connection of its own, which ends with it if it hangs. */
static void api_set_connection(struct lb_kube_request *r)
{
	LB_AUTO_FREE char *ca = lb_kube_format("%s/ca.crt", r->api->options->credentials);
	const long good_s = (lb_clock_ms() - r->api->failed_ms) / 1000;

	curl_easy_setopt(r->easy, CURLOPT_CAINFO, ca);
	curl_easy_setopt(r->easy, CURLOPT_CAPATH, NULL);
#if CURL_AT_LEAST_VERSION(7, 87, 0)
	curl_easy_setopt(r->easy, CURLOPT_CA_CACHE_TIMEOUT, 0L);
#endif
	curl_easy_setopt(r->easy, CURLOPT_PROXY, "");
	curl_easy_setopt(r->easy, CURLOPT_HTTP_VERSION, (long)CURL_HTTP_VERSION_1_1);
	curl_easy_setopt(r->easy, CURLOPT_CONNECTTIMEOUT, CONNECT_S);
	curl_easy_setopt(r->easy, CURLOPT_FRESH_CONNECT, (long)!good_s);
	curl_easy_setopt(r->easy, CURLOPT_MAXAGE_CONN, (long)MIN(good_s, IDLE_S));
	curl_easy_setopt(r->easy, CURLOPT_NOSIGNAL, 1L);
}

static void api_set_body(struct lb_kube_request *r, const char *method, const json_t *body)
{
	LB_AUTO_FREE char *text = lb_kube_must(json_dumps(body, JSON_COMPACT));

	api_add_header(r, "Content-Type: application/",
		       strcmp(method, "PATCH") ? "json" : "merge-patch+json");
	curl_easy_setopt(r->easy, CURLOPT_COPYPOSTFIELDS, text);
}

void lb_kube_request_send(struct lb_kube_request *r, const char *method, const char *path,
			  json_t *body, unsigned int timeout_s)
{
	LB_AUTO_FREE char *url = lb_kube_format("%s%s", r->api->options->server, path);
	json_auto_t *taken = body;

	lb_debug("%s %s", method, path);
	r->error[0] = '\0';
	r->too_large = false;
	r->retry_after_s = 0;
	if (!api_add_token(r)) {
		r->done(r, LB_KUBE_NO_ANSWER, NULL);
		return;
	}
	r->easy = lb_kube_must(curl_easy_init());
	api_set_connection(r);
	api_add_header(r, "Accept: ", "application/json");
	if (taken)
		api_set_body(r, method, taken);
	curl_easy_setopt(r->easy, CURLOPT_URL, url);
	curl_easy_setopt(r->easy, CURLOPT_CUSTOMREQUEST, method);
	curl_easy_setopt(r->easy, CURLOPT_HTTPHEADER, r->headers);
	curl_easy_setopt(r->easy, CURLOPT_USERAGENT, "lb-kube/" LB_VERSION);
	curl_easy_setopt(r->easy, CURLOPT_TIMEOUT, (long)timeout_s);
	curl_easy_setopt(r->easy, CURLOPT_ERRORBUFFER, r->error);
	curl_easy_setopt(r->easy, CURLOPT_WRITEFUNCTION, api_on_data);
	curl_easy_setopt(r->easy, CURLOPT_WRITEDATA, r);
	curl_easy_setopt(r->easy, CURLOPT_PRIVATE, r);
	if (curl_multi_add_handle(r->api->multi, r->easy))
		api_finish(r, CURLE_OUT_OF_MEMORY);
}

bool lb_kube_request_is_due(const struct lb_kube_request *r)
{
	return !r->easy && lb_clock_ms() >= r->next_ms;
}

void lb_kube_request_cancel(struct lb_kube_request *r)
{
	if (!r->easy)
		return;
	curl_multi_remove_handle(r->api->multi, r->easy);
	curl_easy_cleanup(LB_TAKE_PTR(r->easy));
	curl_slist_free_all(LB_TAKE_PTR(r->headers));
	free(LB_TAKE_PTR(r->body));
	r->len = 0;
}
