/* SPDX-License-Identifier: GPL-2.0-only OR MIT */
/* The way from tc_graft to tc_udp. */
#ifndef LB_BPF_UDP_PROGRAMS_H
#define LB_BPF_UDP_PROGRAMS_H

#include <lb/udp_offload.h>

#include "lib/hook.h"

/* It is empty in a daemon without UDP rules. The pin keeps the programs in it after a kill. */
struct {
	__uint(type, BPF_MAP_TYPE_PROG_ARRAY);
	__uint(max_entries, LB_UDP_PROGRAM_MAX_);
	__type(key, __u32); /* enum lb_udp_entry_point */
	__type(value, __u32);
} lb_graft_udp SEC(".maps");

#endif
