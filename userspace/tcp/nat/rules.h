/* SPDX-License-Identifier: MIT */
/*
 * The rules on the path `nat` (lb/nat.h): which rules the kernel may serve by itself, and with
 * which backends. A rule must never be on the path when something of it needs the daemon.
 */
#ifndef LB_TCP_NAT_RULES_H
#define LB_TCP_NAT_RULES_H

#include "config/config.h"
#include "host/addresses.h"

struct lb_nat_env;
struct lb_nat_rules;
struct lb_rule;

/* Whether any rule of <config> has `acceleration: nat`. */
bool lb_nat_is_named(const struct lb_config *config);
/* Whether any rule of <config> can use the path. It takes most local ports from other grafts. */
bool lb_nat_is_wanted(const struct lb_config *config);
/*
 * Splits the local ports of grafts: the path gets the upper three quarters. Returns what is left
 * for connections of the daemon.
 */
struct lb_graft_config lb_nat_split_ports(const struct lb_graft_config *graft,
					  uint16_t *nat_port_min);

/*
 * Sets lb_rule.nat_why of all rules, as long as they are not on the path: their own setting, or
 * else <why>. Main thread.
 */
void lb_nat_rules_explain(struct lb_nat_env *env, enum lb_why why);

/* Returns 0 or -ENOMEM. */
int lb_nat_rules_new(struct lb_nat_rules **ret, struct lb_nat_env *env);
/* Does nothing for NULL inside. */
void lb_nat_rules_free(struct lb_nat_rules **n);

/*
 * Takes <rule> off the path if <config>, which it will get, needs the daemon or has another PROXY
 * header. Main thread.
 */
void lb_nat_rules_expect(struct lb_nat_rules *n, const struct lb_rule *rule,
			 const struct lb_rule_config *config);
/*
 * Brings the rules in service onto the path, as they are configured now, and puts the witness at
 * their listeners. Rules that stay on the path are not off it for a moment. Main thread.
 */
void lb_nat_rules_follow(struct lb_nat_rules *n);
/* Takes all rules off the path, and lets go of their backends. Main thread. */
void lb_nat_rules_release(struct lb_nat_rules *n);

#define LB_NAT_RENEW_ALL UINT32_MAX
/*
 * Finds out anew how packets leave this host to the next <most> backends in turn, or to all of
 * them. True: one has another way now, and its lease has ended. One thread at a time.
 */
bool lb_nat_rules_renew_sources(struct lb_nat_rules *n, uint32_t most);
/*
 * Notes whether net.ipv4.tcp_mtu_probing is set, for the next two functions. Returns how many rules
 * that keeps from the kernel. Any thread.
 */
uint32_t lb_nat_rules_follow_probing(struct lb_nat_rules *n, bool host_probes_mtu);
/* Sets lb_rule.nat_why of the rules on the path: <why> holds for the whole host. Any thread. */
void lb_nat_rules_set_why(struct lb_nat_rules *n, enum lb_why why);
/* Brings lb_nat_rule.barred of all rules up to date. Any thread. */
void lb_nat_rules_check_obstacles(struct lb_nat_rules *n);
/* Adds the addresses where the rules on the path listen. Any thread. */
void lb_nat_rules_list(struct lb_nat_rules *n, struct lb_own_listeners *ret);

#endif
