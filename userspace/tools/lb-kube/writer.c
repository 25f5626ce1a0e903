/* SPDX-License-Identifier: MIT */
/* See writer.h. A new writer must never decide before it has seen all that the last one wrote. */
#include "tools/lb-kube/writer.h"

#include "base/clock.h"
#include "base/log.h"
#include "tools/lb-kube/grants.h"

#define REQUEST_S 5u
#define DECIDE_MS 100u
/* A write is repeated after this time if the watch has shown no new version of the Service. */
#define AGAIN_MS 10000u

/*
 * With our status, kube-proxy stops serving an address. So the status of another load balancer
 * stays for this long, while our pods start on the other nodes. That also slows down a quarrel.
 */
#define INHERITED_MS 20000u

#define NOT_FOUND 404
#define CONFLICT  409

static void writer_log(const char *key, const json_t *ingress)
{
	char list[1024] = " no address";
	const json_t *entry;
	size_t len = 0;

	lb_kube_each (entry, ingress)
		if (len < sizeof(list))
			len += snprintf(list + len, sizeof(list) - len, "%s %s", len ? "," : "",
					lb_kube_text(entry, "ip"));
	lb_info("Service %s has%s%s", key, list, len < sizeof(list) ? "" : "..");
}

static void writer_on_done(struct lb_kube_request *r, int status, json_t *answer)
{
	struct lb_kube_write *write = lb_container_of(r, struct lb_kube_write, request);
	LB_AUTO_FREE char *key = lb_kube_format("%s/%s", lb_kube_text(write->object, "namespace"),
						lb_kube_text(write->object, "name"));
	const json_t *ingress = lb_kube_at(answer, "status.loadBalancer.ingress");
	struct lb_kube_service *s = lb_kube_store_find(write->store, key);

	if (s && s->object != write->object)
		s = NULL;
	if (lb_kube_is_success(status)) {
		lb_kube_request_succeeded(r, "write the status of Services");
		writer_log(key, ingress);
		if (ingress && !lb_kube_is(json_array_get(ingress, 0), "ipMode", "Proxy"))
			lb_err("Service %s: the API has dropped ipMode, so kube-proxy may take its "
			       "clients; use Kubernetes 1.30 or later",
			       key);
	} else if (!lb_kube_is_refusal(status)) {
		lb_kube_request_failed(r, "write the status of Services");
		if (s)
			s->write_ms = r->next_ms;
	} else if (s && status != CONFLICT && status != NOT_FOUND) {
		lb_kube_complain(s, LB_KUBE_STEP_GRANTS, "NoAddress", "cannot write the status: %s",
				 r->error);
	}
}

static void writer_send(struct lb_kube_write *write, struct lb_kube_service *s)
{
	LB_AUTO_FREE char *path =
		lb_kube_format("/api/v1/namespaces/%s/services/%s/status", s->namespace, s->name);

	lb_kube_replace(&write->object, json_incref(s->object));
	s->write_ms = lb_clock_ms() + AGAIN_MS;
	lb_kube_request_send(&write->request, "PATCH", path,
			     json_pack("{s:{s:s},s:{s:{s:O}}}", "metadata", "resourceVersion",
				       lb_kube_text(s->object, "version"), "status", "loadBalancer",
				       "ingress", s->promise),
			     REQUEST_S);
}

/* The one that has waited longest, so that Services whose writes fail hold up no other. */
static struct lb_kube_service *writer_next(const struct lb_kube_store *store)
{
	struct lb_kube_service *next = NULL;

	for (size_t i = 0; i < store->count; i++)
		if (store->services[i]->promise &&
		    (!next || store->services[i]->write_ms < next->write_ms))
			next = store->services[i];
	return next && next->write_ms <= lb_clock_ms() ? next : NULL;
}

static void writer_delay_inherited(const struct lb_kube_store *store)
{
	for (size_t i = 0; i < store->count; i++) {
		struct lb_kube_service *s = store->services[i];

		if (s->promise && s->inherited && !s->write_ms)
			s->write_ms = lb_clock_ms() + INHERITED_MS;
	}
}

static void writer_change_office(struct lb_kube_writer *w, bool elected)
{
	lb_info("this process %s the status of Services",
		elected ? "now writes" : "no longer writes");
	w->elected = elected;
	lb_kube_writer_close(w);
	for (size_t i = 0; i < w->store->count; i++) {
		lb_kube_replace(&w->store->services[i]->promise, NULL);
		json_object_clear(w->store->services[i]->problems[LB_KUBE_STEP_GRANTS]);
	}
	w->old_lists = w->services->lists;
	w->store->grants_outdated = true;
	if (elected)
		lb_kube_watch_relist(w->services);
}

void lb_kube_writer_run(struct lb_kube_writer *w, bool elected)
{
	if (elected != w->elected)
		writer_change_office(w, elected);
	if (!elected || w->services->lists == w->old_lists)
		return;
	if (w->store->grants_outdated && lb_clock_ms() >= w->decide_ms) {
		w->store->grants_outdated = false;
		lb_kube_grants_decide(w->store);
		writer_delay_inherited(w->store);
		w->decide_ms = lb_clock_ms() + DECIDE_MS;
	}
	for (size_t i = 0; i < LB_KUBE_WRITES_MAX; i++) {
		struct lb_kube_service *s;

		if (!lb_kube_request_is_due(&w->writes[i].request))
			continue;
		s = writer_next(w->store);
		if (!s)
			break;
		writer_send(&w->writes[i], s);
	}
}

void lb_kube_writer_open(struct lb_kube_writer *w, struct lb_kube_store *store,
			 struct lb_kube_watch *services)
{
	*w = (struct lb_kube_writer){store, services};
	for (size_t i = 0; i < LB_KUBE_WRITES_MAX; i++)
		w->writes[i] =
			(struct lb_kube_write){{services->request.api, writer_on_done}, store};
}

void lb_kube_writer_close(struct lb_kube_writer *w)
{
	for (size_t i = 0; i < LB_KUBE_WRITES_MAX; i++) {
		lb_kube_request_cancel(&w->writes[i].request);
		lb_kube_replace(&w->writes[i].object, NULL);
	}
}
