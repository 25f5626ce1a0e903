/* SPDX-License-Identifier: MIT */
/*
 * See backend.h. A session must never be resumed under another server name than its first one,
 * because a resumption does not verify the certificate again.
 */
#include "tls/backend.h"

#include <errno.h>
#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <openssl/err.h>
#include <openssl/x509v3.h>

#include "base/addr.h"
#include "base/cleanup.h"
#include "base/hash.h"
#include "tls/cache.h"
#include "tls/expiry.h"
#include "tls/file.h"
#include "tls/identity.h"
#include "tls/names.h"
#include "tls/policy.h"
#include "tls/resumption.h"
#include "tls/trust.h"

#define SLOTS 256u
/* Length byte and name of a protocol (ALPN). The name has 255 bytes at most. */
#define OFFER_BYTES 256u
/* Host names have 253 characters at most. */
#define NAME_BYTES 256u

/* The last session of a backend. Backends with the same slot replace each other's session. */
struct slot {
	uint64_t key; /* hash of the backend, server name and protocol */
	SSL_SESSION *session;
};

struct lb_backend_tls {
	uint32_t holders; /* atomic */
	char *name;       /* server name to request and verify; NULL: the name of each backend */
	enum lb_send_name send_name;
	bool verify_name;
	bool passes_alpn; /* a backend is offered the protocol of the client */
	SSL_CTX *ctx;
	const struct lb_tls_trust *trust;  /* with a reference; NULL: backends are not verified */
	const struct lb_tls_identity *own; /* with a reference; NULL: there is no `client_cert` */
	struct lb_expiries expiries;
	pthread_mutex_t lock;
	struct slot slots[SLOTS]; /* under the lock */
};

/* Index of the ex_data of an SSL that holds the key of its slot. All contexts share it. */
static pthread_once_t once = PTHREAD_ONCE_INIT;
static int key_index = -1;

static void backend_tls_free_key(void *parent, void *ptr, CRYPTO_EX_DATA *ad, int idx, long argl,
				 void *argp)
{
	free(ptr);
}

static void backend_tls_find_index(void)
{
	key_index = SSL_get_ex_new_index(0, NULL, NULL, NULL, backend_tls_free_key);
}

static struct slot *backend_tls_slot_of(struct lb_backend_tls *tls, uint64_t key)
{
	return &tls->slots[key % SLOTS];
}

/*
 * OpenSSL calls this with a new session, after the handshake or later. Returning 1 keeps the
 * reference to it.
 */
static int backend_tls_keep_session(SSL *ssl, SSL_SESSION *session)
{
	struct lb_backend_tls *tls = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
	const uint64_t *key = SSL_get_ex_data(ssl, key_index);
	struct slot *slot;
	SSL_SESSION *old;

	if (!key || lb_backend_tls_distrust(ssl))
		return 0;
	slot = backend_tls_slot_of(tls, *key);
	pthread_mutex_lock(&tls->lock);
	old = slot->session;
	*slot = (struct slot){.key = *key, .session = session};
	pthread_mutex_unlock(&tls->lock);
	SSL_SESSION_free(old);
	return 1;
}

static void backend_tls_resume(struct lb_backend_tls *tls, SSL *ssl, uint64_t key)
{
	struct slot *slot = backend_tls_slot_of(tls, key);
	SSL_SESSION *session = NULL;

	pthread_mutex_lock(&tls->lock);
	if (slot->key == key && slot->session && SSL_SESSION_up_ref(slot->session))
		session = slot->session;
	pthread_mutex_unlock(&tls->lock);
	if (!session)
		return;
	/* If the backend refuses the session, a full handshake follows. */
	if (SSL_SESSION_is_resumable(session) && !lb_tls_resumption_has_ended(session))
		(void)SSL_set_session(ssl, session);
	SSL_SESSION_free(session);
}

static struct lb_tls_trust_files backend_tls_trust_files(const struct lb_backend_tls_config *config)
{
	return (struct lb_tls_trust_files){"ca", config->ca, "crl", config->crl};
}

static int backend_tls_read_trust(struct lb_backend_tls *tls,
				  const struct lb_backend_tls_config *config,
				  struct lb_tls_problem *problem)
{
	const struct lb_tls_trust_files files = backend_tls_trust_files(config);
	int err = lb_tls_trust_get(&tls->trust, &files, problem);

	if (err)
		return err;
	lb_tls_cache_hold(tls->trust);
	return lb_expiry_add_trust(&tls->expiries, tls->trust, LB_EXPIRY_BACKENDS, files.ca,
				   files.crl);
}

/* Reads the files of <config>. The certificate must meet the security level of <ctx>. */
static int backend_tls_read_files(struct lb_backend_tls *tls, SSL_CTX *ctx,
				  const struct lb_backend_tls_config *config, bool verify,
				  struct lb_tls_problem *problem)
{
	const struct lb_tls_identity_files files = {"client_cert", config->client_cert,
						    "client_key", config->client_key};
	int err = verify ? backend_tls_read_trust(tls, config, problem) : 0;

	if (err || !files.cert)
		return err;
	err = lb_tls_identity_get(&tls->own, ctx, &files, problem);
	if (err)
		return err;
	lb_tls_cache_hold(tls->own);
	return lb_expiry_add_identity(&tls->expiries, tls->own, LB_EXPIRY_BACKENDS, files.cert_key,
				      SIZE_MAX, files.cert);
}

static int backend_tls_use_files(struct lb_backend_tls *tls)
{
	const struct lb_tls_identity *own = tls->own;

	if (tls->trust) {
		SSL_CTX_set1_cert_store(tls->ctx, tls->trust->store);
		SSL_CTX_set_verify(tls->ctx, SSL_VERIFY_PEER, NULL);
		lb_tls_resumption_limit(tls->ctx);
	}
	if (own && SSL_CTX_use_cert_and_key(tls->ctx, own->cert, own->key, own->chain, 1) != 1)
		return -ENOMEM;
	return 0;
}

bool lb_backend_tls_trusts_nobody(const struct lb_backend_tls *tls)
{
	return tls->trust && !tls->trust->authorities;
}

/* Makes every connection offer the protocols of `alpn`. */
static int backend_tls_set_alpn(struct lb_backend_tls *tls,
				const struct lb_backend_tls_config *config)
{
	struct lb_tls_alpn alpn;
	int err = lb_tls_alpn_init(&alpn, config->alpn, config->alpn_count);

	tls->passes_alpn = !config->alpn_count && !config->no_alpn;
	if (!err && SSL_CTX_set_alpn_protos(tls->ctx, alpn.list, alpn.size))
		err = -ENOMEM;
	free(alpn.list);
	return err;
}

/* NULL: there is no memory. */
static struct lb_backend_tls *backend_tls_allocate(void)
{
	struct lb_backend_tls *tls = calloc(1, sizeof(*tls));

	if (!tls)
		return NULL;
	tls->holders = 1;
	pthread_mutex_init(&tls->lock, NULL);
	return tls;
}

int lb_backend_tls_new(struct lb_backend_tls **ret, const struct lb_backend_tls_config *config,
		       bool verify, struct lb_tls_problem *problem)
{
	LB_AUTO(lb_backend_tls_free) struct lb_backend_tls *tls = backend_tls_allocate();
	LB_TLS_LOAD(load);
	int err;

	if (!tls)
		return -ENOMEM;
	tls->name = config->name ? strdup(config->name) : NULL;
	tls->send_name = config->send_name;
	tls->verify_name = config->verify_name;
	tls->ctx = lb_tls_context_new(TLS_client_method());
	pthread_once(&once, backend_tls_find_index);
	if (!tls->ctx || key_index < 0 || (config->name && !tls->name))
		return -ENOMEM;
	SSL_CTX_set_app_data(tls->ctx, tls);
	SSL_CTX_set_session_cache_mode(tls->ctx,
				       SSL_SESS_CACHE_CLIENT | SSL_SESS_CACHE_NO_INTERNAL);
	if (config->resume)
		SSL_CTX_sess_set_new_cb(tls->ctx, backend_tls_keep_session);
	err = lb_tls_policy_for_backends(tls->ctx, &config->policy, problem);
	if (!err)
		err = backend_tls_set_alpn(tls, config);
	if (!err)
		err = backend_tls_read_files(tls, tls->ctx, config, verify, problem);
	if (!err)
		err = backend_tls_use_files(tls);
	if (err)
		return err;
	*ret = LB_TAKE_PTR(tls);
	return 0;
}

int lb_backend_tls_try(struct lb_backend_tls **ret, const struct lb_backend_tls_config *config,
		       struct lb_tls_problem *problem)
{
	LB_AUTO(lb_backend_tls_free) struct lb_backend_tls *tls = backend_tls_allocate();
	LB_TLS_LOAD(load);
	SSL_CTX *ctx = NULL;
	int err = tls ? lb_tls_policy_try_for_backends(&ctx, &config->policy, problem) : -ENOMEM;

	if (!err)
		err = backend_tls_read_files(tls, ctx, config, !config->ignore_verify, problem);
	if (err)
		return err;
	*ret = LB_TAKE_PTR(tls);
	return 0;
}

struct lb_backend_tls *lb_backend_tls_hold(struct lb_backend_tls *tls)
{
	__atomic_fetch_add(&tls->holders, 1, __ATOMIC_RELAXED);
	return tls;
}

void lb_backend_tls_free(struct lb_backend_tls **ptls)
{
	struct lb_backend_tls *tls = *ptls;

	if (!tls)
		return;
	*ptls = NULL;
	if (__atomic_sub_fetch(&tls->holders, 1, __ATOMIC_ACQ_REL))
		return;
	for (size_t i = 0; i < SLOTS; i++)
		SSL_SESSION_free(tls->slots[i].session);
	SSL_CTX_free(tls->ctx);
	lb_tls_cache_drop(tls->trust);
	lb_tls_cache_drop(tls->own);
	lb_expiries_fini(&tls->expiries);
	pthread_mutex_destroy(&tls->lock);
	free(tls->name);
	free(tls);
}

int lb_backend_tls_digest(const struct lb_backend_tls_config *config,
			  uint8_t digest[LB_FILES_DIGEST_BYTES])
{
	const struct lb_tls_trust_files trust = backend_tls_trust_files(config);
	const char *const own[] = {config->client_cert, config->client_key};
	LB_TLS_LOAD(load);
	int err;

	memset(digest, 0, LB_FILES_DIGEST_BYTES);
	err = config->ignore_verify ? 0 : lb_tls_trust_digest(&trust, digest);
	return err ?: lb_tls_file_digest_more(own, LB_ARRAY_SIZE(own), digest);
}

bool lb_backend_tls_has_same_files(const struct lb_backend_tls_config *config)
{
	uint8_t now[LB_FILES_DIGEST_BYTES];

	return !lb_backend_tls_digest(config, now) && !memcmp(now, config->files, sizeof(now));
}

const struct lb_expiries *lb_backend_tls_expiries(const struct lb_backend_tls *tls)
{
	return &tls->expiries;
}

static const char *backend_tls_name_of(const struct lb_backend_tls *tls,
				       const struct lb_backend_config *b)
{
	if (tls->name)
		return tls->name;
	return b->tls_name ? b->tls_name : b->host;
}

/* A server name and what is done with it. */
struct server_name {
	const char *text;
	bool is_sent, is_verified;
};

static struct server_name backend_tls_own_name(const struct lb_backend_tls *tls, const char *text)
{
	return (struct server_name){text, tls->send_name == LB_SEND_NAME_OWN, tls->verify_name};
}

/* An IP address is verified as an address, and never requested (RFC 6066, 3). */
static bool backend_tls_set_name(SSL *ssl, struct server_name name)
{
	X509_VERIFY_PARAM *param = SSL_get0_param(ssl);

	if (X509_VERIFY_PARAM_set1_ip_asc(param, name.text) == 1)
		return name.is_verified || X509_VERIFY_PARAM_set1_ip(param, NULL, 0) == 1;
	ERR_clear_error();
	X509_VERIFY_PARAM_set_hostflags(param, X509_CHECK_FLAG_NO_PARTIAL_WILDCARDS);
	return (!name.is_verified || X509_VERIFY_PARAM_set1_host(param, name.text, 0) == 1) &&
	       (!name.is_sent || SSL_set_tlsext_host_name(ssl, name.text) == 1);
}

/*
 * Writes the protocol (ALPN) that <ssl> has agreed on to <offer>: a length byte, then the name.
 * Length 0: none. Returns the number of bytes written.
 */
static size_t backend_tls_agreed_on(const SSL *ssl, unsigned char offer[OFFER_BYTES])
{
	const unsigned char *name = NULL;
	unsigned int len = 0;

	if (ssl)
		SSL_get0_alpn_selected(ssl, &name, &len);
	offer[0] = (unsigned char)len;
	if (len)
		memcpy(offer + 1, name, len);
	return 1 + len;
}

bool lb_backend_tls_offers_clients_protocol(const struct lb_backend_tls *tls, const SSL *client)
{
	unsigned char offer[OFFER_BYTES];

	return tls->passes_alpn && backend_tls_agreed_on(client, offer) > 1;
}

bool lb_backend_tls_agrees(const SSL *ssl, const SSL *client)
{
	const struct lb_backend_tls *tls = SSL_CTX_get_app_data(SSL_get_SSL_CTX(ssl));
	unsigned char offered[OFFER_BYTES], taken[OFFER_BYTES];
	size_t size = backend_tls_agreed_on(client, offered);

	if (!tls->passes_alpn)
		return true;
	if (backend_tls_agreed_on(ssl, taken) > 1)
		return !memcmp(taken, offered, size);
	/*
	 * A backend that selects no protocol speaks its usual one, which is never HTTP/2 (RFC 9113,
	 * 3.2).
	 */
	return size != 3 || memcmp(offered, "\2h2", 3) != 0;
}

static uint64_t backend_tls_key_of(const struct lb_addr *addr, struct server_name name,
				   const unsigned char *offer)
{
	char text[LB_ADDR_STR_MAX + sizeof("/00/") + NAME_BYTES + OFFER_BYTES];
	int n;

	n = snprintf(text, LB_ADDR_STR_MAX, "%s", lb_addr_format(addr, (char[LB_ADDR_STR_MAX]){0}));
	n += snprintf(text + n, sizeof(text) - (size_t)n, "/%d%d%s/%.*s", name.is_sent,
		      name.is_verified, name.text, offer[0], offer + 1);
	return lb_hash(text, (size_t)n);
}

/*
 * <server> may have a dot at its end: that of a host, which is looked up as it stands then. <offer>
 * has <size> bytes: the length of a protocol's name, then the name.
 */
static SSL *backend_tls_open(struct lb_backend_tls *tls, int fd, const struct lb_addr *addr,
			     struct server_name server, const unsigned char *offer, size_t size)
{
	char name[NAME_BYTES];
	uint64_t *key = malloc(sizeof(*key));
	SSL *ssl = SSL_new(tls->ctx);

	if (!key || !ssl || !SSL_set_ex_data(ssl, key_index, key)) {
		free(key);
		SSL_free(ssl);
		return NULL;
	}
	snprintf(name, sizeof(name), "%.*s", (int)lb_tls_name_length(server.text), server.text);
	server.text = name;
	*key = backend_tls_key_of(addr, server, offer);
	/* SSL_set_alpn_protos() returns 0 on success, unlike the calls after it. */
	if ((size > 1 && SSL_set_alpn_protos(ssl, offer, (unsigned int)size)) ||
	    !backend_tls_set_name(ssl, server) || SSL_set_fd(ssl, fd) != 1) {
		SSL_free(ssl);
		return NULL;
	}
	SSL_set_connect_state(ssl);
	backend_tls_resume(tls, ssl, *key);
	return ssl;
}

const char *lb_backend_tls_clients_name(const struct lb_backend_tls *tls, const SSL *client)
{
	const char *asked = client ? SSL_get_servername(client, TLSEXT_NAMETYPE_host_name) : NULL;

	/* To OpenSSL, an empty name means any name, and ".parent" any name below that. */
	if (tls->send_name != LB_SEND_NAME_CLIENT || !asked || !*asked || *asked == '.')
		return NULL;
	return asked;
}

SSL *lb_backend_tls_open(struct lb_backend_tls *tls, int fd, const struct lb_backend_config *b,
			 const struct lb_addr *addr, const SSL *client)
{
	unsigned char offer[OFFER_BYTES];
	size_t size = backend_tls_agreed_on(tls->passes_alpn ? client : NULL, offer);
	struct server_name name = backend_tls_own_name(tls, backend_tls_name_of(tls, b));
	const char *asked = lb_backend_tls_clients_name(tls, client);

	if (asked)
		name = (struct server_name){asked, .is_sent = true, .is_verified = true};
	return backend_tls_open(tls, fd, addr, name, offer, size);
}

SSL *lb_backend_tls_open_check(struct lb_backend_tls *tls, int fd, const struct lb_addr *addr,
			       const char *name, const char *protocol)
{
	unsigned char offer[OFFER_BYTES] = {0};
	size_t len = protocol ? strnlen(protocol, OFFER_BYTES - 1) : 0;

	offer[0] = (unsigned char)len;
	if (len)
		memcpy(offer + 1, protocol, len);
	return backend_tls_open(tls, fd, addr, backend_tls_own_name(tls, name), offer, 1 + len);
}

void lb_backend_tls_defer_trust(SSL *ssl)
{
	SSL_set_verify(ssl, SSL_VERIFY_NONE, NULL);
}

const char *lb_backend_tls_distrust(const SSL *ssl)
{
	long result = SSL_get_verify_result(ssl);

	if (SSL_CTX_get_verify_mode(SSL_get_SSL_CTX(ssl)) == SSL_VERIFY_NONE)
		return NULL;
	if (!SSL_get0_peer_certificate(ssl))
		return "no certificate";
	return result == X509_V_OK ? NULL : X509_verify_cert_error_string(result);
}

bool lb_backend_tls_rejects_certificate(const SSL *ssl)
{
	return SSL_get_verify_mode(ssl) != SSL_VERIFY_NONE &&
	       SSL_get_verify_result(ssl) != X509_V_OK;
}
