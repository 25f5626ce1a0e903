/* SPDX-License-Identifier: MIT */
/* See neighbours.h. This code must never create a neighbour, or change what others have set. */
#include "host/neighbours.h"

#include <string.h>
#include <sys/socket.h>

#include <linux/neighbour.h>
#include <linux/rtnetlink.h>

#include "host/netlink_ask.h"

static enum lb_neighbour_state neighbours_state_of(uint16_t nud)
{
	if (nud & (NUD_PERMANENT | NUD_NOARP | NUD_REACHABLE | NUD_DELAY | NUD_PROBE))
		return LB_NEIGHBOUR_VALID;
	if (nud & NUD_STALE)
		return LB_NEIGHBOUR_STALE;
	return nud & NUD_FAILED ? LB_NEIGHBOUR_FAILED : LB_NEIGHBOUR_UNRESOLVED;
}

bool lb_neighbour_parse(const struct nlmsghdr *n, struct lb_neighbour *ret)
{
	const struct ndmsg *m = mnl_nlmsg_get_payload(n);
	const struct nlattr *a;

	if ((n->nlmsg_type != RTM_NEWNEIGH && n->nlmsg_type != RTM_DELNEIGH) ||
	    mnl_nlmsg_get_payload_len(n) < sizeof(*m) ||
	    (m->ndm_family != AF_INET && m->ndm_family != AF_INET6))
		return false;
	*ret = (struct lb_neighbour){.ifindex = (uint32_t)m->ndm_ifindex,
				     .family = m->ndm_family,
				     .state = neighbours_state_of(m->ndm_state),
				     .flags = m->ndm_flags};
	mnl_attr_for_each(a, n, sizeof(*m))
	{
		uint16_t type = mnl_attr_get_type(a), len = mnl_attr_get_payload_len(a);

		if (type == NDA_DST) {
			(void)lb_netlink_address(a, 0, ret->addr);
		} else if (type == NDA_FLAGS_EXT && len == sizeof(ret->ext_flags)) {
			ret->ext_flags = mnl_attr_get_u32(a);
		} else if (type == NDA_LLADDR && len == sizeof(ret->mac)) {
			memcpy(ret->mac, mnl_attr_get_payload(a), sizeof(ret->mac));
			ret->has_mac = ret->state >= LB_NEIGHBOUR_VALID;
		}
	}
	return true;
}

struct listener {
	void (*fn)(void *arg, const struct lb_neighbour *n);
	void *arg;
};

static int neighbours_on_listed(const struct nlmsghdr *n, void *arg)
{
	const struct listener *to = arg;
	struct lb_neighbour neighbour;

	if (lb_neighbour_parse(n, &neighbour))
		to->fn(to->arg, &neighbour);
	return MNL_CB_OK;
}

int lb_neighbours_list(void (*fn)(void *arg, const struct lb_neighbour *n), void *arg)
{
	LB_NETLINK_REQUEST buf[64];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETNEIGH, NLM_F_DUMP);

	mnl_nlmsg_put_extra_header(n, sizeof(struct ndmsg));
	return lb_netlink_ask(NETLINK_ROUTE, n, neighbours_on_listed, &(struct listener){fn, arg});
}

/* Begins a request about <of>, with <ntf> as its NTF_*. */
static struct nlmsghdr *neighbours_request(void *buf, uint16_t type, uint16_t flags,
					   const struct lb_neighbour *of, uint8_t ntf)
{
	struct nlmsghdr *n = lb_netlink_request(buf, type, flags);
	struct ndmsg *m = mnl_nlmsg_put_extra_header(n, sizeof(*m));

	m->ndm_family = (uint8_t)of->family;
	m->ndm_ifindex = (int)of->ifindex;
	m->ndm_flags = ntf;
	mnl_attr_put(n, NDA_DST, of->family == AF_INET6 ? sizeof(of->addr) : sizeof(of->addr[0]),
		     of->addr);
	return n;
}

static int neighbours_on_answer(const struct nlmsghdr *n, void *ret)
{
	(void)lb_neighbour_parse(n, ret);
	return MNL_CB_STOP;
}

/*
 * NTF_USE calls neigh_event_send(), as a packet does. But __neigh_update() first makes a permanent
 * entry dynamic, and removes the flags that the request lacks, such as `extern_learn` and
 * `managed`. So the entry is read immediately before, and its flags are repeated.
 */
int lb_neighbour_use(const struct lb_neighbour *n)
{
	LB_NETLINK_REQUEST buf[128];
	struct nlmsghdr *request = neighbours_request(buf, RTM_GETNEIGH, 0, n, 0);
	struct lb_neighbour now = {};
	int r = lb_netlink_ask(NETLINK_ROUTE, request, neighbours_on_answer, &now);

	if (r || now.state != LB_NEIGHBOUR_STALE)
		return r;
	request = neighbours_request(buf, RTM_NEWNEIGH, NLM_F_ACK, n, now.flags | NTF_USE);
	if (now.ext_flags)
		mnl_attr_put_u32(request, NDA_FLAGS_EXT, now.ext_flags);
	return lb_netlink_ask(NETLINK_ROUTE, request, NULL, NULL);
}
