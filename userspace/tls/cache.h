/* SPDX-License-Identifier: MIT */
/*
 * Makes equal things once: what was read from files, and what OpenSSL has parsed of it. An object
 * is found by an id, such as the digests of its files, and never changes. It lasts while a TLS
 * context holds it, or a load that has asked for it. So a private key is erased with its last use.
 *
 * A load is the time in which one thread reads a configuration, or builds from it. It reads each
 * file once. Any thread may call these functions, but workers only drop references.
 */
#ifndef LB_TLS_CACHE_H
#define LB_TLS_CACHE_H

#include <stdbool.h>
#include <stddef.h>

#include "base/cleanup.h"

struct lb_tls_load {
	bool is_open;
};

/* A load that begins within another one is a part of that one. */
struct lb_tls_load lb_tls_load_begin(void);
/* Harmless if <load> has ended already. */
void lb_tls_load_end(struct lb_tls_load *load);
/* Declares a load that ends with the scope. */
#define LB_TLS_LOAD(name) LB_AUTO(lb_tls_load_end) struct lb_tls_load name = lb_tls_load_begin()

struct lb_tls_cache_kind {
	size_t size;     /* of an object */
	bool is_of_load; /* other loads do not find it, so its id may name files by their paths */
	/* Fills in an object that is all zero. Returns 0 or -errno. It may use the cache. */
	int (*make)(void *object, const void *arg);
	void (*fini)(void *object); /* also after <make> has failed */
};

/*
 * Returns the object of <kind> whose id are the <size> bytes at <id>, or makes it from <arg>. It is
 * borrowed until the end of the load, which must be open. NULL: *err is -ENOMEM, or the result of
 * <make>. Failures are not remembered.
 */
void *lb_tls_cache_get(const struct lb_tls_cache_kind *kind, const void *id, size_t size,
		       const void *arg, int *err);
/* The same, but makes no object, and needs no load. NULL: there is none. */
void *lb_tls_cache_peek(const struct lb_tls_cache_kind *kind, const void *id, size_t size);
/* Takes a reference, so that <object> outlasts the load. */
void lb_tls_cache_hold(const void *object);
/* Drops a reference. Does nothing for NULL. */
void lb_tls_cache_drop(const void *object);

/* Joins several values to an id. Start from zeros. */
struct lb_tls_cache_id {
	char *bytes;
	size_t size;
	bool has_failed; /* there was no memory */
};

void lb_tls_cache_id_add_number(struct lb_tls_cache_id *id, size_t number);
/* <text> may be NULL. */
void lb_tls_cache_id_add_text(struct lb_tls_cache_id *id, const char *text);
void lb_tls_cache_id_fini(struct lb_tls_cache_id *id);

#endif
