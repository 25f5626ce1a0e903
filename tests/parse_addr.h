/* SPDX-License-Identifier: MIT */
/* Reads an address that a test gives as text. Include after cmocka.h. */
#ifndef TESTS_PARSE_ADDR_H
#define TESTS_PARSE_ADDR_H

#include "base/addr.h"

static inline struct lb_addr addr(const char *text)
{
	struct lb_addr a;

	assert_int_equal(lb_addr_parse(text, &a), 0);
	return a;
}

#endif
