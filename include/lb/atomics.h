/* SPDX-License-Identifier: MIT */
/*
 * Makes __sync_fetch_and_*() the full barriers in BPF programs that they are elsewhere. clang 14
 * drops BPF_FETCH from an operation whose result is unused, and arm64 then orders nothing around it
 * (emit_lse_atomic, emit_ll_sc_atomic). So the result always gets a use.
 * tests/e2e/service/test_bpf_objects.py finds each operation that this header has not reached.
 */
#ifndef LB_ATOMICS_H
#define LB_ATOMICS_H

/* Adds to a counter that changes with each packet, and from which no reader infers other values. */
#define LB_ADD_UNORDERED(counter, amount) ((void)(__sync_fetch_and_add)(counter, amount))

#ifdef __bpf__
#define LB_FETCHED(operation)                   \
	({                                      \
		__auto_type old_ = (operation); \
		asm volatile("" : : "r"(old_)); \
		old_;                           \
	})

#define __sync_fetch_and_add(word, value) LB_FETCHED(__sync_fetch_and_add(word, value))
#define __sync_fetch_and_and(word, value) LB_FETCHED(__sync_fetch_and_and(word, value))
#define __sync_fetch_and_or(word, value)  LB_FETCHED(__sync_fetch_and_or(word, value))
#endif

#endif
