/* SPDX-License-Identifier: MIT */
/* See keepalive.h. */
#include "tcp/sockets/keepalive.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <sys/socket.h>

static void keepalive_set(int fd, int level, int option, int value)
{
	(void)setsockopt(fd, level, option, &value, sizeof(value));
}

/* The kernel counts in seconds. Rounding up keeps it from acting sooner than configured. */
static int keepalive_seconds(uint64_t ms)
{
	return (int)((ms + 999) / 1000);
}

void lb_keepalive_set(int fd, const struct lb_timeouts_config *timeouts)
{
	if (timeouts->keepalive_ms) {
		keepalive_set(fd, SOL_SOCKET, SO_KEEPALIVE, 1);
		keepalive_set(fd, IPPROTO_TCP, TCP_KEEPIDLE,
			      keepalive_seconds(timeouts->keepalive_ms));
		keepalive_set(fd, IPPROTO_TCP, TCP_KEEPINTVL,
			      keepalive_seconds(lb_config_keepalive_interval_ms(timeouts)));
		keepalive_set(fd, IPPROTO_TCP, TCP_KEEPCNT,
			      (int)lb_config_keepalive_probes(timeouts));
	}
	if (timeouts->user_timeout_ms)
		keepalive_set(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, (int)timeouts->user_timeout_ms);
}

bool lb_keepalive_is_same(const struct lb_timeouts_config *a, const struct lb_timeouts_config *b)
{
	return a->keepalive_ms == b->keepalive_ms &&
	       a->keepalive_interval_ms == b->keepalive_interval_ms &&
	       a->keepalive_probes == b->keepalive_probes &&
	       a->user_timeout_ms == b->user_timeout_ms;
}

void lb_keepalive_replace(int fd, const struct lb_timeouts_config *timeouts)
{
	if (!timeouts->keepalive_ms)
		keepalive_set(fd, SOL_SOCKET, SO_KEEPALIVE, 0);
	if (!timeouts->user_timeout_ms)
		keepalive_set(fd, IPPROTO_TCP, TCP_USER_TIMEOUT, 0);
	lb_keepalive_set(fd, timeouts);
}
