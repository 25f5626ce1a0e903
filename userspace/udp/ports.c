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

#include "backend/server_ports.h"
#include "base/cleanup.h"
#include "base/gcd.h"
#include "host/listening.h"

/* With this many sockets, a flow first tries their ports. Each costs the kernel about 3 KB. */
#define OPEN_ENOUGH 4096u
/* When flows begin faster than sockets are closed, these stay so long: the load may return. */
#define KEEP_MS 30000u
/* A draw compares so many free ports. More would make reuse later, but easier to predict. */
#define CANDIDATES 16u
/* Most ports that it looks at to find them. */
#define LOOKS_MAX 512u
/* So many draws may end at a port that cannot be had. Then the flow takes any. */
#define DRAWS 8u
/* The pairs of addresses are hashed to so many histories. */
#define HISTORIES 128u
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

/*
 * The order in which flows between two addresses have left their ports. It only advises, because
 * other addresses may share it: the table says which ports are free.
 */
struct ports_history {
	uint32_t now; /* rises by STAMP_STEP with each port that is left */
	uint32_t
		stamps[UINT16_MAX + 1]; /* by port: <now> when it was left, or 0; and STAMP_TAKEN */
};
#define STAMP_TAKEN 1u
#define STAMP_STEP  2u

struct lb_udp_ports {
	struct lb_udp_ports_opts opts;
	int family;   /* of the sockets: AF_INET6 serves both */
	bool paused;  /* no socket is read */
	bool held;    /* no socket is closed */
	bool offered; /* see lb_udp_ports_offer() */
	struct lb_timer trim;
	uint64_t keep_until_ms;
	uint32_t drawn; /* since <trim> last fired */
	uint32_t randoms_left;
	uint32_t randoms[256];
	struct {
		uint64_t addresses; /* their hash */
		uint64_t until_ms;
	} exhausted[EXHAUSTED_SLOTS];
	uint32_t open_count;
	uint16_t open[UINT16_MAX + 1];                /* the ports that have a socket */
	struct lb_udp_port by_number[UINT16_MAX + 1]; /* <ports> is NULL without a socket */
	struct ports_history histories[HISTORIES];    /* only the pages that are used take memory */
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
	port->transparent = port->binds_freely = false;
	port->number = socket.number;
	port->socket = (struct lb_udp_socket){socket.fd, p->family};
	lb_udp_socket_mark(port->socket);
	port->open_at = (uint16_t)p->open_count;
	p->open[p->open_count++] = socket.number;
	__atomic_fetch_add(&p->opts.fds->ports, 1, __ATOMIC_RELAXED);
	if (!p->trim.armed)
		lb_timer_start(p->opts.loop, &p->trim, TRIM_MS);
	return 0;
}

static bool ports_is_foreign(const struct lb_udp_ports *p, uint16_t number)
{
	uint64_t until_ms = p->by_number[number].foreign_until_ms;

	return (until_ms && lb_loop_now_ms(p->opts.loop) < until_ms) ||
	       lb_server_port_is_local(number, true);
}

/* Whether a listener or a backend needs <port>, which has a socket. */
static bool ports_is_wanted(const struct lb_udp_port *port)
{
	return port->yielded || lb_server_port_is_local(port->number, true);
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
	if (p->offered)
		lb_listening_offer(fd, true);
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
	p->by_number[p->open[at]].open_at = (uint16_t)at;
	__atomic_fetch_sub(&p->opts.fds->ports, 1, __ATOMIC_RELAXED);
}

bool lb_udp_ports_may_close(const struct lb_udp_ports *p)
{
	return !p->held;
}

void lb_udp_port_close_unused(struct lb_udp_port *port)
{
	if (!port->flows)
		ports_close(port->ports, port->open_at);
}

static bool ports_may_trim(const struct lb_udp_ports *p, const struct lb_udp_port *port)
{
	if (lb_loop_now_ms(p->opts.loop) < port->range_until_ms && !ports_is_wanted(port))
		return false;
	return !port->flows &&
	       (lb_loop_now_ms(p->opts.loop) >= p->keep_until_ms ||
		!lb_fd_budget_allows_port(p->opts.fds, false) || ports_is_wanted(port));
}

static bool ports_have_any_to_trim(const struct lb_udp_ports *p)
{
	for (uint32_t at = 0; at < p->open_count; at++)
		if (ports_may_trim(p, &p->by_number[p->open[at]]))
			return true;
	return false;
}

static void ports_on_trim(struct lb_timer *t)
{
	struct lb_udp_ports *p = lb_container_of(t, struct lb_udp_ports, trim);
	uint32_t closed = 0;

	/* A flush may have to wait for other workers. */
	if (p->opts.flush && ports_have_any_to_trim(p))
		p->opts.flush(p->opts.arg);
	p->drawn = 0;
	for (uint32_t at = 0; at < p->open_count && closed < TRIM_MAX && !p->held;) {
		if (!ports_may_trim(p, &p->by_number[p->open[at]])) {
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

void lb_udp_ports_offer(struct lb_udp_ports *p, bool on)
{
	p->offered = on;
	for (uint32_t at = 0; at < p->open_count; at++)
		lb_listening_offer(p->by_number[p->open[at]].socket.fd, on);
}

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
	    (is_open && ports_is_wanted(&p->by_number[number])) ||
	    lb_udp_table_has_port(&p->opts.table, key) ||
	    (p->opts.is_hidden && p->opts.is_hidden(p->opts.arg, key)))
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

/* Visits each number below <count> once: from a random one on, in steps of a random length. */
struct ports_walk {
	uint32_t count, at, step;
};

static struct ports_walk ports_walk_begin(struct lb_udp_ports *p, uint32_t count)
{
	struct ports_walk w = {.count = count, .at = ports_random_below(p, count)};

	w.step = ports_random_below(p, count);
	while (lb_gcd(w.step, count) != 1)
		w.step++;
	return w;
}

static uint32_t ports_walk_next(struct ports_walk *w)
{
	w->at += w->step;
	if (w->at >= w->count)
		w->at -= w->count;
	return w->at;
}

static void ports_stamp(struct ports_history *h, uint16_t number)
{
	h->now += STAMP_STEP;
	h->stamps[number] = h->now;
}

static uint16_t ports_next(const struct lb_udp_ports *p, struct ports_walk *w, bool among_open)
{
	uint32_t at = ports_walk_next(w);

	return among_open ? p->open[at] : (uint16_t)(p->opts.min + at);
}

/* Returns the port that was left first among some free ones, which it picks at random; 0: none. */
static uint16_t ports_pick_oldest(struct lb_udp_ports *p, const struct ports_history *h,
				  bool among_open, uint32_t looks)
{
	uint32_t count = among_open ? p->open_count : p->opts.max - p->opts.min + 1u;
	struct ports_walk walk = ports_walk_begin(p, count), ahead = walk;
	uint32_t found = 0;
	uint16_t oldest = 0;

	/* The stamps are seldom in the cache, and so their misses overlap. */
	for (uint32_t i = 0; i < MIN(CANDIDATES, count); i++)
		__builtin_prefetch(&h->stamps[ports_next(p, &ahead, among_open)]);
	for (uint32_t i = 0; i < MIN(looks, count) && found < CANDIDATES; i++) {
		uint16_t number = ports_next(p, &walk, among_open);

		/* An adopted flow may have a port of an earlier range. */
		if (number < p->opts.min || number > p->opts.max || h->stamps[number] & STAMP_TAKEN)
			continue;
		if (!found++ || h->now - h->stamps[number] > h->now - h->stamps[oldest])
			oldest = number;
	}
	return oldest;
}

/* Saves a socket, if one has a port that these addresses have never used. */
static bool ports_find_shared(struct lb_udp_ports *p, struct lb_udp_key *key,
			      const struct ports_history *h)
{
	uint16_t number = ports_pick_oldest(p, h, true, CANDIDATES);

	return number && !h->stamps[number] && ports_try(p, key, number, &(uint32_t){0});
}

static bool ports_find_old(struct lb_udp_ports *p, struct lb_udp_key *key, struct ports_history *h,
			   bool among_open)
{
	uint32_t binds = DRAWS;

	for (uint32_t i = 0; i < DRAWS && binds; i++) {
		uint16_t number = ports_pick_oldest(p, h, among_open, LOOKS_MAX);

		if (!number)
			break;
		if (ports_try(p, key, number, &binds))
			return true;
		/* Another program or an adopted flow has it. It must not win each draw. */
		ports_stamp(h, number);
	}
	return false;
}

/* Tries each port of the range once. */
static bool ports_find_any(struct lb_udp_ports *p, struct lb_udp_key *key)
{
	struct ports_walk walk = ports_walk_begin(p, p->opts.max - p->opts.min + 1u);
	uint32_t binds = lb_fd_budget_allows_port(p->opts.fds, true) ? FOREIGN_MAX : 0;

	for (uint32_t i = 0; i < walk.count; i++)
		if (ports_try(p, key, (uint16_t)(p->opts.min + ports_walk_next(&walk)), &binds))
			return true;
	return false;
}

static bool ports_find(struct lb_udp_ports *p, struct lb_udp_key *key, uint64_t addresses)
{
	struct ports_history *h = &p->histories[addresses % HISTORIES];
	uint64_t now_ms = lb_loop_now_ms(p->opts.loop);
	uint32_t slot = addresses % EXHAUSTED_SLOTS;
	bool is_brisk = ++p->drawn > TRIM_MAX;
	/* Beyond UDP's own share of descriptors, sockets open only as fast as idle ones close. */
	bool may_open = lb_fd_budget_allows_port(p->opts.fds, !is_brisk);
	bool has_enough =
		p->open_count >= OPEN_ENOUGH || !lb_fd_budget_allows_port(p->opts.fds, false);

	if (is_brisk && p->open_count >= OPEN_ENOUGH)
		p->keep_until_ms = now_ms + KEEP_MS;
	if (p->exhausted[slot].addresses == addresses && now_ms < p->exhausted[slot].until_ms)
		return false;
	if ((may_open && has_enough && ports_find_shared(p, key, h)) ||
	    ports_find_old(p, key, h, !may_open) || ports_find_any(p, key))
		return true;
	p->exhausted[slot].addresses = addresses;
	p->exhausted[slot].until_ms = now_ms + EXHAUSTED_MS;
	return false;
}

static struct lb_udp_port *ports_count_flow(struct lb_udp_port *port, uint64_t addresses)
{
	port->ports->histories[addresses % HISTORIES].stamps[port->number] |= STAMP_TAKEN;
	port->flows++;
	return port;
}

struct lb_udp_port *lb_udp_ports_draw(struct lb_udp_ports *p, struct lb_udp_key *key)
{
	uint64_t addresses = ports_hash_addresses(p, *key);

	if (!ports_find(p, key, addresses))
		return NULL;
	return ports_count_flow(&p->by_number[ntohs(key->own_port)], addresses);
}

bool lb_udp_port_may_be_drawn(const struct lb_udp_port *port)
{
	return port->number >= port->ports->opts.min && port->number <= port->ports->opts.max &&
	       !ports_is_wanted(port);
}

struct lb_udp_port *lb_udp_port_draw_again(struct lb_udp_port *port, struct lb_udp_key *key)
{
	if (!ports_try(port->ports, key, port->number, &(uint32_t){0}))
		return NULL;
	return ports_count_flow(port, ports_hash_addresses(port->ports, *key));
}

struct lb_udp_port *lb_udp_ports_find(struct lb_udp_ports *p, uint16_t number)
{
	return p->by_number[number].ports ? &p->by_number[number] : NULL;
}

void lb_udp_ports_look_again(struct lb_udp_ports *p)
{
	memset(p->exhausted, 0, sizeof(p->exhausted));
}

void lb_udp_ports_leave(struct lb_udp_port **pp, const struct lb_udp_key *key, bool was_used)
{
	struct lb_udp_port *port = LB_TAKE_PTR(*pp);
	struct ports_history *h;

	if (!port)
		return;
	port->flows--;
	h = &port->ports->histories[ports_hash_addresses(port->ports, *key) % HISTORIES];
	if (was_used)
		ports_stamp(h, port->number);
	else
		h->stamps[port->number] &= ~STAMP_TAKEN;
}
