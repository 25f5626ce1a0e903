/* SPDX-License-Identifier: MIT */
/*
 * See keepalived.h. The text does what the files in samples/ha do. Those tell the nodes apart by
 * their host names. Here, a script finds the member that a host is, and raises its priorities.
 *
 * Scripts start the shell through env(1). keepalived 2.3.3 disables those that begin with /bin/sh
 * as insecure, where /bin is a symbolic link.
 */
#include "daemon/keepalived.h"

#include <errno.h>
#include <string.h>
#include <sys/param.h>

#include "base/cleanup.h"
#include "config/members.h"
#include "config/shared.h"
#include "daemon/vrrp_plan.h"

/*
 * A source's own member has the top priority, and each further heir a step less. VRRP waits longer
 * with a lower priority, so large steps keep two heirs from taking a source at once.
 */
#define TOP_PRIORITY 250u
#define STEP_MAX     50u
#define STEPS_MAX    100u /* all steps together */
/* Puts a node behind all others, and keeps its priority above 0. */
#define CUT_OFF_WEIGHT (-125)

struct printer {
	const struct lb_cluster_config *cluster;
	const struct lb_vrrp_plan *plan;
	char admin[LB_ADDR_STR_MAX]; /* where scripts reach `admin.metrics` */
	FILE *out;
};

/* Writes <addr> as a part of a name. The names last through reloads with other addresses. */
static const char *keepalived_word(const struct lb_addr *addr, char buf[LB_ADDR_STR_MAX])
{
	lb_addr_format_host(addr, buf);
	for (char *c = buf; (c = strpbrk(c, ".:"));)
		*c = '_';
	return buf;
}

/* --- scripts ---------------------------------------------------------------------------------- */

static void keepalived_print_head(const struct printer *p)
{
	fputs("# Printed by layer4-lb --print-keepalived. Print it again when the block `cluster` "
	      "changes.\n"
	      "global_defs {\n"
	      "    enable_script_security\n"
	      "    script_user root\n"
	      "    # After a split network, the rightful master must be the last to announce the "
	      "address.\n"
	      "    vrrp_higher_prio_send_advert true\n"
	      "    # A neighbour that has missed an announcement would keep sending to the wrong "
	      "node.\n"
	      "    vrrp_garp_master_refresh 5\n"
	      "}\n",
	      p->out);
}

/* Ends a script whose result does not change, so that a slow run must not count as a failure. */
static void keepalived_end_lasting_script(const struct printer *p)
{
	fputs("    interval 2\n"
	      "    timeout 10\n"
	      "    fall 100\n"
	      "    init_fail\n"
	      "}\n",
	      p->out);
}

static void keepalived_print_is_member(const struct printer *p, const struct lb_member_config *m)
{
	char word[LB_ADDR_STR_MAX], host[LB_ADDR_STR_MAX];

	fprintf(p->out,
		"\n# Succeeds on this member alone, and gives it its priorities.\n"
		"vrrp_script is_%s {\n"
		"    script \"/usr/bin/env sh -c 'ip -o address show to %s | grep -q .'\"\n",
		keepalived_word(&m->address, word), lb_addr_format_host(&m->address, host));
	keepalived_end_lasting_script(p);
}

/* `static_ipaddress` would remove the address when keepalived stops. */
static void keepalived_print_on_lo(const struct printer *p, const struct lb_vrrp_address *a)
{
	const bool arp = a->addr.sa.sa_family == AF_INET && *a->interface;
	char word[LB_ADDR_STR_MAX], host[LB_ADDR_STR_MAX];

	lb_addr_format_host(&a->addr, host);
	fprintf(p->out,
		"\n# Every node needs the shared address on lo%s.\n"
		"vrrp_script on_lo_%s {\n"
		"    script \"/usr/bin/env sh -c 'ip -o address show dev lo to %s | grep -q . || "
		"(%sip address add %s dev lo)'\"\n",
		arp ? ", but only the master may answer ARP for it" : "",
		keepalived_word(&a->addr, word), host,
		arp ? "sysctl -qw net.ipv4.conf.all.arp_ignore=1 net.ipv4.conf.all.arp_announce=2 "
		      "&& "
		    : "",
		host);
	keepalived_end_lasting_script(p);
}

static void keepalived_print_may_hold_shared(const struct printer *p)
{
	fprintf(p->out,
		"\n# Fails while the daemon is not ready, or another node has backends that this "
		"one lacks.\n"
		"vrrp_script serves {\n"
		"    script \"/usr/bin/curl --silent --fail --max-time 1 --output /dev/null "
		"http://%s/sharedz\"\n"
		"    interval 1\n"
		"    fall 2\n"
		"    rise 2\n"
		"}\n",
		p->admin);
}

static void keepalived_print_may_hold_sources(const struct printer *p)
{
	fprintf(p->out,
		"\n# Fails until a starting node has the copies of its connections, and after "
		"`lbctl leave`.\n"
		"vrrp_script may_hold_sources {\n"
		"    script \"/usr/bin/curl --silent --fail --max-time 3 --output /dev/null "
		"http://%s/sourcez\"\n"
		"    interval 1\n"
		"    timeout 4\n"
		"    fall 2\n"
		"    rise 1\n"
		"    init_fail\n"
		"}\n",
		p->admin);
}

static void keepalived_print_reaches_router(const struct printer *p)
{
	char router[LB_ADDR_STR_MAX];

	fprintf(p->out,
		"\n# A link can be up and carry nothing. The node's heir then gets its "
		"connections.\n"
		"vrrp_script reaches_router {\n"
		"    script \"/usr/bin/env sh -c 'curl --silent --fail --max-time 0.5 --output "
		"/dev/null "
		"http://%s/linkz || ping -q -c 1 -W 0.7 -I %s %s'\"\n"
		"    interval 1\n"
		"    timeout 2\n"
		"    fall 3\n"
		"    rise 1\n"
		"    weight %d\n"
		"}\n",
		p->admin, p->plan->router_interface, lb_addr_format_host(&p->plan->router, router),
		CUT_OFF_WEIGHT);
}

static void keepalived_print_scripts(const struct printer *p)
{
	const struct lb_cluster_config *cluster = p->cluster;
	bool moves_shared = false;

	/* Without sources, the last member has the lowest priority everywhere. */
	for (size_t i = 0; i < cluster->members_count - !cluster->heir; i++)
		keepalived_print_is_member(p, &cluster->members[i]);
	for (size_t i = 0; i < cluster->addresses_count; i++) {
		keepalived_print_on_lo(p, &p->plan->all[i]);
		moves_shared |= *p->plan->all[i].interface != '\0';
	}
	if (moves_shared)
		keepalived_print_may_hold_shared(p);
	if (cluster->heir)
		keepalived_print_may_hold_sources(p);
	if (cluster->heir && p->plan->router.sa.sa_family)
		keepalived_print_reaches_router(p);
}

/* --- instances -------------------------------------------------------------------------------- */

static size_t keepalived_step(const struct printer *p)
{
	/* NOLINTNEXTLINE(clang-analyzer-core.DivideZero): a valid file has at least two members */
	return MIN(STEP_MAX, STEPS_MAX / (p->cluster->members_count - 1));
}

static void keepalived_begin_instance(const struct printer *p, const struct lb_vrrp_address *a)
{
	char word[LB_ADDR_STR_MAX], host[LB_ADDR_STR_MAX];

	fprintf(p->out,
		"\nvrrp_instance %s_%s {\n"
		"    state BACKUP\n"
		"    interface %s\n"
		"    virtual_router_id %u\n"
		"    version 3\n"
		"    priority %zu\n"
		"    virtual_ipaddress {\n"
		"        %s\n"
		"    }\n",
		a->home ? "source" : "shared", keepalived_word(&a->addr, word), a->interface, a->id,
		TOP_PRIORITY - keepalived_step(p) * (p->cluster->members_count - 1),
		lb_addr_format_host(&a->addr, host));
}

/* Ends an instance with the scripts that raise the priorities, most of all that of <first>. */
static void keepalived_end_instance(const struct printer *p, const struct lb_member_config *first)
{
	const struct lb_member_config *all = p->cluster->members;
	const size_t count = p->cluster->members_count;
	char word[LB_ADDR_STR_MAX];

	for (size_t rank = 0; rank < count - 1; rank++)
		fprintf(p->out, "        is_%s weight %zu\n",
			keepalived_word(&all[((size_t)(first - all) + rank) % count].address, word),
			keepalived_step(p) * (count - 1 - rank));
	fputs("    }\n"
	      "}\n",
	      p->out);
}

static void keepalived_print_shared(const struct printer *p, const struct lb_vrrp_address *a)
{
	char word[LB_ADDR_STR_MAX];

	keepalived_begin_instance(p, a);
	fprintf(p->out,
		"    advert_int 1\n"
		"    # A node that returns does not take the address back.\n"
		"    nopreempt\n"
		"    track_script {\n"
		"        serves\n"
		"        on_lo_%s\n",
		keepalived_word(&a->addr, word));
	keepalived_end_instance(p, p->cluster->members);
}

/* Returns the interface at which the clients of shared address number <i> arrive, or "". */
static const char *keepalived_front(const struct lb_vrrp_plan *plan, size_t i)
{
	return *plan->all[i].interface ? plan->all[i].interface : plan->router_interface;
}

/* A node that loses a link to the clients gives up its <source>, unless all nodes do. */
static void keepalived_track_fronts(const struct printer *p, const struct lb_vrrp_address *source)
{
	for (size_t i = 0; i < p->cluster->addresses_count; i++) {
		const char *name = keepalived_front(p->plan, i);
		size_t first = 0;

		while (strcmp(keepalived_front(p->plan, first), name) != 0)
			first++;
		if (first == i && *name && strcmp(name, source->interface) != 0)
			fprintf(p->out,
				"    track_interface {\n"
				"        %s weight %d\n"
				"    }\n",
				name, CUT_OFF_WEIGHT);
	}
}

static void keepalived_print_source(const struct printer *p, const struct lb_vrrp_address *a)
{
	char word[LB_ADDR_STR_MAX];

	keepalived_begin_instance(p, a);
	fputs("    advert_int 0.5\n"
	      "    dont_track_primary\n",
	      p->out);
	keepalived_track_fronts(p, a);
	fputs("    track_script {\n"
	      "        may_hold_sources\n",
	      p->out);
	if (p->plan->router.sa.sa_family)
		fputs("        reaches_router\n", p->out);
	/* keepalived runs only tracked scripts, and these addresses have no instance. */
	for (size_t i = 0; i < p->cluster->addresses_count; i++)
		if (!*p->plan->all[i].interface)
			fprintf(p->out, "        on_lo_%s\n",
				keepalived_word(&p->plan->all[i].addr, word));
	keepalived_end_instance(p, a->home);
}

/* --- the file --------------------------------------------------------------------------------- */

static void keepalived_format_admin(struct lb_addr addr, char buf[LB_ADDR_STR_MAX])
{
	if (lb_addr_is_any(&addr) && addr.sa.sa_family == AF_INET)
		addr.in4.sin_addr.s_addr = htonl(INADDR_LOOPBACK);
	else if (lb_addr_is_any(&addr))
		addr.in6.sin6_addr = in6addr_loopback;
	lb_addr_format(&addr, buf);
}

static bool keepalived_has_keys(const struct lb_config *config, struct lb_config_notices *notices)
{
	const struct {
		bool has;
		const char *key, *text;
	} needs[] = {
		{lb_config_has_members(config), "cluster.members",
		 "missing; keepalived's file needs all nodes: see "
		 "docs/guide/two_nodes.md"},
		{lb_config_shares_addresses(config), "cluster.addresses",
		 "missing; keepalived's file needs an address that the nodes share"},
		{config->metrics_enabled, "admin.metrics",
		 "is off, but keepalived asks there whether this node is ready; remove this key"},
	};
	bool has_all = true;

	for (size_t i = 0; i < LB_ARRAY_SIZE(needs); i++) {
		has_all &= needs[i].has;
		if (!needs[i].has)
			lb_config_notices_add(notices, LB_CONFIG_ERROR, 0, 0, needs[i].key, "%s",
					      needs[i].text);
	}
	return has_all;
}

int lb_keepalived_print(const struct lb_config *config, FILE *out,
			struct lb_config_notices *notices)
{
	LB_AUTO(lb_vrrp_plan_fini) struct lb_vrrp_plan plan = {0};
	struct printer p = {.cluster = &config->cluster, .plan = &plan, .out = out};
	int err;

	if (!keepalived_has_keys(config, notices))
		return -EINVAL;
	err = lb_vrrp_plan_make(&plan, p.cluster, notices);
	if (err)
		return err;
	keepalived_format_admin(config->metrics_addr, p.admin);
	keepalived_print_head(&p);
	keepalived_print_scripts(&p);
	for (size_t i = 0; i < plan.count; i++) {
		if (plan.all[i].home)
			keepalived_print_source(&p, &plan.all[i]);
		else if (*plan.all[i].interface)
			keepalived_print_shared(&p, &plan.all[i]);
	}
	return 0;
}
