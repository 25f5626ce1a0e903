/* SPDX-License-Identifier: MIT */
/*
 * What the operator has set for TCP on this host, by sysctl or on a route, and what follows from it
 * for the paths that forward packets. Settings that only tune this host's own sender or buffers are
 * left out: on these paths the peers send and receive. docs/forwarding.md has the table.
 */
#ifndef LB_HOST_TCP_SETTINGS_H
#define LB_HOST_TCP_SETTINGS_H

#include <stdbool.h>
#include <stdint.h>

#include <lb/nat_route.h>

struct nlattr;
struct rtmsg;

/* The sysctls of the caller's network namespace. */
struct lb_tcp_settings {
	struct lb_nat_sysctls handshake;
	/* The name of a sysctl that only the daemon's own connections obey; NULL: none is set. */
	const char *bars_nat;
	/* net.ipv4.tcp_mtu_probing is set. It bars only the rules without `backends_probe_mtu`. */
	bool probes_mtu;
};

/* A sysctl that the kernel does not show has its default. 0 or -errno. Not for workers. */
int lb_tcp_settings_read(struct lb_tcp_settings *ret);

/* The same sysctls, kept open: workers open no file, and opening costs more than reading. */
#define LB_TCP_SYSCTLS 10
struct lb_tcp_sysctls {
	int fd[LB_TCP_SYSCTLS]; /* negative: the kernel does not show it */
};

/* 0 or -errno. lb_tcp_sysctls_close() follows in either case. */
int lb_tcp_sysctls_open(struct lb_tcp_sysctls *s);
void lb_tcp_sysctls_close(struct lb_tcp_sysctls *s);
/* Reads the present values. Any thread. */
void lb_tcp_sysctls_read(const struct lb_tcp_sysctls *s, struct lb_tcp_settings *ret);
/*
 * Whether one is set now that only sockets obey after the handshake, and the backend does not do
 * its work. Any thread.
 */
bool lb_tcp_sysctls_bar_grafts(const struct lb_tcp_sysctls *s, bool backend_probes_mtu);

/* The metrics of a route. All zero: it has none that matter. */
struct lb_route_metrics {
	uint32_t mtu;      /* the largest packet that `mtu` and `advmss` allow; 0: no limit */
	bool needs_socket; /* forwarded packets would not obey a metric */
	bool wants_ecn;    /* sockets ask for ECN, and accept it whatever net.ipv4.tcp_ecn says */
};

/* Reads the attribute RTA_METRICS of <route>. */
struct lb_route_metrics lb_route_metrics_of(const struct rtmsg *route,
					    const struct nlattr *metrics);

/* The lower one of two MTUs, of which 0 is no limit. */
static inline uint32_t lb_lower_mtu(uint32_t a, uint32_t b)
{
	return !a || (b && b < a) ? b : a;
}

#endif
