/* SPDX-License-Identifier: MIT */
/*
 * ipsec: decides whether packets may pass without asking the kernel's IPsec policies. It compares
 * addresses, ports and protocol. It ignores marks in policies, and it ignores that a policy of
 * higher priority may let the packet pass. It must never say no where the kernel might encrypt.
 */
#include "host/ipsec.h"

#include <errno.h>
#include <netinet/in.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>

#include <linux/xfrm.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "host/netlink.h"
#include "host/netlink_ask.h"

struct selectors {
	struct xfrm_selector *all;
	size_t count;
	bool lacks_memory;
};

struct lb_ipsec {
	struct mnl_socket *watch; /* NULL: this kernel has no IPsec */
	pthread_mutex_t lock;
	struct selectors guards; /* under <lock> */
};

static void ipsec_add(void *arg, const struct xfrm_selector *s)
{
	struct selectors *to = arg;
	struct xfrm_selector *all;

	if (s->proto && s->proto != IPPROTO_TCP)
		return;
	all = realloc(to->all, (to->count + 1) * sizeof(*all));
	if (!all) {
		to->lacks_memory = true;
		return;
	}
	to->all = all;
	to->all[to->count++] = *s;
}

static int ipsec_read_all(struct lb_ipsec *ipsec)
{
	struct selectors now = {}, before = ipsec->guards;
	int r = lb_netlink_ipsec(ipsec_add, &now);

	if (!r && now.lacks_memory)
		r = -ENOMEM;
	if (r) {
		free(now.all);
		return r;
	}
	pthread_mutex_lock(&ipsec->lock);
	ipsec->guards = now;
	pthread_mutex_unlock(&ipsec->lock);
	free(before.all);
	return 0;
}

int lb_ipsec_open(struct lb_ipsec **ret)
{
	LB_AUTO(lb_ipsec_close) struct lb_ipsec *ipsec = calloc(1, sizeof(*ipsec));
	int r;

	if (!ipsec)
		return -ENOMEM;
	pthread_mutex_init(&ipsec->lock, NULL);
	/* The watch starts first, so that a change while the policies are being read is noticed. */
	r = lb_netlink_watch_ipsec(&ipsec->watch);
	if (!r)
		r = ipsec_read_all(ipsec);
	if (r && r != -EPROTONOSUPPORT)
		return r;
	*ret = LB_TAKE_PTR(ipsec);
	return 0;
}

void lb_ipsec_close(struct lb_ipsec **ipsec)
{
	struct lb_ipsec *i = *ipsec;

	if (!i)
		return;
	*ipsec = NULL;
	lb_netlink_close(&i->watch);
	pthread_mutex_destroy(&i->lock);
	free(i->guards.all);
	free(i);
}

int lb_ipsec_fd(const struct lb_ipsec *ipsec)
{
	return ipsec->watch ? mnl_socket_get_fd(ipsec->watch) : -1;
}

/*
 * Notes that policies have changed. It does not matter which, because all of them are read again.
 */
static void ipsec_on_lost(void *arg)
{
	bool *news = arg;

	*news = true;
}

static int ipsec_on_news(const struct nlmsghdr *n, void *arg)
{
	ipsec_on_lost(arg);
	return MNL_CB_OK;
}

bool lb_ipsec_follow(struct lb_ipsec *ipsec)
{
	bool news = false;
	int r;

	if (ipsec->watch)
		lb_netlink_hear(ipsec->watch, ipsec_on_news, ipsec_on_lost, &news);
	if (!news)
		return false;
	r = ipsec_read_all(ipsec);
	if (r)
		lb_warn("graft: cannot read the IPsec policies: %s; those known before count",
			strerror(-r));
	return true;
}

/* --- matching --------------------------------------------------------------------------------- */

static bool ipsec_is_in(const struct lb_graft_tuple *t, const __be32 addr[4], uint16_t family,
			const xfrm_address_t *net, uint8_t bits)
{
	struct lb_netlink_scope scope = {.family = (uint8_t)family, .bits = bits};

	memcpy(scope.addr, net, sizeof(scope.addr));
	return lb_netlink_scope_has(&scope, t->ipv6, addr);
}

static bool ipsec_may_match(const struct xfrm_selector *s, const struct lb_graft_tuple *t)
{
	return !((s->sport ^ t->dport) & s->sport_mask) &&
	       !((s->dport ^ t->sport) & s->dport_mask) &&
	       ipsec_is_in(t, t->daddr, s->family, &s->saddr, s->prefixlen_s) &&
	       ipsec_is_in(t, t->saddr, s->family, &s->daddr, s->prefixlen_d);
}

void lb_ipsec_each(struct lb_ipsec *ipsec, void (*fn)(void *arg, const struct xfrm_selector *s),
		   void *arg)
{
	pthread_mutex_lock(&ipsec->lock);
	for (size_t i = 0; i < ipsec->guards.count; i++)
		fn(arg, &ipsec->guards.all[i]);
	pthread_mutex_unlock(&ipsec->lock);
}

bool lb_ipsec_may_guard(struct lb_ipsec *ipsec, const struct lb_graft_tuple *tuple)
{
	bool found = false;

	pthread_mutex_lock(&ipsec->lock);
	for (size_t i = 0; i < ipsec->guards.count && !found; i++)
		found = ipsec_may_match(&ipsec->guards.all[i], tuple);
	pthread_mutex_unlock(&ipsec->lock);
	return found;
}
