/* SPDX-License-Identifier: MIT */
/*
 * See context.h. This file must never leave a private key in memory that does not belong to
 * OpenSSL, nor ask for a passphrase on a terminal.
 */
#include "tls/context.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <openssl/err.h>
#include <openssl/pem.h>
#include <openssl/x509v3.h>

#include "base/cleanup.h"
#include "base/file_problem.h"
#include "base/regular_file.h"
#include "tls/pem.h"

/* A bundle of all public authorities has only about 250 KiB. */
#define FILE_BYTES_MAX (16u << 20)
/* Enough for several full records in one read(2). */
#define READ_AHEAD (32u * 1024u)

SSL_CTX *lb_tls_context_new(const SSL_METHOD *method)
{
	SSL_CTX *ctx = SSL_CTX_new(method);

	if (!ctx)
		return NULL;
	SSL_CTX_set_options(ctx, SSL_OP_NO_RENEGOTIATION | SSL_OP_NO_COMPRESSION);
	SSL_CTX_set_mode(ctx, SSL_MODE_ENABLE_PARTIAL_WRITE | SSL_MODE_ACCEPT_MOVING_WRITE_BUFFER |
				      SSL_MODE_RELEASE_BUFFERS);
	/*
	 * Make a call return after a control message, instead of reading on as long as more of them
	 * arrive.
	 */
	SSL_CTX_clear_mode(ctx, SSL_MODE_AUTO_RETRY);
	/*
	 * Send exactly the certificates of the file. Otherwise OpenSSL would search the trusted
	 * authorities for issuers, in each handshake.
	 */
	SSL_CTX_set_mode(ctx, SSL_MODE_NO_AUTO_CHAIN);
	SSL_CTX_set_read_ahead(ctx, 1);
	SSL_CTX_set_default_read_buffer_len(ctx, READ_AHEAD);
	return ctx;
}

/* --- files ------------------------------------------------------------------------------------ */

struct pem {
	char *data; /* the file as it is */
	size_t size;
	char *tidy; /* its PEM blocks; NULL: it was read as something else */
	size_t tidy_size;
	BIO *bio; /* reads <tidy> */
};

static void context_pem_close(struct pem *p)
{
	BIO_free(p->bio);
	if (p->data)
		OPENSSL_cleanse(p->data, p->size);
	if (p->tidy)
		OPENSSL_cleanse(p->tidy, p->tidy_size);
	free(p->data);
	free(p->tidy);
	*p = (struct pem){0};
}

#define AUTO_PEM __attribute__((cleanup(context_pem_close)))

int lb_tls_context_complain(struct lb_tls_problem *problem, const char *key, const char *fmt, ...)
{
	va_list args;

	problem->key = key;
	va_start(args, fmt);
	vsnprintf(problem->text, sizeof(problem->text), fmt, args);
	va_end(args);
	ERR_clear_error();
	return -EINVAL;
}

/* Returns why OpenSSL has refused the last operation. */
static const char *context_openssl_reason(void)
{
	const char *text = ERR_reason_error_string(ERR_peek_last_error());

	return text ? text : "unknown reason";
}

static int context_file_read(struct pem *p, const char *key, const char *path,
			     struct lb_tls_problem *problem)
{
	LB_AUTO_CLOSE int fd = lb_regular_file_open(path);
	int err = fd < 0 ? fd : 0;

	p->data = malloc(FILE_BYTES_MAX);
	if (!p->data)
		return -ENOMEM;
	if (!err)
		err = lb_read_all(fd, p->data, FILE_BYTES_MAX, &p->size);
	if (err)
		return lb_tls_context_complain(problem, key, "%s: cannot be read: %s", path,
					       lb_file_problem(err));
	return 0;
}

static int context_pem_open(struct pem *p, const char *key, const char *path,
			    struct lb_tls_problem *problem)
{
	int err = context_file_read(p, key, path, problem);
	struct lb_pem_fault fault;

	if (err)
		return err;
	err = lb_pem_tidy(p->data, p->size, &p->tidy, &p->tidy_size, &fault);
	if (err == -EINVAL && fault.line)
		return lb_tls_context_complain(problem, key, "%s:%zu: %s", path, fault.line,
					       fault.text);
	if (err == -EINVAL)
		return lb_tls_context_complain(problem, key, "%s: %s", path, fault.text);
	if (err)
		return err;
	p->bio = BIO_new_mem_buf(p->tidy, (int)p->tidy_size);
	return p->bio ? 0 : -ENOMEM;
}

/* Says that the file has nothing of the kind that belongs there, and what it has instead. */
static int context_complain_kind(struct lb_tls_problem *problem, const char *key, const char *path,
				 enum lb_pem_kind wanted, const struct pem *p)
{
	static const char *const names[] = {
		[LB_PEM_CERTIFICATE] = "certificate",
		[LB_PEM_KEY] = "private key",
		[LB_PEM_CRL] = "revocation list",
	};
	const char *guess = lb_pem_guess(wanted, p->data, p->size, p->tidy, p->tidy_size);

	return lb_tls_context_complain(problem, key, "%s: holds no PEM %s%s%s", path, names[wanted],
				       guess ? ": " : "", guess ? guess : "");
}

int lb_tls_context_read(const char *key, const char *path, unsigned char **data, long *size,
			struct lb_tls_problem *problem)
{
	AUTO_PEM struct pem pem = {0};
	int err = context_file_read(&pem, key, path, problem);

	if (err)
		return err;
	*data = malloc(pem.size + 1);
	if (!*data)
		return -ENOMEM;
	memcpy(*data, pem.data, pem.size);
	*size = (long)pem.size;
	return 0;
}

/* Called when OpenSSL needs a passphrase. Gives none, and sets the flag <asked>. */
static int context_no_passphrase(char *buf, int size, int writing, void *asked)
{
	*(bool *)asked = true;
	return -1;
}

int lb_tls_context_read_dh(const char *key, const char *path, EVP_PKEY **ret,
			   struct lb_tls_problem *problem)
{
	AUTO_PEM struct pem pem = {0};
	const unsigned char *at;
	unsigned char *der = NULL;
	long size = 0;
	int err = context_pem_open(&pem, key, path, problem);

	if (err)
		return err;
	if (PEM_bytes_read_bio(&der, &size, NULL, PEM_STRING_DHPARAMS, pem.bio,
			       context_no_passphrase, &(bool){false}) != 1)
		return lb_tls_context_complain(problem, key, "%s: holds no PEM DH parameters",
					       path);
	at = der;
	*ret = d2i_KeyParams(EVP_PKEY_DH, NULL, &at, size);
	OPENSSL_free(der);
	return *ret ? 0
		    : lb_tls_context_complain(problem, key, "%s: the DH parameters are broken",
					      path);
}

static bool context_digest_file(EVP_MD_CTX *md, const char *path)
{
	LB_AUTO_CLOSE int fd = path ? lb_regular_file_open(path) : -ENOENT;
	char buf[16384];
	ssize_t n = fd < 0 ? fd : 1;
	uint64_t size = 0;

	while (n > 0 && size < FILE_BYTES_MAX) {
		n = read(fd, buf, sizeof(buf));
		if (n < 0 && errno == EINTR)
			n = 1;
		else if (n > 0 && EVP_DigestUpdate(md, buf, (size_t)n) != 1)
			return false;
		else if (n > 0)
			size += (size_t)n;
	}
	OPENSSL_cleanse(buf, sizeof(buf));
	/*
	 * Add the size, which marks where a file ends and the next one begins, and which file
	 * cannot be read.
	 */
	size = n < 0 ? UINT64_MAX : size;
	return EVP_DigestUpdate(md, &size, sizeof(size)) == 1;
}

/* <before> is an earlier digest to include, or NULL. */
static int context_digest(const uint8_t *before, const char *const *paths, size_t count,
			  uint8_t digest[LB_FILES_DIGEST_BYTES])
{
	EVP_MD_CTX *md = EVP_MD_CTX_new();
	bool good = md && EVP_DigestInit_ex(md, EVP_sha256(), NULL) == 1;

	good = good && (!before || EVP_DigestUpdate(md, before, LB_FILES_DIGEST_BYTES) == 1);
	for (size_t i = 0; i < count && good; i++)
		good = context_digest_file(md, paths[i]);
	good = good && EVP_DigestFinal_ex(md, digest, NULL) == 1;
	EVP_MD_CTX_free(md);
	return good ? 0 : -ENOMEM;
}

int lb_tls_context_digest(const char *const *paths, size_t count,
			  uint8_t digest[LB_FILES_DIGEST_BYTES])
{
	return context_digest(NULL, paths, count, digest);
}

int lb_tls_context_digest_more(const char *const *paths, size_t count,
			       uint8_t digest[LB_FILES_DIGEST_BYTES])
{
	return context_digest(digest, paths, count, digest);
}

/*
 * Whether reading stopped because the file has no more PEM objects. Any other error means a broken
 * file.
 */
static bool context_is_end(void)
{
	unsigned long e = ERR_peek_last_error();

	return ERR_GET_LIB(e) == ERR_LIB_PEM && ERR_GET_REASON(e) == PEM_R_NO_START_LINE;
}

/* --- certificate and key ---------------------------------------------------------------------- */

static int context_use_chain(SSL_CTX *ctx, const struct lb_tls_identity *files,
			     struct lb_tls_problem *problem)
{
	AUTO_PEM struct pem pem = {0};
	X509 *cert;
	int err = context_pem_open(&pem, files->cert_key, files->cert, problem);

	if (err)
		return err;
	ERR_clear_error();
	cert = PEM_read_bio_X509_AUX(pem.bio, NULL, context_no_passphrase, &(bool){false});
	if (!cert)
		return context_complain_kind(problem, files->cert_key, files->cert,
					     LB_PEM_CERTIFICATE, &pem);
	err = SSL_CTX_use_certificate(ctx, cert) == 1 ? 0 : -EINVAL;
	X509_free(cert);
	if (err)
		return lb_tls_context_complain(problem, files->cert_key,
					       "%s: OpenSSL refuses it: %s", files->cert,
					       context_openssl_reason());
	while ((cert = PEM_read_bio_X509(pem.bio, NULL, context_no_passphrase, &(bool){false}))) {
		if (SSL_CTX_add0_chain_cert(ctx, cert) == 1)
			continue;
		X509_free(cert);
		return lb_tls_context_complain(problem, files->cert_key,
					       "%s: OpenSSL refuses a certificate of the chain: %s",
					       files->cert, context_openssl_reason());
	}
	if (!context_is_end())
		return lb_tls_context_complain(problem, files->cert_key,
					       "%s: a certificate of the chain is broken",
					       files->cert);
	ERR_clear_error();
	return 0;
}

/*
 * Complains that the key does not belong to the first certificate of the file. Says which one it
 * belongs to, if the file has the certificates in the wrong order.
 */
static int context_complain_owner(SSL_CTX *ctx, EVP_PKEY *key, const struct lb_tls_identity *files,
				  struct lb_tls_problem *problem)
{
	const char *from = files->key ? files->key : files->cert;
	STACK_OF(X509) *chain = NULL;

	(void)SSL_CTX_get0_chain_certs(ctx, &chain);
	for (int i = 0; i < sk_X509_num(chain); i++)
		if (X509_check_private_key(sk_X509_value(chain, i), key) == 1)
			return lb_tls_context_complain(
				problem, files->cert_key,
				"%s: the certificate of the key is number %d; it "
				"must be the first one, before its chain",
				files->cert, i + 2);
	return lb_tls_context_complain(problem, files->key ? files->key_key : files->cert_key,
				       "%s: does not belong to the certificate in %s", from,
				       files->cert);
}

static int context_read_key(EVP_PKEY **ret, const struct lb_tls_identity *files,
			    struct lb_tls_problem *problem)
{
	const char *path = files->key ? files->key : files->cert;
	const char *name = files->key ? files->key_key : files->cert_key;
	AUTO_PEM struct pem pem = {0};
	bool encrypted = false;
	int err = context_pem_open(&pem, name, path, problem);

	if (err)
		return err;
	ERR_clear_error();
	*ret = PEM_read_bio_PrivateKey(pem.bio, NULL, context_no_passphrase, &encrypted);
	if (encrypted) {
		EVP_PKEY_free(*ret);
		return lb_tls_context_complain(problem, name,
					       "%s: is encrypted; store it without a passphrase "
					       "(openssl pkey -in FILE -out FILE)",
					       path);
	}
	if (!*ret && !files->key)
		return lb_tls_context_complain(
			problem, name, "%s: holds no PEM private key, and no `%s` names its file",
			path, files->key_key);
	return *ret ? 0 : context_complain_kind(problem, name, path, LB_PEM_KEY, &pem);
}

static int context_use_key(SSL_CTX *ctx, const struct lb_tls_identity *files,
			   struct lb_tls_problem *problem)
{
	EVP_PKEY *key = NULL;
	int err = context_read_key(&key, files, problem);

	if (err)
		return err;
	if (X509_check_private_key(SSL_CTX_get0_certificate(ctx), key) != 1)
		err = context_complain_owner(ctx, key, files, problem);
	else if (SSL_CTX_use_PrivateKey(ctx, key) != 1)
		err = lb_tls_context_complain(
			problem, files->key ? files->key_key : files->cert_key,
			"%s: OpenSSL refuses it: %s", files->key ? files->key : files->cert,
			context_openssl_reason());
	EVP_PKEY_free(key);
	return err;
}

int lb_tls_context_identify(SSL_CTX *ctx, const struct lb_tls_identity *files,
			    struct lb_tls_problem *problem)
{
	int err = context_use_chain(ctx, files, problem);

	return err ? err : context_use_key(ctx, files, problem);
}

/* --- authorities ------------------------------------------------------------------------------ */

static int context_trust_authorities(X509_STORE *store, const char *key, const char *path,
				     struct lb_tls_problem *problem)
{
	AUTO_PEM struct pem pem = {0};
	size_t count = 0;
	X509 *cert;
	int err = context_pem_open(&pem, key, path, problem);

	if (err)
		return err;
	ERR_clear_error();
	/* Only this reader also takes a TRUSTED CERTIFICATE, with the uses that it allows. */
	while ((cert = PEM_read_bio_X509_AUX(pem.bio, NULL, context_no_passphrase,
					     &(bool){false}))) {
		bool added = X509_STORE_add_cert(store, cert) == 1;

		X509_free(cert);
		if (!added)
			return lb_tls_context_complain(problem, key,
						       "%s: OpenSSL refuses a certificate: %s",
						       path, context_openssl_reason());
		count++;
	}
	if (!count)
		return context_complain_kind(problem, key, path, LB_PEM_CERTIFICATE, &pem);
	if (!context_is_end())
		return lb_tls_context_complain(problem, key, "%s: a certificate is broken", path);
	ERR_clear_error();
	return 0;
}

static int context_heed_revocations(X509_STORE *store, const char *key, const char *path,
				    struct lb_tls_problem *problem)
{
	AUTO_PEM struct pem pem = {0};
	size_t count = 0;
	X509_CRL *crl;
	int err = context_pem_open(&pem, key, path, problem);

	if (err)
		return err;
	ERR_clear_error();
	while ((crl = PEM_read_bio_X509_CRL(pem.bio, NULL, context_no_passphrase,
					    &(bool){false}))) {
		bool added = X509_STORE_add_crl(store, crl) == 1;

		X509_CRL_free(crl);
		if (!added)
			return lb_tls_context_complain(problem, key,
						       "%s: OpenSSL refuses a list: %s", path,
						       context_openssl_reason());
		count++;
	}
	if (!count)
		return context_complain_kind(problem, key, path, LB_PEM_CRL, &pem);
	if (!context_is_end())
		return lb_tls_context_complain(problem, key, "%s: a list is broken", path);
	ERR_clear_error();
	X509_STORE_set_flags(store, X509_V_FLAG_CRL_CHECK | X509_V_FLAG_CRL_CHECK_ALL);
	return 0;
}

/*
 * Accepts a chain that ends with an authority of the file whose own issuer is not in it. OpenSSL
 * reports such a chain only when it has found no longer one. (X509_V_FLAG_PARTIAL_CHAIN would
 * always take the shortest one, and miss that a higher authority has revoked one in between.)
 */
static int context_on_verify(int good, X509_STORE_CTX *ctx)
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

int lb_tls_context_trust(SSL_CTX *ctx, const char *ca_key, const char *ca, const char *crl_key,
			 const char *crl, struct lb_tls_problem *problem)
{
	X509_STORE *store = SSL_CTX_get_cert_store(ctx);
	int err = context_trust_authorities(store, ca_key, ca, problem);

	X509_STORE_set_verify_cb(store, context_on_verify);
	return err || !crl ? err : context_heed_revocations(store, crl_key, crl, problem);
}

static void context_free_names(STACK_OF(X509_NAME) * *names)
{
	sk_X509_NAME_pop_free(*names, X509_NAME_free);
}

STACK_OF(X509_NAME) * lb_tls_context_authorities(SSL_CTX *ctx)
{
	STACK_OF(X509_OBJECT) *objects = X509_STORE_get0_objects(SSL_CTX_get_cert_store(ctx));
	LB_AUTO(context_free_names) STACK_OF(X509_NAME) *names = sk_X509_NAME_new_null();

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

/* --- connections ------------------------------------------------------------------------------ */

/*
 * Counts control messages. In TLS 1.2 OpenSSL answers an attempt to renegotiate with a warning, and
 * goes on reading inside the same call as long as more attempts arrive. Only the header of the
 * record shows such an attempt, and only a received shutdown makes the call return.
 */
static void context_on_message(int writing, int version, int type, const void *data, size_t len,
			       SSL *ssl, void *arg)
{
	const unsigned char *header = data;
	struct lb_tls_heard *heard = arg;

	if (writing)
		return;
	if (type == SSL3_RT_HANDSHAKE ||
	    (type == SSL3_RT_HEADER && len && header[0] == SSL3_RT_HANDSHAKE))
		heard->control++;
	/* The request flag follows the message's type (1 byte) and length (3 bytes). */
	if (type == SSL3_RT_HANDSHAKE && len == 5 && header[0] == SSL3_MT_KEY_UPDATE &&
	    header[4] == SSL_KEY_UPDATE_REQUESTED)
		heard->wants_keys = true;
	/* An alert consists of a level and a description. */
	if (type == SSL3_RT_ALERT && len == 2 && header[1] == SSL_AD_CLOSE_NOTIFY)
		heard->goodbye = true;
	if (heard->control > LB_TLS_CONTROL_MAX)
		SSL_set_shutdown(ssl, SSL_get_shutdown(ssl) | SSL_RECEIVED_SHUTDOWN);
}

void lb_tls_context_watch(SSL *ssl, struct lb_tls_heard *heard)
{
	*heard = (struct lb_tls_heard){0};
	SSL_set_msg_callback(ssl, context_on_message);
	SSL_set_msg_callback_arg(ssl, heard);
	/* Without this option a FIN without close_notify would forbid writing, too. */
	SSL_set_options(ssl, SSL_OP_IGNORE_UNEXPECTED_EOF);
}

bool lb_tls_context_is_between_records(const SSL *ssl)
{
	return !SSL_has_pending(ssl) && !strcmp(SSL_rstate_string(ssl), "RH");
}

const char *lb_tls_context_error_text(unsigned long code)
{
	const char *text = code ? ERR_reason_error_string(code) : NULL;

	return text ? text : "closed";
}

const char *lb_tls_context_error(SSL *ssl)
{
	unsigned long e = ERR_peek_error();
	long verify = SSL_get_verify_result(ssl);

	ERR_clear_error();
	if (verify != X509_V_OK && ERR_GET_REASON(e) == SSL_R_CERTIFICATE_VERIFY_FAILED)
		return X509_verify_cert_error_string(verify);
	return lb_tls_context_error_text(e);
}

bool lb_tls_context_is_truncated(void)
{
	unsigned long e = ERR_peek_error();

	return ERR_GET_LIB(e) == ERR_LIB_SSL &&
	       ERR_GET_REASON(e) == SSL_R_UNEXPECTED_EOF_WHILE_READING;
}

void lb_tls_context_release_ssl(SSL *ssl)
{
	if (!ssl)
		return;
	/*
	 * Pretend that both sides have sent close_notify. Otherwise OpenSSL does not let the
	 * session be resumed.
	 */
	SSL_set_shutdown(ssl, SSL_SENT_SHUTDOWN | SSL_RECEIVED_SHUTDOWN);
	SSL_free(ssl);
	/* Errors of this connection must not be taken for those of another one. */
	ERR_clear_error();
}
