/* SPDX-License-Identifier: MIT */
/*
 * Random histories of a site (sim.h), while flows begin and end. LB_SEEDS=N runs N histories of
 * each kind. LB_SEED=N runs that one, and prints what happens.
 */
#include "rounds.h"
#include "sim.h"

#define SEEDS RANDOM_ROUNDS(20)
#define FLOWS 3000u

enum event { MOVE, FLAP, UPGRADE, LEAVE, RESTART, DEATH, CUT, CUT_CHANNEL, CUT_VRRP, EVENTS };

static const char *const names[] = {"move",  "flap", "upgrade",     "leave",   "restart",
				    "death", "cut",  "cut channel", "cut VRRP"};

static bool is_served(const struct sim *s, uint32_t flow)
{
	for (uint32_t i = 0; i < s->count; i++)
		if (s->nodes[i].store[flow].is_there &&
		    sim_serves(&s->nodes[i], s->flows[flow].source))
			return true;
	return false;
}

/*
 * Most flows are ended by their peers. A node also cuts some, even when it is cut off itself. If no
 * other node serves the flow by then, the cut may take effect.
 */
static void end_a_flow(struct sim *s, struct sim_node *n)
{
	uint32_t flow = sim_random(s, s->flows_count);
	struct sim_flow *f = &s->flows[flow];
	bool by_peers = !n->vrrp_group && sim_random(s, 4);

	if (!n->store[flow].is_there || f->ended_ms || !n->sources[f->source].is_held)
		return;
	f->may_be_lost |= n->vrrp_group && !is_served(s, flow);
	sim_end(n, flow, by_peers);
}

/* Lets time pass with clients. */
static void live(struct sim *s, uint64_t ms)
{
	for (uint64_t end = s->now_ms + ms; s->now_ms < end; sim_step(s)) {
		struct sim_node *n = &s->nodes[sim_random(s, s->count)];

		if (!n->replicator)
			continue;
		if (!sim_random(s, 25) && sim_serves(n, n->index))
			sim_open(n, 1);
		if (s->flows_count && !sim_random(s, 5))
			end_a_flow(s, n);
	}
}

static void await_living(struct sim *s, const bool *cond)
{
	for (uint64_t end = s->now_ms + 15000; !*cond; live(s, 20))
		sim_check(s, s->now_ms < end, "a node does not settle");
}

static void leave(struct sim *s, struct sim_node *n)
{
	sim_set_leaving(n, true);
	await_living(s, &n->report.settled);
	n->gives_way = true;
	live(s, 200);
	for (uint64_t end = s->now_ms + 15000; sim_flows_at(n); live(s, 20))
		sim_check(s, s->now_ms < end, "%s keeps flows", n->name);
	live(s, 500);
	sim_die(n);
}

static void begin(struct sim *s, struct sim_node *n, enum event e)
{
	if (s->is_loud)
		printf("%6llu --- %s: %s\n", (unsigned long long)s->now_ms, n->name, names[e]);
	n->gives_way |= e == MOVE;
	n->channel_group |= e == CUT || e == CUT_CHANNEL;
	n->vrrp_group |= e == CUT || e == CUT_VRRP;
	for (uint32_t left = e == FLAP ? 12 : 0; left--; live(s, sim_random(s, 120)))
		n->gives_way = left % 2;
	if (e == UPGRADE && n->replicator)
		sim_upgrade(n);
	if (e == LEAVE)
		leave(s, n);
	if (e == RESTART)
		sim_kill(n);
	if (e == DEATH)
		sim_die(n);
}

static void repair(struct sim *s, struct sim_node *n)
{
	bool was_on = n->is_on;

	if (s->is_loud)
		printf("%6llu --- %s: repair\n", (unsigned long long)s->now_ms, n->name);
	n->gives_way = false;
	n->channel_group = n->vrrp_group = 0;
	if (n->replicator)
		return;
	/* keepalived may come before the daemon. */
	n->is_on = true;
	live(s, sim_random(s, 1500));
	sim_start(n, was_on ? SIM_ADOPTING : SIM_FRESH);
}

/* Planned changes follow each other at any pace. They lose no flow, however young. */
static void plan(struct sim *s)
{
	for (int i = 0; i < 25; i++) {
		struct sim_node *n = &s->nodes[sim_random(s, s->count)];

		begin(s, n, sim_random(s, LEAVE + 1));
		live(s, sim_random(s, 1000));
		repair(s, n);
		await_living(s, &n->report.may_hold);
		live(s, sim_random(s, 500));
	}
	for (uint32_t flow = 0; flow < s->flows_count; flow++)
		assert_false(s->flows[flow].may_be_lost);
}

/* One failure at a time loses no flow that is old enough for a copy. */
static void fail_singly(struct sim *s)
{
	for (int i = 0; i < 6; i++) {
		struct sim_node *n = &s->nodes[sim_random(s, s->count)];

		begin(s, n, RESTART + sim_random(s, EVENTS - RESTART));
		live(s, sim_random(s, 2) ? sim_random(s, 4000) : sim_random(s, 15000));
		repair(s, n);
		live(s, 5000);
		sim_check_owners(s);
	}
}

/* Failures overlap. A flow may die with the nodes that have it, but never goes without a trace. */
static void fail_wildly(struct sim *s)
{
	for (int i = 0; i < 40; i++) {
		struct sim_node *n = &s->nodes[sim_random(s, s->count)];
		enum event e = sim_random(s, EVENTS);

		for (uint32_t flow = 0; e == DEATH && flow < s->flows_count; flow++)
			s->flows[flow].may_be_lost |= n->store[flow].is_there;
		if (e == LEAVE || sim_random(s, 2))
			repair(s, n);
		else
			begin(s, n, e);
		live(s, sim_random(s, 3000));
	}
	sim_for_each (n, s)
		repair(s, n);
	live(s, LB_REPLICATOR_START_MS);
}

static void run(void (*history)(struct sim *s))
{
	const char *one = getenv("LB_SEED"), *many = getenv("LB_SEEDS");
	uint64_t last = one ? strtoull(one, NULL, 10) : many ? strtoull(many, NULL, 10) : SEEDS;
	uint64_t flows = 0, extra[SIM_EXTRAS] = {}, inherited = 0;

	for (uint64_t seed = one ? last : 1; seed <= last; seed++) {
		LB_AUTO(sim_free) struct sim *s = sim_new(seed, 2 + seed % 4, FLOWS);

		s->tracks = seed % 3;
		s->is_loud = one;
		live(sim_up(s), 3000);
		history(s);
		sim_run(s, 5000);
		sim_finish(s);
		for (uint32_t flow = 0; flow < s->flows_count; flow++)
			for (unsigned int i = 0; i < SIM_EXTRAS; i++)
				extra[i] += s->flows[flow].extra[i];
		flows += s->flows_count;
		sim_for_each (n, s)
			inherited += n->report.totals.inherited;
	}
	assert_true(one || inherited > flows / 10);
	/* Without a failure, it takes a cut at the very moment when a source moves to and fro. */
	for (unsigned int i = 0; history == plan && !one && i < SIM_EXTRAS; i++)
		assert_true(extra[i] <= flows / 1000);
	print_message("%llu flows; further lines: %llu early, %llu unaware, %llu in doubt\n",
		      (unsigned long long)flows, (unsigned long long)extra[SIM_EARLY],
		      (unsigned long long)extra[SIM_UNAWARE],
		      (unsigned long long)extra[SIM_IN_DOUBT]);
}

static void planned_changes_lose_no_flow(void **state)
{
	run(plan);
}

static void a_single_failure_loses_no_copied_flow(void **state)
{
	run(fail_singly);
}

static void after_any_failures_no_flow_has_two_owners(void **state)
{
	run(fail_wildly);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(planned_changes_lose_no_flow),
		cmocka_unit_test(a_single_failure_loses_no_copied_flow),
		cmocka_unit_test(after_any_failures_no_flow_has_two_owners),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
