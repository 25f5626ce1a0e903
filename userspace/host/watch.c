/* SPDX-License-Identifier: MIT */
/*
 * See watch.h. This code must never make the kernel load nf_tables. To subscribe to its
 * notifications does that (nfnetlink_bind), and a host may be without nf_tables on purpose.
 */
#include "host/watch.h"

#include <errno.h>
#include <netinet/in.h>
#include <poll.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <sys/timerfd.h>
#include <unistd.h>

#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/xfrm.h>

#include "base/cleanup.h"
#include "host/netlink_ask.h"
#include "host/nftables.h"
#include "host/route_message.h"

/* <linux/rtnetlink.h> defines RTMGRP_* bits for some of the groups only. */
#define RTMGRP_IPV6_RULE (1u << (RTNLGRP_IPV6_RULE - 1))
/* The routes that use a changed next hop are reported only with net.ipv4.nexthop_compat_mode. */
#define RTMGRP_NEXTHOP (1u << (RTNLGRP_NEXTHOP - 1))
/* Room for some thousand notifications: each busy neighbour causes three in half a minute. */
#define NEIGHBOURS_BYTES (2 << 20)
/* The kernel reports a list of bans all at once, with a message for each element. */
#define FIREWALL_BYTES (4 << 20)

void lb_changes_add(struct lb_changes *to, unsigned int subject, const struct lb_scope *scope)
{
	if (subject & LB_CHANGE_ROUTING && to->subjects & LB_CHANGE_ROUTING)
		lb_scope_widen(&to->scope, scope);
	else if (subject & LB_CHANGE_ROUTING)
		to->scope = *scope;
	to->subjects |= subject;
}

/* --- notifications ---------------------------------------------------------------------------- */

static bool watch_parse_link(const struct nlmsghdr *n, struct lb_change *c)
{
	const struct ifinfomsg *m = mnl_nlmsg_get_payload(n);

	/*
	 * A bridge also sends RTM_DELLINK, with AF_BRIDGE, when a port leaves it. The port's
	 * interface still exists then.
	 */
	c->removed = n->nlmsg_type == RTM_DELLINK && m->ifi_family != AF_BRIDGE;
	c->ifindex = c->removed ? (uint32_t)m->ifi_index : 0;
	/* Messages about addresses begin with the family too. Each new link gets one of IPv6. */
	if ((n->nlmsg_type == RTM_NEWADDR || n->nlmsg_type == RTM_DELADDR) &&
	    m->ifi_family == AF_INET6) {
		const struct ifaddrmsg *address = mnl_nlmsg_get_payload(n);

		c->scope.family = AF_INET6;
		c->link_local = address->ifa_scope == RT_SCOPE_LINK;
	}
	return true;
}

static bool watch_parse_route(const struct nlmsghdr *n, struct lb_change *c)
{
	struct lb_route_message m;

	if (n->nlmsg_type == RTM_NEWROUTE || n->nlmsg_type == RTM_DELROUTE) {
		lb_route_message_parse(n, &m);
		c->scope = m.to;
		c->link_local = m.to.family == AF_INET6 && m.to.bits == 128 &&
				IN6_IS_ADDR_LINKLOCAL(m.to.addr);
		/* Like an address, a local route may be the source for any peer. */
		if (m.header.rtm_type == RTN_LOCAL)
			c->scope = (struct lb_scope){.family = m.to.family};
	}
	return true;
}

static bool watch_parse_neighbour(const struct nlmsghdr *n, struct lb_change *c)
{
	c->removed = n->nlmsg_type == RTM_DELNEIGH;
	return lb_neighbour_parse(n, &c->neighbour);
}

static bool watch_parse_tc(const struct nlmsghdr *n, struct lb_change *c)
{
	const struct tcmsg *m = mnl_nlmsg_get_payload(n);

	c->ifindex = (uint32_t)m->tcm_ifindex;
	return true;
}

static bool watch_parse_firewall(const struct nlmsghdr *n, struct lb_change *c)
{
	const uint16_t type = NFNL_MSG_TYPE(n->nlmsg_type);

	c->only_rules = type == NFT_MSG_NEWRULE || type == NFT_MSG_DELRULE ||
			type == NFT_MSG_NEWCHAIN || type == NFT_MSG_DELCHAIN;
	return true;
}

/* In the order of the bits of LB_CHANGE_*. */
static const struct source {
	int bus;
	unsigned int groups;
	/* Fills in the details. False: the message tells no change. NULL: there are no details. */
	bool (*parse)(const struct nlmsghdr *n, struct lb_change *c);
} sources[LB_CHANGE_SUBJECTS] = {
	{NETLINK_ROUTE, RTMGRP_LINK | RTMGRP_IPV4_IFADDR | RTMGRP_IPV6_IFADDR, watch_parse_link},
	{NETLINK_ROUTE,
	 RTMGRP_IPV4_ROUTE | RTMGRP_IPV6_ROUTE | RTMGRP_IPV4_RULE | RTMGRP_IPV6_RULE |
		 RTMGRP_NEXTHOP,
	 watch_parse_route},
	{NETLINK_ROUTE, 0, watch_parse_neighbour},
	{NETLINK_XFRM, XFRMGRP_POLICY, NULL},
	{NETLINK_ROUTE, RTMGRP_TC, watch_parse_tc},
	{NETLINK_NETFILTER, 1u << (NFNLGRP_NFTABLES - 1), watch_parse_firewall},
};

/* --- sockets ---------------------------------------------------------------------------------- */

static int watch_add_fd(const struct lb_host_watch *w, int fd)
{
	struct epoll_event e = {.events = EPOLLIN};

	return epoll_ctl(w->fd, EPOLL_CTL_ADD, fd, &e) ? -errno : 0;
}

/* Without CAP_NET_ADMIN, net.core.rmem_max is the limit. */
static void watch_enlarge(struct mnl_socket *s, int bytes)
{
	const int fd = mnl_socket_get_fd(s);

	if (setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &bytes, sizeof(bytes)))
		(void)setsockopt(fd, SOL_SOCKET, SO_RCVBUF, &bytes, sizeof(bytes));
}

/* Opens the socket of <subject> if it is wanted and missing. 0 or -errno. */
static int watch_open_socket(struct lb_host_watch *w, unsigned int subject)
{
	LB_AUTO(lb_netlink_close) struct mnl_socket *s = NULL;
	bool firewall = subject == LB_CHANGE_FIREWALL;
	int i = __builtin_ctz(subject), r;

	if (!(w->subjects & subject) || w->sockets[i] || (firewall && !lb_nftables_is_loaded()))
		return 0;
	r = lb_netlink_listen(sources[i].bus, sources[i].groups, &s);
	if (!r && firewall) {
		watch_enlarge(s, FIREWALL_BYTES);
		w->memo = (struct lb_firewall_memo){};
	}
	if (!r)
		r = watch_add_fd(w, mnl_socket_get_fd(s));
	if (!r)
		w->sockets[i] = LB_TAKE_PTR(s);
	/* A kernel may lack IPsec, and rules of nftables are followed where that is possible. */
	return firewall || r == -EPROTONOSUPPORT ? 0 : r;
}

int lb_host_watch_neighbours(const struct lb_host_watch *w)
{
	struct mnl_socket *s = w ? w->sockets[__builtin_ctz(LB_CHANGE_NEIGHBOURS)] : NULL;
	int group = RTNLGRP_NEIGH;

	if (!s)
		return -ENOTCONN;
	watch_enlarge(s, NEIGHBOURS_BYTES);
	return mnl_socket_setsockopt(s, NETLINK_ADD_MEMBERSHIP, &group, sizeof(group)) ? -errno : 0;
}

/* --- reading ---------------------------------------------------------------------------------- */

struct reading {
	struct lb_host_watch *w;
	unsigned int source;
};

static void watch_tell(const struct lb_host_watch *w, const struct lb_change *c)
{
	for (const struct lb_host_reader *r = w->readers; r; r = r->next)
		if (r->subjects & c->subject)
			r->fn(r->arg, c);
}

/* Finds the scope of <c>, a change of the firewall. False: <n> tells no change by itself. */
static bool watch_scope_firewall(struct lb_firewall_memo *memo, const struct nlmsghdr *n,
				 struct lb_change *c)
{
	const bool was_open = memo->is_open;

	/* An open interval that has no end concerns all addresses, and <c> stands for it too. */
	c->only_rules &= !was_open;
	if (NFNL_MSG_TYPE(n->nlmsg_type) != NFT_MSG_NEWGEN)
		return lb_firewall_scope_of(n, memo, &c->scope);
	/* This only ends a transaction, whose rules and elements have had messages of their own. */
	*memo = (struct lb_firewall_memo){};
	return was_open;
}

static int watch_on_message(const struct nlmsghdr *n, void *arg)
{
	struct reading *of = arg;
	struct lb_change c = {.subject = 1u << of->source};

	if (sources[of->source].parse && !sources[of->source].parse(n, &c))
		return MNL_CB_OK;
	if (c.subject != LB_CHANGE_FIREWALL || watch_scope_firewall(&of->w->memo, n, &c))
		watch_tell(of->w, &c);
	return MNL_CB_OK;
}

void lb_host_watch_read(struct lb_host_watch *w)
{
	struct pollfd fds[LB_CHANGE_SUBJECTS];
	uint64_t ticks;
	bool pending;

	for (unsigned int i = 0; i < LB_CHANGE_SUBJECTS; i++)
		fds[i] = (struct pollfd){w->sockets[i] ? mnl_socket_get_fd(w->sockets[i]) : -1,
					 POLLIN};
	/* Mostly only the timer has run out. */
	pending = poll(fds, LB_CHANGE_SUBJECTS, 0) != 0;
	for (unsigned int i = 0; pending && i < LB_CHANGE_SUBJECTS; i++) {
		struct reading of = {w, i};

		if (!w->sockets[i] || lb_netlink_hear(w->sockets[i], watch_on_message, &of))
			continue;
		if (1u << i == LB_CHANGE_FIREWALL)
			w->memo = (struct lb_firewall_memo){};
		watch_tell(w, &(struct lb_change){.subject = 1u << i, .lost = true});
	}
	if (read(w->timer_fd, &ticks, sizeof(ticks)) > 0)
		watch_tell(w, &(struct lb_change){.subject = LB_CHANGE_TICK});
	/* nf_tables may have been loaded meanwhile, for example with the rules for a container. */
	(void)watch_open_socket(w, LB_CHANGE_FIREWALL);
}

void lb_host_watch_follow(struct lb_host_watch *w)
{
	lb_host_watch_read(w);
	if (w->follow)
		w->follow(w);
}

static void watch_on_readable(struct lb_watch *readable, uint32_t events)
{
	lb_host_watch_follow(lb_container_of(readable, struct lb_host_watch, readable));
}

/* --- readers ---------------------------------------------------------------------------------- */

static int watch_open(struct lb_host_watch *w)
{
	const struct itimerspec each_second = {.it_interval.tv_sec = 1, .it_value.tv_sec = 1};

	w->fd = epoll_create1(EPOLL_CLOEXEC);
	w->timer_fd = timerfd_create(CLOCK_MONOTONIC, TFD_CLOEXEC | TFD_NONBLOCK);
	if (w->fd < 0 || w->timer_fd < 0 || timerfd_settime(w->timer_fd, 0, &each_second, NULL) ||
	    watch_add_fd(w, w->timer_fd))
		return -errno;
	return w->loop ? lb_watch_add(w->loop, &w->readable, w->fd, EPOLLIN, watch_on_readable) : 0;
}

int lb_host_watch_add(struct lb_host_reader *r)
{
	struct lb_host_watch *w = r->watch;
	int err;

	if (!w)
		return 0;
	err = w->readers ? 0 : watch_open(w);
	r->next = w->readers;
	w->readers = r;
	w->subjects |= r->subjects;
	for (unsigned int i = 0; i < LB_CHANGE_SUBJECTS && !err; i++)
		err = watch_open_socket(w, 1u << i);
	return err;
}

void lb_host_watch_remove(struct lb_host_reader *r)
{
	struct lb_host_watch *w = r->watch;

	if (!w || !w->readers)
		return;
	w->subjects = 0;
	for (struct lb_host_reader **at = &w->readers; *at;) {
		if (*at == r) {
			*at = r->next;
			continue;
		}
		w->subjects |= (*at)->subjects;
		at = &(*at)->next;
	}
	for (unsigned int i = 0; i < LB_CHANGE_SUBJECTS; i++)
		if (w->sockets[i] && !(w->subjects & 1u << i))
			mnl_socket_close(LB_TAKE_PTR(w->sockets[i]));
	if (w->readers)
		return;
	lb_watch_remove(w->loop, &w->readable);
	lb_cleanup_close(&w->timer_fd);
	lb_cleanup_close(&w->fd);
}
