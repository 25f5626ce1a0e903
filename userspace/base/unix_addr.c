/* SPDX-License-Identifier: MIT */
/* See unix_addr.h. Each connect looks the path up anew, so a server may replace its socket. */
#include "base/unix_addr.h"

#include <endian.h>
#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/param.h>
#include <sys/un.h>

#include "base/cleanup.h"
#include "base/hash.h"
#include "base/hash_table.h"

#define PATH_BYTES   sizeof(((struct sockaddr_un *)0)->sun_path)
#define PAUSE_MAX_MS 64u

struct unix_text {
	struct lb_hash_item item;
	size_t holders;
	char text[LB_ADDR_STR_MAX];
};

static pthread_mutex_t unix_lock = PTHREAD_MUTEX_INITIALIZER;
/* Under the lock. The table exists while it has an item. */
static struct lb_hash_table unix_texts;
static char unix_forbidden[PATH_BYTES];

/* Returns the length of *ret for connect(2); 0: <text> is malformed. */
static socklen_t unix_fill(const char *text, struct sockaddr_un *ret)
{
	const char *name;
	size_t size;
	bool abstract, padded;

	if (!lb_unix_is_meant(text))
		return 0;
	abstract = text[strlen(LB_UNIX_PREFIX)] == '@';
	name = text + strlen(LB_UNIX_PREFIX) + abstract;
	size = strlen(name);
	padded = abstract && size && name[size - 1] == '@';
	size -= padded;
	if (!size || size >= PATH_BYTES || (!abstract && name[size - 1] == '/'))
		return 0;
	for (size_t i = 0; i < size; i++)
		if ((unsigned char)name[i] <= ' ' || name[i] == 0x7f)
			return 0;
	*ret = (struct sockaddr_un){.sun_family = AF_UNIX};
	memcpy(ret->sun_path + abstract, name, size);
	return (socklen_t)(offsetof(struct sockaddr_un, sun_path) +
			   (padded ? PATH_BYTES : size + 1));
}

int lb_unix_addr_parse(const char *text, struct lb_addr *ret)
{
	struct sockaddr_un un;
	uint64_t hash;

	if (!unix_fill(text, &un))
		return -EINVAL;
	hash = htobe64(lb_hash(text, strlen(text)));
	memset(ret, 0, sizeof(*ret));
	ret->sa.sa_family = AF_UNIX;
	/* No host is in 100::/64 (RFC 6666), so the bytes alone tell it from other backends. */
	ret->in6.sin6_addr.s6_addr[0] = 1;
	memcpy(&ret->in6.sin6_addr.s6_addr[8], &hash, sizeof(hash));
	return 0;
}

/* Under the lock. */
static struct unix_text *unix_find(const struct lb_addr *a)
{
	struct lb_hash_item *item =
		unix_texts.count ? lb_hash_table_find(&unix_texts, &a->in6.sin6_addr) : NULL;

	return item ? lb_container_of(item, struct unix_text, item) : NULL;
}

/* Under the lock. NULL: out of memory. */
static struct unix_text *unix_add(const struct lb_addr *a, const char *text)
{
	LB_AUTO_FREE struct unix_text *t = calloc(1, sizeof(*t));

	if (!t || (!unix_texts.count && lb_hash_table_init(&unix_texts)))
		return NULL;
	memcpy(t->item.key, &a->in6.sin6_addr, sizeof(t->item.key));
	(void)snprintf(t->text, sizeof(t->text), "%s", text);
	lb_hash_table_add(&unix_texts, &t->item);
	return LB_TAKE_PTR(t);
}

int lb_unix_addr_hold(const struct lb_addr *a, const char *text)
{
	struct unix_text *t;

	pthread_mutex_lock(&unix_lock);
	t = unix_find(a) ?: unix_add(a, text);
	if (t)
		t->holders++;
	pthread_mutex_unlock(&unix_lock);
	return t ? 0 : -ENOMEM;
}

void lb_unix_addr_put(const struct lb_addr *a)
{
	struct unix_text *t;

	pthread_mutex_lock(&unix_lock);
	t = unix_find(a);
	if (t && !--t->holders) {
		lb_hash_table_remove(&unix_texts, &t->item);
		free(t);
		if (!unix_texts.count)
			lb_hash_table_fini(&unix_texts, NULL);
	}
	pthread_mutex_unlock(&unix_lock);
}

const char *lb_unix_addr_format(const struct lb_addr *a, char buf[LB_ADDR_STR_MAX])
{
	const struct unix_text *t;

	pthread_mutex_lock(&unix_lock);
	t = unix_find(a);
	(void)snprintf(buf, LB_ADDR_STR_MAX, "%s", t ? t->text : "-");
	pthread_mutex_unlock(&unix_lock);
	return buf;
}

void lb_unix_forbid(const char *path)
{
	pthread_mutex_lock(&unix_lock);
	(void)snprintf(unix_forbidden, sizeof(unix_forbidden), "%s", path);
	pthread_mutex_unlock(&unix_lock);
}

/* getpeername(2) tells the path that the server has bound, whichever one has led to it. */
static bool unix_is_forbidden(int fd)
{
	struct sockaddr_un peer = {0};
	socklen_t len = sizeof(peer);
	size_t size;
	bool is;

	(void)getpeername(fd, (struct sockaddr *)&peer, &len);
	pthread_mutex_lock(&unix_lock);
	size = strlen(unix_forbidden);
	is = size && !strncmp(peer.sun_path, unix_forbidden, size) &&
	     (!peer.sun_path[size] || peer.sun_path[size] == '.');
	pthread_mutex_unlock(&unix_lock);
	return is;
}

int lb_unix_connect(const struct lb_addr *a)
{
	LB_AUTO_CLOSE int fd = socket(AF_UNIX, SOCK_STREAM | SOCK_NONBLOCK | SOCK_CLOEXEC, 0);
	char text[LB_ADDR_STR_MAX];
	struct sockaddr_un un = {0};
	socklen_t len;

	if (fd < 0)
		return -errno;
	len = unix_fill(lb_unix_addr_format(a, text), &un);
	if (connect(fd, (const struct sockaddr *)&un, len))
		return -errno;
	return unix_is_forbidden(fd) ? -ELOOP : LB_TAKE_FD(fd);
}

/* The clients of a burst must not all come back at the same moment. */
uint64_t lb_unix_pause_ms(uint64_t waited_ms, uint64_t seed)
{
	return 1 + lb_hash(&seed, sizeof(seed)) % MIN(4 + waited_ms / 2, PAUSE_MAX_MS);
}
