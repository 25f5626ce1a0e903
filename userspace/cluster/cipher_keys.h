/* SPDX-License-Identifier: MIT */
/*
 * The key file of a cluster: one key per line, as 64 hexadecimal digits (`openssl rand -hex 32`).
 * Empty lines and text after a '#' are ignored. The first key encrypts and all of them decrypt, so
 * a key can be replaced without an interruption: add the new key after the old one on every node,
 * then swap the two, then remove the old one.
 */
#ifndef LB_CLUSTER_CIPHER_KEYS_H
#define LB_CLUSTER_CIPHER_KEYS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#define LB_CIPHER_KEYS_MAX  8u
#define LB_CIPHER_KEY_BYTES 32u
#define LB_CIPHER_ID_BYTES  4u

struct lb_cipher_key {
	uint8_t id[LB_CIPHER_ID_BYTES]; /* sent in every datagram; reveals nothing of the key */
	uint8_t bytes[LB_CIPHER_KEY_BYTES];
};

struct lb_cipher_keys {
	struct lb_cipher_key keys[LB_CIPHER_KEYS_MAX];
	uint32_t count;
};

/*
 * Reads the key file. Returns 0, or -errno with *ret unchanged and the reason in <why>: one line,
 * without the path. -EPERM: the file belongs to neither this user nor root, or other users have
 * access to it; our primary group may read a file of root. -EINVAL: it is not a regular file, a
 * line is not a key, a key is there twice, or there is no key.
 */
int lb_cipher_keys_read(const char *path, struct lb_cipher_keys *ret, char *why, size_t size);
/* Reads keys from <text> as lb_cipher_keys_read() does from a file. */
int lb_cipher_keys_parse(const char *text, size_t len, struct lb_cipher_keys *ret, char *why,
			 size_t size);
void lb_cipher_keys_wipe(struct lb_cipher_keys *keys);
/* Returns the key with <id>. NULL: there is none. */
const struct lb_cipher_key *lb_cipher_keys_find(const struct lb_cipher_keys *keys,
						const uint8_t id[LB_CIPHER_ID_BYTES]);
/* Derives a secret for the purpose <label>: HMAC-SHA256 of the label with its terminator. */
bool lb_cipher_key_derive(const struct lb_cipher_key *key, const char *label,
			  uint8_t ret[LB_CIPHER_KEY_BYTES]);

#endif
