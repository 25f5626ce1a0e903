/* SPDX-License-Identifier: MIT */
/* See identity.h. This file must never leave a private key in memory that it frees. */
#include "tls/identity.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include <openssl/decoder.h>
#include <openssl/err.h>
#include <openssl/pem.h>

#include "tls/cache.h"
#include "tls/expiry.h"
#include "tls/file.h"

struct reading {
	SSL_CTX *ctx;
	const struct lb_tls_identity_files *files;
	const struct lb_tls_file *cert, *key; /* they may be the same */
	struct lb_tls_problem *problem;
};

/* The content of a PEM block. */
struct block {
	char *label;
	unsigned char *der;
	long size;
};

/* Reads the next block of the kind <label>. */
static bool identity_read_block(struct block *b, const struct lb_tls_pem *pem, const char *label)
{
	/* This variant erases the blocks that it skips. */
	return PEM_bytes_read_bio_secmem(&b->der, &b->size, &b->label, label, pem->bio,
					 lb_tls_pem_no_passphrase, NULL) == 1;
}

static void identity_block_fini(struct block *b)
{
	OPENSSL_secure_clear_free(b->der, (size_t)b->size);
	OPENSSL_secure_free(b->label);
}

/* --- the certificate and its chain ------------------------------------------------------------ */

static int identity_make_issuer(void *object, const void *arg)
{
	const struct block *b = arg;
	const unsigned char *at = b->der;

	return d2i_X509(object, &at, b->size) ? 0 : -EINVAL;
}

static void identity_fini_issuer(void *object)
{
	X509_free(*(X509 **)object);
}

/* <ssl> only serves to ask OpenSSL whether it accepts a certificate or a key. */
static int identity_read_chain(struct lb_tls_identity *id, const struct lb_tls_pem *pem, SSL *ssl)
{
	/* Thousands of certificates have the same few issuers. */
	static const struct lb_tls_cache_kind kind = {sizeof(X509 *), true, identity_make_issuer,
						      identity_fini_issuer};
	static const char broken[] = "a certificate of the chain is broken";

	for (;;) {
		LB_AUTO(identity_block_fini) struct block b = {0};
		X509 **issuer;
		int err;

		if (!identity_read_block(&b, pem, PEM_STRING_X509))
			return lb_tls_pem_has_ended() ? 0 : lb_tls_pem_complain(pem, broken);
		issuer = lb_tls_cache_get(&kind, b.der, (size_t)b.size, &b, &err);
		if (!issuer)
			return err == -EINVAL ? lb_tls_pem_complain(pem, broken) : err;
		if (SSL_add1_chain_cert(ssl, *issuer) != 1)
			return lb_tls_pem_complain_refused(pem, "a certificate of the chain");
		if (X509_add_cert(id->chain, *issuer, X509_ADD_FLAG_UP_REF) != 1)
			return -ENOMEM;
	}
}

static int identity_read_certificates(struct lb_tls_identity *id, const struct reading *r, SSL *ssl)
{
	LB_AUTO(lb_tls_pem_close) struct lb_tls_pem pem = {0};
	int err = lb_tls_pem_open(&pem, r->cert, r->files->cert_key, r->problem);

	if (err)
		return err;
	id->cert = PEM_read_bio_X509_AUX(pem.bio, NULL, lb_tls_pem_no_passphrase, NULL);
	if (!id->cert)
		return lb_tls_pem_complain_kind(&pem, LB_PEM_CERTIFICATE);
	if (SSL_use_certificate(ssl, id->cert) != 1)
		return lb_tls_pem_complain_refused(&pem, "it");
	id->chain = sk_X509_new_null();
	return id->chain ? identity_read_chain(id, &pem, ssl) : -ENOMEM;
}

/* --- the key ---------------------------------------------------------------------------------- */

/* OpenSSL needs many times as long to make a decoder as to use it, so a load keeps its decoders. */
struct decoder {
	OSSL_DECODER_CTX *ctx;
	EVP_PKEY *key; /* receives the result */
};

struct key_form {
	char type[32]; /* such as "RSA" */
	bool is_pkcs8;
};

static int identity_make_decoder(void *object, const void *arg)
{
	const struct key_form *form = arg;
	struct decoder *d = object;

	d->ctx = OSSL_DECODER_CTX_new_for_pkey(&d->key, "DER",
					       form->is_pkcs8 ? "PrivateKeyInfo" : "type-specific",
					       form->type, EVP_PKEY_KEYPAIR, NULL, NULL);
	return d->ctx ? 0 : -ENOMEM;
}

static void identity_fini_decoder(void *object)
{
	OSSL_DECODER_CTX_free(((struct decoder *)object)->ctx);
}

/* Reads the usual key: one that is not encrypted, and has the type that <cert> needs. Or NULL. */
static EVP_PKEY *identity_read_usual_key(const struct lb_tls_pem *pem, const X509 *cert)
{
	static const struct lb_tls_cache_kind kind = {sizeof(struct decoder), true,
						      identity_make_decoder, identity_fini_decoder};
	const EVP_PKEY *public = X509_get0_pubkey(cert);
	const char *type = public ? EVP_PKEY_get0_type_name(public) : NULL;
	LB_AUTO(identity_block_fini) struct block b = {0};
	struct key_form form = {0};
	const unsigned char *at;
	struct decoder *d;
	size_t left;

	if (!type || !identity_read_block(&b, pem, PEM_STRING_EVP_PKEY))
		return NULL;
	snprintf(form.type, sizeof(form.type), "%s", type);
	form.is_pkcs8 = !strcmp(b.label, PEM_STRING_PKCS8INF);
	d = lb_tls_cache_get(&kind, &form, sizeof(form), &form, &(int){0});
	if (!d)
		return NULL;
	at = b.der;
	left = (size_t)b.size;
	(void)OSSL_DECODER_from_data(d->ctx, &at, &left);
	return LB_TAKE_PTR(d->key);
}

static int identity_read_any_key(struct lb_tls_identity *id, const struct lb_tls_pem *pem,
				 const struct lb_tls_identity_files *files)
{
	bool encrypted = false;

	(void)BIO_reset(pem->bio);
	ERR_clear_error();
	id->key = PEM_read_bio_PrivateKey(pem->bio, NULL, lb_tls_pem_no_passphrase, &encrypted);
	if (encrypted)
		return lb_tls_pem_complain(pem, "is encrypted; store it without a passphrase "
						"(openssl pkey -in FILE -out FILE)");
	if (!id->key && !files->key)
		return lb_tls_context_complain(
			pem->problem, pem->key,
			"%s: holds no PEM private key, and no `%s` names its file", files->cert,
			files->key_key);
	return id->key ? 0 : lb_tls_pem_complain_kind(pem, LB_PEM_KEY);
}

/*
 * Complains that the key does not belong to the first certificate of the file. Says which one it
 * belongs to, if the file has the certificates in the wrong order.
 */
static int identity_complain_owner(const struct lb_tls_identity *id, const struct lb_tls_pem *pem,
				   const struct lb_tls_identity_files *files)
{
	for (int i = 0; i < sk_X509_num(id->chain); i++)
		if (X509_check_private_key(sk_X509_value(id->chain, i), id->key) == 1)
			return lb_tls_context_complain(
				pem->problem, files->cert_key,
				"%s: the certificate of the key is number %d; it "
				"must be the first one, before its chain",
				files->cert, i + 2);
	return lb_tls_context_complain(pem->problem, pem->key,
				       "%s: does not belong to the certificate in %s",
				       pem->file->path, files->cert);
}

static int identity_read_key(struct lb_tls_identity *id, const struct reading *r, SSL *ssl)
{
	LB_AUTO(lb_tls_pem_close) struct lb_tls_pem pem = {0};
	const char *key = r->files->key ? r->files->key_key : r->files->cert_key;
	int err = lb_tls_pem_open(&pem, r->key, key, r->problem);

	if (err)
		return err;
	id->key = identity_read_usual_key(&pem, id->cert);
	err = id->key ? 0 : identity_read_any_key(id, &pem, r->files);
	if (err)
		return err;
	if (X509_check_private_key(id->cert, id->key) != 1)
		return identity_complain_owner(id, &pem, r->files);
	return SSL_use_PrivateKey(ssl, id->key) == 1 ? 0 : lb_tls_pem_complain_refused(&pem, "it");
}

/* --- the whole -------------------------------------------------------------------------------- */

static int identity_curve_of(const EVP_PKEY *key)
{
	char name[64];

	return EVP_PKEY_is_a(key, "EC") && EVP_PKEY_get_group_name(key, name, sizeof(name), NULL)
		       ? OBJ_txt2nid(name)
		       : NID_undef;
}

static void identity_find_ends(struct lb_tls_identity *id)
{
	id->first = id->cert;
	id->first_end = id->end = lb_expiry_seconds(X509_get0_notAfter(id->cert));
	for (int i = 0; i < sk_X509_num(id->chain); i++) {
		int64_t end = lb_expiry_seconds(X509_get0_notAfter(sk_X509_value(id->chain, i)));

		if (end && end < id->first_end) {
			id->first = sk_X509_value(id->chain, i);
			id->first_end = end;
		}
	}
}

static int identity_make(void *object, const void *arg)
{
	struct lb_tls_identity *id = object;
	const struct reading *r = arg;
	SSL *ssl = SSL_new(r->ctx);
	int err = ssl ? identity_read_certificates(id, r, ssl) : -ENOMEM;

	err = err ?: identity_read_key(id, r, ssl);
	SSL_free(ssl);
	if (err)
		return err;
	id->key_type = EVP_PKEY_get_base_id(id->key);
	id->curve = identity_curve_of(id->key);
	id->names = X509_get_ext_d2i(id->cert, NID_subject_alt_name, NULL, NULL);
	memcpy(id->digest, r->cert->digest, sizeof(id->digest));
	identity_find_ends(id);
	ERR_clear_error();
	return 0;
}

static void identity_fini(void *object)
{
	struct lb_tls_identity *id = object;

	X509_free(id->cert);
	sk_X509_pop_free(id->chain, X509_free);
	EVP_PKEY_free(id->key);
	GENERAL_NAMES_free(id->names);
}

int lb_tls_identity_get(const struct lb_tls_identity **ret, SSL_CTX *ctx,
			const struct lb_tls_identity_files *files, struct lb_tls_problem *problem)
{
	static const struct lb_tls_cache_kind kind = {sizeof(**ret), false, identity_make,
						      identity_fini};
	const struct reading r = {ctx, files, lb_tls_file_get(files->cert),
				  lb_tls_file_get(files->key ?: files->cert), problem};
	struct {
		uint8_t cert[LB_FILES_DIGEST_BYTES], key[LB_FILES_DIGEST_BYTES];
		int security_level;
	} id = {.security_level = SSL_CTX_get_security_level(ctx)};
	int err;

	if (!r.cert || !r.key)
		return -ENOMEM;
	memcpy(id.cert, r.cert->digest, sizeof(id.cert));
	memcpy(id.key, r.key->digest, sizeof(id.key));
	*ret = lb_tls_cache_get(&kind, &id, sizeof(id), &r, &err);
	return err;
}
