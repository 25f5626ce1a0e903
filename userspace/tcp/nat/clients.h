/* SPDX-License-Identifier: MIT */
/*
 * Lets rules share their `client_connection_limit` with the programs of the path `nat`
 * (lb/nat_conns.h). Only the main thread calls these functions.
 */
#ifndef LB_TCP_NAT_CLIENTS_H
#define LB_TCP_NAT_CLIENTS_H

struct lb_nat_env;

/*
 * Follows the limits of the rules in service. Call it before new rules come onto the path. When it
 * returns, every established flow of a rule with a limit is counted.
 */
void lb_nat_clients_follow(const struct lb_nat_env *env);
/*
 * Drops all counts in the kernel: the path is closing for good, or the programs of another daemon
 * have served meanwhile. lb_nat_clients_follow() counts anew.
 */
void lb_nat_clients_forget(const struct lb_nat_env *env);

#endif
