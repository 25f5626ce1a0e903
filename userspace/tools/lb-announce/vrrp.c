/* SPDX-License-Identifier: MIT */
/*
 * Writes keepalived's file. Each address has an instance of its own, because a Service may have its
 * pods on some nodes only. The file has only the addresses that this node may take, so keepalived
 * needs no script.
 */
#include <net/if.h>
#include <string.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "host/assignments.h"
#include "host/netlink.h"
#include "host/networks.h"
#include "tools/common/announcing.h"
#include "tools/lb-announce/method.h"

/*
 * The multicast groups are not those of VRRP, so that an equal id never disturbs the network's
 * routers. Switches flood the IPv4 ones (RFC 4541).
 */
#define FIRST_GROUP 160u
/* A reload restarts the timers of all backups, which then need 1.8 s to notice a missing master. */
#define RELOAD_MS 2500u

#define LOOPBACK 1

#define OWNER        255u /* with this priority, an instance is master at once */
#define PRIORITY_MIN 100u
#define PRIORITIES   100u

struct printer {
	struct lb_announce_task *task;
	FILE *to;
	struct lb_assignment *own; /* the addresses of this host's interfaces */
	size_t own_count;
	int err;
	/* For the last address: the interface that gets it, and the one for VRRP's messages. */
	struct lb_netlink_iface device, voice;
};

static void vrrp_on_assignment(void *printer, const struct lb_assignment *a)
{
	struct printer *p = printer;

	if (a->ifindex != LOOPBACK)
		p->err = p->err ?: LB_ARRAY_APPEND(p->own, p->own_count, *a);
}

/* Returns the index of the interface that has <addr>, or 0. */
static uint32_t vrrp_find_holder(const struct printer *p, const struct lb_addr *addr)
{
	for (size_t i = 0; p->own && i < p->own_count; i++)
		if (lb_addr_equal(&p->own[i].addr, addr))
			return p->own[i].ifindex;
	return 0;
}

static uint32_t vrrp_choose_interface(const struct printer *p, const struct lb_addr *addr)
{
	const struct lb_announce_options *o = p->task->options;
	const struct lb_assignment *best = NULL;

	if (*o->interface)
		return if_nametoindex(o->interface);
	for (const struct lb_assignment *a = p->own; a && a < p->own + p->own_count; a++)
		if (lb_network_has(&a->network, addr) && !lb_addr_equal(&a->addr, addr) &&
		    (!best || a->network.bits > best->network.bits))
			best = a;
	return best ? best->ifindex : vrrp_find_holder(p, &o->address);
}

/* VRRP needs a sender: for IPv6 a link-local address. */
static bool vrrp_has_sender(const struct printer *p, uint32_t ifindex, const struct lb_addr *addr)
{
	for (const struct lb_assignment *a = p->own; a && a < p->own + p->own_count; a++)
		if (a->ifindex == ifindex && !lb_announce_task_has(p->task, &a->addr) &&
		    a->addr.sa.sa_family == addr->sa.sa_family &&
		    (addr->sa.sa_family == AF_INET ||
		     IN6_IS_ADDR_LINKLOCAL(&a->addr.in6.sin6_addr)))
			return true;
	return false;
}

/*
 * False: keepalived would refuse the whole file. It waits by itself for a link to come up.
 * <ret> has the last interface, or is all zero.
 */
static bool vrrp_check_interface(const struct printer *p, uint32_t ifindex,
				 struct lb_netlink_iface *ret)
{
	const struct lb_announce_options *o = p->task->options;
	const char *problem = NULL;

	if (!ifindex || (ret->ifindex != ifindex && lb_netlink_iface(ifindex, ret))) {
		lb_announce_complain(p->task, "this host has no interface %s%s",
				     *o->interface ? "named " : "with the address ",
				     *o->interface ? o->interface : LB_ANNOUNCE_HOST(&o->address));
		return false;
	}
	if (!ret->framed || ret->loopback)
		problem = "is no Ethernet";
	else if (!lb_netlink_is_plain_name(ret->name))
		problem = "has a name that keepalived cannot read";
	if (problem) {
		lb_announce_complain(p->task, "the interface %s %s", ret->name, problem);
		return false;
	}
	if (!ret->up || !ret->carrier)
		lb_announce_complain(p->task, "the interface %s has no link", ret->name);
	return true;
}

/* If the interface has no address of its own, as a VLAN may, VRRP uses that of the node. */
static bool vrrp_find_interfaces(struct printer *p, const struct lb_addr *addr)
{
	const uint32_t device = vrrp_choose_interface(p, addr);
	const uint32_t voice = vrrp_has_sender(p, device, addr)
				       ? device
				       : vrrp_find_holder(p, &p->task->options->address);

	if (!vrrp_check_interface(p, device, &p->device) ||
	    !vrrp_check_interface(p, voice, &p->voice))
		return false;
	if (!vrrp_has_sender(p, voice, addr))
		lb_announce_complain(p->task, "the interface %s has no %s address", p->device.name,
				     addr->sa.sa_family == AF_INET ? "IPv4" : "link-local IPv6");
	return true;
}

/* Each node prefers other addresses, so nodes that start together divide the pool. */
static uint32_t vrrp_priority(const struct printer *p, const struct lb_addr *addr)
{
	uint8_t both[32];

	if (p->task->inherits && vrrp_find_holder(p, addr))
		return OWNER;
	lb_addr_to_bytes(addr, both);
	lb_addr_to_bytes(&p->task->options->address, both + 16);
	return PRIORITY_MIN + lb_hash_mix(lb_hash(both, sizeof(both))) % PRIORITIES;
}

/*
 * With nopreempt, a node that returns does not take an address back. The first comment has the
 * number. The others have the indexes of the interfaces, because keepalived needs a reload when one
 * is created anew.
 */
static void vrrp_print_instance(const struct printer *p, const struct lb_addr *addr,
				uint32_t number)
{
	const uint32_t priority = vrrp_priority(p, addr);
	const char *host = LB_ANNOUNCE_HOST(addr);

	fprintf(p->to,
		"vrrp_instance %s { # %u\n"
		"    interface %s # %u\n"
		"    mcast_dst_ip %s%u\n"
		"    virtual_router_id %u\n"
		"    advert_int 0.5\n"
		"    priority %u\n"
		"%s"
		"    virtual_ipaddress {\n"
		"        %s dev %s # %u\n"
		"    }\n"
		"}\n",
		host, number, p->voice.name, p->voice.ifindex,
		addr->sa.sa_family == AF_INET ? "224.0.0." : "ff02::4747:",
		FIRST_GROUP + number / LB_ANNOUNCING_GROUP_IDS,
		1 + number % LB_ANNOUNCING_GROUP_IDS, priority,
		priority == OWNER ? "" : "    nopreempt\n", host, p->device.name,
		p->device.ifindex);
}

/* The instances have the order of lb-kube's file. An address that it lacks is being withdrawn. */
static void vrrp_print_instances(struct printer *p)
{
	LB_AUTO_FCLOSE FILE *ids = fopen(LB_ANNOUNCING_IDS, "re");
	char line[2 * LB_ADDR_STR_MAX];

	if (!ids)
		p->task->err = -errno;
	while (ids && fgets(line, sizeof(line), ids)) {
		char *number = line;
		const char *host = strsep(&number, " ");
		struct lb_addr addr;

		if (number && lb_announce_parse_host(host, &addr) &&
		    lb_announce_task_has(p->task, &addr) && vrrp_find_interfaces(p, &addr))
			vrrp_print_instance(p, &addr, strtoul(number, NULL, 10));
	}
}

/*
 * After a split network, the rightful master must be the last to announce an address. A neighbour
 * that has missed an announcement would keep sending to the wrong node, so they are repeated.
 * The empty block keeps keepalived's process for VRRP running while there is no address.
 */
static void vrrp_print(struct lb_announce_task *t, FILE *to)
{
	struct printer p = {t, to};

	t->err = lb_host_each_assignment(vrrp_on_assignment, &p) ?: p.err;
	fputs("global_defs {\n"
	      "    vrrp_version 3\n"
	      "    vrrp_higher_prio_send_advert true\n"
	      "    vrrp_garp_master_refresh 5\n"
	      "    max_auto_priority -1\n"
	      "    dynamic_interfaces\n"
	      "}\n"
	      "static_ipaddress {\n"
	      "}\n",
	      to);
	if (t->count && !t->err)
		vrrp_print_instances(&p);
	free(p.own);
}

/*
 * Whether an address has got another number. At a reload, keepalived matches instances by their
 * ids. It may add the address for its new instance, and then delete it for the old one
 * (clear_diff_vrrp()). The master would never notice.
 */
static bool vrrp_is_renumbered(const char *before, const char *after)
{
	const char *end = before + strlen(before);

	for (const char *line = after; (line = strstr(line, "vrrp_instance ")); line++) {
		const char *old = memmem(before, end - before, line, strcspn(line, "#"));

		if (old && strncmp(old, line, strcspn(line, "\n") + 1))
			return true;
	}
	return false;
}

const struct lb_announce_method lb_announce_vrrp = {
	.file = "keepalived.conf",
	.command =
		(const char *const[]){"keepalived", "--dont-fork", "--dont-respawn", "--vrrp",
				      "--log-console", "--no-syslog", "--use-file=keepalived.conf",
				      "--pid=./keepalived.pid", "--vrrp_pid=./vrrp.pid", NULL},
	.litter = (const char *const[]){"keepalived.pid", "vrrp.pid", NULL},
	.reload_ms = RELOAD_MS,
	.print = vrrp_print,
	.needs_restart = vrrp_is_renumbered,
};
