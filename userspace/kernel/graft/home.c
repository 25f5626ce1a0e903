/* SPDX-License-Identifier: MIT */
/*
 * See home.h. This code must never take tables for ours that may have flows in another network
 * namespace.
 */
#include "kernel/graft/home.h"
#include "host/netns.h"

#include <errno.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#include <bpf/bpf.h>

#include "base/cleanup.h"
#include "host/listening.h"
#include "kernel/graft/handle.h"
#include "kernel/map_types.h"
#include "kernel/note.h"

/* The value in the map lb_graft_home. */
struct home {
	uint64_t netns;     /* SO_NETNS_COOKIE: no other namespace has it until the next boot */
	uint32_t grafts_id; /* ID of lb_grafts: an older version replaces only that map */
	uint32_t pad;
};

#define TAKEN "another daemon that lives has its grafts there: --instance NAME keeps several apart"

#define SUFFIX "/grafts"

/* What the names of abstract sockets say about the daemons in this network namespace. */
struct census {
	const char *instance;
	bool taken;    /* the name of <instance> is bound */
	bool by_us;    /* its socket belongs to our user */
	size_t others; /* other instances that have bound theirs */
};

static void home_count(void *arg, char *name, bool ours)
{
	struct census *c = arg;
	char *suffix = strchr(name, '/');

	if (strncmp(name, "layer4-lb", strlen("layer4-lb")) || !suffix || strcmp(suffix, SUFFIX))
		return;
	*suffix = '\0';
	if (!strcmp(name, c->instance)) {
		c->taken = true;
		c->by_us = ours;
	} else if (strncmp(name, LB_GRAFT_HOME_PLACE, strlen(LB_GRAFT_HOME_PLACE))) {
		c->others++;
	}
}

/* 0 or -errno. */
static int home_take_census(const char *instance, struct census *ret)
{
	*ret = (struct census){.instance = instance};
	return lb_listening_names(home_count, ret);
}

bool lb_graft_home_is_taken(const char *instance)
{
	struct census c;

	return home_take_census(instance, &c) || c.taken;
}

size_t lb_graft_home_count_others(const char *instance)
{
	struct census c;

	return home_take_census(instance, &c) ? SIZE_MAX : c.others;
}

int lb_graft_home_claim(const char *instance, int *ret, char *note_text, size_t size)
{
	LB_AUTO_CLOSE int fd = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	struct sockaddr_un addr = {.sun_family = AF_UNIX};
	struct lb_note note = {note_text, size};
	struct census c;
	socklen_t len;

	/* A first NUL makes it abstract: unix(7). */
	len = (socklen_t)snprintf(addr.sun_path + 1, sizeof(addr.sun_path) - 1, "%s" SUFFIX,
				  instance);
	len += offsetof(struct sockaddr_un, sun_path) + 1;
	*ret = -1;
	if (fd < 0)
		return 0;
	/* Any user may take the name, so its owner counts. An unknown owner may be one of ours. */
	if (!bind(fd, (const struct sockaddr *)&addr, len))
		*ret = LB_TAKE_FD(fd);
	else if (errno == EADDRINUSE && (home_take_census(instance, &c) || c.by_us))
		return lb_note(note, -EPERM, TAKEN);
	return 0;
}

int lb_graft_home_lock(int dir_fd, char *note_text, size_t size)
{
	struct lb_note note = {note_text, size};

	if (!flock(dir_fd, LOCK_EX | LOCK_NB) || errno != EWOULDBLOCK)
		return 0;
	return lb_note(note, -EPERM, TAKEN);
}

/*
 * Reads the map lb_graft_home. False: there is none, or it does not belong to the tables in
 * <dir_fd>.
 */
static bool home_read_home(int dir_fd, struct home *ret)
{
	LB_AUTO_CLOSE int fd = lb_pin_get(dir_fd, LB_GRAFT_HOME);
	LB_AUTO_CLOSE int grafts = lb_pin_get(dir_fd, lb_graft_map_name(LB_GRAFT_MAP_GRAFTS));
	const struct bpf_map_info info = lb_map_info(fd);
	const uint32_t zero = 0;

	return info.type == BPF_MAP_TYPE_ARRAY && info.value_size == sizeof(*ret) &&
	       !bpf_map_lookup_elem(fd, &zero, ret) && ret->grafts_id == lb_map_info(grafts).id;
}

static bool home_is_other(void *except, const struct lb_netlink_filter *f)
{
	return f->handle != *(const uint32_t *)except;
}

/* <except> is a handle that does not count, or 0. */
static bool home_has_filters(const char *instance, uint32_t except)
{
	const struct lb_attach_filters filters = {
		lb_links_handle(instance, 0), ~LB_LINKS_HANDLE_MASK, home_is_other, .arg = &except};

	return lb_attach_exists(LB_ATTACH_GRAFT, filters);
}

bool lb_graft_home_has_filters(const char *instance)
{
	return home_has_filters(instance, 0);
}

bool lb_graft_home_has_pinned_filters(const char *instance)
{
	return home_has_filters(instance, lb_links_handle(instance, LB_GRAFT_ABI_UNPINNED));
}

int lb_graft_home_check(int dir_fd, const char *instance, char *note_text, size_t size)
{
	struct lb_note note = {note_text, size};
	uint64_t here = lb_netns_cookie();
	struct home home;

	if (home_read_home(dir_fd, &home))
		return !here || home.netns == here ? 0 : -ENOENT;
	/*
	 * The tables are of a version that records no namespace and takes no lock. If its filters
	 * are here, the tables belong here.
	 */
	if (lb_graft_home_has_filters(instance))
		return 0;
	return lb_note(note, -EPERM,
		       "its grafts are of another network namespace: --instance NAME keeps several "
		       "apart; `layer4-lb --unload` removes them if their daemon is gone");
}

int lb_graft_home_note(int dir_fd, int grafts_fd)
{
	static const struct lb_map_member members[] = {
		{"netns", offsetof(struct home, netns), sizeof(uint64_t)},
		{"grafts_id", offsetof(struct home, grafts_id), sizeof(uint32_t)},
		{},
	};
	const struct home home = {.netns = lb_netns_cookie(),
				  .grafts_id = lb_map_info(grafts_fd).id};
	LB_AUTO_CLOSE int fd = lb_map_make_array_of(members, LB_GRAFT_HOME, sizeof(home), 1, 0);
	__u32 zero = 0;
	int r;

	if (fd < 0)
		return fd;
	if (!home.netns || !home.grafts_id)
		return -EMFILE; /* only a lack of descriptors makes these unknown */
	r = bpf_map_update_elem(fd, &zero, &home, BPF_ANY);
	if (r)
		return r;
	unlinkat(dir_fd, LB_GRAFT_HOME, 0);
	return lb_pin_put(dir_fd, LB_GRAFT_HOME, fd);
}
