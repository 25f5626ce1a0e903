/* SPDX-License-Identifier: MIT */
/*
 * The number of rounds of a long random test. Under AddressSanitizer a round takes up to ten times
 * as long, and the first ones already reach the code. The usual build looks for the rare case.
 */
#ifndef TESTS_ROUNDS_H
#define TESTS_ROUNDS_H

#ifdef __SANITIZE_ADDRESS__
#define RANDOM_ROUNDS(n) ((n) / 4)
#else
#define RANDOM_ROUNDS(n) (n)
#endif

#endif
