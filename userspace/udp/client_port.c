/* SPDX-License-Identifier: MIT */
/* See client_port.h. */
#include "udp/client_port.h"

#include <errno.h>
#include <string.h>

#include <lb/steer.h>

#include "base/cleanup.h"
#include "host/networks.h"
#include "kernel/steer/steer.h"

/* --- flows with two ports, by the socket's ---------------------------------------------------- */

/* Returns the link to the entry with <key>, or else the last of its chain. Under the lock. */
static struct lb_udp_entry **client_port_link_to(const struct lb_udp *u,
						 const struct lb_udp_key *key)
{
	uint64_t hash = lb_udp_hash(key, u->opts.table.meta->secret);
	struct lb_udp_entry **link =
		&u->common->translated[hash % LB_ARRAY_SIZE(u->common->translated)];

	for (; *link; link = &(*link)->next_translated) {
		const struct lb_udp_key its = lb_udp_socket_key(lb_udp_flow_of(*link));

		if (lb_udp_key_equal(&its, key))
			break;
	}
	return link;
}

static void client_port_link(struct lb_udp_entry *e)
{
	const struct lb_udp_key key = lb_udp_socket_key(lb_udp_flow_of(e));
	LB_UDP_LOCKED(&e->udp->common->lock);

	if (!lb_udp_flow_of(e)->socket_port)
		return;
	*client_port_link_to(e->udp, &key) = e;
	__atomic_fetch_add(&e->udp->common->translated_count, 1, __ATOMIC_RELAXED);
}

static void client_port_unlink(struct lb_udp_entry *e)
{
	const struct lb_udp_key key = lb_udp_socket_key(lb_udp_flow_of(e));
	LB_UDP_LOCKED(&e->udp->common->lock);
	struct lb_udp_entry **link = client_port_link_to(e->udp, &key);

	if (*link != e)
		return;
	*link = LB_TAKE_PTR(e->next_translated);
	__atomic_fetch_sub(&e->udp->common->translated_count, 1, __ATOMIC_RELAXED);
}

static uint32_t client_port_find(const struct lb_udp *u, const struct lb_udp_key *key)
{
	if (__atomic_load_n(&u->common->translated_count, __ATOMIC_RELAXED)) {
		LB_UDP_LOCKED(&u->common->lock);
		const struct lb_udp_entry *e = *client_port_link_to(u, key);

		if (e)
			return lb_udp_number(e);
	}
	return LB_UDP_NO_ENTRY;
}

uint32_t lb_udp_entry_at_socket(const struct lb_udp *u, const struct lb_udp_key *key)
{
	uint32_t entry = lb_udp_table_find(&u->opts.table, LB_LEG_BACKEND, key);

	if (entry != LB_UDP_NO_ENTRY && !u->opts.table.flows[entry].socket_port)
		return entry;
	return client_port_find(u, key);
}

bool lb_udp_client_port_hides(void *arg, const struct lb_udp_key *key)
{
	return client_port_find(arg, key) != LB_UDP_NO_ENTRY;
}

/* --- steering --------------------------------------------------------------------------------- */

static const struct lb_steer *client_port_steer(const struct lb_udp *u)
{
	return u->opts.steer ? __atomic_load_n(u->opts.steer, __ATOMIC_ACQUIRE) : NULL;
}

static struct lb_steer_key client_port_steer_key(const struct lb_udp_flow *f)
{
	const struct lb_udp_key from = lb_udp_socket_key(f);
	struct lb_steer_key key = {.backend_port = from.peer_port, .port = from.own_port};

	memcpy(key.backend, from.peer, sizeof(key.backend));
	memcpy(key.client, from.own, sizeof(key.client));
	return key;
}

/*
 * In an IPv6 socket IP_TRANSPARENT holds for both families. IPv4 learns no path MTU for a foreign
 * source address (__build_flow_key lacks FLOWI_FLAG_ANYSRC), so routers have to make the fragments.
 */
static bool client_port_make_transparent(struct lb_udp_port *port)
{
	const int on = 1, dont = IP_PMTUDISC_DONT, fd = port->socket.fd;

	if (!port->transparent)
		port->transparent = !setsockopt(fd, SOL_IP, IP_TRANSPARENT, &on, sizeof(on)) &&
				    !setsockopt(fd, SOL_IP, IP_MTU_DISCOVER, &dont, sizeof(dont));
	return port->transparent;
}

/* Sends from the socket of e->port, and shows the backend the port <shown>. */
static int client_port_start(struct lb_udp_entry *e, lb_port shown)
{
	const struct lb_steer *steer = client_port_steer(e->udp);
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_steer_key key = client_port_steer_key(f);
	int err;

	if (!steer)
		return -ENOTSUP;
	if (!client_port_make_transparent(e->port))
		return -errno;
	key.port = htons(e->port->number);
	err = lb_steer_add_udp(steer, &key, shown);
	if (err)
		return err;
	f->side[LB_LEG_BACKEND].key.own_port = shown;
	f->socket_port = shown == key.port ? 0 : key.port;
	f->from_client = 1;
	client_port_link(e);
	return 0;
}

void lb_udp_client_port_return(struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_steer_key key;

	if (!f->from_client || !e->port || !client_port_steer(e->udp))
		return;
	client_port_unlink(e);
	key = client_port_steer_key(f);
	lb_steer_remove_udp(client_port_steer(e->udp), &key, f->side[LB_LEG_BACKEND].key.own_port);
}

/* --- new flows -------------------------------------------------------------------------------- */

/* Whether <f> has ended, and its late answers go where those for the key <client> would. */
static bool client_port_precedes(const struct lb_udp_flow *f, struct lb_udp_key client)
{
	client.variant = f->side[LB_LEG_CLIENT].key.variant;
	return f->from_client && lb_udp_stage_of(lb_udp_state(f)) != LB_UDP_OPEN &&
	       lb_udp_key_equal(&f->side[LB_LEG_CLIENT].key, &client);
}

/* The socket stays the same, so no answer misses the client, and no system call is needed. */
bool lb_udp_client_port_inherit(struct lb_udp_entry *e, const struct lb_udp_key *client)
{
	struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_udp_side *backend = &f->side[LB_LEG_BACKEND];
	struct lb_udp_entry *old;

	backend->key.own_port = client->peer_port;
	old = lb_udp_find(e->udp, LB_LEG_BACKEND, &backend->key);
	if (!old || !client_port_precedes(lb_udp_flow_of(old), *client))
		return false;
	/* A retry may be moving it. */
	if (old->history)
		return false;
	/* The kernel has just forwarded its last answer. */
	if (old->rule)
		lb_udp_end(old, LB_REASON_DONE, 0);
	if (old->port && lb_udp_port_may_be_drawn(old->port)) {
		client_port_unlink(old);
		e->port = LB_TAKE_PTR(old->port);
		f->socket_port = lb_udp_flow_of(old)->socket_port;
		f->from_client = 1;
		/* An answer that waits in the socket must not pass for one that NAT has changed. */
		backend->seen = lb_udp_flow_of(old)->side[LB_LEG_BACKEND].seen;
		client_port_link(e);
	}
	lb_udp_end_rest(old);
	return e->port;
}

/*
 * A datagram to a backend on this host keeps its entry in conntrack on the way over lo. An answer
 * to another port would not match that entry, and the firewall might drop or masquerade it. So such
 * a flow has only one port.
 */
static bool client_port_is_local(const struct lb_udp_entry *e)
{
	struct lb_addr backend = lb_udp_key_peer(&lb_udp_flow_of(e)->side[LB_LEG_BACKEND].key);

	lb_addr_set_port(&backend, 0);
	return lb_host_locality_of(&backend, lb_loop_now_ns(e->udp->loop)) == LB_HOST_HERE;
}

int lb_udp_client_port_take(struct lb_udp_entry *e, lb_port wanted)
{
	struct lb_udp_key key = lb_udp_flow_of(e)->side[LB_LEG_BACKEND].key;

	key.own_port = wanted;
	if (!wanted || lb_udp_table_has_port(&e->udp->opts.table, &key) || client_port_is_local(e))
		wanted = htons(e->port->number);
	return client_port_start(e, wanted);
}

bool lb_udp_client_port_follow(struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_udp_key key = lb_udp_socket_key(f);

	if (!f->from_client || !e->port->yielded)
		return true;
	if (client_port_is_local(e))
		return false;
	e->check = LB_UDP_NO_CHECK;
	lb_udp_client_port_return(e);
	lb_udp_ports_release(&e->port, &key, true);
	e->renew_ms = 0;
	e->port = lb_udp_ports_draw(e->udp->ports, &key, LB_UDP_NO_ENTRY);
	if (e->port && client_port_start(e, f->side[LB_LEG_BACKEND].key.own_port))
		lb_udp_ports_release(&e->port, &key, true);
	return e->port;
}

/* --- flows of an earlier daemon --------------------------------------------------------------- */

void lb_udp_client_port_adopt(struct lb_udp_entry *e)
{
	const struct lb_udp_flow *f = lb_udp_flow_of(e);
	struct lb_udp_key key = lb_udp_socket_key(f);

	/* The backend does not see the socket's port, so another will do if that one is taken. */
	if (f->socket_port && lb_udp_entry_at_socket(e->udp, &key) != LB_UDP_NO_ENTRY)
		lb_udp_ports_release(&e->port, &key, true);
	if (f->socket_port && !e->port)
		e->port = lb_udp_ports_draw(e->udp->ports, &key, LB_UDP_NO_ENTRY);
	if (e->port && client_port_start(e, f->side[LB_LEG_BACKEND].key.own_port))
		lb_udp_ports_release(&e->port, &key, true);
}

static lb_port client_port_shown(void *arg, const struct lb_steer_key *flow)
{
	struct lb_udp_key key = {.peer_port = flow->backend_port, .own_port = flow->port};
	const struct lb_udp_entry *e;

	memcpy(key.peer, flow->backend, sizeof(key.peer));
	memcpy(key.own, flow->client, sizeof(key.own));
	e = lb_udp_find_at_socket(arg, &key);
	return e && e->port ? lb_udp_flow_of(e)->side[LB_LEG_BACKEND].key.own_port : 0;
}

void lb_udp_client_port_sweep(struct lb_udp *u)
{
	if (client_port_steer(u))
		lb_steer_sweep_udp(client_port_steer(u), client_port_shown, u);
}
