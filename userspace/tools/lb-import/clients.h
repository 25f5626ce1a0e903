/* SPDX-License-Identifier: MIT */
/* Sets of client addresses. They turn rules of which the first match wins into our two lists. */
#ifndef LB_IMPORT_CLIENTS_H
#define LB_IMPORT_CLIENTS_H

#include "tools/lb-import/output.h"

/* Start from zeros, which is the empty set. */
struct lb_clients {
	struct lb_client_ranges {
		struct lb_client_range *at;
		size_t count, capacity;
	} family[2]; /* IPv4, IPv6 */
};

/* Adds an address or a network, also with a netmask. False: <text> is neither. */
bool lb_clients_add(struct lb_job *job, struct lb_clients *set, const char *text);
/* Adds IPv4 addresses like "10.0.0.5-10.0.0.9". False: <text> is no such range. */
bool lb_clients_add_range(struct lb_job *job, struct lb_clients *set, const char *text);
/* The length of the prefix of an address or a network; 0 if <text> is neither. */
unsigned int lb_clients_prefix_bits(const char *text);
void lb_clients_join(struct lb_job *job, struct lb_clients *set, struct lb_clients more);
struct lb_clients lb_clients_others(struct lb_job *job, struct lb_clients set);
struct lb_clients lb_clients_both(struct lb_job *job, struct lb_clients a, struct lb_clients b);
struct lb_clients lb_clients_all(struct lb_job *job);
struct lb_clients lb_clients_without(struct lb_job *job, struct lb_clients a, struct lb_clients b);
/* Adds the fewest networks that make up <set> to the list <path>, such as "clients[]". */
void lb_clients_write(struct lb_node *map, const char *path, struct lb_clients set);

/* A tidy set has sorted ranges that do not touch. Every function that returns a set makes it so. */
struct lb_clients lb_clients_tidy(struct lb_job *job, struct lb_clients set);
/* These two need tidy sets. */
bool lb_clients_overlap(struct lb_job *job, struct lb_clients a, struct lb_clients b);
bool lb_clients_cover(struct lb_job *job, struct lb_clients set, struct lb_clients part);

/* Start from {.job = job}. */
struct lb_access {
	struct lb_job *job;
	struct lb_clients denied, allowed;
	struct lb_clients pending; /* of the last rules, which all have the same action */
	bool pending_allows;
	struct lb_clients spared; /* the networks of a rule that refuses all others */
};

/* Decides about the clients in <set> that no earlier rule has matched. */
void lb_access_add(struct lb_access *access, bool allow, struct lb_clients set);
/* Begins another list of rules, which a client must pass too. */
void lb_access_next_list(struct lb_access *access);
void lb_access_write(struct lb_access *access, struct lb_node *rule);

#endif
