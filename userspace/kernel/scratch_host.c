/* SPDX-License-Identifier: MIT */
/* See scratch_host.h. This file must never change anything in the namespaces of the host. */
#include "kernel/scratch_host.h"

#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <net/if.h>
#include <sched.h>
#include <string.h>
#include <sys/mount.h>

#include <linux/rtnetlink.h>
#include <linux/veth.h>

#include "base/cleanup.h"
#include "host/netlink_ask.h"
#include "kernel/note.h"
#include "kernel/pin.h"

/* The name of both ends of the link. */
#define LINK "selftest"

#define CREATE (NLM_F_CREATE | NLM_F_EXCL | NLM_F_ACK)

static int scratch_hide_files(void)
{
	static const char *const folders[] = {"/run", LB_PIN_ROOT};

	if (unshare(CLONE_NEWNS) || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL))
		return -errno;
	for (size_t i = 0; i < LB_ARRAY_SIZE(folders); i++)
		if (mount("tmpfs", folders[i], "tmpfs", MS_NOSUID | MS_NODEV, "mode=0700") &&
		    errno != ENOENT)
			return -errno;
	return 0;
}

/* Moves to a new network namespace. Returns a descriptor of it, or -errno. */
static int scratch_new_network(void)
{
	int fd = unshare(CLONE_NEWNET) ? -1 : open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC);

	return fd < 0 ? -errno : fd;
}

/* Makes the link from this network namespace to <other>. */
static int scratch_add_link(int other)
{
	LB_NETLINK_REQUEST buf[256];
	struct nlmsghdr *h = lb_netlink_request(buf, RTM_NEWLINK, CREATE);
	struct nlattr *info, *data, *peer;

	mnl_nlmsg_put_extra_header(h, sizeof(struct ifinfomsg));
	mnl_attr_put_strz(h, IFLA_IFNAME, LINK);
	info = mnl_attr_nest_start(h, IFLA_LINKINFO);
	mnl_attr_put_strz(h, IFLA_INFO_KIND, "veth");
	data = mnl_attr_nest_start(h, IFLA_INFO_DATA);
	peer = mnl_attr_nest_start(h, VETH_INFO_PEER);
	mnl_nlmsg_put_extra_header(h, sizeof(struct ifinfomsg));
	mnl_attr_put_strz(h, IFLA_IFNAME, LINK);
	mnl_attr_put_u32(h, IFLA_NET_NS_FD, (uint32_t)other);
	mnl_attr_nest_end(h, peer);
	mnl_attr_nest_end(h, data);
	mnl_attr_nest_end(h, info);
	return lb_netlink_ask(NETLINK_ROUTE, h, NULL, NULL);
}

static int scratch_set_up(const char *name)
{
	LB_NETLINK_REQUEST buf[128];
	struct nlmsghdr *h = lb_netlink_request(buf, RTM_SETLINK, NLM_F_ACK);
	struct ifinfomsg *link = mnl_nlmsg_put_extra_header(h, sizeof(*link));

	link->ifi_flags = link->ifi_change = IFF_UP;
	mnl_attr_put_strz(h, IFLA_IFNAME, name);
	return lb_netlink_ask(NETLINK_ROUTE, h, NULL, NULL);
}

/* Gives this end of the link its address, and sets it up. */
static int scratch_configure(const char *address)
{
	LB_NETLINK_REQUEST buf[128];
	struct nlmsghdr *h = lb_netlink_request(buf, RTM_NEWADDR, CREATE);
	struct ifaddrmsg *a = mnl_nlmsg_put_extra_header(h, sizeof(*a));
	int err;

	*a = (struct ifaddrmsg){
		.ifa_family = AF_INET, .ifa_prefixlen = 24, .ifa_index = if_nametoindex(LINK)};
	mnl_attr_put_u32(h, IFA_LOCAL, inet_addr(address));
	err = lb_netlink_ask(NETLINK_ROUTE, h, NULL, NULL);
	if (!err)
		err = scratch_set_up("lo");
	return err ? err : scratch_set_up(LINK);
}

static int scratch_make_sockets(int *fds, size_t count)
{
	for (size_t i = 0; i < count; i++) {
		fds[i] = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, IPPROTO_TCP);
		if (fds[i] < 0)
			return -errno;
	}
	return 0;
}

int lb_scratch_host_enter(int *fds, size_t count, char *detail, size_t size)
{
	LB_AUTO_CLOSE int own = scratch_new_network(), peers = -1;
	const struct lb_note note = {detail, size};
	int err;

	if (own == -EPERM)
		return lb_note(note, own,
			       "a network for the test needs CAP_SYS_ADMIN: run it as root");
	peers = own < 0 ? own : scratch_new_network();
	if (peers < 0)
		return lb_note(note, peers, "no network namespace: %s", strerror(-peers));
	err = scratch_hide_files();
	if (err)
		return lb_note(note, err, "no mount namespace: %s", strerror(-err));
	err = scratch_add_link(own);
	if (err)
		return lb_note(note, err, "no veth device: %s", strerror(-err));
	err = scratch_configure(LB_SCRATCH_PEER);
	if (!err)
		err = scratch_make_sockets(fds, count);
	if (!err)
		err = setns(own, CLONE_NEWNET) ? -errno : scratch_configure(LB_SCRATCH_OWN);
	return err ? lb_note(note, err, "no network for the test: %s", strerror(-err)) : 0;
}
