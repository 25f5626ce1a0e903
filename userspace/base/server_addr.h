/* SPDX-License-Identifier: MIT */
/* The address of a backend in text. It may lack its port: "10.0.0.1" and "[::1]" have port 0. */
#ifndef LB_BASE_SERVER_ADDR_H
#define LB_BASE_SERVER_ADDR_H

#include "base/addr.h"

/* Like lb_addr_split(), lb_addr_parse() and lb_addr_format(). */
int lb_server_addr_split(const char *text, char *host, size_t size, uint16_t *port);
int lb_server_addr_parse(const char *text, struct lb_addr *ret);
const char *lb_server_addr_format(const struct lb_addr *a, char buf[LB_ADDR_STR_MAX]);

/* Returns <server>, with <port> if it has none. */
struct lb_addr lb_server_addr_at(const struct lb_addr *server, uint16_t port);

#endif
