/* SPDX-License-Identifier: MIT */
/*
 * Attaches programs at an interface's ingress by tcx.
 *
 * With tcx a BPF link holds a program there (Linux 6.6). Such programs run before
 * the classic TC filters, and no tc(8) command removes them. The headers and the libbpf of Debian
 * 12 do not know them by name; the system calls are the same.
 */
#ifndef LB_KERNEL_TCX_H
#define LB_KERNEL_TCX_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

/* BPF_MPROG_MAX (kernel/bpf/mprog.c): an interface takes no more. */
#define LB_TCX_PROGRAMS_MAX 64

/* The programs at the ingress of an interface, in the order in which they run. */
struct lb_tcx_programs {
	uint32_t id[LB_TCX_PROGRAMS_MAX];
	size_t count;
};

/*
 * Lists the programs of <ifindex>. 0; -EOPNOTSUPP: this kernel has no tcx; -ENODEV; -errno. *ret is
 * untouched on failure.
 */
int lb_tcx_programs(uint32_t ifindex, struct lb_tcx_programs *ret);
/* The same for the programs at its egress. */
int lb_tcx_egress_programs(uint32_t ifindex, struct lb_tcx_programs *ret);
/* The position of program <id> in <p>, or -ENOENT. */
int lb_tcx_find(const struct lb_tcx_programs *p, uint32_t id);

/*
 * Attaches program <prog_fd> behind all programs that are there. Returns the descriptor of its
 * link, or -errno as lb_tcx_programs() does. The program stays attached while the link has a
 * descriptor or a pin.
 */
int lb_tcx_attach(uint32_t ifindex, int prog_fd);

/* The interface and the program that a tcx link connects. */
struct lb_tcx_link {
	uint32_t ifindex; /* 0: the interface was removed */
	uint32_t program;
};
/* 0; -EINVAL: <fd> is no tcx link; -errno. */
int lb_tcx_link(int fd, struct lb_tcx_link *ret);

/* The id of the program <fd>; 0 on failure. */
uint32_t lb_tcx_program_id(int fd);
/* False: program <id> has another <name>. Without CAP_SYS_ADMIN that is never known. */
bool lb_tcx_may_be_named(uint32_t id, const char *name);

#endif
