/* SPDX-License-Identifier: MIT */
/*
 * See fd_store.h. The store must never keep a socket at which no daemon will serve: clients would
 * hang, and the port would stay taken. All sockets have one name, so that the unit's commands can
 * remove them too. A change therefore replaces them all.
 */
#include "daemon/fd_store.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/notify.h"
#include "base/plural.h"
#include "daemon/supervisor.h"
#include "service/parts/part.h"
#include "udp/udp.h"
#include "worker.h"

#define NAME "FDNAME=layer4-lb-listener"
/* systemd 252 compares each new descriptor with all that it has, by one kcmp(2) for each pair. */
#define SOCKETS_MAX 2048u
/*
 * Beyond this, only the first worker's sockets are stored. Those of the others then reset their
 * backlogs when the daemon dies, and the kernel gives all later clients to the stored ones.
 */
#define ALL_WORKERS_MAX 512u

static struct {
	bool is_open, is_behind;
	uint64_t digest; /* of the sockets that are stored */
} store;

struct sockets {
	int *fds; /* borrowed from the workers */
	size_t count;
	uint64_t digest;
	bool of_all_workers;
	int err;
};

static void fd_store_list_one(void *arg, const struct lb_addr *addr, int fd)
{
	struct sockets *list = arg;
	char text[LB_ADDR_STR_MAX];

	list->digest += (uint64_t)lb_hash_name(lb_addr_format(addr, text)) * (uint64_t)(fd + 1);
	list->err = list->err ?: LB_ARRAY_APPEND(list->fds, list->count, fd);
}

static void fd_store_list_worker(struct lb_worker *w, uint32_t index, void *arg)
{
	struct lb_udp *udp = lb_worker_env(w)->udp;
	const struct sockets *list = arg;

	if (list->of_all_workers || !list->count)
		lb_worker_visit_listeners(w, fd_store_list_one, arg);
	else if (udp)
		lb_udp_visit_listeners(udp, fd_store_list_one, arg);
}

/* The workers run one after the other, because they share <list>. */
static void fd_store_list(struct lb_service *s, struct sockets *list)
{
	for (uint32_t i = 0; i < s->workers_count; i++)
		lb_workers_do(&s->workers[i], 1, fd_store_list_worker, list);
}

/* Without FDPOLL=0, systemd would close a UDP socket at which an error is pending. */
static int fd_store_send(const struct sockets *list)
{
	int err = list->err;

	for (size_t i = 0; i < list->count && !err; i += LB_NOTIFY_FDS_MAX)
		err = lb_notify_fds("FDSTORE=1\nFDPOLL=0\n" NAME, list->fds + i,
				    MIN(list->count - i, LB_NOTIFY_FDS_MAX));
	return err;
}

int lb_fd_store_clear(void)
{
	int err = lb_notify("FDSTOREREMOVE=1\n" NAME);

	if (!err)
		lb_notify_barrier();
	return err;
}

static void fd_store_settle(struct lb_service *s)
{
	const struct lb_process now = lb_service_state(s);
	struct sockets list = {.of_all_workers = true};

	if (!store.is_open || now.role != LB_ROLE_OWNER || now.stop > LB_STOP_ANNOUNCED)
		return;
	fd_store_list(s, &list);
	if (list.count > ALL_WORKERS_MAX) {
		free(list.fds);
		list = (struct sockets){0};
		fd_store_list(s, &list);
	}
	if (store.is_behind || list.digest != store.digest) {
		if (list.count > SOCKETS_MAX)
			lb_warn("systemd keeps only %u of %zu listeners: after a crash, the others "
				"refuse clients until the next daemon is up",
				SOCKETS_MAX, list.count);
		list.count = MIN(list.count, SOCKETS_MAX);
		store.is_behind = lb_fd_store_clear() || fd_store_send(&list);
		store.digest = list.digest;
	}
	free(list.fds);
}

void lb_fd_store_open(struct lb_service *s)
{
	store.is_open = store.is_behind = true;
	fd_store_settle(s);
}

void lb_fd_store_catch_up(struct lb_service *s)
{
	if (store.is_behind && lb_supervisor_is_running())
		fd_store_settle(s);
}

static void fd_store_disown_udp(struct lb_worker *w, uint32_t index, void *arg)
{
	if (lb_worker_env(w)->udp)
		lb_udp_disown_listeners(lb_worker_env(w)->udp);
}

void lb_fd_store_keep_all(struct lb_service *s)
{
	struct sockets list = {.of_all_workers = true};
	int err;

	lb_workers_do(s->workers, s->workers_count, fd_store_disown_udp, NULL);
	fd_store_list(s, &list);
	err = fd_store_send(&list);
	free(list.fds);
	if (err)
		lb_warn("restart: systemd did not take all listeners (%s): clients are refused "
			"until the next daemon is up",
			strerror(-err));
	else
		lb_info("restart: systemd keeps %s: new clients wait for the next daemon",
			LB_COUNTED(list.count, "listener"));
}

/*
 * systemd's copy must close first. It would go on taking the clients of its address, also from a
 * wildcard that replaces it, and reset them in the end.
 */
static void fd_store_unlisten(struct lb_service *s)
{
	if (!lb_supervisor_is_used())
		return;
	store.is_behind = true;
	(void)lb_fd_store_clear();
}

const struct lb_part lb_part_fd_store = {.unlisten = fd_store_unlisten, .settle = fd_store_settle};
