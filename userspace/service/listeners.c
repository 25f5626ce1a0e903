/* SPDX-License-Identifier: MIT */
/*
 * See listeners.h. Decides where a worker's socket comes from: from those that were handed to this
 * process, or from bind(2). The daemon must never listen at an address where a process listens that
 * is not part of this instance.
 */
#include "service/listeners.h"

#include <errno.h>
#include <fcntl.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/hidden.h"
#include "base/listen_fds.h"
#include "base/log.h"
#include "config/listen.h"
#include "host/bound.h"
#include "service/difference.h"
#include "service/internal.h"
#include "service/parts/ranges.h"
#include "service/parts/udp.h"
#include "service/rule.h"
#include "tcp/session/accept.h"
#include "tcp/session/listener.h"
#include "tcp/sockets/keepalive.h"
#include "udp/udp.h"
#include "worker.h"

/* Addresses for which the worker of UDP opens listeners in one event-loop iteration. */
#define OPEN_SLICE 64u

/* The work on the addresses of one protocol. */
struct listening {
	struct lb_pending_listeners *pending;
	struct lb_service *s;
	const struct lb_addresses *wanted;
	size_t step;          /* counts two passes over <wanted> */
	struct lb_address at; /* the current address */
	int via;              /* lb_via_port() of its rule */
	int err;
	struct lb_udp *udp; /* it serves, so its worker does the work; NULL: the main thread does */
	struct lb_listen_fds *handed;
	/* The sockets of the rule's protocol that were handed in, and our own. */
	struct lb_bound *bound;
	bool takeover; /* <handed> are sockets of another daemon, which still serves */
	uint32_t adopted;
	size_t first; /* index of the first listener at this address in <pending> */
};

/*
 * Returns a second descriptor of a socket that was handed over, for a worker for which the other
 * daemon has no socket. A new socket would be closed, with the clients in its backlog, if the
 * takeover failed.
 */
static int listen_share(const struct listening *l, uint32_t worker)
{
	const struct lb_pending_listener *of = &l->pending->all[l->first + worker % l->adopted];
	int fd = fcntl(lb_listener_fd(of->listener), F_DUPFD_CLOEXEC, 0);

	return fd < 0 ? -errno : fd;
}

/*
 * Whether a socket of our own can stand beside the one that was handed in. SO_REUSEPORT needs the
 * same owner, and ours would serve other interfaces too if that one is bound to a device.
 */
static bool listen_may_add_own(const struct listening *l)
{
	int fd = lb_listener_fd(l->pending->all[l->first].listener), ifindex = 0;
	socklen_t len = sizeof(ifindex);
	struct stat st;

	return !l->takeover && !fstat(fd, &st) && st.st_uid == geteuid() &&
	       !getsockopt(fd, SOL_SOCKET, SO_BINDTOIFINDEX, &ifindex, &len) && !ifindex;
}

/* Returns the first socket at an address for which none was handed in, or -errno. */
static int listen_open_first(const struct listening *l)
{
	int beside = lb_bound_make_room(l->bound, l->at.addr, !l->s->shares), fd;

	if (beside < 0)
		return beside;
	fd = lb_rule_open_listener(l->at.config, l->at.addr, !beside);
	if (fd == -EADDRINUSE && beside && !l->takeover && !lb_service_is_up(l->s))
		lb_info("a listener cannot share its port with a socket of another user: if "
			"systemd hands in one of them, it has to hand in both, with ReusePort=yes");
	if (fd >= 0)
		lb_bound_add(l->bound, l->at.addr, fd);
	return fd;
}

/* Returns a hidden socket for <worker>, or -errno. Those of one address form a reuseport group. */
static int listen_open_hidden(const struct listening *l, uint32_t worker)
{
	struct lb_addr at = {0};
	socklen_t len = sizeof(at);
	LB_AUTO_CLOSE int fd = -1;
	int err = 0;

	if (!worker)
		err = lb_hidden_find(SOCK_STREAM, l->at.addr->sa.sa_family, (uint16_t)l->via, &at);
	else if (getsockname(lb_listener_fd(l->pending->all[l->first].listener), &at.sa, &len))
		err = -errno;
	fd = err ?: lb_accept_open(&at, false, true);
	if (fd < 0)
		return fd;
	lb_keepalive_set(fd, &l->at.config->timeouts);
	return lb_hidden_label(fd, l->at.addr) ?: LB_TAKE_FD(fd);
}

/* Returns a handed-in socket for the address that is bound as its rule wants, or -ENOENT. */
static int listen_take(const struct listening *l)
{
	return lb_listen_fds_take(l->handed, l->bound->protocol, l->at.addr, l->via, false);
}

/*
 * Returns a socket for <worker>: one that was handed in for the address, else a new one.
 * -errno on failure.
 */
static int listen_find_socket(struct listening *l, uint32_t worker)
{
	LB_AUTO_CLOSE int fd = listen_take(l);
	int err;

	if (fd < 0 && l->adopted && !listen_may_add_own(l))
		return listen_share(l, worker);
	if (fd < 0 && l->via)
		return listen_open_hidden(l, worker);
	if (fd < 0)
		return worker ? lb_rule_open_listener(l->at.config, l->at.addr, false)
			      : listen_open_first(l);
	l->adopted++;
	err = lb_bound_check_devices(l->bound, l->at.addr, fd) ?: lb_accept_adopt(fd);
	return err ? err : LB_TAKE_FD(fd);
}

/* Returns a new element of l->pending, without a listener. NULL: out of memory. */
static struct lb_pending_listener *listen_append(const struct listening *l, uint32_t worker)
{
	struct lb_pending_listeners *p = l->pending;

	if (LB_ARRAY_GROW(p->all, p->count))
		return NULL;
	p->all[p->count] = (struct lb_pending_listener){.at = l->at, .worker = worker};
	return &p->all[p->count++];
}

/*
 * Adds a listener with the socket <fd> for <worker>, and closes <fd> on failure. If <fd> is an
 * -errno, this returns it.
 */
static int listen_add(struct listening *of, uint32_t worker, int fd)
{
	struct lb_pending_listener *l;
	int err;

	if (fd < 0)
		return fd;
	l = listen_append(of, worker);
	err = l ? lb_listener_new(&l->listener, of->at.rule, of->at.addr, fd) : -ENOMEM;
	if (err)
		close(fd);
	return err;
}

static void listen_log_refused(const struct listening *l)
{
	const char *name = l->at.config->name, *why = lb_bound_explain(l->err);
	char addr[LB_ADDR_STR_MAX];

	lb_addr_format(l->at.addr, addr);
	if (l->via > 0)
		lb_err("%srule %s: cannot bind port %d of listen_via: %s",
		       lb_service_is_up(l->s) ? "reload: " : "", name, l->via, why);
	else if (lb_service_is_up(l->s))
		lb_err("reload: rule %s: cannot listen on %s: %s", name, addr, why);
	else if (l->err == -EAFNOSUPPORT)
		lb_err("rule %s: the listener handed in for %s takes IPv4 clients too: it has to "
		       "be for IPv6 only (systemd: BindIPv6Only=ipv6-only)",
		       name, addr);
	else if (l->err == -EADDRNOTAVAIL)
		lb_err("rule %s: cannot listen on %s: %s; for one that comes later: "
		       "net.ipv%d.ip_nonlocal_bind=1, or nonlocal_bind: true",
		       name, addr, why, l->at.addr->sa.sa_family == AF_INET6 ? 6 : 4);
	else
		lb_err("rule %s: cannot listen on %s: %s", name, addr, why);
	if (l->err == -EADDRINUSE && lb_config_wide_at(l->at.config, l->at.addr))
		lb_info("rule %s: the first port of a range must be free; "
			"net.ipv4.ip_local_reserved_ports keeps outgoing connections off it",
			name);
}

/* Adds a listener with the handed-in TCP socket <fd>, and closes <fd> on failure. */
static int listen_adopt_tcp(struct listening *l, uint32_t worker, int fd)
{
	int err = lb_accept_adopt(fd);

	if (err)
		close(fd);
	return err ?: listen_add(l, worker, fd);
}

/*
 * Takes the sockets that are left when the daemon before this one has more workers. None of them
 * may be closed: a client whose handshake is under way there would be refused
 * (net.ipv4.tcp_migrate_req is off by default).
 */
static int listen_take_rest(struct listening *l)
{
	uint32_t workers = l->s->workers_count;
	int err = 0, fd;

	while (!err && workers && (fd = listen_take(l)) >= 0)
		err = listen_adopt_tcp(l, l->adopted++ % workers, fd);
	return err;
}

static int listen_open_tcp(struct listening *l)
{
	int err = 0;

	for (uint32_t w = 0; w < l->s->workers_count && !err; w++)
		err = listen_add(l, w, listen_find_socket(l, w));
	if (!err && l->adopted)
		l->pending->all[l->first].kept = true;
	return err ?: listen_take_rest(l);
}

static int listen_bind_udp(const struct listening *l, struct lb_udp_listener **ret)
{
	bool nonlocal = l->at.config->nonlocal_bind;
	int err = lb_udp_listener_open(ret, l->udp, l->bound, l->at.rule, l->at.addr, l->s->shares,
				       nonlocal);

	/* The other daemon may have a local port or an outlet (udp/range.h) there. */
	if (err != -EADDRINUSE || !l->takeover || l->s->shares ||
	    !lb_bound_is_offered(l->bound, l->at.addr))
		return err;
	err = lb_udp_listener_open(ret, l->udp, l->bound, l->at.rule, l->at.addr, true, nonlocal);
	if (!err)
		lb_udp_listener_unshare(*ret);
	return err;
}

/* Adds a listener with the handed-in UDP socket <fd>, and closes <fd> on failure. */
static int listen_adopt_udp(struct listening *l, int fd)
{
	struct lb_pending_listener *to = listen_append(l, lb_service_udp_worker(l->s));
	int err = to ? lb_accept_adopt_any(fd) : -ENOMEM;

	err = err ?: lb_bound_check_devices(l->bound, l->at.addr, fd);
	err = err ?: lb_udp_listener_new(&to->udp, l->at.rule, l->at.addr, fd);
	if (err)
		close(fd);
	return err;
}

static int listen_open_udp(struct listening *l)
{
	struct lb_pending_listener *to;
	int fd = listen_take(l);

	if (fd >= 0) {
		l->adopted = 1;
		return listen_adopt_udp(l, fd);
	}
	to = listen_append(l, lb_service_udp_worker(l->s));
	if (!to)
		return -ENOMEM;
	if (l->via)
		return lb_udp_listener_open_hidden(&to->udp, l->at.rule, l->at.addr,
						   (uint16_t)l->via);
	return listen_bind_udp(l, &to->udp);
}

/* Takes the handed-in sockets that do not fit `listen_via`. They serve until they are replaced. */
static int listen_take_replaced(struct listening *l)
{
	for (uint32_t i = 0;; i++) {
		int protocol = l->bound->protocol, err;
		int fd = lb_listen_fds_take(l->handed, protocol, l->at.addr, l->via, true);

		if (fd < 0)
			return 0;
		err = protocol == IPPROTO_UDP ? listen_adopt_udp(l, fd)
					      : listen_adopt_tcp(l, i % l->s->workers_count, fd);
		if (err)
			return err;
		l->pending->all[l->pending->count - 1].kept = protocol == IPPROTO_TCP;
		l->pending->via.replaces = true;
	}
}

/* Opens the sockets of the address. Returns the first one, or -errno. */
static int listen_open_sockets(struct listening *l)
{
	const struct lb_pending_listener *first;
	char addr[LB_ADDR_STR_MAX];
	int err;

	/* The daemon's other sockets are bound later, and a fallback must not make that fail. */
	if (!l->via && l->at.config->listen_via.port &&
	    lb_config_needs_port(l->s->config, l->at.config, l->at.addr))
		return -EADDRINUSE;
	l->adopted = 0;
	l->first = l->pending->count;
	err = lb_config_is_udp(l->at.config) ? listen_open_udp(l) : listen_open_tcp(l);
	if (err)
		return err;
	if (l->adopted && !l->takeover)
		lb_info("rule %s: the listener at %s was handed in", l->at.config->name,
			lb_addr_format(l->at.addr, addr));
	first = &l->pending->all[l->first];
	return first->udp ? lb_udp_listener_fd(first->udp) : lb_listener_fd(first->listener);
}

/* Listeners that are there already move to their new rule with the commit. */
static int listen_open_address(struct listening *l)
{
	struct lb_pending_listeners *p = l->pending;
	const struct lb_address *was =
		lb_addresses_entry_of(l->udp ? &p->was_udp : &p->was, l->at.addr);
	int fd, err;

	l->via = lb_via_port(l->s->via, l->at.config);
	if (was && lb_via_keeps(l->s->via, was, l->at.config) &&
	    (!l->udp || lb_udp_listens_at(l->udp, l->at.addr)))
		return 0;
	p->via.replaces |= was && lb_via_replaces(l->s->via, was->config, l->at.config);
	err = listen_take_replaced(l);
	if (err || l->via == LB_VIA_CLOSED)
		return err;
	/* A reload may return to sockets that an earlier one has begun to replace. */
	fd = was ? lb_bound_find(l->bound, l->at.addr, l->via) : -ENOENT;
	if (fd < 0)
		fd = listen_open_sockets(l);
	return lb_via_note(&p->via, l->s->via, &l->at, fd);
}

/* Listeners on all addresses come in the second pass: see host/bound.h. */
static void listen_open_slice(void *arg)
{
	struct listening *l = arg;
	size_t count = l->wanted->count;

	if (l->udp && !l->step)
		lb_udp_visit_listeners(l->udp, lb_bound_add, l->bound);
	for (uint32_t i = 0; i < OPEN_SLICE && l->step < 2 * count && !l->err; i++, l->step++) {
		bool any = l->step >= count;

		l->at = l->wanted->all[any ? l->step - count : l->step];
		if (lb_addr_is_any(l->at.addr) == any)
			l->err = listen_open_address(l);
	}
}

static void listen_list_sockets(struct lb_worker *w, uint32_t index, void *bound)
{
	lb_worker_visit_tcp_listeners(w, lb_bound_add, bound);
}

/* Afterwards <bound> has a socket for each address. */
static int listen_open_all(struct listening l, struct lb_bound *bound)
{
	int protocol = bound->protocol;

	l.bound = bound;
	l.wanted = protocol == IPPROTO_TCP ? &l.pending->tcp : &l.pending->udp;
	if (!lb_service_is_up(l.s))
		lb_listen_fds_visit(l.handed, protocol, lb_bound_add, bound);
	else if (protocol == IPPROTO_TCP)
		lb_workers_do(l.s->workers, 1, listen_list_sockets, bound);
	else
		l.udp = lb_service_udp(l.s);
	while (l.step < 2 * l.wanted->count && !l.err) {
		if (l.udp)
			lb_loop_call(l.s->envs[lb_service_udp_worker(l.s)]->carrier.loop,
				     listen_open_slice, &l);
		else
			listen_open_slice(&l);
	}
	if (l.err)
		listen_log_refused(&l);
	return l.err;
}

/* The limit depends on the routes to the backends, so the pools must be filled. */
static void listen_limit_segments(const struct lb_pending_listeners *p, bool takeover)
{
	int mss = 0;

	for (size_t i = 0; i < p->count; i++) {
		if (!i || p->all[i].at.rule != p->all[i - 1].at.rule)
			mss = lb_rule_segment(p->s, p->all[i].at.rule);
		if (mss)
			lb_listener_limit_segments(p->all[i].listener, mss, takeover);
	}
}

/* Runs in the worker's thread, or before that is started. */
static void listen_start(struct lb_worker *w, uint32_t index, void *arg)
{
	const struct lb_pending_listeners *p = arg;

	for (size_t i = 0; i < p->count; i++) {
		struct lb_pending_listener *l = &p->all[i];
		int err;

		if (l->worker != index || (!l->udp && !l->listener))
			continue;
		err = l->udp ? lb_udp_listen(lb_worker_env(w)->udp, &l->udp)
			     : lb_worker_listen(w, &l->listener);
		if (err)
			lb_err("rule %s: worker %u cannot listen: %s", l->at.config->name, index,
			       strerror(-err));
	}
}

int lb_listen_want(struct lb_pending_listeners *p, const struct lb_rule *rule,
		   const struct lb_rule_config *config)
{
	return lb_addresses_add(lb_config_is_udp(config) ? &p->udp : &p->tcp, config, rule);
}

void lb_listen_close(struct lb_pending_listeners *p)
{
	for (size_t i = 0; i < p->count; i++) {
		lb_listener_free(&p->all[i].listener);
		lb_udp_listener_free(&p->all[i].udp);
	}
	lb_ranges_end(&p->ranges);
	lb_via_change_fini(&p->via);
	free(p->all);
	lb_addresses_free(&p->tcp);
	lb_addresses_free(&p->udp);
	lb_addresses_free(&p->was);
	lb_addresses_free(&p->was_udp);
}

/* --- start ------------------------------------------------------------------------------------ */

int lb_listen_open(struct lb_pending_listeners *p, struct lb_listen_fds *handed, bool takeover)
{
	const struct listening l = {
		.pending = p, .s = p->s, .handed = handed, .takeover = takeover};
	LB_AUTO(lb_bound_free) struct lb_bound tcp = {.protocol = IPPROTO_TCP};
	LB_AUTO(lb_bound_free) struct lb_bound udp = {.protocol = IPPROTO_UDP};
	int err = lb_via_prepare(p->s, p->s->config);

	for (size_t i = 0; i < p->s->config->rules_count && !err; i++)
		err = lb_listen_want(p, &p->s->rules[i], p->s->rules[i].config);
	err = err ?: listen_open_all(l, &tcp);
	if (err)
		return err;
	listen_limit_segments(p, takeover);
	err = listen_open_all(l, &udp) ?: lb_ranges_serve(&p->s->ranges, p->s->config, &tcp, &udp);
	if (!err)
		lb_via_commit(p->s->via, &p->via);
	return err;
}

static void listen_start_first(struct lb_worker *w, uint32_t index, void *arg)
{
	listen_start(w, index, arg);
	lb_worker_serve(w);
}

int lb_listen_accept(struct lb_pending_listeners *p, bool running)
{
	if (running)
		lb_workers_do(p->s->workers, p->s->workers_count, listen_start_first, p);
	else
		for (uint32_t i = 0; i < p->s->workers_count; i++)
			listen_start_first(p->s->workers[i], i, p);
	for (size_t i = 0; i < p->count; i++)
		if (p->all[i].listener || p->all[i].udp)
			return -ENOMEM;
	return 0;
}

/* --- reload ----------------------------------------------------------------------------------- */

/* Whether each TCP listener stays with its rule and its options. Neither list is sorted yet. */
static bool listen_is_unchanged(const struct lb_via *via, const struct lb_addresses *was,
				const struct lb_addresses *is)
{
	if (was->count != is->count || was->wide_count || is->wide_count)
		return false;
	for (size_t i = 0; i < is->count; i++) {
		const struct lb_address *a = &was->all[i], *b = &is->all[i];

		if (a->rule != b->rule ||
		    (a->addr != b->addr && !lb_addr_equal(a->addr, b->addr)) ||
		    !lb_via_keeps(via, a, b->config) ||
		    !lb_difference_is_same(a->config, b->config, "timeouts"))
			return false;
	}
	return true;
}

int lb_listen_prepare(struct lb_pending_listeners *p, const struct lb_config *fresh)
{
	const struct listening l = {.pending = p, .s = p->s};
	LB_AUTO(lb_bound_free) struct lb_bound tcp = {.protocol = IPPROTO_TCP};
	LB_AUTO(lb_bound_free) struct lb_bound udp = {.protocol = IPPROTO_UDP};
	struct lb_service *s = p->s;
	int err = lb_via_prepare(s, fresh);

	for (size_t i = 0; i < s->rules_count && !err; i++) {
		const struct lb_rule_config *c = s->rules[i].config;

		if (c && !s->states[i].gone_ms)
			err = lb_addresses_add(lb_config_is_udp(c) ? &p->was_udp : &p->was, c,
					       &s->rules[i]);
	}
	p->keeps_tcp = !err && listen_is_unchanged(s->via, &p->was, &p->tcp);
	if (p->keeps_tcp) {
		lb_addresses_free(&p->was);
		lb_addresses_free(&p->tcp);
	}
	lb_addresses_sort(&p->was);
	lb_addresses_sort(&p->was_udp);
	if (!err && !p->keeps_tcp)
		err = listen_open_all(l, &tcp);
	err = err ?: lb_service_add_udp(s, fresh) ?: listen_open_all(l, &udp);
	lb_addresses_sort(&p->tcp);
	lb_addresses_sort(&p->udp);
	return err ?: lb_ranges_serve(&p->ranges, fresh, &tcp, &udp);
}

static bool listen_lacks_some(const struct lb_addresses *now, const struct lb_addresses *was)
{
	for (size_t i = 0; i < was->count; i++)
		if (!lb_addresses_find(now, was->all[i].addr))
			return true;
	return false;
}

bool lb_listen_closes_some(const struct lb_pending_listeners *p)
{
	return listen_lacks_some(&p->tcp, &p->was) || listen_lacks_some(&p->udp, &p->was_udp);
}

static const struct lb_rule *listen_find_owner(const struct lb_addr *addr, void *addresses)
{
	return lb_addresses_find(addresses, addr);
}

static bool listen_covers(const struct lb_addr *addr, void *addresses)
{
	return lb_addresses_cover(addresses, addr);
}

/* New sockets have listened since they were opened, so clients may wait in their backlogs. */
static void listen_move(struct lb_worker *w, uint32_t index, void *arg)
{
	/* A UDP listener may replace another, and no answer must find neither. */
	LB_UDP_BARRIER(lb_worker_env(w)->udp);
	struct lb_pending_listeners *p = arg;

	if (!p->keeps_tcp)
		lb_worker_hand_listeners(w, listen_find_owner, &p->tcp);
	if (lb_worker_env(w)->udp)
		lb_udp_hand_listeners(lb_worker_env(w)->udp, listen_find_owner, listen_covers,
				      &p->udp);
	listen_start(w, index, p);
}

void lb_listen_commit(struct lb_pending_listeners *p)
{
	lb_ranges_end(&p->s->ranges);
	p->s->ranges = LB_TAKE_PTR(p->ranges);
	listen_limit_segments(p, false);
	lb_via_commit(p->s->via, &p->via);
	lb_workers_do(p->s->workers, p->s->workers_count, listen_move, p);
}
