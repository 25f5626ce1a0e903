/* SPDX-License-Identifier: MIT */
/* See listening.h. An unknown answer must never count as "no listener". */
#include "host/listening.h"

#include <netinet/in.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <linux/inet_diag.h>
#include <linux/sock_diag.h>
#include <linux/unix_diag.h>

#include "host/netlink_ask.h"

#define STATE_LISTEN 10 /* include/net/tcp_states.h */

struct search {
	const struct lb_addr *addr;
	bool (*is_ours)(const void *arg, const struct lb_addr *at); /* NULL: none is */
	const void *arg;
	bool skips_offered;
	bool found;
};

/* The mark of lb_listening_offer() is an option that has no effect after bind(2). */
static bool listening_is_marked(const struct nlmsghdr *n)
{
	const struct nlattr *a =
		lb_netlink_attribute(n, sizeof(struct inet_diag_msg), INET_DIAG_SOCKOPT);
	struct inet_diag_sockopt options = {0};

	if (a && mnl_attr_get_payload_len(a) >= sizeof(options))
		memcpy(&options, mnl_attr_get_payload(a), sizeof(options));
	return options.bind_address_no_port;
}

static bool listening_is_v6_only(const struct nlmsghdr *n)
{
	const struct nlattr *a =
		lb_netlink_attribute(n, sizeof(struct inet_diag_msg), INET_DIAG_SKV6ONLY);

	return a && mnl_attr_get_u8(a);
}

static struct lb_addr listening_address(const struct inet_diag_msg *m)
{
	struct lb_addr at = {.in6.sin6_family = m->idiag_family};

	if (m->idiag_family == AF_INET6)
		memcpy(&at.in6.sin6_addr, m->id.idiag_src, 16);
	else
		memcpy(&at.in4.sin_addr, m->id.idiag_src, 4);
	lb_addr_set_port(&at, ntohs(m->id.idiag_sport));
	if (m->idiag_family == AF_INET6 && IN6_IS_ADDR_LINKLOCAL(&at.in6.sin6_addr))
		at.in6.sin6_scope_id = m->id.idiag_if;
	return at;
}

static int listening_on_socket(const struct nlmsghdr *n, void *arg)
{
	const struct inet_diag_msg *m = mnl_nlmsg_get_payload(n);
	const struct lb_addr at = listening_address(m);
	struct search *s = arg;

	if (s->skips_offered && listening_is_marked(n))
		return MNL_CB_OK;
	if (m->idiag_family != s->addr->sa.sa_family)
		s->found |= lb_addr_is_any(&at) && !listening_is_v6_only(n);
	else
		s->found |=
			lb_addr_overlap(&at, s->addr) && !(s->is_ours && s->is_ours(s->arg, &at));
	return MNL_CB_OK;
}

/* Hands the sockets with <port> to <fn>, or with 0 all of them. Returns 0 or -errno. */
static int listening_dump(int family, int protocol, uint16_t port, mnl_cb_t fn, void *arg)
{
	LB_NETLINK_REQUEST buf[128];
	struct nlmsghdr *n = lb_netlink_request(buf, SOCK_DIAG_BY_FAMILY, NLM_F_DUMP);
	struct inet_diag_req_v2 *req = mnl_nlmsg_put_extra_header(n, sizeof(*req));

	req->sdiag_family = (uint8_t)family;
	req->sdiag_protocol = (uint8_t)protocol;
	req->idiag_states = protocol == IPPROTO_TCP ? 1u << STATE_LISTEN : ~0u;
	req->id.idiag_sport = htons(port);
	return lb_netlink_dump(NETLINK_SOCK_DIAG, n, fn, NULL, arg);
}

static int listening_search(struct search *s, int family, int protocol)
{
	return listening_dump(family, protocol, lb_addr_port(s->addr), listening_on_socket, s);
}

struct visitor {
	void (*fn)(void *arg, const struct lb_addr *at, uid_t uid);
	void *arg;
};

static int listening_on_each(const struct nlmsghdr *n, void *arg)
{
	const struct inet_diag_msg *m = mnl_nlmsg_get_payload(n);
	const struct lb_addr any = {.in4 = {AF_INET, m->id.idiag_sport}};
	struct lb_addr at = listening_address(m);
	const struct visitor *to = arg;

	lb_addr_unmap(&at);
	to->fn(to->arg, &at, m->idiag_uid);
	if (at.sa.sa_family == AF_INET6 && lb_addr_is_any(&at) && !listening_is_v6_only(n))
		to->fn(to->arg, &any, m->idiag_uid);
	return MNL_CB_OK;
}

int lb_listening_each(int protocol, void (*fn)(void *arg, const struct lb_addr *at, uid_t uid),
		      void *arg)
{
	struct visitor to = {fn, arg};

	/* This fails where the kernel has no IPv6. */
	(void)listening_dump(AF_INET6, protocol, 0, listening_on_each, &to);
	return listening_dump(AF_INET, protocol, 0, listening_on_each, &to);
}

int lb_listening_find(const struct lb_addr *addr, bool *ret)
{
	return lb_listening_find_other(addr, IPPROTO_TCP, NULL, NULL, ret);
}

int lb_listening_find_other(const struct lb_addr *addr, int protocol,
			    bool (*is_ours)(const void *arg, const struct lb_addr *at),
			    const void *arg, bool *ret)
{
	struct search s = {.addr = addr, .is_ours = is_ours, .arg = arg};
	int r = listening_search(&s, addr->sa.sa_family, protocol);

	if (!r)
		*ret = s.found;
	return r;
}

void lb_listening_offer(int fd, bool on)
{
	const int value = on;

	(void)setsockopt(fd, SOL_SOCKET, SO_REUSEPORT, &value, sizeof(value));
	(void)setsockopt(fd, SOL_IP, IP_BIND_ADDRESS_NO_PORT, &value, sizeof(value));
}

bool lb_listening_is_offered(const struct lb_addr *addr,
			     bool (*is_ours)(const void *arg, const struct lb_addr *at),
			     const void *arg)
{
	struct search s = {.addr = addr, .is_ours = is_ours, .arg = arg, .skips_offered = true};

	if (listening_search(&s, addr->sa.sa_family, IPPROTO_UDP))
		return false;
	/* A socket of IPv6 may take IPv4 too. This fails where the kernel has no IPv6. */
	if (addr->sa.sa_family == AF_INET)
		(void)listening_search(&s, AF_INET6, IPPROTO_UDP);
	return !s.found;
}

struct names {
	void (*fn)(void *arg, char *name, bool ours);
	void *arg;
};

static int listening_on_unix_socket(const struct nlmsghdr *n, void *arg)
{
	const struct nlattr *a, *name = NULL, *uid = NULL;
	char path[sizeof(struct sockaddr_un)] = {};
	const struct names *to = arg;

	mnl_attr_for_each(a, n, sizeof(struct unix_diag_msg))
	{
		if (mnl_attr_get_type(a) == UNIX_DIAG_NAME)
			name = a;
		if (mnl_attr_get_type(a) == UNIX_DIAG_UID)
			uid = a;
	}
	if (!name || mnl_attr_get_payload_len(name) >= sizeof(path))
		return MNL_CB_OK;
	memcpy(path, mnl_attr_get_payload(name), mnl_attr_get_payload_len(name));
	if (!path[0] && strlen(path + 1) + 1 == mnl_attr_get_payload_len(name))
		to->fn(to->arg, path + 1, !uid || mnl_attr_get_u32(uid) == geteuid());
	return MNL_CB_OK;
}

int lb_listening_names(void (*fn)(void *arg, char *name, bool ours), void *arg)
{
	LB_NETLINK_REQUEST buf[64];
	struct nlmsghdr *n = lb_netlink_request(buf, SOCK_DIAG_BY_FAMILY, NLM_F_DUMP);
	struct unix_diag_req *req = mnl_nlmsg_put_extra_header(n, sizeof(*req));
	struct names to = {fn, arg};

	req->sdiag_family = AF_UNIX;
	req->udiag_states = ~0u;
	req->udiag_show = UDIAG_SHOW_NAME | UDIAG_SHOW_UID;
	return lb_netlink_dump(NETLINK_SOCK_DIAG, n, listening_on_unix_socket, NULL, &to);
}
