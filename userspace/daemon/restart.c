/* SPDX-License-Identifier: MIT */
/*
 * See restart.h. At a stop, systemd must never get the sockets: clients would wait for a daemon
 * that does not come.
 */
#include "daemon/restart.h"

#include <limits.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/listen_fds.h"
#include "base/log.h"
#include "base/notify.h"
#include "base/plural.h"
#include "service/internal.h"
#include "service/spawn.h"
#include "udp/udp.h"
#include "worker.h"

struct keeping {
	int fds[LB_NOTIFY_FDS_MAX];
	uint32_t count; /* in <fds> */
	uint32_t kept;
	int err;
};

static bool restart_name_sign(char path[PATH_MAX])
{
	const char *folders = getenv("RUNTIME_DIRECTORY");
	int len;

	if (!folders)
		return false;
	/* systemd may name several folders, with colons in between. The first one is ours. */
	len = snprintf(path, PATH_MAX, "%.*s/restart", (int)strcspn(folders, ":"), folders);
	return len > 0 && len < PATH_MAX;
}

bool lb_restart_is_coming(void)
{
	char path[PATH_MAX];

	return restart_name_sign(path) && !access(path, F_OK);
}

bool lb_restart_begin(const struct lb_service *s)
{
	char path[PATH_MAX], main_pid[32];
	struct lb_spawn p = {s->self.binary, s->self.argv, "--exec-stop", .variable = main_pid};
	int err;

	if (!restart_name_sign(path) || mkdir(path, 0700))
		return false;
	snprintf(main_pid, sizeof(main_pid), "MAINPID=%d", getpid());
	err = lb_spawn(&p);
	if (err)
		lb_warn("restart: %s cannot be started: %s", p.binary, strerror(-err));
	lb_cleanup_close(&p.fd);
	return !err;
}

static void restart_send(struct keeping *k)
{
	int err = k->count ? lb_notify_fds("FDSTORE=1\nFDNAME=" LB_LISTEN_FDS_STORED, k->fds,
					   k->count)
			   : 0;

	if (err)
		k->err = err;
	else
		k->kept += k->count;
	k->count = 0;
}

static void restart_add(void *arg, const struct lb_addr *addr, int fd)
{
	struct keeping *k = arg;

	k->fds[k->count++] = fd;
	if (k->count == LB_NOTIFY_FDS_MAX)
		restart_send(k);
}

static void restart_add_all(struct lb_worker *w, uint32_t index, void *arg)
{
	lb_worker_visit_listeners(w, restart_add, arg);
	if (lb_worker_env(w)->udp)
		lb_udp_disown_listeners(lb_worker_env(w)->udp);
}

void lb_restart_keep_listeners(struct lb_service *s)
{
	struct keeping k = {0};

	/* The workers run one after the other, because they share <k>. */
	for (uint32_t i = 0; i < s->workers_count; i++)
		lb_workers_do(&s->workers[i], 1, restart_add_all, &k);
	restart_send(&k);
	if (k.err)
		lb_warn("restart: systemd did not take all listeners (%s): clients are refused "
			"until the next daemon is up",
			strerror(-k.err));
	else
		lb_info("restart: systemd keeps %s: new clients wait for the next daemon",
			LB_COUNTED(k.kept, "listener"));
}

void lb_restart_end(void)
{
	char path[PATH_MAX];

	if (restart_name_sign(path))
		(void)rmdir(path);
	if (lb_listen_fds_were_stored())
		(void)lb_notify("FDSTOREREMOVE=1\nFDNAME=" LB_LISTEN_FDS_STORED);
}
