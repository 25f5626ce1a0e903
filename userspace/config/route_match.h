/* SPDX-License-Identifier: MIT */
/* The part of config.h that says which clients a route takes. */
#ifndef LB_CONFIG_ROUTE_MATCH_H
#define LB_CONFIG_ROUTE_MATCH_H

#include <stddef.h>
#include <stdint.h>

#include "config/prefix.h"
#include "config/question.h"

#define LB_ROUTES_MAX         1024u /* of one rule */
#define LB_ROUTE_MATCHES_MAX  64u   /* entries of a route's `match` */
#define LB_FIRST_BYTES_MAX    256u  /* length of one text */
#define LB_FIRST_BYTES_AT_MAX 1024u

/* What a client begins with. */
enum lb_sends {
	LB_SENDS_TLS = 0, /* a ClientHello */
	LB_SENDS_OTHER,
	LB_SENDS_NOTHING,
};

/* Conditions that must all hold. Of each list one item must match; an empty list asks nothing. */
struct lb_route_match {
	char **names;
	size_t names_count;
	char **alpn;
	size_t alpn_count;
	struct lb_prefix *clients;
	size_t clients_count;
	struct lb_text *first_bytes;
	size_t first_bytes_count;
	struct lb_text *first_bytes_hex; /* more items of <first_bytes> */
	size_t first_bytes_hex_count;
	uint32_t first_bytes_at;
	enum lb_sends *sends;
	size_t sends_count;
};

static inline size_t lb_match_texts_count(const struct lb_route_match *m)
{
	return m->first_bytes_count + m->first_bytes_hex_count;
}

/* Returns text number <i> of `first_bytes` and `first_bytes_hex` together. */
static inline const struct lb_text *lb_match_text(const struct lb_route_match *m, size_t i)
{
	return i < m->first_bytes_count ? &m->first_bytes[i]
					: &m->first_bytes_hex[i - m->first_bytes_count];
}

/* Returns `sends` with one bit for each enum lb_sends. */
static inline unsigned int lb_match_sends(const struct lb_route_match *m)
{
	unsigned int bits = 0;

	for (size_t i = 0; i < m->sends_count; i++)
		bits |= 1u << m->sends[i];
	return bits;
}

/* Whether <m> asks about a ClientHello, and takes no other client. */
static inline bool lb_match_needs_hello(const struct lb_route_match *m)
{
	return m->names_count || m->alpn_count || lb_match_sends(m) == 1u << LB_SENDS_TLS;
}

/* Whether <m> asks about data that are no ClientHello. Behind TLS, these are decrypted data. */
static inline bool lb_match_needs_payload(const struct lb_route_match *m)
{
	return lb_match_texts_count(m) ||
	       (m->sends_count && !(lb_match_sends(m) & 1u << LB_SENDS_TLS));
}

#endif
