/* SPDX-License-Identifier: MIT */
/* See networks.h. This file never reads the main table, which may have a million routes. */
#include "host/networks.h"

#include <linux/in_route.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/array.h"
#include "base/clock.h"
#include "host/netlink_ask.h"
#include "host/route_message.h"

/* The copy is used for so long, or for REST times as long as it took to make. */
#define FRESH_NS 1000000000ull
#define REST     200u
/* A shorter prefix without a gateway is the way into a tunnel, and not a network of neighbours. */
#define NETWORK_BITS_MIN 8u

struct local_route {
	struct lb_scope to;
	enum lb_host_locality locality;
	bool by_kernel; /* it comes with the address of an interface */
};

struct local_table {
	struct local_route *all; /* <wide> prefixes, then single addresses in ascending order */
	size_t count, wide;
};

static struct {
	pthread_mutex_t reading; /* held by the thread that makes a new copy */
	pthread_rwlock_t lock;   /* protects <table> */
	struct local_table table;
	uint64_t due_ns; /* atomic: when the next copy is made; 0: there is none yet */
} local = {.reading = PTHREAD_MUTEX_INITIALIZER,
	   .lock = PTHREAD_RWLOCK_WRITER_NONRECURSIVE_INITIALIZER_NP};

static struct lb_scope networks_scope_of(const struct lb_addr *addr)
{
	struct lb_scope s = {.family = (uint8_t)addr->sa.sa_family};

	s.bits = s.family == AF_INET6 ? 128 : 32;
	if (s.family == AF_INET6)
		memcpy(s.addr, &addr->in6.sin6_addr, sizeof(s.addr));
	else
		s.addr[0] = addr->in4.sin_addr.s_addr;
	return s;
}

bool lb_network_has(const struct lb_scope *network, const struct lb_addr *addr)
{
	const struct lb_scope one = networks_scope_of(addr);

	return network->family && lb_scope_has(network, one.family == AF_INET6, one.addr);
}

/* --- the local table -------------------------------------------------------------------------- */

static bool networks_is_single(const struct lb_scope *s)
{
	return s->bits == (s->family == AF_INET6 ? 128 : 32);
}

static int networks_compare(const void *pa, const void *pb)
{
	const struct lb_scope *a = &((const struct local_route *)pa)->to;
	const struct lb_scope *b = &((const struct local_route *)pb)->to;

	if (networks_is_single(a) != networks_is_single(b))
		return networks_is_single(a) ? 1 : -1;
	if (a->family != b->family)
		return a->family - b->family;
	return memcmp(a->addr, b->addr, sizeof(a->addr));
}

static int networks_on_local_route(const struct nlmsghdr *n, void *arg)
{
	struct local_table *t = arg;
	struct lb_route_message m;

	if (n->nlmsg_type != RTM_NEWROUTE)
		return MNL_CB_OK;
	lb_route_message_parse(n, &m);
	if (m.header.rtm_type != RTN_LOCAL && m.header.rtm_type != RTN_BROADCAST)
		return MNL_CB_OK;
	if (LB_ARRAY_GROW(t->all, t->count))
		return MNL_CB_ERROR;
	t->all[t->count++] = (struct local_route){
		m.to, m.header.rtm_type == RTN_LOCAL ? LB_HOST_HERE : LB_HOST_BROADCAST,
		m.header.rtm_protocol == RTPROT_KERNEL};
	t->wide += !networks_is_single(&m.to);
	return MNL_CB_OK;
}

/* Adds the local routes of both families to <t>. Returns 0 or -errno. */
static int networks_read_local(struct local_table *t)
{
	LB_NETLINK_REQUEST buf[64];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETROUTE, NLM_F_DUMP);
	struct rtmsg *header = mnl_nlmsg_put_extra_header(n, sizeof(*header));

	header->rtm_table = RT_TABLE_LOCAL;
	return lb_netlink_ask_filtered(NETLINK_ROUTE, n, networks_on_local_route, t);
}

/* Whether every host has such a route, without being told. */
static bool networks_is_usual(const struct local_route *r)
{
	bool loopback = r->to.family == AF_INET && ntohl(r->to.addr[0]) >> 24 == IN_LOOPBACKNET;

	return r->by_kernel && (networks_is_single(&r->to) || loopback);
}

int lb_host_each_local_route(void (*fn)(void *arg, const struct lb_scope *to), void *arg)
{
	struct local_table t = {0};
	int err = networks_read_local(&t);

	for (size_t i = 0; i < t.count && !err; i++)
		if (t.all[i].locality == LB_HOST_HERE && !networks_is_usual(&t.all[i]))
			fn(arg, &t.all[i].to);
	free(t.all);
	return err;
}

/* The caller holds local.reading. After an error the previous copy stays. */
static void networks_renew(uint64_t now_ns)
{
	uint64_t began_ns = lb_clock_ns();
	struct local_table fresh = {0}, unused;
	int err = networks_read_local(&fresh);

	unused = fresh;
	if (!err && fresh.count) {
		qsort(fresh.all, fresh.count, sizeof(*fresh.all), networks_compare);
		pthread_rwlock_wrlock(&local.lock);
		unused = local.table;
		local.table = fresh;
		pthread_rwlock_unlock(&local.lock);
	}
	free(unused.all);
	__atomic_store_n(&local.due_ns, now_ns + MAX(FRESH_NS, REST * (lb_clock_ns() - began_ns)),
			 __ATOMIC_RELEASE);
}

static void networks_keep_fresh(uint64_t now_ns)
{
	uint64_t due_ns = __atomic_load_n(&local.due_ns, __ATOMIC_ACQUIRE);

	if (now_ns < due_ns)
		return;
	/* Threads wait only for the first copy. */
	if (due_ns ? pthread_mutex_trylock(&local.reading) : pthread_mutex_lock(&local.reading))
		return;
	if (__atomic_load_n(&local.due_ns, __ATOMIC_RELAXED) == due_ns)
		networks_renew(now_ns);
	pthread_mutex_unlock(&local.reading);
}

static enum lb_host_locality networks_find(const struct local_table *t, const struct lb_addr *addr)
{
	const struct local_route key = {.to = networks_scope_of(addr)}, *found;

	if (!t->all)
		return LB_HOST_ELSEWHERE;
	found = bsearch(&key, t->all + t->wide, t->count - t->wide, sizeof(key), networks_compare);
	if (found)
		return found->locality;
	for (size_t i = 0; i < t->wide; i++)
		if (lb_network_has(&t->all[i].to, addr))
			return t->all[i].locality;
	return LB_HOST_ELSEWHERE;
}

enum lb_host_locality lb_host_locality_of(const struct lb_addr *addr, uint64_t now_ns)
{
	enum lb_host_locality locality;

	networks_keep_fresh(now_ns);
	pthread_rwlock_rdlock(&local.lock);
	locality = networks_find(&local.table, addr);
	pthread_rwlock_unlock(&local.lock);
	return locality;
}

/* --- the network of a peer -------------------------------------------------------------------- */

static int networks_on_match(const struct nlmsghdr *n, void *network)
{
	struct lb_route_message m;

	if (n->nlmsg_type != RTM_NEWROUTE)
		return MNL_CB_STOP;
	lb_route_message_parse(n, &m);
	if (m.header.rtm_type == RTN_UNICAST && m.hops_count && !m.hops[0].gateway.family &&
	    m.to.bits >= NETWORK_BITS_MIN)
		*(struct lb_scope *)network = m.to;
	return MNL_CB_STOP;
}

bool lb_host_network_of(const struct lb_addr *peer, struct lb_scope *ret)
{
	const struct lb_scope one = networks_scope_of(peer);
	LB_NETLINK_REQUEST buf[128];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETROUTE, 0);
	struct rtmsg *header = mnl_nlmsg_put_extra_header(n, sizeof(*header));

	header->rtm_family = one.family;
	header->rtm_dst_len = one.bits;
	header->rtm_flags = RTM_F_FIB_MATCH;
	mnl_attr_put(n, RTA_DST, one.bits / 8u, one.addr);
	*ret = (struct lb_scope){0};
	(void)lb_netlink_ask(NETLINK_ROUTE, n, networks_on_match, ret);
	return ret->family;
}

/* --- redirects -------------------------------------------------------------------------------- */

static int networks_on_route(const struct nlmsghdr *n, void *ret)
{
	if (n->nlmsg_type == RTM_NEWROUTE)
		lb_route_message_parse(n, ret);
	return MNL_CB_STOP;
}

/* The IPv4 route to <to>: of this host's packets, or of those from <sender> at <ifindex>. */
static void networks_ask_route(const struct lb_addr *to, const struct lb_addr *sender,
			       uint32_t ifindex, struct lb_route_message *ret)
{
	LB_NETLINK_REQUEST buf[128];
	struct nlmsghdr *n = lb_netlink_request(buf, RTM_GETROUTE, 0);
	struct rtmsg *header = mnl_nlmsg_put_extra_header(n, sizeof(*header));

	header->rtm_family = AF_INET;
	header->rtm_dst_len = 32;
	mnl_attr_put_u32(n, RTA_DST, to->in4.sin_addr.s_addr);
	if (sender) {
		header->rtm_src_len = 32;
		mnl_attr_put_u32(n, RTA_SRC, sender->in4.sin_addr.s_addr);
		mnl_attr_put_u32(n, RTA_IIF, ifindex);
	}
	memset(ret, 0, sizeof(*ret));
	(void)lb_netlink_ask(NETLINK_ROUTE, n, networks_on_route, ret);
}

bool lb_host_redirects(const struct lb_addr *sender, const struct lb_addr *to)
{
	struct lb_route_message m;

	if (sender->sa.sa_family != AF_INET || to->sa.sa_family != AF_INET)
		return false;
	networks_ask_route(sender, NULL, 0, &m);
	if (!m.hops_count || m.hops[0].gateway.family)
		return false;
	networks_ask_route(to, sender, m.hops[0].ifindex, &m);
	return m.header.rtm_flags & RTCF_DOREDIRECT;
}
