/* SPDX-License-Identifier: MIT */
/*
 * Keeps the sockets of `health_ports` through a start, reloads, an upgrade and the stop. Each
 * socket has an HTTP server of its own, which asks lb_ready_answer() what to say. A reload or an
 * upgrade must never close a socket whose address stays.
 */
#include <errno.h>
#include <stdlib.h>

#include "admin/exporter.h"
#include "base/array.h"
#include "base/cleanup.h"
#include "base/listen_fds.h"
#include "base/log.h"
#include "daemon/start.h"
#include "daemon/upgrade/wire.h"
#include "host/bound.h"
#include "service/parts/part.h"
#include "tcp/session/accept.h"

struct lb_health_socket {
	struct lb_addr addr;
	int fd;                       /* belongs to <exporter>, if there is one */
	struct lb_exporter *exporter; /* NULL: clients wait in the backlog */
};

/* A daemon that shares its listeners leaves its ports to the one beside it when told to stop. */
static bool health_ports_are_over(const struct lb_service *s)
{
	return lb_service_is_draining(s) || (s->shares && lb_service_state(s).stop);
}

static bool health_ports_have(const struct lb_health_ports *h, const struct lb_addr *addr)
{
	for (size_t i = 0; i < h->count; i++)
		if (lb_addr_equal(&h->all[i].addr, addr))
			return true;
	return false;
}

/* Returns a new socket, or -errno. It may overlap with one that it is about to replace. */
static int health_ports_bind(const struct lb_service *s, const struct lb_addr *addr,
			     const struct lb_listen_fds *handed)
{
	LB_AUTO(lb_bound_free) struct lb_bound ours = {.protocol = IPPROTO_TCP};
	int beside;

	lb_listen_fds_visit(handed, IPPROTO_TCP, lb_bound_add, &ours);
	for (size_t i = 0; i < s->health_ports.count; i++)
		lb_bound_add(&ours, &s->health_ports.all[i].addr, s->health_ports.all[i].fd);
	beside = lb_bound_make_room(&ours, addr, !s->shares);
	return beside < 0 ? beside : lb_accept_open(addr, !beside, false);
}

static int health_ports_add(struct lb_service *s, const struct lb_addr *addr,
			    struct lb_listen_fds *handed)
{
	struct lb_health_ports *h = &s->health_ports;
	LB_AUTO_CLOSE int fd = lb_listen_fds_get(handed, addr);
	int err = fd < 0 ? 0 : lb_accept_adopt(fd);

	if (fd < 0)
		fd = health_ports_bind(s, addr, handed);
	if (fd < 0 || err)
		return err ?: fd;
	if (LB_ARRAY_GROW(h->all, h->count))
		return -ENOMEM;
	h->all[h->count++] = (struct lb_health_socket){*addr, LB_TAKE_FD(fd)};
	return 0;
}

int lb_health_ports_open(struct lb_service *s, const struct lb_config *config,
			 struct lb_listen_fds *handed)
{
	for (size_t p = 0; p < config->health_ports_count; p++)
		for (size_t i = 0; i < config->health_ports[p].listen_count; i++) {
			const struct lb_addr *addr = &config->health_ports[p].listen[i];
			char text[LB_ADDR_STR_MAX];
			int err;

			if (health_ports_have(&s->health_ports, addr))
				continue;
			err = health_ports_add(s, addr, handed);
			if (!err)
				continue;
			lb_err("health_ports: cannot listen on %s: %s", lb_addr_format(addr, text),
			       lb_bound_explain(err));
			return err;
		}
	return 0;
}

static int health_ports_prepare(struct lb_service *s, const struct lb_config *fresh)
{
	return health_ports_are_over(s) ? 0 : lb_health_ports_open(s, fresh, NULL);
}

static bool health_ports_want(const struct lb_config *config, const struct lb_health_socket *at)
{
	return config && lb_ready_find_port(config, &at->addr);
}

/* Closes the sockets that <config> does not have; NULL: all. */
static void health_ports_keep(struct lb_health_ports *h, const struct lb_config *config)
{
	size_t kept = 0;

	/* The servers stop together, so that their waiting times do not add up. */
	for (size_t i = 0; i < h->count; i++)
		if (h->all[i].exporter && !health_ports_want(config, &h->all[i]))
			lb_exporter_stop_accepting(h->all[i].exporter);
	for (size_t i = 0; i < h->count; i++) {
		struct lb_health_socket *at = &h->all[i];

		if (health_ports_want(config, at)) {
			h->all[kept++] = *at;
		} else if (at->exporter) {
			lb_exporter_pause(at->exporter);
			lb_exporter_close(&at->exporter);
		} else {
			close(at->fd);
		}
	}
	h->count = kept;
}

static void health_ports_answer(void *arg, const struct lb_addr *addr, const char *path,
				struct lb_ready_answer *ret)
{
	lb_ready_answer(arg, addr, path, ret);
}

/* Serves the sockets of the configuration in force, and closes all others. */
static void health_ports_settle(struct lb_service *s)
{
	struct lb_health_ports *h = &s->health_ports;
	char text[LB_ADDR_STR_MAX];

	/* Probes wait in the backlogs, so none of them finds a daemon that is starting. */
	if (!lb_service_is_up(s))
		return;
	health_ports_keep(h, health_ports_are_over(s) ? NULL : s->config);
	for (size_t i = h->count; i-- > 0;) {
		struct lb_health_socket *at = &h->all[i];
		const struct lb_exporter_opts opts = {.addr = &at->addr,
						      .render = lb_metrics_render,
						      .answer = health_ports_answer,
						      .arg = s,
						      .fd = at->fd};
		int err = at->exporter ? 0 : lb_exporter_open(&at->exporter, &opts);

		if (!err)
			continue;
		lb_err("health_ports: %s is not in service until the next reload: %s",
		       lb_addr_format(&at->addr, text), strerror(-err));
		*at = h->all[--h->count];
	}
}

static int health_ports_save(struct lb_service *s, const struct lb_parcel *p)
{
	const struct lb_health_ports *h = &s->health_ports;
	int err = 0;

	for (size_t i = 0; i < h->count && !err; i++)
		err = lb_takeover_send(p->peer, LB_TAKEOVER_LISTENERS, &h->all[i].addr,
				       sizeof(struct lb_takeover_address), &h->all[i].fd, 1);
	return err;
}

/* Answers the requests that are under way, and closes all sockets. */
static void health_ports_close(struct lb_service *s)
{
	health_ports_keep(&s->health_ports, NULL);
	free(LB_TAKE_PTR(s->health_ports.all));
}

const struct lb_part lb_part_health_ports = {
	.prepare = health_ports_prepare,
	.abort = health_ports_settle,
	.settle = health_ports_settle,
	.occasions = LB_AT_OFFER,
	.save = health_ports_save,
	.finish = health_ports_close,
};
