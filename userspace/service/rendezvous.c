/* SPDX-License-Identifier: MIT */
/* See rendezvous.h. The password must never reach a process that cannot read the folder. */
#include "service/rendezvous.h"

#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/file.h>
#include <sys/random.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/cleanup.h"

#define BACKLOG 16

/* --- notes ------------------------------------------------------------------------------------ */

/* False, with an empty <text>: there is no such note. */
static bool rendezvous_read(int dir_fd, const char *note, char text[LB_RENDEZVOUS_NOTE_MAX])
{
	ssize_t n = readlinkat(dir_fd, note, text, LB_RENDEZVOUS_NOTE_MAX - 1);

	text[n > 0 ? n : 0] = '\0';
	return n > 0;
}

/* NULL as <text> removes the note. Returns 0 or -errno. */
static int rendezvous_write(const struct lb_rendezvous *r, const char *note, const char *text)
{
	(void)unlinkat(r->dir_fd, note, 0);
	return text && symlinkat(text, r->dir_fd, note) ? -errno : 0;
}

static void rendezvous_read_place(struct lb_rendezvous *r)
{
	char text[LB_RENDEZVOUS_NOTE_MAX];

	r->place =
		rendezvous_read(r->dir_fd, "place", text) ? (uint32_t)strtoul(text, NULL, 10) : 0;
}

void lb_rendezvous_set_place(struct lb_rendezvous *r, uint32_t place)
{
	char text[LB_RENDEZVOUS_NOTE_MAX];

	snprintf(text, sizeof(text), "%u", place);
	if (r)
		(void)rendezvous_write(r, "place", text);
}

void lb_rendezvous_set_stopping(struct lb_rendezvous *r, bool stopping)
{
	if (r)
		(void)rendezvous_write(r, "stops", stopping ? "yes" : NULL);
}

/* --- the socket ------------------------------------------------------------------------------- */

static int rendezvous_draw(char text[LB_RENDEZVOUS_NOTE_MAX])
{
	uint64_t bits[2] = {0};
	ssize_t n = getrandom(bits, sizeof(bits), 0);

	snprintf(text, LB_RENDEZVOUS_NOTE_MAX, "%016" PRIx64 "%016" PRIx64, bits[0], bits[1]);
	return n == sizeof(bits) ? 0 : -EIO;
}

/* Returns the length of *ret. A first NUL makes the name abstract: unix(7). */
static socklen_t rendezvous_address(const char *name, struct sockaddr_un *ret)
{
	*ret = (struct sockaddr_un){.sun_family = AF_UNIX};
	snprintf(ret->sun_path + 1, sizeof(ret->sun_path) - 1, "layer4-lb/takeover/%s", name);
	return (socklen_t)(offsetof(struct sockaddr_un, sun_path) + 1 + strlen(ret->sun_path + 1));
}

int lb_rendezvous_claim(struct lb_rendezvous *r)
{
	char name[LB_RENDEZVOUS_NOTE_MAX];
	struct sockaddr_un addr;
	socklen_t len;

	if (flock(r->dir_fd, LOCK_EX | LOCK_NB))
		return -EBUSY;
	(void)rendezvous_write(r, "socket", NULL);
	lb_rendezvous_set_stopping(r, false);
	rendezvous_read_place(r);
	if (rendezvous_draw(name) || rendezvous_draw(r->password))
		return -EIO;
	len = rendezvous_address(name, &addr);
	r->socket = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	if (r->socket < 0 || bind(r->socket, (struct sockaddr *)&addr, len) ||
	    listen(r->socket, BACKLOG))
		return -errno;
	return rendezvous_write(r, "password", r->password) ?: rendezvous_write(r, "socket", name);
}

int lb_rendezvous_connect(struct lb_rendezvous *r)
{
	LB_AUTO_CLOSE int fd = socket(AF_UNIX, SOCK_SEQPACKET | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	char name[LB_RENDEZVOUS_NOTE_MAX];
	struct sockaddr_un addr;
	socklen_t len;

	/* In this order, a new password cannot go to a process with the name of a dead daemon. */
	if (fd < 0 || !rendezvous_read(r->dir_fd, "password", r->password) ||
	    !rendezvous_read(r->dir_fd, "socket", name))
		return -errno;
	len = rendezvous_address(name, &addr);
	if (connect(fd, (struct sockaddr *)&addr, len) || fcntl(fd, F_SETFL, 0))
		return -errno;
	return LB_TAKE_FD(fd);
}

/* --- the folder ------------------------------------------------------------------------------- */

static struct lb_rendezvous *rendezvous_open(const char *instance, bool make)
{
	struct lb_rendezvous *r;
	char pins[LB_PIN_NAME_MAX];

	r = lb_pin_name(instance, pins) ? NULL : calloc(1, sizeof(*r));
	if (!r)
		return NULL;
	r->root_fd = r->dir_fd = r->socket = -1;
	/* No instance has a '+' in its name. */
	snprintf(r->name, sizeof(r->name), "%s+next", pins);
	if (lb_pin_root_open(LB_PIN_ROOT, false, &r->root_fd, NULL, 0) ||
	    lb_pin_dir_open(r->root_fd, r->name, make, &r->dir_fd, NULL, 0))
		lb_rendezvous_close(&r, false);
	return r;
}

struct lb_rendezvous *lb_rendezvous_open(const char *instance)
{
	return rendezvous_open(instance, true);
}

bool lb_rendezvous_adopt(struct lb_rendezvous *r, int dir_fd)
{
	LB_AUTO_CLOSE int opened = r->dir_fd;
	struct stat ours, theirs;

	r->dir_fd = dir_fd;
	rendezvous_read_place(r);
	return !fstat(opened, &ours) && !fstat(dir_fd, &theirs) && ours.st_dev == theirs.st_dev &&
	       ours.st_ino == theirs.st_ino;
}

bool lb_rendezvous_is_vacant(const struct lb_rendezvous *r)
{
	LB_AUTO_CLOSE int fd = openat(r->root_fd, r->name, O_RDONLY | O_NOFOLLOW | O_CLOEXEC);
	char text[LB_RENDEZVOUS_NOTE_MAX];

	if (fd < 0)
		return errno == ENOENT;
	return rendezvous_read(fd, "stops", text) || !flock(fd, LOCK_SH | LOCK_NB);
}

void lb_rendezvous_close(struct lb_rendezvous **pr, bool remove)
{
	static const char *const notes[] = {"socket", "password", "place", "stops"};
	struct lb_rendezvous *r = LB_TAKE_PTR(*pr);

	if (!r)
		return;
	for (size_t i = 0; remove && i < LB_ARRAY_SIZE(notes); i++)
		(void)rendezvous_write(r, notes[i], NULL);
	if (remove)
		(void)unlinkat(r->root_fd, r->name, AT_REMOVEDIR);
	lb_cleanup_close(&r->dir_fd);
	lb_cleanup_close(&r->socket);
	lb_cleanup_close(&r->root_fd);
	free(r);
}

void lb_rendezvous_unload(const char *instance)
{
	struct lb_rendezvous *r = rendezvous_open(instance, false);

	lb_rendezvous_close(&r, r && !flock(r->dir_fd, LOCK_EX | LOCK_NB));
}
