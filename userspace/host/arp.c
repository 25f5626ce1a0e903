/* SPDX-License-Identifier: MIT */
/* See arp.h, and arp_ignore() and arp_solicit() in the kernel's net/ipv4/arp.c. */
#include "host/arp.h"

#include <errno.h>
#include <net/if.h>
#include <stdio.h>
#include <string.h>

#include <linux/ip.h>
#include <linux/rtnetlink.h>

#include "base/cleanup.h"
#include "host/assignments.h"
#include "host/netlink_ask.h"
#include "host/sysctl.h"

#define RECORD_MAX 128 /* ALTIFNAMSIZ */
/* With the mark and the interface's index, because a name must be unique on the host. */
#define RECORD_HEAD "layer4-lb.%u.%d.had"

static const struct setting {
	uint16_t number;
	uint32_t least, wanted;
	const char *of_all; /* the kernel takes this one if it is greater */
} settings[] = {
	/* The usual value 1 would also hide the addresses of the host's other interfaces. */
	{IPV4_DEVCONF_ARP_IGNORE, 1, 3, "net/ipv4/conf/all/arp_ignore"},
	{IPV4_DEVCONF_ARP_ANNOUNCE, 2, 2, "net/ipv4/conf/all/arp_announce"},
};

struct task {
	uint32_t mark;
	const struct lb_addr *own; /* NULL: restore the settings */
	bool skips_veths;
	int err;
};

struct interface {
	int ifindex;
	uint32_t values[LB_ARRAY_SIZE(settings)];
	char record[RECORD_MAX]; /* "": it has none */
};

static struct nlmsghdr *arp_request(void *buf, uint16_t type, uint16_t flags, int ifindex)
{
	struct nlmsghdr *n = lb_netlink_request(buf, type, flags);
	struct ifinfomsg *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));

	m->ifi_index = ifindex;
	return n;
}

static int arp_set(int ifindex, const struct setting *s, uint32_t value)
{
	LB_NETLINK_REQUEST buf[128];
	struct nlmsghdr *n = arp_request(buf, RTM_SETLINK, NLM_F_ACK, ifindex);
	struct nlattr *families = mnl_attr_nest_start(n, IFLA_AF_SPEC);
	struct nlattr *inet = mnl_attr_nest_start(n, AF_INET);
	struct nlattr *values = mnl_attr_nest_start(n, IFLA_INET_CONF);

	mnl_attr_put_u32(n, s->number, value);
	mnl_attr_nest_end(n, values);
	mnl_attr_nest_end(n, inet);
	mnl_attr_nest_end(n, families);
	return lb_netlink_ask(NETLINK_ROUTE, n, NULL, NULL);
}

static int arp_change_record(const struct interface *i, uint16_t type)
{
	LB_NETLINK_REQUEST buf[128 + RECORD_MAX];
	struct nlmsghdr *n = arp_request(buf, type, NLM_F_ACK, i->ifindex);
	struct nlattr *names = mnl_attr_nest_start(n, IFLA_PROP_LIST);

	mnl_attr_put_strz(n, IFLA_ALT_IFNAME, i->record);
	mnl_attr_nest_end(n, names);
	return lb_netlink_ask(NETLINK_ROUTE, n, NULL, NULL);
}

/* Gives setting number <k> its recorded value, if it still has ours. */
static int arp_undo(const struct interface *i, size_t k)
{
	const char *at = strchr(i->record, '=');

	for (size_t skipped = 0; at && skipped < k; skipped++)
		at = strchr(at + 1, '=');
	if (!at || i->values[k] != settings[k].wanted)
		return 0;
	return arp_set(i->ifindex, &settings[k], (uint32_t)strtoul(at + 1, NULL, 10));
}

static int arp_hide_one(struct interface *i, size_t k, const char *head)
{
	const struct setting *s = &settings[k];
	int err = 0;

	/* Our value would weaken a later one for all interfaces, such as kube-proxy's strictARP. */
	if (lb_sysctl_number(s->of_all, 0) >= (int)s->least)
		return s->wanted > s->least ? arp_undo(i, k) : 0;
	if (i->values[k] >= s->least)
		return 0;
	if (!*i->record) {
		(void)snprintf(i->record, sizeof(i->record), "%.40s.arp_ignore=%u.arp_announce=%u",
			       head, i->values[0], i->values[1]);
		err = arp_change_record(i, RTM_NEWLINKPROP);
	}
	return err ?: arp_set(i->ifindex, s, s->wanted);
}

/* Without <head>, restores the interface. */
static int arp_change(struct interface *i, const char *head)
{
	int err = 0;

	for (size_t k = 0; k < LB_ARRAY_SIZE(settings) && !err; k++)
		err = head ? arp_hide_one(i, k, head) : arp_undo(i, k);
	return err || head || !*i->record ? err : arp_change_record(i, RTM_DELLINKPROP);
}

static void arp_find_record(const struct nlattr *names, const char *head, char ret[RECORD_MAX])
{
	const struct nlattr *name;

	mnl_attr_for_each_nested(name, names)
	{
		if (!strncmp(mnl_attr_get_str(name), head, strlen(head)))
			(void)snprintf(ret, RECORD_MAX, "%s", mnl_attr_get_str(name));
	}
}

static bool arp_is_skipped(const struct task *t, const struct nlmsghdr *n)
{
	const struct nlattr *kind = lb_netlink_inside(
		lb_netlink_attribute(n, sizeof(struct ifinfomsg), IFLA_LINKINFO), IFLA_INFO_KIND);

	return t->skips_veths && (lb_netlink_attribute(n, sizeof(struct ifinfomsg), IFLA_MASTER) ||
				  (kind && !strcmp(mnl_attr_get_str(kind), "veth")));
}

static int arp_on_interface(const struct nlmsghdr *n, void *task)
{
	const struct ifinfomsg *m = mnl_nlmsg_get_payload(n);
	const struct nlattr *names = lb_netlink_attribute(n, sizeof(*m), IFLA_PROP_LIST);
	const struct nlattr *values = lb_netlink_inside(
		lb_netlink_inside(lb_netlink_attribute(n, sizeof(*m), IFLA_AF_SPEC), AF_INET),
		IFLA_INET_CONF);
	struct interface i = {m->ifi_index};
	struct task *t = task;
	char head[RECORD_MAX];
	int err;

	if (!values || m->ifi_flags & (IFF_LOOPBACK | IFF_NOARP) || arp_is_skipped(t, n))
		return MNL_CB_OK;
	for (size_t k = 0; k < LB_ARRAY_SIZE(settings); k++)
		i.values[k] = ((uint32_t *)mnl_attr_get_payload(values))[settings[k].number - 1];
	(void)snprintf(head, sizeof(head), RECORD_HEAD, t->mark, i.ifindex);
	if (names)
		arp_find_record(names, head, i.record);
	err = arp_change(&i, t->own ? head : NULL);
	if (!t->err && err != -ENODEV)
		t->err = err;
	return MNL_CB_OK;
}

static void arp_on_assignment(void *task, const struct lb_assignment *a)
{
	LB_NETLINK_REQUEST buf[64];
	struct task *t = task;
	int err;

	if (a->addr.sa.sa_family != AF_INET || a->host_scope ||
	    (a->network.bits == 32 && !lb_addr_equal(&a->addr, t->own)))
		return;
	err = lb_netlink_ask(NETLINK_ROUTE,
			     arp_request(buf, RTM_GETLINK, NLM_F_ACK, (int)a->ifindex),
			     arp_on_interface, t);
	if (!t->err && err != -ENODEV)
		t->err = err;
}

static int arp_visit_all(struct task *t)
{
	LB_NETLINK_REQUEST buf[64];
	struct nlmsghdr *n = arp_request(buf, RTM_GETLINK, NLM_F_DUMP, 0);

	mnl_attr_put_u32(n, IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS);
	return lb_netlink_dump(NETLINK_ROUTE, n, arp_on_interface, NULL, t) ?: t->err;
}

/* A spare card without an address answers too. */
int lb_arp_hide_loopback(uint32_t mark, const struct lb_addr *own)
{
	struct task t = {mark, own};
	int err = lb_host_each_assignment(arp_on_assignment, &t);

	t.skips_veths = true;
	err = err ?: arp_visit_all(&t);
	/* Pods come and go during the lists. The next call sees what this one has missed. */
	return err == -EINTR ? t.err : err;
}

int lb_arp_restore(uint32_t mark)
{
	return arp_visit_all(&(struct task){mark});
}
