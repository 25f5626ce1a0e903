/* SPDX-License-Identifier: MIT */
/* See masquerade.h. */
#include "host/masquerade.h"

#include <string.h>
#include <unistd.h>

#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>

#include "host/netlink_ask.h"
#include "host/nftables.h"
#include "host/port_rules.h"

static int masquerade_on_chain(const struct nlmsghdr *n, void *found)
{
	const struct nlattr *type =
		lb_netlink_attribute(n, sizeof(struct nfgenmsg), NFTA_CHAIN_TYPE);

	if (type && !mnl_attr_validate(type, MNL_TYPE_NUL_STRING) &&
	    !strcmp(mnl_attr_get_str(type), "nat"))
		*(bool *)found = true;
	return MNL_CB_OK;
}

static bool masquerade_has_chain(struct lb_masquerade *m)
{
	uint32_t generation;

	if (lb_nftables_generation(&generation))
		return true;
	if (!m->known || generation != m->generation) {
		m->has_chain = false;
		m->known = !lb_nftables_dump(NFT_MSG_GETCHAIN, masquerade_on_chain, &m->has_chain);
		m->generation = generation;
	}
	return m->has_chain || !m->known;
}

/* Open vSwitch and TC's action `ct` translate without a hook of netfilter. */
static bool masquerade_has_module(void)
{
	return !access("/sys/module/openvswitch", F_OK) || !access("/sys/module/act_ct", F_OK);
}

bool lb_masquerade_is_possible(struct lb_masquerade *m)
{
	return masquerade_has_chain(m) || lb_port_rules_may_have_legacy_nat() ||
	       masquerade_has_module();
}
