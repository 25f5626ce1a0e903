/* SPDX-License-Identifier: MIT */
/* Asks legacy iptables, which has no generation and tells of no change. Needs CAP_NET_ADMIN. */
#ifndef LB_HOST_IPTABLES_H
#define LB_HOST_IPTABLES_H

#include <stdbool.h>

#include "host/clamps.h"

/*
 * Whether this process may not read the list of tables, and has no other source for it. The
 * functions below then go by the loaded modules, and their questions may create tables.
 */
bool lb_iptables_are_hidden(void);
/* Names such a source. It returns the bits of lb/legacy_tables.h, or -errno. */
void lb_iptables_set_lister(int (*list)(void));

/* Whether legacy iptables has rules, or may have. */
bool lb_iptables_has_rules(void);
/* Whether it may have rules in OUTPUT or POSTROUTING of `filter`, `mangle` or `raw`. */
bool lb_iptables_filters_output(bool ipv6);
/* Whether it may have its table `nat`. Unlike the questions above, this one makes no table. */
bool lb_iptables_may_have_nat(void);
/*
 * Whether it has a rule that may set a zone, NOTRACK, or the mark of an outgoing packet
 * (host/loopback.h). Hidden tables that are built into the kernel count as empty.
 */
bool lb_iptables_may_need_output(void);
/* Whether it has a target CT, which may set a helper. For hidden tables, see above. */
bool lb_iptables_may_set_helpers(void);
/* Whether it certainly has no rule, and no policy but ACCEPT. This question makes no table. */
bool lb_iptables_accepts_all(void);
/* Adds the answer of `mangle` and `filter` to LB_FIREWALL_CLAMPS. Hidden tables: see above. */
void lb_iptables_add_clamps(struct lb_clamps *to);

#endif
