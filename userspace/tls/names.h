/* SPDX-License-Identifier: MIT */
/*
 * Finds the certificates for the server name that a client asks for. Uses no file descriptor and no
 * clock. Any thread may look for names once they are sorted.
 */
#ifndef LB_TLS_NAMES_H
#define LB_TLS_NAMES_H

#include <stddef.h>
#include <stdint.h>

/* The name of the certificates for clients whose name no other one has. */
#define LB_TLS_NAME_DEFAULT "*"

struct lb_tls_name {
	char *text; /* lower case; `*.example.org` is stored as `.example.org` */
	uint32_t certificate;
	int key_type;
};

/* The certificates of a name: one for each type of key. */
struct lb_tls_found {
	const struct lb_tls_name *first;
	size_t count;
};

struct lb_tls_names {
	struct lb_tls_name *items;
	size_t count;
};

/*
 * Returns the length of a host name without the dot at its end, which stands for the DNS root and
 * is no part of the name in TLS (RFC 6066, 3).
 */
size_t lb_tls_name_length(const char *name);

/*
 * Adds <name> with its <certificate>. Of several with the same name and <key_type>, the lowest
 * number counts. Returns 0, -EINVAL if <name> is not a valid name, or -ENOMEM.
 */
int lb_tls_names_add(struct lb_tls_names *n, const char *name, uint32_t certificate, int key_type);
/* To be called after lb_tls_names_add(), before names are looked for. */
void lb_tls_names_sort(struct lb_tls_names *n);
/* The certificates that have <name> itself, those for `*.parent` of it, and the default ones. */
struct lb_tls_found lb_tls_names_exact(const struct lb_tls_names *n, const char *name);
struct lb_tls_found lb_tls_names_wildcard(const struct lb_tls_names *n, const char *name);
struct lb_tls_found lb_tls_names_default(const struct lb_tls_names *n);
void lb_tls_names_fini(struct lb_tls_names *n);

#endif
