/* SPDX-License-Identifier: MIT */
/* See ask.h. */
#include "tools/common/ask.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <sys/time.h>
#include <sys/un.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "config/units.h"

#define PATIENCE_MS 60000u
/* So long after the end of a --wait, a daemon may still answer. */
#define GRACE_MS  3000u
#define REPLY_MAX (256u << 20)

/* The pause before a request is sent again that the daemon has not read. */
#define UNREAD_PAUSE_US 20000u

static void ask_put(struct lb_ask *a, const char *bytes, size_t len)
{
	/* No quoting protects a line end: the daemon would run the rest as another request. */
	for (size_t i = 0; i < len; i++)
		if ((unsigned char)bytes[i] < 0x20 || bytes[i] == 0x7f)
			a->problem = "an argument has a line end or another control character";
	/* One byte must remain for the newline. */
	if (len > sizeof(a->text) - 1 - a->len)
		a->problem = "that is too long for a request";
	if (a->problem)
		return;
	memcpy(a->text + a->len, bytes, len);
	a->len += len;
}

static void ask_put_quoted(struct lb_ask *a, const char *word)
{
	if (*word && !strpbrk(word, " \"\\")) {
		ask_put(a, word, strlen(word));
		return;
	}
	ask_put(a, "\"", 1);
	for (; *word; word++) {
		if (*word == '"' || *word == '\\')
			ask_put(a, "\\", 1);
		ask_put(a, word, 1);
	}
	ask_put(a, "\"", 1);
}

void lb_ask_add(struct lb_ask *a, const char *word)
{
	if (a->len)
		ask_put(a, " ", 1);
	ask_put_quoted(a, word);
}

void lb_ask_add_option(struct lb_ask *a, const char *key, const char *value)
{
	lb_ask_add(a, key);
	ask_put(a, "=", 1);
	ask_put_quoted(a, value);
}

int lb_ask_add_time(struct lb_ask *a, const char *key, const char *text)
{
	char ms_text[24];
	uint64_t ms;

	if (!strcmp(text, "never")) {
		lb_ask_add_option(a, key, text);
		return 0;
	}
	if (lb_units_parse_ms(text, &ms))
		return -EINVAL;
	(void)snprintf(ms_text, sizeof(ms_text), "%llu", (unsigned long long)ms);
	lb_ask_add_option(a, key, ms_text);
	return 0;
}

static int ask_connect(const char *path, int flags, uint64_t ms)
{
	const struct timeval patience = {(time_t)(ms / 1000), (suseconds_t)(ms % 1000 * 1000)};
	struct sockaddr_un addr = {.sun_family = AF_UNIX};
	LB_AUTO_CLOSE int fd = -1;

	if (strlen(path) >= sizeof(addr.sun_path))
		return -ENAMETOOLONG;
	memcpy(addr.sun_path, path, strlen(path));
	fd = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC | flags, 0);
	if (fd < 0 || setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof(patience)) ||
	    setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof(patience)) ||
	    connect(fd, (const struct sockaddr *)&addr, sizeof(addr)))
		return -errno;
	return LB_TAKE_FD(fd);
}

int lb_ask_connect(const char *path, int flags)
{
	return ask_connect(path, flags, PATIENCE_MS);
}

static int ask_send_all(int fd, const char *bytes, size_t len)
{
	while (len) {
		ssize_t n = send(fd, bytes, len, MSG_NOSIGNAL);

		if (n < 0 && errno == EINTR)
			continue;
		if (n < 0)
			return -errno;
		bytes += n;
		len -= (size_t)n;
	}
	return 0;
}

/* The newline is the last byte that a daemon sends before the next request. */
int lb_ask_read(int fd, struct lb_ask_reply *r, size_t max)
{
	while (!r->len || r->bytes[r->len - 1] != '\n') {
		ssize_t n;

		if (r->len == r->room) {
			size_t room = r->room ? r->room * 2 : 65536;
			char *grown = room <= max ? realloc(r->bytes, room) : NULL;

			if (!grown)
				return -ENOMEM;
			r->bytes = grown;
			r->room = room;
		}
		n = recv(fd, r->bytes + r->len, r->room - r->len, 0);
		if (n < 0 && errno == EINTR)
			continue;
		if (n <= 0)
			return n ? -errno : -EPIPE;
		r->len += (size_t)n;
	}
	return 0;
}

int lb_ask_send(int fd, struct lb_ask *a, char **reply, size_t *len)
{
	struct lb_ask_reply r = {0};
	int err;

	if (a->problem)
		return -EINVAL;
	a->text[a->len++] = '\n';
	err = ask_send_all(fd, a->text, a->len);
	/*
	 * A daemon with too many clients sends an error message and closes the connection. After
	 * EPIPE that message can still be read. If the request is sent but still unread at the
	 * close, the kernel reports ECONNRESET itself: unix_release_sock(), net/unix/af_unix.c.
	 */
	if (err == -EPIPE)
		err = lb_ask_read(fd, &r, REPLY_MAX) ? -ECONNRESET : 0;
	else if (!err)
		err = lb_ask_read(fd, &r, REPLY_MAX);
	if (err) {
		free(r.bytes);
		return err;
	}
	r.bytes[--r.len] = '\0';
	*reply = r.bytes;
	*len = r.len;
	return 0;
}

/* Returns the time until <end_ms>, and at least 1: to a socket and to the daemon, 0 means none. */
static uint64_t ask_left_ms(uint64_t end_ms)
{
	uint64_t now_ms = lb_clock_ms();

	return end_ms > now_ms ? end_ms - now_ms : 1;
}

static int ask_once(const char *path, struct lb_ask a, char **reply, size_t *len)
{
	uint64_t ms = a.end_ms ? ask_left_ms(a.end_ms + GRACE_MS) : PATIENCE_MS;
	LB_AUTO_CLOSE int fd = ask_connect(path, 0, MIN(ms, PATIENCE_MS));
	char left[24];

	if (a.tells_end) {
		(void)snprintf(left, sizeof(left), "%llu",
			       (unsigned long long)ask_left_ms(a.end_ms));
		lb_ask_add_option(&a, "wait_ms", left);
	}
	return fd < 0 ? fd : lb_ask_send(fd, &a, reply, len);
}

/* A daemon of an earlier version refuses the word wait_ms, and has done nothing then. */
static int ask_any_version(const char *path, struct lb_ask a, char **reply, size_t *len)
{
	int err = ask_once(path, a, reply, len);

	if (err || !a.tells_end || !strstr(*reply, "\"error\":\"'wait_ms="))
		return err;
	free(LB_TAKE_PTR(*reply));
	a.tells_end = false;
	return ask_once(path, a, reply, len);
}

int lb_ask_at(const char *path, const struct lb_ask *a, uint32_t again_ms, char **reply,
	      size_t *len)
{
	for (uint64_t end_ms = lb_clock_ms() + again_ms;; usleep(UNREAD_PAUSE_US)) {
		int err = ask_any_version(path, *a, reply, len);
		bool unread = err ? err == -ECONNRESET
				  : !strcmp(*reply, LB_ADMIN_REFUSAL(LB_ADMIN_IS_FULL));

		if (!unread || lb_clock_ms() >= end_ms)
			return err;
		if (!err)
			free(LB_TAKE_PTR(*reply));
	}
}

bool lb_ask_is_put_off(const char *reply)
{
	static const char *const refusals[] = {
		LB_ADMIN_REFUSAL(LB_ADMIN_HANDED_OVER),
		LB_ADMIN_REFUSAL(LB_ADMIN_GOES_DOWN),
		LB_ADMIN_REFUSAL(LB_ADMIN_IS_BUSY),
		LB_ADMIN_REFUSAL(LB_ADMIN_IS_FULL),
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(refusals); i++)
		if (!strcmp(reply, refusals[i]))
			return true;
	return false;
}
