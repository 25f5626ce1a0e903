/* SPDX-License-Identifier: MIT */
/* See rule_files.h. The id must have every key of the block that rule_files_make() reads. */
#include "tls/rule_files.h"

#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "config/tls_files.h"
#include "tls/cache.h"
#include "tls/file.h"
#include "tls/trust.h"

struct reading {
	SSL_CTX *ctx;
	const struct lb_tls_config *config;
	struct lb_tls_problem *problem;
};

static int rule_files_read_trust(struct lb_tls_rule_files *f, const struct reading *r)
{
	const struct lb_tls_trust_files files = {"client_ca", r->config->client_ca, "client_crl",
						 r->config->client_crl};
	int err;

	if (!files.ca || r->config->client_auth == LB_CLIENT_AUTH_NONE)
		return 0;
	err = lb_tls_trust_get(&f->trust, &files, r->problem);
	if (err)
		return err;
	lb_tls_cache_hold(f->trust);
	return lb_expiry_add_trust(&f->expiries, f->trust, LB_EXPIRY_CLIENTS, files.ca, files.crl);
}

static int rule_files_make(void *object, const void *arg)
{
	struct lb_tls_rule_files *f = object;
	const struct reading *r = arg;
	const char *const paths[] = {r->config->client_ca, r->config->client_crl,
				     lb_config_dhparam_file(r->config)};
	int err = lb_tls_certificates_load(&f->certificates, r->ctx, r->config, &f->expiries,
					   r->problem);

	err = err ?: rule_files_read_trust(f, r);
	memcpy(f->digest, f->certificates.digest, sizeof(f->digest));
	return err ?: lb_tls_file_digest_more(paths, LB_ARRAY_SIZE(paths), f->digest);
}

static void rule_files_fini(void *object)
{
	struct lb_tls_rule_files *f = object;

	lb_tls_certificates_fini(&f->certificates);
	lb_tls_cache_drop(f->trust);
	lb_expiries_fini(&f->expiries);
}

static void rule_files_name_entry(struct lb_tls_cache_id *id, const struct lb_certificate_config *c)
{
	lb_tls_cache_id_add_text(id, c->cert);
	lb_tls_cache_id_add_text(id, c->key);
	lb_tls_cache_id_add_text(id, c->ocsp);
	lb_tls_cache_id_add_number(id, c->names_count);
	for (size_t i = 0; i < c->names_count; i++)
		lb_tls_cache_id_add_text(id, c->names[i]);
}

int lb_tls_rule_files_get(const struct lb_tls_rule_files **ret, SSL_CTX *ctx,
			  const struct lb_tls_config *config, struct lb_tls_problem *problem)
{
	static const struct lb_tls_cache_kind kind = {sizeof(**ret), true, rule_files_make,
						      rule_files_fini};
	const struct lb_certificate_config own = lb_config_own_certificate(config);
	LB_AUTO(lb_tls_cache_id_fini) struct lb_tls_cache_id id = {0};
	const struct reading r = {ctx, config, problem};
	int err;

	lb_tls_cache_id_add_number(&id, (size_t)SSL_CTX_get_security_level(ctx));
	lb_tls_cache_id_add_number(&id, config->strict_sni);
	lb_tls_cache_id_add_number(&id, config->ocsp_optional);
	lb_tls_cache_id_add_number(&id, config->client_auth);
	lb_tls_cache_id_add_text(&id, config->client_ca);
	lb_tls_cache_id_add_text(&id, config->client_crl);
	lb_tls_cache_id_add_text(&id, lb_config_dhparam_file(config));
	rule_files_name_entry(&id, &own);
	for (size_t i = 0; i < config->certificates_count; i++)
		rule_files_name_entry(&id, &config->certificates[i]);
	if (id.has_failed)
		return -ENOMEM;
	*ret = lb_tls_cache_get(&kind, id.bytes, id.size, &r, &err);
	return err;
}
