/* SPDX-License-Identifier: MIT */
/*
 * See staple.h. This file must never send an expired response: clients that check it would end the
 * handshake. Without any response they continue.
 */
#include "tls/staple.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <openssl/ocsp.h>

#include "base/cleanup.h"
#include "tls/cache.h"
#include "tls/expiry.h"
#include "tls/file.h"

#define CLOCK_SKEW_S 300
#define BYTES_MAX    65535 /* a response must fit into a handshake message of reasonable size */

static void staple_free_response(OCSP_RESPONSE **r)
{
	OCSP_RESPONSE_free(*r);
}

static void staple_free_basic(OCSP_BASICRESP **b)
{
	OCSP_BASICRESP_free(*b);
}

static int staple_complain(struct lb_tls_problem *problem, const char *path, const char *text)
{
	return lb_tls_context_complain(problem, "ocsp", "%s: %s", path, text);
}

int lb_tls_staple_send(const struct lb_tls_staple *s, SSL *ssl)
{
	unsigned char *copy;

	if ((int64_t)time(NULL) >= s->expiry)
		return SSL_TLSEXT_ERR_NOACK;
	/* OpenSSL frees the copy that it gets. */
	copy = OPENSSL_memdup(s->data, (size_t)s->size);
	if (!copy)
		return SSL_TLSEXT_ERR_NOACK;
	SSL_set_tlsext_status_ocsp_resp(ssl, copy, s->size);
	return SSL_TLSEXT_ERR_OK;
}

/* --- checks of a response --------------------------------------------------------------------- */

/*
 * Returns the certificate of the authority that has issued <cert>. NULL: the chain does not have
 * it.
 */
static X509 *staple_find_issuer(STACK_OF(X509) * chain, X509 *cert)
{
	for (int i = 0; i < sk_X509_num(chain); i++)
		if (X509_check_issued(sk_X509_value(chain, i), cert) == X509_V_OK)
			return sk_X509_value(chain, i);
	return NULL;
}

/*
 * Whether <id> identifies <cert>. Without the certificate of its issuer only the serial numbers are
 * compared.
 */
static bool staple_is_about(OCSP_CERTID *id, X509 *cert, X509 *issuer)
{
	ASN1_OBJECT *digest = NULL;
	ASN1_INTEGER *serial = NULL;
	OCSP_CERTID *own;
	bool same;

	if (OCSP_id_get0_info(NULL, &digest, NULL, &serial, id) != 1)
		return false;
	if (!issuer)
		return !ASN1_INTEGER_cmp(serial, X509_get0_serialNumber(cert));
	own = OCSP_cert_to_id(EVP_get_digestbyobj(digest), cert, issuer);
	same = own && !OCSP_id_cmp(own, id);
	OCSP_CERTID_free(own);
	return same;
}

/*
 * Returns what is wrong with the certificate of <id> according to <basic>. NULL: the certificate
 * is good.
 */
static const char *staple_check(struct lb_tls_staple *s, OCSP_BASICRESP *basic,
				const struct lb_tls_identity *id)
{
	X509 *cert = id->cert, *issuer = staple_find_issuer(id->chain, cert);

	for (int i = 0; i < OCSP_resp_count(basic); i++) {
		OCSP_SINGLERESP *single = OCSP_resp_get0(basic, i);
		ASN1_GENERALIZEDTIME *begin = NULL, *next = NULL;
		int status;

		if (!staple_is_about((OCSP_CERTID *)OCSP_SINGLERESP_get0_id(single), cert, issuer))
			continue;
		status = OCSP_single_get0_status(single, NULL, NULL, &begin, &next);
		s->begin = lb_expiry_seconds(begin);
		s->expiry = lb_expiry_seconds(next);
		if (status == V_OCSP_CERTSTATUS_REVOKED)
			return "says that the certificate is revoked";
		if (status != V_OCSP_CERTSTATUS_GOOD)
			return "does not know the certificate";
		if (!s->expiry)
			return "does not say how long it is good (nextUpdate)";
		if (s->begin > (int64_t)time(NULL) + CLOCK_SKEW_S)
			return "is not valid yet";
		return NULL;
	}
	return "is about another certificate";
}

/* Parses and checks the response in <s>. Returns 0, or -EINVAL with *problem filled in. */
static int staple_take(struct lb_tls_staple *s, const struct lb_tls_identity *id, const char *path,
		       struct lb_tls_problem *problem)
{
	__attribute__((cleanup(staple_free_response))) OCSP_RESPONSE *response = NULL;
	__attribute__((cleanup(staple_free_basic))) OCSP_BASICRESP *basic = NULL;
	const unsigned char *at = s->data;
	const char *wrong;

	response = d2i_OCSP_RESPONSE(NULL, &at, s->size);
	if (!response || at != s->data + s->size)
		return staple_complain(problem, path, "is no OCSP response (DER)");
	if (OCSP_response_status(response) != OCSP_RESPONSE_STATUS_SUCCESSFUL)
		return staple_complain(problem, path,
				       OCSP_response_status_str(OCSP_response_status(response)));
	basic = OCSP_response_get1_basic(response);
	if (!basic)
		return staple_complain(problem, path, "is an OCSP response of an unknown kind");
	wrong = staple_check(s, basic, id);
	return wrong ? staple_complain(problem, path, wrong) : 0;
}

struct reading {
	const struct lb_tls_identity *id;
	const struct lb_tls_file *file;
	struct lb_tls_problem *problem;
};

static int staple_make(void *object, const void *arg)
{
	struct lb_tls_staple *s = object;
	const struct reading *r = arg;
	int err = lb_tls_file_check(r->file, "ocsp", r->problem);

	if (err)
		return err;
	if (r->file->size > BYTES_MAX)
		return staple_complain(r->problem, r->file->path, "is too large");
	s->data = malloc(r->file->size + 1);
	if (!s->data)
		return -ENOMEM;
	memcpy(s->data, r->file->data, r->file->size);
	s->size = (long)r->file->size;
	return staple_take(s, r->id, r->file->path, r->problem);
}

static void staple_fini(void *object)
{
	free(((struct lb_tls_staple *)object)->data);
}

int lb_tls_staple_get(const struct lb_tls_staple **ret, const struct lb_tls_identity *id,
		      const char *path, struct lb_tls_problem *problem)
{
	static const struct lb_tls_cache_kind kind = {sizeof(**ret), false, staple_make,
						      staple_fini};
	const struct reading r = {id, lb_tls_file_get(path), problem};
	uint8_t digests[2][LB_FILES_DIGEST_BYTES];
	int err;

	if (!r.file)
		return -ENOMEM;
	memcpy(digests[0], id->digest, sizeof(digests[0]));
	memcpy(digests[1], r.file->digest, sizeof(digests[1]));
	*ret = lb_tls_cache_get(&kind, digests, sizeof(digests), &r, &err);
	return err;
}
