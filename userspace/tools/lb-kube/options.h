/* SPDX-License-Identifier: MIT */
/* The command line of lb-kube. docs/lb-kube.8 explains it. */
#ifndef LB_TOOLS_KUBE_OPTIONS_H
#define LB_TOOLS_KUBE_OPTIONS_H

#include "base/port_set.h"
#include "tools/lb-kube/object.h"
#include "tools/lb-kube/pool.h"

/* A member whose Lease names no port has this one. */
#define LB_KUBE_CLUSTER_PORT "7946"

struct lb_kube_options {
	const char *class, *namespace, *credentials, *output, *config, *socket;
	const char *node;           /* "": this host is no node of the cluster */
	const char *cluster_key;    /* "": the output has no block `cluster` */
	const char *cluster_secret; /* "": the operator provides the file of the key */
	const char *announcer;      /* the folder of lb-announce; "": none runs beside */
	char server[512];           /* without a slash at its end */
	const char *address_text, *pool_text;
	struct lb_addr address[LB_KUBE_FAMILIES];
	struct lb_kube_pool pool;    /* empty: Services use the addresses of the nodes */
	struct lb_port_set reserved; /* no Service gets these */
	struct lb_port_set of_hosts; /* no socket of the daemon may be bound to these */
	uint32_t table;
	char fence[24]; /* the name of the table of nftables */
	uint16_t cluster_port;
	uint16_t listen_port; /* for the rules' key `listen_via`; 0: they lack it */
	bool node_ports, default_class, excluded_nodes;
	bool help, version, ready;
};

extern const char lb_kube_usage[];

/* False: the command line is wrong, and standard error says why. */
bool lb_kube_options_read(struct lb_kube_options *o, int argc, char **argv);

/* Acts as if the command line had --listen-port 0. */
static inline void lb_kube_options_bind_own_ports(struct lb_kube_options *o)
{
	o->listen_port = 0;
	o->reserved = o->of_hosts;
}

/* This host, for messages. */
static inline const char *lb_kube_host_name(const struct lb_kube_options *o)
{
	return *o->node ? o->node : o->address_text;
}

#endif
