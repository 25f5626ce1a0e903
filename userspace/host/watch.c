/* SPDX-License-Identifier: MIT */
/*
 * See filter_news.h. This code must never make the kernel load nf_tables. To subscribe to its
 * notifications does that (nfnetlink_bind), and a host may be without nf_tables on purpose.
 */
#include "host/watch.h"

#include <arpa/inet.h>
#include <errno.h>
#include <stddef.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <linux/filter.h>
#include <linux/netfilter/nf_tables.h>
#include <linux/netfilter/nfnetlink.h>
#include <linux/netlink.h>
#include <linux/rtnetlink.h>

#include "base/cleanup.h"
#include "host/netlink_ask.h"

#define RULES (1u << (NFNLGRP_NFTABLES - 1))

int lb_tc_news_open(struct mnl_socket **ret)
{
	return lb_netlink_listen(NETLINK_ROUTE, RTMGRP_TC, ret);
}

struct reader {
	void (*fn)(void *arg, uint32_t ifindex);
	void *arg;
	bool lost;
};

static int filter_on_tc_news(const struct nlmsghdr *n, void *arg)
{
	const struct tcmsg *m = mnl_nlmsg_get_payload(n);
	const struct reader *to = arg;

	/*
	 * Filters in a block that several interfaces share are reported too, but without an
	 * interface.
	 */
	to->fn(to->arg, (uint32_t)m->tcm_ifindex);
	return MNL_CB_OK;
}

static void filter_on_tc_lost(void *arg)
{
	struct reader *to = arg;

	to->lost = true;
}

int lb_tc_news_read(struct mnl_socket *s, void (*fn)(void *arg, uint32_t ifindex), void *arg)
{
	struct reader to = {fn, arg, .lost = false};

	lb_netlink_hear(s, filter_on_tc_news, filter_on_tc_lost, &to);
	return to.lost ? -ENOBUFS : 0;
}

struct lb_filter_news {
	int poll_fd;           /* epoll descriptor over <tc> and <rules> */
	struct mnl_socket *tc; /* lb_tc_news_open() */
	struct mnl_socket *rules;
};

static int filter_follow(const struct lb_filter_news *news, const struct mnl_socket *s)
{
	struct epoll_event e = {.events = EPOLLIN};

	return epoll_ctl(news->poll_fd, EPOLL_CTL_ADD, mnl_socket_get_fd(s), &e) ? -errno : 0;
}

/*
 * Lets only messages about a new generation of rules into the socket. The kernel sends one at the
 * end of each change. The messages before it, one for each rule, may be tens of thousands.
 */
static int filter_spare_us(const struct mnl_socket *s)
{
	const uint16_t type = NFNL_SUBSYS_NFTABLES << 8 | NFT_MSG_NEWGEN;
	struct sock_filter code[] = {
		BPF_STMT(BPF_LD | BPF_H | BPF_ABS, offsetof(struct nlmsghdr, nlmsg_type)),
		BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, htons(type), 0, 1),
		BPF_STMT(BPF_RET | BPF_K, ~0u),
		BPF_STMT(BPF_RET | BPF_K, 0),
	};
	const struct sock_fprog program = {LB_ARRAY_SIZE(code), code};

	return setsockopt(mnl_socket_get_fd(s), SOL_SOCKET, SO_ATTACH_FILTER, &program,
			  sizeof(program))
		       ? -errno
		       : 0;
}

/* Whether nf_tables is loaded, or the kernel has no modules. */
static bool filter_has_nf_tables(void)
{
	return !access("/sys/module/nf_tables", F_OK) || access("/proc/modules", F_OK);
}

static void filter_open_rules(struct lb_filter_news *news)
{
	LB_AUTO(lb_netlink_close) struct mnl_socket *s = NULL;

	if (news->rules || !filter_has_nf_tables())
		return;
	if (!lb_netlink_listen(NETLINK_NETFILTER, RULES, &s) && !filter_spare_us(s) &&
	    !filter_follow(news, s))
		news->rules = LB_TAKE_PTR(s);
}

int lb_filter_news_open(struct lb_filter_news **ret)
{
	LB_AUTO(lb_filter_news_close) struct lb_filter_news *news = calloc(1, sizeof(*news));
	int r;

	if (!news)
		return -ENOMEM;
	news->poll_fd = epoll_create1(EPOLL_CLOEXEC);
	if (news->poll_fd < 0)
		return -errno;
	r = lb_tc_news_open(&news->tc);
	if (!r)
		r = filter_follow(news, news->tc);
	if (r)
		return r;
	filter_open_rules(news);
	*ret = LB_TAKE_PTR(news);
	return 0;
}

void lb_filter_news_close(struct lb_filter_news **news)
{
	if (!*news)
		return;
	if ((*news)->rules)
		mnl_socket_close((*news)->rules);
	if ((*news)->tc)
		mnl_socket_close((*news)->tc);
	lb_cleanup_close(&(*news)->poll_fd);
	free(*news);
	*news = NULL;
}

int lb_filter_news_fd(const struct lb_filter_news *news)
{
	return news->poll_fd;
}

static void filter_on_tc(void *arg, uint32_t ifindex)
{
	*(bool *)arg = true;
}

static int filter_on_rules(const struct nlmsghdr *n, void *arg)
{
	*(bool *)arg = true;
	return MNL_CB_OK;
}

static void filter_on_lost(void *arg)
{
	*(bool *)arg = true;
}

bool lb_filter_news_read(struct lb_filter_news *news)
{
	bool changed = false;

	if (lb_tc_news_read(news->tc, filter_on_tc, &changed))
		changed = true; /* notifications were lost */
	if (news->rules)
		lb_netlink_hear(news->rules, filter_on_rules, filter_on_lost, &changed);
	/*
	 * nf_tables may have been loaded since the last call, for example with the rules for a
	 * container.
	 */
	filter_open_rules(news);
	return changed;
}
