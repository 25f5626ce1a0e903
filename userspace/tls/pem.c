/* SPDX-License-Identifier: MIT */
/*
 * See pem.h. This file must never drop a block that somebody meant to be read: a chain without one
 * of its certificates looks good here, and fails at the clients.
 */
#include "tls/pem.h"

#include <ctype.h>
#include <errno.h>
#include <stdarg.h>
#include <stdbool.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <openssl/crypto.h>
#include <openssl/err.h>
#include <openssl/pkcs12.h>
#include <openssl/x509.h>

#include "base/blank.h"
#include "base/cleanup.h"

#define DASHES       "-----"
#define BEGIN        DASHES "BEGIN "
#define END          DASHES "END "
#define LABEL_MAX    48u
#define DER_SEQUENCE 0x30 /* the first byte of every file in DER form */
#define COLUMNS      64u  /* characters in a line of base64 */

struct reader {
	const char *at, *end;
	const char *counted; /* <line> is the number of the line of this position */
	size_t line;
	char *out;
	size_t used;
	struct lb_pem_fault *fault;
};

/* Sets the fault at <position> and returns -EINVAL. */
__attribute__((format(printf, 3, 4))) static int pem_refuse(struct reader *r, const char *position,
							    const char *fmt, ...)
{
	va_list args;

	for (; r->counted < position; r->counted++)
		r->line += *r->counted == '\n' || (*r->counted == '\r' && r->counted + 1 < r->end &&
						   r->counted[1] != '\n');
	r->fault->line = r->line;
	va_start(args, fmt);
	vsnprintf(r->fault->text, sizeof(r->fault->text), fmt, args);
	va_end(args);
	return -EINVAL;
}

static void pem_write(struct reader *r, const char *text, size_t size)
{
	memcpy(r->out + r->used, text, size);
	r->used += size;
}

static bool pem_begins_with(const char *at, const char *end, const char *word)
{
	size_t n = strlen(word);

	return (size_t)(end - at) >= n && !memcmp(at, word, n);
}

static const char *pem_find(const char *at, const char *end, const char *word)
{
	return memmem(at, (size_t)(end - at), word, strlen(word));
}

/*
 * Returns the length of what may stand between the characters of a block: a blank, or a line end
 * that was written as "\n", as in JSON and in variables of the environment.
 */
static size_t pem_gap(const char *at, const char *end)
{
	if (end - at >= 2 && at[0] == '\\' && strchr("nrt", at[1]))
		return 2;
	return lb_blank_length(at, (size_t)(end - at));
}

/* --- one block -------------------------------------------------------------------------------- */

/* Reads the label of the block, "CERTIFICATE" for example, and goes to its first line. */
static int pem_read_label(struct reader *r, const char *begin, char label[LABEL_MAX])
{
	const char *from = begin + strlen(BEGIN), *to = from;

	while (to < r->end &&
	       (isupper((unsigned char)*to) || isdigit((unsigned char)*to) || *to == ' '))
		to++;
	if (!pem_begins_with(to, r->end, DASHES) || (size_t)(to - from) >= LABEL_MAX)
		return pem_refuse(r, begin,
				  "the line with BEGIN does not end in five hyphens: is the file "
				  "whole?");
	memcpy(label, from, (size_t)(to - from));
	label[to - from] = '\0';
	r->at = to + strlen(DASHES);
	return 0;
}

/* Finds the end of the block that begins at <begin>. Returns 0 with the position of "-----END". */
static int pem_find_end(struct reader *r, const char *begin, const char *label, const char **ret)
{
	const char *end = pem_find(r->at, r->end, END), *next = pem_find(r->at, r->end, BEGIN);
	char expected[LABEL_MAX + 16];

	if (!end || (next && next < end))
		return pem_refuse(r, begin, "BEGIN %s has no END: is the file whole?", label);
	snprintf(expected, sizeof(expected), END "%s" DASHES, label);
	if (!pem_begins_with(end, r->end, expected))
		return pem_refuse(r, end, "%s is expected here: is the file whole?", expected);
	*ret = end;
	return 0;
}

/* Copies a block with headers, which only encrypted keys have, without its indentation. */
static void pem_copy_lines(struct reader *r, const char *end)
{
	size_t left = (size_t)(end - r->at);

	lb_blank_trim(&r->at, &left);
	while (left) {
		const char *stop = memchr(r->at, '\n', left), *text = r->at;
		size_t size = stop ? (size_t)(stop - r->at) : left, whole = size + !!stop;

		lb_blank_trim(&text, &size);
		pem_write(r, text, size);
		pem_write(r, "\n", 1);
		r->at += whole;
		left -= whole;
	}
}

static int pem_refuse_character(struct reader *r)
{
	unsigned char c = (unsigned char)*r->at;
	int n = c < 0x80 ? 1 : c >= 0xf0 ? 4 : c >= 0xe0 ? 3 : 2;

	if (c < 0x20 || c == 0x7f || r->end - r->at < n)
		return pem_refuse(r, r->at, "byte 0x%02x is in the middle of base64", c);
	return pem_refuse(r, r->at, "'%.*s' is in the middle of base64", n, r->at);
}

/* Copies base64 in lines of the usual length, whatever the lines were. */
static int pem_copy_base64(struct reader *r, const char *end)
{
	size_t column = 0;

	while (r->at < end) {
		size_t gap = pem_gap(r->at, end);

		if (gap) {
			r->at += gap;
			continue;
		}
		if (!isalnum((unsigned char)*r->at) && !strchr("+/=", *r->at))
			return pem_refuse_character(r);
		if (column == COLUMNS) {
			pem_write(r, "\n", 1);
			column = 0;
		}
		pem_write(r, r->at++, 1);
		column++;
	}
	pem_write(r, "\n", 1);
	return 0;
}

static int pem_copy_block(struct reader *r)
{
	const char *begin = r->at, *end = NULL;
	char label[LABEL_MAX];
	int err = pem_read_label(r, begin, label);

	if (!err)
		err = pem_find_end(r, begin, label, &end);
	if (!end)
		return err;
	pem_write(r, begin, (size_t)(r->at - begin));
	pem_write(r, "\n", 1);
	if (memchr(r->at, ':', (size_t)(end - r->at)))
		pem_copy_lines(r, end);
	else
		err = pem_copy_base64(r, end);
	r->at = end + strlen(END) + strlen(label) + strlen(DASHES);
	pem_write(r, end, (size_t)(r->at - end));
	pem_write(r, "\n", 1);
	return err;
}

/* --- the whole file --------------------------------------------------------------------------- */

/*
 * Whether <at> begins a block whose hyphens are wrong: too few of them, or dashes that a word
 * processor has made of them.
 */
static bool pem_is_mangled(const char *at, const char *end)
{
	static const char *const words[] = {"CERTIFICATE", "KEY", "CRL"};
	const char *from = at, *stop;

	/* Dashes in UTF-8: U+2010 to U+2015. */
	while (at < end && (*at == '-' || pem_begins_with(at, end, "\xe2\x80")))
		at += *at == '-' ? 1 : end - at < 3 ? end - at : 3;
	if (at == from || !pem_begins_with(at, end, "BEGIN "))
		return false;
	stop = memchr(at, '\n', (size_t)(end - at));
	for (size_t i = 0; i < LB_ARRAY_SIZE(words); i++)
		if (pem_find(at, stop ? stop : end, words[i]))
			return true;
	return false;
}

/* Windows calls UTF-16 "Unicode". PowerShell writes it when output goes to a file. */
static bool pem_is_utf16(const char *data, size_t size)
{
	const char *end = data + (size < 4096 ? size : 4096);

	return pem_begins_with(data, end, "\xff\xfe") || pem_begins_with(data, end, "\xfe\xff") ||
	       memmem(data, (size_t)(end - data), "B\0E\0G\0I\0N", 9);
}

static void pem_skip_line(struct reader *r)
{
	while (r->at < r->end && *r->at != '\n' && *r->at != '\r')
		r->at++;
}

static int pem_read(struct reader *r)
{
	int err = 0;

	while (r->at < r->end && !err) {
		size_t gap = pem_gap(r->at, r->end);

		if (gap)
			r->at += gap;
		else if (*r->at == '"' || *r->at == '\'')
			r->at++;
		else if (pem_begins_with(r->at, r->end, BEGIN))
			err = pem_copy_block(r);
		else if (pem_is_mangled(r->at, r->end))
			err = pem_refuse(r, r->at, "exactly five hyphens belong before BEGIN");
		else
			pem_skip_line(r);
	}
	return err;
}

int lb_pem_tidy(const char *data, size_t size, char **ret, size_t *ret_size,
		struct lb_pem_fault *fault)
{
	/* A block has at least 30 bytes, and grows by two line ends and one for each line. */
	const size_t room = size + size / 8 + 64;
	struct reader r = {
		.at = data,
		.end = data + size,
		.counted = data,
		.line = 1,
		.fault = fault,
	};
	int err;

	if (pem_is_utf16(data, size)) {
		*fault = (struct lb_pem_fault){.text = "this is UTF-16: save the file as UTF-8"};
		return -EINVAL;
	}
	r.out = malloc(room);
	if (!r.out)
		return -ENOMEM;
	err = pem_read(&r);
	if (err) {
		OPENSSL_cleanse(r.out, r.used);
		free(r.out);
		return err;
	}
	*ret = r.out;
	*ret_size = r.used;
	return 0;
}

/* --- what else it may be ---------------------------------------------------------------------- */

#define MAKES(command) "; convert it: " command

/* Forms with labels of their own, and how to convert them. */
static const struct {
	const char *begin;
	const char *text;
} labels[] = {
	{BEGIN "CERTIFICATE REQUEST",
	 "it is a request for a certificate, not the certificate that an authority has issued"},
	{BEGIN "NEW CERTIFICATE REQUEST",
	 "it is a request for a certificate, not the certificate that an authority has issued"},
	{BEGIN "PKCS7",
	 "it is a PKCS #7 bundle" MAKES("openssl pkcs7 -print_certs -in FILE -out NEW")},
	{BEGIN "OPENSSH PRIVATE KEY",
	 "it is in the form of OpenSSH; convert it in place: ssh-keygen -p -m PEM -f FILE"},
	{BEGIN "PUBLIC KEY", "it has the public key only"},
	{BEGIN "RSA PUBLIC KEY", "it has the public key only"},
};

static const char *pem_guess_der(const char *data, size_t size)
{
	const unsigned char *const from = (const unsigned char *)data;
	const unsigned char *at = from;
	const char *text = NULL;
	X509 *cert = d2i_X509(NULL, &at, (long)size);
	X509_CRL *crl = d2i_X509_CRL(NULL, (at = from, &at), (long)size);
	PKCS12 *p12 = d2i_PKCS12(NULL, (at = from, &at), (long)size);
	PKCS7 *p7 = d2i_PKCS7(NULL, (at = from, &at), (long)size);
	EVP_PKEY *key = d2i_AutoPrivateKey(NULL, (at = from, &at), (long)size);

	if (cert)
		text = "it is in DER form" MAKES("openssl x509 -inform DER -in FILE -out NEW");
	else if (crl)
		text = "it is in DER form" MAKES("openssl crl -inform DER -in FILE -out NEW");
	else if (p12)
		text = "it is a PKCS #12 file" MAKES("openssl pkcs12 -nodes -in FILE -out NEW");
	else if (p7)
		text = "it is a PKCS #7 bundle" MAKES(
			"openssl pkcs7 -inform DER -print_certs -in FILE -out NEW");
	else if (key)
		text = "it is in DER form" MAKES("openssl pkey -inform DER -in FILE -out NEW");
	X509_free(cert);
	X509_CRL_free(crl);
	PKCS12_free(p12);
	PKCS7_free(p7);
	EVP_PKEY_free(key);
	ERR_clear_error();
	return text;
}

static bool pem_is_blank(const char *data, size_t size)
{
	lb_blank_trim(&data, &size);
	return !size;
}

const char *lb_pem_guess(enum lb_pem_kind wanted, const char *data, size_t size, const char *tidy,
			 size_t tidy_size)
{
	const char *end = tidy + tidy_size;
	bool cert = pem_find(tidy, end, BEGIN "CERTIFICATE" DASHES),
	     crl = pem_find(tidy, end, BEGIN "X509 CRL" DASHES),
	     key = pem_find(tidy, end, "PRIVATE KEY" DASHES);

	for (size_t i = 0; i < LB_ARRAY_SIZE(labels); i++)
		if (pem_find(tidy, end, labels[i].begin))
			return labels[i].text;
	if ((wanted == LB_PEM_CERTIFICATE && cert) || (wanted == LB_PEM_KEY && key) ||
	    (wanted == LB_PEM_CRL && crl))
		return "what it has is broken";
	if (cert)
		return "it has a certificate";
	if (key)
		return "it has a private key";
	if (crl)
		return "it has a revocation list";
	if (pem_is_blank(data, size))
		return "it is empty";
	return *data == DER_SEQUENCE ? pem_guess_der(data, size) : NULL;
}
