/* SPDX-License-Identifier: MIT */
/* Makes a rule of each `virtual_server`. The rest of the file stays with keepalived. */
#include "tools/lb-import/keepalived/keepalived.h"

#include <string.h>

#include "config/prefix.h"
#include "tools/lb-import/host.h"

#define TIMING "delay_loop|connect_timeout|retry|delay_before_retry|alpha|virtualhost"
#define VIRTUAL_CARRIED                                                               \
	"real_server|sorry_server|lb_algo|lvs_sched|lb_kind|lvs_method|protocol|ops|" \
	"persistence_timeout|persistence_granularity|inhibit_on_failure|weight|" TIMING
#define REAL_CARRIED \
	"weight|uthreshold|inhibit_on_failure|lvs_method|" TIMING "|" LB_KEEPALIVED_CHECKS
#define HARMLESS                                                                                \
	"nat_mask|ip_family|warmup|ha_suspend|omega|smtp_alert|snmp_name|sorry_server_inhibit|" \
	"sh-fallback|mh-fallback|quorum 1|hysteresis 0|lthreshold 0|sorry_server_lvs_method NAT"
/* What keepalived goes on doing when its virtual servers are gone. */
#define STAYS "global_defs|vrrp_*|static_*|bfd_instance|track_*|garp_group|SSL|instance|linkbeat_*"

/* The timeouts of IPVS, as `ipvsadm -L --timeout` shows them. */
#define IPVS_TCP_MS (15 * LB_MINUTE)
#define IPVS_FIN_MS (2 * LB_MINUTE)
#define IPVS_UDP_MS (5 * LB_MINUTE)
#define IPVS_SYN_MS LB_MINUTE

uint64_t lb_keepalived_time(const struct lb_stmt *s, uint64_t fallback)
{
	const char *at = lb_stmt_word(s, 1);
	uint64_t ms = 0;

	if (!s)
		return fallback;
	if (!lb_word_digits(&at, &ms) || (*at && (*at++ != '.' || at[strspn(at, "0123456789")])))
		lb_stmt_fail(s, "%s: expected a number of seconds", lb_stmt_word(s, 0));
	for (int i = 0; i < 3; i++)
		ms = ms * 10 + (uint64_t)(*at ? *at++ - '0' : 0);
	return ms;
}

bool lb_keepalived_is_on(const struct lb_stmt *s)
{
	if (s && !lb_word_among(lb_stmt_word(s, 1), "|on|true|yes|off|false|no"))
		lb_remark_differs(s, "keepalived does not know `%.20s`; it is taken for `on`",
				  lb_stmt_word(s, 1));
	return s && !lb_word_among(lb_stmt_word(s, 1), "off|false|no");
}

static void keepalived_account_for(const struct lb_stmt *block, const char *carried)
{
	lb_stmt_each (s, block) {
		if (lb_stmt_is(s, HARMLESS))
			lb_remark_skip(s, NULL);
		else if (!lb_stmt_is(s, carried))
			lb_remark_unknown(s);
		if (lb_stmt_is(s, "lb_kind|lvs_method") && strcmp(lb_stmt_word(s, 1), "NAT"))
			lb_remark_outage(s,
					 "%.20s becomes a proxy: backends must listen on their own "
					 "address, and see that of this host",
					 lb_stmt_word(s, 1));
	}
}

/* UDP is keepalived's default. */
static bool keepalived_is_udp(const struct lb_stmt *block)
{
	const struct lb_stmt *s = lb_stmt_find(block, "protocol");

	return !s || !strcasecmp(lb_stmt_word(s, 1), "UDP");
}

/* The first port from <from> on that has a service at <host> with the protocol of <block>. */
static uint64_t keepalived_next_taken(const struct lb_stmt *block, const char *host, uint64_t from)
{
	uint64_t next = UINT16_MAX + 1, port;

	lb_stmt_each (s, block->parent) {
		const char *word = lb_stmt_word(s, 2);

		if (lb_stmt_is(s, "virtual_server") && !strcmp(lb_stmt_word(s, 1), host) &&
		    lb_word_digits(&word, &port) && port >= from && port < next &&
		    keepalived_is_udp(s) == keepalived_is_udp(block))
			next = port;
	}
	return next;
}

/* Word <i> of <s> is an address of <block>. Port 0 takes all ports that no other service has. */
static void keepalived_listen_at(struct lb_node *rule, const struct lb_stmt *block,
				 const struct lb_stmt *s, size_t i)
{
	const char *host = lb_stmt_word(s, i), *port = lb_stmt_word(s, i + 1);

	if (!lb_word_among(port, "|0")) {
		lb_shared_listen(rule, s, host, port, false);
		return;
	}
	lb_remark_security(s,
			   "programs of this host that listen at this address, such as sshd, now "
			   "keep their ports");
	for (uint32_t first = 1, end; first <= UINT16_MAX; first = end + 1) {
		end = (uint32_t)keepalived_next_taken(block, host, first);
		if (end > first)
			lb_shared_listen(rule, s, host,
					 lb_job_print(s->job, "%u-%u", first, end - 1), false);
	}
}

static void keepalived_listen(struct lb_node *rule, const struct lb_stmt *s)
{
	const struct lb_stmt *group =
		lb_stmt_named(s->parent, "virtual_server_group", lb_stmt_word(s, 2));

	if (!lb_stmt_is(s, "virtual_server group"))
		keepalived_listen_at(rule, s, s, 1);
	else
		lb_stmt_each (entry, group)
			keepalived_listen_at(rule, s, entry, 0);
}

static struct lb_node *keepalived_add_server(struct lb_node *rule, const struct lb_stmt *s)
{
	const char *port = lb_stmt_word(s, 2);

	if (lb_word_among(port, "|0"))
		port = lb_stmt_is(s->parent, "virtual_server group") ? ""
								     : lb_stmt_word(s->parent, 2);
	if (!strcmp(port, "0"))
		port = "";
	return lb_shared_backend(rule, s, lb_shared_address(s->job, lb_stmt_word(s, 1), port));
}

static void keepalived_real_server(struct lb_node *rule, const struct lb_stmt *s, bool weighs)
{
	const struct lb_stmt *weight =
		lb_stmt_find(s, "weight") ?: lb_stmt_find(s->parent, "weight");
	const struct lb_stmt *limit = lb_stmt_find(s, "uthreshold");
	uint64_t share = weight ? lb_stmt_number(weight, lb_stmt_word(weight, 1)) : 1;
	struct lb_node *backend = keepalived_add_server(rule, s);

	lb_node_number(backend, "weight", weighs && share ? share : 1);
	if (!share)
		lb_node_word(backend, "drain", "true");
	if (limit && lb_stmt_number(limit, lb_stmt_word(limit, 1))) {
		lb_node_number(backend, "max_connections",
			       lb_stmt_number(limit, lb_stmt_word(limit, 1)));
		lb_remark_routing(limit,
				  "a full server now gets a client as soon as one connection "
				  "has ended; IPVS waits for a quarter of them");
	}
	keepalived_account_for(s, REAL_CARRIED);
}

static bool keepalived_inhibits(const struct lb_stmt *block)
{
	const struct lb_stmt *first = NULL;
	bool inhibits = false;

	lb_stmt_each (s, block) {
		bool own =
			lb_keepalived_is_on(lb_stmt_find(s, "inhibit_on_failure")
						    ?: lb_stmt_find(block, "inhibit_on_failure"));

		if (!lb_stmt_is(s, "real_server"))
			continue;
		if (!first) {
			first = s;
			inhibits = own;
		} else if (own != inhibits) {
			lb_remark_outage(s,
					 "`inhibit_on_failure` holds for all servers together, so "
					 "it is that of line %u",
					 first->line);
		}
	}
	return inhibits;
}

/* An inhibited server stays in IPVS with the weight 0, and some clients still go to it. */
static void keepalived_name_inhibited(const struct lb_node *rule, const struct lb_stmt *block)
{
	const struct lb_stmt *scheduler = lb_stmt_find(block, "lb_algo|lvs_sched");

	if (lb_word_among(lb_stmt_word(scheduler, 1), "sh|mh") &&
	    !lb_stmt_find(block, "sh-fallback|mh-fallback"))
		lb_remark_routing(scheduler, "the clients of a failed server now get another one; "
					     "with `inhibit_on_failure`, IPVS refuses them");
	if (lb_node_get(rule, "sticky") &&
	    !lb_host_sysctl(block->job, "net/ipv4/vs/expire_quiescent_template", 0))
		lb_remark_routing(lb_stmt_find(block, "persistence_timeout"),
				  "clients now leave a failed server; with `inhibit_on_failure` "
				  "they stay, unless net.ipv4.vs.expire_quiescent_template is set");
}

/* A server that fails leaves IPVS and takes its connections along, unless it is only inhibited. */
static void keepalived_failover(struct lb_node *rule, const struct lb_stmt *block, bool udp)
{
	const struct lb_stmt *sorry = lb_stmt_find(block, "sorry_server");
	bool inhibits = keepalived_inhibits(block);
	bool checked;

	if (sorry)
		lb_node_word(keepalived_add_server(rule, sorry), "backup", "true");
	lb_keepalived_checks(rule, udp);
	checked = lb_node_get(rule, "health_check");
	if (checked && inhibits)
		keepalived_name_inhibited(rule, block);
	if (checked && (!udp || (inhibits && !lb_stmt_find(block, "ops")))) {
		if (udp || !inhibits)
			lb_node_word(rule, "on_down", inhibits ? "keep" : "reset");
		if (sorry)
			lb_node_word(
				rule, "on_up",
				lb_keepalived_is_on(lb_stmt_find(block, "sorry_server_inhibit"))
					? "keep"
					: "reset_backups");
	}
	lb_node_number(rule, "retries", 0);
	if (sorry)
		lb_node_word(rule, "redispatch", "false");
}

static void keepalived_balance(struct lb_node *rule, const struct lb_stmt *s, const char *method)
{
	if (lb_word_among(method, "sh|mh"))
		lb_shared_source_hash(rule, s);
	else if (lb_word_among(method, "lc|wlc|sed|nq"))
		lb_node_word(rule, "balance", "least_connections");
	else if (!strcmp(method, "twos"))
		lb_node_word(rule, "balance", "random_two");
	if (!lb_word_among(method, "rr|wrr|lc|wlc|sh|mh|twos"))
		lb_remark_routing(s, "the scheduler %.20s has no exact counterpart", method);
}

static void keepalived_persistence(struct lb_node *rule, const struct lb_stmt *block)
{
	const struct lb_stmt *s = lb_stmt_find(block, "persistence_timeout");
	const struct lb_stmt *mask = lb_stmt_find(block, "persistence_granularity");
	uint64_t ms = !s ? 0 : s->words.count > 1 ? lb_keepalived_time(s, 0) : 6 * LB_MINUTE;
	struct lb_prefix prefix;

	if (!ms)
		return;
	lb_shared_limit(rule, "sticky.ttl_ms", s, ms, 365 * LB_DAY);
	if (strchr(lb_stmt_word(lb_stmt_find(block, "real_server"), 1), ':'))
		lb_node_number(rule, "sticky.ipv6_prefix",
			       mask ? lb_stmt_number(mask, lb_stmt_word(mask, 1)) : 128);
	else if (mask &&
		 !lb_prefix_parse_netmask(lb_job_print(s->job, "0.0.0.0/%s", lb_stmt_word(mask, 1)),
					  &prefix))
		lb_node_number(rule, "sticky.ipv4_prefix", prefix.bits);
	else if (mask)
		lb_remark_unknown(mask);
}

/* Writes the timeout <name> of `lvs_timeouts`, in which 0 leaves that of IPVS. */
static void keepalived_timeout(struct lb_node *rule, const char *path, const struct lb_stmt *s,
			       const char *name, uint64_t fallback)
{
	size_t i = lb_stmt_search(s, 1, name);
	uint64_t ms = i ? lb_stmt_number(s, lb_stmt_word(s, i + 1)) * LB_SECOND : 0;

	lb_shared_limit(rule, path, s, ms ?: fallback, 365 * LB_DAY);
}

static void keepalived_timeouts(struct lb_node *rule, const struct lb_stmt *block, bool udp)
{
	const struct lb_stmt *s =
		lb_stmt_find(lb_stmt_find(block->parent, "global_defs"), "lvs_timeouts");

	if (udp) {
		keepalived_timeout(rule, "timeouts.idle_ms", s, "udp", IPVS_UDP_MS);
		return;
	}
	lb_node_time(rule, "timeouts.connect_ms", IPVS_SYN_MS);
	keepalived_timeout(rule, "timeouts.idle_ms", s, "tcp", IPVS_TCP_MS);
	keepalived_timeout(rule, "timeouts.half_closed_ms", s, "tcpfin", IPVS_FIN_MS);
}

static void keepalived_virtual_server(const struct lb_stmt *block)
{
	const char *protocol = lb_stmt_word(lb_stmt_find(block, "protocol"), 1);
	const struct lb_stmt *scheduler = lb_stmt_find(block, "lb_algo|lvs_sched");
	const struct lb_stmt *kind = lb_stmt_find(block, "lb_kind|lvs_method");
	const char *method = scheduler ? lb_stmt_word(scheduler, 1) : "wlc";
	bool udp = keepalived_is_udp(block), tcp = !strcasecmp(protocol, "TCP");
	bool group = lb_stmt_is(block, "virtual_server group");
	struct lb_node *rule;

	if (lb_stmt_is(block, "virtual_server fwmark") || (!tcp && !udp) ||
	    (lb_word_among(lb_stmt_word(block, 2), "|0") &&
	     !lb_stmt_find(block, "persistence_timeout")) ||
	    !lb_stmt_find(block, "real_server")) {
		lb_remark_outage(block, "this virtual server is left out: a rule needs an "
					"address, a port of TCP or UDP, and servers");
		return;
	}
	rule = lb_output_rule(block,
			      lb_job_print(block->job, "%s%s%s", group ? "" : "port-",
					   lb_stmt_word(block, 2)[0] ? lb_stmt_word(block, 2) : "0",
					   udp ? "-udp" : ""));
	if (udp)
		lb_node_word(rule, "protocol", "udp");
	if (!protocol[0])
		lb_remark_note(block,
			       "without `protocol`, keepalived makes this a service for UDP");
	keepalived_listen(rule, block);
	lb_stmt_each (s, block)
		if (lb_stmt_is(s, "real_server"))
			keepalived_real_server(rule, s, !lb_word_among(method, "rr|lc"));
	lb_shared_scale_weights(rule);
	keepalived_balance(rule, scheduler, method);
	keepalived_persistence(rule, block);
	keepalived_failover(rule, block, udp);
	if (!kind || !strcmp(lb_stmt_word(kind, 1), "NAT"))
		lb_shared_client_source(rule, kind ?: block);
	if (udp && lb_stmt_find(block, "ops"))
		lb_node_word(rule, "udp.per_datagram", "true")->from = lb_stmt_find(block, "ops");
	keepalived_timeouts(rule, block, udp);
	keepalived_account_for(block, VIRTUAL_CARRIED);
}

/* With a sync daemon, connections survive when the address moves to the other director. */
static void keepalived_name_sync(const struct lb_stmt *block)
{
	const struct lb_stmt *s = lb_stmt_find(block, "lvs_sync_daemon*");

	if (s)
		lb_remark_outage(s, "connections now end when their address moves to another host");
}

/* The host that <vrrp> has made the standby lacks the addresses. IPVS does not need them. */
static void keepalived_listen_on_standby(const struct lb_stmt *vrrp)
{
	const struct lb_node *rules = lb_node_get(vrrp->job->root, "rules");

	lb_node_each (rule, rules)
		lb_node_word(rule, "nonlocal_bind", "true");
}

void lb_keepalived_translate(const struct lb_stmt *root)
{
	const struct lb_stmt *vrrp = lb_stmt_find(root, "vrrp_instance");

	lb_stmt_each (s, root) {
		root->job->rule = NULL;
		keepalived_name_sync(s);
		if (lb_stmt_is(s, "virtual_server"))
			keepalived_virtual_server(s);
		else if (s == vrrp)
			lb_remark_note(s, "keepalived goes on moving the addresses: remove only "
					  "its virtual servers");
		else if (lb_stmt_is(s, "global_defs") && lb_stmt_find(s, "lvs_timeouts"))
			lb_remark_skip(s, "global_defs but lvs_timeouts");
		else if (lb_stmt_is(s, STAYS))
			lb_remark_skip(s, NULL);
		else if (!lb_stmt_is(s, "virtual_server_group"))
			lb_remark_unknown(s);
	}
	if (vrrp)
		keepalived_listen_on_standby(vrrp);
}
