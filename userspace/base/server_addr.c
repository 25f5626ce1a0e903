/* SPDX-License-Identifier: MIT */
/* See server_addr.h. A text without a port is read as if it had one, so both are equally strict. */
#include "base/server_addr.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "base/unix_addr.h"

/* A DNS name and a port fit. */
#define TEXT_BYTES 272

static bool server_add_port(const char *text, char buf[TEXT_BYTES])
{
	return *text && snprintf(buf, TEXT_BYTES, "%s:1", text) < TEXT_BYTES;
}

int lb_server_addr_split(const char *text, char *host, size_t size, uint16_t *port)
{
	int err = lb_addr_split(text, host, size, port);
	char whole[TEXT_BYTES];

	if (!err || !server_add_port(text, whole) || lb_addr_split(whole, host, size, port))
		return err;
	*port = 0;
	return 0;
}

int lb_server_addr_parse(const char *text, struct lb_addr *ret)
{
	char whole[TEXT_BYTES];

	if (lb_unix_is_meant(text))
		return lb_unix_addr_parse(text, ret);
	if (!lb_addr_parse(text, ret))
		return 0;
	if (!server_add_port(text, whole) || lb_addr_parse(whole, ret))
		return -EINVAL;
	lb_addr_set_port(ret, 0);
	return 0;
}

const char *lb_server_addr_format(const struct lb_addr *a, char buf[LB_ADDR_STR_MAX])
{
	lb_addr_format(a, buf);
	if (lb_addr_len(a) && !lb_addr_port(a))
		buf[strlen(buf) - strlen(":0")] = '\0';
	return buf;
}

struct lb_addr lb_server_addr_at(const struct lb_addr *server, uint16_t port)
{
	struct lb_addr addr = *server;

	if (!lb_addr_port(&addr))
		lb_addr_set_port(&addr, port);
	return addr;
}
