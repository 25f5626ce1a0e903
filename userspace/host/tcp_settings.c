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

/*
 * Sysctls that forwarded packets cannot obey, from the value <from> on. The first LB_GRAFT_SYSCTLS
 * of them matter after the handshake too. A backend can do the work of the one at MTU_PROBING.
 */
#define MTU_PROBING 0
static const struct {
	const char *name;
	int from;
} barring[] = {
	/* These two get data through a path that drops large packets in silence. */
	[MTU_PROBING] = {"tcp_mtu_probing", 1},
	{"ip_no_pmtu_disc", 1},
	{"tcp_workaround_signed_windows", 1},
	/* With 2 the host keeps no state for any client before its handshake is complete. */
	{"tcp_syncookies", 2},
};

/* Sysctls that switch an option of the handshake off. */
static const struct {
	const char *name;
	unsigned int kind;
} switches[] = {
	{"tcp_window_scaling", TCPOPT_WINDOW},
	{"tcp_sack", TCPOPT_SACK_PERMITTED},
	{"tcp_timestamps", TCPOPT_TIMESTAMP},
};

/* Opens net.ipv4.<name>. Negative: it is not shown, or *err has been set. */
static int settings_open(const char *name, int *err)
{
	char path[64];
	int fd;

	(void)snprintf(path, sizeof(path), "net/ipv4/%s", name);
	fd = lb_sysctl_open(path);
	if (fd < 0 && fd != -ENOENT && fd != -EACCES)
		*err = fd;
	return fd;
}

static int settings_read_number(const char *name, int otherwise, int *err)
{
	LB_AUTO_CLOSE int fd = settings_open(name, err);

	return lb_sysctl_read_number(fd, otherwise);
}

static bool settings_is_set(size_t i, int *err)
{
	return settings_read_number(barring[i].name, 0, err) >= barring[i].from;
}

static const char *settings_find_bar(int *err)
{
	for (size_t i = MTU_PROBING + 1; i < LB_ARRAY_SIZE(barring); i++)
		if (settings_is_set(i, err))
			return barring[i].name;
	return NULL;
}

/* Whether a congestion control has TCP_CONG_NEEDS_ECN. The kernel tells only its name. */
static bool settings_needs_ecn(const char *congestion_control)
{
	return strstr(congestion_control, "dctcp");
}

static enum lb_nat_ecn settings_read_ecn(int *err)
{
	int value = settings_read_number("tcp_ecn", 2, err);
	LB_AUTO_CLOSE int fd = settings_open("tcp_congestion_control", err);
	char name[VALUE_MAX];

	if (ECN_ASKS(value) ||
	    (lb_sysctl_read_text(fd, name, sizeof(name)) && settings_needs_ecn(name)))
		return LB_NAT_ECN_WANTED;
	return value == ECN_OFF ? LB_NAT_ECN_REFUSED : LB_NAT_ECN_ACCEPTED;
}

int lb_tcp_settings_read(struct lb_tcp_settings *ret)
{
	struct lb_tcp_settings s = {};
	int err = 0;

	for (size_t i = 0; i < LB_ARRAY_SIZE(switches); i++)
		if (!settings_read_number(switches[i].name, 1, &err))
			s.handshake.refused |= 1u << switches[i].kind;
	s.handshake.mss_min = (uint16_t)settings_read_number("tcp_min_snd_mss", 0, &err);
	s.handshake.ecn = settings_read_ecn(&err);
	s.bars_nat = settings_find_bar(&err);
	s.probes_mtu = settings_is_set(MTU_PROBING, &err);
	if (!err)
		*ret = s;
	return err;
}

int lb_graft_sysctls_open(struct lb_graft_sysctls *s)
{
	int err = 0;

	for (size_t i = 0; i < LB_GRAFT_SYSCTLS; i++)
		s->fd[i] = settings_open(barring[i].name, &err);
	return err;
}

void lb_graft_sysctls_close(struct lb_graft_sysctls *s)
{
	for (size_t i = 0; i < LB_GRAFT_SYSCTLS; i++)
		lb_cleanup_close(&s->fd[i]);
}

bool lb_graft_sysctls_are_set(const struct lb_graft_sysctls *s, bool backend_probes_mtu)
{
	for (size_t i = 0; i < LB_GRAFT_SYSCTLS; i++) {
		int from = i == MTU_PROBING && backend_probes_mtu ? PROBES_ALWAYS : barring[i].from;

		if (lb_sysctl_read_number(s->fd[i], 0) >= from)
			return true;
	}
	return false;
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
