/* SPDX-License-Identifier: MIT */
/* The reasons that the access log gives for a SYN that the programs have left to the listener. */
#include "tcp/nat/record.h"

#include <setjmp.h>
#include <stdarg.h>

#include <cmocka.h>

#include "base/cleanup.h"

/* `unseen` sends the operator looking for address translation. */
static void only_a_lost_copy_is_explained_as_unseen(void **state)
{
	static const enum lb_nat_counter left[] = {
#define LB_NAT_COUNTER(symbol, word, help)
#define LB_NAT_UP(symbol, word, help) LB_NAT_COUNT_##symbol,
#include <lb/nat_counters.def>
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(left); i++) {
		/* The programs leave no note for these. */
		if (left[i] == LB_NAT_COUNT_UP_AGAIN || left[i] == LB_NAT_COUNT_UP_DENIED ||
		    left[i] == LB_NAT_COUNT_UP_KNOWN)
			continue;
		assert_int_equal(lb_nat_record_why(left[i]) == LB_WHY_UNSEEN,
				 left[i] == LB_NAT_COUNT_UP_NO_COPY);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(only_a_lost_copy_is_explained_as_unseen),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
