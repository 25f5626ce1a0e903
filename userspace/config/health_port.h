/* SPDX-License-Identifier: MIT */
/* The parts of config.h for `health_ports`: addresses at which the daemon answers probes itself. */
#ifndef LB_CONFIG_HEALTH_PORT_H
#define LB_CONFIG_HEALTH_PORT_H

#include <stdint.h>

#include "base/addr.h"
#include "config/question.h"

#define LB_HEALTH_PORTS_MAX          32u
#define LB_HEALTH_PORT_ADDRESSES_MAX 8u
/* Clients of one address. A further one replaces the client that has been silent the longest. */
#define LB_HEALTH_PORT_CLIENTS_MAX 64u
/* Longest body or greeting, and longest content type, in bytes. */
#define LB_HEALTH_PORT_TEXT_MAX 4096u
#define LB_HEALTH_PORT_TYPE_MAX 127u

/* These rules or routes together must have at least <backends> backends that take clients. */
struct lb_health_need_config {
	char **rules;
	size_t rules_count;
	uint32_t backends;
};

struct lb_health_path_config {
	char *path; /* a star at its end stands for any text */
	uint32_t status;
	struct lb_text body;
	char *content_type;
	struct lb_health_need_config *needs;
	size_t needs_count;
	uint32_t fail_status;
	bool metrics; /* the answer is the page of metrics */
};

struct lb_health_port_config {
	struct lb_addr *listen;
	size_t listen_count;
	struct lb_health_path_config *paths; /* none: the port sends <greeting> */
	size_t paths_count;
	struct lb_text greeting;
};

#endif
