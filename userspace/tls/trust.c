/* SPDX-License-Identifier: MIT */
/* See trust.h. */
#include "tls/trust.h"

#include <errno.h>
#include <string.h>

#include <openssl/pem.h>

#include "base/progress.h"
#include "tls/authorities.h"
#include "tls/cache.h"
#include "tls/expiry.h"
#include "tls/file.h"

struct reading {
	const struct lb_tls_trust_files *files;
	struct lb_tls_problem *problem;
};

/*
 * Accepts a chain that ends with an authority of the file whose own issuer is not in it. OpenSSL
 * reports such a chain only when it has found no longer one. (X509_V_FLAG_PARTIAL_CHAIN would
 * always take the shortest one, and miss that a higher authority has revoked one in between.)
 */
static int trust_on_verify(int good, X509_STORE_CTX *ctx)
{
	const X509 *cert = X509_STORE_CTX_get_current_cert(ctx);
	int depth = X509_STORE_CTX_get_error_depth(ctx), time;

	if (good || !cert || !depth || depth != sk_X509_num(X509_STORE_CTX_get0_chain(ctx)) - 1 ||
	    X509_NAME_cmp(X509_get_subject_name(cert), X509_get_issuer_name(cert)) == 0)
		return good;
	switch (X509_STORE_CTX_get_error(ctx)) {
	case X509_V_ERR_UNABLE_TO_GET_ISSUER_CERT:
		/* OpenSSL does not check the validity period of such an authority. */
		time = X509_cmp_timeframe(NULL, X509_get0_notBefore(cert),
					  X509_get0_notAfter(cert));
		if (!time)
			break;
		X509_STORE_CTX_set_error(ctx, time > 0 ? X509_V_ERR_CERT_HAS_EXPIRED
						       : X509_V_ERR_CERT_NOT_YET_VALID);
		return 0;
	/* The authority's own issuer is missing, and so is its revocation list. */
	case X509_V_ERR_UNABLE_TO_GET_CRL:
	case X509_V_ERR_UNABLE_TO_GET_CRL_ISSUER:
	case X509_V_ERR_CRL_SIGNATURE_FAILURE:
		break;
	default:
		return 0;
	}
	X509_STORE_CTX_set_error(ctx, X509_V_OK);
	return 1;
}

/* --- files ------------------------------------------------------------------------------------ */

static int trust_add_authorities(X509_STORE *store, const struct reading *r, const char *path)
{
	const struct lb_tls_file *file = lb_tls_file_get(path);
	LB_AUTO(lb_tls_pem_close) struct lb_tls_pem pem = {0};
	int err = file ? lb_tls_pem_open(&pem, file, r->files->ca_key, r->problem) : -ENOMEM;
	size_t count = 0;
	X509 *cert;

	if (err)
		return err;
	/* Only this reader also takes a TRUSTED CERTIFICATE, with the uses that it allows. */
	while ((cert = PEM_read_bio_X509_AUX(pem.bio, NULL, lb_tls_pem_no_passphrase, NULL))) {
		bool added = X509_STORE_add_cert(store, cert) == 1;

		X509_free(cert);
		if (!added)
			return lb_tls_pem_complain_refused(&pem, "a certificate");
		count++;
		lb_progress();
	}
	if (!count)
		return lb_tls_pem_complain_kind(&pem, LB_PEM_CERTIFICATE);
	return lb_tls_pem_has_ended() ? 0 : lb_tls_pem_complain(&pem, "a certificate is broken");
}

static int trust_add_revocations(X509_STORE *store, const struct reading *r)
{
	const struct lb_tls_file *file = lb_tls_file_get(r->files->crl);
	LB_AUTO(lb_tls_pem_close) struct lb_tls_pem pem = {0};
	int err = file ? lb_tls_pem_open(&pem, file, r->files->crl_key, r->problem) : -ENOMEM;
	size_t count = 0;
	X509_CRL *crl;

	if (err)
		return err;
	while ((crl = PEM_read_bio_X509_CRL(pem.bio, NULL, lb_tls_pem_no_passphrase, NULL))) {
		bool added = X509_STORE_add_crl(store, crl) == 1;

		X509_CRL_free(crl);
		if (!added)
			return lb_tls_pem_complain_refused(&pem, "a list");
		count++;
		lb_progress();
	}
	if (!count)
		return lb_tls_pem_complain_kind(&pem, LB_PEM_CRL);
	X509_STORE_set_flags(store, X509_V_FLAG_CRL_CHECK | X509_V_FLAG_CRL_CHECK_ALL);
	return lb_tls_pem_has_ended() ? 0 : lb_tls_pem_complain(&pem, "a list is broken");
}

/* The system's authorities, which a load looks for once. */
struct system {
	struct lb_tls_authorities files;
	uint8_t digest[LB_FILES_DIGEST_BYTES];
};

static int trust_make_system(void *object, const void *arg)
{
	struct system *s = object;
	int err = lb_tls_authorities_find(&s->files);

	if (err)
		return err;
	return lb_tls_file_digest_more((const char **)s->files.paths, s->files.count, s->digest);
}

static void trust_fini_system(void *object)
{
	lb_tls_authorities_fini(&((struct system *)object)->files);
}

/* NULL: there is no memory. */
static const struct system *trust_get_system(void)
{
	static const struct lb_tls_cache_kind kind = {sizeof(struct system), true,
						      trust_make_system, trust_fini_system};

	return lb_tls_cache_get(&kind, "", 0, NULL, &(int){0});
}

/* Files that are missing or broken are skipped, as OpenSSL does it, unless there is only one. */
static int trust_add_system(X509_STORE *store, const struct reading *r)
{
	const struct system *system = trust_get_system();
	int err = system ? 0 : -ENOMEM;

	for (size_t i = 0; !err && i < system->files.count; i++) {
		const char *path = system->files.paths[i];

		err = trust_add_authorities(store, r, path);
		if (err == -EINVAL && (system->files.count > 1 || access(path, R_OK))) {
			*r->problem = LB_TLS_PROBLEM_NONE;
			err = 0;
		}
	}
	return err;
}

static void trust_find_last(struct lb_tls_trust *trust)
{
	int64_t last_end = 0;

	for (int i = 0; i < sk_X509_OBJECT_num(trust->objects); i++) {
		const X509 *cert = X509_OBJECT_get0_X509(sk_X509_OBJECT_value(trust->objects, i));
		int64_t end = cert ? lb_expiry_seconds(X509_get0_notAfter(cert)) : 0;

		trust->authorities += cert != NULL;
		if (end > last_end) {
			trust->last = cert;
			last_end = end;
		}
	}
}

static int trust_make(void *object, const void *arg)
{
	struct lb_tls_trust *trust = object;
	const struct reading *r = arg;
	int err;

	trust->store = X509_STORE_new();
	if (!trust->store)
		return -ENOMEM;
	X509_STORE_set_verify_cb(trust->store, trust_on_verify);
	err = r->files->ca ? trust_add_authorities(trust->store, r, r->files->ca)
			   : trust_add_system(trust->store, r);
	if (!err && r->files->ca && r->files->crl)
		err = trust_add_revocations(trust->store, r);
	if (err)
		return err;
	trust->objects = sk_X509_OBJECT_dup(X509_STORE_get0_objects(trust->store));
	if (!trust->objects)
		return -ENOMEM;
	trust_find_last(trust);
	return 0;
}

static void trust_fini(void *object)
{
	struct lb_tls_trust *trust = object;

	sk_X509_OBJECT_free(trust->objects);
	X509_STORE_free(trust->store);
}

int lb_tls_trust_digest(const struct lb_tls_trust_files *files,
			uint8_t digest[LB_FILES_DIGEST_BYTES])
{
	const char *const paths[] = {files->ca, files->crl};

	memset(digest, 0, LB_FILES_DIGEST_BYTES);
	if (!files->ca) {
		const struct system *system = trust_get_system();

		if (!system)
			return -ENOMEM;
		memcpy(digest, system->digest, LB_FILES_DIGEST_BYTES);
	}
	return lb_tls_file_digest_more(paths, LB_ARRAY_SIZE(paths), digest);
}

int lb_tls_trust_get(const struct lb_tls_trust **ret, const struct lb_tls_trust_files *files,
		     struct lb_tls_problem *problem)
{
	static const struct lb_tls_cache_kind kind = {sizeof(**ret), false, trust_make, trust_fini};
	uint8_t id[LB_FILES_DIGEST_BYTES];
	int err = lb_tls_trust_digest(files, id);

	if (!err)
		*ret = lb_tls_cache_get(&kind, id, sizeof(id), &(struct reading){files, problem},
					&err);
	return err;
}

static void trust_free_names(STACK_OF(X509_NAME) * *names)
{
	sk_X509_NAME_pop_free(*names, X509_NAME_free);
}

STACK_OF(X509_NAME) * lb_tls_trust_names(const struct lb_tls_trust *trust)
{
	STACK_OF(X509_OBJECT) *objects = trust->objects;
	LB_AUTO(trust_free_names) STACK_OF(X509_NAME) *names = sk_X509_NAME_new_null();

	for (int i = 0; names && i < sk_X509_OBJECT_num(objects); i++) {
		const X509 *cert = X509_OBJECT_get0_X509(sk_X509_OBJECT_value(objects, i));
		X509_NAME *name = cert ? X509_NAME_dup(X509_get_subject_name(cert)) : NULL;

		if (!cert || (name && sk_X509_NAME_push(names, name)))
			continue;
		X509_NAME_free(name);
		return NULL;
	}
	return LB_TAKE_PTR(names);
}
