/* SPDX-License-Identifier: MIT */
/*
 * See listen_fds.h. Decides which descriptors are listeners that we can use. This code must never
 * touch a descriptor that was not given to this process.
 */
#include "base/listen_fds.h"

#include <errno.h>
#include <fcntl.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <unistd.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/hidden.h"
#include "base/log.h"

#define FIRST_FD   3
#define FDS_MAX    16384 /* FileDescriptorStoreMax= in the unit is the same */
#define NAME_BYTES 64

struct entry {
	int fd;              /* -1: lb_listen_fds_get() has returned it */
	int protocol;        /* IPPROTO_TCP or IPPROTO_UDP; 0: it is no listener */
	struct lb_addr addr; /* where it listens */
	uint16_t via;        /* see lb_hidden_port() */
	ino_t socket;        /* its inode; 0: it is no socket */
	char name[NAME_BYTES];
};

struct lb_listen_fds {
	struct entry *entries;
	size_t count;
	size_t inherited; /* so many of the first entries are from systemd */
};

int lb_listen_fds_new(struct lb_listen_fds **ret)
{
	struct lb_listen_fds *l = calloc(1, sizeof(*l));

	if (!l)
		return -ENOMEM;
	*ret = l;
	return 0;
}

static bool fds_has_option(int fd, int option, int wanted)
{
	socklen_t len = sizeof(int);
	int value = -1;

	return !getsockopt(fd, SOL_SOCKET, option, &value, &len) && value == wanted;
}

/* Returns the protocol of <fd> if it is a listener, else 0. *addr is then its address. */
static int fds_listens_at(int fd, struct lb_addr *addr)
{
	socklen_t len = sizeof(*addr);

	memset(addr, 0, sizeof(*addr));
	if (getsockname(fd, &addr->sa, &len) ||
	    (addr->sa.sa_family != AF_INET && addr->sa.sa_family != AF_INET6))
		return 0;
	if (fds_has_option(fd, SO_TYPE, SOCK_DGRAM) && fds_has_option(fd, SO_PROTOCOL, IPPROTO_UDP))
		return lb_addr_port(addr) ? IPPROTO_UDP : 0;
	if (fds_has_option(fd, SO_TYPE, SOCK_STREAM) &&
	    fds_has_option(fd, SO_PROTOCOL, IPPROTO_TCP))
		return fds_has_option(fd, SO_ACCEPTCONN, 1) ? IPPROTO_TCP : 0;
	return 0;
}

static ino_t fds_socket_of(int fd)
{
	struct stat st;

	return !fstat(fd, &st) && S_ISSOCK(st.st_mode) ? st.st_ino : 0;
}

int lb_listen_fds_add(struct lb_listen_fds *l, int fd, const char *name)
{
	ino_t socket = fds_socket_of(fd);
	struct entry *e;

	/* One socket may come from a socket unit, from systemd's store and from a stand-in. */
	for (size_t i = 0; socket && i < l->inherited; i++)
		if (l->entries[i].socket == socket) {
			close(fd);
			return 0;
		}
	if (LB_ARRAY_GROW(l->entries, l->count))
		return -ENOMEM;
	e = &l->entries[l->count++];
	*e = (struct entry){.fd = fd, .socket = socket};
	(void)snprintf(e->name, sizeof(e->name), "%s", name);
	e->protocol = fds_listens_at(fd, &e->addr);
	e->via = lb_hidden_port(fd, &e->addr);
	return 0;
}

/* The number of inherited descriptors; 0: there are none, or they are for another process. */
static int fds_count_inherited(void)
{
	const char *pid = getenv("LISTEN_PID"), *fds = getenv("LISTEN_FDS");
	char *end;
	long n;

	if (!pid || !fds || strtol(pid, &end, 10) != (long)getpid() || *end)
		return 0;
	n = strtol(fds, &end, 10);
	return *end || n < 0 || n > FDS_MAX ? 0 : (int)n;
}

int lb_listen_fds_inherit(struct lb_listen_fds *l)
{
	int count = fds_count_inherited(), err = 0;
	const char *given = getenv("LISTEN_FDNAMES");
	LB_AUTO_FREE char *names = strdup(given ? given : "");
	char *left = names;

	if (!names)
		return -ENOMEM;
	for (int i = 0; i < count && !err; i++) {
		const char *name = strsep(&left, ":");

		/* Skip a descriptor that the environment announces but that is not open. */
		if (fcntl(FIRST_FD + i, F_SETFD, FD_CLOEXEC))
			continue;
		err = lb_listen_fds_add(l, FIRST_FD + i, name && *name ? name : "unknown");
		l->inherited = l->count;
	}
	unsetenv("LISTEN_PID");
	unsetenv("LISTEN_FDS");
	unsetenv("LISTEN_FDNAMES");
	return err;
}

int lb_listen_fds_take(struct lb_listen_fds *l, int protocol, const struct lb_addr *addr, int via,
		       bool other)
{
	for (size_t i = 0; l && i < l->count; i++) {
		struct entry *e = &l->entries[i];

		if (e->fd >= 0 && e->protocol == protocol && (e->via != via) == other &&
		    lb_addr_equal(&e->addr, addr))
			return LB_TAKE_FD(e->fd);
	}
	return -ENOENT;
}

int lb_listen_fds_get(struct lb_listen_fds *l, const struct lb_addr *addr)
{
	return lb_listen_fds_take(l, IPPROTO_TCP, addr, 0, false);
}

void lb_listen_fds_visit(const struct lb_listen_fds *l, int protocol,
			 void (*fn)(void *arg, const struct lb_addr *addr, int fd), void *arg)
{
	for (size_t i = 0; l && i < l->count; i++)
		if (l->entries[i].fd >= 0 && l->entries[i].protocol == protocol)
			fn(arg, &l->entries[i].addr, l->entries[i].fd);
}

static void fds_tell_unwanted(const struct entry *e)
{
	char addr[LB_ADDR_STR_MAX];

	if (e->protocol)
		lb_warn("%slistener %s, handed in at %s: no rule listens there; closed",
			e->protocol == IPPROTO_UDP ? "UDP " : "", e->name,
			lb_addr_format(&e->addr, addr));
	else
		lb_warn("descriptor %s, handed in: no TCP or UDP listener; closed", e->name);
}

bool lb_listen_fds_close_unwanted(struct lb_listen_fds *l)
{
	bool found = false;

	for (size_t i = 0; l && i < l->count; i++) {
		if (l->entries[i].fd < 0)
			continue;
		fds_tell_unwanted(&l->entries[i]);
		close(LB_TAKE_FD(l->entries[i].fd));
		found = true;
	}
	return found;
}

void lb_listen_fds_free(struct lb_listen_fds **pl)
{
	struct lb_listen_fds *l = *pl;

	*pl = NULL;
	for (size_t i = 0; l && i < l->count; i++)
		if (l->entries[i].fd >= 0)
			close(l->entries[i].fd);
	if (l)
		free(l->entries);
	free(l);
}
