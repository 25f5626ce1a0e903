/* SPDX-License-Identifier: MIT */
/*
 * Writes a transaction for one table of nftables, in the family inet. The messages are written here
 * because libnftables would also parse the tables of other programs, and has the licence GPL.
 * Expressions use the first register, unless they take another one.
 */
#ifndef LB_HOST_NFTABLES_BATCH_H
#define LB_HOST_NFTABLES_BATCH_H

#include "host/nftables_message.h"

/* Only the first two members are set at first. */
struct lb_nft_batch {
	const char *table;
	char *bytes;        /* zeroed, and large enough for all messages */
	struct nlmsghdr *n; /* the last message */
	/* Its nests that are still open: a list, an item of it, and that item's data. */
	struct nlattr *nests[3];
	size_t depth;
};

/* Begins a message of <type>, such as NFT_MSG_NEWTABLE. */
void lb_nft_put_message(struct lb_nft_batch *b, uint16_t type);
void lb_nft_nest(struct lb_nft_batch *b, uint16_t type);
/* Ends nests until only <depth> are open. */
void lb_nft_unnest(struct lb_nft_batch *b, size_t depth);
void lb_nft_put_number(struct lb_nft_batch *b, uint16_t type, uint32_t value);
/* The contents of a register, or the key of an element. */
void lb_nft_put_value(struct lb_nft_batch *b, uint16_t type, const void *value, size_t len);

void lb_nft_put_chain(struct lb_nft_batch *b, const char *name, const char *type, uint32_t hook,
		      int32_t priority);
void lb_nft_put_rule(struct lb_nft_batch *b, const char *chain);
/* Begins the next expression of the rule. */
void lb_nft_put_expression(struct lb_nft_batch *b, const char *name);
void lb_nft_load_meta(struct lb_nft_batch *b, uint32_t key, uint32_t reg);
void lb_nft_compare(struct lb_nft_batch *b, uint32_t op, const void *value, size_t len);
/* Keeps only the bits of <mask>, which has up to four bytes. */
void lb_nft_mask(struct lb_nft_batch *b, const void *mask, size_t len);
/* For a <key> whose value has one byte. */
void lb_nft_match_meta(struct lb_nft_batch *b, uint32_t key, uint8_t value);

/* Returns a socket for lb_nft_send(), or NULL with errno. */
struct mnl_socket *lb_nft_open(void);
/* Without <commit>, the kernel only checks the batch. Needs CAP_NET_ADMIN. Returns 0 or -errno. */
int lb_nft_send(struct mnl_socket *s, struct lb_nft_batch *b, bool commit);

#endif
