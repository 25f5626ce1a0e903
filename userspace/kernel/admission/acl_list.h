/* SPDX-License-Identifier: MIT */
/* Puts access lists into the tables lb_acl_v4 and lb_acl_v6 of a program (include/lb/admit.h). */
#ifndef LB_KERNEL_ADMISSION_ACL_LIST_H
#define LB_KERNEL_ADMISSION_ACL_LIST_H

#include <stdint.h>

#include <lb/admit.h>

struct bpf_object;

/*
 * Replaces the lists of <rule>; <v4_fd> and <v6_fd> are the two tables. Returns 0 or -errno. The
 * kernel waits until no program reads the old lists, which takes some milliseconds.
 */
int lb_acl_list_put(const struct bpf_object *object, int v4_fd, int v6_fd, uint32_t rule,
		    const struct lb_acl_v4_node *v4, uint32_t v4_count,
		    const struct lb_acl_v6_node *v6, uint32_t v6_count);
/* Removes the lists of <rule>. Harmless when there are none. */
void lb_acl_list_remove(int v4_fd, int v6_fd, uint32_t rule);

/*
 * From now on all rules and programs that get the list at <nodes> have one map for it, which costs
 * a descriptor. Without memory, each keeps a map of its own. The nodes must stay as they are until
 * lb_acl_list_unshare(), which is harmless for any other list. Any thread.
 */
void lb_acl_list_share(const void *nodes);
void lb_acl_list_unshare(const void *nodes);

#endif
