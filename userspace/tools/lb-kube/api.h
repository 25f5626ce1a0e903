/* SPDX-License-Identifier: MIT */
/*
 * Requests to the API server, several at a time. Each one reads the token anew, because Kubernetes
 * rotates it. Callbacks run within lb_kube_api_run().
 */
#ifndef LB_TOOLS_KUBE_API_H
#define LB_TOOLS_KUBE_API_H

#include <curl/curl.h>

#include "tools/lb-kube/options.h"

/* Results beside the statuses of HTTP. */
#define LB_KUBE_NO_ANSWER 0
#define LB_KUBE_TOO_LARGE 1

struct lb_kube_api {
	const struct lb_kube_options *options;
	CURLM *multi;
	uint64_t failed_ms; /* connections from before this time may lead to a dead server */
};

/* All zero but the first three members is an idle request. It can be sent again and again. */
struct lb_kube_request {
	struct lb_kube_api *api;
	/* <answer> may be NULL, and is only lent. The request is idle again. */
	void (*done)(struct lb_kube_request *r, int status, json_t *answer);
	/*
	 * NULL, or gets each line of a good answer, NULL if it is no JSON. False ends the request.
	 */
	bool (*line)(struct lb_kube_request *r, json_t *object);

	CURL *easy; /* NULL: idle */
	struct curl_slist *headers;
	char *body;
	size_t len;
	bool too_large;
	char error[CURL_ERROR_SIZE]; /* why it has failed */

	unsigned int failures; /* in a row */
	uint64_t next_ms;      /* it is not due before this time */
	uint64_t warned_ms;
	uint32_t retry_after_s;
};

void lb_kube_api_open(struct lb_kube_api *api, const struct lb_kube_options *options);
/* All requests must be idle. */
void lb_kube_api_close(struct lb_kube_api *api);
/* Waits up to <ms> for the server, and handles what it has sent. */
void lb_kube_api_run(struct lb_kube_api *api, int ms);

/* Whether <r> is idle, and need not wait any longer. */
bool lb_kube_request_is_due(const struct lb_kube_request *r);
/* Takes the reference to <body>, which may be NULL. PATCH sends a merge patch. */
void lb_kube_request_send(struct lb_kube_request *r, const char *method, const char *path,
			  json_t *body, unsigned int timeout_s);
/* Makes <r> idle without a call of <done>. Not for callbacks. */
void lb_kube_request_cancel(struct lb_kube_request *r);

/*
 * For <done>. A failure is logged as "cannot <what>", at most once a minute, and delays the next
 * request as long as the server demands, or up to 8 s.
 */
void lb_kube_request_failed(struct lb_kube_request *r, const char *what);
void lb_kube_request_succeeded(struct lb_kube_request *r, const char *what);

static inline bool lb_kube_is_success(int status)
{
	return status / 100 == 2;
}

/* Whether the server has refused this one object, and may accept others. */
static inline bool lb_kube_is_refusal(int status)
{
	return status / 100 == 4 && status != 401 && status != 429;
}

/* Returns a random number below <limit>. */
uint32_t lb_kube_random(uint32_t limit);

#endif
