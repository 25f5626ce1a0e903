/* SPDX-License-Identifier: MIT */
/* See networks.h. */
#include "passing/networks.h"

#include <string.h>

#include "base/cleanup.h"

/* RFC 5798, 7.3. keepalived can use another address, and then usually keeps its own name. */
static bool networks_looks_like_vrrp(const struct lb_netlink_iface *i)
{
	static const uint8_t iana[] = {0x00, 0x00, 0x5e, 0x00};

	return !strcmp(i->kind, "macvlan") &&
	       ((!memcmp(i->mac, iana, sizeof(iana)) && (i->mac[4] == 1 || i->mac[4] == 2)) ||
		!strncmp(i->name, "vrrp", strlen("vrrp")));
}

static bool networks_is_vrrp(const struct lb_netlink_iface *i, const struct lb_netlink_iface *all,
			     size_t count)
{
	for (size_t n = 0; networks_looks_like_vrrp(i) && n < count; n++)
		if (all[n].ifindex == i->lower)
			return true;
	return false;
}

static void networks_add(struct lb_passing_networks *to, const struct lb_netlink_iface *i)
{
	struct lb_passing_iface *added = &to->all[to->count];

	if (!i->carrier || !lb_mac_word_of(i->mac))
		return;
	if (to->count == LB_PASSING_NETWORKS) {
		to->too_many |= i->addressed;
		return;
	}
	*added = (struct lb_passing_iface){i->ifindex, lb_mac_word_of(i->mac)};
	memcpy(added->name, i->name, sizeof(added->name));
	to->count++;
}

void lb_passing_networks_choose(struct lb_passing_networks *ret,
				const struct lb_netlink_iface *ifaces, size_t count)
{
	const struct lb_netlink_iface *i, *end = ifaces + count;

	*ret = (struct lb_passing_networks){};
	for (i = ifaces; i < end; i++) {
		if (!networks_is_vrrp(i, ifaces, count)) {
			if (i->addressed)
				networks_add(ret, i);
		} else if (ret->vrrp_count < LB_ARRAY_SIZE(ret->vrrp)) {
			ret->vrrp[ret->vrrp_count++] =
				(struct lb_passing_vrrp){i->ifindex, i->lower};
		}
	}
	/* Most interfaces without an address lead to containers, so they get what is left. */
	for (i = ifaces; i < end; i++)
		if (!i->addressed && !networks_is_vrrp(i, ifaces, count))
			networks_add(ret, i);
}
