/* SPDX-License-Identifier: MIT */
/* See networks.h. */
#include "cluster/passing/networks.h"

#include <string.h>

#include "base/cleanup.h"

/* The first three are networks, and get the room in this order. */
enum role { ROLE_ADDRESSED, ROLE_UNADDRESSED, ROLE_INNER, ROLE_VRRP, ROLE_STUB };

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

static bool networks_has_only_pairs(const struct lb_passing_host *host, uint32_t bridge)
{
	for (size_t n = 0; n < host->count; n++)
		if (host->ifaces[n].master == bridge && !lb_iface_is_pair(&host->ifaces[n]))
			return false;
	return true;
}

static enum role networks_role_of(const struct lb_passing_host *host, size_t n)
{
	const struct lb_netlink_iface *i = &host->ifaces[n];

	if (networks_is_vrrp(i, host->ifaces, host->attached))
		return ROLE_VRRP;
	if (host->extents[n] == LB_EXTENT_HOSTS && lb_iface_is_pair(i))
		return ROLE_STUB;
	if (host->extents[n] == LB_EXTENT_SUBNET && i->bridge &&
	    networks_has_only_pairs(host, i->ifindex))
		return ROLE_INNER;
	return i->addressed ? ROLE_ADDRESSED : ROLE_UNADDRESSED;
}

static void networks_add(struct lb_passing_networks *to, const struct lb_netlink_iface *i,
			 enum role role)
{
	struct lb_passing_iface *added = &to->all[to->count];

	if (!i->carrier || !lb_mac_word_of(i->mac))
		return;
	if (to->count == LB_PASSING_NETWORKS) {
		to->too_many |= role == ROLE_ADDRESSED;
		return;
	}
	*added = (struct lb_passing_iface){i->ifindex, lb_mac_word_of(i->mac)};
	memcpy(added->name, i->name, sizeof(added->name));
	added->inner = role == ROLE_INNER;
	to->count++;
}

void lb_passing_networks_choose(struct lb_passing_networks *ret, const struct lb_passing_host *host)
{
	*ret = (struct lb_passing_networks){};
	for (size_t n = 0; n < host->attached; n++) {
		const struct lb_netlink_iface *i = &host->ifaces[n];
		const enum role role = networks_role_of(host, n);

		if (role == ROLE_VRRP && ret->vrrp_count < LB_ARRAY_SIZE(ret->vrrp))
			ret->vrrp[ret->vrrp_count++] =
				(struct lb_passing_vrrp){i->ifindex, i->lower};
		if (role == ROLE_STUB && ret->stubs_count < LB_ARRAY_SIZE(ret->stubs))
			ret->stubs[ret->stubs_count++] = i->ifindex;
	}
	for (enum role role = ROLE_ADDRESSED; role <= ROLE_INNER; role++)
		for (size_t n = 0; n < host->attached; n++)
			if (networks_role_of(host, n) == role)
				networks_add(ret, &host->ifaces[n], role);
}
