/* SPDX-License-Identifier: MIT */
/*
 * See forecast.h. The rates are averages of the last few seconds, in which older values count less
 * and less. A forecast must never promise an end when hardly any flow ends.
 */
#include "backend/failover/forecast.h"

/* About half of an average comes from values that are older than this. */
#define MEMORY_MS 5000.0
/* Ends per second. If flows end more rarely, their end is unknown. */
#define ENDS_MIN (1.0 / 600)

static double forecast_blend(double old, double fresh, double share)
{
	return old + (fresh - old) * share;
}

void lb_forecast_feed(struct lb_forecast *f, uint64_t now_ms, uint64_t flows, uint64_t idle,
		      uint64_t bytes)
{
	double ms = (double)(now_ms - f->at_ms), bytes_now, ends_now, share;

	if (f->begun && now_ms > f->at_ms) {
		bytes_now = (double)(bytes - f->bytes) * 1000 / ms;
		ends_now = f->flows > flows ? (double)(f->flows - flows) * 1000 / ms : 0;
		share = ms / (MEMORY_MS + ms);
		/* The first values have no older ones to be averaged with. */
		if (f->bytes_per_second == 0 && f->ends_per_second == 0)
			share = 1;
		f->bytes_per_second = forecast_blend(f->bytes_per_second, bytes_now, share);
		f->ends_per_second = forecast_blend(f->ends_per_second, ends_now, share);
	}
	f->begun = true;
	f->at_ms = now_ms;
	f->flows = flows;
	f->idle = idle;
	f->bytes = bytes;
}

uint64_t lb_forecast_gone_ms(const struct lb_forecast *f, uint64_t flows)
{
	if (!flows)
		return 0;
	/* The flows may have come since the last look, as they do from the previous daemon. */
	if (!f->flows || f->ends_per_second < ENDS_MIN)
		return LB_FORECAST_UNKNOWN;
	return (uint64_t)((double)f->flows * 1000 / f->ends_per_second);
}
