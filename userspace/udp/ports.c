/* SPDX-License-Identifier: MIT */
/* See ports.h. */
#include "udp/ports.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/random.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/gcd.h"

/* With this many sockets, a flow first tries their ports. Each costs the kernel about 3 KB. */
#define OPEN_ENOUGH 4096u
/* How many of those a flow tries before it searches the whole range. */
#define DRAWS 64u
/* After a time with that many, the sockets stay for this time, as the load may return. */
#define KEEP_MS 30000u
/* After a search in vain, flows between the same addresses are refused for this time. */
#define EXHAUSTED_MS    20u
#define EXHAUSTED_SLOTS 256u
/* A port that another program has is not tried again for this time. */
#define FOREIGN_MS 1000u
/* Most such ports that one search finds out about. Each costs some system calls. */
#define FOREIGN_MAX 256u
/* So often the sockets without flows are closed, and so many at a time. */
#define TRIM_MS  250u
#define TRIM_MAX 256u

struct lb_udp_ports {
	struct lb_udp_ports_opts opts;
	int family;  /* of the sockets: AF_INET6 serves both */
	bool paused; /* no socket is read */
	bool held;   /* no socket is closed */
	struct lb_timer trim;
	uint64_t keep_until_ms;
	uint32_t randoms_left;
	uint32_t randoms[256];
	struct {
		uint64_t addresses; /* their hash */
		uint64_t until_ms;
	} exhausted[EXHAUSTED_SLOTS];
	uint32_t open_count;
	uint16_t open[UINT16_MAX + 1]; /* the ports that have a socket */
	/*
	 * Beside <open>: a bit for the addresses of each flow at that port. A draw passes ports
	 * that have its bit, which saves it a cache miss in the table. Addresses may share a bit.
	 */
	uint64_t hints[UINT16_MAX + 1];
	struct lb_udp_port by_number[UINT16_MAX + 1]; /* <ports> is NULL without a socket */
};

static uint32_t ports_random_below(struct lb_udp_ports *p, uint32_t bound)
{
	if (!p->randoms_left) {
		/* It fails only before the kernel has a seed, which the table has waited for. */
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

	if (port->ports->paused)
		lb_udp_watch_pause(port->ports->opts.loop, w);
	else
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

int lb_udp_ports_add(struct lb_udp_ports *p, struct lb_udp_port_fd socket)
{
	struct lb_udp_port *port = &p->by_number[socket.number];
	int err = lb_watch_add(p->opts.loop, &port->watch, socket.fd, EPOLLIN, ports_on_event);

	if (err) {
		close(socket.fd);
		return err;
	}
	port->ports = p;
	port->transparent = false;
	port->number = socket.number;
	port->socket = (struct lb_udp_socket){socket.fd, p->family};
	port->at = (uint16_t)p->open_count;
	p->hints[port->at] = 0;
	p->open[p->open_count++] = socket.number;
	__atomic_store_n(&p->opts.fds->ports, p->open_count, __ATOMIC_RELAXED);
	if (!p->trim.armed)
		lb_timer_start(p->opts.loop, &p->trim, TRIM_MS);
	return 0;
}

static bool ports_is_foreign(const struct lb_udp_ports *p, uint16_t number)
{
	uint64_t until_ms = p->by_number[number].foreign_until_ms;

	return until_ms && lb_loop_now_ms(p->opts.loop) < until_ms;
}

/* Opens the socket of a port that has none. Returns 0 or -errno. */
static int ports_open(struct lb_udp_ports *p, uint16_t number)
{
	LB_AUTO_CLOSE int fd = socket(p->family, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	struct lb_udp_port_fd made = {.number = number};
	int err;

	if (fd < 0)
		return -errno;
	err = ports_bind((struct lb_udp_socket){fd, p->family}, number);
	/* EACCES: the port is below net.ipv4.ip_unprivileged_port_start, or a policy forbids it. */
	if (err == -EADDRINUSE || err == -EACCES)
		p->by_number[number].foreign_until_ms = lb_loop_now_ms(p->opts.loop) + FOREIGN_MS;
	if (err)
		return err;
	made.fd = LB_TAKE_FD(fd);
	return lb_udp_ports_add(p, made);
}

/* Closes the socket of the port p->open[at]. */
static void ports_close(struct lb_udp_ports *p, uint32_t at)
{
	struct lb_udp_port *port = &p->by_number[p->open[at]];

	lb_watch_remove(p->opts.loop, &port->watch);
	close(port->socket.fd);
	port->ports = NULL;
	port->yielded = false;
	p->open[at] = p->open[--p->open_count];
	p->hints[at] = p->hints[p->open_count];
	p->by_number[p->open[at]].at = (uint16_t)at;
	__atomic_store_n(&p->opts.fds->ports, p->open_count, __ATOMIC_RELAXED);
}

static bool ports_may_trim(const struct lb_udp_ports *p)
{
	return !p->held && (lb_loop_now_ms(p->opts.loop) >= p->keep_until_ms ||
			    !lb_fd_budget_allows_port(p->opts.fds, false));
}

static void ports_on_trim(struct lb_timer *t)
{
	struct lb_udp_ports *p = lb_container_of(t, struct lb_udp_ports, trim);
	uint32_t closed = 0;

	for (uint32_t at = 0; at < p->open_count && closed < TRIM_MAX && ports_may_trim(p);) {
		if (p->by_number[p->open[at]].flows) {
			at++;
			continue;
		}
		ports_close(p, at);
		closed++;
	}
	if (p->open_count)
		lb_timer_start(p->opts.loop, t, TRIM_MS);
}

/*
 * Makes room for the sockets in the table of descriptors. Each time that it grows, a process with
 * threads waits for an RCU grace period (expand_fdtable), and datagrams would wait with it.
 */
static void ports_grow_descriptors(const struct lb_udp_ports *p)
{
	LB_AUTO_CLOSE int any = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	uint64_t budget = 2 * __atomic_load_n(&p->opts.fds->max, __ATOMIC_RELAXED);
	int last = fcntl(any, F_DUPFD_CLOEXEC, (int)MIN(budget, p->opts.max - p->opts.min + 1u));

	lb_cleanup_close(&last);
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
	ports_grow_descriptors(p);
	*ret = p;
	return 0;
}

void lb_udp_ports_close_all(struct lb_udp_ports *p)
{
	while (p->open_count)
		ports_close(p, 0);
	lb_timer_stop(p->opts.loop, &p->trim);
}

void lb_udp_ports_free(struct lb_udp_ports **p)
{
	if (*p)
		lb_udp_ports_close_all(*p);
	free(LB_TAKE_PTR(*p));
}

/* --- from one daemon to the next -------------------------------------------------------------- */

void lb_udp_ports_pause(struct lb_udp_ports *p, bool on)
{
	p->paused = p->held = on;
	for (uint32_t at = 0; !on && at < p->open_count; at++)
		lb_udp_watch_resume(p->opts.loop, &p->by_number[p->open[at]].watch);
}

uint32_t lb_udp_ports_list(struct lb_udp_ports *p, uint32_t skip, struct lb_udp_port_fd *ret)
{
	uint32_t count = 0;

	p->held = true;
	for (uint32_t at = skip; at < p->open_count; at++) {
		const struct lb_udp_port *port = &p->by_number[p->open[at]];

		ret[count++] = (struct lb_udp_port_fd){port->socket.fd, port->number};
	}
	return count;
}

struct lb_udp_port *lb_udp_ports_adopt(struct lb_udp_ports *p, uint16_t number)
{
	struct lb_udp_port *port = &p->by_number[number];

	if (!port->ports && (ports_is_foreign(p, number) ||
			     !lb_fd_budget_allows_port(p->opts.fds, true) || ports_open(p, number)))
		return NULL;
	port->flows++;
	return port;
}

/* --- drawing ---------------------------------------------------------------------------------- */

/* Whether a flow with <key> can have the port <number>. *binds: how many it may still try. */
static bool ports_try(struct lb_udp_ports *p, struct lb_udp_key *key, uint16_t number,
		      uint32_t *binds)
{
	bool is_open = p->by_number[number].ports;

	key->own_port = htons(number);
	if ((!is_open && (!*binds || ports_is_foreign(p, number))) ||
	    p->by_number[number].yielded || lb_udp_table_has_port(&p->opts.table, key))
		return false;
	if (is_open || !ports_open(p, number))
		return true;
	/* After any other error, this host has no more sockets to give. */
	*binds = ports_is_foreign(p, number) ? *binds - 1 : 0;
	return false;
}

/* Returns the hash of the addresses of <key>, without the local port. */
static uint64_t ports_hash_addresses(const struct lb_udp_ports *p, struct lb_udp_key key)
{
	key.own_port = 0;
	return lb_udp_hash(&key, p->opts.table.meta->secret);
}

/* The bit of these <addresses> in lb_udp_ports.hints. */
static uint64_t ports_hint_of(uint64_t addresses)
{
	return 1ull << (addresses >> 58);
}

/* Tries ports that have a socket: from a random one on, in steps of a random length. */
static bool ports_find_among_open(struct lb_udp_ports *p, struct lb_udp_key *key, uint64_t hint)
{
	uint32_t at = ports_random_below(p, p->open_count);
	uint32_t step = ports_random_below(p, p->open_count), binds = 0;

	for (uint32_t i = 0; i < MIN(DRAWS, p->open_count); i++, at = (at + step) % p->open_count) {
		/* An adopted flow may have a port of an earlier range. */
		if (!(p->hints[at] & hint) && p->open[at] >= p->opts.min &&
		    p->open[at] <= p->opts.max && ports_try(p, key, p->open[at], &binds))
			return true;
	}
	return false;
}

/* Tries each port of the range once: from a random one on, in steps of a random length. */
static bool ports_find_in_range(struct lb_udp_ports *p, struct lb_udp_key *key)
{
	uint32_t count = p->opts.max - p->opts.min + 1u;
	uint32_t at = ports_random_below(p, count), step = ports_random_below(p, count) + 1;
	uint32_t binds = lb_fd_budget_allows_port(p->opts.fds, true) ? FOREIGN_MAX : 0;

	while (lb_gcd(step, count) != 1)
		step++;
	for (uint32_t i = 0; i < count; i++, at = (at + step) % count)
		if (ports_try(p, key, (uint16_t)(p->opts.min + at), &binds))
			return true;
	return false;
}

static bool ports_find(struct lb_udp_ports *p, struct lb_udp_key *key, uint64_t addresses)
{
	uint64_t now_ms = lb_loop_now_ms(p->opts.loop);
	uint32_t slot = addresses % EXHAUSTED_SLOTS;

	if (p->open_count >= OPEN_ENOUGH)
		p->keep_until_ms = now_ms + KEEP_MS;
	if (p->exhausted[slot].addresses == addresses && now_ms < p->exhausted[slot].until_ms)
		return false;
	if ((p->open_count >= OPEN_ENOUGH || !lb_fd_budget_allows_port(p->opts.fds, false)) &&
	    ports_find_among_open(p, key, ports_hint_of(addresses)))
		return true;
	if (ports_find_in_range(p, key))
		return true;
	p->exhausted[slot].addresses = addresses;
	p->exhausted[slot].until_ms = now_ms + EXHAUSTED_MS;
	return false;
}

struct lb_udp_port *lb_udp_ports_draw(struct lb_udp_ports *p, struct lb_udp_key *key)
{
	uint64_t addresses = ports_hash_addresses(p, *key);
	struct lb_udp_port *port;

	if (!ports_find(p, key, addresses))
		return NULL;
	port = &p->by_number[ntohs(key->own_port)];
	p->hints[port->at] |= ports_hint_of(addresses);
	port->flows++;
	return port;
}

struct lb_udp_port *lb_udp_ports_find(struct lb_udp_ports *p, uint16_t number)
{
	return p->by_number[number].ports ? &p->by_number[number] : NULL;
}

void lb_udp_ports_look_again(struct lb_udp_ports *p)
{
	memset(p->exhausted, 0, sizeof(p->exhausted));
}

void lb_udp_ports_leave(struct lb_udp_port **pp, const struct lb_udp_key *key)
{
	struct lb_udp_port *port = LB_TAKE_PTR(*pp);

	if (!port)
		return;
	port->flows--;
	port->ports->hints[port->at] &= ~ports_hint_of(ports_hash_addresses(port->ports, *key));
}
