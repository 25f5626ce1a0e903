/* SPDX-License-Identifier: MIT */
/*
 * See cipher.h. This file must never use a counter of a session twice to encrypt, nor accept one
 * twice.
 */
#include "cluster/cipher.h"

#include <errno.h>
#include <stdbool.h>
#include <stdlib.h>
#include <string.h>

#include <openssl/core_names.h>
#include <openssl/crypto.h>
#include <openssl/evp.h>
#include <openssl/rand.h>

#include "base/bytes.h"
#include "base/cleanup.h"
#include "base/hash.h"

#define MAGIC         0xb4
#define FORMAT        1
#define SESSION_BYTES 12u
#define BLOCK         16u
#define NONCE_BYTES   12u
#define COUNTER_MAX   (1ull << 32)
#define WORDS         (LB_CIPHER_WINDOW / 64)
#define NONE          UINT32_MAX

struct head {
	uint8_t key_id[LB_CIPHER_ID_BYTES];
	uint8_t session[SESSION_BYTES];
	uint64_t counter;
	uint64_t time_ms;
};

struct session {
	uint8_t name[SESSION_BYTES];
	uint8_t key_id[LB_CIPHER_ID_BYTES];
	uint8_t key[LB_CIPHER_KEY_BYTES]; /* derived from a key of the key file */
	bool has_key;
	uint32_t next;        /* next session of the same hash chain: an index, or NONE */
	uint64_t highest;     /* highest counter received */
	uint64_t newest_ms;   /* time of the latest datagram, by the sender's clock */
	uint64_t seen[WORDS]; /* ring of bits: which counters up to <highest> were received */
};

struct lb_cipher {
	struct lb_cipher_keys keys;
	EVP_MAC_CTX *cmac; /* derives the keys of sessions */
	EVP_CIPHER *cipher;
	EVP_CIPHER_CTX *ctx;
	/* This node's own session. */
	uint8_t name[SESSION_BYTES];
	uint8_t key[LB_CIPHER_KEY_BYTES];
	uint64_t counter;
	/* The sessions of other nodes. */
	struct session *sessions;
	uint32_t *chains;
	uint32_t count, max;
	uint32_t chains_count; /* a power of two */
	uint64_t start_ms;     /* start of this node, by the clock that is never set */
	uint64_t forgotten_ms; /* a new session must be later than this */
	uint64_t recheck_ms;   /* when a datagram with a wrong time is decrypted again */
	uint64_t counts[LB_CIPHER_VERDICTS];
};

static void cipher_write_head(uint8_t *at, const struct head *h)
{
	at[0] = MAGIC;
	at[1] = FORMAT;
	memcpy(at + 2, h->key_id, sizeof(h->key_id));
	memcpy(at + 6, h->session, sizeof(h->session));
	lb_be_put(at + 18, h->counter, 8);
	lb_be_put(at + 26, h->time_ms, 6);
}

static bool cipher_read_head(const uint8_t *at, size_t len, struct head *h)
{
	if (len < LB_CIPHER_HEAD + LB_CIPHER_TAG || len > LB_WIRE_BYTES_MAX || at[0] != MAGIC ||
	    at[1] != FORMAT)
		return false;
	memcpy(h->key_id, at + 2, sizeof(h->key_id));
	memcpy(h->session, at + 6, sizeof(h->session));
	h->counter = lb_be_get(at + 18, 8);
	h->time_ms = lb_be_get(at + 26, 6);
	return h->counter && h->counter <= COUNTER_MAX;
}

/* --- the cipher ------------------------------------------------------------------------------- */

/* Returns a context for CMAC with AES-256, or NULL. */
static EVP_MAC_CTX *cipher_new_cmac(void)
{
	const OSSL_PARAM params[] = {
		OSSL_PARAM_construct_utf8_string(OSSL_MAC_PARAM_CIPHER, (char *)"AES-256-CBC", 0),
		OSSL_PARAM_construct_end(),
	};
	EVP_MAC *mac = EVP_MAC_fetch(NULL, "CMAC", NULL);
	EVP_MAC_CTX *ctx = mac ? EVP_MAC_CTX_new(mac) : NULL;

	EVP_MAC_free(mac);
	if (ctx && EVP_MAC_CTX_set_params(ctx, params) == 1)
		return ctx;
	EVP_MAC_CTX_free(ctx);
	return NULL;
}

/*
 * SP 800-108 in counter mode with CMAC, label 'X': two messages of one block each. The counter has
 * 16 bits, which the KBKDF of OpenSSL 3.0 does not offer.
 */
static bool cipher_derive(struct lb_cipher *s, const struct lb_cipher_key *key,
			  const uint8_t session[SESSION_BYTES], uint8_t ret[LB_CIPHER_KEY_BYTES])
{
	for (size_t i = 0; i < LB_CIPHER_KEY_BYTES / BLOCK; i++) {
		uint8_t message[BLOCK] = {0, (uint8_t)(i + 1), 'X', 0};
		size_t len;

		memcpy(message + BLOCK - SESSION_BYTES, session, SESSION_BYTES);
		if (EVP_MAC_init(s->cmac, key->bytes, sizeof(key->bytes), NULL) != 1 ||
		    EVP_MAC_update(s->cmac, message, BLOCK) != 1 ||
		    EVP_MAC_final(s->cmac, ret + i * BLOCK, &len, BLOCK) != 1)
			return false;
	}
	return true;
}

static void cipher_nonce_of(uint64_t counter, uint8_t nonce[NONCE_BYTES])
{
	memset(nonce, 0, NONCE_BYTES);
	lb_be_put(nonce + 4, counter, 8);
}

/* <out> already begins with the head of the datagram. */
static bool cipher_encrypt(struct lb_cipher *s, uint64_t counter, const uint8_t *bytes, size_t len,
			   uint8_t *out)
{
	uint8_t nonce[NONCE_BYTES];
	int n;

	cipher_nonce_of(counter, nonce);
	return EVP_EncryptInit_ex(s->ctx, s->cipher, NULL, s->key, nonce) == 1 &&
	       EVP_EncryptUpdate(s->ctx, NULL, &n, out, LB_CIPHER_HEAD) == 1 &&
	       EVP_EncryptUpdate(s->ctx, out + LB_CIPHER_HEAD, &n, bytes, (int)len) == 1 &&
	       EVP_EncryptFinal_ex(s->ctx, out + LB_CIPHER_HEAD + len, &n) == 1 &&
	       EVP_CIPHER_CTX_ctrl(s->ctx, EVP_CTRL_AEAD_GET_TAG, LB_CIPHER_TAG,
				   out + LB_CIPHER_HEAD + len) == 1;
}

static bool cipher_decrypt(struct lb_cipher *s, const uint8_t key[LB_CIPHER_KEY_BYTES],
			   uint64_t counter, const uint8_t *bytes, size_t len, uint8_t *out)
{
	size_t encrypted = len - LB_CIPHER_HEAD - LB_CIPHER_TAG;
	uint8_t nonce[NONCE_BYTES], tag[LB_CIPHER_TAG];
	int n;

	cipher_nonce_of(counter, nonce);
	memcpy(tag, bytes + len - LB_CIPHER_TAG, sizeof(tag));
	return EVP_DecryptInit_ex(s->ctx, s->cipher, NULL, key, nonce) == 1 &&
	       EVP_DecryptUpdate(s->ctx, NULL, &n, bytes, LB_CIPHER_HEAD) == 1 &&
	       EVP_DecryptUpdate(s->ctx, out, &n, bytes + LB_CIPHER_HEAD, (int)encrypted) == 1 &&
	       EVP_CIPHER_CTX_ctrl(s->ctx, EVP_CTRL_AEAD_SET_TAG, LB_CIPHER_TAG, tag) == 1 &&
	       EVP_DecryptFinal_ex(s->ctx, out + encrypted, &n) == 1;
}

/* --- sessions --------------------------------------------------------------------------------- */

/* Only nodes that have the key add sessions. So an attacker cannot make a chain long. */
static uint32_t *cipher_chain_of(const struct lb_cipher *s, const uint8_t name[SESSION_BYTES])
{
	return &s->chains[lb_hash(name, SESSION_BYTES) & (s->chains_count - 1)];
}

static struct session *cipher_find(const struct lb_cipher *s, const struct head *h)
{
	uint32_t i = *cipher_chain_of(s, h->session);

	while (i != NONE && memcmp(s->sessions[i].name, h->session, SESSION_BYTES) != 0)
		i = s->sessions[i].next;
	return i == NONE ? NULL : &s->sessions[i];
}

static void cipher_unlink_session(struct lb_cipher *s, struct session *old)
{
	uint32_t *at = cipher_chain_of(s, old->name);

	while (&s->sessions[*at] != old)
		at = &s->sessions[*at].next;
	*at = old->next;
}

/*
 * Returns a free entry, or that of the session whose last datagram is the oldest. NULL if even that
 * one is recent.
 */
static struct session *cipher_free_slot(struct lb_cipher *s, uint64_t wall_ms)
{
	struct session *oldest = s->sessions;

	if (s->count < s->max)
		return &s->sessions[s->count++];
	for (uint32_t i = 1; i < s->count; i++)
		if (s->sessions[i].newest_ms < oldest->newest_ms)
			oldest = &s->sessions[i];
	if (oldest->newest_ms + LB_CIPHER_SKEW_MS >= wall_ms)
		return NULL;
	if (oldest->newest_ms > s->forgotten_ms)
		s->forgotten_ms = oldest->newest_ms;
	cipher_unlink_session(s, oldest);
	return oldest;
}

static struct session *cipher_admit(struct lb_cipher *s, const struct head *h,
				    const uint8_t key[LB_CIPHER_KEY_BYTES], uint64_t wall_ms)
{
	struct session *new = cipher_free_slot(s, wall_ms);
	uint32_t *chain = cipher_chain_of(s, h->session);

	if (!new)
		return NULL;
	*new = (struct session){.has_key = true, .next = *chain};
	memcpy(new->name, h->session, sizeof(new->name));
	memcpy(new->key_id, h->key_id, sizeof(new->key_id));
	memcpy(new->key, key, sizeof(new->key));
	*chain = (uint32_t)(new - s->sessions);
	return new;
}

static bool cipher_seen(const struct session *c, uint64_t counter)
{
	if (counter > c->highest)
		return false;
	if (c->highest - counter >= LB_CIPHER_WINDOW)
		return true;
	return c->seen[counter / 64 % WORDS] >> counter % 64 & 1;
}

/*
 * Records a received counter. The bits of the counters that were skipped still belong to counters
 * LB_CIPHER_WINDOW earlier, and are cleared.
 */
static void cipher_note(struct session *c, const struct head *h)
{
	uint64_t ahead = h->counter > c->highest ? h->counter - c->highest : 0;

	if (ahead >= LB_CIPHER_WINDOW)
		memset(c->seen, 0, sizeof(c->seen));
	for (uint64_t i = 1; ahead < LB_CIPHER_WINDOW && i <= ahead; i++) {
		uint64_t bit = c->highest + i;

		c->seen[bit / 64 % WORDS] &= ~(1ull << bit % 64);
	}
	if (ahead)
		c->highest = h->counter;
	if (h->time_ms > c->newest_ms)
		c->newest_ms = h->time_ms;
	c->seen[h->counter / 64 % WORDS] |= 1ull << h->counter % 64;
}

/* --- decryption ------------------------------------------------------------------------------- */

static enum lb_cipher_verdict cipher_decrypt_known(struct lb_cipher *s, struct session *c,
						   const struct lb_cipher_key *key,
						   const struct head *h, const uint8_t *bytes,
						   size_t len, uint8_t *out)
{
	if (cipher_seen(c, h->counter))
		return LB_CIPHER_REPLAYED;
	/* The derived key was erased while the key file did not have the shared key. */
	if (!c->has_key)
		c->has_key = cipher_derive(s, key, c->name, c->key);
	if (memcmp(c->key_id, h->key_id, sizeof(c->key_id)) != 0 || !c->has_key ||
	    !cipher_decrypt(s, c->key, h->counter, bytes, len, out))
		return LB_CIPHER_FORGED;
	cipher_note(c, h);
	return LB_CIPHER_DECRYPTED;
}

static bool cipher_recent(const struct lb_cipher *s, const struct head *h,
			  struct lb_cipher_time now)
{
	/*
	 * Start of this node by the wall clock as it is now. The clock may have been set since
	 * then.
	 */
	uint64_t start_ms = now.wall_ms - (now.now_ms - s->start_ms);

	return h->time_ms + LB_CIPHER_SKEW_MS >= now.wall_ms &&
	       h->time_ms <= now.wall_ms + LB_CIPHER_SKEW_MS && h->time_ms >= start_ms &&
	       h->time_ms > s->forgotten_ms;
}

static enum lb_cipher_verdict cipher_decrypt_new(struct lb_cipher *s,
						 const struct lb_cipher_key *key,
						 const struct head *h, struct lb_cipher_time now,
						 const uint8_t *bytes, size_t len, uint8_t *out,
						 int64_t *ret_skew)
{
	uint8_t derived[LB_CIPHER_KEY_BYTES];
	bool is_recent = cipher_recent(s, h, now);
	enum lb_cipher_verdict verdict = LB_CIPHER_DECRYPTED;
	struct session *c;

	*ret_skew = 0;
	if (!is_recent && now.now_ms < s->recheck_ms)
		return LB_CIPHER_CLOCK;
	if (!cipher_derive(s, key, h->session, derived) ||
	    !cipher_decrypt(s, derived, h->counter, bytes, len, out)) {
		verdict = LB_CIPHER_FORGED;
	} else if (!is_recent) {
		s->recheck_ms = now.now_ms + 1000;
		*ret_skew = (int64_t)(h->time_ms - now.wall_ms);
		verdict = LB_CIPHER_CLOCK;
	} else {
		c = cipher_admit(s, h, derived, now.wall_ms);
		if (c)
			cipher_note(c, h);
		else
			verdict = LB_CIPHER_FULL;
	}
	OPENSSL_cleanse(derived, sizeof(derived));
	return verdict;
}

enum lb_cipher_verdict lb_cipher_decrypt(struct lb_cipher *s, struct lb_cipher_time now,
					 const uint8_t *bytes, size_t len,
					 uint8_t out[LB_WIRE_PLAIN_MAX], size_t *ret_len,
					 int64_t *ret_skew)
{
	/*
	 * Decrypt into a buffer of its own, so that <out> never gets bytes that are not authentic.
	 */
	uint8_t opened[LB_WIRE_PLAIN_MAX + LB_CIPHER_TAG];
	enum lb_cipher_verdict verdict = LB_CIPHER_MALFORMED;
	const struct lb_cipher_key *key;
	struct session *c;
	struct head h;

	if (cipher_read_head(bytes, len, &h)) {
		key = lb_cipher_keys_find(&s->keys, h.key_id);
		c = key ? cipher_find(s, &h) : NULL;
		if (!key)
			verdict = LB_CIPHER_NO_KEY;
		else if (c)
			verdict = cipher_decrypt_known(s, c, key, &h, bytes, len, opened);
		else
			verdict = cipher_decrypt_new(s, key, &h, now, bytes, len, opened, ret_skew);
	}
	s->counts[verdict]++;
	if (verdict == LB_CIPHER_DECRYPTED) {
		*ret_len = len - LB_CIPHER_HEAD - LB_CIPHER_TAG;
		memcpy(out, opened, *ret_len);
	}
	return verdict;
}

/* --- encryption ------------------------------------------------------------------------------- */

static bool cipher_new_session(struct lb_cipher *s, const struct lb_cipher_key *key)
{
	uint8_t name[SESSION_BYTES], derived[LB_CIPHER_KEY_BYTES];
	bool good = RAND_bytes(name, sizeof(name)) == 1 && cipher_derive(s, key, name, derived);

	if (good) {
		memcpy(s->name, name, sizeof(name));
		memcpy(s->key, derived, sizeof(derived));
		s->counter = 0;
	}
	OPENSSL_cleanse(derived, sizeof(derived));
	return good;
}

int lb_cipher_encrypt(struct lb_cipher *s, struct lb_cipher_time now, const uint8_t *bytes,
		      size_t len, uint8_t out[LB_WIRE_BYTES_MAX])
{
	struct head h;

	if (len > LB_WIRE_PLAIN_MAX)
		return -EMSGSIZE;
	if (s->counter >= COUNTER_MAX && !cipher_new_session(s, &s->keys.keys[0]))
		return -EIO;
	h.counter = ++s->counter;
	h.time_ms = now.wall_ms;
	memcpy(h.key_id, s->keys.keys[0].id, sizeof(h.key_id));
	memcpy(h.session, s->name, sizeof(h.session));
	cipher_write_head(out, &h);
	if (!cipher_encrypt(s, h.counter, bytes, len, out))
		return -EIO;
	return (int)(len + LB_CIPHER_HEAD + LB_CIPHER_TAG);
}

int lb_cipher_set_keys(struct lb_cipher *s, const struct lb_cipher_keys *keys)
{
	if (!keys->count || keys->count > LB_CIPHER_KEYS_MAX)
		return -EINVAL;
	/* Each reload comes here. A session for each would fill the peers' tables. */
	if ((!s->keys.count || CRYPTO_memcmp(s->keys.keys, keys->keys, sizeof(*keys->keys))) &&
	    !cipher_new_session(s, &keys->keys[0]))
		return -EIO;
	s->keys = *keys;
	/*
	 * Keep the sessions of removed keys, so that their datagrams cannot be replayed if the key
	 * comes back.
	 */
	for (uint32_t i = 0; i < s->count; i++) {
		struct session *c = &s->sessions[i];

		if (lb_cipher_keys_find(&s->keys, c->key_id))
			continue;
		OPENSSL_cleanse(c->key, sizeof(c->key));
		c->has_key = false;
	}
	return 0;
}

/* --- creation --------------------------------------------------------------------------------- */

int lb_cipher_new(struct lb_cipher **ret, const struct lb_cipher_keys *keys, uint32_t sessions_max,
		  struct lb_cipher_time now)
{
	LB_AUTO(lb_cipher_free) struct lb_cipher *s = NULL;
	int err;

	if (!sessions_max || sessions_max > 1u << 24)
		return -EINVAL;
	s = calloc(1, sizeof(*s));
	if (!s)
		return -ENOMEM;
	s->max = sessions_max;
	s->start_ms = now.now_ms;
	for (s->chains_count = 1; s->chains_count < sessions_max;)
		s->chains_count *= 2;
	s->sessions = calloc(sessions_max, sizeof(*s->sessions));
	s->chains = malloc(s->chains_count * sizeof(*s->chains));
	s->ctx = EVP_CIPHER_CTX_new();
	s->cipher = EVP_CIPHER_fetch(NULL, "AES-256-GCM", NULL);
	s->cmac = cipher_new_cmac();
	if (!s->sessions || !s->chains || !s->ctx)
		return -ENOMEM;
	if (!s->cipher || !s->cmac)
		return -EIO;
	memset(s->chains, 0xff, s->chains_count * sizeof(*s->chains));
	err = lb_cipher_set_keys(s, keys);
	if (err)
		return err;
	*ret = LB_TAKE_PTR(s);
	return 0;
}

void lb_cipher_free(struct lb_cipher **ps)
{
	struct lb_cipher *s = *ps;

	if (!s)
		return;
	*ps = NULL;
	EVP_MAC_CTX_free(s->cmac);
	EVP_CIPHER_CTX_free(s->ctx);
	EVP_CIPHER_free(s->cipher);
	if (s->sessions)
		OPENSSL_cleanse(s->sessions, s->count * sizeof(*s->sessions));
	free(s->sessions);
	free(s->chains);
	OPENSSL_cleanse(s, sizeof(*s));
	free(s);
}

uint64_t lb_cipher_count(const struct lb_cipher *s, enum lb_cipher_verdict verdict)
{
	return s->counts[verdict];
}

const char *lb_cipher_verdict_name(enum lb_cipher_verdict verdict)
{
	static const char *const names[LB_CIPHER_VERDICTS] = {
		"opened", "malformed", "no_key", "forged", "replayed", "clock", "full",
	};

	return names[verdict];
}
