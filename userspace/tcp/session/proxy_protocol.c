/* SPDX-License-Identifier: MIT */
/*
 * See proxy_protocol.h. Decides what is a valid header, strictly by the specification, because the
 * header decides who a client is. This file must never read beyond the bytes that it was given.
 */
#include "tcp/session/proxy_protocol.h"

#include <errno.h>
#include <string.h>

#include <lb/proxy_header.h>

#include "base/bytes.h"
#include "base/cleanup.h"

/* --- version 1: a line of text ---------------------------------------------------------------- */

#define V1_PREFIX "PROXY "
#define V1_MAX    107u /* length of the longest header, with CRLF */
#define V1_WORDS  5    /* protocol, source, destination, their ports */

/* Parses a port as the specification demands it: without sign or leading zero. */
static int proxy_parse_port(const char *text, uint16_t *ret)
{
	uint32_t value = 0;
	size_t len = strlen(text);

	if (!len || len > 5 || (*text == '0' && len > 1))
		return -EPROTO;
	for (size_t i = 0; i < len; i++) {
		if (text[i] < '0' || text[i] > '9')
			return -EPROTO;
		value = value * 10 + (uint32_t)(text[i] - '0');
	}
	if (value > UINT16_MAX)
		return -EPROTO;
	*ret = (uint16_t)value;
	return 0;
}

static int proxy_parse_v1_addr(int family, const char *host, const char *port, struct lb_addr *ret)
{
	uint16_t number;

	if (proxy_parse_port(port, &number) || lb_addr_parse_host(family, host, ret))
		return -EPROTO;
	lb_addr_set_port(ret, number);
	return 0;
}

/* Cuts <line> at single spaces into exactly V1_WORDS words. */
static int proxy_split_v1(char *line, char *words[V1_WORDS])
{
	for (int i = 0; i < V1_WORDS; i++) {
		char *space = strchr(line, ' ');

		/* The last word ends with the line, the others with a space. */
		if (!space != (i == V1_WORDS - 1))
			return -EPROTO;
		words[i] = line;
		if (space) {
			*space = '\0';
			line = space + 1;
		}
	}
	return 0;
}

/* Parses the part of the line after "PROXY ", without CRLF. */
static int proxy_parse_v1(char *line, struct lb_proxy_header *ret)
{
	char *words[V1_WORDS];
	int family;

	if (!strcmp(line, "UNKNOWN") || !strncmp(line, "UNKNOWN ", sizeof("UNKNOWN ") - 1))
		return 0;
	if (proxy_split_v1(line, words))
		return -EPROTO;
	if (!strcmp(words[0], "TCP4"))
		family = AF_INET;
	else if (!strcmp(words[0], "TCP6"))
		family = AF_INET6;
	else
		return -EPROTO;
	if (proxy_parse_v1_addr(family, words[1], words[3], &ret->source) ||
	    proxy_parse_v1_addr(family, words[2], words[4], &ret->destination))
		return -EPROTO;
	return 0;
}

static int proxy_read_v1(const uint8_t *data, size_t len, struct lb_proxy_header *ret)
{
	const size_t prefix = sizeof(V1_PREFIX) - 1;
	size_t most = len < V1_MAX ? len : V1_MAX, size;
	char line[V1_MAX + 1];
	const uint8_t *end;

	if (memcmp(data, V1_PREFIX, len < prefix ? len : prefix) != 0)
		return -EPROTO;
	end = memchr(data, '\n', most);
	if (!end)
		return len < V1_MAX ? 0 : -EPROTO;
	size = (size_t)(end - data) + 1;
	if (size < prefix + 2 || end[-1] != '\r')
		return -EPROTO;
	memcpy(line, data, size - 2);
	line[size - 2] = '\0';
	if (strlen(line) != size - 2 || proxy_parse_v1(line + prefix, ret))
		return -EPROTO;
	return (int)size;
}

/* --- version 2: binary ------------------------------------------------------------------------ */

#define V2_LOCAL  0x20 /* a command */
#define V2_UNSPEC 0x00 /* a family */

#define TLV_ALPN         0x01
#define TLV_AUTHORITY    0x02
#define TLV_SSL          0x20
#define TLV_SSL_VERSION  0x21
#define TLV_SSL_CN       0x22
#define TLV_SSL_CIPHER   0x23
#define CLIENT_SSL       0x01
#define CLIENT_CERT_CONN 0x02 /* the client has shown a certificate in this connection */
#define CLIENT_CERT_SESS 0x04 /* the client has shown a certificate in this TLS session */
#define TEXT_MAX         255u

/* The longest header has addresses, ALPN, authority, and the SSL block with its three texts. */
_Static_assert(LB_PROXY_V2_HEAD + LB_PROXY_V2_IP6 + 3 + 255 + 3 + TEXT_MAX + 3 + 5 +
			       3 * (3 + TEXT_MAX) <=
		       LB_PROXY_PROTOCOL_OUT_MAX,
	       "everything at once fits");

static struct lb_addr proxy_ip4_addr(const uint8_t *ip, const uint8_t *port)
{
	struct lb_addr a = {.in4.sin_family = AF_INET};

	memcpy(&a.in4.sin_addr, ip, 4);
	lb_addr_set_port(&a, (uint16_t)lb_be_get(port, 2));
	return a;
}

static struct lb_addr proxy_ip6_addr(const uint8_t *ip, const uint8_t *port)
{
	struct lb_addr a = {.in6.sin6_family = AF_INET6};

	memcpy(&a.in6.sin6_addr, ip, 16);
	lb_addr_set_port(&a, (uint16_t)lb_be_get(port, 2));
	return a;
}

/* Whether the <len> bytes at <p> are complete type-length-values. Their contents are ignored. */
static bool proxy_are_tlvs(const uint8_t *p, size_t len)
{
	while (len) {
		size_t size;

		if (len < 3)
			return false;
		size = 3u + lb_be_get(p + 1, 2);
		if (size > len)
			return false;
		p += size;
		len -= size;
	}
	return true;
}

/* Returns the size of the addresses in a header of <family>, or -1 if there is no such family. */
static int proxy_address_bytes(uint8_t family)
{
	static const int bytes[] = {0, LB_PROXY_V2_IP4, LB_PROXY_V2_IP6, 216};

	/* The lower four bits are the transport: unspecified, stream, datagram. */
	if ((family >> 4) >= (int)LB_ARRAY_SIZE(bytes) || (family & 0xf) > 2)
		return -1;
	return bytes[family >> 4];
}

/*
 * Parses what follows the head. Only a TCP family says who the client is. With any other family,
 * the client is the peer of the connection.
 */
static int proxy_parse_v2(uint8_t family, const uint8_t *body, size_t len,
			  struct lb_proxy_header *ret)
{
	int skip = proxy_address_bytes(family);

	if (skip < 0 || len < (size_t)skip || !proxy_are_tlvs(body + skip, len - (size_t)skip))
		return -EPROTO;
	if (family == LB_PROXY_V2_TCP4) {
		ret->source = proxy_ip4_addr(body, body + 8);
		ret->destination = proxy_ip4_addr(body + 4, body + 10);
	} else if (family == LB_PROXY_V2_TCP6) {
		ret->source = proxy_ip6_addr(body, body + 32);
		ret->destination = proxy_ip6_addr(body + 16, body + 34);
	}
	return 0;
}

static int proxy_read_v2(const uint8_t *data, size_t len, struct lb_proxy_header *ret)
{
	const size_t signature = sizeof(LB_PROXY_V2_SIGNATURE) - 1;
	size_t size;

	if (memcmp(data, LB_PROXY_V2_SIGNATURE, len < signature ? len : signature) != 0)
		return -EPROTO;
	if (len > signature && data[12] != V2_LOCAL && data[12] != LB_PROXY_V2_PROXY)
		return -EPROTO;
	if (len < LB_PROXY_V2_HEAD)
		return 0;
	size = LB_PROXY_V2_HEAD + lb_be_get(data + 14, 2);
	if (size > LB_PROXY_PROTOCOL_IN_MAX)
		return -EPROTO;
	if (len < size)
		return 0;
	/* The specification demands that the rest of a LOCAL header is ignored. */
	if (data[12] == LB_PROXY_V2_PROXY &&
	    proxy_parse_v2(data[13], data + LB_PROXY_V2_HEAD, size - LB_PROXY_V2_HEAD, ret))
		return -EPROTO;
	return (int)size;
}

/* --- interface -------------------------------------------------------------------------------- */

int lb_proxy_protocol_read(const uint8_t *data, size_t len, struct lb_proxy_header *ret)
{
	struct lb_proxy_header h = {0};
	int size;

	if (!len)
		return 0;
	size = data[0] == 'P' ? proxy_read_v1(data, len, &h) : proxy_read_v2(data, len, &h);
	if (size <= 0)
		return size;
	lb_addr_unmap(&h.source);
	lb_addr_unmap(&h.destination);
	*ret = h;
	return size;
}

/* Fills in the connection of <t>. False: <h> names none. */
static bool proxy_describe(const struct lb_proxy_header *h, struct lb_proxy_text *t)
{
	const struct lb_addr *ends[2] = {&h->source, &h->destination};

	t->ipv6 = h->source.sa.sa_family == AF_INET6;
	for (int i = 0; i < 2; i++) {
		if (t->ipv6)
			memcpy(t->addr[i], &ends[i]->in6.sin6_addr, sizeof(t->addr[i]));
		else
			t->addr[i][0] = ends[i]->in4.sin_addr.s_addr;
		t->port[i] = htons(lb_addr_port(ends[i]));
	}
	return t->ipv6 || h->source.sa.sa_family == AF_INET;
}

static size_t proxy_write_v1(const struct lb_proxy_header *h, uint8_t *buf)
{
	static const char unknown[] = V1_PREFIX "UNKNOWN\r\n";
	struct lb_proxy_text t = {};

	if (!proxy_describe(h, &t)) {
		memcpy(buf, unknown, sizeof(unknown) - 1);
		return sizeof(unknown) - 1;
	}
	lb_proxy_write_v1(&t);
	memcpy(buf, t.bytes, t.len);
	return t.len;
}

/* Writes a type-length-value at <at>. Returns the position after it. */
static uint8_t *proxy_put_tlv(uint8_t *at, uint8_t type, const void *data, size_t len)
{
	*at = type;
	lb_be_put(at + 1, (uint16_t)len, 2);
	memcpy(at + 3, data, len);
	return at + 3 + len;
}

static uint8_t *proxy_put_text(uint8_t *at, uint8_t type, const char *text)
{
	return text ? proxy_put_tlv(at, type, text, strnlen(text, TEXT_MAX)) : at;
}

static uint8_t *proxy_put_tls(uint8_t *at, const struct lb_proxy_tls *tls)
{
	uint8_t *ssl, *body;

	if (tls->alpn_len)
		at = proxy_put_tlv(at, TLV_ALPN, tls->alpn, tls->alpn_len);
	ssl = proxy_put_text(at, TLV_AUTHORITY, tls->authority);
	/*
	 * The SSL block has flags, four bytes that are 0 when a certificate was verified, and then
	 * type-length-values.
	 */
	body = ssl + 3;
	body[0] = CLIENT_SSL | (tls->verified ? CLIENT_CERT_CONN | CLIENT_CERT_SESS : 0);
	memset(body + 1, 0, 4);
	body[4] = !tls->verified;
	at = proxy_put_text(body + 5, TLV_SSL_VERSION, tls->version);
	at = proxy_put_text(at, TLV_SSL_CN, tls->name);
	at = proxy_put_text(at, TLV_SSL_CIPHER, tls->cipher);
	*ssl = TLV_SSL;
	lb_be_put(ssl + 1, (uint16_t)(at - body), 2);
	return at;
}

static size_t proxy_write_v2(const struct lb_proxy_header *h, uint8_t *buf)
{
	struct lb_proxy_text t = {};
	bool named = proxy_describe(h, &t);
	uint8_t *body = buf + LB_PROXY_V2_HEAD;
	size_t size;

	lb_proxy_write_v2(&t);
	size = named ? t.len - LB_PROXY_V2_HEAD : 0;
	memcpy(buf, t.bytes, LB_PROXY_V2_HEAD + size);
	if (!named)
		buf[13] = V2_UNSPEC;
	if (h->tls)
		size = (size_t)(proxy_put_tls(body + size, h->tls) - body);
	lb_be_put(buf + 14, (uint16_t)size, 2);
	return LB_PROXY_V2_HEAD + size;
}

size_t lb_proxy_protocol_write(enum lb_proxy_protocol version, const struct lb_proxy_header *h,
			       uint8_t buf[LB_PROXY_PROTOCOL_OUT_MAX])
{
	struct lb_proxy_header both = *h;

	if (both.source.sa.sa_family != both.destination.sa.sa_family) {
		lb_addr_map(&both.source);
		lb_addr_map(&both.destination);
	}
	/* Without one of the addresses the other one is useless: neither is written. */
	if (both.source.sa.sa_family != both.destination.sa.sa_family)
		both = (struct lb_proxy_header){.tls = h->tls};
	return version == LB_PROXY_PROTOCOL_V1 ? proxy_write_v1(&both, buf)
					       : proxy_write_v2(&both, buf);
}
