/* SPDX-License-Identifier: MIT */
/* See ports.h. */
#include "udp/ports.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/random.h>
#include <unistd.h>

#include "backend/server_ports.h"
#include "base/cleanup.h"
#include "base/gcd.h"
#include "host/listening.h"
#include "udp/copy/reserved.h"
#include "udp/port_history.h"

/* With this many sockets, a flow first tries their ports. Each costs the kernel about 3 KB. */
#define OPEN_ENOUGH 4096u
/* A socket for each new flow costs little up to this rate. */
#define OPENS_PER_MS 1u
/* After a lasting higher rate, sockets without flows stay so long: the load may return. */
#define KEEP_MS 30000u
/* One in so many ephemeral ports never stays, or other programs could get none (EAGAIN). */
#define SPARED 4u
/*
 * A draw takes any port from the oldest of so many parts of the free ports. More would make reuse
 * later, but easier to predict.
 */
#define PARTS 16u
/* Most ports that it looks at to find one. Then it takes the oldest of those. */
#define LOOKS_MAX 512u
/* So many draws may end at a port that cannot be had. Then the flow takes any. */
#define DRAWS 8u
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
/* The pause before the next ones, if there are more. */
#define TRIM_NEXT_MS 10u

/* Two addresses whose last draw has found no port. */
struct ports_exhausted {
	uint64_t addresses; /* their hash */
	uint64_t until_ms;
};

/* What all shards share. */
struct ports_pool {
	struct lb_udp_ports_opts opts; /* of the first shard */
	pthread_mutex_t lock;
	int family;   /* of the sockets: AF_INET6 serves both */
	bool paused;  /* no socket is read */
	bool held;    /* no socket is closed */
	bool offered; /* see lb_udp_ports_offer() */
	uint64_t keep_until_ms;
	uint64_t excess, drawn_ms; /* draws beyond OPENS_PER_MS, and the time of the last */
	uint32_t randoms_left;
	uint32_t randoms[256];
	struct ports_exhausted exhausted[EXHAUSTED_SLOTS];
	uint32_t open_count;
	uint16_t open[UINT16_MAX + 1];                /* the ports that have a socket */
	struct lb_udp_port by_number[UINT16_MAX + 1]; /* <ports> is NULL without a socket */
	struct lb_udp_port_histories *histories;
};

struct lb_udp_ports {
	struct ports_pool *pool;
	struct lb_loop *loop;
	void *arg;
	struct lb_list sockets; /* struct lb_udp_port */
	struct lb_timer trim;
};

static uint32_t ports_in_range(const struct ports_pool *pool)
{
	return pool->opts.max - pool->opts.min + 1u;
}

static uint32_t ports_random_below(struct lb_udp_ports *p, uint32_t bound)
{
	if (!p->pool->randoms_left) {
		/* It fails only before the kernel has a seed, which the table has waited for. */
		if (getrandom(p->pool->randoms, sizeof(p->pool->randoms), 0) < 0)
			p->pool->randoms[0]++;
		p->pool->randoms_left = LB_ARRAY_SIZE(p->pool->randoms);
	}
	return (uint32_t)((uint64_t)p->pool->randoms[--p->pool->randoms_left] * bound >> 32);
}

/* --- sockets ---------------------------------------------------------------------------------- */

static void ports_on_event(struct lb_watch *w, uint32_t events)
{
	struct lb_udp_port *port = lb_container_of(w, struct lb_udp_port, watch);
	const struct lb_udp_ports *p = port->ports;

	if (p->pool->paused)
		lb_udp_watch_pause(p->loop, w);
	else
		p->pool->opts.ready(p->arg, port, events);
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
	if (ports_set(s.fd, SOL_IP, IP_RECVERR, 1) || bind(s.fd, &any.sa, lb_addr_len(&any)))
		return -errno;
	return 0;
}

/* The options that decide what is reported count when a datagram is read, not when it arrives. */
void lb_udp_port_prepare(struct lb_udp_port *port)
{
	if (__atomic_load_n(&port->is_prepared, __ATOMIC_ACQUIRE))
		return;
	lb_udp_socket_mark(port->socket);
	__atomic_store_n(&port->is_prepared, !lb_udp_socket_prepare(port->socket),
			 __ATOMIC_RELEASE);
}

static int ports_add(struct lb_udp_ports *p, struct lb_udp_port_fd socket, bool is_prepared)
{
	struct lb_udp_port *port = &p->pool->by_number[socket.number];
	int err = lb_watch_add(p->loop, &port->watch, socket.fd, EPOLLIN, ports_on_event);

	if (err) {
		close(socket.fd);
		return err;
	}
	lb_list_append(&p->sockets, &port->node);
	port->transparent = port->binds_freely = false;
	port->is_prepared = is_prepared;
	port->number = socket.number;
	port->socket = (struct lb_udp_socket){socket.fd, p->pool->family};
	/* A handover prepares the others in one go, so there must not be too many. */
	if (p->pool->open_count >= OPEN_ENOUGH)
		lb_udp_port_prepare(port);
	__atomic_store_n(&port->ports, p, __ATOMIC_RELEASE);
	port->open_at = (uint16_t)p->pool->open_count;
	p->pool->open[p->pool->open_count++] = socket.number;
	__atomic_fetch_add(&p->pool->opts.fds->ports, 1, __ATOMIC_RELAXED);
	__atomic_fetch_add(&p->pool->opts.fds->idle, !port->flows, __ATOMIC_RELAXED);
	if (!p->trim.armed)
		lb_timer_start(p->loop, &p->trim, TRIM_MS);
	return 0;
}

int lb_udp_ports_add(struct lb_udp_ports *p, struct lb_udp_port_fd socket)
{
	LB_UDP_LOCKED(&p->pool->lock);

	lb_udp_socket_mark((struct lb_udp_socket){socket.fd, p->pool->family});
	return ports_add(p, socket, true);
}

static bool ports_is_foreign(const struct lb_udp_ports *p, uint16_t number)
{
	uint64_t until_ms = p->pool->by_number[number].foreign_until_ms;

	return (until_ms && lb_loop_now_ms(p->loop) < until_ms) ||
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
	LB_AUTO_CLOSE int fd =
		socket(p->pool->family, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	struct lb_udp_port_fd made = {.number = number};
	int err;

	if (fd < 0)
		return -errno;
	err = ports_bind((struct lb_udp_socket){fd, p->pool->family}, number);
	/* EACCES: the port is below net.ipv4.ip_unprivileged_port_start, or a policy forbids it. */
	if (err == -EADDRINUSE || err == -EACCES)
		p->pool->by_number[number].foreign_until_ms = lb_loop_now_ms(p->loop) + FOREIGN_MS;
	if (err)
		return err;
	if (p->pool->offered)
		lb_listening_offer(fd, true);
	made.fd = LB_TAKE_FD(fd);
	return ports_add(p, made, false);
}

/* Closes the socket of <port>, which <p> reads. */
static void ports_close(struct lb_udp_ports *p, struct lb_udp_port *port)
{
	struct ports_pool *pool = p->pool;
	uint16_t last = pool->open[--pool->open_count];

	lb_watch_remove(p->loop, &port->watch);
	close(port->socket.fd);
	lb_list_remove(&port->node);
	__atomic_store_n(&port->ports, NULL, __ATOMIC_RELAXED);
	port->yielded = false;
	pool->open[port->open_at] = last;
	pool->by_number[last].open_at = port->open_at;
	__atomic_fetch_sub(&pool->opts.fds->ports, 1, __ATOMIC_RELAXED);
	__atomic_fetch_sub(&pool->opts.fds->idle, !port->flows, __ATOMIC_RELAXED);
}

static struct lb_udp_port *ports_enter(struct lb_udp_port *port, struct lb_udp_port_history *h)
{
	if (port->flows++)
		lb_udp_port_prepare(port);
	else
		__atomic_fetch_sub(&port->ports->pool->opts.fds->idle, 1, __ATOMIC_RELAXED);
	lb_udp_port_history_take(h, port->number);
	return port;
}

bool lb_udp_ports_may_close(struct lb_udp_ports *p)
{
	LB_UDP_LOCKED(&p->pool->lock);

	return !p->pool->held;
}

static bool ports_is_unused(const struct lb_udp_ports *p, const struct lb_udp_port *port)
{
	return !p->pool->held && !port->flows && !__atomic_load_n(&port->parcels, __ATOMIC_ACQUIRE);
}

void *lb_udp_ports_close_unused(struct lb_udp_ports *p, uint16_t number)
{
	LB_UDP_LOCKED(&p->pool->lock);
	struct lb_udp_port *port = &p->pool->by_number[number];

	if (!port->ports || !ports_is_unused(p, port))
		return NULL;
	if (port->ports != p)
		return port->ports->arg;
	ports_close(p, port);
	return NULL;
}

void lb_udp_ports_trim_soon(struct lb_udp_ports *p)
{
	lb_timer_start(p->loop, &p->trim, 0);
}

static bool ports_keeps_sockets(const struct lb_udp_ports *p)
{
	return lb_loop_now_ms(p->loop) < p->pool->keep_until_ms;
}

/* Beyond UDP's own share, idle sockets get only descriptors that TCP could spare for a pipe. */
static bool ports_has_spare_descriptors(const struct ports_pool *pool)
{
	return lb_fd_budget_allows_port(pool->opts.fds, false) ||
	       lb_fd_budget_allows_pipe(pool->opts.fds);
}

static bool ports_is_spared(const struct ports_pool *pool, uint16_t number)
{
	return number % SPARED == 0 && lb_port_set_has(&pool->opts.ephemeral, number);
}

static bool ports_may_trim(const struct lb_udp_ports *p, const struct lb_udp_port *port)
{
	if (lb_loop_now_ms(p->loop) < port->range_until_ms && !ports_is_wanted(port))
		return false;
	return ports_is_unused(p, port) &&
	       (!ports_keeps_sockets(p) || !ports_has_spare_descriptors(p->pool) ||
		ports_is_wanted(port) || ports_is_spared(p->pool, port->number));
}

static void ports_on_trim(struct lb_timer *t)
{
	struct lb_udp_ports *p = lb_container_of(t, struct lb_udp_ports, trim);
	uint32_t closed = 0;

	for (struct lb_list *node = p->sockets.next; node != &p->sockets && closed < TRIM_MAX;) {
		struct lb_udp_port *port = lb_container_of(node, struct lb_udp_port, node);
		LB_UDP_LOCKED(&p->pool->lock);

		node = node->next;
		if (!ports_may_trim(p, port))
			continue;
		ports_close(p, port);
		closed++;
	}
	if (!lb_list_empty(&p->sockets))
		lb_timer_start(p->loop, t, closed < TRIM_MAX ? TRIM_MS : TRIM_NEXT_MS);
}

/*
 * Makes room for the sockets in the table of descriptors. Each time that it grows, a process with
 * threads waits for an RCU grace period (expand_fdtable), and datagrams would wait with it.
 */
static void ports_grow_descriptors(const struct lb_udp_ports *p)
{
	LB_AUTO_CLOSE int any = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	uint64_t budget = 2 * __atomic_load_n(&p->pool->opts.fds->max, __ATOMIC_RELAXED);
	int last = fcntl(any, F_DUPFD_CLOEXEC, (int)MIN(budget, ports_in_range(p->pool)));

	lb_cleanup_close(&last);
}

static int ports_join(struct lb_udp_ports **ret, struct ports_pool *pool, struct lb_loop *loop,
		      void *arg)
{
	struct lb_udp_ports *p = calloc(1, sizeof(*p));

	if (!p)
		return -ENOMEM;
	p->pool = pool;
	p->loop = loop;
	p->arg = arg;
	lb_list_init(&p->sockets);
	lb_timer_init(&p->trim, ports_on_trim);
	*ret = p;
	return 0;
}

int lb_udp_ports_new(struct lb_udp_ports **ret, const struct lb_udp_ports_opts *opts)
{
	LB_AUTO_CLOSE int probe = socket(AF_INET6, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	int family = probe < 0 && errno == EAFNOSUPPORT ? AF_INET : AF_INET6;
	struct ports_pool *pool = calloc(1, sizeof(*pool));

	if (!pool)
		return -ENOMEM;
	if (lb_udp_port_histories_open(&pool->histories, opts->history_fd, opts->min, opts->max) ||
	    ports_join(ret, pool, opts->loop, opts->arg)) {
		lb_udp_port_histories_close(&pool->histories);
		free(pool);
		return -ENOMEM;
	}
	pool->opts = *opts;
	pool->lock = LB_UDP_LOCK_INIT;
	pool->family = family;
	ports_grow_descriptors(*ret);
	return 0;
}

int lb_udp_ports_share(struct lb_udp_ports **ret, struct lb_udp_ports *first, struct lb_loop *loop,
		       void *arg)
{
	return ports_join(ret, first->pool, loop, arg);
}

void lb_udp_ports_close_all(struct lb_udp_ports *p)
{
	LB_UDP_LOCKED(&p->pool->lock);

	while (!lb_list_empty(&p->sockets))
		ports_close(p, lb_container_of(p->sockets.next, struct lb_udp_port, node));
	lb_timer_stop(p->loop, &p->trim);
}

void lb_udp_ports_free(struct lb_udp_ports **pp)
{
	struct lb_udp_ports *p = LB_TAKE_PTR(*pp);

	if (!p)
		return;
	lb_udp_ports_close_all(p);
	if (p->arg == p->pool->opts.arg) {
		lb_udp_port_histories_close(&p->pool->histories);
		free(p->pool);
	}
	free(p);
}

pthread_mutex_t *lb_udp_ports_lock(struct lb_udp_ports *p)
{
	return &p->pool->lock;
}

void *lb_udp_port_reader(const struct lb_udp_port *port)
{
	return port->ports->arg;
}

/* --- from one daemon to the next -------------------------------------------------------------- */

void lb_udp_ports_offer(struct lb_udp_ports *p, bool on)
{
	LB_UDP_LOCKED(&p->pool->lock);

	p->pool->offered = on;
	for (uint32_t at = 0; at < p->pool->open_count; at++)
		lb_listening_offer(p->pool->by_number[p->pool->open[at]].socket.fd, on);
}

void lb_udp_ports_pause(struct lb_udp_ports *p, bool on)
{
	p->pool->paused = p->pool->held = on;
	for (uint32_t at = 0; !on && at < p->pool->open_count; at++) {
		struct lb_udp_port *port = &p->pool->by_number[p->pool->open[at]];

		port->behind |= port->watch.events != EPOLLIN;
		lb_udp_watch_resume(port->ports->loop, &port->watch);
	}
}

uint32_t lb_udp_ports_list(struct lb_udp_ports *p, uint32_t skip, struct lb_udp_port_fd *ret)
{
	LB_UDP_LOCKED(&p->pool->lock);
	uint32_t count = 0;

	p->pool->held = true;
	for (uint32_t at = skip; at < p->pool->open_count; at++) {
		struct lb_udp_port *port = &p->pool->by_number[p->pool->open[at]];

		lb_udp_port_prepare(port);
		ret[count++] = (struct lb_udp_port_fd){port->socket.fd, port->number};
	}
	return count;
}

struct lb_udp_port *lb_udp_ports_adopt(struct lb_udp_ports *p, struct lb_udp_key key,
				       bool from_client)
{
	LB_UDP_LOCKED(&p->pool->lock);
	uint16_t number = ntohs(key.own_port);
	struct lb_udp_port *port = &p->pool->by_number[number];

	if (!port->ports &&
	    (ports_is_foreign(p, number) || !lb_fd_budget_allows_port(p->pool->opts.fds, true) ||
	     ports_open(p, number)))
		return NULL;
	lb_udp_port_prepare(port);
	return ports_enter(port, lb_udp_port_history_of(p->pool->histories, key, from_client));
}

/* --- drawing ---------------------------------------------------------------------------------- */

/* Whether a flow has <key>. It needs no lock, but then the answer may be out of date. */
static bool ports_has_flow(const struct lb_udp_ports *p, const struct lb_udp_key *key)
{
	return lb_udp_table_has_port(&p->pool->opts.table, key) ||
	       (p->pool->opts.is_hidden && p->pool->opts.is_hidden(p->arg, key));
}

/* Whether a flow with <key> can have the port <number>. *binds: how many it may still try. */
static bool ports_try(struct lb_udp_ports *p, struct lb_udp_key *key, uint16_t number,
		      uint32_t *binds)
{
	bool is_open = p->pool->by_number[number].ports;

	key->own_port = htons(number);
	if ((!is_open && (!*binds || ports_is_foreign(p, number))) ||
	    (is_open && ports_is_wanted(&p->pool->by_number[number])) || ports_has_flow(p, key))
		return false;
	if (is_open || !ports_open(p, number))
		return true;
	/* After any other error, this host has no more sockets to give. */
	*binds = ports_is_foreign(p, number) ? *binds - 1 : 0;
	return false;
}

/* The same for a new flow. */
static bool ports_try_new(struct lb_udp_ports *p, struct lb_udp_key *key, uint16_t number,
			  uint32_t *binds)
{
	key->own_port = htons(number);
	return !lb_udp_is_reserved(key) && ports_try(p, key, number, binds);
}

/* Returns the hash of the addresses of <key>, without the local port. */
static uint64_t ports_hash_addresses(const struct lb_udp_ports *p, struct lb_udp_key key)
{
	key.own_port = 0;
	return lb_udp_hash(&key, p->pool->opts.table.meta->secret);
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

static uint16_t ports_next(const struct lb_udp_ports *p, struct ports_walk *w, bool among_open)
{
	uint32_t at = ports_walk_next(w);

	return among_open ? p->pool->open[at] : (uint16_t)(p->pool->opts.min + at);
}

/* The lb_udp_port_age() from which a port is in the oldest part of the free ones among <count>. */
static uint32_t ports_old_age(const struct lb_udp_port_history *h, uint32_t count)
{
	uint32_t unused = count - MIN(count, h->taken);

	return MAX(unused - unused / PARTS, 1);
}

/* Returns a random free port of at least <old_age>, or else the oldest in <looks>; 0: none. */
static uint16_t ports_pick_old(struct lb_udp_ports *p, const struct lb_udp_port_history *h,
			       bool among_open, uint32_t old_age, uint32_t looks)
{
	uint32_t count = among_open ? p->pool->open_count : ports_in_range(p->pool), age = 0;
	struct ports_walk walk = ports_walk_begin(p, count), ahead = walk;
	uint16_t oldest = 0;

	for (uint32_t i = 0; i < MIN(looks, count) && age < old_age; i++) {
		uint16_t number = ports_next(p, &walk, among_open);

		/* The stamps are seldom in the cache, and so their misses overlap. */
		for (uint32_t j = 0; i % PARTS == 0 && j < MIN(PARTS, count); j++)
			__builtin_prefetch(&h->stamps[ports_next(p, &ahead, among_open)]);
		if (lb_udp_port_age(h, number) > age) {
			age = lb_udp_port_age(h, number);
			oldest = number;
		}
	}
	return oldest;
}

/* Saves a socket, if one has a port that is as good as those without. */
static bool ports_find_shared(struct lb_udp_ports *p, struct lb_udp_key *key,
			      const struct lb_udp_port_history *h)
{
	uint32_t old_age = ports_old_age(h, ports_in_range(p->pool));
	uint16_t number = ports_pick_old(p, h, true, old_age, PARTS);

	return lb_udp_port_age(h, number) >= old_age &&
	       ports_try_new(p, key, number, &(uint32_t){0});
}

static bool ports_find_old(struct lb_udp_ports *p, struct lb_udp_key *key,
			   struct lb_udp_port_history *h, bool among_open)
{
	uint32_t count = among_open ? p->pool->open_count : ports_in_range(p->pool);
	uint32_t binds = DRAWS;

	for (uint32_t i = 0; i < DRAWS && binds; i++) {
		uint16_t number =
			ports_pick_old(p, h, among_open, ports_old_age(h, count), LOOKS_MAX);

		if (!number)
			break;
		if (ports_try_new(p, key, number, &binds))
			return true;
		/* Another program has it, or it is reserved. It must not win each draw. */
		lb_udp_port_history_release(h, number);
	}
	return false;
}

/*
 * Decides whether idle sockets stay. Where the descriptors do not cover the range, that confines
 * flows to a part of it. So there it takes a load that would have used each port anyway.
 */
static void ports_count_draw(struct ports_pool *pool, uint64_t now_ms)
{
	uint64_t half = __atomic_load_n(&pool->opts.fds->max, __ATOMIC_RELAXED);
	uint64_t lasting = MAX(OPEN_ENOUGH, ports_in_range(pool) > half ? ports_in_range(pool) : 0);

	/* Each shard has its own clock. */
	now_ms = MAX(now_ms, pool->drawn_ms);
	pool->excess -= MIN(pool->excess, (now_ms - pool->drawn_ms) * OPENS_PER_MS);
	pool->drawn_ms = now_ms;
	if (pool->excess < lasting)
		pool->excess++;
	else
		pool->keep_until_ms = now_ms + KEEP_MS;
}

/* One call of lb_udp_ports_draw(). */
struct ports_draw {
	struct lb_udp_key *key;
	uint64_t addresses;
	uint32_t entry;
	struct lb_udp_port_history *history;
	struct ports_exhausted *exhausted;
	struct lb_udp_port *port; /* the result */
	/* For ports_draw_any(). */
	struct ports_walk walk;
	uint32_t binds;
};

static bool ports_is_exhausted(const struct lb_udp_ports *p, const struct ports_draw *d)
{
	return d->exhausted->addresses == d->addresses &&
	       lb_loop_now_ms(p->loop) < d->exhausted->until_ms;
}

static void ports_set_exhausted(const struct lb_udp_ports *p, const struct ports_draw *d)
{
	*d->exhausted =
		(struct ports_exhausted){d->addresses, lb_loop_now_ms(p->loop) + EXHAUSTED_MS};
}

static bool ports_find(struct lb_udp_ports *p, const struct ports_draw *d)
{
	bool may_open = lb_fd_budget_allows_port(p->pool->opts.fds, true) &&
			(!ports_keeps_sockets(p) || ports_has_spare_descriptors(p->pool));
	bool has_enough = p->pool->open_count >= OPEN_ENOUGH ||
			  !lb_fd_budget_allows_port(p->pool->opts.fds, false);

	if (ports_is_exhausted(p, d))
		return false;
	return (may_open && has_enough && ports_find_shared(p, d->key, d->history)) ||
	       ports_find_old(p, d->key, d->history, !may_open);
}

static struct lb_udp_port *ports_count_flow(struct ports_pool *pool, const struct lb_udp_key *key,
					    struct lb_udp_port_history *h, uint32_t entry)
{
	struct lb_udp_port *port = &pool->by_number[ntohs(key->own_port)];

	if (entry != LB_UDP_NO_ENTRY && !lb_udp_table_link(&pool->opts.table, 1, entry))
		return NULL;
	return ports_enter(port, h);
}

static void ports_take(struct lb_udp_ports *p, struct ports_draw *d)
{
	if (d->exhausted->addresses == d->addresses)
		*d->exhausted = (struct ports_exhausted){0};
	ports_count_draw(p->pool, lb_loop_now_ms(p->loop));
	d->port = ports_count_flow(p->pool, d->key, d->history, d->entry);
}

/* Looks at a few ports. False: ports_draw_any() has to go on. */
static bool ports_draw_quickly(struct lb_udp_ports *p, struct ports_draw *d)
{
	LB_UDP_LOCKED(&p->pool->lock);

	d->history =
		lb_udp_port_history_of(p->pool->histories, *d->key, d->entry == LB_UDP_NO_ENTRY);
	if (ports_find(p, d)) {
		ports_take(p, d);
		return true;
	}
	if (ports_is_exhausted(p, d))
		return true;
	/* This search will probably be in vain too, so no other shard makes it meanwhile. */
	if (d->exhausted->addresses == d->addresses)
		ports_set_exhausted(p, d);
	d->walk = ports_walk_begin(p, ports_in_range(p->pool));
	d->binds = lb_fd_budget_allows_port(p->pool->opts.fds, true) ? FOREIGN_MAX : 0;
	return false;
}

/* Tries each port of the range once. That takes long, so it locks only for those that seem free. */
static void ports_draw_any(struct lb_udp_ports *p, struct ports_draw *d)
{
	for (uint32_t i = 0; i < d->walk.count; i++) {
		uint16_t number = ports_next(p, &d->walk, false);

		d->key->own_port = htons(number);
		if ((d->binds || lb_udp_ports_find(p, number)) && !ports_has_flow(p, d->key)) {
			LB_UDP_LOCKED(&p->pool->lock);

			if (ports_try_new(p, d->key, number, &d->binds)) {
				ports_take(p, d);
				return;
			}
		}
	}
	LB_UDP_LOCKED(&p->pool->lock);

	ports_set_exhausted(p, d);
}

struct lb_udp_port *lb_udp_ports_draw(struct lb_udp_ports *p, struct lb_udp_key *key,
				      uint32_t entry)
{
	struct ports_draw d = {
		.key = key, .addresses = ports_hash_addresses(p, *key), .entry = entry};

	d.exhausted = &p->pool->exhausted[d.addresses % EXHAUSTED_SLOTS];
	if (!ports_draw_quickly(p, &d))
		ports_draw_any(p, &d);
	return d.port;
}

bool lb_udp_port_may_be_drawn(const struct lb_udp_port *port)
{
	const struct lb_udp_ports_opts *opts = &port->ports->pool->opts;

	return port->number >= opts->min && port->number <= opts->max && !ports_is_wanted(port);
}

struct lb_udp_port *lb_udp_ports_draw_again(struct lb_udp_ports *p, uint16_t number,
					    struct lb_udp_key *key, uint32_t entry)
{
	LB_UDP_LOCKED(&p->pool->lock);
	struct lb_udp_port_history *h =
		lb_udp_port_history_of(p->pool->histories, *key, entry == LB_UDP_NO_ENTRY);

	/* Another shard may just have closed its socket. */
	if (!ports_try(p, key, number, &(uint32_t){1}))
		return NULL;
	return ports_count_flow(p->pool, key, h, entry);
}

struct lb_udp_port *lb_udp_ports_find(struct lb_udp_ports *p, uint16_t number)
{
	struct lb_udp_port *port = &p->pool->by_number[number];

	return __atomic_load_n(&port->ports, __ATOMIC_ACQUIRE) ? port : NULL;
}

static void ports_leave(struct lb_udp_port *port, const struct lb_udp_key *key, bool from_client)
{
	struct ports_pool *pool = port->ports->pool;
	LB_UDP_LOCKED(&pool->lock);

	if (!--port->flows)
		__atomic_fetch_add(&pool->opts.fds->idle, 1, __ATOMIC_RELAXED);
	lb_udp_port_history_release(lb_udp_port_history_of(pool->histories, *key, from_client),
				    port->number);
}

void lb_udp_ports_release(struct lb_udp_port **pp, const struct lb_udp_key *key, bool from_client)
{
	if (*pp)
		ports_leave(LB_TAKE_PTR(*pp), key, from_client);
}
