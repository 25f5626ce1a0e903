/* SPDX-License-Identifier: MIT */
/*
 * See tls.h. All connections of a rule share one OpenSSL context. policy.c says what they may agree
 * on, and certificates.c gives each its certificate.
 *
 * With TLS 1.3 the session ticket is sent only with the first payload for the client. A client that
 * only sends would not read the ticket. A kernel that closes a socket with unread bytes in it sends
 * a RST, and discards what it still has to send.
 *
 * This file must never let a client resume a session that had to meet other requirements. So
 * tickets are encrypted with keys of the rule, and hold a digest of what was verified.
 */
#include "tls/tls.h"

#include <errno.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/rand.h>
#include <openssl/sha.h>

#include "base/bytes.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "tls/cache.h"
#include "tls/file.h"
#include "tls/policy.h"
#include "tls/resumption.h"
#include "tls/rule_files.h"
#include "tls/shared_tickets.h"
#include "tls/tickets.h"
#include "tls/trust.h"

/* Of `verify_depth`, and of OpenSSL. */
#define DEPTH_DEFAULT 100

struct lb_tls {
	uint32_t holders; /* number of references; atomic */
	/* Session id context: a digest of what clients are asked for. See tls_digest_context(). */
	unsigned char context[LB_TLS_CONTEXT_BYTES];
	SSL_CTX *ctx;
	const struct lb_tls_rule_files *files; /* with a reference */
	struct lb_tls_tickets *tickets; /* this rule's own ticket keys; NULL: <secrets> are used */
	struct lb_tls_secrets *secrets; /* for ticket keys of all nodes; borrowed; NULL: not used */
	struct lb_tls_alpn alpn;
	enum lb_other_alpn other_alpn;
	bool gives_tickets; /* in TLS 1.3, a session in the cache needs one too */
};

static pthread_once_t once = PTHREAD_ONCE_INIT;
/*
 * Index of the application data of an SSL that still has to send a ticket: a reference to its
 * struct lb_tls.
 */
static int owing_index = -1;
/* Index of the application data of an SSL that has read a ClientHello: its struct asked. */
static int asked_index = -1;

/* Digests of the name and of the protocols in a ClientHello. */
struct asked {
	unsigned char name[SHA256_DIGEST_LENGTH], alpn[SHA256_DIGEST_LENGTH];
	bool is_served; /* `strict_sni` does not refuse the name */
};

/* --- callbacks: any worker -------------------------------------------------------------------- */

static bool tls_digest_extension(SSL *ssl, unsigned int type, unsigned char *digest)
{
	const unsigned char *data;
	size_t len;

	return !SSL_client_hello_get0_ext(ssl, type, &data, &len) ||
	       EVP_Digest(data, len, digest, NULL, EVP_sha256(), NULL) == 1;
}

/* When TLS 1.2 resumes a session, SSL_get_servername() has that session's name instead. */
static bool tls_serves_hello(const struct lb_tls *tls, SSL *ssl)
{
	char name[TLSEXT_MAXLEN_host_name + 1] = "";
	struct lb_reader r = {0};

	if (SSL_client_hello_get0_ext(ssl, TLSEXT_TYPE_server_name, &r.at, &r.left)) {
		(void)lb_read_span(&r, 3); /* the length of the list, and the type of its name */
		r = lb_read_vector(&r, 2);
		lb_read_bytes(&r, name, r.left < sizeof(name) ? r.left : 0);
	}
	return lb_tls_certificates_serve(&tls->files->certificates, name);
}

/*
 * The ClientHello after a HelloRetryRequest must have the name and the protocols of the first one
 * (RFC 8446, 4.1.2), by which the route was selected. OpenSSL would take those of the second.
 */
static int tls_on_hello(SSL *ssl, int *alert, void *arg)
{
	const struct asked *first = SSL_get_ex_data(ssl, asked_index);
	LB_AUTO_FREE struct asked *now = calloc(1, sizeof(*now));

	*alert = SSL_AD_INTERNAL_ERROR;
	if (!now || !tls_digest_extension(ssl, TLSEXT_TYPE_server_name, now->name) ||
	    !tls_digest_extension(ssl, TLSEXT_TYPE_application_layer_protocol_negotiation,
				  now->alpn))
		return SSL_CLIENT_HELLO_ERROR;
	now->is_served = tls_serves_hello(arg, ssl);
	if (!first) {
		if (!SSL_set_ex_data(ssl, asked_index, now))
			return SSL_CLIENT_HELLO_ERROR;
		(void)LB_TAKE_PTR(now);
	} else if (memcmp(first, now, sizeof(*now)) != 0) {
		*alert = SSL_AD_ILLEGAL_PARAMETER;
		ERR_raise(ERR_LIB_SSL, SSL_R_BAD_EXTENSION);
		return SSL_CLIENT_HELLO_ERROR;
	}
	return SSL_CLIENT_HELLO_SUCCESS;
}

/* A name is refused only here, when OpenSSL has read it, so that the access log can show it. */
static int tls_on_name(SSL *ssl, int *alert, void *arg)
{
	const struct asked *asked = SSL_get_ex_data(ssl, asked_index);
	const char *name = SSL_get_servername(ssl, TLSEXT_NAMETYPE_host_name);

	if (!asked->is_served) {
		*alert = SSL_AD_UNRECOGNIZED_NAME;
		return SSL_TLSEXT_ERR_ALERT_FATAL;
	}
	return name ? SSL_TLSEXT_ERR_OK : SSL_TLSEXT_ERR_NOACK;
}

/* RFC 7301, 3.2 asks for an alert if the client offers only other protocols. */
static int tls_on_alpn(SSL *ssl, const unsigned char **out, unsigned char *out_len,
		       const unsigned char *in, unsigned int in_len, void *arg)
{
	const struct lb_tls *tls = arg;
	unsigned char *chosen;

	if (SSL_select_next_proto(&chosen, out_len, tls->alpn.list, tls->alpn.size, in, in_len) !=
	    OPENSSL_NPN_NEGOTIATED)
		return tls->other_alpn == LB_OTHER_ALPN_IGNORE ? SSL_TLSEXT_ERR_NOACK
							       : SSL_TLSEXT_ERR_ALERT_FATAL;
	*out = chosen;
	return SSL_TLSEXT_ERR_OK;
}

static bool tls_set_mac(EVP_MAC_CTX *mac, struct lb_tls_ticket_key *key)
{
	OSSL_PARAM params[] = {
		OSSL_PARAM_construct_octet_string(OSSL_MAC_PARAM_KEY, key->hmac, sizeof(key->hmac)),
		OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_DIGEST, (char *)"SHA256", 0),
		OSSL_PARAM_construct_end(),
	};

	return EVP_MAC_CTX_set_params(mac, params) == 1;
}

static bool tls_key_to_encrypt(struct lb_tls *tls, struct lb_tls_ticket_key *key)
{
	if (tls->secrets)
		return lb_tls_secrets_encryption_key(tls->secrets, (uint64_t)time(NULL),
						     tls->context, key);
	return lb_tls_tickets_encryption_key(tls->tickets, lb_clock_ms(), key);
}

static bool tls_key_to_decrypt(struct lb_tls *tls, const unsigned char *name,
			       struct lb_tls_ticket_key *key, bool *fresh)
{
	if (tls->secrets)
		return lb_tls_secrets_decryption_key(tls->secrets, (uint64_t)time(NULL),
						     tls->context, name, key, fresh);
	return lb_tls_tickets_decryption_key(tls->tickets, lb_clock_ms(), name, key, fresh);
}

static int tls_encrypt_ticket(struct lb_tls *tls, unsigned char *name, unsigned char *iv,
			      EVP_CIPHER_CTX *cipher, EVP_MAC_CTX *mac,
			      struct lb_tls_ticket_key *key)
{
	/* 0 tells OpenSSL to send no ticket this time. */
	if (!tls_key_to_encrypt(tls, key))
		return 0;
	if (RAND_bytes(iv, EVP_CIPHER_get_iv_length(EVP_aes_256_cbc())) != 1)
		return -1;
	memcpy(name, key->name, sizeof(key->name));
	if (EVP_EncryptInit_ex2(cipher, EVP_aes_256_cbc(), key->aes, iv, NULL) != 1 ||
	    !tls_set_mac(mac, key))
		return -1;
	return 1;
}

static int tls_decrypt_ticket(struct lb_tls *tls, const unsigned char *name,
			      const unsigned char *iv, EVP_CIPHER_CTX *cipher, EVP_MAC_CTX *mac,
			      struct lb_tls_ticket_key *key)
{
	bool fresh;

	/* 0 tells OpenSSL to do a full handshake. The ticket is from elsewhere, or too old. */
	if (!tls_key_to_decrypt(tls, name, key, &fresh))
		return 0;
	if (EVP_DecryptInit_ex2(cipher, EVP_aes_256_cbc(), key->aes, iv, NULL) != 1 ||
	    !tls_set_mac(mac, key))
		return -1;
	return fresh ? 1 : 2;
}

static int tls_on_ticket(SSL *ssl, unsigned char *name, unsigned char *iv, EVP_CIPHER_CTX *cipher,
			 EVP_MAC_CTX *mac, int encrypting)
{
	struct lb_tls *tls = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
	struct lb_tls_ticket_key key;
	int r = encrypting ? tls_encrypt_ticket(tls, name, iv, cipher, mac, &key)
			   : tls_decrypt_ticket(tls, name, iv, cipher, mac, &key);

	OPENSSL_cleanse(&key, sizeof(key));
	return r;
}

/* --- creation --------------------------------------------------------------------------------- */

/*
 * Computes a digest of what clients are asked for, as far as that matters for resuming a session.
 * It covers the contents of the files with authorities and revoked certificates, because tickets
 * outlive a reload that changes these files.
 */
static int tls_digest_context(struct lb_tls *tls, const struct lb_rule_config *rule)
{
	const char *const files[] = {rule->tls.client_ca, rule->tls.client_crl};
	struct {
		unsigned char files[LB_FILES_DIGEST_BYTES], name[32];
		int auth;
		uint32_t depth;
	} asked;
	/* Older releases know no depth. Without it, their nodes and this one share tickets. */
	size_t size = rule->tls.policy.verify_depth == DEPTH_DEFAULT
			      ? offsetof(__typeof__(asked), depth)
			      : sizeof(asked);

	memset(&asked, 0, sizeof(asked));
	asked.auth = (int)rule->tls.client_auth;
	asked.depth = rule->tls.policy.verify_depth;
	if (lb_tls_file_digest_for_tickets(files, LB_ARRAY_SIZE(files), asked.files) ||
	    EVP_Digest(rule->name, strlen(rule->name), asked.name, NULL, EVP_sha256(), NULL) != 1 ||
	    EVP_Digest(&asked, size, tls->context, NULL, EVP_sha256(), NULL) != 1)
		return -ENOMEM;
	return 0;
}

static void tls_set_tickets(SSL_CTX *ctx, const struct lb_tls_config *config)
{
	/* Sessions in tickets need no memory here, so the cache is only for the other clients. */
	SSL_CTX_set_session_cache_mode(ctx, config->session_cache ? SSL_SESS_CACHE_SERVER
								  : SSL_SESS_CACHE_OFF);
	SSL_CTX_sess_set_cache_size(ctx, config->session_cache);
	SSL_CTX_set_timeout(ctx, (long)(config->session_lifetime_ms / 1000));
	lb_tls_resumption_limit(ctx);
	/* OpenSSL must not send tickets by itself: see lb_tls_give_ticket(). */
	SSL_CTX_set_num_tickets(ctx, 0);
	if (config->session_tickets)
		SSL_CTX_set_tlsext_ticket_key_evp_cb(ctx, tls_on_ticket);
	else
		SSL_CTX_set_options(ctx, SSL_OP_NO_TICKET);
}

static int tls_ask_clients(SSL_CTX *ctx, const struct lb_tls_trust *trust,
			   const struct lb_tls_config *config)
{
	STACK_OF(X509_NAME) *names = lb_tls_trust_names(trust);

	if (!names)
		return -ENOMEM;
	SSL_CTX_set_client_CA_list(ctx, names);
	SSL_CTX_set1_cert_store(ctx, trust->store);
	SSL_CTX_set_verify(ctx,
			   SSL_VERIFY_PEER | (config->client_auth == LB_CLIENT_AUTH_REQUIRED
						      ? SSL_VERIFY_FAIL_IF_NO_PEER_CERT
						      : 0),
			   NULL);
	return 0;
}

static int tls_make_context(struct lb_tls *tls, const struct lb_tls_config *config,
			    struct lb_tls_problem *problem)
{
	SSL_CTX *ctx = lb_tls_context_new(TLS_server_method());
	int err;

	tls->ctx = ctx;
	if (!ctx || SSL_CTX_set_session_id_context(ctx, tls->context, sizeof(tls->context)) != 1)
		return -ENOMEM;
	SSL_CTX_set_app_data(ctx, tls);
	tls_set_tickets(ctx, config);
	SSL_CTX_set_client_hello_cb(ctx, tls_on_hello, tls);
	SSL_CTX_set_tlsext_servername_callback(ctx, tls_on_name);
	if (tls->alpn.size)
		SSL_CTX_set_alpn_select_cb(ctx, tls_on_alpn, tls);
	problem->item = SIZE_MAX;
	err = lb_tls_policy_for_clients(ctx, config, problem);
	if (!err)
		err = lb_tls_rule_files_get(&tls->files, ctx, config, problem);
	if (err)
		return err;
	lb_tls_cache_hold(tls->files);
	lb_tls_certificates_use(&tls->files->certificates, ctx);
	return tls->files->trust ? tls_ask_clients(ctx, tls->files->trust, config) : 0;
}

/*
 * Chooses the ticket keys: those that all nodes derive from <secrets>, those of <old>, or new ones.
 */
static int tls_choose_tickets(struct lb_tls *tls, const struct lb_tls_config *config,
			      const struct lb_tls *old, struct lb_tls_secrets *secrets)
{
	if (config->share_tickets && secrets)
		tls->secrets = secrets;
	else if (old && old->tickets)
		tls->tickets = lb_tls_tickets_hold(old->tickets);
	else
		return lb_tls_tickets_new(&tls->tickets, lb_clock_ms());
	return 0;
}

static void tls_free_owing(void *parent, void *ptr, CRYPTO_EX_DATA *ad, int idx, long argl,
			   void *argp)
{
	struct lb_tls *tls = ptr;

	lb_tls_free(&tls);
}

static void tls_free_asked(void *parent, void *ptr, CRYPTO_EX_DATA *ad, int idx, long argl,
			   void *argp)
{
	free(ptr);
}

static void tls_find_index(void)
{
	asked_index = SSL_get_ex_new_index(0, NULL, NULL, NULL, tls_free_asked);
	owing_index = SSL_get_ex_new_index(0, NULL, NULL, NULL, tls_free_owing);
}

int lb_tls_new(struct lb_tls **ret, const struct lb_rule_config *rule, const struct lb_tls *old,
	       struct lb_tls_secrets *secrets, struct lb_tls_problem *problem)
{
	LB_AUTO(lb_tls_free) struct lb_tls *tls = calloc(1, sizeof(*tls));
	LB_TLS_LOAD(load);
	int err;

	if (!tls)
		return -ENOMEM;
	tls->holders = 1;
	tls->gives_tickets = rule->tls.session_tickets || rule->tls.session_cache;
	tls->other_alpn = rule->tls.other_alpn;
	pthread_once(&once, tls_find_index);
	err = owing_index < 0 || asked_index < 0
		      ? -ENOMEM
		      : lb_tls_alpn_init(&tls->alpn, rule->tls.alpn, rule->tls.alpn_count);
	if (!err)
		err = tls_digest_context(tls, rule);
	if (!err)
		err = tls_choose_tickets(tls, &rule->tls, old, secrets);
	if (err == -EIO)
		lb_tls_context_complain(problem, "session_tickets", "no random keys");
	if (!err)
		err = tls_make_context(tls, &rule->tls, problem);
	if (err)
		return err;
	*ret = LB_TAKE_PTR(tls);
	return 0;
}

struct lb_tls *lb_tls_hold(struct lb_tls *tls)
{
	__atomic_fetch_add(&tls->holders, 1, __ATOMIC_RELAXED);
	return tls;
}

void lb_tls_free(struct lb_tls **ptls)
{
	struct lb_tls *tls = *ptls;

	if (!tls)
		return;
	*ptls = NULL;
	if (__atomic_sub_fetch(&tls->holders, 1, __ATOMIC_ACQ_REL))
		return;
	SSL_CTX_free(tls->ctx);
	lb_tls_cache_drop(tls->files);
	lb_tls_tickets_free(&tls->tickets);
	free(tls->alpn.list);
	free(tls);
}

SSL *lb_tls_accept(struct lb_tls *tls, int fd)
{
	SSL *ssl = SSL_new(tls->ctx);

	if (!ssl || SSL_set_fd(ssl, fd) != 1) {
		SSL_free(ssl);
		return NULL;
	}
	SSL_set_accept_state(ssl);
	/* If there is no memory to note that a ticket is due, the client gets none. */
	if (tls->gives_tickets && !SSL_set_ex_data(ssl, owing_index, lb_tls_hold(tls)))
		lb_tls_free(&tls);
	return ssl;
}

static bool tls_context_of_name(const struct lb_tls *tls, const char *name,
				unsigned char ret[LB_TLS_CONTEXT_BYTES])
{
	unsigned char both[LB_TLS_CONTEXT_BYTES + UINT8_MAX];
	size_t len = strnlen(name, UINT8_MAX);

	memcpy(both, tls->context, sizeof(tls->context));
	memcpy(both + sizeof(tls->context), name, len);
	return EVP_Digest(both, sizeof(tls->context) + len, ret, NULL, EVP_sha256(), NULL) == 1;
}

int lb_tls_bind_to_name(const struct lb_tls *tls, SSL *ssl, const char *name)
{
	unsigned char context[LB_TLS_CONTEXT_BYTES];

	if (!tls_context_of_name(tls, name, context) ||
	    SSL_set_session_id_context(ssl, context, sizeof(context)) != 1)
		return -ENOMEM;
	return 0;
}

bool lb_tls_asks_no_more(const struct lb_tls *tls, const struct lb_tls *than)
{
	return SSL_CTX_get_verify_mode(tls->ctx) == SSL_VERIFY_NONE ||
	       !memcmp(tls->context, than->context, sizeof(tls->context));
}

/* Whether <tls> asks clients for the same as the context of the handshake of <ssl> did. */
static bool tls_asks_the_same(const struct lb_tls *tls, const SSL *ssl, const char *name)
{
	unsigned char bound[LB_TLS_CONTEXT_BYTES];
	unsigned int len;
	const unsigned char *had = SSL_SESSION_get0_id_context(SSL_get_session(ssl), &len);

	return len == sizeof(bound) &&
	       (!memcmp(had, tls->context, len) ||
		(tls_context_of_name(tls, name, bound) && !memcmp(had, bound, len)));
}

/* Verifies the certificate of the client of <ssl> as a handshake with <tls> would. */
static bool tls_verify_again(const struct lb_tls *tls, const SSL *ssl)
{
	X509_STORE_CTX *check = X509_STORE_CTX_new();
	bool good = check &&
		    X509_STORE_CTX_init(check, SSL_CTX_get_cert_store(tls->ctx),
					SSL_get0_peer_certificate(ssl),
					SSL_get_peer_cert_chain(ssl)) == 1 &&
		    X509_STORE_CTX_set_default(check, "ssl_client") == 1;

	if (good) {
		X509_VERIFY_PARAM *param = X509_STORE_CTX_get0_param(check);

		X509_VERIFY_PARAM_set_auth_level(param, SSL_CTX_get_security_level(tls->ctx));
		good = X509_VERIFY_PARAM_set1(param, SSL_CTX_get0_param(tls->ctx)) == 1 &&
		       X509_verify_cert(check) == 1;
	}
	X509_STORE_CTX_free(check);
	ERR_clear_error();
	return good;
}

bool lb_tls_accepts_client(const struct lb_tls *tls, const SSL *ssl, const char *name)
{
	int mode = SSL_CTX_get_verify_mode(tls->ctx);

	if (mode == SSL_VERIFY_NONE || tls_asks_the_same(tls, ssl, name))
		return true;
	return SSL_get0_peer_certificate(ssl) ? tls_verify_again(tls, ssl)
					      : !(mode & SSL_VERIFY_FAIL_IF_NO_PEER_CERT);
}

bool lb_tls_owes_ticket(const SSL *ssl)
{
	return SSL_version(ssl) >= TLS1_3_VERSION && SSL_get_ex_data(ssl, owing_index);
}

int lb_tls_give_ticket(SSL *ssl)
{
	struct lb_tls *tls = SSL_is_server(ssl) ? SSL_get_ex_data(ssl, owing_index) : NULL;
	int r = 1;

	if (!tls)
		return 1;
	/* Before TLS 1.3 the ticket is part of the handshake. */
	if (SSL_version(ssl) >= TLS1_3_VERSION) {
		/*
		 * SSL_in_init(): an earlier call has begun to send the ticket, but the socket
		 * buffer was full.
		 */
		if (!SSL_in_init(ssl))
			(void)SSL_new_session_ticket(ssl);
		r = SSL_do_handshake(ssl);
	}
	if (r == 1) {
		(void)SSL_set_ex_data(ssl, owing_index, NULL);
		lb_tls_free(&tls);
	}
	return r;
}

int64_t lb_tls_expiry(const struct lb_tls *tls)
{
	return tls->files->certificates.expiry;
}

int64_t lb_tls_staple_end(const struct lb_tls *tls)
{
	return tls->files->certificates.staple_expiry;
}

const struct lb_expiries *lb_tls_expiries(const struct lb_tls *tls)
{
	return &tls->files->expiries;
}

bool lb_tls_has_same_files(const struct lb_tls *tls, const struct lb_tls_config *config)
{
	return !memcmp(tls->files->digest, config->files, sizeof(config->files));
}
