/* SPDX-License-Identifier: MIT */
/*
 * Reads the rules of nftables that IP packets can reach from some hooks, chain by chain. Chains of
 * the type `nat` are left out, and with them most rules of Kubernetes. Needs CAP_NET_ADMIN.
 */
#ifndef LB_HOST_NFTABLES_WALK_H
#define LB_HOST_NFTABLES_WALK_H

#include <stdbool.h>
#include <stdint.h>

struct nlattr;

/* The caller embeds it, and sets the first three members. */
struct lb_nft_walk {
	unsigned int hooks; /* a bit for each NF_INET_* */
	void (*on_rule)(struct lb_nft_walk *w);
	/* False: the caller's packets get no further in this rule. */
	bool (*on_expression)(struct lb_nft_walk *w, const char *name, const struct nlattr *data);

	uint8_t family; /* NFPROTO_* of the current rule */
	bool out;       /* it is reached from OUTPUT or POSTROUTING */
	bool has_nat;   /* a chain was left out */
};

/*
 * Returns 0 or -errno. -E2BIG: there are too many chains. -EINTR and -ENOENT: the rules have
 * changed meanwhile.
 */
int lb_nft_walk(struct lb_nft_walk *user);

#endif
