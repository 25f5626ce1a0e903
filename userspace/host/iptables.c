/* SPDX-License-Identifier: MIT */
/* See iptables.h. A question about a table loads its module, which this file must never cause. */
#include "host/iptables.h"

#include <errno.h>
#include <netinet/in.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <linux/netfilter_ipv4/ip_tables.h>
#include <linux/netfilter_ipv6/ip6_tables.h>

#include "base/cleanup.h"

#define PATH_BYTES 64

/*
 * <ip> is "ip" or "ip6". Only root can read the list of tables. Others get the answer <built_in>
 * for a table that is no module.
 */
static bool legacy_exists(const char *ip, const char *table, bool built_in)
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
	snprintf(path, sizeof(path), "/sys/module/%stable_%s/initstate", ip, table);
	if (!access(path, F_OK))
		return true;
	/* Code that is built into the kernel is not listed. */
	snprintf(path, sizeof(path), "/sys/module/%s_tables/initstate", ip);
	return built_in && access(path, F_OK);
}

static bool legacy_may_exist(const char *ip, const char *table)
{
	return legacy_exists(ip, table, true);
}

static bool legacy_uses_hook(const struct ipt_getinfo *info, unsigned int hook)
{
	return info->valid_hooks >> hook & 1 && info->hook_entry[hook] != info->underflow[hook];
}

/* Whether <table> has any rules, or some for outgoing packets. IPv6 has the same request. */
static bool legacy_has_rules(bool ipv6, const char *table, bool only_output)
{
	LB_AUTO_CLOSE int fd = socket(ipv6 ? AF_INET6 : AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	struct ipt_getinfo info = {};
	socklen_t len = sizeof(info);

	if (fd < 0)
		return errno != EAFNOSUPPORT;
	snprintf(info.name, sizeof(info.name), "%s", table);
	if (getsockopt(fd, ipv6 ? SOL_IPV6 : SOL_IP, IPT_SO_GET_INFO, &info, &len))
		return errno != ENOENT && errno != ENOPROTOOPT;
	if (only_output)
		return legacy_uses_hook(&info, NF_INET_LOCAL_OUT) ||
		       legacy_uses_hook(&info, NF_INET_POST_ROUTING);
	/* An empty table has a policy for each hook, and a mark at its end. */
	return info.num_entries > (unsigned int)__builtin_popcount(info.valid_hooks) + 1;
}

bool lb_iptables_filters_output(bool ipv6)
{
	static const char *const tables[] = {"filter", "mangle", "raw"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(tables); i++)
		if (legacy_may_exist(ipv6 ? "ip6" : "ip", tables[i]) &&
		    legacy_has_rules(ipv6, tables[i], true))
			return true;
	return false;
}

bool lb_iptables_has_rules(void)
{
	static const char *const tables[] = {"filter", "nat", "mangle", "raw", "security"};

	for (size_t i = 0; i < LB_ARRAY_SIZE(tables); i++)
		if ((legacy_may_exist("ip", tables[i]) &&
		     legacy_has_rules(false, tables[i], false)) ||
		    (legacy_may_exist("ip6", tables[i]) &&
		     legacy_has_rules(true, tables[i], false)))
			return true;
	return false;
}

/* The name of the target of the rule at *at, which moves on to the next rule. NULL: the end. */
static const char *legacy_next_target(bool ipv6, const struct ipt_get_entries *all, size_t *at)
{
	size_t field = ipv6 ? offsetof(struct ip6t_entry, target_offset)
			    : offsetof(struct ipt_entry, target_offset);
	const char *rule = (const char *)all + sizeof(*all) + *at;
	struct {
		uint16_t target, next;
	} offset;

	if (*at + field + sizeof(offset) > all->size)
		return NULL;
	memcpy(&offset, rule + field, sizeof(offset));
	*at += offset.next;
	if (*at > all->size || offset.target + sizeof(struct xt_entry_target) > offset.next)
		return NULL;
	return rule + offset.target + offsetof(struct xt_entry_target, u.user.name);
}

/* Whether a rule has the target <one> or <other>. Those in PREROUTING count only if <early>. */
static bool legacy_has_target(bool ipv6, const char *table, bool early, const char *one,
			      const char *other)
{
	LB_AUTO_FREE struct ipt_get_entries *all = NULL;
	int level = ipv6 ? SOL_IPV6 : SOL_IP;
	struct ipt_getinfo info = {};
	socklen_t len = sizeof(info);
	LB_AUTO_CLOSE int fd = -1;
	const char *name;
	size_t at;

	if (!legacy_exists(ipv6 ? "ip6" : "ip", table, false))
		return false;
	fd = socket(ipv6 ? AF_INET6 : AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	snprintf(info.name, sizeof(info.name), "%s", table);
	if (fd < 0 || getsockopt(fd, level, IPT_SO_GET_INFO, &info, &len))
		return false;
	len = (socklen_t)sizeof(*all) + info.size;
	all = calloc(1, len);
	if (!all)
		return true;
	memcpy(all->name, info.name, sizeof(all->name));
	all->size = info.size;
	if (getsockopt(fd, level, IPT_SO_GET_ENTRIES, all, &len))
		return true;
	at = early ? 0 : info.underflow[NF_INET_PRE_ROUTING];
	while ((name = legacy_next_target(ipv6, all, &at)))
		if (!strcmp(name, one) || !strcmp(name, other))
			return true;
	return false;
}

bool lb_iptables_may_need_output(void)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++)
		if (legacy_has_target(ipv6, "raw", true, "CT", "NOTRACK") ||
		    legacy_has_target(ipv6, "mangle", false, "MARK", "CONNMARK"))
			return true;
	return false;
}

bool lb_iptables_may_have_nat(void)
{
	return legacy_may_exist("ip", "nat") || legacy_may_exist("ip6", "nat");
}
