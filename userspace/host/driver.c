/* SPDX-License-Identifier: MIT */
/* See driver.h. */
#include "host/driver.h"

#include <net/if.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <linux/ethtool.h>
#include <linux/genetlink.h>
#include <linux/sockios.h>

#include "base/cleanup.h"
#include "host/netlink_ask.h"

/* include/uapi/linux/netdev.h, which Debian 12 lacks. */
#define NETDEV_CMD_DEV_GET        1
#define NETDEV_A_DEV_IFINDEX      1
#define NETDEV_A_DEV_XDP_FEATURES 3

const char *lb_driver_losing_offload(const char *interface)
{
	static const char *const drivers[] = {"veth", "virtio_net"};
	LB_AUTO_CLOSE int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	struct ethtool_drvinfo info = {.cmd = ETHTOOL_GDRVINFO};
	struct ifreq ifr = {.ifr_data = (void *)&info};

	snprintf(ifr.ifr_name, sizeof(ifr.ifr_name), "%s", interface);
	if (fd < 0 || ioctl(fd, SIOCETHTOOL, &ifr))
		return NULL;
	for (size_t i = 0; i < LB_ARRAY_SIZE(drivers); i++)
		if (!strncmp(info.driver, drivers[i], sizeof(info.driver)))
			return drivers[i];
	return NULL;
}

static struct nlmsghdr *driver_request(void *buf, uint16_t family, uint8_t command)
{
	struct nlmsghdr *n = lb_netlink_request(buf, family, NLM_F_ACK);
	struct genlmsghdr *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));

	*m = (struct genlmsghdr){.cmd = command, .version = 1};
	return n;
}

static int driver_on_family(const struct nlmsghdr *n, void *ret)
{
	const struct nlattr *a;

	mnl_attr_for_each(a, n, sizeof(struct genlmsghdr))
	{
		if (mnl_attr_get_type(a) == CTRL_ATTR_FAMILY_ID)
			*(uint16_t *)ret = mnl_attr_get_u16(a);
	}
	return MNL_CB_OK;
}

uint16_t lb_driver_family(void)
{
	LB_NETLINK_REQUEST buf[64] = {};
	struct nlmsghdr *n = driver_request(buf, GENL_ID_CTRL, CTRL_CMD_GETFAMILY);
	uint16_t family = 0;

	mnl_attr_put_strz(n, CTRL_ATTR_FAMILY_NAME, "netdev");
	(void)lb_netlink_ask(NETLINK_GENERIC, n, driver_on_family, &family);
	return family;
}

static int driver_on_features(const struct nlmsghdr *n, void *ret)
{
	const struct nlattr *a;

	mnl_attr_for_each(a, n, sizeof(struct genlmsghdr))
	{
		if (mnl_attr_get_type(a) == NETDEV_A_DEV_XDP_FEATURES)
			*(unsigned int *)ret = mnl_attr_get_u64(a) & LB_DRIVER_XDP_ALL;
	}
	return MNL_CB_OK;
}

unsigned int lb_driver_xdp_features(uint16_t family, uint32_t ifindex)
{
	LB_NETLINK_REQUEST buf[64];
	struct nlmsghdr *n = driver_request(buf, family, NETDEV_CMD_DEV_GET);
	unsigned int features = LB_DRIVER_XDP_ALL;

	mnl_attr_put_u32(n, NETDEV_A_DEV_IFINDEX, ifindex);
	if (family)
		(void)lb_netlink_ask(NETLINK_GENERIC, n, driver_on_features, &features);
	return features;
}
