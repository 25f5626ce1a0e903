/* SPDX-License-Identifier: MIT */
/* See presence.h. A list of sockets that cannot be read must never count as "no daemon". */
#include "tools/lb-kube/presence.h"

#include <unistd.h>

#include "base/hidden.h"
#include "host/listening.h"
#include "tools/lb-kube/daemon.h"

struct search {
	const struct lb_kube_presence *presence;
	const json_t *addresses;
	uid_t daemon;
	bool found;
};

static bool presence_is_hidden(const struct lb_kube_presence *p, const struct lb_addr *addr)
{
	return lb_addr_port(addr) == p->options->listen_port && lb_hidden_is_address(addr);
}

static void presence_on_user(void *search, const struct lb_addr *addr, uid_t uid)
{
	struct search *s = search;

	s->found |= uid == s->daemon && (json_object_get(s->addresses, LB_KUBE_HOST(addr)) ||
					 presence_is_hidden(s->presence, addr));
}

int lb_kube_presence_find(const struct lb_kube_presence *p, const json_t *addresses, uid_t daemon)
{
	struct search s = {p, addresses, daemon};
	const int err = lb_listening_each(IPPROTO_TCP, presence_on_user, &s)
				?: lb_listening_each(IPPROTO_UDP, presence_on_user, &s);

	return s.found ? 1 : err;
}

/* Any user can bind a hidden address, so the admin socket tells who runs the daemon. */
static void presence_find_owner(struct lb_kube_presence *p)
{
	if (p->knows_owner || !p->options->listen_port)
		return;
	p->owner = geteuid();
	lb_kube_daemon_find_user(p->options, &p->owner);
	p->knows_owner = lb_kube_presence_find(p, NULL, p->owner) > 0;
}

void lb_kube_presence_drop_sign(struct lb_kube_presence *p)
{
	lb_cleanup_close(&p->sign);
	p->sign = -1;
}

/*
 * An ending lb-kube removes all addresses, unless the daemon's user has a socket at one of them.
 * That of 56a4a95e cannot recognise hidden sockets, so this one shows it that a daemon serves.
 */
static void presence_show_sign(struct lb_kube_presence *p, json_t *addresses)
{
	const char *text = json_object_iter_key(json_object_iter(addresses));
	struct lb_addr addr = lb_kube_ip(text);
	const int on = 1;

	lb_addr_set_port(&addr, p->options->listen_port);
	if (p->sign >= 0 && lb_addr_equal(&addr, &p->sign_addr))
		return;
	lb_kube_presence_drop_sign(p);
	if (!text || !p->options->listen_port)
		return;
	p->sign_addr = addr;
	p->sign = socket(addr.sa.sa_family, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	if (p->sign < 0 || setsockopt(p->sign, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on)) ||
	    setsockopt(p->sign, IPPROTO_IP, IP_FREEBIND, &on, sizeof(on)) ||
	    bind(p->sign, &addr.sa, lb_addr_len(&addr)))
		lb_kube_presence_drop_sign(p);
}

void lb_kube_presence_update(struct lb_kube_presence *p, json_t *addresses, bool absent)
{
	if (!absent) {
		/* The next daemon may have another user. */
		if (p->unattended)
			p->unattended = p->knows_owner = false;
		if (json_object_size(addresses))
			presence_find_owner(p);
		presence_show_sign(p, addresses);
		return;
	}
	lb_kube_presence_drop_sign(p);
	if (p->knows_owner)
		p->unattended = !lb_kube_presence_find(p, addresses, p->owner);
}
