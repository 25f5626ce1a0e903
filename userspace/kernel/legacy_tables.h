/* SPDX-License-Identifier: MIT */
/* Shows host/iptables.h the tables of legacy iptables, if this process may not read their list. */
#ifndef LB_KERNEL_LEGACY_TABLES_H
#define LB_KERNEL_LEGACY_TABLES_H

/* Loads the program if it is needed, for the life of the process. A failure changes nothing. */
void lb_legacy_tables_open(void);

#endif
