/* SPDX-License-Identifier: MIT */
/*
 * Writes numbers for the access log and the metrics. The printf() family would take most of the
 * time that a line of either costs.
 */
#ifndef LB_BASE_DECIMAL_H
#define LB_BASE_DECIMAL_H

#include <stddef.h>
#include <stdint.h>

#define LB_DECIMAL_MAX 20 /* digits of UINT64_MAX */

/* Writes the digits of <value> to <at>, without a NUL. Returns the position behind them. */
static inline char *lb_decimal(char *at, uint64_t value)
{
	char *end = at + 1;

	for (uint64_t rest = value / 10; rest; rest /= 10)
		end++;
	for (char *digit = end; digit > at; value /= 10)
		*--digit = (char)('0' + value % 10);
	return end;
}

#endif
