/* SPDX-License-Identifier: MIT */
/* Finds the chains of nftables that are bound to an interface. Needs CAP_NET_ADMIN. */
#ifndef LB_HOST_NFTABLES_H
#define LB_HOST_NFTABLES_H

#include <stdbool.h>
#include <stdint.h>

/* Whether nf_tables is loaded, or may be built into the kernel. */
bool lb_nftables_is_loaded(void);
/* A number that changes with the rules; it is 0 without nf_tables. 0 or -errno. */
int lb_nftables_generation(uint32_t *ret);

struct nlmsghdr;
/* Hands all objects of a kind, like NFT_MSG_GETRULE, to <fn>, some perhaps twice. 0 or -errno. */
int lb_nftables_dump(uint16_t type, int (*fn)(const struct nlmsghdr *n, void *arg), void *arg);
/* The same for the rules of one chain, or the elements of one set (NFT_MSG_GETSETELEM). */
int lb_nftables_dump_in(uint16_t type, uint8_t family, const char *table, const char *name,
			int (*fn)(const struct nlmsghdr *n, void *arg), void *arg);

struct lb_nftables_set {
	uint32_t flags;    /* NFT_SET_* */
	uint32_t key_type; /* in the numbers of nft(8) */
};
/* 0 or -errno. */
int lb_nftables_set(uint8_t family, const char *table, const char *name,
		    struct lb_nftables_set *ret);

/* A chain at one interface, or at all whose names begin alike. */
struct lb_nftables_hook {
	bool egress; /* otherwise ingress */
	bool prefix;
	const char *interface;
};
bool lb_nftables_hook_is_at(const struct lb_nftables_hook *h, const char *interface);
/* Calls <fn> for every such chain, for some perhaps twice. 0 or -errno. */
int lb_nftables_hooks(void (*fn)(void *arg, const struct lb_nftables_hook *h), void *arg);

#endif
