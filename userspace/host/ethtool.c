/* SPDX-License-Identifier: MIT */
/* See ethtool.h. Only the names of features are the same in all kernels. */
#include "host/ethtool.h"

#include <errno.h>
#include <net/if.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <sys/ioctl.h>
#include <sys/socket.h>

#include <linux/ethtool.h>
#include <linux/sockios.h>

#include "base/cleanup.h"

#define BLOCKS_MAX 8u /* of 32 features each; Linux 6.12 has two */
#define LO         1u /* the ifindex of lo in every namespace */

static const char *const names[LB_FEATURES] = {"rx-lro", "rx-gro-list", "rx-gro-hw"};

union blocks {
	struct ethtool_gfeatures head;
	char room[sizeof(struct ethtool_gfeatures) +
		  BLOCKS_MAX * sizeof(struct ethtool_get_features_block)];
};

static bool features_ask(const struct lb_features *f, const char *interface, void *command)
{
	struct ifreq ifr = {.ifr_data = command};

	snprintf(ifr.ifr_name, sizeof(ifr.ifr_name), "%s", interface);
	return !ioctl(f->fd, SIOCETHTOOL, &ifr);
}

int lb_features_open(struct lb_features *f)
{
	struct ethtool_gfeatures blocks = {.cmd = ETHTOOL_GFEATURES};
	LB_AUTO_FREE struct ethtool_gstrings *all = NULL;
	char lo[IF_NAMESIZE];

	memset(f->bits, -1, sizeof(f->bits));
	f->fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	if (f->fd < 0 || !if_indextoname(LO, lo))
		return -errno;
	if (!features_ask(f, lo, &blocks))
		return 0;
	all = calloc(1, sizeof(*all) + (size_t)blocks.size * 32 * ETH_GSTRING_LEN);
	if (!all)
		return -ENOMEM;
	all->cmd = ETHTOOL_GSTRINGS;
	all->string_set = ETH_SS_FEATURES;
	if (!features_ask(f, lo, all))
		return -errno;
	for (size_t bit = 0; bit < all->len && bit / 32 < BLOCKS_MAX; bit++)
		for (size_t i = 0; i < LB_FEATURES; i++)
			if (!strcmp((const char *)all->data + bit * ETH_GSTRING_LEN, names[i]))
				f->bits[i] = (int)bit;
	return 0;
}

void lb_features_close(struct lb_features *f)
{
	lb_cleanup_close(&f->fd);
}

unsigned int lb_features_of(const struct lb_features *f, const char *interface)
{
	union blocks now = {.room = {}};
	unsigned int on = 0;

	now.head.cmd = ETHTOOL_GFEATURES;
	now.head.size = BLOCKS_MAX;
	if (!features_ask(f, interface, &now))
		return 0;
	for (size_t i = 0; i < LB_FEATURES; i++)
		if (f->bits[i] >= 0 &&
		    now.head.features[f->bits[i] / 32].active >> f->bits[i] % 32 & 1)
			on |= 1u << i;
	return on;
}
