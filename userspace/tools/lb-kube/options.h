/* SPDX-License-Identifier: MIT */
/* The command line of lb-kube. docs/lb-kube.8 explains it. */
#ifndef LB_TOOLS_KUBE_OPTIONS_H
#define LB_TOOLS_KUBE_OPTIONS_H

#include "base/port_set.h"
#include "tools/lb-kube/object.h"
#include "tools/lb-kube/pool.h"

struct lb_kube_options {
	const char *class, *namespace, *credentials, *output, *config, *socket;
	const char *node;        /* "": this host is no node of the cluster */
	const char *cluster_key; /* "": the output has no block `cluster` */
	char server[512];        /* without a slash at its end */
	const char *address_text, *pool_text;
	struct lb_addr address[LB_KUBE_FAMILIES];
	struct lb_kube_pool pool; /* empty: Services use the addresses of the nodes */
	struct lb_port_set reserved;
	uint32_t table;
	bool node_ports;
	bool help, version, ready;
};

extern const char lb_kube_usage[];

/* False: the command line is wrong, and standard error says why. */
bool lb_kube_options_read(struct lb_kube_options *o, int argc, char **argv);

/* This host, for messages. */
static inline const char *lb_kube_host_name(const struct lb_kube_options *o)
{
	return *o->node ? o->node : o->address_text;
}

#endif
