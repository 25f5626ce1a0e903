/* SPDX-License-Identifier: MIT */
/* See flow_details.h. Commands name a map by its id: that needs no pin, and names repeat. */
#include "admin/flow_details.h"

#include <stdio.h>
#include <sys/socket.h>

#include "kernel/map_types.h"
#include "kernel/sockmap/tables.h"
#include "tcp/session/session.h"
#include "tcp/table/entries.h"
#include "udp/report.h"

struct details {
	struct lb_addr peer[2], own[2]; /* by leg; no family: unknown */
	json_t *elements;
};

static void details_add(struct details *d, const char *what, struct lb_map_element e)
{
	char command[48 + 4 * sizeof(e.key)];
	int len = snprintf(command, sizeof(command), "bpftool map lookup id %u key", e.id);

	for (uint32_t i = 0; i < e.key_bytes; i++)
		len += snprintf(command + len, sizeof(command) - (size_t)len, " %u", e.key[i]);
	if (e.id)
		json_array_append_new(d->elements, json_pack("{s:s,s:s,s:s}", "map", e.map, "what",
							     what, "command", command));
}

static void details_add_entry(struct details *d, struct lb_graft_table *t, uint32_t entry)
{
	const struct lb_graft *g = lb_graft_table_entry(t, entry);

	for (unsigned int i = 0; i < 2; i++) {
		struct lb_tuple in;

		lb_graft_tuple(g, i, &in);
		lb_graft_fill_addr(in.ipv6, in.saddr, in.sport, &d->peer[i]);
		lb_graft_fill_addr(in.ipv6, in.daddr, in.dport, &d->own[i]);
		details_add(d, i ? "packets from the backend" : "packets from the client",
			    lb_graft_table_key_element(t, &in));
	}
	details_add(d, "the flow", lb_graft_table_entry_element(t, entry, false));
	if (g->leg[LB_LEG_CLIENT].flags & LB_GRAFT_BEGAN_AS_NAT)
		details_add(d, "its handshake", lb_graft_table_entry_element(t, entry, true));
}

static void details_ask_socket(int fd, struct lb_addr *peer, struct lb_addr *own)
{
	socklen_t peer_len = sizeof(*peer), own_len = sizeof(*own);

	if (!getpeername(fd, &peer->sa, &peer_len))
		lb_addr_unmap(peer);
	if (!getsockname(fd, &own->sa, &own_len))
		lb_addr_unmap(own);
}

static void details_add_session(struct details *d, const struct lb_session *s)
{
	const struct lb_pair *p = &s->pair;

	for (unsigned int i = 0; i < (s->carrying ? 2u : 1u); i++) {
		details_ask_socket(p->leg[i].watch.fd, &d->peer[i], &d->own[i]);
		if (s->carrying && p->carrier == &lb_sockmap)
			details_add(d, i ? "bytes from the backend" : "bytes from the client",
				    lb_table_gate_element(p->env->kernel, p->sockmap.index + i));
	}
	if (p->graft.state == LB_PAIR_GRAFT_WATCHED || p->graft.state == LB_PAIR_GRAFT_CARRIED)
		details_add_entry(d, p->env->grafts->table, p->graft.entry);
}

static void details_add_udp(struct details *d, struct lb_udp_entry *e)
{
	const struct lb_udp_view v = lb_udp_view(e);

	for (unsigned int i = 0; i < 2; i++) {
		d->peer[i] = v.peer[i];
		d->own[i] = v.own[i];
	}
}

static json_t *details_address(const struct lb_addr *a)
{
	char text[LB_ADDR_STR_MAX];

	return a->sa.sa_family ? json_string(lb_addr_format(a, text)) : json_null();
}

json_t *lb_admin_flow_details(const struct lb_flow_iter_flow *f)
{
	struct details d = {.elements = json_array()};

	if (f->session)
		details_add_session(&d, f->session);
	else if (f->udp)
		details_add_udp(&d, f->udp);
	else
		details_add_entry(&d, f->env->carrier.grafts->table, f->entry);
	return json_pack("{s:o,s:o,s:o,s:o,s:o}", "peer", details_address(&d.peer[LB_LEG_CLIENT]),
			 "listener", details_address(&d.own[LB_LEG_CLIENT]), "source",
			 details_address(&d.own[LB_LEG_BACKEND]), "server",
			 details_address(&d.peer[LB_LEG_BACKEND]), "bpftool", d.elements);
}
