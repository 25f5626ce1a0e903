/* SPDX-License-Identifier: MIT */
/*
 * lb-kube: lets the daemon serve Kubernetes Services of the type LoadBalancer. One thread runs all
 * parts in turn. They meet only in the store:
 *
 *   API -> watch, leases -> store -> agent: rules, blocks, output, reload, network
 *                                 -> writer: grants -> API, on one host only
 *                                 -> events -> API
 */
#include <signal.h>

#include "base/log.h"
#include "base/version.h"
#include "tools/common/tool.h"
#include "tools/lb-kube/agent.h"
#include "tools/lb-kube/endpoints.h"
#include "tools/lb-kube/events.h"
#include "tools/lb-kube/leases.h"
#include "tools/lb-kube/secret.h"
#include "tools/lb-kube/writer.h"

#define TICK_MS 50
/* A Service of the type LoadBalancer is never headless. */
#define SLICES                                                                             \
	"/apis/discovery.k8s.io/v1/endpointslices?labelSelector=%21service.kubernetes.io/" \
	"headless&"

enum { WATCH_SERVICES, WATCH_SLICES, WATCH_NODES, WATCHES };

struct kube {
	struct lb_kube_store store;
	struct lb_kube_agent agent;
	struct lb_kube_api api;
	struct lb_kube_watch watches[WATCHES];
	size_t watches_count;
	char *own_node; /* the path of that watch */
	struct lb_kube_secret secret;
	struct lb_kube_leases leases;
	struct lb_kube_writer writer;
	struct lb_kube_events events;
	bool complete; /* the store has had all lists */
};

static volatile sig_atomic_t stopped;

static void kube_on_signal(int number)
{
	stopped = 1;
}

static void kube_connect(struct kube *k)
{
	struct lb_kube_store *store = &k->store;
	const struct lb_kube_options *o = store->options;
	const bool heeds_label = *o->node && !o->excluded_nodes;
	const size_t count = o->node_ports || heeds_label ? WATCHES : WATCH_NODES;
	struct lb_kube_kind kinds[WATCHES] = {
		[WATCH_SERVICES] = {"watch Services", "/api/v1/services?",
				    lb_kube_store_reduce_service, lb_kube_store_set_service, store},
		[WATCH_SLICES] = {"watch EndpointSlices", SLICES, lb_kube_endpoints_reduce,
				  lb_kube_store_set_slice, store},
		[WATCH_NODES] = {"watch Nodes", "/api/v1/nodes?", lb_kube_store_reduce_node,
				 lb_kube_store_set_node, store},
	};

	k->own_node = lb_kube_format("/api/v1/nodes?fieldSelector=metadata.name%%3D%s&", o->node);
	if (heeds_label)
		kinds[WATCH_NODES] = (struct lb_kube_kind){
			"watch the labels of its Node", k->own_node, lb_kube_store_reduce_own_node,
			lb_kube_store_set_own_node,     store,       .optional = true};
	lb_kube_api_open(&k->api, o);
	lb_kube_secret_open(&k->secret, &k->api);
	k->watches_count = count;
	for (size_t i = 0; i < count; i++)
		lb_kube_watch_open(&k->watches[i], &k->api, kinds[i]);
	lb_kube_leases_open(&k->leases, &k->api, store, k->agent.output.identity);
	lb_kube_writer_open(&k->writer, store, &k->watches[WATCH_SERVICES]);
	lb_kube_events_open(&k->events, &k->api, store);
	lb_info("lb-kube " LB_VERSION " reads Services of the class %s%s from %s; its Lease is %s",
		o->class, o->default_class ? " and without a class" : "", o->server,
		k->leases.own.name);
}

static void kube_disconnect(struct kube *k)
{
	lb_kube_events_close(&k->events);
	lb_kube_writer_close(&k->writer);
	for (size_t i = 0; i < k->watches_count; i++)
		lb_kube_watch_close(&k->watches[i]);
	lb_kube_leases_close(&k->leases, lb_kube_agent_is_ready(&k->agent));
	lb_kube_secret_close(&k->secret);
	lb_kube_api_close(&k->api);
	free(k->own_node);
}

static void kube_step(struct kube *k)
{
	bool complete = lb_kube_leases_has_joined(&k->leases) && k->secret.done;

	lb_kube_secret_run(&k->secret);
	for (size_t i = 0; i < k->watches_count; i++) {
		lb_kube_watch_run(&k->watches[i]);
		complete = complete && k->watches[i].lists;
	}
	k->complete |= complete;
	if (k->complete) {
		lb_kube_agent_run(&k->agent);
		lb_kube_writer_run(&k->writer, lb_kube_leases_is_writer(&k->leases));
		lb_kube_events_run(&k->events, k->writer.elected);
	}
	lb_kube_leases_run(&k->leases, lb_kube_agent_is_ready(&k->agent), k->complete);
	lb_kube_api_run(&k->api, TICK_MS);
	lb_log_flush();
}

static int kube_run(struct lb_kube_options *o)
{
	struct kube k = {0};
	int err;

	signal(SIGPIPE, SIG_IGN);
	signal(SIGTERM, kube_on_signal);
	signal(SIGINT, kube_on_signal);
	lb_kube_store_open(&k.store, o);
	err = lb_kube_agent_open(&k.agent, &k.store);
	if (!err && o->listen_port && lb_fence_misses_wildcards()) {
		lb_warn("the kernel lacks nft_socket, so Services cannot have the ports of this "
			"host");
		lb_kube_options_bind_own_ports(o);
	}
	if (!err) {
		kube_connect(&k);
		while (!stopped)
			kube_step(&k);
		lb_kube_agent_stop(&k.agent);
		kube_disconnect(&k);
	}
	lb_kube_agent_close(&k.agent);
	lb_kube_store_close(&k.store);
	lb_log_flush();
	return err ? LB_TOOL_SYSTEM : LB_TOOL_OK;
}

int main(int argc, char **argv)
{
	struct lb_kube_options o;

	json_set_alloc_funcs(lb_kube_malloc, free);
	if (!lb_kube_options_read(&o, argc, argv))
		return LB_TOOL_USAGE;
	if (o.help) {
		fputs(lb_kube_usage, stdout);
	} else if (o.version) {
		lb_print_version("lb-kube");
	} else if (!o.ready) {
		return kube_run(&o);
	} else if (!lb_kube_output_is_ready(&o)) {
		printf("not ready: %s has not been written; see the log of lb-kube\n", o.output);
		return LB_TOOL_FAILED;
	}
	return LB_TOOL_OK;
}
