/* SPDX-License-Identifier: MIT */
/* The part of `--selftest` that proves the path `nat` with a connection. */
#ifndef LB_DAEMON_NAT_SELFTEST_H
#define LB_DAEMON_NAT_SELFTEST_H

#include "kernel/report.h"

/*
 * Starts a service on a scratch host (kernel/scratch_host.h), and connects through it until the
 * kernel begins a connection. The process must have one thread. It stays on that host, without most
 * of its rights: all it can do afterwards is to print and to end.
 */
void lb_nat_selftest(struct lb_nat_proof *ret);

#endif
