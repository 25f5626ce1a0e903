/* SPDX-License-Identifier: MIT */
/* See udp.h. */
#include "daemon/upgrade/udp.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "service/parts/udp.h"
#include "udp/adopt.h"
#include "udp/table/store.h"
#include "worker.h"

/* So many milliseconds in all, the sender waits for room among the descriptors in flight. */
#define CROWDED_MS 2000u

static void takeover_udp_do(struct lb_service *s,
			    void (*fn)(struct lb_worker *w, uint32_t index, void *arg), void *arg)
{
	if (s->envs[lb_service_udp_worker(s)]->udp)
		lb_workers_do(&s->workers[lb_service_udp_worker(s)], 1, fn, arg);
}

static void takeover_udp_pause_worker(struct lb_worker *w, uint32_t index, void *arg)
{
	if (*(const bool *)arg)
		lb_udp_pause(lb_worker_env(w)->udp);
	else
		lb_udp_resume(lb_worker_env(w)->udp);
}

void lb_takeover_udp_pause(struct lb_service *s, bool on)
{
	takeover_udp_do(s, takeover_udp_pause_worker, &on);
}

struct listing {
	uint32_t skip, count;
	struct lb_udp_port_fd *all;
};

static void takeover_udp_list_ports(struct lb_worker *w, uint32_t index, void *arg)
{
	struct listing *ports = arg;

	ports->count = lb_udp_list_ports(lb_worker_env(w)->udp, ports->skip, ports->all);
}

static int takeover_udp_send_some(int to, const struct lb_udp_port_fd *ports, uint32_t count)
{
	struct lb_takeover_port numbers[LB_TAKEOVER_FDS_MAX];
	int fds[LB_TAKEOVER_FDS_MAX];

	for (uint32_t i = 0; i < count; i++) {
		numbers[i].number = ports[i].number;
		fds[i] = ports[i].fd;
	}
	return lb_takeover_send(to, LB_TAKEOVER_PORTS, numbers, count * sizeof(*numbers), fds,
				count);
}

int lb_takeover_udp_send(struct lb_service *s, int fd, uint32_t *sent)
{
	LB_AUTO_FREE struct lb_udp_port_fd *all = calloc(LB_UDP_PORTS_MAX, sizeof(*all));
	const struct timespec step = {.tv_nsec = 1000000};
	struct listing ports = {.skip = *sent, .all = all};
	uint32_t waited_ms = 0;

	if (!all)
		return -ENOMEM;
	takeover_udp_do(s, takeover_udp_list_ports, &ports);
	for (uint32_t at = 0; at < ports.count;) {
		uint32_t count = MIN(ports.count - at, LB_TAKEOVER_FDS_MAX);
		int err = takeover_udp_send_some(fd, all + at, count);

		/* All processes of a user share RLIMIT_NOFILE for them (too_many_unix_fds). */
		if (err == -ETOOMANYREFS && waited_ms++ < CROWDED_MS)
			nanosleep(&step, NULL);
		else if (err)
			return err;
		else
			at += count;
	}
	*sent += ports.count;
	return 0;
}

static void takeover_udp_hand_over_worker(struct lb_worker *w, uint32_t index, void *arg)
{
	struct lb_udp *u = lb_worker_env(w)->udp;

	if (!*(const bool *)arg) {
		lb_udp_stop(u);
		lb_udp_pause(u);
	}
	lb_udp_hand_over(u);
}

void lb_takeover_udp_hand_over(struct lb_service *s, bool taken)
{
	if (s->udp_store)
		lb_udp_store_release(s->udp_store, taken);
	takeover_udp_do(s, takeover_udp_hand_over_worker, &taken);
}

void lb_takeover_udp_take(struct lb_takeover_ports *ports, const struct lb_service *s,
			  struct lb_takeover_message *m)
{
	/* The next messages must find free descriptors, whatever the other daemon's limit is. */
	uint64_t most = MIN(2 * s->limits.fds.max, LB_UDP_PORTS_MAX);

	if (!ports->all)
		ports->all = calloc(LB_UDP_PORTS_MAX, sizeof(*ports->all));
	for (uint32_t i = 0; i < m->fds_count && ports->all && ports->taken < most; i++) {
		struct lb_takeover_port port;

		memcpy(&port, m->body + i * sizeof(port), sizeof(port));
		ports->taken++;
		ports->all[ports->count].number = port.number;
		ports->all[ports->count++].fd = LB_TAKE_FD(m->fds[i]);
	}
}

static void takeover_udp_add_worker(struct lb_worker *w, uint32_t index, void *arg)
{
	struct lb_takeover_ports *ports = arg;

	lb_udp_add_ports(lb_worker_env(w)->udp, ports->all, ports->count);
	ports->count = 0;
}

void lb_takeover_udp_add(struct lb_takeover_ports *ports, struct lb_service *s)
{
	if (ports->count)
		takeover_udp_do(s, takeover_udp_add_worker, ports);
}

void lb_takeover_udp_fini(struct lb_takeover_ports *ports)
{
	while (ports->count)
		close(ports->all[--ports->count].fd);
	free(LB_TAKE_PTR(ports->all));
}
