/* SPDX-License-Identifier: MIT */
/*
 * See dry_run.h. The order of the questions is that of the stages in tcp/session/session.c and of
 * udp/begin.c.
 */
#include "service/dry_run.h"

#include "backend/source/origin.h"
#include "rule/limits/client_connection_limit.h"
#include "rule/limits/rule_limit.h"
#include "rule/refusal.h"
#include "rule/sticky.h"
#include "tcp/nat/rates.h"

static const struct lb_outcome dry_run_admitted = {.verdict = LB_VERDICT_ADMITTED};

static struct lb_outcome dry_run_refused(enum lb_reason reason)
{
	return (struct lb_outcome){LB_VERDICT_REFUSED, reason};
}

/* The outcome at the full <limit> of <rule>, for which <waiting> clients wait already. */
static struct lb_outcome dry_run_queue(const struct lb_rule *rule, enum lb_reason limit,
				       uint32_t waiting)
{
	uint32_t max = limit == LB_REASON_RULE_LIMIT ? lb_config_rule_queue(rule->config)->max
						     : rule->config->queue.max;

	if (waiting < max)
		return (struct lb_outcome){LB_VERDICT_WAITS, limit};
	return dry_run_refused(max ? LB_REASON_QUEUE_FULL : limit);
}

/* --- admission -------------------------------------------------------------------------------- */

static bool dry_run_listens(const struct lb_rule_config *config, const struct lb_addr *client)
{
	for (size_t i = 0; i < config->listen_on_count; i++)
		if (config->listen_on[i].addr.sa.sa_family == client->sa.sa_family)
			return true;
	return false;
}

static struct lb_list_match dry_run_match(const struct lb_prefix *list, size_t count,
					  const struct lb_prefixes *of_file, const char *file,
					  const struct lb_addr *client)
{
	const struct lb_prefix *entry = lb_prefix_find(list, count, client);

	if (entry)
		return (struct lb_list_match){.entry = entry};
	entry = lb_prefix_find(of_file->all, of_file->count, client);
	return (struct lb_list_match){entry, entry ? file : NULL};
}

/* The bans and the compiled lists decide. Only the configuration can name the entries. */
static struct lb_outcome dry_run_lists(const struct lb_rule *rule, const struct lb_addr *client,
				       struct lb_admission_dry_run *p)
{
	const struct lb_rule_config *c = rule->config;
	enum lb_reason reason;

	p->allowed_by = dry_run_match(c->allow_list, c->allow_list_count, &c->allow_file,
				      c->allow_list_file, client);
	p->denied_by = dry_run_match(c->deny_list, c->deny_list_count, &c->deny_file,
				     c->deny_list_file, client);
	return lb_rule_refuses(rule, client, &reason) ? dry_run_refused(reason) : dry_run_admitted;
}

static struct lb_outcome dry_run_client_limit(const struct lb_rule *rule,
					      const struct lb_addr *client,
					      struct lb_admission_dry_run *p)
{
	struct lb_client_connection_limit *limit =
		__atomic_load_n(&rule->client_connection_limit, __ATOMIC_ACQUIRE);

	if (!limit || !rule->config->client_connection_limit)
		return dry_run_admitted;
	p->of_client = lb_client_connection_limit_usage(limit, client);
	return lb_limit_has_capacity(&p->of_client) ? dry_run_admitted
						    : dry_run_refused(LB_REASON_CLIENT_LIMIT);
}

static struct lb_outcome dry_run_rate(const struct lb_rule *rule, const struct lb_addr *client,
				      struct lb_admission_dry_run *p)
{
	struct lb_rate_limit *limit = __atomic_load_n(&rule->rate_limit, __ATOMIC_ACQUIRE);
	struct lb_nat *nat = __atomic_load_n(&rule->nat_rates, __ATOMIC_ACQUIRE);
	struct lb_rate_limit_buckets in_kernel = {};
	uint64_t now_ns, until_ns;

	if (!limit)
		return dry_run_admitted;
	if (nat)
		in_kernel = lb_nat_rate_read(nat, rule->index, client);
	now_ns = lb_clock_ns();
	p->rate = lb_rate_limit_foresee(limit, client, in_kernel, now_ns, &until_ns);
	if (p->rate == LB_RATE_LIMIT_TAKEN)
		return dry_run_admitted;
	p->token_in_ms = (until_ns - now_ns + 999999) / 1000000;
	return dry_run_refused(LB_REASON_RATE_LIMITED);
}

static struct lb_outcome dry_run_rule_limit(const struct lb_rule *rule,
					    struct lb_admission_dry_run *p)
{
	if (!lb_config_has_rule_limit(rule->config))
		return dry_run_admitted;
	p->of_rule = lb_rule_limit_usage(rule->limit);
	return lb_limit_has_capacity(&p->of_rule)
		       ? dry_run_admitted
		       : dry_run_queue(rule, LB_REASON_RULE_LIMIT, p->of_rule.waiting);
}

void lb_dry_run_admission(const struct lb_rule *rule, const struct lb_addr *client,
			  struct lb_admission_dry_run *ret)
{
	const struct lb_rule_config *config = rule->config;
	struct lb_outcome outcome;

	*ret = (struct lb_admission_dry_run){
		.listens = dry_run_listens(config, client),
		.trusted_by = lb_prefix_find(config->accept_proxy_protocol,
					     config->accept_proxy_protocol_count, client),
	};
	outcome = dry_run_lists(rule, client, ret);
	outcome = lb_outcome_then(outcome, dry_run_client_limit(rule, client, ret));
	outcome = lb_outcome_then(outcome, dry_run_rate(rule, client, ret));
	ret->outcome = lb_outcome_then(outcome, dry_run_rule_limit(rule, ret));
}

/* --- backends --------------------------------------------------------------------------------- */

/* Asks among the backends that are in service. */
static struct lb_outcome dry_run_select(const struct lb_rule *rule, struct lb_select_ask *ask,
					struct lb_select_dry_run *p)
{
	lb_select_foresee(rule->select, *ask, false, 0, p);
	/* TCP tries a backend that has had no way back rather than none. */
	if (!p->count && !p->full && ask->origin && !lb_config_is_udp(rule->config)) {
		ask->insists = true;
		lb_select_foresee(rule->select, *ask, false, 0, p);
	}
	if (p->count)
		return dry_run_admitted;
	if (p->full)
		return dry_run_queue(rule, LB_REASON_BACKEND_LIMIT,
				     lb_select_waiting(rule->select));
	if (ask->origin && lb_select_serving(rule->select).tier != LB_SELECT_NO_TIER)
		return dry_run_refused(LB_REASON_NO_SOURCE);
	return dry_run_refused(LB_REASON_NO_BACKEND);
}

/* Gives a client that would be refused an ejected backend, if there is one for it. */
static void dry_run_last_resort(const struct lb_rule *rule, struct lb_select_ask ask,
				struct lb_backend_dry_run *p)
{
	const struct lb_rule_config *config = rule->config;
	bool udp = lb_config_is_udp(config);
	bool later = p->outcome.reason == LB_REASON_BACKEND_LIMIT ||
		     (p->outcome.reason != LB_REASON_QUEUE_FULL && !config->health_check.enabled);
	struct lb_select_dry_run ejected = {};

	if (!config->passive_health.enabled || (udp && p->selected.full))
		return;
	ask.since_ms = lb_clock_ms();
	for (ask.ejected = udp ? LB_SELECT_EJECTED_ANY : LB_SELECT_EJECTED_UNREACHED;
	     ask.ejected <= LB_SELECT_EJECTED_ANY && !ejected.count; ask.ejected++)
		lb_select_foresee(rule->select, ask, later, ask.since_ms, &ejected);
	if (ejected.count)
		*p = (struct lb_backend_dry_run){dry_run_admitted, ejected, .ejected = true};
}

void lb_dry_run_backends(const struct lb_rule *rule, const struct lb_addr *client,
			 struct lb_backend_dry_run *ret)
{
	const struct lb_rule_config *config = rule->config;
	struct lb_sticky *table = lb_rule_sticky(rule);
	struct lb_sticky_client sticky;
	struct lb_origin origin;
	struct lb_select_ask ask = {
		.source = lb_select_source_of(client),
		.waits_for_own = config->affinity_waits,
		.backups = config->queue.max ? LB_SELECT_BACKUPS_WHEN_DOWN
					     : LB_SELECT_BACKUPS_WHEN_FULL,
	};

	*ret = (struct lb_backend_dry_run){dry_run_refused(LB_REASON_UNKNOWN_NAME)};
	if (config->sni_count && !config->backends_count)
		return;
	if (table && lb_sticky_peek(table, client, lb_clock_ms(), &sticky))
		ask.sticky = &sticky;
	if (__atomic_load_n(&rule->pool->keeps_clients, __ATOMIC_RELAXED)) {
		origin = lb_origin_of(client, lb_clock_ns());
		ask.origin = &origin;
	}
	ret->outcome = dry_run_select(rule, &ask, &ret->selected);
	if (ret->outcome.verdict == LB_VERDICT_REFUSED)
		dry_run_last_resort(rule, ask, ret);
}

void lb_backend_dry_run_fini(struct lb_backend_dry_run *p)
{
	lb_select_dry_run_fini(&p->selected);
}
