/* SPDX-License-Identifier: MIT */
/*
 * The PROXY protocol, versions 1 and 2: a header in front of a stream that names the client for
 * which the sender has connected. https://www.haproxy.org/download/2.6/doc/proxy-protocol.txt
 *
 * This module uses no descriptor, session or clock. Any thread.
 */
#ifndef LB_TCP_SESSION_PROXY_PROTOCOL_H
#define LB_TCP_SESSION_PROXY_PROTOCOL_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"
#include "config/config.h"

/* The longest header that is accepted; in version 1 it is 107 bytes. */
#define LB_PROXY_PROTOCOL_IN_MAX 4096u
/* The longest header that is written. */
#define LB_PROXY_PROTOCOL_OUT_MAX 1536u

/*
 * What the header says about the client's TLS connection. Members that are NULL are left out. Of
 * each text, 255 bytes at most are written.
 */
struct lb_proxy_tls {
	const char *version, *cipher;
	const char *authority; /* the server name that the client asked for */
	bool verified;         /* the client has a certificate, and it was verified */
	const char *name;      /* the common name in this certificate */
	const uint8_t *alpn;
	uint8_t alpn_len;
};

struct lb_proxy_header {
	/*
	 * The client's address, and the address that it connected to. Either both have a family or
	 * neither has. Neither: the sender speaks for itself, or does not know the client.
	 */
	struct lb_addr source, destination;
	/* Only written, by version 2 as type-length-values, and never read. NULL: no TLS. */
	const struct lb_proxy_tls *tls;
};

/*
 * Parses the header of a connection that began with the <len> bytes at <data>. Returns the length
 * of the header and fills in *ret. Returns 0 when more bytes are needed, or -EPROTO when no valid
 * header begins like this. The result does not depend on how the stream is cut into pieces.
 * IPv4-mapped addresses are returned as IPv4.
 */
int lb_proxy_protocol_read(const uint8_t *data, size_t len, struct lb_proxy_header *ret);

/*
 * Writes <h> as a header of <version>, which is not OFF. Returns its length. If the two addresses
 * have different families, both are written as IPv6.
 */
size_t lb_proxy_protocol_write(enum lb_proxy_protocol version, const struct lb_proxy_header *h,
			       uint8_t buf[LB_PROXY_PROTOCOL_OUT_MAX]);

#endif
