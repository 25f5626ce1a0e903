/* SPDX-License-Identifier: MIT */
/* See way_back_report.h. A text for the views must fit into LB_CAUSE_MAX with IPv6 addresses. */
#include "backend/source/way_back_report.h"

#include <net/if.h>
#include <stdio.h>
#include <string.h>
#include <sys/param.h>

#include "backend/pool.h"
#include "base/clock.h"
#include "base/log.h"
#include "host/conntrack.h"
#include "host/networks.h"
#include "host/route.h"
#include "kernel/steer/steer.h"

/* Time between two lines about single clients of a backend. */
#define TELL_MS 60000u
/* Time between two questions to conntrack about a backend. */
#define ASK_MS 1000u
/* A rule may rewrite only some clients. So others disprove it only after this time. */
#define MASQUERADED_MS 60000u
/* No probe is older when it gets its verdict. */
#define PROBE_AGE_NS 10000000000ull
/* Room for a sentence with four addresses. */
#define TEXT_MAX (256 + 4 * LB_ADDR_STR_MAX)

/* Whether <ms> have passed since *last_ms. Of several threads that ask at once, one gets true. */
static bool report_is_due(uint64_t *last_ms, uint64_t ms, uint64_t now_ms)
{
	uint64_t last = __atomic_load_n(last_ms, __ATOMIC_RELAXED);

	return (!last || now_ms >= last + ms) &&
	       __atomic_compare_exchange_n(last_ms, &last, now_ms, false, __ATOMIC_RELAXED,
					   __ATOMIC_RELAXED);
}

/* The address and port of <b> that <fd> connects to. getpeername(2) fails before the answer. */
static struct lb_addr report_peer_of(const struct lb_backend *b, int fd)
{
	struct lb_addr peer = b->addr;
	socklen_t len = lb_addr_len(&peer);

	if (!lb_addr_port(&peer))
		(void)getsockopt(fd, SOL_SOCKET, SO_PEERNAME, &peer, &len);
	return peer;
}

/* Whether NAT replaces the address of <fd>, which connects to <b>. Then <text> says so. */
static bool report_find_masquerade(const struct lb_backend *b, int fd, char text[TEXT_MAX])
{
	char client[LB_ADDR_STR_MAX], instead[LB_ADDR_STR_MAX];
	struct lb_addr own = {0}, peer = report_peer_of(b, fd), seen;
	socklen_t len = sizeof(own);

	if (!lb_conntrack_is_used_now() || getsockname(fd, &own.sa, &len) ||
	    !lb_conntrack_rewrites_source(&own, &peer, &seen))
		return false;
	(void)snprintf(text, TEXT_MAX,
		       "a masquerade or SNAT rule of this host replaces the address of client %s "
		       "with %s; exempt connections to this backend from that rule",
		       lb_addr_format_host(&own, client), lb_addr_format_host(&seen, instead));
	return true;
}

/* Whether the answers of <b> arrive where nothing steers them. Then <text> says so. */
static bool report_find_interface(const struct lb_backend *b, const struct lb_steer *steer,
				  char text[TEXT_MAX])
{
	uint32_t ifindex = lb_own_interface_for(&b->addr);
	char name[IF_NAMESIZE];

	if (!steer || !ifindex || lb_steer_covers(steer, ifindex) || !if_indextoname(ifindex, name))
		return false;
	(void)snprintf(text, TEXT_MAX,
		       "it is behind %s, where `source: client` is not in service; add %s to "
		       "`interfaces` and run lbctl upgrade, or give the backend another `source`",
		       name, name);
	return true;
}

/* Whether the SYN of <fd>, which connects to <b>, has not left this host. Then <text> says so. */
static bool report_find_filter(const struct lb_backend *b, int fd, const struct lb_steer *steer,
			       char text[TEXT_MAX])
{
	uint64_t now_ns = lb_clock_ns();
	char client[LB_ADDR_STR_MAX];
	struct lb_addr own = {0}, peer = report_peer_of(b, fd);
	socklen_t len = sizeof(own);

	if (!steer || getsockname(fd, &own.sa, &len) || lb_own_address_is_here(&b->addr) ||
	    lb_steer_saw_syn(steer, &own, &peer, now_ns - MIN(now_ns, PROBE_AGE_NS)))
		return false;
	(void)snprintf(text, TEXT_MAX,
		       "packets from client %s do not leave this host; let its firewall and routes "
		       "pass the clients' addresses to this backend",
		       lb_addr_format_host(&own, client));
	return true;
}

/* Whether this host is to blame for the probe <fd>. Then <text> says how. */
static bool report_find_own_fault(const struct lb_backend *b, int fd, const struct lb_steer *steer,
				  char text[TEXT_MAX])
{
	return report_find_interface(b, steer, text) || report_find_masquerade(b, fd, text) ||
	       report_find_filter(b, fd, steer, text);
}

/* Says what is missing, and what to do. <to> is the destination of the route that would help. */
static void report_describe(const struct lb_backend *b, const char *client, const char *to,
			    char text[TEXT_MAX])
{
	int len = snprintf(text, TEXT_MAX, "its answers to client %s do not come back", client);
	size_t left = TEXT_MAX - (size_t)len;
	char own[LB_ADDR_STR_MAX];
	struct lb_scope network;
	struct lb_addr addr;

	(void)lb_own_address_for(&b->addr, &addr);
	lb_addr_format_host(&addr, own);
	if (lb_own_address_is_here(&b->addr))
		(void)snprintf(text + len, left,
			       "; it runs on this host, so look for a firewall rule or a route of "
			       "this host that drops them");
	else if (lb_host_network_of(&b->addr, &network))
		(void)snprintf(
			text + len, left,
			" through this host; on the backend, run: ip route replace %s via %s", to,
			own);
	else
		(void)snprintf(text + len, left,
			       " through this host; the backend and the routers in between must "
			       "route them to %s",
			       own);
}

static void report_backend(const char *rule, struct lb_backend *b, const char *client, int fd,
			   const struct lb_steer *steer)
{
	char name[LB_BACKEND_NAME_MAX], text[TEXT_MAX];

	if (!report_find_own_fault(b, fd, steer, text))
		report_describe(b, client, "default", text);
	lb_causes_source(b, LB_TROUBLE_NO_WAY_BACK, text);
	lb_warn("rule %s: backend %s has no way back: %s (it answers this host's own address; "
		"clients go to other backends or end with reason=no_way_back)",
		rule, lb_backend_describe(b, name), text);
}

static void report_neighbour(const struct lb_backend *b, const char *client, char text[TEXT_MAX])
{
	char own[LB_ADDR_STR_MAX];
	struct lb_addr addr;

	(void)lb_own_address_for(&b->addr, &addr);
	lb_addr_format_host(&addr, own);
	(void)snprintf(text, TEXT_MAX,
		       "client %s is on the backend's own network, so the backend answers it "
		       "directly; let such clients use this host's address with source: [client, "
		       "\"%s\"], or run on the backend: ip route replace %s via %s",
		       client, own, client, own);
}

static void report_client(const char *rule, struct lb_backend *b, const char *client,
			  bool neighbour, int fd, const struct lb_steer *steer)
{
	char name[LB_BACKEND_NAME_MAX], text[TEXT_MAX];

	if (!report_is_due(&b->way_back.told_ms[neighbour], TELL_MS, lb_clock_ms()))
		return;
	if (neighbour)
		report_neighbour(b, client, text);
	else if (!report_find_own_fault(b, fd, steer, text))
		report_describe(b, client, client, text);
	lb_warn("rule %s: backend %s has no way back to one client: %s "
		"(%sreason=client_no_way_back)",
		rule, lb_backend_describe(b, name), text,
		neighbour
			? ""
			: "other clients work, so the address may also be forged, or banned by the "
			  "backend's firewall; ");
}

/* A backend that has the right route loses it by a redirect. */
static void report_redirects(const char *rule, struct lb_backend *b, const struct lb_addr *client)
{
	char name[LB_BACKEND_NAME_MAX], host[LB_ADDR_STR_MAX];

	if (!report_is_due(&b->way_back.redirects_ms, TELL_MS, lb_clock_ms()) ||
	    !lb_host_redirects(&b->addr, client))
		return;
	lb_warn("rule %s: ICMP redirects of this host can make backend %s answer client %s by "
		"another gateway; set net.ipv4.conf.*.send_redirects=0 here, then run on the "
		"backend: ip route flush cache",
		rule, lb_backend_describe(b, name), lb_addr_format_host(client, host));
}

void lb_way_back_report_missing(const char *rule, struct lb_backend *b,
				const struct lb_suspect *suspect, enum lb_way_back_verdict verdict,
				int fd, const struct lb_steer *steer)
{
	char client[LB_ADDR_STR_MAX];

	if (!suspect->neighbour)
		report_redirects(rule, b, &suspect->client.addr);
	lb_addr_format_host(&suspect->client.addr, client);
	if (verdict == LB_WAY_BACK_BACKEND)
		report_backend(rule, b, client, fd, steer);
	else
		report_client(rule, b, client, suspect->neighbour, fd, steer);
}

void lb_way_back_report_found(const char *rule, struct lb_backend *b)
{
	char name[LB_BACKEND_NAME_MAX];

	if (lb_causes_source(b, LB_TROUBLE_NO_WAY_BACK, NULL))
		lb_info("rule %s: backend %s answers clients through this host again", rule,
			lb_backend_describe(b, name));
}

void lb_way_back_check_masquerade(const char *rule, struct lb_backend *b,
				  const struct lb_origin *client, int fd, uint64_t now_ms)
{
	struct lb_way_back *w = &b->way_back;
	char name[LB_BACKEND_NAME_MAX], text[TEXT_MAX];

	if (!report_is_due(&w->masquerade_ms, ASK_MS, now_ms))
		return;
	if (report_find_masquerade(b, fd, text)) {
		__atomic_store_n(&w->masqueraded, client->hash, __ATOMIC_RELAXED);
		__atomic_store_n(&w->masqueraded_ms, now_ms, __ATOMIC_RELAXED);
		if (lb_causes_source(b, LB_TROUBLE_MASQUERADED, text))
			lb_warn("rule %s: backend %s does not see its clients: %s", rule,
				lb_backend_describe(b, name), text);
		return;
	}
	if (client->hash != __atomic_load_n(&w->masqueraded, __ATOMIC_RELAXED) &&
	    now_ms < __atomic_load_n(&w->masqueraded_ms, __ATOMIC_RELAXED) + MASQUERADED_MS)
		return;
	if (lb_causes_source(b, LB_TROUBLE_MASQUERADED, NULL))
		lb_info("rule %s: backend %s sees its clients' addresses again", rule,
			lb_backend_describe(b, name));
}
