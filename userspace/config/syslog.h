/* SPDX-License-Identifier: MIT */
/* The address of a syslog server in `access_log.path`: "udp://HOST[:514]" or "tcp://HOST[:514]". */
#ifndef LB_CONFIG_SYSLOG_H
#define LB_CONFIG_SYSLOG_H

#include <stdbool.h>
#include <stdint.h>

#include "base/addr.h"

struct lb_syslog_server {
	bool tcp;
	char host[254];
	uint16_t port;
	struct lb_addr addr; /* without a family if <host> is a name */
};

/* Whether <path> is meant as the address of a server, well-formed or not, and so is no file. */
bool lb_config_is_syslog_server(const char *path);
/* Reads such a <path>, and looks up no name. Returns NULL, or what is wrong with *ret untouched. */
const char *lb_config_syslog_parse(const char *path, struct lb_syslog_server *ret);

#endif
