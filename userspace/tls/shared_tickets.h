/* SPDX-License-Identifier: MIT */
/*
 * Keys of session tickets that several nodes have in common without exchanging messages. Each node
 * derives them from a secret that all nodes have, the hour, and what the rule asks of its clients.
 * So a node can decrypt a ticket of another node at once, during a partition, and after a restart,
 * and the nodes need not agree on anything.
 *
 *	name    secret's id 4 | hour 4 | 8 bytes of a MAC    sent in the ticket
 *	aes     HMAC-SHA256(secret, "aes" | hour | context)
 *	hmac    HMAC-SHA256(secret, "mac" | hour | context)
 *
 * Hours are those of the wall clock, since 1970. A key encrypts tickets during its hour, and
 * decrypts them during that hour and the next two. The key of the next hour decrypts, too, for
 * nodes whose clock is ahead. With several secrets the first one encrypts and all of them decrypt,
 * so a secret is replaced in the same way as a key of the cluster (cluster/cipher_keys.h).
 *
 * The price is that an attacker who gets the secret, at any time, can derive every key there ever
 * was. He can then decrypt recorded sessions of TLS 1.2. TLS 1.3 keeps its forward secrecy, because
 * each resumption exchanges new keys. Keys sent from node to node would be no better: the same
 * secret would protect them.
 *
 * Any thread may call these functions.
 */
#ifndef LB_TLS_SHARED_TICKETS_H
#define LB_TLS_SHARED_TICKETS_H

#include "tls/tickets.h"

#define LB_TLS_SECRETS_MAX   8u
#define LB_TLS_SECRET_BYTES  32u
#define LB_TLS_CONTEXT_BYTES 32u
#define LB_TLS_TICKET_HOUR_S 3600u
#define LB_TLS_TICKET_ID     4u

struct lb_tls_secrets;

/* Creates an empty set of secrets, with which no ticket is encrypted. Returns 0 or -ENOMEM. */
int lb_tls_secrets_new(struct lb_tls_secrets **ret);
/* Erases the secrets. Does nothing if *s is NULL. */
void lb_tls_secrets_free(struct lb_tls_secrets **s);
/*
 * Replaces all secrets by copies of <secrets>. <count> is at most LB_TLS_SECRETS_MAX. Returns 0 or
 * -EIO.
 */
int lb_tls_secrets_set(struct lb_tls_secrets *s, const uint8_t (*secrets)[LB_TLS_SECRET_BYTES],
		       uint32_t count);
/*
 * Replaces all secrets by those of the cluster's key file <path> (NULL: there is none). Each key is
 * hashed with a label, so that a worker's ticket keys cannot encrypt datagrams of the cluster. 0,
 * or -errno with <s> as it was and no message: cluster/gossip says what is wrong with the file.
 */
int lb_tls_secrets_read(struct lb_tls_secrets *s, const char *path);

/*
 * Returns in *ret the key that encrypts tickets at <wall_s>, in seconds since 1970. Returns false
 * if there is no secret.
 */
bool lb_tls_secrets_encryption_key(struct lb_tls_secrets *s, uint64_t wall_s,
				   const uint8_t context[LB_TLS_CONTEXT_BYTES],
				   struct lb_tls_ticket_key *ret);
/*
 * Finds the key <name>, to decrypt a ticket. Returns false if no secret produces that name for
 * <context>, or if the key has expired. A name with an unknown secret's id is refused without
 * deriving a key. *fresh: the key still encrypts tickets.
 */
bool lb_tls_secrets_decryption_key(struct lb_tls_secrets *s, uint64_t wall_s,
				   const uint8_t context[LB_TLS_CONTEXT_BYTES],
				   const uint8_t name[16], struct lb_tls_ticket_key *ret,
				   bool *fresh);

#endif
