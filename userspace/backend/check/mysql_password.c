/* SPDX-License-Identifier: MIT */
/*
 * See mysql_password.h.
 *
 * https://dev.mysql.com/doc/dev/mysql-server/latest/page_caching_sha2_authentication_exchanges.html
 */
#include "backend/check/mysql_password.h"

#include <openssl/err.h>
#include <openssl/evp.h>
#include <openssl/pem.h>
#include <openssl/rsa.h>

#include "base/cleanup.h"

/* Messages of one byte. */
#define SHA256_WANTS_KEY  1
#define CACHING_WANTS_KEY 2
#define CACHING_ACCEPTED  3
#define CACHING_WANTS_ALL 4 /* the server has not cached the password, and needs all of it */

struct lb_mysql_method {
	const char *name;
	/* Writes the first answer, and returns NULL or an obstacle. NULL: it takes no password. */
	const char *(*prove)(struct lb_answer *a, const char *password,
			     struct lb_mysql_proof *proof);
	size_t blank; /* an answer without a password has this many zeros */
};

/* Writes H(password) XOR H(H(H(password)) and nonce). The methods differ in the order of both. */
static const char *password_scramble(const struct lb_answer *a, const char *password,
				     const EVP_MD *md, bool nonce_first,
				     struct lb_mysql_proof *proof)
{
	uint8_t once[EVP_MAX_MD_SIZE], both[EVP_MAX_MD_SIZE + LB_MYSQL_NONCE_BYTES];
	size_t size = (size_t)EVP_MD_get_size(md);
	uint8_t *twice = both + (nonce_first ? LB_MYSQL_NONCE_BYTES : 0);

	memcpy(both + (nonce_first ? 0 : size), a->login.mysql.nonce, LB_MYSQL_NONCE_BYTES);
	if (!EVP_Digest(password, strlen(password), once, NULL, md, NULL) ||
	    !EVP_Digest(once, size, twice, NULL, md, NULL) ||
	    !EVP_Digest(both, size + LB_MYSQL_NONCE_BYTES, proof->bytes, NULL, md, NULL))
		return LB_LOGIN_NO_CRYPTO;
	for (size_t i = 0; i < size; i++)
		proof->bytes[i] ^= once[i];
	proof->len = size;
	return NULL;
}

static const char *password_native(struct lb_answer *a, const char *password,
				   struct lb_mysql_proof *proof)
{
	return password_scramble(a, password, EVP_sha1(), true, proof);
}

static const char *password_caching(struct lb_answer *a, const char *password,
				    struct lb_mysql_proof *proof)
{
	return password_scramble(a, password, EVP_sha256(), false, proof);
}

static const char *password_clear(struct lb_answer *a, const char *password,
				  struct lb_mysql_proof *proof)
{
	if (!a->secure)
		return LB_LOGIN_CLEAR_TEXT;
	proof->len = strnlen(password, sizeof(proof->bytes) - 1) + 1;
	memcpy(proof->bytes, password, proof->len);
	return NULL;
}

/* The server needs the password itself: within its own TLS, or else encrypted with its RSA key. */
static const char *password_whole(struct lb_answer *a, const char *password, uint8_t wants_key,
				  struct lb_mysql_proof *proof)
{
	if (a->login.mysql.own_tls)
		return password_clear(a, password, proof);
	a->login.mysql.awaits_key = true;
	*proof = (struct lb_mysql_proof){{wants_key}, 1};
	return NULL;
}

static const char *password_sha256(struct lb_answer *a, const char *password,
				   struct lb_mysql_proof *proof)
{
	return password_whole(a, password, SHA256_WANTS_KEY, proof);
}

/* Encrypts the password, with its NUL and XORed with the nonce, for the public key <pem>. */
static const char *password_encrypt(const struct lb_answer *a, const char *password,
				    const char *pem, size_t pem_len, struct lb_mysql_proof *proof)
{
	BIO *in = BIO_new_mem_buf(pem, (int)pem_len);
	/* With a pass phrase given, OpenSSL never asks for one at the terminal. */
	EVP_PKEY *key = in ? PEM_read_bio_PUBKEY(in, NULL, NULL, (char[]){""}) : NULL;
	EVP_PKEY_CTX *ctx = key ? EVP_PKEY_CTX_new(key, NULL) : NULL;
	uint8_t plain[sizeof(proof->bytes)];
	size_t len = strnlen(password, sizeof(plain) - 1) + 1;
	bool done;

	for (size_t i = 0; i < len; i++)
		plain[i] = (uint8_t)password[i] ^ a->login.mysql.nonce[i % LB_MYSQL_NONCE_BYTES];
	proof->len = sizeof(proof->bytes);
	done = ctx && EVP_PKEY_get_size(key) <= (int)proof->len && EVP_PKEY_encrypt_init(ctx) > 0 &&
	       EVP_PKEY_CTX_set_rsa_padding(ctx, RSA_PKCS1_OAEP_PADDING) > 0 &&
	       EVP_PKEY_encrypt(ctx, proof->bytes, &proof->len, plain, len) > 0;
	OPENSSL_cleanse(plain, len);
	EVP_PKEY_CTX_free(ctx);
	EVP_PKEY_free(key);
	BIO_free(in);
	return done ? NULL : "the server's RSA key cannot encrypt the password";
}

enum { NATIVE, CACHING };

static const struct lb_mysql_method methods[] = {
	[NATIVE] = {"mysql_native_password", password_native, 0},
	[CACHING] = {"caching_sha2_password", password_caching, 1},
	{"sha256_password", password_sha256, 1},
	{"mysql_clear_password", password_clear, 1},
	{"dialog", password_clear, 1}, /* MariaDB's PAM */
	{"client_ed25519", NULL, 64},  /* MariaDB counts a signature of another size as an error */
	{"parsec", NULL, 1}, /* it counts every wrong signature, but not an unexpected first byte */
};

/* Answers as a user without a password. <obstacle> says why, if the check has one. */
static void password_leave_blank(struct lb_answer *a, const char *obstacle,
				 struct lb_mysql_proof *proof)
{
	const struct lb_mysql_method *method = a->login.mysql.method;

	*proof = (struct lb_mysql_proof){.len = method ? method->blank : 0};
	a->login.obstacle = obstacle;
	ERR_clear_error();
}

static void password_prove(struct lb_answer *a, struct lb_mysql_proof *proof)
{
	const struct lb_mysql_method *method = a->login.mysql.method;
	const char *password = lb_login_password(a);

	a->login.mysql.awaits_key = false;
	a->login.obstacle = password && method && method->prove ? method->prove(a, password, proof)
								: LB_LOGIN_NO_METHOD;
	if (a->login.obstacle)
		password_leave_blank(a, a->login.obstacle, proof);
}

const char *lb_mysql_password_begin(struct lb_answer *a, const char *offered,
				    struct lb_mysql_proof *proof)
{
	bool caching = lb_login_password(a) && !strcmp(offered, methods[CACHING].name);

	a->login.mysql.method = &methods[caching ? CACHING : NATIVE];
	password_prove(a, proof);
	return a->login.mysql.method->name;
}

void lb_mysql_password_switch(struct lb_answer *a, const char *name, struct lb_mysql_proof *proof)
{
	a->login.mysql.method = NULL;
	for (size_t i = 0; i < LB_ARRAY_SIZE(methods); i++)
		if (!strcmp(name, methods[i].name))
			a->login.mysql.method = &methods[i];
	password_prove(a, proof);
}

bool lb_mysql_password_go_on(struct lb_answer *a, const char *data, size_t len,
			     struct lb_mysql_proof *proof)
{
	struct lb_mysql_state *m = &a->login.mysql;
	int news = m->method == &methods[CACHING] && len == 1 ? *data : 0;
	const char *password = lb_login_password(a), *obstacle = LB_LOGIN_NO_METHOD;

	if (news == CACHING_ACCEPTED)
		return false;
	if (password && m->awaits_key) {
		m->awaits_key = false;
		obstacle = password_encrypt(a, password, data, len, proof);
	} else if (password && news == CACHING_WANTS_ALL) {
		obstacle = password_whole(a, password, CACHING_WANTS_KEY, proof);
	} else if (password && m->method && m->method->prove == password_clear) {
		obstacle = password_clear(a, password, proof); /* PAM's next prompt */
	}
	if (obstacle)
		password_leave_blank(a, obstacle, proof);
	return true;
}
