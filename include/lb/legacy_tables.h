/* SPDX-License-Identifier: MIT */
/* The result of the program legacy_tables: a bit for each table of legacy iptables that exists. */
#ifndef LB_LEGACY_TABLES_H
#define LB_LEGACY_TABLES_H

/* The bits of IPv4. Those of IPv6 follow them. */
enum lb_legacy_table {
	LB_LEGACY_FILTER,
	LB_LEGACY_NAT,
	LB_LEGACY_MANGLE,
	LB_LEGACY_RAW,
	LB_LEGACY_SECURITY,
	LB_LEGACY_TABLES,
};

#endif
