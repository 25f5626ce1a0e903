/* SPDX-License-Identifier: MIT */
/* What the files of this folder share. */
#ifndef LB_KERNEL_PASSING_HANDLE_H
#define LB_KERNEL_PASSING_HANDLE_H

#include "kernel/attach.h"
#include "kernel/object.h"
#include "kernel/passing/program.h"
#include "kernel/pin.h"

struct lb_passing_program {
	char name[LB_PIN_NAME_MAX];
	struct lb_object object;
	/* See lb_passing_program_add_udp(). It shares the maps of <object>. */
	struct lb_object again;
	struct lb_passing_memory memory;
	uint32_t filter_bits;
	int send_fd;           /* of tc_passing_send; it belongs to <object> */
	uint64_t withdrawn_ms; /* 0: the program answers probes */
	struct lb_attacher attacher;
};

#endif
