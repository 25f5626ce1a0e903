/* SPDX-License-Identifier: MIT */
/*
 * See source.h. The search for a port must never take much of a worker's time, because other
 * connections wait meanwhile.
 */
#include "backend/source/source.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/socket.h>

#include "backend/pool.h"
#include "backend/server_ports.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/unix_addr.h"
#include "host/route.h"

/* Time after which this host is asked again whether it has a source address. */
#define LOOK_NS 1000000000ull
/* For this time after the kernel has found no free port, ports are requested by number first. */
#define SCARCE_NS 100000000ull
/* Number of ports that are tried by number for one connection. This takes some milliseconds. */
#define TRIES_MAX 1024u
/* After a search that found no port, there is no search for REST times as long as it took. */
#define REST 20u

/* Both members are atomic. They are facts of the host, so all backends share them. */
static struct {
	bool on;
	uint64_t moved_ns; /* when a floating source last came or went */
} floating;

/* --- the addresses of a backend --------------------------------------------------------------- */

static void source_free_one(struct lb_sources **ps)
{
	struct lb_sources *s = *ps;

	if (!s)
		return;
	*ps = NULL;
	for (uint32_t i = 0; i <= s->count; i++)
		lb_ports_close(&s->all[i].ports);
	free(s);
}

static int source_open(struct lb_source *s, const struct lb_sources_env *env,
		       const struct lb_addr *own, const struct lb_addr *backend)
{
	s->own = *own;
	return lb_ports_open_from(env->ports, own, backend, env->port_min, env->port_max,
				  &s->ports);
}

static bool source_suits(const struct lb_addr *own, const struct lb_backend *b)
{
	return own->sa.sa_family == b->addr.sa.sa_family;
}

/* Whether <s> has exactly those addresses of <own> that have the family of <b>, in this order. */
static bool source_is_same(const struct lb_sources *s, const struct lb_backend *b,
			   const struct lb_addr *own, size_t count)
{
	uint32_t n = 0;

	for (size_t i = 0; i < count; i++) {
		if (!source_suits(&own[i], b))
			continue;
		if (n == s->count || !lb_addr_equal(&s->all[n].own, &own[i]))
			return false;
		n++;
	}
	return n == s->count;
}

static int source_new(struct lb_sources **ret, const struct lb_backend *b,
		      const struct lb_sources_env *env, const struct lb_addr *own, size_t count)
{
	const struct lb_addr any = {.sa.sa_family = AF_UNSPEC};
	LB_AUTO(source_free_one)
	struct lb_sources *s = calloc(1, sizeof(*s) + (count + 1) * sizeof(s->all[0]));
	int err = 0;

	if (!s)
		return -ENOMEM;
	for (size_t i = 0; i < count && !err; i++) {
		if (!source_suits(&own[i], b))
			continue;
		err = source_open(&s->all[s->count], env, &own[i], &b->addr);
		s->count += !err;
	}
	if (!err)
		err = source_open(&s->all[s->count], env, &any, &b->addr);
	if (!err)
		*ret = LB_TAKE_PTR(s);
	return err;
}

int lb_sources_set(struct lb_backend *b, const struct lb_sources_env *env,
		   const struct lb_addr *own, size_t count, bool client)
{
	struct lb_sources *s = b->sources_made;
	int err;

	/* A unix socket has neither a source address nor a local port. */
	if (lb_addr_is_unix(&b->addr))
		return 0;
	/* Reuse an earlier struct with the same addresses, if there is one. */
	while (s && (s->client != client || !source_is_same(s, b, own, count)))
		s = s->older;
	if (!s) {
		err = source_new(&s, b, env, own, count);
		if (err)
			return err;
		s->client = client;
		s->older = b->sources_made;
		b->sources_made = s;
	}
	__atomic_store_n(&b->sources, s, __ATOMIC_RELEASE);
	return 0;
}

void lb_sources_free(struct lb_backend *b)
{
	struct lb_sources *s;

	b->sources = NULL;
	while ((s = b->sources_made)) {
		b->sources_made = s->older;
		source_free_one(&s);
	}
}

static bool source_is_here(struct lb_source *s, uint64_t now)
{
	uint64_t looked = __atomic_load_n(&s->looked_ns, __ATOMIC_RELAXED);

	if (looked > __atomic_load_n(&floating.moved_ns, __ATOMIC_RELAXED) &&
	    now < looked + LOOK_NS)
		return !__atomic_load_n(&s->absent, __ATOMIC_RELAXED);
	__atomic_store_n(&s->looked_ns, now, __ATOMIC_RELAXED);
	__atomic_store_n(&s->absent, !lb_own_address_is_here(&s->own), __ATOMIC_RELAXED);
	return !__atomic_load_n(&s->absent, __ATOMIC_RELAXED);
}

void lb_sources_look_again(struct lb_sources *s)
{
	for (uint32_t i = 0; i < s->count; i++)
		__atomic_store_n(&s->all[i].looked_ns, 0, __ATOMIC_RELAXED);
}

uint32_t lb_sources_list(struct lb_sources *s, struct lb_source *ret[LB_SOURCES_MAX])
{
	uint32_t n = 0, turn;
	uint64_t now;

	if (s->count) {
		now = lb_clock_ns();
		turn = __atomic_fetch_add(&s->turn, 1, __ATOMIC_RELAXED);
		for (uint32_t i = 0; i < s->count; i++) {
			struct lb_source *one = &s->all[(turn + i) % s->count];

			if (source_is_here(one, now))
				ret[n++] = one;
		}
	}
	if (!n)
		ret[n++] = &s->all[s->count];
	return n;
}

struct lb_source *lb_sources_first(struct lb_sources *s)
{
	uint32_t i = 0;

	while (i < s->count && !source_is_here(&s->all[i], lb_clock_ns()))
		i++;
	return &s->all[i];
}

struct lb_source *lb_sources_find(struct lb_sources *s, const struct lb_addr *own)
{
	uint32_t i = 0;

	while (i < s->count && !lb_addr_equal(&s->all[i].own, own))
		i++;
	return &s->all[i];
}

/* --- floating sources ------------------------------------------------------------------------- */

void lb_sources_set_floating(bool on)
{
	__atomic_store_n(&floating.on, on, __ATOMIC_RELAXED);
}

bool lb_sources_float(void)
{
	return __atomic_load_n(&floating.on, __ATOMIC_RELAXED);
}

void lb_sources_note_move(void)
{
	__atomic_store_n(&floating.moved_ns, lb_clock_ns(), __ATOMIC_RELAXED);
}

uint64_t lb_sources_moved_ns(void)
{
	return __atomic_load_n(&floating.moved_ns, __ATOMIC_RELAXED);
}

bool lb_sources_explain_failures(struct lb_sources *s, uint64_t within_ms)
{
	uint64_t moved_ns = lb_sources_moved_ns();

	if (!lb_sources_float() || !s || !s->count || s->client)
		return false;
	if (moved_ns && lb_clock_ns() - moved_ns < within_ms * 1000000)
		return true;
	/* The failure may be faster than the kernel's notification. */
	lb_sources_look_again(s);
	return lb_sources_first(s) == &s->all[s->count];
}

/* --- connecting ------------------------------------------------------------------------------- */

static int source_bind(int fd, const struct lb_source *s, uint16_t port, int family)
{
	const int one = 1;
	struct lb_addr own = s->own;

	/* Without SO_REUSEADDR, the port could not be used again before the end of TIME_WAIT. */
	if (setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &one, sizeof(one)))
		return -errno;
	if (!port && own.sa.sa_family == AF_UNSPEC)
		return 0;
	/*
	 * Let connect() pick the port: only then does the kernel know the destination, and which
	 * other connections may have the same port.
	 */
	if (!port && setsockopt(fd, IPPROTO_IP, IP_BIND_ADDRESS_NO_PORT, &one, sizeof(one)))
		return -errno;
	own.sa.sa_family = (sa_family_t)family;
	lb_addr_set_port(&own, port);
	return bind(fd, &own.sa, lb_addr_len(&own)) ? -errno : 0;
}

/* Whether <err> means that this host no longer has the address of <s>. */
static bool source_has_gone(struct lb_source *s, int err)
{
	if (s->own.sa.sa_family == AF_UNSPEC || err == -EADDRINUSE ||
	    lb_own_address_is_here(&s->own))
		return false;
	__atomic_store_n(&s->absent, true, __ATOMIC_RELAXED);
	return true;
}

int lb_source_prepare_unseen(int fd, void *arg)
{
	const struct linger reset = {.l_onoff = 1, .l_linger = 0};
	const int off = 0;

	if (setsockopt(fd, IPPROTO_TCP, TCP_QUICKACK, &off, sizeof(off)) ||
	    setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset)))
		return -errno;
	return 0;
}

int lb_source_connect_port(struct lb_source *s, uint16_t port, const struct lb_addr *to,
			   lb_source_prepare prepare, void *arg)
{
	LB_AUTO_CLOSE int fd = -1;
	int err;

	if (lb_addr_is_unix(to))
		return lb_unix_connect(to);
	/* While that backend is down, a socket with its port could even connect to itself. */
	if (lb_server_port_is_local(port, false))
		return -EADDRINUSE;
	fd = socket(to->sa.sa_family, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	if (fd < 0)
		return -errno;
	err = prepare ? prepare(fd, arg) : 0;
	if (!err)
		err = source_bind(fd, s, port, to->sa.sa_family);
	if (!err && connect(fd, &to->sa, lb_addr_len(to)) && errno != EINPROGRESS) {
		/*
		 * EADDRNOTAVAIL of connect() is about the port, that of bind() about the address.
		 */
		if (errno == EADDRNOTAVAIL)
			return -errno;
		err = -errno;
	}
	if (err)
		return source_has_gone(s, err) ? -ENXIO : err;
	return LB_TAKE_FD(fd);
}

int lb_source_connect_udp(struct lb_source *s, const struct lb_addr *to)
{
	LB_AUTO_CLOSE int fd =
		socket(to->sa.sa_family, SOCK_DGRAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	const int one = 1;
	int err;

	if (fd < 0)
		return -errno;
	/* Without these options a socket hears of a closed port, but not of a missing host. */
	if (setsockopt(fd, SOL_IP, IP_RECVERR, &one, sizeof(one)) ||
	    (to->sa.sa_family == AF_INET6 &&
	     setsockopt(fd, SOL_IPV6, IPV6_RECVERR, &one, sizeof(one))) ||
	    (s->own.sa.sa_family && bind(fd, &s->own.sa, lb_addr_len(&s->own))) ||
	    connect(fd, &to->sa, lb_addr_len(to))) {
		err = -errno;
		return source_has_gone(s, err) ? -ENXIO : err;
	}
	return LB_TAKE_FD(fd);
}

static bool source_is_taken(int err)
{
	return err == -EADDRINUSE || err == -EADDRNOTAVAIL;
}

/*
 * Requests ports by number, beginning after the last one that was requested. So ports that have
 * been in TIME_WAIT longest come first.
 */
static int source_reuse(struct lb_source *s, const struct lb_addr *to, lb_source_prepare prepare,
			void *arg)
{
	uint32_t count = lb_ports_shared_count(s->ports);

	for (uint32_t i = 0; i < count && i < TRIES_MAX; i++) {
		uint32_t last = __atomic_load_n(&s->reused, __ATOMIC_RELAXED);
		uint16_t port = lb_ports_next_shared(s->ports, (uint16_t)last);
		int fd;

		__atomic_store_n(&s->reused, port, __ATOMIC_RELAXED);
		fd = lb_source_connect_port(s, port, to, prepare, arg);
		if (!source_is_taken(fd))
			return fd;
	}
	return -EADDRNOTAVAIL;
}

/*
 * Lets the kernel pick a port, and also requests ports by number. The kernel looks at every port,
 * which may take milliseconds.
 */
static int source_search(struct lb_source *s, uint64_t now, const struct lb_addr *to,
			 lb_source_prepare prepare, void *arg)
{
	bool scarce = now < __atomic_load_n(&s->scarce_until_ns, __ATOMIC_RELAXED);
	int fd = scarce ? source_reuse(s, to, prepare, arg) : -EADDRNOTAVAIL;

	if (!source_is_taken(fd))
		return fd;
	fd = lb_source_connect_port(s, 0, to, prepare, arg);
	if (!source_is_taken(fd))
		return fd;
	__atomic_store_n(&s->scarce_until_ns, now + SCARCE_NS, __ATOMIC_RELAXED);
	return scarce ? -EADDRNOTAVAIL : source_reuse(s, to, prepare, arg);
}

int lb_source_connect(struct lb_source *s, const struct lb_addr *to, lb_source_prepare prepare,
		      void *arg)
{
	uint64_t now = lb_clock_ns(), end;
	int fd;

	if (now < __atomic_load_n(&s->none_until_ns, __ATOMIC_RELAXED))
		return -EADDRNOTAVAIL;
	fd = source_search(s, now, to, prepare, arg);
	if (fd == -EADDRNOTAVAIL) {
		end = lb_clock_ns();
		__atomic_store_n(&s->none_until_ns, end + REST * (end - now), __ATOMIC_RELAXED);
	}
	return fd;
}
