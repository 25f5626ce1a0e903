/* SPDX-License-Identifier: MIT */
/* See events.h. */
#include "tools/lb-kube/events.h"

#include "base/clock.h"
#include "base/log.h"

#define REQUEST_S  5u
#define BETWEEN_MS 50u
#define LOOK_MS    500u
#define REPEAT_MS  (30 * 60 * 1000u) /* Kubernetes deletes an Event after an hour */
#define TRIES      8u

static json_t *events_new(const struct lb_kube_options *o, const struct lb_kube_service *s,
			  const char *reason, const char *message)
{
	json_t *about = json_pack("{s:s,s:s,s:s,s:s,s:s}", "apiVersion", "v1", "kind", "Service",
				  "namespace", s->namespace, "name", s->name, "uid",
				  lb_kube_text(s->object, "uid"));
	char now[LB_LOG_TIME_MAX];

	lb_log_time(now, 0);
	return json_pack("{s:{s:o},s:o,s:s,s:s,s:s,s:{s:s,s:s},s:s,s:s,s:i}", "metadata",
			 "generateName", json_sprintf("%s-", s->name), "involvedObject", about,
			 "type", "Warning", "reason", reason, "message", message, "source",
			 "component", "lb-kube", "host", lb_kube_host_name(o), "firstTimestamp",
			 now, "lastTimestamp", now, "count", 1);
}

/* Forgets the reports of problems that have ended, and those that are due again. */
static void events_forget(struct lb_kube_service *s, uint64_t now_ms)
{
	const char *message;
	const json_t *time;
	void *next;

	json_object_foreach_safe (s->reported, next, message, time) {
		bool lasts = false;

		for (int step = 0; step < LB_KUBE_STEPS; step++)
			lasts |= json_object_get(s->problems[step], message) != NULL;
		if (!lasts || now_ms - json_integer_value(time) >= REPEAT_MS)
			json_object_del(s->reported, message);
	}
}

static json_t *events_next(const struct lb_kube_options *o, struct lb_kube_service *s, bool writer,
			   uint64_t now_ms)
{
	const json_t *reason;
	const char *message;

	events_forget(s, now_ms);
	for (int step = writer ? 0 : LB_KUBE_STEP_HOST; step < LB_KUBE_STEPS; step++)
		json_object_foreach (s->problems[step], message, reason) {
			if (json_object_get(s->reported, message))
				continue;
			json_object_set_new(s->reported, message, json_integer(now_ms));
			lb_warn("Service %s: %s: %s", s->key, json_string_value(reason), message);
			return events_new(o, s, json_string_value(reason), message);
		}
	return NULL;
}

static void events_on_done(struct lb_kube_request *r, int status, json_t *answer)
{
	struct lb_kube_events *e = lb_container_of(r, struct lb_kube_events, request);

	if (lb_kube_is_success(status))
		lb_kube_request_succeeded(r, "create Events");
	else
		lb_kube_request_failed(r, "create Events");
	if (lb_kube_is_refusal(status))
		r->next_ms = lb_clock_ms() + BETWEEN_MS;
	if (lb_kube_is_refusal(status) || r->failures % TRIES == 0)
		lb_kube_replace(&e->event, NULL);
}

void lb_kube_events_run(struct lb_kube_events *e, bool writer)
{
	const uint64_t now_ms = lb_clock_ms();
	LB_AUTO_FREE char *path = NULL;

	if (!lb_kube_request_is_due(&e->request))
		return;
	for (size_t i = 0; i < e->store->count && !e->event; i++) {
		e->turn = (e->turn + 1) % e->store->count;
		e->event =
			events_next(e->store->options, e->store->services[e->turn], writer, now_ms);
	}
	e->request.next_ms = now_ms + (e->event ? BETWEEN_MS : LOOK_MS);
	if (!e->event)
		return;
	path = lb_kube_format("/api/v1/namespaces/%s/events",
			      lb_kube_text(e->event, "involvedObject.namespace"));
	lb_kube_request_send(&e->request, "POST", path, json_incref(e->event), REQUEST_S);
}

void lb_kube_events_open(struct lb_kube_events *e, struct lb_kube_api *api,
			 struct lb_kube_store *store)
{
	*e = (struct lb_kube_events){{api, events_on_done}, store};
}

void lb_kube_events_close(struct lb_kube_events *e)
{
	lb_kube_request_cancel(&e->request);
	json_decref(e->event);
}
