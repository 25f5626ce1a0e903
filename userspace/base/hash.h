/* SPDX-License-Identifier: MIT */
/* Hash functions: those of lb/hash.h, and two that only the daemon needs. */
#ifndef LB_BASE_HASH_H
#define LB_BASE_HASH_H

#include <stddef.h>
#include <stdint.h>

#include <lb/hash.h>

/*
 * The hash of a name, plain FNV-1a. It is stored in tables and handles that outlive the daemon, so
 * it must not change.
 */
uint32_t lb_hash_name(const char *name);

/*
 * xorshift: returns the next number of a pseudo-random series, which others may predict. *state
 * must not be 0.
 */
static inline uint64_t lb_random_next(uint64_t *state)
{
	*state ^= *state << 13;
	*state ^= *state >> 7;
	*state ^= *state << 17;
	return *state;
}

#endif
