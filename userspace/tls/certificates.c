/* SPDX-License-Identifier: MIT */
/*
 * See certificates.h. A connection can hold one certificate for each type of key. This file gives
 * it those of the requested name, and OpenSSL takes the one that suits the client's ciphers and
 * signature algorithms.
 */
#include "tls/certificates.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <openssl/x509v3.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/file_problem.h"
#include "config/tls_files.h"
#include "tls/cache.h"
#include "tls/expiry.h"
#include "tls/file.h"
#include "tls/identity.h"
#include "tls/staple.h"

/* A client that lists more groups is taken to have every curve. */
#define GROUPS_MAX 64

/* Both with a reference. */
struct lb_tls_certificate {
	const struct lb_tls_identity *id;
	const struct lb_tls_staple *staple; /* NULL: there is no OCSP response */
};

/* --- in a handshake: any worker --------------------------------------------------------------- */

/* In TLS 1.3, each algorithm of ECDSA is for one curve (RFC 8446, 4.2.3). */
static bool certificates_hash_fits(int curve, int hash)
{
	return (curve != NID_X9_62_prime256v1 || hash == NID_sha256) &&
	       (curve != NID_secp384r1 || hash == NID_sha384) &&
	       (curve != NID_secp521r1 || hash == NID_sha512);
}

static bool certificates_has_signature_for(SSL *ssl, const struct lb_tls_identity *one)
{
	int type = NID_undef, hash = NID_undef, i;

	for (i = 0; SSL_get_shared_sigalgs(ssl, i, &type, &hash, NULL, NULL, NULL); i++) {
		if (SSL_version(ssl) >= TLS1_3_VERSION && !certificates_hash_fits(one->curve, hash))
			continue;
		if (type == one->key_type ||
		    (type == EVP_PKEY_RSA_PSS && one->key_type == EVP_PKEY_RSA))
			return true;
	}
	return !i; /* before TLS 1.2, a client names no algorithms */
}

/* Before TLS 1.3, a client's groups also limit the curve of the key (RFC 8422, 5.1). */
static bool certificates_has_group_for(SSL *ssl, int curve)
{
	int groups[GROUPS_MAX], count = (int)SSL_get1_groups(ssl, NULL);

	if (curve == NID_undef || SSL_version(ssl) >= TLS1_3_VERSION || !count ||
	    count > GROUPS_MAX)
		return true;
	(void)SSL_get1_groups(ssl, groups);
	for (int i = 0; i < count; i++)
		if (groups[i] == curve)
			return true;
	return false;
}

/* Before TLS 1.3, each cipher needs a certain type of key. EdDSA uses those of ECDSA. */
static bool certificates_has_cipher_for(SSL *ssl, int key_type)
{
	STACK_OF(SSL_CIPHER) *offered = SSL_get_client_ciphers(ssl), *own = SSL_get_ciphers(ssl);
	bool is_rsa = key_type == EVP_PKEY_RSA || key_type == EVP_PKEY_RSA_PSS;

	if (SSL_version(ssl) >= TLS1_3_VERSION)
		return true;
	for (int i = 0; i < sk_SSL_CIPHER_num(own); i++) {
		const SSL_CIPHER *cipher = sk_SSL_CIPHER_value(own, i);

		if (SSL_CIPHER_get_auth_nid(cipher) != (is_rsa ? NID_auth_rsa : NID_auth_ecdsa))
			continue;
		for (int k = 0; k < sk_SSL_CIPHER_num(offered); k++)
			if (sk_SSL_CIPHER_value(offered, k) == cipher)
				return true;
	}
	return false;
}

static bool certificates_suit(const struct lb_tls_certificates *c, struct lb_tls_found found,
			      SSL *ssl)
{
	for (size_t i = 0; i < found.count; i++) {
		const struct lb_tls_identity *one = c->all[found.first[i].certificate].id;

		if (certificates_has_signature_for(ssl, one) &&
		    certificates_has_group_for(ssl, one->curve) &&
		    certificates_has_cipher_for(ssl, one->key_type))
			return true;
	}
	return false;
}

/* <ssl> may be NULL if it only matters whether there are any. */
static struct lb_tls_found certificates_for_name(const struct lb_tls_certificates *c,
						 const char *name, SSL *ssl)
{
	struct lb_tls_found exact = lb_tls_names_exact(&c->names, name ?: "");
	struct lb_tls_found wildcard = lb_tls_names_wildcard(&c->names, name ?: "");

	if (exact.count && (!wildcard.count || !ssl || certificates_suit(c, exact, ssl)))
		return exact;
	return wildcard.count || c->is_strict ? wildcard : lb_tls_names_default(&c->names);
}

bool lb_tls_certificates_serve(const struct lb_tls_certificates *c, const char *name)
{
	return !c->is_strict || certificates_for_name(c, name, NULL).count;
}

static struct lb_tls_found certificates_of(const struct lb_tls_certificates *c, SSL *ssl)
{
	return certificates_for_name(c, SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name), ssl);
}

/* OpenSSL calls this after it has read the ClientHello, unless it resumes a session. */
static int certificates_on_hello(SSL *ssl, void *arg)
{
	const struct lb_tls_certificates *c = arg;
	struct lb_tls_found found = certificates_of(c, ssl);

	/* After a HelloRetryRequest it is called again, perhaps with another name. */
	SSL_certs_clear(ssl);
	for (size_t i = 0; i < found.count; i++) {
		const struct lb_tls_identity *one = c->all[found.first[i].certificate].id;

		if (SSL_use_cert_and_key(ssl, one->cert, one->key, one->chain, 1) != 1)
			return 0;
	}
	return 1;
}

/* OpenSSL calls this when it has chosen a certificate, if the client asks for its status. */
static int certificates_on_status(SSL *ssl, void *arg)
{
	const struct lb_tls_certificates *c = arg;
	struct lb_tls_found found = certificates_of(c, ssl);

	for (size_t i = 0; i < found.count; i++) {
		const struct lb_tls_certificate *one = &c->all[found.first[i].certificate];

		if (one->staple && one->id->cert == SSL_get_certificate(ssl))
			return lb_tls_staple_send(one->staple, ssl);
	}
	return SSL_TLSEXT_ERR_NOACK;
}

/* --- names ------------------------------------------------------------------------------------ */

static int certificates_index_name(struct lb_tls_certificates *c, uint32_t i,
				   const ASN1_STRING *name)
{
	const char *text = (const char *)ASN1_STRING_get0_data(name);
	int err;

	/* Skip a name with a NUL inside: the part before it would be taken for the whole name. */
	if (strlen(text) != (size_t)ASN1_STRING_length(name) || !strcmp(text, LB_TLS_NAME_DEFAULT))
		return 0;
	err = lb_tls_names_add(&c->names, text, i, c->all[i].id->key_type);
	return err == -EINVAL ? 0 : err;
}

/* The common name counts only if there are no alternative names (RFC 6125, 6.4.4). */
static int certificates_add_own_names(struct lb_tls_certificates *c, uint32_t i)
{
	const X509_NAME *subject = X509_get_subject_name(c->all[i].id->cert);
	int common = X509_NAME_get_index_by_NID(subject, NID_commonName, -1), err = 0;
	const GENERAL_NAMES *names = c->all[i].id->names;

	if (!names && common >= 0)
		return certificates_index_name(
			c, i, X509_NAME_ENTRY_get_data(X509_NAME_get_entry(subject, common)));
	for (int k = 0; k < sk_GENERAL_NAME_num(names) && !err; k++) {
		const GENERAL_NAME *name = sk_GENERAL_NAME_value(names, k);

		if (name->type == GEN_DNS)
			err = certificates_index_name(c, i, name->d.dNSName);
	}
	return err;
}

static int certificates_add_names(struct lb_tls_certificates *c, uint32_t i,
				  const struct lb_certificate_config *of,
				  struct lb_tls_problem *problem)
{
	int err = of->names_count ? 0 : certificates_add_own_names(c, i);

	for (size_t k = 0; k < of->names_count && !err; k++) {
		err = lb_tls_names_add(&c->names, of->names[k], i, c->all[i].id->key_type);
		if (err == -EINVAL)
			return lb_tls_context_complain(problem, "names",
						       "%s: expected a host name, *.parent or *",
						       of->names[k]);
	}
	return err;
}

static bool certificates_has_name(const GENERAL_NAMES *names, GENERAL_NAME *name)
{
	for (int i = 0; i < sk_GENERAL_NAME_num(names); i++)
		if (!GENERAL_NAME_cmp(sk_GENERAL_NAME_value(names, i), name))
			return true;
	return false;
}

/* Whether <other> is valid for every name and address that <id> is valid for. */
static bool certificates_can_replace(const struct lb_tls_identity *other,
				     const struct lb_tls_identity *id)
{
	const GENERAL_NAMES *wanted = id->names, *names = other->names;

	if (!wanted)
		return !names && !X509_NAME_cmp(X509_get_subject_name(id->cert),
						X509_get_subject_name(other->cert));
	for (int i = 0; i < sk_GENERAL_NAME_num(wanted); i++)
		if (!certificates_has_name(names, sk_GENERAL_NAME_value(wanted, i)))
			return false;
	return true;
}

/* Makes the first certificate a default one, and those with other keys that can replace it. */
static int certificates_add_defaults(struct lb_tls_certificates *c)
{
	int err = 0;

	for (uint32_t i = 0; i < c->count && !err; i++)
		if (!i || (c->all[i].id->key_type != c->all[0].id->key_type &&
			   certificates_can_replace(c->all[i].id, c->all[0].id)))
			err = lb_tls_names_add(&c->names, LB_TLS_NAME_DEFAULT, i,
					       c->all[i].id->key_type);
	return err;
}

/* --- files ------------------------------------------------------------------------------------ */

struct loading {
	struct lb_tls_certificates *c;
	SSL_CTX *ctx;
	bool ocsp_optional;
	struct lb_expiries *expiries;
	struct lb_tls_problem *problem;
};

/* 0 stands for no time, in both arguments. */
static void certificates_keep_earlier(int64_t *earliest, int64_t end)
{
	if (end && (!*earliest || end < *earliest))
		*earliest = end;
}

static int certificates_add_staple(const struct loading *l, struct lb_tls_certificate *one,
				   const char *path)
{
	struct lb_tls_problem why = *l->problem;
	int err = lb_tls_staple_get(&one->staple, one->id, path,
				    l->ocsp_optional ? &why : l->problem);

	/* The text begins with the path, which the warning has anyway. */
	if (err == -EINVAL && l->ocsp_optional)
		return lb_expiry_add_bad_staple(
			l->expiries, why.text + strnlen(why.text, strlen(path) + strlen(": ")),
			why.item, path);
	if (err)
		return err;
	lb_tls_cache_hold(one->staple);
	certificates_keep_earlier(&l->c->staple_expiry, one->staple->expiry);
	return lb_expiry_add_staple(l->expiries, one->staple->begin, one->staple->expiry,
				    l->problem->item, path);
}

static int certificates_load_one(void *arg, const struct lb_certificate_config *of)
{
	const struct lb_tls_identity_files files = {"cert", of->cert, "key", of->key};
	const char *const paths[] = {of->cert, of->key, of->ocsp};
	const struct loading *l = arg;
	struct lb_tls_certificates *c = l->c;
	const struct lb_tls_identity *id;
	int err = lb_tls_identity_get(&id, l->ctx, &files, l->problem);

	err = err ?: LB_ARRAY_APPEND(c->all, c->count, (struct lb_tls_certificate){.id = id});
	if (err)
		return err;
	lb_tls_cache_hold(id);
	err = lb_expiry_add_identity(l->expiries, id, LB_EXPIRY_CLIENTS, "cert", l->problem->item,
				     of->cert);
	if (!err && of->ocsp)
		err = certificates_add_staple(l, &c->all[c->count - 1], of->ocsp);
	if (!err)
		err = lb_tls_file_digest_more(paths, LB_ARRAY_SIZE(paths), c->digest);
	if (err)
		return err;
	certificates_keep_earlier(&c->expiry, id->end);
	return certificates_add_names(c, c->count - 1, of, l->problem);
}

static int certificates_add_entry(struct loading *l, const struct lb_certificate_config *of)
{
	int err = lb_config_each_in_folder(of, certificates_load_one, l);

	if (err == -ENOTDIR)
		return certificates_load_one(l, of);
	if (!err && (of->key || of->ocsp))
		return lb_tls_context_complain(l->problem, of->key ? "key" : "ocsp",
					       "%s is a folder, whose certificates have "
					       "NAME.key and NAME.ocsp beside them",
					       of->cert);
	if (err == -ENODATA)
		return lb_tls_context_complain(l->problem, "cert",
					       "%s: the folder has no certificate", of->cert);
	if (err == -E2BIG)
		return lb_tls_context_complain(l->problem, "cert",
					       "%s: the folder has more than %d certificates",
					       of->cert, LB_TLS_FOLDER_FILES_MAX);
	if (err && err != -EINVAL && err != -ENOMEM)
		return lb_tls_context_complain(l->problem, "cert", "%s: cannot be read: %s",
					       of->cert, lb_file_problem(err));
	return err;
}

int lb_tls_certificates_load(struct lb_tls_certificates *c, SSL_CTX *ctx,
			     const struct lb_tls_config *config, struct lb_expiries *expiries,
			     struct lb_tls_problem *problem)
{
	const struct lb_certificate_config own = lb_config_own_certificate(config);
	struct loading l = {c, ctx, config->ocsp_optional, expiries, problem};
	int err;

	problem->item = SIZE_MAX;
	err = own.cert ? certificates_add_entry(&l, &own) : 0;
	for (size_t i = 0; i < config->certificates_count && !err; i++) {
		problem->item = i;
		err = certificates_add_entry(&l, &config->certificates[i]);
	}
	if (err)
		return err;
	problem->item = SIZE_MAX;
	lb_tls_names_sort(&c->names);
	if (own.cert || !lb_tls_names_default(&c->names).count) {
		err = certificates_add_defaults(c);
		lb_tls_names_sort(&c->names);
	}
	c->is_strict = config->strict_sni;
	return err;
}

void lb_tls_certificates_use(const struct lb_tls_certificates *c, SSL_CTX *ctx)
{
	SSL_CTX_set_cert_cb(ctx, certificates_on_hello, (void *)c);
	SSL_CTX_set_tlsext_status_cb(ctx, certificates_on_status);
	SSL_CTX_set_tlsext_status_arg(ctx, (void *)c);
}

void lb_tls_certificates_fini(struct lb_tls_certificates *c)
{
	for (uint32_t i = 0; i < c->count; i++) {
		lb_tls_cache_drop(c->all[i].id);
		lb_tls_cache_drop(c->all[i].staple);
	}
	free(c->all);
	lb_tls_names_fini(&c->names);
	*c = (struct lb_tls_certificates){0};
}
