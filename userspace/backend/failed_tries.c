/* SPDX-License-Identifier: MIT */
/* See failed_tries.h. */
#include "backend/failed_tries.h"

#include <errno.h>
#include <inttypes.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "backend/pool.h"
#include "base/clock.h"
#include "base/log.h"

/* Time between two lines about the same backend and the same kind of failure. */
#define TELL_NS 60000000000ull

static const char *const tries_words[LB_TRY_FAILURES_MAX_] = {
	[LB_TRY_REFUSED] = "refused",         [LB_TRY_TIMEOUT] = "timeout",
	[LB_TRY_UNREACHABLE] = "unreachable", [LB_TRY_RESET] = "reset",
	[LB_TRY_NO_PORT] = "no_port",         [LB_TRY_TLS] = "tls",
	[LB_TRY_NO_WAY_BACK] = "no_way_back",
};

enum lb_try_failure lb_try_failure_of(int error)
{
	switch (error) {
	case ECONNREFUSED:
	case ENOENT: /* the server has removed its unix socket */
		return LB_TRY_REFUSED;
	case ETIMEDOUT:
		return LB_TRY_TIMEOUT;
	case EHOSTUNREACH:
	case EHOSTDOWN:
	case ENETUNREACH:
	case ENETDOWN:
		return LB_TRY_UNREACHABLE;
	case ECONNRESET:
		return LB_TRY_RESET;
	case EADDRNOTAVAIL:
		return LB_TRY_NO_PORT;
	default:
		return LB_TRY_OTHER;
	}
}

const char *lb_try_udp_cause(int error)
{
	return error == ECONNREFUSED ? "the UDP port is closed" : strerror(error);
}

/* --- the access log --------------------------------------------------------------------------- */

static const char *tries_word_of(const struct lb_failed_try *t)
{
	const char *name;

	if (tries_words[t->failure])
		return tries_words[t->failure];
	name = strerrorname_np(t->error);
	return name ? name : "failed";
}

void lb_failed_tries_add(struct lb_failed_tries **tries, const struct lb_failed_try *failed)
{
	struct lb_failed_tries *t = *tries;

	if (!t)
		t = *tries = calloc(1, sizeof(*t));
	if (!t)
		return;
	for (uint32_t i = 0; i < t->count; i++)
		if (t->all[i].failure == failed->failure && t->all[i].error == failed->error &&
		    lb_addr_equal(&t->all[i].addr, &failed->addr))
			return;
	if (t->count < LB_FAILED_TRIES_MAX)
		t->all[t->count++] = *failed;
	else
		t->more++;
}

const char *lb_failed_tries_format(const struct lb_failed_tries *tries, char *buf, size_t size)
{
	char addr[LB_ADDR_STR_MAX];
	size_t len = 0;

	if (!tries)
		return NULL;
	*buf = '\0';
	for (uint32_t i = 0; i < tries->count && len < size; i++)
		len += (size_t)snprintf(buf + len, size - len, "%s%s:%s", i ? "," : "",
					lb_addr_format(&tries->all[i].addr, addr),
					tries_word_of(&tries->all[i]));
	if (tries->more && len < size)
		(void)snprintf(buf + len, size - len, ",+%" PRIu32, tries->more);
	return buf;
}

void lb_failed_tries_free(struct lb_failed_tries **tries)
{
	free(*tries);
	*tries = NULL;
}

/* --- the daemon's log ------------------------------------------------------------------------- */

void lb_failed_tries_log(const char *rule, struct lb_backend *b, enum lb_try_failure failure,
			 const char *cause, uint64_t count)
{
	struct lb_failures_told *told = &b->failures_told[failure];
	uint64_t now = lb_clock_ns(), last = __atomic_load_n(&told->ns, __ATOMIC_RELAXED);
	char name[LB_BACKEND_NAME_MAX], times[64] = "";

	lb_causes_connect_failed(b, failure == LB_TRY_TLS, cause);
	count += __atomic_fetch_add(&told->count, count, __ATOMIC_RELAXED);
	/* Of several threads that come here at once, one writes the line. */
	if ((last && now < last + TELL_NS) ||
	    !__atomic_compare_exchange_n(&told->ns, &last, now, false, __ATOMIC_RELAXED,
					 __ATOMIC_RELAXED))
		return;
	__atomic_fetch_sub(&told->count, count, __ATOMIC_RELAXED);
	if (count > 1)
		(void)snprintf(times, sizeof(times), " (%" PRIu64 " times%s)", count,
			       last ? " since the last such message" : "");
	lb_warn("rule %s: %s backend %s: %s%s", rule,
		failure == LB_TRY_TLS ? "no TLS connection to" : "cannot connect to",
		lb_backend_describe(b, name), cause, times);
}
