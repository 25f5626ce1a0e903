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
void lb_clients_join(struct lb_job *job, struct lb_clients *set, struct lb_clients more);
struct lb_clients lb_clients_others(struct lb_job *job, struct lb_clients set);
struct lb_clients lb_clients_both(struct lb_job *job, struct lb_clients a, struct lb_clients b);
struct lb_clients lb_clients_all(struct lb_job *job);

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
