/* SPDX-License-Identifier: MIT */
/* See ktls.h. This file must never report that the kernel encrypts without having verified it. */
#include "tls/ktls.h"

#include <errno.h>
#include <linux/sock_diag.h>
#include <linux/tls.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdint.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <openssl/evp.h>

#include "base/addr.h"
#include "base/cleanup.h"

#define PROBE_MS 1000
/* BIO_CTRL_SET_KTLS. <openssl/bio.h> defines it only inside a comment. */
#define SET_KTLS 72
/* A record of TLS 1.3 consists of header, payload, one byte for the payload's type, and tag. */
#define HEADER_BYTES 5
#define TAG_BYTES    TLS_CIPHER_AES_GCM_128_TAG_SIZE

/* --- probe ------------------------------------------------------------------------------------ */

struct ends {
	int from, to;
};

static void ktls_ends_close(struct ends *e)
{
	if (e->from >= 0)
		close(e->from);
	if (e->to >= 0)
		close(e->to);
}

/* Connects two sockets over the loopback address of <family>. */
static int ktls_connect_ends(struct ends *e, int family)
{
	const struct timeval patience = {.tv_sec = 1}; /* a firewall may drop packets on lo */
	struct lb_addr addr = {.sa.sa_family = (sa_family_t)family};
	socklen_t len = family == AF_INET6 ? sizeof(addr.in6) : sizeof(addr.in4);
	LB_AUTO_CLOSE int listener = socket(family, SOCK_STREAM | SOCK_CLOEXEC, 0);

	if (family == AF_INET6)
		addr.in6.sin6_addr = in6addr_loopback;
	else
		addr.in4.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
	if (listener < 0 || bind(listener, &addr.sa, len) || listen(listener, 1) ||
	    getsockname(listener, &addr.sa, &len))
		return -errno;
	e->from = socket(family, SOCK_STREAM | SOCK_CLOEXEC, 0);
	if (e->from < 0 ||
	    setsockopt(e->from, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof(patience)) ||
	    setsockopt(listener, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof(patience)) ||
	    connect(e->from, &addr.sa, len))
		return errno == EINPROGRESS ? -ETIMEDOUT : -errno;
	e->to = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
	return e->to < 0 ? -errno : 0;
}

/* Whether <record> can be decrypted with <keys>, as its receiver would do, and holds <text>. */
static bool ktls_is_encrypted(const struct tls12_crypto_info_aes_gcm_128 *keys,
			      unsigned char *record, const char *text, int len)
{
	unsigned char iv[12], opened[64];
	EVP_CIPHER_CTX *ctx = EVP_CIPHER_CTX_new();
	int n = 0;
	bool good;

	memcpy(iv, keys->salt, sizeof(keys->salt));
	memcpy(iv + sizeof(keys->salt), keys->iv, sizeof(keys->iv));
	good = ctx && EVP_DecryptInit_ex(ctx, EVP_aes_128_gcm(), NULL, keys->key, iv) == 1 &&
	       EVP_DecryptUpdate(ctx, NULL, &n, record, HEADER_BYTES) == 1 &&
	       EVP_DecryptUpdate(ctx, opened, &n, record + HEADER_BYTES, len + 1) == 1 &&
	       EVP_CIPHER_CTX_ctrl(ctx, EVP_CTRL_AEAD_SET_TAG, TAG_BYTES,
				   record + HEADER_BYTES + len + 1) == 1 &&
	       EVP_DecryptFinal_ex(ctx, opened + n, &n) == 1 && !memcmp(opened, text, (size_t)len);
	EVP_CIPHER_CTX_free(ctx);
	return good;
}

static int ktls_try_record(const struct ends *e, const struct tls12_crypto_info_aes_gcm_128 *keys)
{
	static const char text[] = "encrypted by the kernel";
	const int len = (int)sizeof(text);
	const ssize_t size = HEADER_BYTES + len + 1 + TAG_BYTES;
	struct pollfd arrival = {.fd = e->to, .events = POLLIN};
	unsigned char record[128];

	if (send(e->from, text, sizeof(text), MSG_NOSIGNAL) != len)
		return -errno;
	/* The record is small, so it arrives as one segment. */
	if (poll(&arrival, 1, PROBE_MS) != 1)
		return -ETIMEDOUT;
	if (recv(e->to, record, sizeof(record), 0) != size ||
	    !ktls_is_encrypted(keys, record, text, len))
		return -EBADMSG;
	return 0;
}

int lb_ktls_probe(char *why, size_t size)
{
	/* The keys need not be secret: they encrypt only the text of this probe. */
	const struct tls12_crypto_info_aes_gcm_128 keys = {
		.info = {.version = TLS_1_3_VERSION, .cipher_type = TLS_CIPHER_AES_GCM_128},
		.iv = "initial",
		.key = "not a secret",
		.salt = "any"};
	__attribute__((cleanup(ktls_ends_close))) struct ends e = {-1, -1};
	int err = ktls_connect_ends(&e, AF_INET);

	if (err) {
		ktls_ends_close(&e);
		e = (struct ends){-1, -1};
		err = ktls_connect_ends(&e, AF_INET6);
	}
	if (err) {
		snprintf(why, size, "no connection over loopback to try it: %s", strerror(-err));
		return err;
	}
	if (setsockopt(e.from, IPPROTO_TCP, TCP_ULP, "tls", sizeof("tls"))) {
		err = -errno;
		snprintf(why, size, "%s",
			 err == -ENOENT ? "the kernel has no module tls, or none is loaded"
					: strerror(-err));
		return err;
	}
	if (setsockopt(e.from, SOL_TLS, TLS_TX, &keys, sizeof(keys)))
		err = -errno;
	else
		err = ktls_try_record(&e, &keys);
	if (err)
		snprintf(why, size, "a test record that the kernel encrypted did not arrive: %s",
			 strerror(-err));
	return err;
}

/* --- connections ------------------------------------------------------------------------------ */

/*
 * Runs before and after each operation of the socket's BIO. SET_KTLS with <num> 0 would give the
 * kernel the receiving keys: refuse that.
 */
static long ktls_filter(BIO *bio, int operation, const char *data, size_t len, int cmd, long num,
			int result, size_t *processed)
{
	return operation == BIO_CB_CTRL && cmd == SET_KTLS && !num ? 0 : result;
}

void lb_ktls_offer(SSL *ssl, int fd)
{
	BIO *bio = BIO_new(BIO_s_socket());

	if (!bio)
		return;
	BIO_set_callback_ex(bio, ktls_filter);
	BIO_set_fd(bio, fd, BIO_NOCLOSE);
	SSL_set_bio(ssl, bio, bio);
	SSL_set_options(ssl, SSL_OP_ENABLE_KTLS);
}

bool lb_ktls_sends(const SSL *ssl)
{
	return BIO_get_ktls_send(SSL_get_wbio(ssl));
}

bool lb_ktls_may_close(int fd)
{
	uint32_t memory[SK_MEMINFO_VARS];
	socklen_t len = sizeof(memory);

	if (getsockopt(fd, SOL_SOCKET, SO_MEMINFO, memory, &len) || len < sizeof(memory))
		return true;
	/*
	 * TCP refuses a record when its send buffer is full. Half of the buffer is more than a
	 * record needs. So once half of it is free, the kernel has sent the waiting record, or can
	 * still do so in close(2).
	 */
	return memory[SK_MEMINFO_WMEM_QUEUED] <= memory[SK_MEMINFO_SNDBUF] / 2;
}
