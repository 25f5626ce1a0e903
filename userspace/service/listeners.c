/* SPDX-License-Identifier: MIT */
/*
 * See listen.h. Decides where a worker's socket comes from: from those that were handed to this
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

#include "base/cleanup.h"
#include "base/listen_fds.h"
#include "base/log.h"
#include "host/bound.h"
#include "service/internal.h"
#include "service/parts/udp.h"
#include "service/rule.h"
#include "tcp/session/accept.h"
#include "tcp/session/listener.h"
#include "udp/udp.h"
#include "upgrade/takeover.h"
#include "worker.h"

/* The address whose listeners are being opened. */
struct listening {
	struct lb_pending_listeners *pending;
	struct lb_service *s;
	const struct lb_rule *rule;
	const struct lb_addr *addr;
	struct lb_listen_fds *handed;
	/* The sockets of the rule's protocol that were handed in, and our own. */
	struct lb_bound *bound;
	bool takeover; /* <handed> are sockets of another daemon, which still serves */
	int mss;       /* the largest segment that clients may send; 0: any */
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
	int beside = lb_bound_make_room(l->bound, l->addr, !l->s->shares), fd;

	if (beside < 0)
		return beside;
	fd = lb_rule_open_listener(l->rule->config, l->addr, !beside);
	if (fd == -EADDRINUSE && beside && !l->takeover)
		lb_info("a listener cannot share its port with a socket of another user: if "
			"systemd "
			"hands in one of them, it has to hand in both, with ReusePort=yes");
	if (fd >= 0)
		lb_bound_add(l->bound, l->addr, fd);
	return fd;
}

/*
 * Returns a socket for <worker>: one that was handed in for the address, else a new one.
 * -errno on failure.
 */
static int listen_find_socket(const struct listening *l, uint32_t worker)
{
	LB_AUTO_CLOSE int fd = lb_listen_fds_get(l->handed, l->addr);
	int err;

	if (fd < 0 && l->adopted && !listen_may_add_own(l))
		return listen_share(l, worker);
	if (fd < 0)
		return worker ? lb_rule_open_listener(l->rule->config, l->addr, false)
			      : listen_open_first(l);
	err = lb_bound_check_devices(l->bound, l->addr, fd) ?: lb_accept_adopt(fd);
	return err ? err : LB_TAKE_FD(fd);
}

/* Returns a new element of <p>, without a listener. NULL: out of memory. */
static struct lb_pending_listener *listen_append(struct lb_pending_listeners *p, uint32_t worker)
{
	struct lb_pending_listener *grown = realloc(p->all, (p->count + 1) * sizeof(*grown));

	if (!grown)
		return NULL;
	p->all = grown;
	grown[p->count] = (struct lb_pending_listener){.worker = worker};
	return &grown[p->count++];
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
	l = listen_append(of->pending, worker);
	err = l ? lb_listener_new(&l->listener, of->rule, of->addr, fd) : -ENOMEM;
	if (err) {
		close(fd);
		return err;
	}
	if (of->mss)
		lb_listener_limit_segments(l->listener, of->mss);
	return 0;
}

static void listen_log_refused(const struct lb_rule *rule, const struct lb_addr *at, int err)
{
	char addr[LB_ADDR_STR_MAX];

	lb_addr_format(at, addr);
	if (err == -EAFNOSUPPORT)
		lb_err("rule %s: the listener handed in for %s takes IPv4 clients too: it has to "
		       "be for IPv6 only (systemd: BindIPv6Only=ipv6-only)",
		       rule->config->name, addr);
	else
		lb_err("rule %s: cannot listen on %s: %s%s", rule->config->name, addr,
		       lb_bound_explain(err),
		       err == -EADDRNOTAVAIL ? "; for one that comes later: "
					       "net.ipv4.ip_nonlocal_bind=1"
					     : "");
}

/*
 * Takes the sockets that are left when the daemon before this one has more workers. None of them
 * may be closed: a client whose handshake is under way there would be refused
 * (net.ipv4.tcp_migrate_req is off by default).
 */
static int listen_take_rest(struct listening *l)
{
	uint32_t workers = l->s->workers_count;
	int err = 0;

	for (uint32_t i = 0; !err && workers && l->adopted == workers + i; i++) {
		int fd = lb_listen_fds_get(l->handed, l->addr);

		if (fd < 0)
			break;
		err = lb_accept_adopt(fd);
		if (err)
			close(fd);
		else
			err = listen_add(l, i % workers, fd);
		l->adopted++;
	}
	return err;
}

static int listen_open_address(struct listening l, struct lb_takeover *before)
{
	char addr[LB_ADDR_STR_MAX];
	int err = 0;

	for (uint32_t w = 0; w < l.s->workers_count && !err; w++) {
		bool there = lb_listen_fds_has(l.handed, l.addr);

		err = listen_add(&l, w, listen_find_socket(&l, w));
		l.adopted += there;
	}
	if (!err)
		err = listen_take_rest(&l);
	if (err)
		listen_log_refused(l.rule, l.addr, err);
	else if (l.adopted && !before)
		lb_info("rule %s: the listener at %s was handed in", l.rule->config->name,
			lb_addr_format(l.addr, addr));
	else if (l.adopted)
		err = lb_takeover_keep(before, l.addr);
	return err;
}

static int listen_open_udp(struct listening l)
{
	struct lb_pending_listener *to = listen_append(l.pending, lb_service_udp_worker(l.s));
	LB_AUTO_CLOSE int fd = lb_listen_fds_get_udp(l.handed, l.addr);
	char addr[LB_ADDR_STR_MAX];
	bool handed = fd >= 0;
	int err = handed ? lb_accept_adopt_any(fd) : 0;

	if (!to)
		return -ENOMEM;
	if (!handed)
		err = lb_udp_listener_open(&to->udp, NULL, l.bound, l.rule, l.addr, l.s->shares);
	else if (!err)
		err = lb_bound_check_devices(l.bound, l.addr, fd)
			      ?: lb_udp_listener_new(&to->udp, l.rule, l.addr, fd);
	if (!err)
		(void)LB_TAKE_FD(fd);
	if (err)
		listen_log_refused(l.rule, l.addr, err);
	else if (handed && !l.takeover)
		lb_info("rule %s: the listener at %s was handed in", l.rule->config->name,
			lb_addr_format(l.addr, addr));
	return err;
}

/* Opens the listeners of l.rule that are on all addresses (<any>), or the others. */
static int listen_open_rule(struct listening l, struct lb_takeover *before, bool any)
{
	int err = 0;

	l.mss = -1;
	for (size_t i = 0; i < l.rule->config->addresses_count && !err; i++) {
		l.addr = &l.rule->config->addresses[i];
		if (lb_addr_is_any(l.addr) != any)
			continue;
		if (l.mss < 0)
			l.mss = lb_rule_segment(l.s, l.rule);
		l.first = l.pending->count;
		err = lb_config_is_udp(l.rule->config) ? listen_open_udp(l)
						       : listen_open_address(l, before);
	}
	return err;
}

int lb_listen_open(struct lb_pending_listeners *pending, struct lb_service *s,
		   struct lb_listen_fds *handed, struct lb_takeover *before)
{
	struct listening l = {.pending = pending, .s = s, .handed = handed, .takeover = before};
	LB_AUTO(lb_bound_free) struct lb_bound tcp = {.protocol = IPPROTO_TCP};
	LB_AUTO(lb_bound_free) struct lb_bound udp = {.protocol = IPPROTO_UDP};
	int err = 0;

	lb_listen_fds_visit(handed, IPPROTO_TCP, lb_bound_add, &tcp);
	lb_listen_fds_visit(handed, IPPROTO_UDP, lb_bound_add, &udp);
	/* Listeners on all addresses come last: see host/bound.h. */
	for (int any = 0; any <= 1; any++) {
		for (size_t r = 0; r < s->config->rules_count && !err; r++) {
			l.rule = &s->rules[r];
			l.bound = lb_config_is_udp(l.rule->config) ? &udp : &tcp;
			err = listen_open_rule(l, before, any);
		}
	}
	return err;
}

/*
 * Starts the listeners of worker <index>. Runs in the worker's thread, or before that is started.
 */
static void listen_start(struct lb_worker *w, uint32_t index, void *arg)
{
	struct lb_pending_listeners *pending = arg;

	for (size_t i = 0; i < pending->count; i++) {
		int err;

		if (pending->all[i].worker != index)
			continue;
		if (pending->all[i].udp)
			err = lb_udp_listen(lb_worker_env(w)->udp, &pending->all[i].udp);
		else
			err = lb_worker_listen(w, &pending->all[i].listener);
		if (err)
			lb_err("worker %u cannot listen: %s", index, strerror(-err));
	}
}

int lb_listen_accept(struct lb_pending_listeners *pending, struct lb_service *s, bool running)
{
	int err = 0;

	if (running)
		lb_workers_do(s->workers, s->workers_count, listen_start, pending);
	else
		for (uint32_t i = 0; i < s->workers_count; i++)
			listen_start(s->workers[i], i, pending);
	for (size_t i = 0; i < pending->count; i++)
		err = pending->all[i].listener || pending->all[i].udp ? -ENOMEM : err;
	lb_listen_close(pending);
	return err;
}

void lb_listen_close(struct lb_pending_listeners *pending)
{
	for (size_t i = 0; i < pending->count; i++) {
		lb_listener_free(&pending->all[i].listener);
		lb_udp_listener_free(&pending->all[i].udp);
	}
	free(pending->all);
	*pending = (struct lb_pending_listeners){0};
}
