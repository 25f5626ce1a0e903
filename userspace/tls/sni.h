/* SPDX-License-Identifier: MIT */
/*
 * An index of patterns for the server names that TLS clients ask for. It finds the patterns that
 * match a name, the most specific first: an exact name, `*.parent`, the longest `**ending`, the
 * longest `beginning**`, `**part**` in alphabetical order, `**`, `*`. Equal patterns come in the
 * order of their numbers.
 *
 * This module uses no descriptor, session or clock. Any thread may search a sorted index.
 */
#ifndef LB_TLS_SNI_H
#define LB_TLS_SNI_H

#include <stdbool.h>
#include <stdint.h>

struct lb_sni;

/* Makes an empty index. Returns 0 or -ENOMEM. */
int lb_sni_new(struct lb_sni **ret);
/* Adds a copy of <pattern>, which stands for <number>. Returns 0 or -ENOMEM. */
int lb_sni_add(struct lb_sni *sni, const char *pattern, uint32_t number);
/* To be called after the last lb_sni_add() and before the first lb_sni_find(). */
void lb_sni_sort(struct lb_sni *sni);
/* Does nothing if *ps is NULL. */
void lb_sni_free(struct lb_sni **ps);

/* Gets the number of a pattern that matches. True ends the search. */
typedef bool (*lb_sni_fn)(void *arg, uint32_t number);
/* Calls <fn> for the patterns that match <name>, which is in lower case. "": there is no name. */
void lb_sni_find(const struct lb_sni *sni, const char *name, lb_sni_fn fn, void *arg);

#endif
