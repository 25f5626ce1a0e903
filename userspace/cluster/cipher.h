/* SPDX-License-Identifier: MIT */
/*
 * Encrypts datagrams between nodes that share a key, and decrypts each of them only once.
 *
 *	0xb4 1 | format 1 | key id 4 | session 12 | counter 8 | time 6 | encrypted bytes | tag 16
 *	-------------------------- authenticated, too ----------------
 *
 * The cipher is XAES-256-GCM (C2SP): AES-256-GCM with a key that AES-CMAC derives from the shared
 * key and the first half of a nonce of 192 bits. Plain GCM is broken when two datagrams use the
 * same key and nonce, and random nonces of 96 bits are too few for many nodes that share a key for
 * years. Here the first half of the nonce is the session, a random number that a node chooses at
 * its start. The second half is a counter that begins at 1. So two nodes never use the same derived
 * key, nor does a restarted node use its old one, and nothing has to be stored across a restart. A
 * forged datagram costs its receiver only two CMACs more than the check of the tag. After
 * 2^32 datagrams a node starts a new session.
 *
 * Each node accepts a datagram at most once:
 *  - In a session that it knows, a node accepts each counter once. It rejects counters that are
 *    LB_CIPHER_WINDOW or more behind the highest one. Clocks no longer matter then.
 *  - The first datagram of an unknown session must prove that the session is not an old one. It
 *    must have been encrypted at most LB_CIPHER_SKEW_MS ago by this node's clock, not before this
 *    node's start, and after the last datagram of any session that was forgotten. So recorded
 *    datagrams are of no use against a restarted node either.
 * The clocks of two nodes may therefore differ by LB_CIPHER_SKEW_MS when the nodes first meet. If
 * they differ more, the nodes ignore each other's datagrams, and the difference is reported
 * (LB_CIPHER_CLOCK). Setting a clock does not disturb nodes that already know each other.
 *
 * No field of a datagram is trusted before its tag has been verified, and decryption never sends an
 * answer. The cheapest checks come first.
 *
 * An encrypted datagram does not name its receiver: a datagram for another node can be delivered to
 * this one. The messages inside name their target where that matters (wire.h).
 *
 * Only one thread at a time may use a struct lb_cipher.
 */
#ifndef LB_CLUSTER_CIPHER_H
#define LB_CLUSTER_CIPHER_H

#include <stddef.h>
#include <stdint.h>

#include "cluster/cipher_keys.h"
#include "cluster/wire.h"

#define LB_CIPHER_HEAD    32u
#define LB_CIPHER_TAG     16u
#define LB_CIPHER_WINDOW  1024u
#define LB_CIPHER_SKEW_MS 30000u

_Static_assert(LB_WIRE_PLAIN_MAX + LB_CIPHER_HEAD + LB_CIPHER_TAG == LB_WIRE_BYTES_MAX,
	       "what is encrypted fits");

struct lb_cipher;

enum lb_cipher_verdict {
	LB_CIPHER_DECRYPTED = 0,
	LB_CIPHER_MALFORMED, /* wrong length, or not in the format above */
	LB_CIPHER_NO_KEY,    /* encrypted with a key that this node does not have */
	LB_CIPHER_FORGED,    /* the tag is wrong */
	LB_CIPHER_REPLAYED,  /* received before, or its counter is too old to tell */
	LB_CIPHER_CLOCK,     /* the clocks differ too much, or it is a replay of an old datagram */
	LB_CIPHER_FULL,      /* no capacity for another session */
	LB_CIPHER_VERDICTS,
};

/*
 * The time on two clocks: <wall_ms> since 1970, which nodes compare with each other, and <now_ms>,
 * a clock that is never set.
 */
struct lb_cipher_time {
	uint64_t wall_ms, now_ms;
};

/*
 * <sessions_max> should be twice the number of nodes: a node that restarts within LB_CIPHER_SKEW_MS
 * has an old and a new session. <keys> are copied. Returns 0, -EINVAL, -ENOMEM, or -EIO without
 * random numbers.
 */
int lb_cipher_new(struct lb_cipher **ret, const struct lb_cipher_keys *keys, uint32_t sessions_max,
		  struct lb_cipher_time now);
/* Erases the keys. Does nothing if *s is NULL. */
void lb_cipher_free(struct lb_cipher **s);
/*
 * Replaces the keys. Another first key starts a new session. Returns 0, or -EINVAL or -EIO with
 * nothing changed.
 */
int lb_cipher_set_keys(struct lb_cipher *s, const struct lb_cipher_keys *keys);

/*
 * Encrypts a datagram into <out>. Returns its length there, which is len + LB_CIPHER_HEAD +
 * LB_CIPHER_TAG, -EMSGSIZE beyond LB_WIRE_PLAIN_MAX, or -EIO if OpenSSL fails.
 */
int lb_cipher_encrypt(struct lb_cipher *s, struct lb_cipher_time now, const uint8_t *bytes,
		      size_t len, uint8_t out[LB_WIRE_BYTES_MAX]);
/*
 * Decrypts a datagram. Writes <out> and *ret_len only if it returns LB_CIPHER_DECRYPTED. With
 * LB_CIPHER_CLOCK, *ret_skew is how far the sender's clock is ahead, in ms, and the sender has
 * proven that it has the key. *ret_skew is 0 if the tag was not verified: for such datagrams that
 * is done only once a second.
 */
enum lb_cipher_verdict lb_cipher_decrypt(struct lb_cipher *s, struct lb_cipher_time now,
					 const uint8_t *bytes, size_t len,
					 uint8_t out[LB_WIRE_PLAIN_MAX], size_t *ret_len,
					 int64_t *ret_skew);

/* Number of datagrams that lb_cipher_decrypt() has returned <verdict> for. */
uint64_t lb_cipher_count(const struct lb_cipher *s, enum lb_cipher_verdict verdict);
const char *lb_cipher_verdict_name(enum lb_cipher_verdict verdict);

#endif
