/* SPDX-License-Identifier: MIT */
/* All balancing methods, for tests of what holds for each of them. */
#ifndef METHODS_H
#define METHODS_H

#include "backend/balance/method.h"

static const enum lb_balance methods[] = {
#define LB_BALANCE_METHOD(symbol, name, help) LB_BALANCE_##symbol,
#include "config/balance.def"
#undef LB_BALANCE_METHOD
};
#define METHODS (sizeof(methods) / sizeof(*methods))

/*
 * Of the backends in service, one bit for each, those that get connections while none is full.
 * A method that goes by their order uses only the first.
 */
static inline uint32_t used_of(enum lb_balance method, uint32_t bits)
{
	return lb_balance_methods[method]->fallback == LB_BALANCE_BY_ORDER ? bits & -bits : bits;
}

#endif
