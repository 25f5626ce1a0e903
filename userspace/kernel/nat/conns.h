/* SPDX-License-Identifier: MIT */
/* The tables that count the connections of each client on the path `nat` (lb/nat_conns.h). */
#ifndef LB_KERNEL_NAT_CONNS_H
#define LB_KERNEL_NAT_CONNS_H

#include <stdint.h>

#include <lb/nat_conns.h>

struct lb_nat;

/* Makes the tables of clients and marks, unless they exist. Returns 0 or -errno. Main thread. */
int lb_nat_conns_open_tables(struct lb_nat *nat);
/* Drops these tables, and returns when no program uses them any more. Main thread. */
void lb_nat_conns_drop_tables(struct lb_nat *nat);

/* Any thread may call the other functions. */

/* <rule> is below LB_NAT_RULES_MAX. */
struct lb_nat_conns_rule *lb_nat_conns_rule(struct lb_nat *nat, uint32_t rule);
/* Runs tc_nat_conns and returns its answer. Without tables that is LB_NAT_CONNS_NO_ROOM. */
int lb_nat_conns_ask(struct lb_nat *nat, const struct lb_nat_conns_ask *ask);

typedef void lb_nat_conns_fn(void *arg, const struct lb_nat_conns_key *key, uint32_t open);
/* Calls <fn> for each client of <rule> that has an entry during the whole call, at least. */
void lb_nat_conns_each(struct lb_nat *nat, uint32_t rule, lb_nat_conns_fn *fn, void *arg);

#endif
