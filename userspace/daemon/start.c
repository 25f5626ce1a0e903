/* SPDX-License-Identifier: MIT */
/*
 * See start.h. Decides the order in which the parts of a service start. During a takeover, this
 * file must never touch grafts, pins or links before lb_takeover_freeze() has returned: the other
 * daemon still uses them.
 */
#include "daemon/start.h"

#include <errno.h>
#include <sched.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <unistd.h>

#include <lb/limits.h>

#include "account/access_log.h"
#include "admin/admin.h"
#include "admin/exporter.h"
#include "admin/metrics.h"
#include "admin/overview.h"
#include "backend/source/ports.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/plural.h"
#include "daemon/stop.h"
#include "failover/backends.h"
#include "kernel/caps.h"
#include "kernel/graft/table.h"
#include "kernel/migrate.h"
#include "kernel/nat/nat.h"
#include "kernel/xdp/hook.h"
#include "rule/paths.h"
#include "service/access_log.h"
#include "service/bandwidth_limit.h"
#include "service/cluster.h"
#include "service/graft_ports.h"
#include "service/instance.h"
#include "service/internal.h"
#include "service/listeners.h"
#include "service/parts/admission.h"
#include "service/parts/same_host.h"
#include "service/parts/steering.h"
#include "service/parts/udp.h"
#include "service/parts/xdp.h"
#include "service/place.h"
#include "service/rule.h"
#include "service/sources.h"
#include "service/tls.h"
#include "tcp/nat/flows.h"
#include "tcp/nat/nat.h"
#include "tcp/nat/rules.h"
#include "tcp/session/accept.h"
#include "tcp/sockets/sockmap/slots.h"
#include "tcp/table/entries.h"
#include "tls/shared_tickets.h"
#include "upgrade/release.h"
#include "upgrade/takeover.h"
#include "worker.h"
#include "xdp/xdp.h"

/*
 * Handshakes towards one backend that the path `nat` has open at once. Beyond that, SYNs go to the
 * listener, whose answers may be SYN cookies.
 */
#define NAT_HALF_MAX 1024u

/* What exists only while a service starts. */
struct start {
	struct lb_service *s;
	const char *instance; /* name of the run directory; NULL: the default */
	/* Ports and limits of grafts. With shared listeners, the ports are those of <place>. */
	struct lb_graft_config graft;
	/* borrowed: the daemon to take over from; NULL: there is none */
	struct lb_takeover *takeover;
	struct lb_pending_listeners listeners;
	bool workers_run;
	int metrics_fd; /* the other daemon's listening socket, for the exporter; -1: none */
	struct lb_port_set unreserved; /* ports of <graft> that the kernel may give to others */
};

static void start_fini(struct start *start)
{
	lb_listen_close(&start->listeners);
	lb_cleanup_close(&start->metrics_fd);
}

/* --- rules ------------------------------------------------------------------------------------ */

/* The lb_rule_place_fn for lb_rule_build_routes(). */
static const struct lb_rule *start_find_place(void *arg, size_t i, struct lb_sni ***sni)
{
	struct lb_service *s = arg;

	*sni = &s->rules[i].sni;
	return &s->rules[i];
}

static int start_build_rules(struct lb_service *s)
{
	const struct lb_config *config = s->config;
	struct lb_backends_opts opts = {.graft = s->graft, .rules_max = LB_RULES_MAX};
	int err = lb_port_pool_new(&s->ports);

	/* Pages of unused places are never touched, so they cost no memory. */
	s->rules = calloc(LB_RULES_MAX, sizeof(*s->rules));
	s->states = calloc(LB_RULES_MAX, sizeof(*s->states));
	if (err || !s->rules || !s->states)
		return -ENOMEM;
	opts.rules = s->rules;
	opts.ports = s->ports;
	err = lb_tls_secrets_new(&s->secrets);
	if (!err)
		err = lb_backends_new(&s->backends, &opts);
	for (size_t i = 0; i < lb_config_all_count(config) && !err; i++) {
		const struct lb_rule_config *place = lb_config_all_at(config, i);

		s->rules[i].config = place;
		s->rules[i].index = (uint32_t)i;
		s->rules[i].secrets = s->secrets;
		s->rules[i].id = ++s->last_id;
		s->rules[i].of = place->of ? &s->rules[place->of - config->rules] : NULL;
		s->rules_count++;
		err = lb_rule_build(&s->rules[i], place);
	}
	err = err ? err : lb_rule_build_routes(config, start_find_place, s);
	return err ? err : lb_backends_resolve(s->backends, s->rules, s->rules_count);
}

/* --- the kernel's part ------------------------------------------------------------------------ */

/* Whether a TCP rule asks for <path>. */
static bool start_asks_for(const struct lb_config *config, enum lb_carrier_id path)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (!lb_config_is_udp(&config->rules[i]) &&
		    lb_rule_paths(&config->rules[i]).asked >= path)
			return true;
	return false;
}

static bool start_asks_for_graft(const struct lb_config *config)
{
	return start_asks_for(config, LB_CARRIER_GRAFT) || lb_service_udp_asks_for_graft(config);
}

static uint32_t start_count_buckets(const struct lb_service *s)
{
	return lb_bandwidth_limit_count(s->rules, s->rules_count, s->limits.fds.max);
}

/*
 * Opens what sockmap needs. If that fails, userspace carries the flows, and start_log_missing()
 * says so.
 */
static void start_open_kernel(struct lb_service *s)
{
	struct lb_sockmap_tables_report *report = &s->kernel_report;
	const struct lb_sockmap_tables_opts opts = {
		.instance = s->name,
		.pairs = s->limits.fds.max < LB_SOCKMAP_PAIRS_MAX ? (uint32_t)s->limits.fds.max
								  : LB_SOCKMAP_PAIRS_MAX,
		.workers = s->workers_count,
		.buckets = start_count_buckets(s),
	};

	report->why = LB_WHY_CONFIGURED;
	if (!start_asks_for(s->config, LB_CARRIER_SOCKMAP)) {
		/* An earlier daemon that died may have left programs and pins. */
		(void)lb_sockmap_tables_unload(s->name, NULL, report->pin_note,
					       sizeof(report->pin_note));
		return;
	}
	if (!lb_sockmap_tables_open(&s->kernel, &opts, report))
		lb_info("sockmap is in service: %u flows, self-test passed in %.0f ms, pins: %s",
			lb_sockmap_tables_pairs(s->kernel), report->selftest_ms,
			*report->pins ? report->pins : report->pin_note);
}

static int start_attach_graft(struct lb_service *s)
{
	char names[256];
	int err = lb_graft_table_attach(s->graft_table, s->config->interfaces,
					s->config->interfaces_count);

	if (!err)
		err = lb_grafts_new(&s->grafts, s->graft_table, &s->graft);
	if (err) {
		s->graft_report.why = LB_WHY_LOAD;
		snprintf(s->graft_report.detail, sizeof(s->graft_report.detail),
			 "it cannot be attached: %s", strerror(-err));
		lb_graft_table_close(s->graft_table, s->graft_report.adopted);
		s->graft_table = NULL;
		return err;
	}
	lb_info("graft is in service: %u flows, on %s, pins: %s",
		lb_graft_table_entries(s->graft_table),
		lb_graft_table_attached(s->graft_table, names, sizeof(names)),
		*s->graft_report.pins ? s->graft_report.pins : s->graft_report.pin_note);
	return 0;
}

/*
 * Opens the tables of grafts. This also happens when no rule may use grafts: flows that an earlier
 * daemon grafted go on.
 */
static void start_open_graft(struct start *start)
{
	struct lb_service *s = start->s;
	struct lb_graft_table_report *report = &s->graft_report;
	const struct lb_graft_table_opts opts = {
		.instance = s->name,
		.entries = s->config->graft.max_flows,
		.create = start_asks_for_graft(s->config),
		.beside = start->takeover,
		.root_fd = lb_takeover_take(start->takeover, LB_TAKEOVER_PINS_ROOT),
		.dir_fd = lb_takeover_take(start->takeover, LB_TAKEOVER_PINS),
		.name_fd = lb_takeover_take(start->takeover, LB_TAKEOVER_GRAFTS),
	};

	if (lb_graft_table_open(&s->graft_table, &opts, report) || start_attach_graft(s))
		return;
	lb_graft_ports_reserve(s->ports, s->name, &start->graft, &start->unreserved);
	if (lb_graft_table_entries(s->graft_table) != opts.entries)
		lb_warn("graft.max_flows: the tables of the previous daemon keep their size of %u "
			"flows; stop the daemon and start it to apply %u",
			lb_graft_table_entries(s->graft_table), opts.entries);
}

/* The programs of `nat` take their ports from one range, so it must lack the unreserved ones. */
static void start_narrow_nat_ports(const struct start *start, struct lb_nat_opts *opts)
{
	int width = opts->port_max - opts->port_min;
	bool some = lb_port_set_avoid(&start->unreserved, &opts->port_min, &opts->port_max);

	start->s->nat.lacks_ports = !some;
	lb_nat_limit_note(&start->s->nat, LB_NAT_LIMIT_PORTS,
			  opts->port_max - opts->port_min < width);
}

/*
 * Opens the path `nat`, with the ports from <port_min> on. It is 0 when the path is not wanted. But
 * an earlier daemon may have left it open, and it must not go on without a daemon that knows its
 * rules.
 */
static void start_open_nat(struct start *start, uint16_t port_min)
{
	struct lb_service *s = start->s;
	struct lb_nat_opts opts = {port_min, start->graft.port_max, NAT_HALF_MAX, start->takeover,
				   start->graft.lease_ms};
	bool wanted = port_min != 0;
	char detail[192];
	int err;

	if (wanted && !s->grafts)
		s->nat.why = s->graft_report.why;
	if (!s->grafts || (!wanted && !lb_nat_was_open(s->graft_table)))
		return;
	if (wanted)
		start_narrow_nat_ports(start, &opts);
	err = lb_nat_open(&s->nat.nat, s->graft_table, &opts, detail, sizeof(detail));
	if (!err)
		err = lb_nat_backends_new(&s->nat.backends, s->nat.nat);
	if (!err)
		err = lb_nat_flows_new(&s->nat.flows, s->nat.nat, s->nat.backends, s->grafts);
	if (!err) {
		s->nat.table = s->graft_table;
		s->nat.trust = &s->grafts->trust;
		s->limits.nat = s->nat.nat;
		return;
	}
	lb_nat_backends_free(&s->nat.backends);
	lb_nat_close(&s->nat.nat, false);
	if (!wanted)
		return;
	s->nat.why = LB_WHY_LOAD;
	lb_warn("nat is not in service: %s; new connections go through the daemon",
		*detail ? detail : strerror(-err));
}

static int start_open_udp(struct start *start)
{
	LB_AUTO_CLOSE int fd = lb_takeover_take(start->takeover, LB_TAKEOVER_UDP_TABLE);

	return lb_service_find_udp(start->s, start->takeover, fd);
}

/*
 * Logs which of the forwarding paths that the rules ask for are missing. When graft and sockmap are
 * missing for the same reason, the reason is logged once.
 */
static void start_log_missing(const struct lb_service *s)
{
	const struct lb_graft_table_report *graft = &s->graft_report;
	const struct lb_sockmap_tables_report *sockmap = &s->kernel_report;
	bool no_sockmap = start_asks_for(s->config, LB_CARRIER_SOCKMAP) && !s->kernel;
	bool no_graft = start_asks_for_graft(s->config) && !s->graft_table;
	bool both = no_sockmap && no_graft;

	if (both && graft->why == sockmap->why)
		lb_warn("graft and sockmap are not in service (%s): %s; userspace carries all "
			"flows",
			lb_why_word(graft->why), sockmap->detail);
	else if (both)
		lb_warn("graft is not in service (%s): %s; nor is sockmap (%s): %s; userspace "
			"carries all flows",
			lb_why_word(graft->why), graft->detail, lb_why_word(sockmap->why),
			sockmap->detail);
	else if (no_graft)
		lb_warn("graft is not in service (%s): %s", lb_why_word(graft->why), graft->detail);
	else if (no_sockmap)
		lb_warn("sockmap is not in service (%s): %s%s", lb_why_word(sockmap->why),
			sockmap->detail, s->graft_table ? "" : "; userspace carries all flows");
}

/* --- workers ---------------------------------------------------------------------------------- */

static uint32_t start_count_cores(void)
{
	cpu_set_t set;

	return sched_getaffinity(0, sizeof(set), &set) ? 1 : (uint32_t)CPU_COUNT(&set);
}

static int start_build_workers(struct start *start)
{
	struct lb_service *s = start->s;

	s->workers = calloc(s->workers_count, sizeof(struct lb_worker *));
	s->envs = calloc(s->workers_count, sizeof(struct lb_flow_env *));
	if (!s->workers || !s->envs ||
	    (s->kernel && lb_sockmap_slots_new(&s->slots, lb_sockmap_tables_pairs(s->kernel))))
		return -ENOMEM;
	for (uint32_t i = 0; i < s->workers_count; i++) {
		const struct lb_worker_opts opts = {
			.index = i,
			.rules = s->rules,
			.rules_count = s->rules_count,
			.rules_max = LB_RULES_MAX,
			.kernel = s->kernel,
			.slots = s->slots,
			.kernel_why = s->kernel_report.why,
			.grafts = s->grafts,
			.grafts_shared = start->takeover,
			.graft_why = s->graft_report.why,
			/* Worker 0 keeps the table of grafted flows, and removes old pins of it. */
			.tidied_fd = i || !s->graft_table
					     ? -1
					     : lb_graft_table_pins_fd(s->graft_table, false),
			.nat_flows = i ? NULL : s->nat.flows,
			.ports = s->ports,
			.limits = &s->limits,
			.log_format = s->config->access_log.format,
			.log_line = s->access_log ? lb_service_write_log_line : NULL,
			.log_arg = s->access_log,
		};
		int err = lb_worker_new(&s->workers[i], &opts);

		if (err) {
			lb_err("worker %u: %s", i, strerror(-err));
			return err;
		}
		s->envs[i] = lb_worker_env(s->workers[i]);
	}
	s->limits.envs = s->envs;
	s->limits.envs_count = s->workers_count;
	if (lb_worker_adopted(s->workers[0]))
		lb_info("adopted %s of an earlier run",
			LB_COUNTED(lb_worker_adopted(s->workers[0]), "flow"));
	return 0;
}

/* Worker 0 comes last, so that it has touched no grafted flow if this fails. */
static int start_run_workers(struct start *start)
{
	struct lb_service *s = start->s;

	for (uint32_t i = s->workers_count; i-- > 0;) {
		int err = lb_worker_start(s->workers[i]);

		if (err) {
			lb_err("worker %u: cannot start its thread: %s", i, strerror(-err));
			return err;
		}
	}
	start->workers_run = true;
	return 0;
}

/* --- admin socket and metrics ----------------------------------------------------------------- */

static bool start_is_alive(void *arg)
{
	return lb_service_is_alive(arg);
}

static int start_check_ready(void *arg, const char *rule, char why[LB_READY_WHY_MAX])
{
	return lb_ready_check(arg, rule, why);
}

/*
 * Returns the socket with which the other daemon serves its metrics, if that listens at the address
 * that is configured here; else -1.
 */
static int start_take_metrics(struct start *start)
{
	const struct lb_config *config = start->s->config;
	LB_AUTO_CLOSE int fd = -1;
	struct lb_addr addr = {0};
	socklen_t len = sizeof(addr);

	if (!config->metrics_enabled)
		return -1;
	fd = lb_takeover_take(start->takeover, LB_TAKEOVER_METRICS);
	if (fd < 0 || getsockname(fd, &addr.sa, &len) ||
	    !lb_addr_equal(&addr, &config->metrics_addr))
		return -1;
	lb_takeover_keep_own(start->takeover, LB_TAKEOVER_METRICS);
	return LB_TAKE_FD(fd);
}

/*
 * Serves the metrics, on the listening socket <fd> if it is not -1. Returns 0 or -errno.
 */
static int start_try_exporter(struct lb_service *s, int fd)
{
	const struct lb_exporter_opts opts = {
		.addr = &s->config->metrics_addr,
		.render = lb_metrics_render,
		.alive = start_is_alive,
		.ready = start_check_ready,
		.overview = s->config->admin.page ? lb_overview_render : NULL,
		.arg = s,
		.fd = fd,
	};

	return lb_exporter_open(&s->exporter, &opts);
}

static int start_open_exporter(struct start *start)
{
	struct lb_service *s = start->s;
	char addr[LB_ADDR_STR_MAX];
	int fd = start->metrics_fd, err;

	if (!s->config->metrics_enabled)
		return 0;
	start->metrics_fd = -1;
	err = start_try_exporter(s, fd);
	if (err == -EADDRINUSE && s->shares) {
		lb_info("admin.metrics: %s is in use: this daemon serves its metrics there when "
			"the one beside it is told to stop",
			lb_addr_format(&s->config->metrics_addr, addr));
		s->exporter_waits = true;
		return 0;
	}
	if (err)
		lb_err("admin.metrics: cannot listen on %s: %s (`metrics: off` does without)",
		       lb_addr_format(&s->config->metrics_addr, addr), strerror(-err));
	return err;
}

void lb_start_exporter_again(struct lb_service *s)
{
	char addr[LB_ADDR_STR_MAX];

	if (start_try_exporter(s, -1))
		return;
	s->exporter_waits = false;
	lb_info("admin.metrics: served at %s", lb_addr_format(lb_exporter_addr(s->exporter), addr));
}

static int start_open_admin(struct start *start)
{
	struct lb_service *s = start->s;
	struct lb_admin_opts opts = {
		.socket = s->config->admin.socket,
		.instance = start->instance,
		.service = s,
		.backends = s->backends,
		.stores = &s->limits.stores,
		.workers_count = s->workers_count,
	};
	int err;

	if (!opts.socket)
		return 0;
	opts.fd = lb_takeover_take(start->takeover, LB_TAKEOVER_ADMIN);
	err = lb_admin_open(&s->admin, &opts);
	if (!err && s->admin && lb_admin_is_shared(s->admin))
		lb_takeover_keep_own(start->takeover, LB_TAKEOVER_ADMIN);
	return err;
}

/* --- taking over ------------------------------------------------------------------------------ */

/* Takes the lock of the instance, or shares that of the daemon that hands it over. */
static int start_lock(struct start *start)
{
	LB_AUTO_CLOSE int fd = lb_takeover_take(start->takeover, LB_TAKEOVER_LOCK);
	struct lb_service *s = start->s;
	int err;

	if (!start->takeover)
		return lb_instance_lock(&s->instance, start->instance);
	if (fd < 0) {
		lb_err("takeover: the lock of the instance was not handed over");
		return -EPROTO;
	}
	err = lb_instance_adopt(&s->instance, start->instance, fd);
	if (!err)
		(void)LB_TAKE_FD(fd);
	return err;
}

/* Checks that the other daemon's grafts can go on here. Returns 0, or -errno after a message. */
static int start_check_grafts(const struct lb_service *s)
{
	if (!s->graft_report.lost)
		return 0;
	lb_err("takeover: grafted flows cannot go over: %s", s->graft_report.detail);
	return -ESTALE;
}

/*
 * Commits the takeover: the other daemon stops serving, and this one begins. Returns 0, or -errno
 * after a message.
 */
static int start_commit(struct start *start)
{
	struct lb_service *s = start->s;
	int err = lb_takeover_commit(start->takeover, s);

	if (err)
		return err;
	lb_takeover_read_state(start->takeover, s, false);
	lb_xdp_start(s->xdp);
	/*
	 * The exporter opens only now: the counters now continue where those of the other daemon
	 * ended.
	 */
	if (start->metrics_fd >= 0)
		(void)start_open_exporter(start);
	/* Clients that have connected meanwhile wait in the backlogs. */
	(void)lb_listen_accept(&start->listeners, s, true);
	lb_takeover_adopt_udp(start->takeover, s);
	lb_instance_share(s->instance, false);
	if (s->admin)
		lb_admin_share(s->admin, false);
	return 0;
}

/* --- beside another daemon -------------------------------------------------------------------- */

/*
 * Prepares for daemons that listen at the same addresses. Returns 0, or -errno after a message.
 */
static int start_share(struct start *start)
{
	struct lb_service *s = start->s;
	int fd, err = lb_place_take(&s->place, start->instance);

	if (err)
		return err;
	s->name = *s->place.name ? s->place.name : NULL;
	start->graft = lb_place_ports(&start->graft, s->place.index);
	fd = lb_migrate_load();
	if (fd < 0)
		lb_warn("listeners are shared, but clients in the middle of their handshake are "
			"refused when this daemon stops, unless net.ipv4.tcp_migrate_req is 1: %s",
			strerror(-fd));
	lb_accept_share(fd);
	return 0;
}

/* --- the order -------------------------------------------------------------------------------- */

/* Lets the kernel begin connections. Without this path, the daemon accepts them all. */
static void start_open_path(struct lb_service *s)
{
	int err = s->nat.nat ? lb_nat_service_new(&s->nat_service, &s->nat) : 0;

	if (err) {
		lb_warn("nat is not in service: %s", strerror(-err));
		__atomic_store_n(&s->nat.why, LB_WHY_LOAD, __ATOMIC_RELAXED);
	}
	lb_nat_service_open_path(s->nat_service, &s->nat);
}

static int start_open_hook(struct start *start)
{
	struct lb_service *s = start->s;
	const struct lb_xdp_hook_opts opts = {
		.instance = s->name,
		.takeover = start->takeover,
		.shares = s->shares,
	};

	return lb_xdp_hook_open(&s->xdp_hook, &opts);
}

static bool start_is_listed(const void *config, const char *interface)
{
	const struct lb_config *c = config;

	for (size_t i = 0; i < c->interfaces_count; i++)
		if (!strcmp(c->interfaces[i], interface))
			return true;
	return !c->interfaces_count;
}

/* With `hook: xdp` the hook also stays where it is of no use just now, as while a link is down. */
static void start_tidy_hook(struct lb_service *s)
{
	bool forwards = s->config->graft.hook == LB_GRAFT_HOOK_XDP;

	lb_xdp_hook_end_start(s->xdp_hook, forwards ? start_is_listed : NULL, s->config);
}

static int start_bring_up(struct start *start, struct lb_listen_fds *listen_fds)
{
	struct lb_takeover *takeover = start->takeover;
	struct lb_service *s = start->s;
	uint16_t nat_port_min = 0;
	int err;

	err = start_lock(start);
	if (!err && s->shares)
		err = start_share(start);
	if (!err)
		err = start_open_hook(start);
	if (err)
		return err;
	err = lb_sources_check(s->config);
	if (err)
		return err;
	s->graft = start->graft;
	s->last_port = start->graft.port_max;
	s->nat.why = lb_nat_is_wanted(s->config) ? LB_WHY_NONE : LB_WHY_CONFIGURED;
	if (s->nat.why == LB_WHY_NONE)
		s->graft = lb_nat_split_ports(&start->graft, &nat_port_min);
	err = start_build_rules(s);
	if (err)
		return err;
	lb_service_init_nat(s);
	lb_nat_rules_explain(&s->nat, LB_WHY_CHANGING);
	lb_service_set_limits(s);
	/* What follows touches grafts, pins and links, which only one daemon may hold. */
	if (takeover)
		err = lb_takeover_freeze(takeover);
	if (err)
		return err;
	start_open_kernel(s);
	start_open_graft(start);
	start_open_nat(start, nat_port_min);
	lb_graft_ports_share(s->ports);
	err = start_check_grafts(s) ?: lb_steering_prepare(s, s->config);
	if (err)
		return err;
	start_log_missing(s);
	lb_tls_open_ktls(&s->limits, s->config);
	err = lb_bandwidth_limit_open(&s->buckets, s->rules, s->rules_count, s->kernel,
				      start_count_buckets(s));
	if (err) {
		lb_err("bandwidth_limit: %s", strerror(-err));
		return err;
	}
	err = lb_service_open_admission(s, takeover);
	if (err)
		return err;
	s->same_host = lb_same_host_apply(s->rules, s->rules_count, &s->limits, s->name);
	err = lb_service_open_log(s);
	if (err)
		return err;
	err = start_open_udp(start);
	if (!err)
		err = start_build_workers(start);
	if (!err)
		err = lb_service_run_udp(s);
	if (err)
		return err;
	lb_service_follow_xdp(s);
	err = lb_listen_open(&start->listeners, s, listen_fds, takeover);
	/* During a takeover the workers begin to accept in start_commit(). */
	if (!err && !takeover)
		err = lb_listen_accept(&start->listeners, s, false);
	if (err)
		return err;
	err = lb_cluster_open(&s->cluster, s->config, !takeover);
	s->nat.shared = lb_cluster_limits(s->cluster);
	for (size_t i = 0; i < s->rules_count && !err; i++)
		err = lb_admission_share(&s->rules[i], s->rules[i].config,
					 lb_cluster_limits(s->cluster));
	if (!err)
		err = lb_tls_secrets_read(s->secrets, lb_cluster_key_file(s->cluster));
	if (err)
		return err;
	start_tidy_hook(s);
	err = lb_caps_drop();
	if (err) {
		lb_err("cannot drop privileges: %s", strerror(-err));
		return err;
	}
	/*
	 * Threads inherit the privileges of the main thread, so all of them start after the drop.
	 */
	err = lb_access_log_start(s->access_log);
	if (err) {
		lb_err("access_log: cannot start its thread: %s", strerror(-err));
		return err;
	}
	/*
	 * Until the commit the other daemon answers scrapes, so start_commit() opens the exporter
	 * on its socket.
	 */
	start->metrics_fd = start_take_metrics(start);
	if (start->metrics_fd < 0)
		err = start_open_exporter(start);
	if (err)
		return err;
	err = lb_admission_start(s->admission);
	if (!err)
		err = lb_service_follow_udp(s);
	if (err)
		return err;
	/* The BPF objects and event loops are open by now, and flows get what is left. */
	lb_service_set_limits(s);
	lb_service_observe_udp(s, true);
	err = start_run_workers(start);
	if (!err)
		err = lb_backends_start(s->backends, s->same_host, lb_cluster_opinions(s->cluster),
					&s->limits.stores);
	if (!err)
		err = start_open_admin(start);
	if (!err && takeover)
		err = start_commit(start);
	if (err)
		return err;
	lb_xdp_start(s->xdp);
	lb_backends_begin_checks(s->backends);
	start_open_path(s);
	/* After a takeover the other daemon accepts no clients any more: nothing may fail now. */
	lb_admin_start(s->admin);
	err = lb_cluster_start(s->cluster);
	if (!takeover && !err)
		lb_service_adopt_udp(s, false);
	return takeover ? 0 : err;
}

/*
 * Notes how this process was started, for `lbctl upgrade`. Call this before anything can replace
 * the binary.
 */
static void start_note_self(struct lb_service_self *self, char *const *argv)
{
	ssize_t n = readlink("/proc/self/exe", self->binary, sizeof(self->binary) - 1);

	self->binary[n > 0 ? n : 0] = '\0';
	self->argv = argv;
}

int lb_start(struct lb_service **ret, const struct lb_config *config,
	     const struct lb_start_opts *opts)
{
	LB_AUTO(lb_stop_free) struct lb_service *s = calloc(1, sizeof(*s));
	LB_AUTO(start_fini)
	struct start start = {
		.s = s,
		.instance = opts->instance,
		.graft = config->graft,
		.takeover = opts->takeover,
		.metrics_fd = -1,
	};
	int err;

	if (!s)
		return -ENOMEM;
	pthread_mutex_init(&s->lock, NULL);
	s->first = s->config = config;
	s->reloads.generation = 1;
	s->start_ms = lb_clock_ms();
	s->name = opts->instance;
	s->shares = opts->share;
	s->place.fd = -1;
	start_note_self(&s->self, opts->argv);
	s->workers_count = config->workers ? config->workers : start_count_cores();
	if (s->workers_count > LB_WORKERS_MAX)
		s->workers_count = LB_WORKERS_MAX;
	err = lb_xdp_new(&s->xdp);
	if (!err)
		err = start_bring_up(&start, opts->listen_fds);
	/* A worker cuts its flows when it stops. Those of an earlier daemon have to go on. */
	if (err && start.workers_run && s->graft_report.adopted)
		lb_release_grafts(s);
	if (err)
		return err;
	__atomic_store_n(&s->up, true, __ATOMIC_RELEASE);
	*ret = LB_TAKE_PTR(s);
	return 0;
}
