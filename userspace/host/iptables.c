/* SPDX-License-Identifier: MIT */
/* See iptables.h. A question about a table loads its module, which this file must never cause. */
#include "host/iptables.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <linux/netfilter/xt_TCPMSS.h>
#include <linux/netfilter_ipv4/ip_tables.h>
#include <linux/netfilter_ipv6/ip6_tables.h>

#include <lb/legacy_tables.h>

#include "base/cleanup.h"
#include "host/sysctl.h"

#define PATH_BYTES   64
#define LEGACY_ALIGN _Alignof(struct ipt_entry)

static const char *const legacy_tables[LB_LEGACY_TABLES] = {
	[LB_LEGACY_FILTER] = "filter",     [LB_LEGACY_NAT] = "nat",
	[LB_LEGACY_MANGLE] = "mangle",     [LB_LEGACY_RAW] = "raw",
	[LB_LEGACY_SECURITY] = "security",
};

static int (*legacy_lister)(void);

void lb_iptables_set_lister(int (*list)(void))
{
	__atomic_store_n(&legacy_lister, list, __ATOMIC_RELEASE);
}

/* Like legacy_list(), from the lister. */
static int legacy_ask_lister(bool ipv6, char names[PATH_BYTES])
{
	int (*list)(void) = __atomic_load_n(&legacy_lister, __ATOMIC_ACQUIRE);
	const int bits = list ? list() : -EACCES;

	if (bits < 0)
		return -EACCES;
	for (int i = 0; i < LB_LEGACY_TABLES; i++)
		if (bits >> (ipv6 * LB_LEGACY_TABLES + i) & 1)
			names = stpcpy(stpcpy(names, legacy_tables[i]), "\n");
	return 0;
}

/* Reads the list of tables of <ip>. Returns 0 or -errno. */
static int legacy_list(const char *ip, char names[PATH_BYTES])
{
	LB_AUTO_CLOSE int fd = -1;
	char path[PATH_BYTES];

	snprintf(path, sizeof(path), "/proc/net/%s_tables_names", ip);
	fd = open(path, O_RDONLY | O_CLOEXEC);
	if (fd < 0)
		return errno == EACCES ? legacy_ask_lister(!strcmp(ip, "ip6"), names) : -errno;
	(void)lb_sysctl_read_text(fd, names, PATH_BYTES);
	return 0;
}

bool lb_iptables_are_hidden(void)
{
	char names[PATH_BYTES];

	return legacy_list("ip", names) == -EACCES || legacy_list("ip6", names) == -EACCES;
}

/*
 * <ip> is "ip" or "ip6". Where the tables are hidden, the answer for one that is no module is
 * <built_in>.
 */
static bool legacy_exists(const char *ip, const char *table, bool built_in)
{
	char path[PATH_BYTES], names[PATH_BYTES] = "";
	int err = legacy_list(ip, names);

	if (!err || err == -ENOENT)
		return strstr(names, table);
	snprintf(path, sizeof(path), "/sys/module/%stable_%s/initstate", ip, table);
	if (!access(path, F_OK))
		return true;
	/* Code that is built into the kernel is not listed. */
	snprintf(path, sizeof(path), "/sys/module/%s_tables/initstate", ip);
	return built_in && access(path, F_OK);
}

/* Whether the family certainly has no table, as on most hosts. It saves a question for each. */
static bool legacy_is_absent(bool ipv6)
{
	char names[PATH_BYTES] = "";
	int err = legacy_list(ipv6 ? "ip6" : "ip", names);

	return (!err || err == -ENOENT) && !*names;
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
	for (size_t i = 0; i < LB_ARRAY_SIZE(legacy_tables); i++)
		if ((legacy_may_exist("ip", legacy_tables[i]) &&
		     legacy_has_rules(false, legacy_tables[i], false)) ||
		    (legacy_may_exist("ip6", legacy_tables[i]) &&
		     legacy_has_rules(true, legacy_tables[i], false)))
			return true;
	return false;
}

/* --- single rules ----------------------------------------------------------------------------- */

struct legacy_table {
	bool ipv6;
	struct ipt_getinfo info;
	struct ipt_get_entries *all; /* NULL: there is no such table */
};

static void legacy_free(struct legacy_table *t)
{
	free(t->all);
}

/* False: the table exists, and cannot be read. */
static bool legacy_read(struct legacy_table *t, const char *name)
{
	int level = t->ipv6 ? SOL_IPV6 : SOL_IP;
	socklen_t len = sizeof(t->info);
	LB_AUTO_CLOSE int fd = -1;

	if (!legacy_exists(t->ipv6 ? "ip6" : "ip", name, false))
		return true;
	fd = socket(t->ipv6 ? AF_INET6 : AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	snprintf(t->info.name, sizeof(t->info.name), "%s", name);
	if (fd < 0 || getsockopt(fd, level, IPT_SO_GET_INFO, &t->info, &len))
		return true;
	len = (socklen_t)sizeof(*t->all) + t->info.size;
	t->all = calloc(1, len);
	if (!t->all)
		return false;
	memcpy(t->all->name, t->info.name, sizeof(t->all->name));
	t->all->size = t->info.size;
	return !getsockopt(fd, level, IPT_SO_GET_ENTRIES, t->all, &len);
}

static const void *legacy_at(const struct legacy_table *t, size_t at)
{
	return (const char *)t->all + sizeof(*t->all) + at;
}

/* The target of the rule at *at, which moves on to the next rule. NULL: the end. */
static const struct xt_entry_target *legacy_next_target(const struct legacy_table *t, size_t *at)
{
	size_t rule = *at, field = t->ipv6 ? offsetof(struct ip6t_entry, target_offset)
					   : offsetof(struct ipt_entry, target_offset);
	struct {
		uint16_t target, next;
	} offset;

	if (!t->all || rule + field + sizeof(offset) > t->all->size)
		return NULL;
	memcpy(&offset, legacy_at(t, rule + field), sizeof(offset));
	*at += offset.next;
	if (*at > t->all->size || offset.target + sizeof(struct xt_entry_target) > offset.next)
		return NULL;
	return legacy_at(t, rule + offset.target);
}

/* Whether a rule has the target <one> or <other>. Those in PREROUTING count only if <early>. */
static bool legacy_has_target(bool ipv6, const char *table, bool early, const char *one,
			      const char *other)
{
	LB_AUTO(legacy_free) struct legacy_table t = {.ipv6 = ipv6};
	const struct xt_entry_target *target;
	size_t at;

	if (!legacy_read(&t, table))
		return true;
	at = early ? 0 : t.info.underflow[NF_INET_PRE_ROUTING];
	while ((target = legacy_next_target(&t, &at)))
		if (!strcmp(target->u.user.name, one) || !strcmp(target->u.user.name, other))
			return true;
	return false;
}

bool lb_iptables_may_need_output(void)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++)
		if (!legacy_is_absent(ipv6) &&
		    (legacy_has_target(ipv6, "raw", true, "CT", "NOTRACK") ||
		     legacy_has_target(ipv6, "mangle", false, "MARK", "CONNMARK")))
			return true;
	return false;
}

bool lb_iptables_may_set_helpers(void)
{
	return legacy_has_target(false, "raw", true, "CT", "CT") ||
	       legacy_has_target(true, "raw", true, "CT", "CT");
}

static bool legacy_accepts_all(bool ipv6, const char *table)
{
	LB_AUTO(legacy_free) struct legacy_table t = {.ipv6 = ipv6};
	const struct xt_entry_target *target;
	size_t at = 0;

	if (!legacy_may_exist(ipv6 ? "ip6" : "ip", table))
		return true;
	if (!legacy_exists(ipv6 ? "ip6" : "ip", table, false) ||
	    legacy_has_rules(ipv6, table, false) || !legacy_read(&t, table))
		return false;
	/* The policies are left, and the mark at the end, which has a name. */
	while ((target = legacy_next_target(&t, &at)))
		if (!*target->u.user.name &&
		    ((const struct xt_standard_target *)target)->verdict != -NF_ACCEPT - 1)
			return false;
	return true;
}

bool lb_iptables_accepts_all(void)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		const size_t count = legacy_is_absent(ipv6) ? 0 : LB_ARRAY_SIZE(legacy_tables);

		for (size_t i = 0; i < count; i++)
			if (!legacy_accepts_all(ipv6, legacy_tables[i]))
				return false;
	}
	return true;
}

bool lb_iptables_may_have_nat(void)
{
	return legacy_may_exist("ip", "nat") || legacy_may_exist("ip6", "nat");
}

/* --- clamps ----------------------------------------------------------------------------------- */

/* The interfaces that the rule at <at> is for. Outside FORWARD, a packet has only one. */
static struct lb_clamp legacy_interfaces(const struct legacy_table *t, size_t at)
{
	const struct ip6t_ip6 *v6 = legacy_at(t, at);
	const struct ipt_ip *v4 = legacy_at(t, at);
	const char *in = t->ipv6 ? v6->iniface : v4->iniface;
	const char *name = *in ? in : t->ipv6 ? v6->outiface : v4->outiface;
	size_t len = strnlen(name, IFNAMSIZ - 1);
	struct lb_clamp found = {};

	if (!len || (t->ipv6 ? v6->invflags : v4->invflags) & (IPT_INV_VIA_IN | IPT_INV_VIA_OUT))
		return found;
	memcpy(found.name, name, len);
	found.name_len = (uint32_t)(name[len - 1] == '+' ? len - 1 : len + 1);
	return found;
}

/*
 * Follows the chain at <at> up to its policy at <end>, and the chains to which it jumps. These end
 * at a target ERROR. <seen> has a member for each LEGACY_ALIGN bytes of the table.
 */
static void legacy_find_clamps(const struct legacy_table *t, size_t at, size_t end, bool *seen,
			       struct lb_clamps *to)
{
	while (at < end && !seen[at / LEGACY_ALIGN]) {
		const size_t rule = at;
		const struct xt_entry_target *target = legacy_next_target(t, &at);
		const struct xt_standard_target *jump = (const void *)target;

		seen[rule / LEGACY_ALIGN] = true;
		if (!target || !strcmp(target->u.user.name, XT_ERROR_TARGET))
			return;
		if (!*target->u.user.name && jump->verdict >= 0 && (size_t)jump->verdict != at)
			legacy_find_clamps(t, (size_t)jump->verdict, t->all->size, seen, to);
		if (!strcmp(target->u.user.name, "TCPMSS") &&
		    ((const struct xt_tcpmss_info *)(target + 1))->mss != XT_TCPMSS_CLAMP_PMTU) {
			const struct lb_clamp clamp = legacy_interfaces(t, rule);

			lb_clamps_add(to, t->ipv6, &clamp);
		}
	}
}

/* False: the table cannot be read. */
static bool legacy_add_clamps(bool ipv6, const char *table, struct lb_clamps *to)
{
	LB_AUTO(legacy_free) struct legacy_table t = {.ipv6 = ipv6};
	LB_AUTO_FREE bool *seen = NULL;

	if (!legacy_read(&t, table))
		return false;
	seen = calloc(t.info.size / LEGACY_ALIGN + 1, sizeof(*seen));
	for (unsigned int hook = 0; seen && t.all && hook < NF_INET_NUMHOOKS; hook++)
		if (hook != NF_INET_FORWARD && legacy_uses_hook(&t.info, hook))
			legacy_find_clamps(&t, t.info.hook_entry[hook], t.info.underflow[hook],
					   seen, to);
	return seen;
}

void lb_iptables_add_clamps(struct lb_clamps *to)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++)
		if (!legacy_is_absent(ipv6) && (!legacy_add_clamps(ipv6, "mangle", to) ||
						!legacy_add_clamps(ipv6, "filter", to)))
			lb_clamps_add(to, ipv6, &(struct lb_clamp){});
}
