/* SPDX-License-Identifier: MIT */
/* See share.h. A daemon must never take over from one that serves only other addresses. */
#include "daemon/share.h"

#include <errno.h>
#include <string.h>
#include <time.h>

#include "base/cleanup.h"
#include "base/listen_fds.h"
#include "base/log.h"
#include "daemon/upgrade/takeover.h"
#include "kernel/migrate.h"
#include "service/internal.h"
#include "service/rendezvous.h"
#include "tcp/session/accept.h"

/* The other daemon may be starting or ending just now, or busy with another takeover. */
#define STEP_MS 500
#define STEPS   20

struct overlap {
	const struct lb_config *config;
	bool any;    /* the other daemon has a listener; one that drains may have none */
	bool common; /* one of them has an address of <config> */
};

static void share_compare(void *arg, const struct lb_addr *addr, int fd)
{
	struct overlap *o = arg;

	o->any = true;
	for (size_t r = 0; r < o->config->rules_count; r++)
		for (size_t i = 0; i < o->config->rules[r].addresses_count && !o->common; i++)
			o->common = lb_addr_equal(addr, &o->config->rules[r].addresses[i]);
}

static bool share_is_same_service(const struct lb_config *config,
				  const struct lb_listen_fds *theirs)
{
	struct overlap o = {config};

	lb_listen_fds_visit(theirs, IPPROTO_TCP, share_compare, &o);
	lb_listen_fds_visit(theirs, IPPROTO_UDP, share_compare, &o);
	return o.common || !o.any;
}

/* Returns 0 when this daemon is the first or takes over; -EAGAIN; or -EPERM: it must not. */
static int share_try(struct lb_service *s, struct lb_takeover **takeover,
		     struct lb_listen_fds **listeners)
{
	LB_AUTO(lb_listen_fds_free) struct lb_listen_fds *theirs = NULL;
	int fd, err = lb_rendezvous_claim(s->rendezvous);

	if (err != -EBUSY || lb_listen_fds_new(&theirs))
		return err ? -EAGAIN : 0;
	fd = lb_rendezvous_connect(s->rendezvous);
	if (fd < 0)
		return -EAGAIN;
	err = lb_takeover_begin_at(takeover, fd, s->rendezvous->password, false, theirs);
	if (err)
		return err == -ECONNREFUSED ? -EPERM : -EAGAIN;
	if (!share_is_same_service(s->config, theirs)) {
		lb_err("takeover: the two daemons have no address in common; give each its own "
		       "--instance");
		lb_takeover_free(takeover);
		return -EPERM;
	}
	fd = lb_takeover_take(*takeover, LB_TAKEOVER_RENDEZVOUS);
	if (!lb_rendezvous_adopt(s->rendezvous, fd)) {
		lb_takeover_free(takeover);
		return -EAGAIN;
	}
	lb_listen_fds_free(listeners);
	*listeners = LB_TAKE_PTR(theirs);
	return 0;
}

static void share_meet(struct lb_service *s, const char *instance, struct lb_takeover **takeover,
		       struct lb_listen_fds **listeners)
{
	const struct timespec step = {.tv_nsec = STEP_MS * 1000000L};
	int err = -EAGAIN;

	for (int i = 0; i < STEPS && err == -EAGAIN; i++) {
		if (i)
			nanosleep(&step, NULL);
		s->rendezvous = lb_rendezvous_open(instance);
		err = s->rendezvous ? share_try(s, takeover, listeners) : 0;
		if (err)
			lb_rendezvous_close(&s->rendezvous, false);
	}
	if (err)
		lb_warn("this daemon listens beside the other one, and does not take over its "
			"flows");
}

int lb_share_begin(struct lb_service *s, const char *instance, struct lb_takeover **takeover,
		   struct lb_listen_fds **listeners)
{
	int fd, err;

	share_meet(s, instance, takeover, listeners);
	s->place.index = s->rendezvous ? s->rendezvous->place % LB_PLACES : 0;
	s->place.fd = lb_takeover_take(*takeover, LB_TAKEOVER_PLACE);
	err = lb_place_take(&s->place, instance);
	if (err)
		return err;
	lb_rendezvous_set_place(s->rendezvous, s->place.index);
	s->name = *s->place.name ? s->place.name : NULL;
	fd = lb_migrate_load();
	if (fd < 0)
		lb_warn("listeners are shared, but clients in the middle of their handshake are "
			"refused when this daemon stops, unless net.ipv4.tcp_migrate_req is 1: %s",
			strerror(-fd));
	lb_accept_share(fd);
	return 0;
}
