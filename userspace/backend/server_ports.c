/* SPDX-License-Identifier: MIT */
/* See server_ports.h. One table is enough, because the process has one network namespace. */
#include "backend/server_ports.h"

#include <pthread.h>

#include "base/clock.h"
#include "host/networks.h"

/* An answer holds for this time, because thousands of backends may have one port. */
#define KNOWN_NS 1000000000ull

struct servers {
	struct lb_server_port *first;
	uint64_t known_until_ns; /* so long <is_local> holds */
	bool is_local;
};

static pthread_mutex_t servers_lock = PTHREAD_MUTEX_INITIALIZER;
/* By protocol and port. Only the pages that are written take memory. */
static struct servers servers_at[2][UINT16_MAX + 1];
/* Atomic: whether that list has members. Most questions need neither the lock nor the list. */
static bool servers_any[2][UINT16_MAX + 1];
static struct lb_server_port_observer *servers_observers;

static bool servers_have(const struct lb_addr *addr, bool udp)
{
	const struct lb_server_port *s = servers_at[udp][lb_addr_port(addr)].first;

	while (s && !lb_addr_equal(&s->addr, addr))
		s = s->next;
	return s;
}

static void servers_note_change(const struct lb_server_port *s)
{
	uint16_t port = lb_addr_port(&s->addr);
	struct servers *all = &servers_at[s->udp][port];

	all->known_until_ns = 0;
	__atomic_store_n(&servers_any[s->udp][port], all->first != NULL, __ATOMIC_RELAXED);
	for (struct lb_server_port_observer *o = servers_observers; o; o = o->next)
		o->changed(o, s, servers_have(&s->addr, s->udp));
}

void lb_server_port_set(struct lb_server_port *s, const struct lb_addr *addr, bool udp)
{
	struct lb_server_port was;

	pthread_mutex_lock(&servers_lock);
	was = *s;
	if (s->link)
		*s->link = s->next;
	if (s->next)
		s->next->link = s->link;
	*s = (struct lb_server_port){0};
	if (addr && lb_addr_port(addr)) {
		struct lb_server_port **first = &servers_at[udp][lb_addr_port(addr)].first;

		*s = (struct lb_server_port){*first, first, *addr, udp};
		lb_addr_unmap(&s->addr);
		if (s->next)
			s->next->link = &s->next;
		*first = s;
		servers_note_change(s);
	}
	if (was.link)
		servers_note_change(&was);
	pthread_mutex_unlock(&servers_lock);
}

static bool servers_have_local(const struct servers *all, uint64_t now_ns)
{
	for (const struct lb_server_port *s = all->first; s; s = s->next)
		if (lb_addr_is_loopback(&s->addr) || lb_addr_is_any(&s->addr) ||
		    lb_host_locality_of(&s->addr, now_ns) == LB_HOST_HERE)
			return true;
	return false;
}

bool lb_server_port_is_local(uint16_t port, bool udp)
{
	struct servers *all = &servers_at[udp][port];
	uint64_t now_ns;
	bool is_local;

	if (!__atomic_load_n(&servers_any[udp][port], __ATOMIC_RELAXED))
		return false;
	now_ns = lb_clock_ns();
	pthread_mutex_lock(&servers_lock);
	if (now_ns >= all->known_until_ns) {
		all->is_local = servers_have_local(all, now_ns);
		all->known_until_ns = now_ns + KNOWN_NS;
	}
	is_local = all->is_local;
	pthread_mutex_unlock(&servers_lock);
	return is_local;
}

bool lb_server_port_is_listed(const struct lb_addr *addr, bool udp)
{
	bool listed;

	if (!__atomic_load_n(&servers_any[udp][lb_addr_port(addr)], __ATOMIC_RELAXED))
		return false;
	pthread_mutex_lock(&servers_lock);
	listed = servers_have(addr, udp);
	pthread_mutex_unlock(&servers_lock);
	return listed;
}

void lb_server_ports_observe(struct lb_server_port_observer *o)
{
	pthread_mutex_lock(&servers_lock);
	o->next = servers_observers;
	servers_observers = o;
	for (int udp = 0; udp < 2; udp++)
		for (uint32_t port = 0; port <= UINT16_MAX; port++)
			for (const struct lb_server_port *s = servers_at[udp][port].first; s;
			     s = s->next)
				o->changed(o, s, true);
	pthread_mutex_unlock(&servers_lock);
}

void lb_server_ports_unobserve(const struct lb_server_port_observer *o)
{
	struct lb_server_port_observer **link = &servers_observers;

	pthread_mutex_lock(&servers_lock);
	while (*link && *link != o)
		link = &(*link)->next;
	if (*link)
		*link = o->next;
	pthread_mutex_unlock(&servers_lock);
}
