/* SPDX-License-Identifier: MIT */
/* The part of `--selftest` that tells where `graft.hook: xdp` would be used. */
#ifndef LB_XDP_SELFTEST_H
#define LB_XDP_SELFTEST_H

#include "kernel/report.h"

/* Calls <print> for each interface of `interfaces: auto`, and attaches nothing. 0 or -errno. */
int lb_xdp_selftest(lb_report_interface_fn print);

#endif
