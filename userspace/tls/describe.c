/* SPDX-License-Identifier: MIT */
/* See describe.h. No byte of a certificate may reach a terminal as a control character. */
#include "tls/describe.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>

#include <openssl/x509v3.h>

/* The longest form of one character, and the mark of a cut with its NUL. */
#define RESERVE_BYTES (4 + sizeof("..."))

/* Returns the length of the printable UTF-8 character at <text>; 0: there is none. */
static int describe_printable(const unsigned char *text, int size)
{
	unsigned long c;
	int length = UTF8_getc(text, size, &c);

	if (length <= 0 || c < 0x20 || (c >= 0x7f && c < 0xa0))
		return 0;
	return (c >= 0xd800 && c < 0xe000) || c > 0x10ffff ? 0 : length;
}

static const char *describe_bytes(const unsigned char *text, int size,
				  char buf[LB_TLS_DESCRIBE_MAX])
{
	int at = 0, to = 0;

	while (at < size && to <= (int)(LB_TLS_DESCRIBE_MAX - RESERVE_BYTES)) {
		int length = describe_printable(text + at, size - at);

		if (length)
			memcpy(buf + to, text + at, (size_t)length);
		to += length ?: snprintf(buf + to, sizeof("\\00"), "\\%02X", text[at]);
		at += length ?: 1;
	}
	(void)snprintf(buf + to, sizeof("..."), "%s", at < size ? "..." : "");
	return buf;
}

const char *lb_tls_describe_name(const X509_NAME *name, char buf[LB_TLS_DESCRIBE_MAX])
{
	BIO *bio = BIO_new(BIO_s_mem());
	char *text = NULL;
	long size = 0;

	if (bio && X509_NAME_print_ex(bio, name, 0, XN_FLAG_RFC2253 & ~ASN1_STRFLGS_ESC_MSB) > 0)
		size = BIO_get_mem_data(bio, &text);
	describe_bytes((const unsigned char *)text, (int)size, buf);
	BIO_free(bio);
	return buf;
}

/* Returns NULL for the kinds of names that are no text. */
static const char *describe_alternative(const GENERAL_NAME *name, char buf[LB_TLS_DESCRIBE_MAX])
{
	int type, size;
	const ASN1_STRING *value = GENERAL_NAME_get0_value(name, &type);

	if (type != GEN_DNS && type != GEN_EMAIL && type != GEN_URI && type != GEN_IPADD)
		return NULL;
	size = ASN1_STRING_length(value);
	if (type != GEN_IPADD)
		return describe_bytes(ASN1_STRING_get0_data(value), size, buf);
	if (size != sizeof(struct in_addr) && size != sizeof(struct in6_addr))
		return NULL;
	return inet_ntop(size == sizeof(struct in_addr) ? AF_INET : AF_INET6,
			 ASN1_STRING_get0_data(value), buf, LB_TLS_DESCRIBE_MAX);
}

/* Returns NULL if <cert> has none. */
static const char *describe_common_name(const X509 *cert, char buf[LB_TLS_DESCRIBE_MAX])
{
	const X509_NAME *subject = X509_get_subject_name(cert);
	int at = X509_NAME_get_index_by_NID(subject, NID_commonName, -1), size;
	unsigned char *text;

	if (at < 0)
		return NULL;
	size = ASN1_STRING_to_UTF8(&text,
				   X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, at)));
	if (size < 0)
		return NULL;
	describe_bytes(text, size, buf);
	OPENSSL_free(text);
	return buf;
}

void lb_tls_describe_names(const X509 *cert, void (*fn)(void *arg, const char *name), void *arg)
{
	GENERAL_NAMES *names = X509_get_ext_d2i(cert, NID_subject_alt_name, NULL, NULL);
	char buf[LB_TLS_DESCRIBE_MAX];
	int found = 0;

	for (int i = 0; i < sk_GENERAL_NAME_num(names); i++) {
		if (!describe_alternative(sk_GENERAL_NAME_value(names, i), buf))
			continue;
		fn(arg, buf);
		found++;
	}
	GENERAL_NAMES_free(names);
	if (!found && describe_common_name(cert, buf))
		fn(arg, buf);
}
