/* SPDX-License-Identifier: MIT */
/* See steady.h. This file must never renew a lease across a change that it has not seen. */
#include "tcp/nat/steady.h"

#include <sys/param.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "host/cgroup.h"
#include "kernel/cgroup_programs.h"

/* Bounds of the time between two checks. */
#define CHECK_MIN_MS 100u
#define CHECK_MAX_MS 1000u

void lb_nat_steady_judge(const struct lb_nat_steady *s, const struct lb_scope *scope)
{
	if (lb_nat_backends_have_address_in(s->backends, scope))
		lb_nat_void_leases(s->nat);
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
	bool is_steady;

	if (!cause && lb_cgroup_programs_see_connections(s->cgroup_fd))
		cause = "a BPF program of its control group sees its connections";
	is_steady = !cause;
	if (f->known && terms->lease_ns && lb_nat_backends_used(s->backends))
		steady_log(s, cause);
	lb_nat_upkeep_note_helpers(s->upkeep, firewall.helpers);
	/* A rule that sets a helper may name a listener's address, which no scope is tested for. */
	if ((is_steady && !s->is_steady) ||
	    (f->generation != s->generation && (!reported || firewall.helpers)))
		lb_nat_void_leases(s->nat);
	s->generation = f->generation;
	s->is_steady = is_steady;
	if (is_steady && f->known)
		__atomic_store_n(&terms->steady_ns, since_ns, __ATOMIC_SEQ_CST);
	lb_nat_flows_note_counting(s->flows, firewall.counts);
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
}
