/* SPDX-License-Identifier: MIT */
/*
 * See policy.h. A new context has the settings of OpenSSL and the host's openssl.cnf. Towards
 * backends they are the default; towards clients the default is stricter.
 */
#include "tls/policy.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <openssl/core_names.h>
#include <openssl/err.h>
#include <openssl/pem.h>

#include "base/cleanup.h"
#include "config/cipher_name.h"
#include "config/tls_files.h"
#include "tls/cache.h"
#include "tls/file.h"

/* Mozilla's intermediate list of 2024 (version 5.7), without DHE: it costs ten times ECDHE. */
#define CIPHERS                                                      \
	"TLS_AES_128_GCM_SHA256:TLS_AES_256_GCM_SHA384:"             \
	"TLS_CHACHA20_POLY1305_SHA256:"                              \
	"ECDHE-ECDSA-AES128-GCM-SHA256:ECDHE-RSA-AES128-GCM-SHA256:" \
	"ECDHE-ECDSA-AES256-GCM-SHA384:ECDHE-RSA-AES256-GCM-SHA384:" \
	"ECDHE-ECDSA-CHACHA20-POLY1305:ECDHE-RSA-CHACHA20-POLY1305"
/* In TLS 1.2, the curve of a client's certificate must be among these too (RFC 8422, 5.1). */
#define GROUPS "X25519:P-256:P-384:P-521:X448"
/*
 * Needs OpenSSL 3.5. The slash makes the first group win for every client that supports it, also
 * if that client has sent a key share only for another one.
 */
#define GROUPS_POST_QUANTUM "X25519MLKEM768/" GROUPS

static int policy_complain(struct lb_tls_problem *problem, const char *key, const char *text)
{
	const char *reason = ERR_reason_error_string(ERR_peek_last_error());

	return lb_tls_context_complain(problem, key, "%s%s%s", text, reason ? ": " : "",
				       reason ? reason : "");
}

static bool policy_is_own(const char *list)
{
	return list && strcmp(list, "system") != 0;
}

/*
 * Appends <word> to *list, which may be NULL. A standard name becomes OpenSSL's own, because
 * OpenSSL 3.0 would skip it. False: there is no memory.
 */
static bool policy_append(char **list, const char *word)
{
	int sign = (int)strspn(word, "!+-");
	const char *command = strchrnul(word, '@'); /* such as @STRENGTH; it needs no separator */
	LB_AUTO_FREE char *name = strndup(word + sign, (size_t)(command - word - sign));
	const char *own = OPENSSL_cipher_name(name);
	char *longer;

	if (!name || asprintf(&longer, "%s%s%.*s%s%s", *list ?: "", *list ? ":" : "", sign, word,
			      strcmp(own, "(NONE)") ? own : name, command) < 0)
		return false;
	free(*list);
	*list = longer;
	return true;
}

/*
 * OpenSSL has separate lists for the cipher suites of TLS 1.3 and all others. The configuration has
 * one list for both.
 */
static int policy_set_ciphers(SSL_CTX *ctx, const char *list, struct lb_tls_problem *problem)
{
	LB_AUTO_FREE char *old = NULL, *suites = NULL, *copy = strdup(list);
	char *rest = copy, *word;

	if (!copy)
		return -ENOMEM;
	while ((word = strsep(&rest, LB_CIPHER_NAME_SEPARATORS)))
		if (*word && !policy_append(lb_cipher_name_is_of_1_3(word) ? &suites : &old, word))
			return -ENOMEM;
	if (old && SSL_CTX_set_cipher_list(ctx, old) != 1)
		return policy_complain(problem, "ciphers", "OpenSSL knows none of these");
	if (suites && SSL_CTX_set_ciphersuites(ctx, suites) != 1)
		return policy_complain(problem, "ciphers",
				       "OpenSSL does not know all of the TLS_ names");
	return 0;
}

static int policy_apply(SSL_CTX *ctx, const struct lb_tls_policy_config *config,
			struct lb_tls_problem *problem)
{
	static const int versions[] = {
		[LB_TLS_VERSION_1_0] = TLS1_VERSION,
		[LB_TLS_VERSION_1_1] = TLS1_1_VERSION,
		[LB_TLS_VERSION_1_2] = TLS1_2_VERSION,
		[LB_TLS_VERSION_1_3] = TLS1_3_VERSION,
	};

	if (config->max_version < config->min_version)
		return lb_tls_context_complain(problem, "max_version", "is older than min_version");
	(void)SSL_CTX_set_min_proto_version(ctx, versions[config->min_version]);
	/* The default keeps a lower limit of openssl.cnf. */
	if (config->max_version != LB_TLS_VERSION_1_3)
		(void)SSL_CTX_set_max_proto_version(ctx, versions[config->max_version]);
	SSL_CTX_set_verify_depth(ctx, (int)config->verify_depth);
	if (policy_is_own(config->groups) && SSL_CTX_set1_groups_list(ctx, config->groups) != 1)
		return policy_complain(problem, "groups", "OpenSSL does not know all of these");
	return policy_is_own(config->ciphers) ? policy_set_ciphers(ctx, config->ciphers, problem)
					      : 0;
}

int lb_tls_policy_for_backends(SSL_CTX *ctx, const struct lb_tls_policy_config *config,
			       struct lb_tls_problem *problem)
{
	return policy_apply(ctx, config, problem);
}

/* Returns the parameters of a group of RFC 7919. NULL: there is no memory. */
static EVP_PKEY *policy_named_dh(const char *name)
{
	OSSL_PARAM params[] = {
		OSSL_PARAM_construct_utf8_string(OSSL_PKEY_PARAM_GROUP_NAME, (char *)name, 0),
		OSSL_PARAM_construct_end(),
	};
	EVP_PKEY_CTX *maker = EVP_PKEY_CTX_new_from_name(NULL, "DH", NULL);
	EVP_PKEY *dh = NULL;

	if (maker && EVP_PKEY_fromdata_init(maker) == 1)
		(void)EVP_PKEY_fromdata(maker, &dh, EVP_PKEY_KEY_PARAMETERS, params);
	EVP_PKEY_CTX_free(maker);
	return dh;
}

static int policy_read_dh(const char *path, EVP_PKEY **ret, struct lb_tls_problem *problem)
{
	const struct lb_tls_file *file = lb_tls_file_get(path);
	LB_AUTO(lb_tls_pem_close) struct lb_tls_pem pem = {0};
	int err = file ? lb_tls_pem_open(&pem, file, "dhparam", problem) : -ENOMEM;
	const unsigned char *at;
	unsigned char *der = NULL;
	long size = 0;

	if (err)
		return err;
	if (PEM_bytes_read_bio(&der, &size, NULL, PEM_STRING_DHPARAMS, pem.bio,
			       lb_tls_pem_no_passphrase, NULL) != 1)
		return lb_tls_pem_complain(&pem, "holds no PEM DH parameters");
	at = der;
	*ret = d2i_KeyParams(EVP_PKEY_DH, NULL, &at, size);
	OPENSSL_free(der);
	return *ret ? 0 : lb_tls_pem_complain(&pem, "the DH parameters are broken");
}

static int policy_set_dh(SSL_CTX *ctx, const struct lb_tls_config *config,
			 struct lb_tls_problem *problem)
{
	const char *path = lb_config_dhparam_file(config);
	EVP_PKEY *dh = NULL;
	int err = 0;

	if (!strcmp(config->dhparam, "auto"))
		return SSL_CTX_set_dh_auto(ctx, 1) == 1 ? 0 : -ENOMEM;
	if (path)
		err = policy_read_dh(path, &dh, problem);
	else
		dh = policy_named_dh(config->dhparam);
	if (!dh)
		return err ?: -ENOMEM;
	if (SSL_CTX_set0_tmp_dh_pkey(ctx, dh) == 1)
		return 0;
	EVP_PKEY_free(dh);
	return policy_complain(problem, "dhparam", "OpenSSL refuses these parameters");
}

int lb_tls_policy_for_clients(SSL_CTX *ctx, const struct lb_tls_config *config,
			      struct lb_tls_problem *problem)
{
	struct lb_tls_policy_config policy = config->policy;
	int err;

	/* A client that puts ChaCha20 first has no AES in its processor, so it gets its way. */
	if (!config->prefer_client_ciphers)
		SSL_CTX_set_options(ctx,
				    SSL_OP_CIPHER_SERVER_PREFERENCE | SSL_OP_PRIORITIZE_CHACHA);
	if (!policy.ciphers)
		policy.ciphers = (char *)CIPHERS;
	if (!policy.groups && SSL_CTX_set1_groups_list(ctx, GROUPS_POST_QUANTUM) != 1) {
		ERR_clear_error();
		policy.groups = (char *)GROUPS;
	}
	err = policy_apply(ctx, &policy, problem);
	return err || !config->dhparam ? err : policy_set_dh(ctx, config, problem);
}

struct trial {
	const struct lb_tls_config *clients; /* NULL: the policy is for backends */
	const struct lb_tls_policy_config *policy;
	struct lb_tls_problem *problem;
};

static int policy_make_trial(void *object, const void *arg)
{
	const struct trial *t = arg;
	SSL_CTX **ctx = object;

	*ctx = lb_tls_context_new(t->clients ? TLS_server_method() : TLS_client_method());
	if (!*ctx)
		return -ENOMEM;
	return t->clients ? lb_tls_policy_for_clients(*ctx, t->clients, t->problem)
			  : lb_tls_policy_for_backends(*ctx, t->policy, t->problem);
}

static void policy_fini_trial(void *object)
{
	SSL_CTX_free(*(SSL_CTX **)object);
}

/* The id has all that OpenSSL may refuse, or that sets the security level. */
static int policy_try(SSL_CTX **ret, const struct trial *t)
{
	static const struct lb_tls_cache_kind kind = {sizeof(SSL_CTX *), true, policy_make_trial,
						      policy_fini_trial};
	LB_AUTO(lb_tls_cache_id_fini) struct lb_tls_cache_id id = {0};
	SSL_CTX **ctx;
	int err;

	lb_tls_cache_id_add_number(&id, !t->clients);
	/* NOLINTNEXTLINE(clang-analyzer-core.NullDereference): each trial has a policy */
	lb_tls_cache_id_add_number(&id, t->policy->min_version);
	lb_tls_cache_id_add_number(&id, t->policy->max_version);
	lb_tls_cache_id_add_text(&id, t->policy->ciphers);
	lb_tls_cache_id_add_text(&id, t->policy->groups);
	lb_tls_cache_id_add_text(&id, t->clients ? t->clients->dhparam : NULL);
	if (id.has_failed)
		return -ENOMEM;
	ctx = lb_tls_cache_get(&kind, id.bytes, id.size, t, &err);
	if (ctx)
		*ret = *ctx;
	return err;
}

int lb_tls_policy_try_for_clients(SSL_CTX **ret, const struct lb_tls_config *config,
				  struct lb_tls_problem *problem)
{
	return policy_try(ret, &(struct trial){config, &config->policy, problem});
}

int lb_tls_policy_try_for_backends(SSL_CTX **ret, const struct lb_tls_policy_config *config,
				   struct lb_tls_problem *problem)
{
	return policy_try(ret, &(struct trial){NULL, config, problem});
}

int lb_tls_alpn_init(struct lb_tls_alpn *alpn, char *const *names, size_t count)
{
	size_t size = 0;

	for (size_t i = 0; i < count; i++)
		size += 1 + strlen(names[i]);
	*alpn = (struct lb_tls_alpn){.list = malloc(size + 1)};
	if (!alpn->list)
		return -ENOMEM;
	for (size_t i = 0; i < count; i++) {
		size_t len = strlen(names[i]);

		alpn->list[alpn->size++] = (unsigned char)len;
		memcpy(&alpn->list[alpn->size], names[i], len);
		alpn->size += (unsigned int)len;
	}
	return 0;
}
