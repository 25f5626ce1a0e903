/* SPDX-License-Identifier: MIT */
/*
 * See takeover.h. This daemon must never serve before the other one has said that it does not any
 * more. The commit is complete when the message YOURS has come, and not before.
 */
#include "daemon/upgrade/takeover.h"

#include <errno.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include "backend/failover/backends.h"
#include "backend/failover/drain.h"
#include "base/array.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/listen_fds.h"
#include "base/log.h"
#include "base/notify.h"
#include "daemon/upgrade/flows.h"
#include "daemon/upgrade/state.h"
#include "daemon/upgrade/udp.h"
#include "service/instance.h"
#include "service/internal.h"
#include "service/parts/removed_backends.h"
#include "service/parts/udp.h"
#include "worker.h"

/* The other daemon's main thread may be busy with a reload before it answers. */
#define PATIENCE_MS 30000u
/* Most messages of an offer: one for each socket of all rules and workers. */
#define LISTENERS_MAX (8192u * 256u)

#define RULES_MAX 8193u

struct lb_takeover {
	int fd;
	struct lb_takeover_hello them;
	int own[LB_TAKEOVER_WHAT_MAX_]; /* owned: the descriptors that were handed over; -1: none */
	struct lb_takeover_taken taken;
	struct lb_addr *keeps;
	size_t keeps_count;
	struct lb_takeover_ports ports;
	bool has_udp; /* the other daemon hands over its UDP flows */
	bool ours;    /* the commit is complete: this daemon serves */
	int state;    /* owned: the last state that has come; -1: nothing new */
	struct lb_takeover_drains drains;
	uint64_t told_ms; /* when <drains> came */
	struct lb_takeover_message message;
};

/* Logs that <what> has failed, and why. Returns <err>. */
static int takeover_complain(int err, const char *what)
{
	const char *why = strerror(-err);

	if (err == -ECONNRESET || err == -EPIPE)
		why = "the daemon that serves has closed the connection";
	else if (err == -ETIMEDOUT)
		why = "the daemon that serves does not answer";
	else if (err == -EPROTO)
		why = "the daemon that serves answers something else";
	lb_err("takeover: %s: %s", what, why);
	return err;
}

/* Receives the next message, which has to be of <kind>. Returns 0, or -errno after a message. */
static int takeover_expect(struct lb_takeover *t, enum lb_takeover_kind kind, const char *what)
{
	int err = lb_takeover_recv(t->fd, &t->message);

	if (err)
		return takeover_complain(err, what);
	if (t->message.kind == kind)
		return 0;
	if (t->message.kind == LB_TAKEOVER_REFUSE) {
		lb_err("takeover: refused: %s", lb_takeover_text(&t->message));
		return -ECONNREFUSED;
	}
	lb_takeover_message_fini(&t->message);
	return takeover_complain(-EPROTO, what);
}

/* --- the offer -------------------------------------------------------------------------------- */

/* Returns a socket that is connected to the daemon of <instance>, or -errno after a message. */
static int takeover_dial(const char *instance)
{
	LB_AUTO_CLOSE int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC, 0);
	struct sockaddr_un addr = {.sun_family = AF_UNIX};
	int err;

	(void)lb_instance_path(instance, "takeover.sock", addr.sun_path, sizeof(addr.sun_path));
	if (fd >= 0 && !lb_takeover_set_timeout(fd, PATIENCE_MS) &&
	    !connect(fd, (const struct sockaddr *)&addr, sizeof(addr)))
		return LB_TAKE_FD(fd);
	err = errno;
	lb_err("takeover: no daemon of this instance can be taken over from: %s: %s", addr.sun_path,
	       strerror(err));
	return -err;
}

static int takeover_check_user(const struct lb_takeover *t)
{
	struct ucred peer;
	socklen_t len = sizeof(peer);

	if (lb_takeover_set_timeout(t->fd, PATIENCE_MS) ||
	    getsockopt(t->fd, SOL_SOCKET, SO_PEERCRED, &peer, &len))
		return takeover_complain(-errno, "greeting");
	if (peer.uid == geteuid())
		return 0;
	lb_err("takeover: a process of user %u answers at the socket for takeovers", peer.uid);
	return -EPERM;
}

static int takeover_greet(struct lb_takeover *t, const char *instance, bool stands_in)
{
	struct lb_takeover_hello us;
	char why[LB_TAKEOVER_TEXT_MAX];
	int err;

	lb_takeover_make_hello(&us, instance);
	us.stands_in = stands_in;
	/*
	 * The other daemon makes this process ID the main one. systemd 257 would then kill a
	 * stand-in. And a daemon that has started our supervisor waits for that process.
	 */
	if (lb_notify_main_pid() && (stands_in || lb_notify_main_pid() == getppid()))
		us.pid = lb_notify_main_pid();
	err = lb_takeover_send(t->fd, LB_TAKEOVER_HELLO, &us, sizeof(us), NULL, 0);
	if (err)
		return takeover_complain(err, "greeting");
	err = takeover_expect(t, LB_TAKEOVER_WELCOME, "greeting");
	if (!err && lb_takeover_read_hello(&t->message, &t->them))
		err = takeover_complain(-EPROTO, "greeting");
	if (!err && lb_takeover_check_hello(&us, &t->them, why)) {
		lb_err("takeover: %s", why);
		err = -EPROTONOSUPPORT;
	}
	return err;
}

static int takeover_take_listeners(struct lb_takeover_message *m, struct lb_listen_fds *listeners)
{
	for (uint32_t i = 0; i < m->fds_count; i++) {
		int err = lb_listen_fds_add(listeners, m->fds[i], "of the previous daemon");

		if (err)
			return err;
		m->fds[i] = -1;
	}
	return 0;
}

static int takeover_take_own(struct lb_takeover *t)
{
	struct lb_takeover_own own;

	memcpy(&own, t->message.body, sizeof(own));
	/* Ignore a second one of the same kind, and what only a later version knows. */
	if (!own.what || own.what >= LB_TAKEOVER_WHAT_MAX_ || t->own[own.what] >= 0)
		return 0;
	t->own[own.what] = LB_TAKE_FD(t->message.fds[0]);
	return 0;
}

/*
 * Receives one message of the offer. *more becomes false with the last one. Returns 0, or -errno
 * after a message.
 */
static int takeover_take_one(struct lb_takeover *t, struct lb_listen_fds *listeners, bool *more)
{
	int err = lb_takeover_recv(t->fd, &t->message);

	if (err)
		return takeover_complain(err, "its offer");
	switch (t->message.kind) {
	case LB_TAKEOVER_LISTENERS:
		err = takeover_take_listeners(&t->message, listeners);
		break;
	case LB_TAKEOVER_OWN:
		err = takeover_take_own(t);
		break;
	case LB_TAKEOVER_OFFERED:
		*more = false;
		break;
	default:
		err = -EPROTO;
	}
	lb_takeover_message_fini(&t->message);
	return err ? takeover_complain(err, "its offer") : 0;
}

static int takeover_take_offer(struct lb_takeover *t, struct lb_listen_fds *listeners)
{
	bool more = true;
	int err = 0;

	for (uint32_t i = 0; i < LISTENERS_MAX && more && !err; i++)
		err = takeover_take_one(t, listeners, &more);
	return !err && more ? takeover_complain(-EPROTO, "its offer") : err;
}

int lb_takeover_begin(struct lb_takeover **ret, const char *instance, bool stands_in,
		      struct lb_listen_fds *listeners)
{
	int fd = takeover_dial(instance);

	return fd < 0 ? fd : lb_takeover_begin_at(ret, fd, instance, stands_in, listeners);
}

int lb_takeover_begin_at(struct lb_takeover **ret, int fd, const char *instance, bool stands_in,
			 struct lb_listen_fds *listeners)
{
	LB_AUTO(lb_takeover_free) struct lb_takeover *t = calloc(1, sizeof(*t));
	LB_AUTO_CLOSE int connected = fd;
	int err;

	if (!t)
		return -ENOMEM;
	t->fd = LB_TAKE_FD(connected);
	t->state = -1;
	for (int i = 0; i < LB_TAKEOVER_WHAT_MAX_; i++)
		t->own[i] = -1;
	err = takeover_check_user(t);
	if (!err)
		err = takeover_greet(t, instance, stands_in);
	if (!err)
		err = takeover_take_offer(t, listeners);
	if (err)
		return err;
	t->taken.has[LB_TAKEOVER_SOCKET] = t->own[LB_TAKEOVER_SOCKET] >= 0;
	lb_info("takeover: from process %d, version %s", t->them.pid, t->them.version);
	*ret = LB_TAKE_PTR(t);
	return 0;
}

bool lb_takeover_is_cancelled(const struct lb_takeover *t)
{
	return t && poll(&(struct pollfd){.fd = t->fd, .events = POLLRDHUP}, 1, 0) > 0;
}

int lb_takeover_take(struct lb_takeover *t, enum lb_takeover_what what)
{
	return t ? LB_TAKE_FD(t->own[what]) : -1;
}

/* --- the commit ------------------------------------------------------------------------------- */

int lb_takeover_freeze(struct lb_takeover *t)
{
	int err = lb_takeover_send(t->fd, LB_TAKEOVER_READY, NULL, 0, NULL, 0);

	if (err)
		return takeover_complain(err, "asking it to release its BPF objects");
	err = takeover_expect(t, LB_TAKEOVER_FROZEN, "waiting for it to release its BPF objects");
	if (err)
		return err;
	lb_takeover_message_fini(&t->message);
	return 0;
}

int lb_takeover_keep(struct lb_takeover *t, const struct lb_addr *addr)
{
	return LB_ARRAY_APPEND(t->keeps, t->keeps_count, *addr);
}

void lb_takeover_keep_own(struct lb_takeover *t, enum lb_takeover_what what)
{
	t->taken.has[what] = 1;
}

static int takeover_send_keeps(struct lb_takeover *t)
{
	enum { AT_ONCE = LB_TAKEOVER_BODY_MAX / sizeof(struct lb_takeover_address) };
	int err = 0;

	for (size_t i = 0; i < t->keeps_count && !err; i += AT_ONCE) {
		size_t n = t->keeps_count - i < AT_ONCE ? t->keeps_count - i : AT_ONCE;

		err = lb_takeover_send(t->fd, LB_TAKEOVER_KEEPS, t->keeps + i,
				       n * sizeof(struct lb_takeover_address), NULL, 0);
	}
	return err;
}

static int takeover_sync(struct lb_takeover *t, struct lb_service *s)
{
	int err;

	t->has_udp = true;
	lb_takeover_udp_add(&t->ports, s);
	err = lb_takeover_send(t->fd, LB_TAKEOVER_SYNC, NULL, 0, NULL, 0);
	return err ? takeover_complain(err, "committing") : 0;
}

/*
 * Takes over the tokens and backends of clients, and the ports of UDP, until a message of another
 * kind comes, which is in t->message then.
 */
static int takeover_take_clients(struct lb_takeover *t, struct lb_service *s)
{
	const struct lb_parcel parcel = {LB_AT_CLIENTS, .message = &t->message};
	int err = 0;

	for (uint32_t i = 0; i < 2 * RULES_MAX + LB_UDP_PORTS_MAX && !err; i++) {
		err = lb_takeover_recv(t->fd, &t->message);
		if (err)
			return takeover_complain(err, "committing");
		if (t->message.kind == LB_TAKEOVER_RATES || t->message.kind == LB_TAKEOVER_STICKY)
			(void)lb_parts_restore(s, &parcel);
		else if (t->message.kind == LB_TAKEOVER_PORTS && s->udp_store)
			lb_takeover_udp_take(&t->ports, s, &t->message);
		else if (t->message.kind == LB_TAKEOVER_SYNC)
			err = takeover_sync(t, s);
		else
			break;
		lb_takeover_message_fini(&t->message);
	}
	return err;
}

static void takeover_take_state(struct lb_takeover *t)
{
	lb_cleanup_close(&t->state);
	t->state = LB_TAKE_FD(t->message.fds[0]);
	lb_takeover_message_fini(&t->message);
}

void lb_takeover_read_state(struct lb_takeover *t, struct lb_service *s, bool counters)
{
	LB_AUTO_CLOSE int fd = LB_TAKE_FD(t->state);
	int err = fd < 0 ? 0 : lb_takeover_state_read(s, fd, counters ? LB_AT_DRAIN : LB_AT_COMMIT);

	if (err)
		lb_warn("takeover: the state of the previous daemon is not taken over: %s",
			strerror(-err));
}

int lb_takeover_commit(struct lb_takeover *t, struct lb_service *s)
{
	int err = takeover_send_keeps(t);

	t->taken.has[LB_TAKEOVER_UDP_FLOWS] = s->udp_store != NULL;
	if (!err)
		err = lb_takeover_send(t->fd, LB_TAKEOVER_TAKEN, &t->taken, sizeof(t->taken), NULL,
				       0);
	if (err)
		return takeover_complain(err, "committing");
	err = takeover_take_clients(t, s);
	if (!err && t->message.kind != LB_TAKEOVER_YOURS)
		err = takeover_complain(-EPROTO, "committing");
	if (err)
		return err;
	t->ours = true;
	takeover_take_state(t);
	t->told_ms = lb_clock_ms();
	return lb_takeover_set_timeout(t->fd, 1);
}

/* --- after the commit ------------------------------------------------------------------------- */

void lb_takeover_adopt_udp(struct lb_takeover *t, struct lb_service *s)
{
	lb_takeover_udp_add(&t->ports, s);
	lb_service_adopt_udp(s, t->has_udp);
}

int lb_takeover_fd(const struct lb_takeover *t)
{
	return t->fd;
}

static void takeover_take_flow(struct lb_takeover *t, struct lb_service *s)
{
	const struct lb_takeover_took took = {.taken = lb_takeover_flow_take(s, &t->message)};

	/* If the other daemon has ended by now, it does not miss the answer. */
	(void)lb_takeover_send(t->fd, LB_TAKEOVER_TOOK, &took, sizeof(took), NULL, 0);
}

static void takeover_take_updates(struct lb_takeover *t, struct lb_service *s)
{
	if (t->message.kind == LB_TAKEOVER_FLOW || t->message.kind == LB_TAKEOVER_WAITER)
		takeover_take_flow(t, s);
	if (t->message.kind == LB_TAKEOVER_STATE)
		takeover_take_state(t);
	if (t->message.kind != LB_TAKEOVER_DRAINS)
		return;
	memcpy(&t->drains, t->message.body, sizeof(t->drains));
	t->told_ms = lb_clock_ms();
}

bool lb_takeover_look(struct lb_takeover *t, struct lb_service *s)
{
	int err = lb_takeover_recv(t->fd, &t->message);

	if (!err)
		takeover_take_updates(t, s);
	lb_takeover_message_fini(&t->message);
	if (!err || err == -ETIMEDOUT)
		return true;
	close(t->fd);
	t->fd = -1;
	return false;
}

struct lb_predecessor lb_takeover_report(const struct lb_takeover *t)
{
	struct lb_predecessor r = {0};

	_Static_assert(sizeof(r.version) >= sizeof(t->them.version), "it fits");
	if (!t || t->fd < 0)
		return r;
	r.pid = t->them.pid;
	memcpy(r.version, t->them.version, sizeof(t->them.version));
	r.flows = t->drains.flows;
	r.cut_at_ms = t->told_ms + t->drains.cut_in_ms;
	return r;
}

static void takeover_inherit_grafts(struct lb_worker *w, uint32_t index, void *arg)
{
	lb_worker_inherit_grafts(w);
}

void lb_takeover_inherit(struct lb_service *s)
{
	lb_takeover_state_end(s);
	lb_workers_do(s->workers, s->workers_count, takeover_inherit_grafts, NULL);
	lb_drains_end_awaiting(lb_backends_drains(s->backends));
	lb_removed_backends_let_go(s);
}

static void takeover_send_why(struct lb_takeover *t)
{
	char said[LB_LOG_LAST_MAX], text[LB_TAKEOVER_TEXT_MAX] = {0};

	lb_log_last_error(said);
	memcpy(text, said, strnlen(said, sizeof(text) - 1));
	(void)lb_takeover_send(t->fd, LB_TAKEOVER_REFUSE, text, sizeof(text), NULL, 0);
}

void lb_takeover_free(struct lb_takeover **pt)
{
	struct lb_takeover *t = *pt;

	if (!t)
		return;
	*pt = NULL;
	if (!t->ours && t->fd >= 0)
		takeover_send_why(t);
	for (int i = 0; i < LB_TAKEOVER_WHAT_MAX_; i++)
		if (t->own[i] >= 0)
			close(t->own[i]);
	lb_takeover_message_fini(&t->message);
	lb_cleanup_close(&t->state);
	if (t->fd >= 0)
		close(t->fd);
	lb_takeover_udp_fini(&t->ports);
	free(t->keeps);
	free(t);
}
