/* SPDX-License-Identifier: MIT */
/*
 * See agent.h. During a rolling update two agents run on one host. Only one whose daemon accepts
 * reloads or is ready may change the network.
 */
#include "tools/lb-kube/agent.h"

#include <sys/param.h>

#include "base/clock.h"
#include "base/log.h"
#include "tools/lb-kube/announcer.h"
#include "tools/lb-kube/capacity.h"
#include "tools/lb-kube/rules.h"

/* Changes are collected for as long as the last reload took, within these bounds. */
#define COLLECT_MIN_MS 50u
#define COLLECT_MAX_MS 250u
#define REFUSED_MS     2000u /* pause after a refusal that blames no Service */
#define PROBE_MS       100u  /* while no daemon runs; otherwise five times as long */
#define REVIEW_MS      2000u
/* A daemon counts as ready for this much longer, so that a takeover changes no status. */
#define READY_MS 3000u
/* Reloads in a row that may each find a rule to block. */
#define ROUNDS 8

/* Logs each trouble once. */
static void agent_report(struct lb_kube_agent *a, enum lb_log_level level, const char *what,
			 const char *why)
{
	char *text = lb_kube_format("%s: %.1000s", what, why);

	if (!a->trouble || strcmp(a->trouble, text))
		lb_log(level, "%s", text);
	free(a->trouble);
	a->trouble = text;
}

static void agent_build(struct lb_kube_agent *a)
{
	struct lb_kube_store *store = a->store;

	if (store->claims_outdated) {
		lb_kube_claims_free(&a->claims);
		a->claims = lb_kube_claims_read(store);
	}
	for (size_t i = 0; i < store->count; i++) {
		struct lb_kube_service *s = store->services[i];

		if (!s->outdated &&
		    !(store->claims_outdated && lb_kube_rules_depend(&a->claims, s)))
			continue;
		store->grants_outdated |= s->targets_count > 0;
		lb_kube_rules_build(&a->claims, s);
	}
	if (store->claims_outdated || a->scan) {
		lb_kube_daemon_find_user(store->options, &a->blocks.daemon);
		/*
		 * A rule gets another try only if a daemon can judge it, and all else is in force.
		 */
		if (!a->pending && !a->absent)
			lb_kube_blocks_expire(&a->blocks);
		lb_kube_blocks_scan(&a->blocks, a->absent);
	}
	store->claims_outdated = store->output_outdated = a->scan = false;
}

/* The reply to `ready RULE` tells an unknown rule from one that is not ready. */
static bool agent_is_included(const struct lb_kube_agent *a)
{
	struct lb_kube_cursor first = {a->store};
	LB_AUTO_FREE char *why = NULL;

	return !lb_kube_next_written(&first) ||
	       lb_kube_daemon_ask(a->store->options, "ready", first.rule->name, &why) !=
		       LB_KUBE_REPLY_NO ||
	       !strstr(why, "no rule has this name");
}

static void agent_confirm(struct lb_kube_agent *a)
{
	if (!agent_is_included(a)) {
		agent_report(a, LB_LOG_ERROR, a->store->options->output,
			     "the daemon's configuration lacks an `include` for this file");
		a->apply_ms = lb_clock_ms() + REFUSED_MS;
		return;
	}
	a->pending = false;
	free(a->in_force);
	a->in_force = lb_kube_must(strdup(a->output.text));
	if (a->trouble)
		lb_info("the daemon has the rules of %s", a->store->options->output);
	free(LB_TAKE_PTR(a->trouble));
}

/* Returns false if a rule was blocked, so that the output has to be written again. */
static bool agent_reload(struct lb_kube_agent *a, bool changed)
{
	const struct lb_kube_options *o = a->store->options;
	LB_AUTO_FREE char *why = NULL, *foreseen = NULL;

	switch (lb_kube_daemon_ask(o, "reload", NULL, &why)) {
	case LB_KUBE_REPLY_YES:
		agent_confirm(a);
		break;
	case LB_KUBE_REPLY_NO:
		if (lb_kube_blocks_blame(&a->blocks, why, a->in_force))
			return false;
		agent_report(a, LB_LOG_ERROR, "the daemon refuses to reload", why);
		a->apply_ms = lb_clock_ms() + REFUSED_MS;
		break;
	case LB_KUBE_REPLY_ABSENT:
	case LB_KUBE_REPLY_LATER:
		/* The next daemon will start with this file. */
		foreseen = changed ? lb_kube_daemon_foresee(o) : NULL;
		if (foreseen && lb_kube_blocks_blame(&a->blocks, foreseen, NULL))
			return false;
		agent_report(a, LB_LOG_INFO, "waiting for the daemon", why);
		a->apply_ms = lb_clock_ms() + COLLECT_MAX_MS;
		break;
	}
	return true;
}

/* Returns 0 when no rule is left to block, -EAGAIN, or the -errno of writing. */
static int agent_write(struct lb_kube_agent *a)
{
	int changed;

	a->has_blocks = lb_kube_blocks_apply(&a->blocks);
	lb_kube_capacity_fit(a->store);
	changed = lb_kube_output_write(&a->output);
	a->pending |= changed != 0;
	if (changed < 0)
		return changed;
	if (a->pending && !agent_reload(a, changed))
		return -EAGAIN;
	return lb_kube_output_mark_ready(a->store->options);
}

static void agent_apply(struct lb_kube_agent *a)
{
	const uint64_t began_ms = lb_clock_ms();
	uint64_t now_ms;
	int err = -EAGAIN;

	if (a->store->claims_outdated)
		lb_kube_announcer_send_ids(a->store, &a->ids);
	agent_build(a);
	for (int i = 0; i < ROUNDS && err == -EAGAIN; i++)
		err = agent_write(a);
	if (err == -EAGAIN && !a->absent)
		lb_kube_blocks_put_off_new(&a->blocks);
	if (err && err != -EAGAIN)
		agent_report(a, LB_LOG_ERROR, a->store->options->output, strerror(-err));
	if (!a->pending)
		lb_kube_network_follow(&a->network, a->store);
	now_ms = lb_clock_ms();
	lb_debug("applying the changes took %llu ms", (unsigned long long)(now_ms - began_ms));
	if (a->apply_ms < now_ms)
		a->apply_ms = now_ms + MIN(MAX(now_ms - began_ms, COLLECT_MIN_MS), COLLECT_MAX_MS);
}

static bool agent_probe(struct lb_kube_agent *a)
{
	LB_AUTO_FREE char *why = NULL;
	enum lb_kube_reply reply = lb_kube_daemon_ask(a->store->options, "ready", NULL, &why);

	if (a->absent != (reply == LB_KUBE_REPLY_ABSENT))
		a->review_ms = 0;
	a->absent = reply == LB_KUBE_REPLY_ABSENT;
	a->probe_ms = lb_clock_ms() + (a->absent ? PROBE_MS : 5 * PROBE_MS);
	if (reply == LB_KUBE_REPLY_YES)
		a->ready_until_ms = lb_clock_ms() + READY_MS;
	return reply == LB_KUBE_REPLY_YES;
}

/* While no daemon has the ports, other programs can take them. */
static void agent_review(struct lb_kube_agent *a, bool ready)
{
	a->review_ms = lb_clock_ms() + REVIEW_MS;
	a->scan |= a->has_blocks || a->absent || access(a->store->options->output, F_OK);
	lb_kube_presence_update(&a->network.presence, a->network.addresses, a->absent);
	lb_kube_network_repair(&a->network, ready);
	lb_kube_announcer_send_ids(a->store, &a->ids);
	lb_kube_announcer_report(a->store, a->network.trouble);
}

void lb_kube_agent_run(struct lb_kube_agent *a)
{
	if ((a->store->output_outdated || a->pending || a->scan) && lb_clock_ms() >= a->apply_ms)
		agent_apply(a);
	if (lb_clock_ms() >= a->probe_ms) {
		const bool ready = agent_probe(a);

		if (lb_clock_ms() >= a->review_ms)
			agent_review(a, ready);
	}
}

bool lb_kube_agent_is_ready(const struct lb_kube_agent *a)
{
	return lb_clock_ms() < a->ready_until_ms;
}

int lb_kube_agent_open(struct lb_kube_agent *a, struct lb_kube_store *store)
{
	int err;

	*a = (struct lb_kube_agent){
		.store = store, .output.lock = -1, .blocks = {store, geteuid()}};
	agent_probe(a);
	err = lb_kube_network_open(&a->network, store->options);
	if (err) {
		lb_err("--pool needs the capability CAP_NET_ADMIN");
		return err;
	}
	err = lb_kube_output_open(&a->output, store, !a->absent);
	if (err)
		lb_err("cannot write %s: %s", store->options->output,
		       err == -EWOULDBLOCK ? "another lb-kube does" : strerror(-err));
	return err;
}

void lb_kube_agent_stop(struct lb_kube_agent *a)
{
	if (!agent_probe(a))
		a->ready_until_ms = 0;
	if (a->absent)
		lb_kube_network_clear(&a->network, a->blocks.daemon);
}

void lb_kube_agent_close(struct lb_kube_agent *a)
{
	lb_kube_claims_free(&a->claims);
	lb_kube_blocks_free(&a->blocks);
	lb_kube_output_close(&a->output);
	lb_kube_network_close(&a->network);
	free(a->in_force);
	free(a->ids);
	free(a->trouble);
}
