/* SPDX-License-Identifier: MIT */
/*
 * ipsec: decides whether packets may pass without asking the kernel's IPsec policies. It compares
 * addresses, ports and protocol. It ignores marks in policies, and it ignores that a policy of
 * higher priority may let the packet pass. It must never say no where the kernel might encrypt.
 */
#include "host/ipsec.h"

#include <errno.h>
#include <netinet/in.h>
#include <stdlib.h>

#include <linux/xfrm.h>

#include "base/array.h"
#include "host/netlink_ask.h"
#include "host/prefix.h"

struct policies {
	struct lb_ipsec_policy *all;
	size_t count;
	bool lacks_memory;
};

/* <out>: the selector is for packets that leave, so that its source is this host's side. */
static void ipsec_add(struct policies *to, const struct xfrm_selector *s, bool out)
{
	bool ipv6 = s->family == AF_INET6;
	const struct lb_nat_prefix ends[] = {lb_prefix_of(ipv6, &s->saddr, s->prefixlen_s),
					     lb_prefix_of(ipv6, &s->daddr, s->prefixlen_d)};
	const __be16 ports[] = {s->sport, s->dport}, masks[] = {s->sport_mask, s->dport_mask};
	uint16_t port = ntohs(ports[!out] & masks[!out]);

	if (s->proto && s->proto != IPPROTO_TCP && s->proto != IPPROTO_UDP)
		return;
	if (LB_ARRAY_GROW(to->all, to->count)) {
		to->lacks_memory = true;
		return;
	}
	to->all[to->count++] = (struct lb_ipsec_policy){
		.ipv6 = ipv6,
		.side = {ends[!out], port, port, ntohs(masks[!out])},
		.peers = ends[out],
		.peer_port = ports[out],
		.peer_port_mask = masks[out],
		.protocol = s->proto,
	};
}

static int ipsec_on_policy(const struct nlmsghdr *n, void *arg)
{
	const struct xfrm_userpolicy_info *p = mnl_nlmsg_get_payload(n);
	bool transforms = false, elsewhere = false;
	const struct nlattr *a;

	/* Policies of single sockets, and those for forwarded packets, have other directions. */
	if (n->nlmsg_type != XFRM_MSG_NEWPOLICY ||
	    (p->dir != XFRM_POLICY_OUT && p->dir != XFRM_POLICY_IN))
		return MNL_CB_OK;
	mnl_attr_for_each(a, n, sizeof(*p))
	{
		if (mnl_attr_get_type(a) == XFRMA_TMPL)
			transforms = true;
		/*
		 * A policy with an interface ID is only for the packets of an XFRM
		 * interface (xfrm_policy_match).
		 */
		if (mnl_attr_get_type(a) == XFRMA_IF_ID)
			elsewhere = mnl_attr_get_u32(a);
	}
	if ((transforms || p->action != XFRM_POLICY_ALLOW) && !elsewhere)
		ipsec_add(arg, &p->sel, p->dir == XFRM_POLICY_OUT);
	return MNL_CB_OK;
}

/*
 * Reads the default policy, for packets that no other policy matches. Since Linux 5.14 it may drop
 * them.
 */
static int ipsec_on_default(const struct nlmsghdr *n, void *arg)
{
	const struct xfrm_userpolicy_default *d = mnl_nlmsg_get_payload(n);

	if (n->nlmsg_type != XFRM_MSG_GETDEFAULT ||
	    (d->out != XFRM_USERPOLICY_BLOCK && d->in != XFRM_USERPOLICY_BLOCK))
		return MNL_CB_OK;
	ipsec_add(arg, &(struct xfrm_selector){.family = AF_INET}, true);
	ipsec_add(arg, &(struct xfrm_selector){.family = AF_INET6}, true);
	return MNL_CB_OK;
}

/* A policy may come twice. 0 or -errno. */
static int ipsec_ask(struct policies *to)
{
	LB_NETLINK_REQUEST buf[256];
	struct nlmsghdr *n = lb_netlink_request(buf, XFRM_MSG_GETPOLICY, NLM_F_DUMP);
	int r = lb_netlink_dump(NETLINK_XFRM, n, ipsec_on_policy, NULL, to);

	if (r)
		return r == -EPROTONOSUPPORT ? 0 : r;
	n = lb_netlink_request(buf, XFRM_MSG_GETDEFAULT, NLM_F_ACK);
	mnl_nlmsg_put_extra_header(n, sizeof(struct xfrm_userpolicy_default));
	r = lb_netlink_ask(NETLINK_XFRM, n, ipsec_on_default, to);
	return r == -EINVAL ? 0 : r; /* older kernels do not know XFRM_MSG_GETDEFAULT */
}

int lb_ipsec_read(struct lb_ipsec *ipsec)
{
	struct policies now = {};
	int r = ipsec_ask(&now);

	if (r || now.lacks_memory) {
		free(now.all);
		return r ? r : -ENOMEM;
	}
	pthread_mutex_lock(&ipsec->lock);
	free(ipsec->policies);
	ipsec->policies = now.all;
	ipsec->count = now.count;
	pthread_mutex_unlock(&ipsec->lock);
	return 0;
}

bool lb_ipsec_may_guard(struct lb_ipsec *ipsec, const struct lb_nat_prefix *own, __be16 own_port,
			const struct lb_nat_prefix *peer, __be16 peer_port)
{
	struct lb_nat_listener side = {.port = own_port};
	const struct lb_listeners one = {.all = &side, .count = 1};
	bool found = false;

	memcpy(side.addr, own->addr, sizeof(side.addr));
	pthread_mutex_lock(&ipsec->lock);
	for (size_t i = 0; i < ipsec->count && !found; i++) {
		const struct lb_ipsec_policy *p = &ipsec->policies[i];

		/* A backend without a port may get any. */
		found = lb_ipsec_is_for(p, IPPROTO_TCP) && lb_prefix_covers(&p->peers, peer) &&
			(!peer_port || !((p->peer_port ^ peer_port) & p->peer_port_mask)) &&
			lb_local_side_match(&p->side, p->ipv6, &one) != LB_MATCH_NO;
	}
	pthread_mutex_unlock(&ipsec->lock);
	return found;
}
