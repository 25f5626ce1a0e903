/* SPDX-License-Identifier: MIT */
/* See watch.h, and "Efficient detection of changes" in the API concepts of Kubernetes. */
#include "tools/lb-kube/watch.h"

#include "base/clock.h"
#include "base/log.h"

#define PAGE_OBJECTS 100u
#define PAGE_S       30u
/*
 * A quiet watch looks like one that hangs. So the server is to end it soon, or else it has failed.
 */
#define WATCH_S       15u
#define WATCH_EXTRA_S 5u
/* Least time between two watches, in case something ends them at once. */
#define REWATCH_MS 250u

/* The time after which an optional list that was forbidden is tried again. */
#define FORBIDDEN_MS 60000u

#define FORBIDDEN         403
#define TOO_MANY_REQUESTS 429

static struct lb_kube_watch *watch_of(struct lb_kube_request *r)
{
	return lb_container_of(r, struct lb_kube_watch, request);
}

static char *watch_key(const json_t *object)
{
	return lb_kube_format("%s/%s", lb_kube_text(object, "metadata.namespace"),
			      lb_kube_text(object, "metadata.name"));
}

static void watch_move(struct lb_kube_watch *w, const char *position)
{
	curl_free(w->position);
	w->position = lb_kube_must(curl_easy_escape(NULL, position, 0));
}

static void watch_set(struct lb_kube_watch *w, const char *key, json_t *is)
{
	const json_t *was = json_object_get(w->objects, key);

	if (was == is || json_equal(was, is))
		return;
	w->kind.changed(w->kind.arg, key, was, is);
	if (is)
		json_object_set(w->objects, key, is);
	else
		json_object_del(w->objects, key);
}

/*
 * After most failures the next server may have another history, as after etcd was restored. A
 * watch would not notice that.
 */
static void watch_fail(struct lb_kube_watch *w, int status)
{
	lb_kube_request_failed(&w->request, w->kind.task);
	if (status != TOO_MANY_REQUESTS)
		lb_kube_watch_relist(w);
}

/* --- lists ------------------------------------------------------------------------------------ */

static void watch_end_list(struct lb_kube_watch *w)
{
	const char *key;
	json_t *object;
	void *next;

	json_object_foreach_safe (w->objects, next, key, object)
		if (!json_object_get(w->listed, key))
			watch_set(w, key, NULL);
	json_object_foreach (w->listed, key, object)
		watch_set(w, key, object);
	lb_kube_replace(&w->listed, NULL);
	w->lists++;
	if (w->request.failures)
		lb_info("has a complete list, and begins to %s", w->kind.task);
}

static void watch_do_without(struct lb_kube_watch *w)
{
	if (!w->lists)
		lb_info("lacks the right to %s, and does without", w->kind.task);
	w->request.failures = 0;
	watch_end_list(w);
	lb_kube_watch_relist(w);
	w->request.next_ms = lb_clock_ms() + FORBIDDEN_MS;
}

static void watch_on_page(struct lb_kube_request *r, int status, json_t *page)
{
	const char *version = lb_kube_text(page, "metadata.resourceVersion");
	const char *next = lb_kube_text(page, "metadata.continue");
	const json_t *items = json_object_get(page, "items");
	struct lb_kube_watch *w = watch_of(r);
	json_t *item;

	if (status == LB_KUBE_TOO_LARGE && w->page_size > 1) {
		w->page_size /= 2;
		return;
	}
	if (status == FORBIDDEN && w->kind.optional) {
		watch_do_without(w);
		return;
	}
	if (!lb_kube_is_success(status) || !*version ||
	    !(json_is_array(items) || json_is_null(items))) {
		watch_fail(w, status);
		return;
	}
	lb_kube_each (item, items) {
		LB_AUTO_FREE char *key = watch_key(item);
		json_auto_t *is = w->kind.reduce(w->kind.arg, item);
		json_t *was = json_object_get(w->objects, key);

		json_object_set(w->listed, key, json_equal(was, is) ? was : is);
	}
	watch_move(w, *next ? next : version);
	if (!*next)
		watch_end_list(w);
}

void lb_kube_watch_relist(struct lb_kube_watch *w)
{
	lb_kube_request_cancel(&w->request);
	lb_kube_replace(&w->listed, json_object());
	watch_move(w, "");
	w->page_size = PAGE_OBJECTS;
	if (!w->request.failures)
		w->request.next_ms = 0;
}

/* --- watches ---------------------------------------------------------------------------------- */

static bool watch_on_event(struct lb_kube_request *r, json_t *event)
{
	json_t *object = json_object_get(event, "object");
	const char *version = lb_kube_text(object, "metadata.resourceVersion");
	LB_AUTO_FREE char *key = watch_key(object);
	struct lb_kube_watch *w = watch_of(r);

	if (lb_kube_is(event, "type", "ERROR") || !*version) {
		lb_kube_replace(&w->error,
				json_incref(object)
					?: json_pack("{s:s}", "message", "an event is unreadable"));
		return false;
	}
	if (lb_kube_is(event, "type", "ADDED") || lb_kube_is(event, "type", "MODIFIED")) {
		json_auto_t *kept = w->kind.reduce(w->kind.arg, object);

		watch_set(w, key, kept);
	} else if (lb_kube_is(event, "type", "DELETED")) {
		watch_set(w, key, NULL);
	}
	watch_move(w, version);
	lb_kube_request_succeeded(r, w->kind.task);
	return true;
}

static void watch_on_end(struct lb_kube_request *r, int status, json_t *answer)
{
	struct lb_kube_watch *w = watch_of(r);
	json_auto_t *error = LB_TAKE_PTR(w->error);

	if (error) {
		status = json_integer_value(json_object_get(error, "code"));
		snprintf(r->error, sizeof(r->error), "status %d: %s", status,
			 lb_kube_text(error, "message"));
	}
	if (error || !lb_kube_is_success(status))
		watch_fail(w, status);
	else
		lb_kube_request_succeeded(r, w->kind.task);
}

void lb_kube_watch_run(struct lb_kube_watch *w)
{
	struct lb_kube_request *r = &w->request;
	LB_AUTO_FREE char *path = NULL;
	unsigned int seconds = PAGE_S;

	if (!lb_kube_request_is_due(r))
		return;
	r->line = w->listed ? NULL : watch_on_event;
	r->done = w->listed ? watch_on_page : watch_on_end;
	if (w->listed) {
		path = lb_kube_format("%slimit=%u%s%s", w->kind.path, w->page_size,
				      *w->position ? "&continue=" : "", w->position);
	} else {
		seconds = WATCH_S + lb_kube_random(WATCH_EXTRA_S + 1);
		path = lb_kube_format("%swatch=true&allowWatchBookmarks=true&timeoutSeconds=%u&"
				      "resourceVersion=%s",
				      w->kind.path, seconds, w->position);
		seconds += WATCH_EXTRA_S;
		r->next_ms = lb_clock_ms() + REWATCH_MS;
	}
	lb_kube_request_send(r, "GET", path, NULL, seconds);
}

void lb_kube_watch_open(struct lb_kube_watch *w, struct lb_kube_api *api, struct lb_kube_kind kind)
{
	*w = (struct lb_kube_watch){.kind = kind, .request.api = api, .objects = json_object()};
	lb_kube_watch_relist(w);
}

void lb_kube_watch_close(struct lb_kube_watch *w)
{
	lb_kube_request_cancel(&w->request);
	json_decref(w->objects);
	json_decref(w->listed);
	json_decref(w->error);
	curl_free(w->position);
}
