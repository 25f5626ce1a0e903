/* SPDX-License-Identifier: MIT */
/* What is parsed again, what is shared, and when it is freed. OpenSSL's allocations are counted. */
#include "tls/cache.h"

#include <errno.h>
#include <ftw.h>
#include <setjmp.h>
#include <stdarg.h>
#include <string.h>
#include <sys/stat.h>

#include <cmocka.h>
#include <openssl/pem.h>

#include "config/load.h"
#include "tls/check.h"
#include "tls/identity.h"
#include "tls/tls.h"
#include "tls/trust.h"

#define MANY 100

static char folder[] = "/tmp/lb-tls-cache-XXXXXX";
static struct lb_tls_problem problem;
static SSL_CTX *ctx;
static size_t allocations, keys_freed;
static int key_index;

static void *count_malloc(size_t size, const char *file, int line)
{
	allocations++;
	return malloc(size);
}

static void count_key(void *key, void *mark, CRYPTO_EX_DATA *ad, int idx, long argl, void *argp)
{
	keys_freed += mark != NULL;
}

/* Writes a certificate with a new key to each of the files. <twin> may be NULL. */
static void issue(const char *path, const char *twin)
{
	const char *const paths[] = {path, twin};
	EVP_PKEY *key = EVP_PKEY_Q_keygen(NULL, NULL, "EC", "P-256");
	X509 *cert = X509_new();

	X509_gmtime_adj(X509_getm_notBefore(cert), 0);
	X509_gmtime_adj(X509_getm_notAfter(cert), 100 * 86400);
	X509_set_pubkey(cert, key);
	assert_true(X509_sign(cert, key, EVP_sha256()));
	for (size_t i = 0; i < LB_ARRAY_SIZE(paths) && paths[i]; i++) {
		LB_AUTO_FCLOSE FILE *f = fopen(paths[i], "w");

		assert_true(PEM_write_X509(f, cert));
		assert_true(PEM_write_PrivateKey(f, key, NULL, NULL, 0, NULL, NULL));
	}
	X509_free(cert);
	EVP_PKEY_free(key);
}

/* NULL: it is refused. */
static const struct lb_tls_identity *get(const char *path)
{
	const struct lb_tls_identity_files files = {"cert", path, "key", NULL};
	const struct lb_tls_identity *id = NULL;

	(void)lb_tls_identity_get(&id, ctx, &files, &problem);
	return id;
}

/* Gets the identity in a load of its own, and takes a reference. */
static const struct lb_tls_identity *hold(const char *path)
{
	LB_TLS_LOAD(load);
	const struct lb_tls_identity *id = get(path);

	assert_non_null(id);
	lb_tls_cache_hold(id);
	return id;
}

static void equal_files_are_shared_until_one_changes(void **state)
{
	const struct lb_tls_identity *first, *twin, *renewed;

	issue("a", "b");
	first = hold("a");
	twin = hold("b");
	issue("a", NULL);
	renewed = hold("a");
	assert_ptr_equal(first, twin);
	assert_int_not_equal(X509_cmp(first->cert, renewed->cert), 0);
	lb_tls_cache_drop(first);
	lb_tls_cache_drop(twin);
	lb_tls_cache_drop(renewed);
}

static void a_load_sees_one_state_of_a_file(void **state)
{
	LB_TLS_LOAD(load);
	const struct lb_tls_identity *first;

	issue("a", NULL);
	first = get("a");
	issue("a", NULL);
	assert_non_null(first);
	assert_ptr_equal(get("a"), first);
}

static void a_key_is_freed_with_its_last_use(void **state)
{
	const struct lb_tls_identity *used;
	struct lb_tls_load load;

	issue("a", NULL);
	issue("b", NULL);
	keys_freed = 0;
	load = lb_tls_load_begin();
	used = hold("a");
	EVP_PKEY_set_ex_data(used->key, key_index, &keys_freed);
	EVP_PKEY_set_ex_data(get("b")->key, key_index, &keys_freed);
	assert_int_equal(keys_freed, 0);
	lb_tls_load_end(&load);
	assert_int_equal(keys_freed, 1);
	lb_tls_cache_drop(used);
	assert_int_equal(keys_freed, 2);
}

static void a_higher_security_level_is_checked_again(void **state)
{
	const int level = SSL_CTX_get_security_level(ctx);
	LB_TLS_LOAD(load);

	issue("a", NULL);
	assert_non_null(get("a"));
	SSL_CTX_set_security_level(ctx, 5);
	assert_null(get("a"));
	SSL_CTX_set_security_level(ctx, level);
	assert_string_equal(problem.text, "a: OpenSSL refuses it: ee key too small");
}

static void authorities_are_shared_by_content(void **state)
{
	const struct lb_tls_trust *trust[3];
	const char *const paths[] = {"a", "b", "c"};
	LB_TLS_LOAD(load);

	issue("a", "b");
	issue("c", NULL);
	for (size_t i = 0; i < LB_ARRAY_SIZE(paths); i++) {
		const struct lb_tls_trust_files files = {"ca", paths[i], "crl", NULL};

		assert_int_equal(lb_tls_trust_get(&trust[i], &files, &problem), 0);
	}
	assert_ptr_equal(trust[0], trust[1]);
	assert_ptr_not_equal(trust[0], trust[2]);
	/* A file of revocation lists counts, even one that cannot be read. */
	assert_int_equal(lb_tls_trust_get(&trust[0],
					  &(struct lb_tls_trust_files){"ca", "a", "crl", "none"},
					  &problem),
			 -EINVAL);
}

/* Checks lb.yaml, and replaces *tls by the context of its rule. Returns the allocations. */
static size_t reload(struct lb_tls **tls)
{
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	LB_AUTO(lb_tls_free) struct lb_tls *old = *tls;
	const size_t before = allocations;
	LB_TLS_LOAD(load);

	assert_int_equal(lb_config_load(&config, "lb.yaml", lb_tls_check, &notices), 0);
	assert_int_equal(lb_tls_new(tls, &config->rules[0], old, NULL, &problem), 0);
	assert_true(lb_tls_has_same_files(*tls, &config->rules[0].tls));
	return allocations - before;
}

static void issue_many(size_t count)
{
	for (size_t i = 0; i < count; i++) {
		char path[32];

		snprintf(path, sizeof(path), "many/%zu", i);
		issue(path, NULL);
	}
}

static void one_renewal_costs_a_fraction_of_all(void **state)
{
	LB_AUTO(lb_tls_free) struct lb_tls *tls = NULL;
	FILE *f = fopen("lb.yaml", "w");
	size_t all;

	fputs("rules: [{name: r, listen: ':443', backends: ['10.0.0.1:1'], tls: {cert: many}}]", f);
	fclose(f);
	issue_many(MANY);
	(void)reload(&tls);
	issue_many(MANY);
	all = reload(&tls);
	issue_many(1);
	assert_in_range(reload(&tls), 1, all / 4);
}

static int begin(void **state)
{
	ctx = lb_tls_context_new(TLS_server_method());
	key_index = EVP_PKEY_get_ex_new_index(0, NULL, NULL, NULL, count_key);
	return !ctx || !mkdtemp(folder) || chdir(folder) || mkdir("many", 0700);
}

static int remove_one(const char *path, const struct stat *st, int type, struct FTW *at)
{
	return remove(path);
}

static int end(void **state)
{
	SSL_CTX_free(ctx);
	return nftw(folder, remove_one, 4, FTW_DEPTH | FTW_PHYS);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(equal_files_are_shared_until_one_changes),
		cmocka_unit_test(a_load_sees_one_state_of_a_file),
		cmocka_unit_test(a_key_is_freed_with_its_last_use),
		cmocka_unit_test(a_higher_security_level_is_checked_again),
		cmocka_unit_test(authorities_are_shared_by_content),
		cmocka_unit_test(one_renewal_costs_a_fraction_of_all),
	};

	if (!CRYPTO_set_mem_functions(count_malloc, NULL, NULL))
		return 1;
	return cmocka_run_group_tests(tests, begin, end);
}
