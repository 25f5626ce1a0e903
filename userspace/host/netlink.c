/* SPDX-License-Identifier: MIT */
/*
 * netlink: reads interfaces, addresses, filters and policy rules from the kernel. They decide where
 * programs are attached and what the programs may do. The code reads the kernel's whole answer
 * every time instead of keeping a copy up to date, so that it misses nothing for long. It must
 * never change anything, except for adding a clsact qdisc.
 */
#include "host/netlink.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>

#include <linux/if_arp.h>
#include <linux/if_bonding.h>
#include <linux/ipv6.h>
#include <linux/pkt_cls.h>
#include <linux/pkt_sched.h>
#include <linux/rtnetlink.h>

#include "host/assignments.h"
#include "host/netlink_ask.h"

/* --- interfaces and addresses ----------------------------------------------------------------- */

struct ifaces {
	struct lb_netlink_iface *all;
	size_t count, max;
};

static void netlink_forget_ifaces(void *arg)
{
	struct ifaces *to = arg;

	to->count = 0;
}

/* Reads the MTU for IPv6 from IFLA_AF_SPEC, which has a part for each address family. */
static uint32_t netlink_read_ipv6_mtu(const struct nlattr *families)
{
	const struct nlattr *family, *a;

	mnl_attr_for_each_nested(family, families)
	{
		if (mnl_attr_get_type(family) != AF_INET6)
			continue;
		mnl_attr_for_each_nested(a, family)
		{
			const uint32_t *conf = mnl_attr_get_payload(a);

			if (mnl_attr_get_type(a) == IFLA_INET6_CONF &&
			    mnl_attr_get_payload_len(a) > DEVCONF_MTU6 * sizeof(*conf))
				return conf[DEVCONF_MTU6];
		}
	}
	return 0;
}

static void netlink_read_bridge(const struct nlattr *data, struct lb_netlink_iface *i)
{
	const struct nlattr *a;

	mnl_attr_for_each_nested(a, data)
	{
		if (mnl_attr_get_type(a) == IFLA_BR_NF_CALL_IPTABLES)
			i->calls_netfilter[0] = mnl_attr_get_u8(a);
		if (mnl_attr_get_type(a) == IFLA_BR_NF_CALL_IP6TABLES)
			i->calls_netfilter[1] = mnl_attr_get_u8(a);
	}
}

static bool netlink_is_backup(const struct nlattr *info)
{
	const struct nlattr *kind = lb_netlink_inside(info, IFLA_INFO_SLAVE_KIND);
	const struct nlattr *data = lb_netlink_inside(info, IFLA_INFO_SLAVE_DATA), *state;

	if (!kind || !data || strcmp(mnl_attr_get_str(kind), "bond") != 0)
		return false;
	state = lb_netlink_inside(data, IFLA_BOND_SLAVE_STATE);
	return !state || mnl_attr_get_u8(state) != BOND_STATE_ACTIVE;
}

/* Reads IFLA_LINKINFO, where the kind of the interface comes before its data. */
static void netlink_read_kind(const struct nlattr *info, struct lb_netlink_iface *i)
{
	const struct nlattr *a;

	mnl_attr_for_each_nested(a, info)
	{
		uint16_t type = mnl_attr_get_type(a);

		if (type == IFLA_INFO_KIND) {
			strncpy(i->kind, mnl_attr_get_str(a), sizeof(i->kind) - 1);
			i->bridge = !strcmp(i->kind, "bridge");
		}
		if (type == IFLA_INFO_KIND || type == IFLA_INFO_SLAVE_KIND)
			i->in_vrf |= !strcmp(mnl_attr_get_str(a), "vrf");
		if (type == IFLA_INFO_DATA && i->bridge)
			netlink_read_bridge(a, i);
	}
	i->backup = netlink_is_backup(info);
}

static int netlink_on_link(const struct nlmsghdr *n, void *arg)
{
	const struct ifinfomsg *m = mnl_nlmsg_get_payload(n);
	struct lb_netlink_iface *i;
	struct ifaces *to = arg;
	bool elsewhere = false;
	struct nlattr *a;

	if (n->nlmsg_type != RTM_NEWLINK || to->count == to->max)
		return MNL_CB_OK;
	i = &to->all[to->count++];
	*i = (struct lb_netlink_iface){
		.ifindex = (uint32_t)m->ifi_index,
		.type = m->ifi_type,
		.loopback = m->ifi_type == ARPHRD_LOOPBACK,
		.framed = m->ifi_type == ARPHRD_LOOPBACK || m->ifi_type == ARPHRD_ETHER,
		.up = m->ifi_flags & IFF_UP,
		.carrier = m->ifi_flags & IFF_RUNNING,
	};
	mnl_attr_for_each(a, n, sizeof(*m))
	{
		if (mnl_attr_get_type(a) == IFLA_IFNAME)
			strncpy(i->name, mnl_attr_get_str(a), sizeof(i->name) - 1);
		if (mnl_attr_get_type(a) == IFLA_ADDRESS &&
		    mnl_attr_get_payload_len(a) == sizeof(i->mac))
			memcpy(i->mac, mnl_attr_get_payload(a), sizeof(i->mac));
		if (mnl_attr_get_type(a) == IFLA_MTU)
			i->mtu = mnl_attr_get_u32(a);
		if (mnl_attr_get_type(a) == IFLA_AF_SPEC)
			i->ipv6_mtu = netlink_read_ipv6_mtu(a);
		if (mnl_attr_get_type(a) == IFLA_LINKINFO)
			netlink_read_kind(a, i);
		if (mnl_attr_get_type(a) == IFLA_MASTER)
			i->master = mnl_attr_get_u32(a);
		if (mnl_attr_get_type(a) == IFLA_LINK)
			i->lower = mnl_attr_get_u32(a);
		elsewhere |= mnl_attr_get_type(a) == IFLA_LINK_NETNSID;
	}
	if (elsewhere || !strcmp(i->kind, "veth")) /* IFLA_LINK of a veth is its peer */
		i->lower = 0;
	return MNL_CB_OK;
}

static int netlink_on_address(const struct nlmsghdr *n, void *arg)
{
	const struct ifaddrmsg *m = mnl_nlmsg_get_payload(n);
	const struct ifaces *to = arg;

	if (n->nlmsg_type != RTM_NEWADDR || (m->ifa_family != AF_INET && m->ifa_family != AF_INET6))
		return MNL_CB_OK;
	if (m->ifa_family == AF_INET6 && m->ifa_scope == RT_SCOPE_LINK)
		return MNL_CB_OK;
	for (size_t i = 0; i < to->count; i++)
		if (to->all[i].ifindex == m->ifa_index)
			to->all[i].addressed = true;
	return MNL_CB_OK;
}

int lb_netlink_ifaces(struct lb_netlink_iface *ret, size_t max)
{
	struct ifaces to = {.all = ret, .max = max};
	LB_NETLINK_REQUEST buf[256];
	struct nlmsghdr *n;
	int r;

	n = lb_netlink_request(buf, RTM_GETLINK, NLM_F_DUMP);
	mnl_nlmsg_put_extra_header(n, sizeof(struct ifinfomsg));
	mnl_attr_put_u32(n, IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS);
	r = lb_netlink_dump(NETLINK_ROUTE, n, netlink_on_link, netlink_forget_ifaces, &to);
	if (r)
		return r;
	n = lb_netlink_request(buf, RTM_GETADDR, NLM_F_DUMP);
	mnl_nlmsg_put_extra_header(n, sizeof(struct ifaddrmsg));
	r = lb_netlink_dump(NETLINK_ROUTE, n, netlink_on_address, NULL, &to);
	return r ? r : (int)to.count;
}

int lb_netlink_iface(uint32_t ifindex, struct lb_netlink_iface *ret)
{
	struct ifaces to = {.all = ret, .max = 1};
	LB_NETLINK_REQUEST buf[256];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETLINK, NLM_F_ACK);
	struct ifinfomsg *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));

	m->ifi_index = (int)ifindex;
	mnl_attr_put_u32(n, IFLA_EXT_MASK, RTEXT_FILTER_SKIP_STATS);
	return lb_netlink_ask(NETLINK_ROUTE, n, netlink_on_link, &to);
}

bool lb_netlink_is_plain_name(const char *name)
{
	return !name[strspn(name,
			    "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-")];
}

struct addresses {
	void (*fn)(void *arg, const struct lb_addr *addr);
	void *arg;
};

static void netlink_on_assignment(void *arg, const struct lb_assignment *a)
{
	const struct addresses *to = arg;

	to->fn(to->arg, &a->addr);
}

int lb_netlink_addresses(void (*fn)(void *arg, const struct lb_addr *addr), void *arg)
{
	return lb_host_each_assignment(netlink_on_assignment, &(struct addresses){fn, arg});
}

/* --- filters ---------------------------------------------------------------------------------- */

struct filters {
	void (*fn)(void *arg, const struct lb_netlink_filter *f);
	void *arg;
};

static bool netlink_is_kind_bpf(const struct nlattr *kind)
{
	return kind && !strcmp(mnl_attr_get_str(kind), "bpf");
}

/*
 * Reads the program's name from a filter's name, to which libbpf gives the form "<program>:[<id>]".
 */
static void netlink_read_program(const struct nlattr *options, char *ret, size_t size)
{
	const struct nlattr *a;

	ret[0] = '\0';
	mnl_attr_for_each_nested(a, options)
	{
		const char *name = mnl_attr_get_str(a);
		size_t len = mnl_attr_get_type(a) == TCA_BPF_NAME ? strcspn(name, ":") : 0;

		if (len && len < size && !strncmp(name + len, ":[", 2)) {
			memcpy(ret, name, len);
			ret[len] = '\0';
		}
	}
}

/* False: the message is no filter. *bpf: it is of the kind "bpf". */
static bool netlink_read_filter(const struct nlmsghdr *n, struct lb_netlink_filter *ret, bool *bpf)
{
	const struct tcmsg *m = mnl_nlmsg_get_payload(n);
	const struct nlattr *kind = NULL, *options = NULL, *a;

	if (n->nlmsg_type != RTM_NEWTFILTER || !m->tcm_handle)
		return false; /* handle 0: an entry for the priority itself, not a filter */
	mnl_attr_for_each(a, n, sizeof(*m))
	{
		if (mnl_attr_get_type(a) == TCA_KIND)
			kind = a;
		if (mnl_attr_get_type(a) == TCA_OPTIONS)
			options = a;
	}
	*ret = (struct lb_netlink_filter){
		.ifindex = (uint32_t)m->tcm_ifindex,
		.handle = m->tcm_handle,
		.priority = m->tcm_info >> 16,
	};
	*bpf = netlink_is_kind_bpf(kind) && options;
	if (!*bpf)
		return true;
	netlink_read_program(options, ret->program, sizeof(ret->program));
	a = lb_netlink_inside(options, TCA_BPF_ID);
	ret->program_id = a ? mnl_attr_get_u32(a) : 0;
	return true;
}

static int netlink_on_filter(const struct nlmsghdr *n, void *arg)
{
	const struct filters *to = arg;
	struct lb_netlink_filter f;
	bool bpf;

	if (netlink_read_filter(n, &f, &bpf) && bpf)
		to->fn(to->arg, &f);
	return MNL_CB_OK;
}

/* Calls <fn> for the filters at <parent> of <ifindex>. 0, also when there are none, or -errno. */
static int netlink_dump_filters(uint32_t ifindex, enum lb_netlink_parent parent, uint32_t priority,
				mnl_cb_t fn, void (*restart)(void *arg), void *arg)
{
	static const uint32_t parents[] = {
		[LB_NETLINK_INGRESS] = TC_H_MAKE(TC_H_CLSACT, TC_H_MIN_INGRESS),
		[LB_NETLINK_EGRESS] = TC_H_MAKE(TC_H_CLSACT, TC_H_MIN_EGRESS),
		[LB_NETLINK_ROOT_QDISC] = TC_H_UNSPEC,
	};
	LB_NETLINK_REQUEST buf[256];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETTFILTER, NLM_F_DUMP);
	struct tcmsg *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));
	int r;

	m->tcm_ifindex = (int)ifindex;
	m->tcm_parent = parents[parent];
	m->tcm_info = priority << 16;
	r = lb_netlink_dump(NETLINK_ROUTE, n, fn, restart, arg);
	/*
	 * The kernel answers one of these errors when there is no clsact qdisc or no such
	 * interface.
	 */
	return r == -ENOENT || r == -EINVAL || r == -ENODEV ? 0 : r;
}

int lb_netlink_filters(uint32_t ifindex, enum lb_netlink_parent parent, uint32_t priority,
		       void (*fn)(void *arg, const struct lb_netlink_filter *f), void *arg)
{
	struct filters to = {fn, arg};

	/* There is no restart function, because callers accept the same filter twice. */
	return netlink_dump_filters(ifindex, parent, priority, netlink_on_filter, NULL, &to);
}

struct earlier {
	uint32_t priority;
	int count;
};

static int netlink_on_earlier(const struct nlmsghdr *n, void *arg)
{
	const struct tcmsg *m = mnl_nlmsg_get_payload(n);
	struct earlier *e = arg;

	if (n->nlmsg_type == RTM_NEWTFILTER && m->tcm_handle && m->tcm_info >> 16 < e->priority)
		e->count++;
	return MNL_CB_OK;
}

static void netlink_forget_earlier(void *arg)
{
	struct earlier *e = arg;

	e->count = 0;
}

int lb_netlink_filters_before(uint32_t ifindex, uint32_t priority)
{
	struct earlier e = {.priority = priority};
	int r = netlink_dump_filters(ifindex, LB_NETLINK_INGRESS, 0, netlink_on_earlier,
				     netlink_forget_earlier, &e);

	return r ? r : e.count;
}

struct search {
	bool (*counts)(const struct lb_netlink_filter *f);
	bool found;
};

static int netlink_on_searched(const struct nlmsghdr *n, void *arg)
{
	struct lb_netlink_filter f;
	struct search *s = arg;
	bool bpf;

	s->found = netlink_read_filter(n, &f, &bpf) && s->counts(&f);
	return s->found ? MNL_CB_STOP : MNL_CB_OK;
}

int lb_netlink_has_filter(uint32_t ifindex, enum lb_netlink_parent parent,
			  bool (*counts)(const struct lb_netlink_filter *f))
{
	struct search s = {.counts = counts};
	int r = netlink_dump_filters(ifindex, parent, 0, netlink_on_searched, NULL, &s);

	return r ? r : s.found;
}

/* --- qdiscs ----------------------------------------------------------------------------------- */

struct qdiscs {
	void (*fn)(void *arg, const struct lb_netlink_qdisc *q);
	void *arg;
};

static int netlink_on_qdisc(const struct nlmsghdr *n, void *arg)
{
	const struct tcmsg *m = mnl_nlmsg_get_payload(n);
	struct lb_netlink_qdisc q = {(uint32_t)m->tcm_ifindex, m->tcm_handle, ""};
	const struct qdiscs *to = arg;
	const struct nlattr *a;

	if (n->nlmsg_type != RTM_NEWQDISC)
		return MNL_CB_OK;
	mnl_attr_for_each(a, n, sizeof(*m))
	{
		if (mnl_attr_get_type(a) == TCA_KIND)
			q.kind = mnl_attr_get_str(a);
	}
	to->fn(to->arg, &q);
	return MNL_CB_OK;
}

int lb_netlink_qdiscs(void (*fn)(void *arg, const struct lb_netlink_qdisc *q), void *arg)
{
	struct qdiscs to = {fn, arg};
	LB_NETLINK_REQUEST buf[256];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETQDISC, NLM_F_DUMP);

	mnl_nlmsg_put_extra_header(n, sizeof(struct tcmsg));
	return lb_netlink_dump(NETLINK_ROUTE, n, netlink_on_qdisc, NULL, &to);
}

/*
 * This does not use bpf_tc_hook_create(), because libbpf logs a complaint when the qdisc exists
 * already. That is the usual case after the first start.
 */
int lb_netlink_clsact(uint32_t ifindex)
{
	LB_NETLINK_REQUEST buf[256];
	struct nlmsghdr *n;
	struct tcmsg *m;
	int r;

	n = lb_netlink_request(buf, RTM_NEWQDISC, NLM_F_CREATE | NLM_F_EXCL | NLM_F_ACK);
	m = mnl_nlmsg_put_extra_header(n, sizeof(*m));
	m->tcm_ifindex = (int)ifindex;
	m->tcm_parent = TC_H_CLSACT;
	m->tcm_handle = TC_H_MAKE(TC_H_CLSACT, 0);
	mnl_attr_put_strz(n, TCA_KIND, "clsact");
	r = lb_netlink_ask(NETLINK_ROUTE, n, NULL, NULL);
	return r == -EEXIST ? 0 : r;
}
