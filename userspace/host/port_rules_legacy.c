/* SPDX-License-Identifier: MIT */
/* See port_rules.h. A question about a table loads its module, which this file must never cause. */
#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <string.h>
#include <unistd.h>

#include <linux/netfilter_ipv4/ip_tables.h>

#include "base/cleanup.h"
#include "host/port_rules.h"

#define PATH_BYTES 64

/* <ip> is "ip" or "ip6". Only root can read the list of tables. */
static bool legacy_may_exist(const char *ip, const char *table)
{
	char path[PATH_BYTES], names[PATH_BYTES] = "";
	FILE *list;

	snprintf(path, sizeof(path), "/proc/net/%s_tables_names", ip);
	list = fopen(path, "re");
	if (list) {
		size_t len = fread(names, 1, sizeof(names) - 1, list);

		fclose(list);
		return len && strstr(names, table);
	}
	if (errno == ENOENT)
		return false;
	snprintf(path, sizeof(path), "/sys/module/%stable_%s", ip, table);
	if (!access(path, F_OK))
		return true;
	/* Code that is built into the kernel is not listed. */
	snprintf(path, sizeof(path), "/sys/module/%s_tables/initstate", ip);
	return access(path, F_OK);
}

/* IPv6 has the same number and layout for this request. */
static bool legacy_has_rules(bool ipv6, const char *table)
{
	LB_AUTO_CLOSE int fd = socket(ipv6 ? AF_INET6 : AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	struct ipt_getinfo info = {};
	socklen_t len = sizeof(info);

	if (fd < 0)
		return errno != EAFNOSUPPORT;
	snprintf(info.name, sizeof(info.name), "%s", table);
	if (getsockopt(fd, ipv6 ? SOL_IPV6 : SOL_IP, IPT_SO_GET_INFO, &info, &len))
		return errno != ENOENT && errno != ENOPROTOOPT;
	/* An empty table has a policy for each hook, and a mark at its end. */
	return info.num_entries > (unsigned int)__builtin_popcount(info.valid_hooks) + 1;
}

bool lb_port_rules_have_legacy(void)
{
	static const char *const tables[] = {"filter", "nat", "mangle", "raw", "security"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(tables); i++)
		if ((legacy_may_exist("ip", tables[i]) && legacy_has_rules(false, tables[i])) ||
		    (legacy_may_exist("ip6", tables[i]) && legacy_has_rules(true, tables[i])))
			return true;
	return false;
}

bool lb_port_rules_may_have_legacy_nat(void)
{
	return legacy_may_exist("ip", "nat") || legacy_may_exist("ip6", "nat");
}
