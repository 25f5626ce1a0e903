/* SPDX-License-Identifier: MIT */
/* See leases.h. Each write names the version that it replaces, so only one of two can succeed. */
#include "tools/lb-kube/leases.h"

#include <sys/param.h>

#include "base/clock.h"
#include "base/log.h"

#define WRITER_S        15u
#define WRITES_MS       10000u
#define WRITER_RENEW_MS 2000u
#define MEMBER_S        30u
#define MEMBER_RENEW_MS 7000u
#define CLOCK_STEP_MS   3000u
#define REQUEST_S       4u
#define RELEASE_MS      2000u
#define CONFLICT_MS     500u

#define NOT_FOUND 404
#define CONFLICT  409

static json_t *leases_reduce(void *arg, json_t *object)
{
	return json_incref(object);
}

static void leases_on_change(void *arg, const char *key, const json_t *was, json_t *is)
{
	const char *name = lb_kube_text(is ?: was, "metadata.name");
	const uint64_t now_ms = lb_clock_ms();
	struct lb_kube_leases *l = arg;

	l->clock_ms += MIN(now_ms - l->changed_ms, CLOCK_STEP_MS);
	l->changed_ms = now_ms;
	if (!strcmp(name, l->writer.name)) {
		l->writer_seen_ms = now_ms;
		return;
	}
	if (is)
		json_object_set_new(l->seen, name, json_integer(l->clock_ms));
	else
		json_object_del(l->seen, name);
	lb_kube_store_set_member(l->store, name, lb_kube_at(is, "metadata.annotations"));
}

/* The newest version of <lease> that is known; NULL: it does not exist. */
static const json_t *leases_known(const struct lb_kube_leases *l, const struct lb_kube_lease *lease)
{
	LB_AUTO_FREE char *key = lb_kube_format("%s/%s", l->store->options->namespace, lease->name);

	return lease->written ?: json_object_get(l->watch.objects, key);
}

/* Takes the reference to <annotations>, which may be NULL. */
static void leases_write(struct lb_kube_leases *l, struct lb_kube_lease *lease, const char *holder,
			 int seconds, json_t *annotations)
{
	json_t *version = lb_kube_at(leases_known(l, lease), "metadata.resourceVersion"), *body;
	LB_AUTO_FREE char *path = lb_kube_format("%s/%s", l->path, lease->name);
	char now[LB_LOG_TIME_MAX];
	/* The API demands six digits for the fraction of a second. */
	json_t *time = json_sprintf("%.*s000Z", (int)lb_log_time(now, 0) - 1, now);

	body = json_pack("{s:{s:s,s:O*,s:{s:s},s:o*},s:{s:s,s:i,s:o}}", "metadata", "name",
			 lease->name, "resourceVersion", version, "labels", LB_KUBE_PREFIX "class",
			 l->writer.name, "annotations", annotations, "spec", "holderIdentity",
			 holder, "leaseDurationSeconds", seconds, "renewTime", time);
	lease->sent_ms = lb_clock_ms();
	lb_kube_request_send(&lease->request, version ? "PUT" : "POST", version ? path : l->path,
			     body, REQUEST_S);
}

static void leases_on_written(struct lb_kube_request *r, int status, json_t *answer)
{
	struct lb_kube_lease *lease = lb_container_of(r, struct lb_kube_lease, request);
	LB_AUTO_FREE char *task = lb_kube_format("write the Lease %s", lease->name);

	lb_kube_replace(&lease->written, lb_kube_is_success(status) ? json_incref(answer) : NULL);
	if (lease->written)
		lb_kube_request_succeeded(r, task);
	else if (status == CONFLICT)
		r->next_ms = lb_clock_ms() + CONFLICT_MS;
	else
		lb_kube_request_failed(r, task);
}

/* --- the writer ------------------------------------------------------------------------------- */

static void leases_on_elected(struct lb_kube_request *r, int status, json_t *answer)
{
	struct lb_kube_leases *l = lb_container_of(r, struct lb_kube_leases, writer.request);

	leases_on_written(r, status, answer);
	if (l->writer.written) {
		l->writes_until_ms = l->writer.sent_ms + WRITES_MS;
		r->next_ms = l->writer.sent_ms + WRITER_RENEW_MS;
	} else if (status == CONFLICT) {
		l->writes_until_ms = 0;
	}
}

/* A Lease that was deleted has to expire too, because its holder may not know yet. */
static bool leases_may_hold(const struct lb_kube_leases *l)
{
	const json_t *lease = leases_known(l, &l->writer);
	const char *holder = lb_kube_text(lease, "spec.holderIdentity");

	if (lease ? !*holder || !strcmp(holder, l->own.name) : !l->writer_seen_ms)
		return true;
	return lb_clock_ms() - l->writer_seen_ms > WRITER_S * 1000;
}

bool lb_kube_leases_is_writer(const struct lb_kube_leases *l)
{
	return lb_clock_ms() < l->writes_until_ms;
}

/* --- members ---------------------------------------------------------------------------------- */

static void leases_renew_own(struct lb_kube_leases *l, bool ready)
{
	const struct lb_kube_options *o = l->store->options;

	if (l->own.written && ready == l->ready && l->store->excluded == l->excluded &&
	    lb_clock_ms() - l->own.sent_ms < MEMBER_RENEW_MS)
		return;
	l->ready = ready;
	l->excluded = l->store->excluded;
	leases_write(l, &l->own, l->own.name, MEMBER_S,
		     json_pack("{s:s,s:s,s:s,s:s,s:o,s:s*}", LB_KUBE_MEMBER_NODE, o->node,
			       LB_KUBE_MEMBER_ADDRESSES, o->address_text, LB_KUBE_MEMBER_POOL,
			       o->pool_text, LB_KUBE_MEMBER_READY, ready ? "true" : "false",
			       LB_KUBE_MEMBER_PORT, json_sprintf("%u", o->cluster_port),
			       LB_KUBE_MEMBER_EXCLUDED, l->excluded ? "true" : NULL));
}

static void leases_on_removed(struct lb_kube_request *r, int status, json_t *answer)
{
	r->next_ms = lb_clock_ms() + CONFLICT_MS;
	if (lb_kube_is_success(status) || status == NOT_FOUND)
		lb_kube_request_succeeded(r, "delete Leases");
	else
		lb_kube_request_failed(r, "delete Leases");
}

static void leases_remove(struct lb_kube_leases *l, const char *name)
{
	LB_AUTO_FREE char *path = lb_kube_format("%s/%s", l->path, name);

	lb_kube_request_send(&l->removal, "DELETE", path, NULL, REQUEST_S);
}

static void leases_remove_expired(struct lb_kube_leases *l)
{
	const json_t *seen;
	const char *name;

	json_object_foreach (l->seen, name, seen)
		if (l->clock_ms - json_integer_value(seen) > MEMBER_S * 1000 &&
		    lb_kube_request_is_due(&l->removal))
			leases_remove(l, name);
}

bool lb_kube_leases_has_joined(const struct lb_kube_leases *l)
{
	return l->own.written && json_object_get(l->seen, l->own.name);
}

/* --- life ------------------------------------------------------------------------------------- */

void lb_kube_leases_run(struct lb_kube_leases *l, bool ready, bool eligible)
{
	lb_kube_watch_run(&l->watch);
	if (!l->watch.lists)
		return;
	if (lb_kube_request_is_due(&l->own.request))
		leases_renew_own(l, ready);
	if (eligible && lb_kube_request_is_due(&l->writer.request) && leases_may_hold(l))
		leases_write(l, &l->writer, l->own.name, WRITER_S, NULL);
	if (lb_kube_leases_is_writer(l))
		leases_remove_expired(l);
}

void lb_kube_leases_open(struct lb_kube_leases *l, struct lb_kube_api *api,
			 struct lb_kube_store *store, uint64_t identity)
{
	char *name = lb_kube_format("%s", api->options->class);

	for (char *slash = name; (slash = strchr(slash, '/'));)
		*slash = '.';
	*l = (struct lb_kube_leases){
		.store = store,
		.writer = {{api, leases_on_elected}, name},
		.own = {{api, leases_on_written}},
		.removal = {api, leases_on_removed},
		.seen = json_object(),
	};
	l->own.name = lb_kube_format("%s-%016jx", name, (uintmax_t)identity);
	l->path = lb_kube_format("/apis/coordination.k8s.io/v1/namespaces/%s/leases",
				 api->options->namespace);
	l->selection =
		lb_kube_format("%s?labelSelector=" LB_KUBE_PREFIX "class%%3D%s&", l->path, name);
	lb_kube_watch_open(&l->watch, api,
			   (struct lb_kube_kind){"watch Leases", l->selection, leases_reduce,
						 leases_on_change, l});
}

static void leases_wait(struct lb_kube_leases *l, uint64_t end_ms)
{
	while ((l->writer.request.easy || l->own.request.easy || l->removal.easy) &&
	       lb_clock_ms() < end_ms)
		lb_kube_api_run(l->removal.api, 50);
	lb_kube_request_cancel(&l->writer.request);
	lb_kube_request_cancel(&l->own.request);
	lb_kube_request_cancel(&l->removal);
}

/* A host whose daemon serves stays a member, so that a restart of lb-kube changes no status. */
void lb_kube_leases_close(struct lb_kube_leases *l, bool ready)
{
	const uint64_t end_ms = lb_clock_ms() + RELEASE_MS;

	leases_wait(l, end_ms);
	if (l->writer.written)
		leases_write(l, &l->writer, "", WRITER_S, NULL);
	if (l->own.written && !ready)
		leases_remove(l, l->own.name);
	leases_wait(l, end_ms);
	lb_kube_watch_close(&l->watch);
	json_decref(l->writer.written);
	json_decref(l->own.written);
	json_decref(l->seen);
	free(l->writer.name);
	free(l->own.name);
	free(l->path);
	free(l->selection);
}
