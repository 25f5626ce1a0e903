/* SPDX-License-Identifier: MIT */
/* See config/syslog.h. */
#include "config/syslog.h"

#include <stdio.h>
#include <string.h>
#include <strings.h>

#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define DIGITS  "0123456789"

bool lb_config_is_syslog_server(const char *path)
{
	size_t scheme = strspn(path, LETTERS DIGITS "+-");

	return (scheme && !strncmp(path + scheme, "://", 3)) || !strncasecmp(path, "udp:", 4) ||
	       !strncasecmp(path, "tcp:", 4);
}

static bool syslog_is_name(const char *host)
{
	return !host[strspn(host, LETTERS DIGITS "-._")] && host[0] != '-' && host[0] != '.' &&
	       !strstr(host, "..");
}

const char *lb_config_syslog_parse(const char *path, struct lb_syslog_server *ret)
{
	struct lb_syslog_server s = {.tcp = !strncasecmp(path, "tcp://", 6)};
	char text[sizeof(s.host) + sizeof("[]:65535")];
	const char *rest, *bracket;
	int len;

	if (!s.tcp && strncasecmp(path, "udp://", 6) != 0)
		return "a syslog server is udp://HOST[:PORT] or tcp://HOST[:PORT]; for a file of "
		       "this name, begin with ./";
	rest = path + 6;
	bracket = strchr(rest, ']');
	len = snprintf(text, sizeof(text), "%s%s", rest,
		       strchr(bracket ? bracket : rest, ':') ? "" : ":514");
	if ((size_t)len >= sizeof(text) || lb_addr_split(text, s.host, sizeof(s.host), &s.port) ||
	    !s.host[0])
		return "expected HOST or HOST:PORT after //, with IPv6 in brackets and a port from "
		       "1 to 65535";
	if (text[0] == '[' || !s.host[strspn(s.host, DIGITS ".")]) {
		if (lb_addr_parse(text, &s.addr) || lb_addr_is_any(&s.addr))
			return "the syslog server's address is not that of a host";
		lb_addr_unmap(&s.addr);
	} else if (!syslog_is_name(s.host)) {
		return "the syslog server's name is not a host name";
	}
	*ret = s;
	return NULL;
}
