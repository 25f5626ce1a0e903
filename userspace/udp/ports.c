/* SPDX-License-Identifier: MIT */
/* See ports.h. */
#include "udp/ports.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/random.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/gcd.h"

/* With this many sockets, a flow first tries their ports. Each costs the kernel about 3 KB. */
#define OPEN_ENOUGH 4096u
/* Random ports that a flow tries before it searches the whole range. */
#define DRAWS 16u
/* After a search in vain, flows between the same addresses are refused for this time. */
#define EXHAUSTED_MS    20u
#define EXHAUSTED_SLOTS 256u
/* So often the sockets without flows are closed, and so many at a time. */
#define TRIM_MS  250u
#define TRIM_MAX 256u

struct lb_udp_ports {
	struct lb_udp_ports_opts opts;
	int family; /* of the sockets: AF_INET6 serves both */
	struct lb_timer trim;
	uint32_t randoms_left;
	uint32_t randoms[256];
	struct {
		uint64_t addresses; /* their hash */
		uint64_t until_ms;
	} exhausted[EXHAUSTED_SLOTS];
	uint32_t open_count;
	uint16_t open[UINT16_MAX + 1];                /* the ports that have a socket */
	struct lb_udp_port by_number[UINT16_MAX + 1]; /* <ports> is NULL without a socket */
};

static uint32_t ports_random_below(struct lb_udp_ports *p, uint32_t bound)
{
	if (!p->randoms_left) {
		/* It fails only before the kernel has a seed, and lb_udp_table_format() has waited. */
		if (getrandom(p->randoms, sizeof(p->randoms), 0) < 0)
			p->randoms[0]++;
		p->randoms_left = LB_ARRAY_SIZE(p->randoms);
	}
	return (uint32_t)((uint64_t)p->randoms[--p->randoms_left] * bound >> 32);
}

/* --- sockets ---------------------------------------------------------------------------------- */

static void ports_on_event(struct lb_watch *w, uint32_t events)
{
	struct lb_udp_port *port = lb_container_of(w, struct lb_udp_port, watch);

	port->ports->opts.ready(port->ports->opts.arg, port, events);
}

static int ports_set(int fd, int level, int name, int value)
{
	return setsockopt(fd, level, name, &value, sizeof(value)) ? -errno : 0;
}

/* Without SO_REUSEADDR, bind(2) fails if any other socket has the port. */
static int ports_bind(struct lb_udp_socket s, uint16_t number)
{
	struct lb_addr any = {.sa.sa_family = (sa_family_t)s.family};

	lb_addr_set_port(&any, number);
	if (s.family == AF_INET6 && (ports_set(s.fd, SOL_IPV6, IPV6_V6ONLY, 0) ||
				     ports_set(s.fd, SOL_IPV6, IPV6_RECVERR, 1)))
		return -errno;
	if (ports_set(s.fd, SOL_IP, IP_RECVERR, 1) || lb_udp_socket_prepare(s) ||
	    bind(s.fd, &any.sa, lb_addr_len(&any)))
		return -errno;
	return 0;
}

/* Opens the socket of a port that has none. Returns 0 or -errno. */
static int ports_open(struct lb_udp_ports *p, uint16_t number)
{
	LB_AUTO_CLOSE int fd = socket(p->family, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	struct lb_udp_port *port = &p->by_number[number];
	int err;

	if (fd < 0)
		return -errno;
	err = ports_bind((struct lb_udp_socket){fd, p->family}, number);
	if (!err)
		err = lb_watch_add(p->opts.loop, &port->watch, fd, EPOLLIN, ports_on_event);
	if (err)
		return err;
	port->ports = p;
	port->number = number;
	port->socket.family = p->family;
	port->socket.fd = LB_TAKE_FD(fd);
	p->open[p->open_count++] = number;
	__atomic_store_n(&p->opts.fds->ports, p->open_count, __ATOMIC_RELAXED);
	if (!p->trim.armed)
		lb_timer_start(p->opts.loop, &p->trim, TRIM_MS);
	return 0;
}

/* Closes the socket of the port p->open[at]. */
static void ports_close(struct lb_udp_ports *p, uint32_t at)
{
	struct lb_udp_port *port = &p->by_number[p->open[at]];

	lb_watch_remove(p->opts.loop, &port->watch);
	close(port->socket.fd);
	port->ports = NULL;
	p->open[at] = p->open[--p->open_count];
	__atomic_store_n(&p->opts.fds->ports, p->open_count, __ATOMIC_RELAXED);
}

static void ports_on_trim(struct lb_timer *t)
{
	struct lb_udp_ports *p = lb_container_of(t, struct lb_udp_ports, trim);
	uint32_t closed = 0;

	for (uint32_t at = 0; at < p->open_count && closed < TRIM_MAX; at++) {
		if (p->by_number[p->open[at]].flows)
			continue;
		ports_close(p, at);
		closed++;
	}
	if (p->open_count)
		lb_timer_start(p->opts.loop, t, TRIM_MS);
}

int lb_udp_ports_new(struct lb_udp_ports **ret, const struct lb_udp_ports_opts *opts)
{
	LB_AUTO_CLOSE int probe = socket(AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	int family = probe < 0 && errno == EAFNOSUPPORT ? AF_INET : AF_INET6;
	struct lb_udp_ports *p = calloc(1, sizeof(*p));

	if (!p)
		return -ENOMEM;
	p->opts = *opts;
	p->family = family;
	lb_timer_init(&p->trim, ports_on_trim);
	*ret = p;
	return 0;
}

void lb_udp_ports_free(struct lb_udp_ports **pp)
{
	struct lb_udp_ports *p = LB_TAKE_PTR(*pp);

	if (!p)
		return;
	while (p->open_count)
		ports_close(p, 0);
	lb_timer_stop(p->opts.loop, &p->trim);
	free(p);
}

/* --- drawing ---------------------------------------------------------------------------------- */

/*
 * Whether a flow with <key> can have the port <number>. Opens its socket if *may_open, and clears
 * that when this host has no more sockets to give.
 */
static bool ports_try(struct lb_udp_ports *p, struct lb_udp_key *key, uint16_t number,
		      bool *may_open)
{
	bool is_open = p->by_number[number].ports;
	int err;

	key->own_port = htons(number);
	if ((!is_open && !*may_open) ||
	    lb_udp_table_find(&p->opts.table, 1, key) != LB_UDP_NO_ENTRY)
		return false;
	err = is_open ? 0 : ports_open(p, number);
	if (err && err != -EADDRINUSE)
		*may_open = false;
	return !err;
}

static bool ports_find_among_open(struct lb_udp_ports *p, struct lb_udp_key *key)
{
	bool may_open = false;

	for (uint32_t i = 0; i < DRAWS && p->open_count; i++)
		if (ports_try(p, key, p->open[ports_random_below(p, p->open_count)], &may_open))
			return true;
	return false;
}

/* Tries each port of the range once: from a random one on, in steps of a random length. */
static bool ports_find_in_range(struct lb_udp_ports *p, struct lb_udp_key *key)
{
	uint32_t count = p->opts.max - p->opts.min + 1u;
	uint32_t at = ports_random_below(p, count), step = ports_random_below(p, count) + 1;
	bool may_open = lb_fd_budget_allows_port(p->opts.fds, true);

	while (lb_gcd(step, count) != 1)
		step++;
	for (uint32_t i = 0; i < count; i++, at = (at + step) % count)
		if (ports_try(p, key, (uint16_t)(p->opts.min + at), &may_open))
			return true;
	return false;
}

static bool ports_find(struct lb_udp_ports *p, struct lb_udp_key *key)
{
	uint64_t now_ms = lb_loop_now_ms(p->opts.loop), addresses;
	uint32_t slot;

	key->own_port = 0;
	addresses = lb_udp_hash(key, p->opts.table.meta->secret);
	slot = addresses % EXHAUSTED_SLOTS;
	if (p->exhausted[slot].addresses == addresses && now_ms < p->exhausted[slot].until_ms)
		return false;
	if ((p->open_count >= OPEN_ENOUGH || !lb_fd_budget_allows_port(p->opts.fds, false)) &&
	    ports_find_among_open(p, key))
		return true;
	if (ports_find_in_range(p, key))
		return true;
	p->exhausted[slot].addresses = addresses;
	p->exhausted[slot].until_ms = now_ms + EXHAUSTED_MS;
	return false;
}

struct lb_udp_port *lb_udp_ports_draw(struct lb_udp_ports *p, struct lb_udp_key *key)
{
	struct lb_udp_port *port;

	if (!ports_find(p, key))
		return NULL;
	port = &p->by_number[ntohs(key->own_port)];
	port->flows++;
	return port;
}

void lb_udp_ports_leave(struct lb_udp_port **port)
{
	if (*port)
		LB_TAKE_PTR(*port)->flows--;
}
