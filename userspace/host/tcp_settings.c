/* SPDX-License-Identifier: MIT */
/* See tcp_settings.h. The kernel does not report changes of sysctls, so no value is kept. */
#include "host/tcp_settings.h"

#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <string.h>

#include <libmnl/libmnl.h>
#include <linux/rtnetlink.h>

#include "base/cleanup.h"
#include "host/sysctl.h"

#define IPV4_HEADERS 40u
#define IPV6_HEADERS 60u
#define VALUE_MAX    32

/* Values of net.ipv4.tcp_ecn (enum tcp_ecn_mode): off, and those that ask backends for ECN. */
#define ECN_OFF         0
#define ECN_ASKS(value) ((value) == 1 || (value) == 3 || (value) == 4)

/*
 * From this value of net.ipv4.tcp_mtu_probing on, a socket begins with tcp_base_mss
 * (tcp_mtup_init). It then hides the MSS that its peer has announced, which a graft must know.
 */
#define PROBES_ALWAYS 2

enum {
	/* These two get data through a path that drops large packets in silence. */
	MTU_PROBING,
	NO_PMTU_DISC,
	SIGNED_WINDOWS,
	SYNCOOKIES,
	WINDOW_SCALING,
	SACK,
	TIMESTAMPS,
	MIN_SND_MSS,
	ECN,
	CONGESTION_CONTROL,
};

static const struct {
	const char *name;  /* below net.ipv4 */
	int bars_from;     /* forwarded packets cannot obey it from this value on; 0: they can */
	unsigned int kind; /* the option of the handshake that the value 0 switches off */
} sysctls[] = {
	[MTU_PROBING] = {"tcp_mtu_probing", 1},
	[NO_PMTU_DISC] = {"ip_no_pmtu_disc", 1},
	[SIGNED_WINDOWS] = {"tcp_workaround_signed_windows", 1},
	/* With 2 the host keeps no state for any client before its handshake is complete. */
	[SYNCOOKIES] = {"tcp_syncookies", 2},
	[WINDOW_SCALING] = {"tcp_window_scaling", .kind = TCPOPT_WINDOW},
	[SACK] = {"tcp_sack", .kind = TCPOPT_SACK_PERMITTED},
	[TIMESTAMPS] = {"tcp_timestamps", .kind = TCPOPT_TIMESTAMP},
	[MIN_SND_MSS] = {"tcp_min_snd_mss"},
	[ECN] = {"tcp_ecn"},
	[CONGESTION_CONTROL] = {"tcp_congestion_control"},
};
_Static_assert(LB_ARRAY_SIZE(sysctls) == LB_TCP_SYSCTLS, "each has a descriptor");

int lb_tcp_sysctls_open(struct lb_tcp_sysctls *s)
{
	int err = 0;

	for (size_t i = 0; i < LB_TCP_SYSCTLS; i++) {
		char path[64];

		(void)snprintf(path, sizeof(path), "net/ipv4/%s", sysctls[i].name);
		s->fd[i] = lb_sysctl_open(path);
		if (s->fd[i] < 0 && s->fd[i] != -ENOENT && s->fd[i] != -EACCES)
			err = s->fd[i];
	}
	return err;
}

void lb_tcp_sysctls_close(struct lb_tcp_sysctls *s)
{
	for (size_t i = 0; i < LB_TCP_SYSCTLS; i++)
		lb_cleanup_close(&s->fd[i]);
}

static bool settings_bars(const struct lb_tcp_sysctls *s, size_t i)
{
	return sysctls[i].bars_from && lb_sysctl_read_number(s->fd[i], 0) >= sysctls[i].bars_from;
}

bool lb_tcp_sysctls_bar_grafts(const struct lb_tcp_sysctls *s, bool backend_probes_mtu)
{
	if (backend_probes_mtu ? lb_sysctl_read_number(s->fd[MTU_PROBING], 0) >= PROBES_ALWAYS
			       : settings_bars(s, MTU_PROBING))
		return true;
	return settings_bars(s, NO_PMTU_DISC) || settings_bars(s, SIGNED_WINDOWS);
}

/* Whether a congestion control has TCP_CONG_NEEDS_ECN. The kernel tells only its name. */
static bool settings_needs_ecn(const char *congestion_control)
{
	return strstr(congestion_control, "dctcp");
}

static enum lb_nat_ecn settings_read_ecn(const struct lb_tcp_sysctls *s)
{
	int value = lb_sysctl_read_number(s->fd[ECN], 2);
	char name[VALUE_MAX];

	if (ECN_ASKS(value) ||
	    (lb_sysctl_read_text(s->fd[CONGESTION_CONTROL], name, sizeof(name)) &&
	     settings_needs_ecn(name)))
		return LB_NAT_ECN_WANTED;
	return value == ECN_OFF ? LB_NAT_ECN_REFUSED : LB_NAT_ECN_ACCEPTED;
}

void lb_tcp_sysctls_read(const struct lb_tcp_sysctls *s, struct lb_tcp_settings *ret)
{
	*ret = (struct lb_tcp_settings){.probes_mtu = settings_bars(s, MTU_PROBING)};
	for (size_t i = MTU_PROBING + 1; i < LB_TCP_SYSCTLS; i++) {
		if (sysctls[i].kind && !lb_sysctl_read_number(s->fd[i], 1))
			ret->handshake.refused |= 1u << sysctls[i].kind;
		if (!ret->bars_nat && settings_bars(s, i))
			ret->bars_nat = sysctls[i].name;
	}
	ret->handshake.mss_min = (uint16_t)lb_sysctl_read_number(s->fd[MIN_SND_MSS], 0);
	ret->handshake.ecn = settings_read_ecn(s);
}

int lb_tcp_settings_read(struct lb_tcp_settings *ret)
{
	LB_AUTO(lb_tcp_sysctls_close) struct lb_tcp_sysctls s = {};
	int err = lb_tcp_sysctls_open(&s);

	if (!err)
		lb_tcp_sysctls_read(&s, ret);
	return err;
}

struct lb_route_metrics lb_route_metrics_of(const struct rtmsg *route, const struct nlattr *metrics)
{
	uint32_t headers = route->rtm_family == AF_INET6 ? IPV6_HEADERS : IPV4_HEADERS;
	struct lb_route_metrics m = {};
	const struct nlattr *a;

	/* The kernel lists only metrics that are not 0. */
	mnl_attr_for_each_nested(a, metrics)
	{
		switch (mnl_attr_get_type(a)) {
		case RTAX_MTU:
			m.mtu = lb_lower_mtu(m.mtu, mnl_attr_get_u32(a));
			break;
		case RTAX_ADVMSS:
			m.mtu = lb_lower_mtu(m.mtu, mnl_attr_get_u32(a) + headers);
			break;
		case RTAX_WINDOW:
			m.needs_socket = true;
			break;
		case RTAX_HOPLIMIT:
			/* Most IPv6 routers advertise one (ndisc_router_discovery). */
			m.needs_socket |= route->rtm_protocol != RTPROT_RA;
			break;
		case RTAX_FEATURES:
			m.wants_ecn |= mnl_attr_get_u32(a) & RTAX_FEATURE_ECN;
			break;
		case RTAX_CC_ALGO:
			m.wants_ecn |= settings_needs_ecn(mnl_attr_get_str(a));
			break;
		default:
			break;
		}
	}
	return m;
}
