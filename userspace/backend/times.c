/* SPDX-License-Identifier: MIT */
/* See times.h. */
#include "backend/times.h"

const char *const lb_backend_time_keys[LB_TIME_MAX_] = {
	[LB_TIME_CONNECT_US] = "connect_us",
	[LB_TIME_FIRST_BYTE_US] = "first_byte_us",
	[LB_TIME_DURATION_MS] = "duration_ms",
	[LB_TIME_CHECK_US] = "check_us",
};

const uint64_t lb_connect_bounds_us[LB_CONNECT_BUCKETS] = {
	100, 250, 1000, 2500, 10000, 50000, 250000, 1000000, 3000000, 10000000,
};

const uint64_t lb_first_byte_bounds_us[LB_FIRST_BYTE_BUCKETS] = {
	500, 1000, 2500, 5000, 10000, 25000, 50000, 100000, 250000, 1000000, 5000000, 30000000,
};
