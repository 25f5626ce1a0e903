/* SPDX-License-Identifier: MIT */
/*
 * Brings rules onto the path `nat` (lb/nat.h), on which the kernel begins connections by itself: it
 * tells the programs where rules listen, which backends are next, and how packets leave this host,
 * and keeps that up to date. It has a thread of its own, which follows addresses, routes and
 * filters.
 *
 * Only the main thread calls these functions. NULL is fine for all but the first.
 */
#ifndef LB_NAT_NAT_H
#define LB_NAT_NAT_H

struct lb_nat_service;
struct lb_rule;
struct lb_rule_config;
struct lb_service;

/*
 * Makes the service of <s>, whose lb_service.nat and .nat_flows are open. Returns 0 or -errno. The
 * path stays closed until lb_nat_service_open_path().
 */
int lb_nat_service_new(struct lb_nat_service **ret, struct lb_service *s);
void lb_nat_service_free(struct lb_nat_service **n);

/*
 * Opens the path for the rules in service. When the function returns, they are on it, unless the
 * host or their configuration keeps them from it. Call it after the start, after a reload, and when
 * a takeover has failed, also without a service: it sets lb_rule.nat_why. The workers must run.
 */
void lb_nat_service_open_path(struct lb_service *s);
/* Call it before a reload gives <rule> its <config>: the rule may have to leave the path first. */
void lb_nat_service_expect(struct lb_nat_service *n, const struct lb_rule *rule,
			   const struct lb_rule_config *config);
/*
 * Closes the path: new connections go to the listeners. Those on the path go on. Call it before
 * a drain, and before another daemon takes over.
 */
void lb_nat_service_close_path(struct lb_nat_service *n);
/* Lets go of all rules: their backends may be freed, and another daemon may use the tables. */
void lb_nat_service_leave(struct lb_nat_service *n);

#endif
