/* SPDX-License-Identifier: MIT */
/* See steady.h. This file must never renew a lease across a change that it has not seen. */
#include "tcp/nat/steady.h"

#include <sys/param.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "host/cgroup.h"
#include "kernel/cgroup_programs.h"

/* Bounds of the time between two checks. */
#define CHECK_MIN_MS 100u
#define CHECK_MAX_MS 1000u

/* The time in which the rules may return to what they were, and in which ufw usually does that. */
#define CHANGING_NS        10000000000ull
#define HANDSHAKES_WAIT_NS 2000000000ull
/* Comparisons of addresses between two checks. Beyond them, every change concerns a backend. */
#define COMPARED_MAX 4000000u

enum { JUDGED_RULES = 1, JUDGED_MORE = 2 };

static bool steady_concerns(void *steady, const struct lb_scope *scope)
{
	struct lb_nat_steady *s = steady;

	if (!scope->family || __atomic_load_n(&s->compared, __ATOMIC_RELAXED) > COMPARED_MAX)
		return true;
	__atomic_add_fetch(&s->compared, lb_nat_backends_used(s->backends), __ATOMIC_RELAXED);
	return lb_nat_backends_have_address_in(s->backends, scope);
}

unsigned int lb_nat_steady_judge(struct lb_nat_steady *s, const struct lb_change *c)
{
	if (!steady_concerns(s, &c->scope))
		return 0;
	return c->only_rules ? JUDGED_RULES : JUDGED_MORE;
}

/* Whether the leases have ended, and only for changes of rules. */
static bool steady_is_changing(const struct lb_nat_steady *s)
{
	return s->changing_ns &&
	       s->ended_ns == __atomic_load_n(&lb_nat_terms(s->nat)->void_ns, __ATOMIC_SEQ_CST);
}

/*
 * Ends all leases, and notes which have held under the rules in s->before. A young one may have
 * been earned after the change, while a ban was missing for a moment.
 */
static void steady_suspend(struct lb_nat_steady *s)
{
	const struct lb_nat_terms *terms = lb_nat_terms(s->nat);
	const uint64_t void_ns = __atomic_load_n(&terms->void_ns, __ATOMIC_SEQ_CST);
	const bool begins = !s->changing_ns, goes_on = steady_is_changing(s);

	for (uint32_t i = 0; begins && i < lb_nat_backends_used(s->backends); i++) {
		struct lb_nat_lease *lease = lb_nat_lease(s->nat, i);
		const uint64_t granted_ns = __atomic_load_n(&lease->granted_ns, __ATOMIC_SEQ_CST);
		const uint64_t earned_ns = __atomic_load_n(&lease->earned_ns, __ATOMIC_SEQ_CST);

		__atomic_store_n(&lease->kept, granted_ns > void_ns && earned_ns < s->settled_ns,
				 __ATOMIC_SEQ_CST);
	}
	lb_nat_void_leases(s->nat);
	if (begins)
		s->changing_ns = lb_clock_ns();
	if (begins || goes_on)
		s->ended_ns = __atomic_load_n(&terms->void_ns, __ATOMIC_SEQ_CST);
}

void lb_nat_steady_act(struct lb_nat_steady *s, unsigned int judged)
{
	if (judged)
		steady_suspend(s);
	if (judged & JUDGED_MORE)
		s->ended_ns = 0;
}

static void steady_give_back(const struct lb_nat_steady *s)
{
	for (uint32_t i = 0; i < lb_nat_backends_used(s->backends); i++) {
		struct lb_nat_lease *lease = lb_nat_lease(s->nat, i);

		if (!__atomic_load_n(&lease->kept, __ATOMIC_SEQ_CST) || lease->transparent)
			continue;
		__atomic_store_n(&lease->granted_ns, s->ended_ns + 1, __ATOMIC_SEQ_CST);
		/* Another thread may have ended the lease meanwhile. */
		if (!__atomic_load_n(&lease->kept, __ATOMIC_SEQ_CST))
			__atomic_store_n(&lease->granted_ns, 0, __ATOMIC_SEQ_CST);
	}
}

/* Whether the last reading has found a change whose notification has not been judged yet. */
static bool steady_is_ahead_of_reports(struct lb_nat_steady *s, const struct lb_firewall *f)
{
	return !f->err && s->now.is_whole &&
	       !lb_firewall_traces_agree(&s->before, &s->now, steady_concerns, s);
}

/* Gives the leases back if the rules are as before. <may_return>: only the rules decide that. */
static void steady_follow_rules(struct lb_nat_steady *s, const struct lb_firewall *f,
				bool may_return)
{
	if (steady_is_changing(s) && may_return &&
	    lb_firewall_traces_agree(&s->before, &s->now, steady_concerns, s))
		steady_give_back(s);
	else if (steady_is_changing(s) && lb_clock_ns() < s->changing_ns + CHANGING_NS)
		return;
	s->before.is_whole &= !s->changing_ns;
	s->changing_ns = 0;
	if (f->err || (s->before_generation == f->generation && s->before.is_whole))
		return;
	s->before_generation = f->generation;
	lb_firewall_trace_copy(&s->before, &s->now);
}

/* Lets the upkeep look at the backends if they may need something new. */
static void steady_tell_upkeep(struct lb_nat_steady *s)
{
	const struct lb_nat_terms *terms = lb_nat_terms(s->nat);
	const uint64_t void_ns = __atomic_load_n(&terms->void_ns, __ATOMIC_SEQ_CST);
	const uint32_t tracked = __atomic_load_n(&terms->tracked, __ATOMIC_SEQ_CST);
	const uint32_t changes = lb_nat_backends_changes(s->backends);

	if (void_ns != s->void_ns || changes != s->changes || tracked != s->tracked)
		lb_nat_upkeep_look(s->upkeep);
	s->void_ns = void_ns;
	s->changes = changes;
	s->tracked = tracked;
}

/* Short leases cost CPU time, and only this line tells the administrator of their cause. */
static void steady_log(struct lb_nat_steady *s, const char *cause)
{
	if (cause && cause != s->cause)
		lb_info("nat: leases are short, so quiet backends are served by the daemon: %s "
			"(docs/forwarding.md)",
			cause);
	else if (!cause && s->cause)
		lb_info("nat: leases last again");
	s->cause = cause;
}

void lb_nat_steady_check(struct lb_nat_steady *s, const struct lb_firewall *f, uint64_t since_ns,
			 bool reported)
{
	struct lb_nat_terms *terms = lb_nat_terms(s->nat);
	const struct lb_firewall_steadiness firewall = lb_firewall_steadiness(f);
	const char *cause = firewall.varies ? "the firewall's rules can change unreported" : NULL;
	bool is_steady, is_scoped;

	if (!cause && lb_cgroup_programs_see_connections(s->cgroup_fd))
		cause = "a BPF program of its control group sees its connections";
	is_steady = !cause;
	if (f->known && terms->lease_ns && lb_nat_backends_used(s->backends))
		steady_log(s, cause);
	lb_nat_upkeep_note_helpers(s->upkeep, firewall.helpers);
	/* A rule that sets a helper may name a listener's address, which no scope is tested for. */
	is_scoped = !firewall.helpers && !firewall.masks;
	if (is_steady && !s->is_steady)
		lb_nat_void_leases(s->nat);
	else if (f->generation != s->generation &&
		 (!reported || !is_scoped || steady_is_ahead_of_reports(s, f)))
		steady_suspend(s);
	steady_follow_rules(s, f, reported && is_steady && is_scoped && !f->err);
	__atomic_store_n(&s->compared, 0, __ATOMIC_RELAXED);
	if (f->generation == s->generation && !f->err && !reported && !s->changing_ns)
		s->settled_ns = since_ns;
	s->generation = f->generation;
	s->is_steady = is_steady;
	if (is_steady && f->known)
		__atomic_store_n(&terms->steady_ns, since_ns, __ATOMIC_SEQ_CST);
	lb_nat_flows_note_counting(s->flows, firewall.counts);
	if (!steady_is_changing(s) || lb_clock_ns() > s->changing_ns + HANDSHAKES_WAIT_NS)
		steady_tell_upkeep(s);
}

uint64_t lb_nat_steady_check_ms(const struct lb_nat_steady *s)
{
	const uint64_t ms = lb_nat_terms(s->nat)->lease_ns / 1000000 / 4 * 3;

	return ms ? MIN(MAX(ms, CHECK_MIN_MS), CHECK_MAX_MS) : CHECK_MAX_MS;
}

int lb_nat_steady_init(struct lb_nat_steady *s, struct lb_nat_backends *backends,
		       struct lb_nat_flows *flows)
{
	struct lb_nat_claims *claims = lb_nat_flows_claims(flows);

	*s = (struct lb_nat_steady){claims->nat, backends, flows, .cgroup_fd = lb_cgroup_open()};
	return lb_nat_upkeep_new(&s->upkeep, backends, claims);
}

void lb_nat_steady_fini(struct lb_nat_steady *s)
{
	lb_nat_upkeep_free(&s->upkeep);
	lb_cleanup_close(&s->cgroup_fd);
	lb_firewall_trace_free(&s->now);
	lb_firewall_trace_free(&s->before);
}
