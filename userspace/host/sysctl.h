/* SPDX-License-Identifier: MIT */
/* Reads sysctls. A <name> is a path below /proc/sys, such as "net/ipv4/ip_forward". */
#ifndef LB_HOST_SYSCTL_H
#define LB_HOST_SYSCTL_H

#include <stdbool.h>
#include <stddef.h>

/* Returns <otherwise> if the sysctl cannot be read. */
int lb_sysctl_number(const char *name, int otherwise);

/* Returns a descriptor or -errno. The functions below take either, and read the present value. */
int lb_sysctl_open(const char *name);
int lb_sysctl_read_number(int fd, int otherwise);
/* The text includes the kernel's newline. False: it cannot be read, and <ret> is "". */
bool lb_sysctl_read_text(int fd, char *ret, size_t size);

#endif
