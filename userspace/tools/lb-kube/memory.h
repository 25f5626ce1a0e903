/* SPDX-License-Identifier: MIT */
/*
 * Memory that never fails. Without memory lb-kube exits, because a file that lacks some Services
 * would cut their clients. The daemon goes on serving until lb-kube runs again.
 */
#ifndef LB_TOOLS_KUBE_MEMORY_H
#define LB_TOOLS_KUBE_MEMORY_H

#include "base/array.h"
#include "base/cleanup.h"

/* Returns <p>, and exits if it is NULL. */
void *lb_kube_must(void *p) __attribute__((returns_nonnull));
/* For json_set_alloc_funcs(). */
void *lb_kube_malloc(size_t size);
/* Free the result with free(3). */
char *lb_kube_format(const char *fmt, ...) __attribute__((format(printf, 1, 2), returns_nonnull));

#define LB_KUBE_APPEND(all, count, ...)                                           \
	do {                                                                      \
		(all) = lb_kube_must(lb_array_grown(all, count, sizeof(*(all)))); \
		(all)[(count)++] = (__VA_ARGS__);                                 \
	} while (0)

#endif
