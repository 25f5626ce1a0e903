/* SPDX-License-Identifier: MIT */
/* See scratch_host.h. This file must never change anything in the namespaces of the host. */
#include "kernel/scratch_host.h"

#include <errno.h>
#include <fcntl.h>
#include <netinet/in.h>
#include <sched.h>
#include <string.h>
#include <sys/mount.h>

#include "base/cleanup.h"
#include "host/veth.h"
#include "kernel/note.h"
#include "kernel/pin.h"

static int scratch_hide_files(void)
{
	static const char *const folders[] = {"/run", LB_PIN_ROOT};

	if (unshare(CLONE_NEWNS) || mount(NULL, "/", NULL, MS_REC | MS_PRIVATE, NULL))
		return -errno;
	for (size_t i = 0; i < LB_ARRAY_SIZE(folders); i++)
		if (mount("tmpfs", folders[i], "tmpfs", MS_NOSUID | MS_NODEV, "mode=0700") &&
		    errno != ENOENT)
			return -errno;
	return 0;
}

/* Moves to a new network namespace. Returns a descriptor of it, or -errno. */
static int scratch_new_network(void)
{
	int fd = unshare(CLONE_NEWNET) ? -1 : open("/proc/self/ns/net", O_RDONLY | O_CLOEXEC);

	return fd < 0 ? -errno : fd;
}

static int scratch_make_sockets(int *fds, size_t count)
{
	for (size_t i = 0; i < count; i++) {
		fds[i] = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, IPPROTO_TCP);
		if (fds[i] < 0)
			return -errno;
	}
	return 0;
}

int lb_scratch_host_enter(int *fds, size_t count, char *detail, size_t size)
{
	LB_AUTO_CLOSE int own = scratch_new_network(), peers = -1;
	const struct lb_note note = {detail, size};
	int err;

	if (own == -EPERM)
		return lb_note(note, own,
			       "a network for the test needs CAP_SYS_ADMIN: run it as root");
	peers = own < 0 ? own : scratch_new_network();
	if (peers < 0)
		return lb_note(note, peers, "no network namespace: %s", strerror(-peers));
	err = scratch_hide_files();
	if (err)
		return lb_note(note, err, "no mount namespace: %s", strerror(-err));
	err = lb_veth_add(own);
	if (err)
		return lb_note(note, err, "no veth device: %s", strerror(-err));
	err = lb_veth_configure(LB_SCRATCH_PEER);
	if (!err)
		err = scratch_make_sockets(fds, count);
	if (!err)
		err = setns(own, CLONE_NEWNET) ? -errno : lb_veth_configure(LB_SCRATCH_OWN);
	return err ? lb_note(note, err, "no network for the test: %s", strerror(-err)) : 0;
}
