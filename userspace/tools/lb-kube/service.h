/* SPDX-License-Identifier: MIT */
/* One Service of our class: what its author asks for, and what has become of that. Pure. */
#ifndef LB_TOOLS_KUBE_SERVICE_H
#define LB_TOOLS_KUBE_SERVICE_H

#include "tools/lb-kube/options.h"

#define LB_KUBE_PORTS_MAX     1024u /* of one Service */
#define LB_KUBE_RULE_NAME_MAX 128
/* For source_hash, a change of an endpoint computes a table for each port while others wait. */
#define LB_KUBE_HASHED_PORTS_MAX 32u

/* The step that has found a problem. Each step forgets its problems when it runs again. */
enum lb_kube_step {
	LB_KUBE_STEP_SPEC,
	LB_KUBE_STEP_GRANTS,
	LB_KUBE_STEP_RULES,
	/* Each host reports the following ones, and only the writer the others. */
	LB_KUBE_STEP_HOST,
	LB_KUBE_STEP_NETWORK,
	LB_KUBE_STEPS,
};

struct lb_kube_port {
	const char *name;
	uint16_t number, node_port;
	bool udp;
	uint16_t target; /* 0: it is a name, or the slices are written by hand */
};

/* What a rule costs the daemon: see capacity.c. */
enum lb_kube_measure {
	LB_KUBE_RULES,
	LB_KUBE_VALUES, /* nodes of YAML */
	LB_KUBE_BYTES,
	LB_KUBE_HASHES,
	LB_KUBE_CHECKS,
	LB_KUBE_MEASURES,
};

struct lb_kube_rule {
	char name[LB_KUBE_RULE_NAME_MAX + 1];
	struct lb_addr listen;
	bool udp;
	bool attracts; /* this host should get its new clients */
	bool refuses;  /* it has no backend, so clients must find its port closed */
	char *text;    /* one line of JSON */
	size_t size[LB_KUBE_MEASURES];
	bool left_out; /* of the output */
};

struct lb_kube_service {
	char *key;      /* "NAMESPACE/NAME" */
	json_t *object; /* owns the strings below */
	const char *namespace, *name;
	/* Services of other namespaces with the same key may share its address; "": none may. */
	const char *sharing_key;
	uint64_t rekeyed;           /* the store's count when that key last changed; 0: never */
	struct lb_kube_port *ports; /* those that can be served */
	size_t ports_count;
	bool families[LB_KUBE_FAMILIES];
	struct lb_addr requested[LB_KUBE_FAMILIES];
	json_t *ranges[LB_KUBE_FAMILIES];   /* the clients that may connect; NULL: all */
	bool admits_host[LB_KUBE_FAMILIES]; /* a range has the address of this host */
	json_t *settings[2];       /* keys of its rules, by <udp>; NULL: no port may open */
	bool local;                /* externalTrafficPolicy */
	bool hashes, sends_header; /* its rules have source_hash, and a PROXY header */

	/* The list `ingress` that the writer gives to this version of <object>; NULL: none. */
	json_t *promise;
	uint64_t write_ms; /* when that is to be sent */
	/* Its status is that of another load balancer; and that one has overwritten ours. */
	bool inherited, contested;

	struct lb_kube_rule *rules;
	size_t rules_count;
	bool outdated; /* the rules have to be built again */
	/*
	 * Ports of its endpoints at members' addresses. They stay while it has no endpoint at all.
	 */
	struct lb_kube_port *targets;
	size_t targets_count;
	uint64_t granted; /* a hash of the ports for which rules were built */
	json_t *blocked;  /* see blocks.h */

	json_t *problems[LB_KUBE_STEPS]; /* message -> reason */
	json_t *reported;                /* message -> time of its Event */
};

/*
 * Returns what is kept of a Service. One of another class has only its status; NULL: not even that.
 */
json_t *lb_kube_service_reduce(const struct lb_kube_options *o, const json_t *object);

/* Whether another load balancer has written this <entry> of a status. */
bool lb_kube_ingress_is_foreign(const struct lb_kube_options *o, const json_t *entry);

struct lb_kube_service *lb_kube_service_new(const char *key);
/* Reads a new version of the reduced <object>. */
void lb_kube_service_read(struct lb_kube_service *s, const struct lb_kube_options *o,
			  json_t *object);
void lb_kube_service_drop_rules(struct lb_kube_service *s);
void lb_kube_service_free(struct lb_kube_service *s);

/* Notes a problem for an Event. Only the first ones of each step are kept. */
void lb_kube_complain(struct lb_kube_service *s, enum lb_kube_step step, const char *reason,
		      const char *fmt, ...) __attribute__((format(printf, 4, 5)));

static inline json_t *lb_kube_service_ingress(const struct lb_kube_service *s)
{
	return json_object_get(s->object, "ingress");
}

static inline const char *lb_kube_protocol(bool udp)
{
	return udp ? "UDP" : "TCP";
}

#endif
