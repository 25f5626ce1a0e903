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

static void servers_note_change(const struct lb_server_port *s)
{
	uint16_t port = lb_addr_port(&s->addr);
	struct servers *all = &servers_at[s->udp][port];

	all->known_until_ns = 0;
	__atomic_store_n(&servers_any[s->udp][port], all->first != NULL, __ATOMIC_RELAXED);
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
