/* SPDX-License-Identifier: MIT */
/*
 * Decides which metrics of rules and backends the page has, and what they show. The number of label
 * sets is bounded: they consist of rules, backends and words of the .def files. This file must
 * never count anything itself.
 */
#include "admin/metrics.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include "admin/metrics_daemon.h"
#include "admin/metrics_text.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "config/sni_routes.h"
#include "kernel/admission/admit.h"
#include "rule/limits/bandwidth_limit.h"
#include "rule/limits/rate_limit.h"
#include "rule/sticky.h"
#include "service/rule_path.h"
#include "service/service.h"
#include "tcp/nat/rates.h"
#include "tls/backend.h"
#include "tls/expiry.h"
#include "tls/for_checks.h"
#include "tls/tls.h"

/* A rule, or an SNI route: a route has backends and a queue of its own, but no counters. */
struct subject {
	const struct lb_rule *rule;
	const struct lb_counters *sums;
	struct lb_pool_row *backends;
	uint32_t backends_count;
};

struct view {
	FILE *out;
	const struct lb_service *service;
	enum lb_metrics_detail detail; /* never LB_METRICS_DETAIL_AUTO */
	struct subject *subjects;
	size_t count;
};

static const char *const directions[] = {"up", "down"};

#define for_each_subject(v, p) \
	for (const struct subject *p = (v)->subjects; p < (v)->subjects + (v)->count; p++)

#define for_each_rule(v, p)     \
	for_each_subject (v, p) \
		if (!p->rule->of)

/*
 * Whether the page has a series with this value. Most series of a large configuration are 0 for
 * ever, because the rule does not use the feature, or nothing of the kind has happened.
 */
static bool metrics_shows(const struct view *v, uint64_t value)
{
	return value || v->detail == LB_METRICS_DETAIL_ALL;
}

static const char *metrics_name(const struct subject *p)
{
	return p->rule->config->name;
}

/* --- rules ------------------------------------------------------------------------------------ */

static uint64_t metrics_counter(const struct subject *p, size_t offset)
{
	return *(const uint64_t *)((const char *)p->sums + offset);
}

/* Writes one sample per rule, even if it is 0: the counter at <offset> in struct lb_counters. */
static void metrics_by_rule(const struct view *v, enum lb_metric m, size_t offset)
{
	lb_metric_head(v->out, m);
	for_each_rule (v, p)
		lb_metric_sample(v->out, m, metrics_counter(p, offset), metrics_name(p));
}

/*
 * Writes samples of an array of counters at <offset>: one per rule and entry, from entry <first>
 * on. <word> returns the label of an entry.
 */
static void metrics_by_word(const struct view *v, enum lb_metric m, size_t offset,
			    unsigned int first, unsigned int count,
			    const char *(*word)(unsigned int i))
{
	lb_metric_head(v->out, m);
	for_each_rule (v, p)
		for (unsigned int i = first; i < count; i++) {
			uint64_t value = metrics_counter(p, offset + i * sizeof(uint64_t));

			if (metrics_shows(v, value))
				lb_metric_sample(v->out, m, value, metrics_name(p), word(i));
		}
}

static const char *metrics_direction(unsigned int i)
{
	return directions[i];
}

static const char *metrics_carrier(unsigned int i)
{
	return lb_carrier_word(i);
}

static const char *metrics_why(unsigned int i)
{
	return lb_why_word((enum lb_why)i);
}

static const char *metrics_reason(unsigned int i)
{
	return lb_reason_word((enum lb_reason)i);
}

static const char *metrics_side(unsigned int i)
{
	static const char *const sides[] = {"client", "backend"};

	return sides[i];
}

#define AT(counter) offsetof(struct lb_counters, counter)

static void metrics_queues(const struct view *v)
{
	lb_metric_head(v->out, LB_METRIC_QUEUE);
	for_each_subject (v, p) {
		uint32_t waiting = lb_service_queued(p->rule);

		if (p->rule->config->queue.max || lb_config_rule_queue(p->rule->config)->max ||
		    metrics_shows(v, waiting))
			lb_metric_sample(v->out, LB_METRIC_QUEUE, waiting, metrics_name(p));
	}
}

/* Writes one of the two metrics of rules and SNI routes with `sticky`. */
static void metrics_sticky(const struct view *v, enum lb_metric m)
{
	lb_metric_head(v->out, m);
	for_each_subject (v, p) {
		struct lb_sticky_counts n;

		if (!p->rule->config->sticky.enabled)
			continue;
		n = lb_sticky_count(lb_rule_sticky(p->rule), lb_clock_ms());
		lb_metric_sample(v->out, m, m == LB_METRIC_STICKY_CLIENTS ? n.clients : n.overflows,
				 metrics_name(p));
	}
}

static void metrics_rule_limits(const struct view *v)
{
	lb_metric_head(v->out, LB_METRIC_MAX_CONNECTIONS);
	for_each_rule (v, p)
		if (p->rule->config->max_connections)
			lb_metric_sample(v->out, LB_METRIC_MAX_CONNECTIONS,
					 p->rule->config->max_connections, metrics_name(p));
}

static void metrics_paths(const struct view *v)
{
	lb_metric_head(v->out, LB_METRIC_RULE_PATH);
	for_each_rule (v, p) {
		const struct lb_rule_path path = lb_rule_path(v->service, p->rule);

		/* A removed rule takes no new connections. */
		if (!lb_service_is_gone(v->service, p->rule->index))
			lb_metric_sample(v->out, LB_METRIC_RULE_PATH, 1, metrics_name(p),
					 lb_carrier_word(path.carrier), lb_why_word(path.why),
					 lb_rule_path_is_chosen(path) ? "yes" : "no");
	}
}

static void metrics_connections(const struct view *v)
{
	metrics_by_rule(v, LB_METRIC_CONNECTIONS, AT(connections));
	metrics_queues(v);
	metrics_sticky(v, LB_METRIC_STICKY_CLIENTS);
	metrics_sticky(v, LB_METRIC_STICKY_OVERFLOWS);
	metrics_by_rule(v, LB_METRIC_ACTIVE, AT(active));
	metrics_rule_limits(v);
	metrics_paths(v);
	metrics_by_word(v, LB_METRIC_TRAFFIC, AT(bytes), 0, 2, metrics_direction);
	metrics_by_word(v, LB_METRIC_CARRIER_BYTES, AT(carrier_bytes), 0, LB_CARRIER_MAX_,
			metrics_carrier);
}

static void metrics_datagrams(const struct view *v)
{
	if (!lb_service_udp(v->service))
		return;
	lb_metric_head(v->out, LB_METRIC_UDP_DATAGRAMS);
	for_each_rule (v, p)
		for (unsigned int d = 0; d < 2 && lb_config_is_udp(p->rule->config); d++)
			lb_metric_sample(v->out, LB_METRIC_UDP_DATAGRAMS, p->sums->datagrams[d],
					 metrics_name(p), directions[d]);
}

static void metrics_flows(const struct view *v)
{
	metrics_by_word(v, LB_METRIC_FLOWS, AT(flows), 0, LB_CARRIER_MAX_, metrics_carrier);
	/* No flow moves to `nat`: the kernel begins those flows. */
	metrics_by_word(v, LB_METRIC_PROMOTIONS, AT(promotions), LB_CARRIER_SOCKMAP, LB_CARRIER_NAT,
			metrics_carrier);
	metrics_by_word(v, LB_METRIC_CARRIER_REFUSALS, AT(whys), LB_WHY_NONE + 1, LB_WHY_MAX_,
			metrics_why);
	metrics_by_word(v, LB_METRIC_ENDS, AT(ends), 0, LB_REASON_MAX_, metrics_reason);
}

/* --- histograms ------------------------------------------------------------------------------- */

static const struct lb_metric_buckets duration_buckets = {lb_duration_bounds_ms,
							  LB_DURATION_BUCKETS, 1e3};
static const struct lb_metric_buckets connect_buckets = {lb_connect_bounds_us, LB_CONNECT_BUCKETS,
							 1e6};
static const struct lb_metric_buckets first_byte_buckets = {lb_first_byte_bounds_us,
							    LB_FIRST_BYTE_BUCKETS, 1e6};

/*
 * Writes a histogram of a rule, or of its backend. <backend> is NULL for metrics without that
 * label. <least>: how detailed the page must be to have all buckets; otherwise it has their sum.
 */
static void metrics_histogram(const struct view *v, enum lb_metric m, enum lb_metrics_detail least,
			      const struct lb_metric_buckets *buckets, const uint64_t *counts,
			      uint64_t sum, const char *rule, const char *backend)
{
	uint64_t count = 0;

	for (size_t i = 0; i <= buckets->count; i++)
		count += counts[i];
	if (!metrics_shows(v, count))
		return;
	if (v->detail >= least)
		lb_metric_histogram(v->out, m, buckets, counts, sum, rule, backend);
	else
		lb_metric_totals(v->out, m, buckets, counts, sum, rule, backend);
}

static void metrics_durations(const struct view *v)
{
	const enum lb_metrics_detail least = LB_METRICS_DETAIL_RULES;

	lb_metric_head(v->out, LB_METRIC_DURATION);
	for_each_rule (v, p)
		metrics_histogram(v, LB_METRIC_DURATION, least, &duration_buckets,
				  p->sums->durations, p->sums->duration_sum_ms, metrics_name(p),
				  NULL);
	lb_metric_head(v->out, LB_METRIC_CONNECT_DURATION);
	for_each_rule (v, p)
		metrics_histogram(v, LB_METRIC_CONNECT_DURATION, least, &connect_buckets,
				  p->sums->connects, p->sums->connect_sum_us, metrics_name(p),
				  NULL);
	lb_metric_head(v->out, LB_METRIC_FIRST_BYTE_DURATION);
	for_each_rule (v, p)
		metrics_histogram(v, LB_METRIC_FIRST_BYTE_DURATION, least, &first_byte_buckets,
				  p->sums->first_bytes, p->sums->first_byte_sum_us, metrics_name(p),
				  NULL);
}

/* --- bandwidth limits ------------------------------------------------------------------------- */

static void metrics_bandwidth(const struct view *v)
{
	metrics_by_word(v, LB_METRIC_BANDWIDTH_WAITS, AT(bandwidth_waits), 0, 2, metrics_direction);
	lb_metric_head(v->out, LB_METRIC_BANDWIDTH_WAIT_SECONDS);
	for_each_rule (v, p)
		for (unsigned int d = 0; d < 2; d++)
			if (metrics_shows(v, p->sums->bandwidth_wait_ns[d]))
				lb_metric_sample_real(v->out, LB_METRIC_BANDWIDTH_WAIT_SECONDS,
						      (double)p->sums->bandwidth_wait_ns[d] / 1e9,
						      metrics_name(p), directions[d]);
	lb_metric_head(v->out, LB_METRIC_BANDWIDTH_CLIENTS);
	for_each_rule (v, p) {
		struct lb_bandwidth_limit *limit = p->rule->bandwidth_limit;

		if (limit || metrics_shows(v, 0))
			lb_metric_sample(v->out, LB_METRIC_BANDWIDTH_CLIENTS,
					 limit ? lb_bandwidth_limit_clients(limit, lb_clock_ns())
					       : 0,
					 metrics_name(p));
	}
}

/* --- TLS -------------------------------------------------------------------------------------- */

static void metrics_handshakes(const struct view *v, const struct subject *p, unsigned int side)
{
	static const char *const results[] = {"full", "resumed", "failed"};
	bool has_tls = (side ? p->rule->backend_tls != NULL : p->rule->tls != NULL) ||
		       lb_config_routes_add_tls(p->rule->config);

	for (unsigned int i = 0; i < LB_HANDSHAKE_MAX_; i++) {
		uint64_t value = p->sums->handshakes[side][i];

		if (has_tls || metrics_shows(v, value))
			lb_metric_sample(v->out, LB_METRIC_TLS_HANDSHAKES, value, metrics_name(p),
					 metrics_side(side), results[i]);
	}
}

static void metrics_tls(const struct view *v)
{
	lb_metric_head(v->out, LB_METRIC_TLS_HANDSHAKES);
	for_each_rule (v, p)
		for (unsigned int side = 0; side < 2; side++)
			metrics_handshakes(v, p, side);
	metrics_by_word(v, LB_METRIC_TLS_KTLS, AT(ktls), 0, 2, metrics_side);
	lb_metric_head(v->out, LB_METRIC_TLS_CERTIFICATE_EXPIRY);
	for_each_subject (v, p)
		if (p->rule->tls)
			lb_metric_sample(v->out, LB_METRIC_TLS_CERTIFICATE_EXPIRY,
					 (uint64_t)lb_tls_expiry(p->rule->tls), metrics_name(p));
	lb_metric_head(v->out, LB_METRIC_TLS_OCSP_EXPIRY);
	for_each_subject (v, p) {
		int64_t end = p->rule->tls ? lb_tls_staple_end(p->rule->tls) : 0;

		if (end && end != INT64_MAX)
			lb_metric_sample(v->out, LB_METRIC_TLS_OCSP_EXPIRY, (uint64_t)end,
					 metrics_name(p));
	}
}

static void metrics_expiries(const struct view *v, const struct subject *p, const char *block,
			     const struct lb_expiries *expiries)
{
	char key[384]; /* may have the host name of a backend in it */

	for (size_t i = 0; i < expiries->count; i++) {
		const struct lb_expiry *e = &expiries->all[i];

		if (e->end)
			lb_metric_sample(v->out, LB_METRIC_TLS_FILE_EXPIRY, (uint64_t)e->end,
					 metrics_name(p), lb_expiry_key(e, block, key, sizeof(key)),
					 e->path);
	}
}

static void metrics_check_expiries(const struct view *v, const struct subject *p)
{
	const struct lb_check_contexts *set = p->rule->check_tls;

	for (size_t i = 0; set && i < set->count; i++)
		if (set->all[i].key)
			metrics_expiries(v, p, set->all[i].key,
					 lb_backend_tls_expiries(set->all[i].tls));
}

static void metrics_files(const struct view *v)
{
	lb_metric_head(v->out, LB_METRIC_TLS_FILE_EXPIRY);
	for_each_subject (v, p) {
		if (p->rule->tls)
			metrics_expiries(v, p, "tls", lb_tls_expiries(p->rule->tls));
		if (p->rule->backend_tls)
			metrics_expiries(v, p, "backend_tls",
					 lb_backend_tls_expiries(p->rule->backend_tls));
		metrics_check_expiries(v, p);
	}
}

/* --- backends --------------------------------------------------------------------------------- */

#define for_each_backend(v, p, b)                               \
	for_each_subject (v, p)                                 \
		for (const struct lb_pool_row *b = p->backends; \
		     b < p->backends + p->backends_count; b++)

static const char *metrics_backend(const struct lb_pool_row *b)
{
	return b->entry->config.addr;
}

/* Writes one sample per backend. <read> returns its value. <always>: even if it is 0. */
static void metrics_by_backend(const struct view *v, enum lb_metric m,
			       uint64_t (*read)(const struct lb_pool_row *b), bool always)
{
	lb_metric_head(v->out, m);
	for_each_backend (v, p, b) {
		uint64_t value = read(b);

		if (always || metrics_shows(v, value))
			lb_metric_sample(v->out, m, value, metrics_name(p), metrics_backend(b));
	}
}

#define READ(name, value)                                                \
	static uint64_t metrics_read_##name(const struct lb_pool_row *b) \
	{                                                                \
		return value;                                            \
	}

READ(connections, b->counts.connections)
READ(failures, b->counts.connect_failures)
READ(no_ports, b->counts.no_ports)
READ(checks, b->counts.checks)
READ(check_failures, b->counts.check_failures)
READ(ends, b->counts.ends)
READ(duration_sum_ms, b->counts.duration_sum_ms)
READ(check_sum_us, b->counts.check_sum_us)
READ(peak, b->peak)
READ(eligible, b->eligible)
READ(lookups, __atomic_load_n(&b->entry->lookups, __ATOMIC_RELAXED))
READ(lookup_failures, __atomic_load_n(&b->entry->lookup_failures, __ATOMIC_RELAXED))
READ(draining, b->draining)
READ(no_way_back, b->no_way_back)
READ(masqueraded, b->masqueraded)
READ(last_change, lb_causes_changed_s(b->entry))

/* Writes the gauge of open flows, which stays once the backend has had one. */
static void metrics_backend_active(const struct view *v)
{
	lb_metric_head(v->out, LB_METRIC_BACKEND_ACTIVE);
	for_each_backend (v, p, b)
		if (metrics_shows(v, b->counts.connections | b->active))
			lb_metric_sample(v->out, LB_METRIC_BACKEND_ACTIVE, b->active,
					 metrics_name(p), metrics_backend(b));
}

/* Writes how many addresses an entry stands for. Entries without a host name have always one. */
static void metrics_backend_addresses(const struct view *v)
{
	lb_metric_head(v->out, LB_METRIC_BACKEND_ADDRESSES);
	for_each_backend (v, p, b)
		if (metrics_shows(v, metrics_read_lookups(b)))
			lb_metric_sample(v->out, LB_METRIC_BACKEND_ADDRESSES, b->backends,
					 metrics_name(p), metrics_backend(b));
}

static void metrics_backend_traffic(const struct view *v)
{
	lb_metric_head(v->out, LB_METRIC_BACKEND_TRAFFIC);
	for_each_backend (v, p, b)
		for (unsigned int d = 0; d < 2; d++)
			if (metrics_shows(v, b->counts.bytes[d]))
				lb_metric_sample(v->out, LB_METRIC_BACKEND_TRAFFIC,
						 b->counts.bytes[d], metrics_name(p),
						 metrics_backend(b), directions[d]);
}

static void metrics_backend_durations(const struct view *v)
{
	const enum lb_metrics_detail least = LB_METRICS_DETAIL_BACKENDS;

	lb_metric_head(v->out, LB_METRIC_BACKEND_CONNECT_DURATION);
	if (v->detail < least)
		return;
	for_each_backend (v, p, b)
		metrics_histogram(v, LB_METRIC_BACKEND_CONNECT_DURATION, least, &connect_buckets,
				  b->counts.connects, b->counts.connect_sum_us, metrics_name(p),
				  metrics_backend(b));
	lb_metric_head(v->out, LB_METRIC_BACKEND_FIRST_BYTE_DURATION);
	for_each_backend (v, p, b)
		metrics_histogram(v, LB_METRIC_BACKEND_FIRST_BYTE_DURATION, least,
				  &first_byte_buckets, b->counts.first_bytes,
				  b->counts.first_byte_sum_us, metrics_name(p), metrics_backend(b));
}

/* Writes a time for each backend. <read> returns it in units of which a second has <per_second>. */
static void metrics_backend_seconds(const struct view *v, enum lb_metric m,
				    uint64_t (*read)(const struct lb_pool_row *b),
				    double per_second)
{
	lb_metric_head(v->out, m);
	for_each_backend (v, p, b)
		if (metrics_shows(v, read(b)))
			lb_metric_sample_real(v->out, m, (double)read(b) / per_second,
					      metrics_name(p), metrics_backend(b));
}

/* Like the histograms of backends, these series are left out of the pages for many backends. */
static void metrics_backend_figures(const struct view *v)
{
	if (v->detail < LB_METRICS_DETAIL_BACKENDS)
		return;
	metrics_by_backend(v, LB_METRIC_BACKEND_FLOWS, metrics_read_ends, false);
	metrics_backend_seconds(v, LB_METRIC_BACKEND_FLOW_SECONDS, metrics_read_duration_sum_ms,
				1e3);
	metrics_backend_seconds(v, LB_METRIC_BACKEND_CHECK_SECONDS, metrics_read_check_sum_us, 1e6);
	metrics_by_backend(v, LB_METRIC_BACKEND_PEAK, metrics_read_peak, false);
}

/* Writes the drain deadlines. Backends without one have no sample: it would never change. */
static void metrics_drain_deadlines(const struct view *v)
{
	uint64_t now = lb_clock_ms();

	lb_metric_head(v->out, LB_METRIC_BACKEND_DRAIN_DEADLINE);
	for_each_backend (v, p, b) {
		uint64_t until = b->drain_until_ms;

		if (until)
			lb_metric_sample(v->out, LB_METRIC_BACKEND_DRAIN_DEADLINE,
					 until > now ? (until - now) / 1000 : 0, metrics_name(p),
					 metrics_backend(b));
	}
}

static void metrics_backend_names(const struct view *v)
{
	lb_metric_head(v->out, LB_METRIC_BACKEND_INFO);
	for_each_backend (v, p, b) {
		const char *name = lb_entry_name(b->entry);

		if (name)
			lb_metric_sample(v->out, LB_METRIC_BACKEND_INFO, 1, metrics_name(p),
					 metrics_backend(b), name);
	}
}

static void metrics_backends(const struct view *v)
{
	metrics_backend_active(v);
	metrics_by_backend(v, LB_METRIC_BACKEND_CONNECTIONS, metrics_read_connections, true);
	metrics_by_backend(v, LB_METRIC_BACKEND_CONNECT_FAILURES, metrics_read_failures, false);
	metrics_by_backend(v, LB_METRIC_BACKEND_NO_PORT, metrics_read_no_ports, false);
	metrics_by_backend(v, LB_METRIC_BACKEND_HEALTH, metrics_read_eligible, true);
	metrics_backend_addresses(v);
	metrics_by_backend(v, LB_METRIC_BACKEND_LOOKUPS, metrics_read_lookups, false);
	metrics_by_backend(v, LB_METRIC_BACKEND_LOOKUP_FAILURES, metrics_read_lookup_failures,
			   false);
	metrics_by_backend(v, LB_METRIC_BACKEND_CHECKS, metrics_read_checks, false);
	metrics_by_backend(v, LB_METRIC_BACKEND_CHECK_FAILURES, metrics_read_check_failures, false);
	metrics_backend_traffic(v);
	metrics_backend_durations(v);
	metrics_backend_figures(v);
	metrics_by_backend(v, LB_METRIC_BACKEND_DRAINING, metrics_read_draining, false);
	metrics_drain_deadlines(v);
	metrics_by_backend(v, LB_METRIC_BACKEND_LAST_CHANGE, metrics_read_last_change, true);
	metrics_by_backend(v, LB_METRIC_BACKEND_NO_WAY_BACK, metrics_read_no_way_back, false);
	metrics_by_backend(v, LB_METRIC_BACKEND_MASQUERADED, metrics_read_masqueraded, false);
	metrics_backend_names(v);
}

/* --- refused clients -------------------------------------------------------------------------- */

static const char *const admit_hooks[] = {
	[LB_ADMIT_HOOK_XDP] = "xdp",
	[LB_ADMIT_HOOK_TC] = "tc",
};

static const char *const admit_verdicts[] = {
#define LB_ADMIT_VERDICT(symbol, word, help) #word,
#include <lb/admit_verdicts.def>
#undef LB_ADMIT_VERDICT
};

/* Writes how many clients of a rule the BPF programs refused, for each hook. */
static void metrics_kernel_refusals(const struct view *v, const struct subject *p)
{
	struct lb_admit *admit = p->rule->admit;

	for (int h = 0; admit && h < LB_ADMIT_HOOK_MAX_; h++) {
		struct lb_admit_counts c;

		if (!lb_admit_counts(admit, p->rule->index, h, &c))
			continue;
		for (int i = LB_ADMIT_PASSED + 1; i < LB_ADMIT_VERDICT_MAX_; i++)
			if (metrics_shows(v, c.n[i]))
				lb_metric_sample(v->out, LB_METRIC_REFUSALS, c.n[i],
						 metrics_name(p), admit_hooks[h],
						 admit_verdicts[i]);
	}
}

/* Writes one counter of the BPF programs for each rule and hook. */
static void metrics_kernel_counter(const struct view *v, enum lb_metric metric,
				   uint64_t (*read)(const struct lb_admit_counts *c))
{
	lb_metric_head(v->out, metric);
	for_each_rule (v, p) {
		struct lb_admit *admit = p->rule->admit;

		for (int h = 0; admit && h < LB_ADMIT_HOOK_MAX_; h++) {
			struct lb_admit_counts c;

			if (lb_admit_counts(admit, p->rule->index, h, &c) &&
			    metrics_shows(v, read(&c)))
				lb_metric_sample(v->out, metric, read(&c), metrics_name(p),
						 admit_hooks[h]);
		}
	}
}

static uint64_t metrics_passed(const struct lb_admit_counts *c)
{
	return c->n[LB_ADMIT_PASSED];
}

static uint64_t metrics_resets(const struct lb_admit_counts *c)
{
	return c->resets;
}

static void metrics_refusals(const struct view *v)
{
	static const enum lb_reason reasons[] = {LB_REASON_ACL_DENIED, LB_REASON_RATE_LIMITED,
						 LB_REASON_CLIENT_LIMIT, LB_REASON_BANNED};

	lb_metric_head(v->out, LB_METRIC_REFUSALS);
	for_each_rule (v, p) {
		metrics_kernel_refusals(v, p);
		for (size_t i = 0; i < LB_ARRAY_SIZE(reasons); i++)
			if (metrics_shows(v, p->sums->ends[reasons[i]]))
				lb_metric_sample(v->out, LB_METRIC_REFUSALS,
						 p->sums->ends[reasons[i]], metrics_name(p),
						 "accept", lb_reason_word(reasons[i]));
	}
	metrics_kernel_counter(v, LB_METRIC_REFUSALS_RESET, metrics_resets);
	lb_metric_head(v->out, LB_METRIC_REFUSALS_UNLOGGED);
	for_each_rule (v, p)
		if (metrics_shows(v, p->sums->unlogged))
			lb_metric_sample(v->out, LB_METRIC_REFUSALS_UNLOGGED, p->sums->unlogged,
					 metrics_name(p));
	metrics_kernel_counter(v, LB_METRIC_ADMISSION_PASSED, metrics_passed);
}

/* Clients whose token bucket is not full, wherever the buckets are. */
static uint32_t metrics_rate_clients(const struct lb_rule *rule)
{
	struct lb_nat *nat = __atomic_load_n(&rule->nat_rates, __ATOMIC_ACQUIRE);

	return lb_rate_limit_clients(rule->rate_limit, lb_clock_ns()) +
	       (nat ? lb_nat_rate_clients(nat, rule->index) : 0);
}

static void metrics_rate_limits(const struct view *v)
{
	lb_metric_head(v->out, LB_METRIC_RATE_CLIENTS);
	for_each_rule (v, p)
		if (p->rule->rate_limit)
			lb_metric_sample(v->out, LB_METRIC_RATE_CLIENTS,
					 metrics_rate_clients(p->rule), metrics_name(p));
	lb_metric_head(v->out, LB_METRIC_RATE_EVICTED);
	for_each_rule (v, p)
		if (p->rule->rate_limit)
			lb_metric_sample(v->out, LB_METRIC_RATE_EVICTED,
					 lb_rate_limit_evicted(p->rule->rate_limit),
					 metrics_name(p));
}

/* --- all metrics ------------------------------------------------------------------------------ */

static void metrics_write(const struct view *v)
{
	metrics_connections(v);
	metrics_datagrams(v);
	metrics_flows(v);
	metrics_durations(v);
	metrics_bandwidth(v);
	metrics_tls(v);
	metrics_files(v);
	metrics_backends(v);
	metrics_refusals(v);
	metrics_rate_limits(v);
}

/* Whether <name> is selected. "" stands for the metrics that belong to no rule. */
static bool metrics_is_selected(const struct lb_metrics_selection *selection, const char *name)
{
	if (!selection || !selection->count)
		return true;
	for (size_t i = 0; i < selection->count; i++)
		if (!strcmp(selection->rules[i], name))
			return true;
	return false;
}

static bool metrics_is_wanted(const struct lb_metrics_selection *selection,
			      const struct lb_rule *rule)
{
	return metrics_is_selected(selection, rule->config->name) ||
	       (rule->of && metrics_is_selected(selection, rule->of->config->name));
}

/* Finds the selected rules and SNI routes, and reads their backends. Returns 0 or -ENOMEM. */
static int metrics_find_subjects(struct view *v, const struct lb_service *s,
				 const struct lb_metrics_selection *selection,
				 const struct lb_counters *sums)
{
	const struct lb_rule *rules;
	size_t count = lb_service_rules(s, &rules);

	for (size_t i = 0; i < count; i++) {
		struct subject *p = &v->subjects[v->count];
		int err;

		if (!lb_service_stands_for_name(s, i) || !metrics_is_wanted(selection, &rules[i]))
			continue;
		*p = (struct subject){.rule = &rules[i], .sums = &sums[i]};
		err = lb_pool_rows(rules[i].pool, &p->backends, &p->backends_count);
		if (err)
			return err;
		v->count++;
	}
	return 0;
}

/* Chooses what the page can have without growing too large. See docs/metrics.md. */
static enum lb_metrics_detail metrics_choose_detail(const struct view *v)
{
	size_t backends = 0;

	for_each_subject (v, p)
		backends += p->backends_count;
	if (backends <= LB_METRICS_BACKENDS_ALL)
		return LB_METRICS_DETAIL_ALL;
	return v->count <= LB_METRICS_RULES_HISTOGRAMS ? LB_METRICS_DETAIL_RULES
						       : LB_METRICS_DETAIL_TOTALS;
}

static int metrics_write_rules(FILE *out, struct lb_service *s,
			       const struct lb_metrics_selection *selection)
{
	const struct lb_rule *rules;
	size_t count = lb_service_rules(s, &rules);
	LB_AUTO_FREE struct lb_counters *sums = lb_service_collect(s);
	LB_AUTO_FREE struct subject *subjects = calloc(count + 1, sizeof(*subjects));
	struct view v = {.out = out,
			 .service = s,
			 .subjects = subjects,
			 .detail = lb_service_metrics_detail(s)};
	int err = sums && subjects ? metrics_find_subjects(&v, s, selection, sums) : -ENOMEM;

	if (!err && !v.count && !metrics_is_selected(selection, ""))
		err = -ENOENT;
	if (v.detail == LB_METRICS_DETAIL_AUTO)
		v.detail = metrics_choose_detail(&v);
	if (!err)
		metrics_write(&v);
	for (size_t i = 0; i < v.count; i++)
		lb_pool_rows_free(&subjects[i].backends, subjects[i].backends_count);
	return err;
}

int lb_metrics_render(FILE *out, const struct lb_metrics_selection *selection, void *service)
{
	const struct lb_reload_report reloads = lb_service_reloads(service);
	int err;

	lb_service_hold(service);
	err = metrics_write_rules(out, service, selection);
	if (!err && metrics_is_selected(selection, ""))
		lb_metrics_write_daemon(out, service, &reloads);
	lb_service_let_go(service);
	return err;
}
