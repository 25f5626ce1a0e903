/* SPDX-License-Identifier: MIT */
/* xdp_udp: it makes of a datagram what tc_udp makes of it, or passes it and changes nothing. */
#include "udp.h"
#include "xdp.h"

#include "kernel/xdp/udp.h"

/* The flow that a case has begun with, and the routes to its peers. */
static struct lb_udp_flow before;
static struct lb_nat_route routes[2];

/* All that a program may change. */
struct effect {
	int verdict;
	struct frame_bytes frame;
	struct lb_udp_flow flow;
	uint64_t counts[LB_UDP_PASS_MAX_], sent;
	uint32_t records, polls, stray;
};

static void route(unsigned int leg, uint32_t ifindex, uint16_t hop)
{
	routes[leg] = (struct lb_nat_route){ifindex, hop, MTU, LB_NAT_ROUTE_OPEN};
	set_route(leg, routes[leg]);
	set_neighbour(ifindex, &peers[leg], true);
}

/* A flow that TC has forwarded, whose <leg> is at IN and whose other leg is at OUT. */
static void establish(unsigned int leg)
{
	open_ifaces();
	route(leg, IN, LB_GRAFT_HOP_PEER);
	route(!leg, OUT, LB_GRAFT_HOP_PEER);
	flow->side[0].forwarded = LB_UDP_EARLIER;
}

/* --- both hooks ------------------------------------------------------------------------------- */

static struct effect run_at(int (*hook)(struct frame_bytes *), const struct frame_bytes *in,
			    unsigned int leg)
{
	struct lb_udp_shared *s = lb_udp_program_shared(program);
	__u32 *stray = lb_udp_stray_of(s, lb_udp_hash(&flow->side[leg].key, table.meta->secret));
	struct effect e = {.frame = *in, .sent = sent()};
	uint64_t began_ns = lb_clock_ns();

	*stray = s->polls = 0;
	for (int i = 0; i < LB_UDP_PASS_MAX_; i++)
		e.counts[i] = lb_udp_program_count(program, i);
	e.verdict = hook(&e.frame);
	for (int i = 0; i < LB_UDP_PASS_MAX_; i++)
		e.counts[i] = lb_udp_program_count(program, i) - e.counts[i];
	e.sent = sent() - e.sent;
	e.records = lb_udp_program_consume(program, expect_entry, NULL);
	e.polls = s->polls;
	e.stray = *stray;
	e.flow = *flow;
	*flow = before;
	forget_time(&e.flow.first_ns, before.first_ns, began_ns);
	for (int i = 0; i < 2; i++)
		forget_time(&e.flow.side[i].last_ns, before.side[i].last_ns, began_ns);
	return e;
}

static void expect_same_effect(const struct effect *got, const struct effect *want)
{
	expect_same_packet(&got->frame, &want->frame);
	expect_same("the flow", &got->flow, &want->flow, sizeof(got->flow));
	expect_same("the counters", got->counts, want->counts, sizeof(got->counts));
	expect(got->records == want->records && got->polls == want->polls);
	expect(got->stray == want->stray);
}

/* What XDP has made of the last frame. */
static struct effect last;

/* The property, for a frame from the peer of <leg>. Returns whether XDP has forwarded it. */
static bool check(struct frame_bytes in, unsigned int leg)
{
	struct effect tc;

	before = *flow;
	in = for_us(in);
	last = run_at(run_xdp, &in, leg);
	if (last.verdict == XDP_PASS) {
		expect_same_effect(&last, &(struct effect){.frame = in, .flow = before});
		expect(!memcmp(last.frame.b, in.b, 12) && !last.sent);
		return false;
	}
	expect_route(&last.frame, last.verdict, routes[!leg].ifindex, routes[!leg].hop,
		     &peers[!leg]);
	/* A test run at TC arrives at lo, also in place of a bond. */
	set_route(leg,
		  (struct lb_nat_route){LO, routes[leg].hop, routes[leg].mtu, routes[leg].closed});
	tc = run_at(run_tc, &in, leg);
	set_route(leg, routes[leg]);
	expect(tc.verdict == TC_ACT_REDIRECT && last.sent == 1);
	expect_same_effect(&last, &tc);
	return true;
}

/* --- random cases ----------------------------------------------------------------------------- */

/* Returns whether XDP still has to forward what TC forwards from <leg>. */
static bool vary_flow(unsigned int leg)
{
	struct lb_udp_side *s = &flow->side[leg];

	route(!leg, one_in(3) ? IN : OUT,
	      one_in(3) ? GATEWAY + (ipv6 || one_in(2)) : LB_GRAFT_HOP_PEER);
	flow->state += below(4);
	flow->first_ns = 2ull * below(2);
	for (int i = 0; i < 2; i++) {
		flow->side[i].seen = (uint8_t)below(2);
		flow->side[i].sizes = any();
		flow->side[i].bytes = any();
		flow->side[i].datagrams = below(8);
	}
	flow->side[1].proof = one_in(4) ? LB_UDP_UNSHARED : LB_UDP_UNTRANSLATED;
	switch (below(48)) {
	case 0:
	case 1:
	case 2:
		flow->state = lb_udp_in_stage(flow->state, below(LB_UDP_CLAIMED + 1));
		return true;
	case 3:
		s->gate = one_in(2) ? below(3) : EPOCH - 1;
		return true;
	case 4:
		leg = below(2);
		routes[leg].closed = (uint8_t)below(5);
		routes[leg].mtu = (uint16_t)below(MTU);
		set_route(leg, routes[leg]);
		return routes[leg].closed != LB_NAT_ROUTE_BRIDGE; /* a bridge has no XDP */
	case 5:
		route(leg, OUT, LB_GRAFT_HOP_PEER);
		return true;
	case 6:
		flow->side[!leg].key.variant = 1;
		return true;
	case 7:
		route(!leg, OUT, 0);
		return false;
	case 8:
		s->left = (uint8_t)below(LB_UDP_PASS_MAX_);
		s->forwarded = (uint8_t)below(3);
		return false;
	default:
		return true;
	}
}

static bool one_case(void)
{
	unsigned int leg = below(2);
	struct frame_bytes f;
	struct segment s;
	bool ordinary;

	next_host = (uint8_t)(2 + below(200));
	open_flow(one_in(2), below(3));
	flow->state = lb_udp_in_stage(any() * LB_UDP_GENERATION, LB_UDP_OPEN);
	establish(leg);
	ordinary = vary_flow(leg);
	ordinary &= vary_pairs();
	s = arriving(leg, below(one_in(2) ? 20 : MTU));
	s.tos = (uint8_t)any();
	s.ttl = (uint8_t)any();
	s.frag = one_in(2) ? DF : 0;
	s.padding = one_in(8) ? below(20) : 0;
	f = datagram_of(&s);
	if (one_in(8))
		put16(f.b + udp_at() + 6, (uint16_t)(one_in(2) ? below(2) * 0xffff : any()));
	ordinary &= get16(f.b + udp_at() + 6) != unfinished_sum(&f, IPPROTO_UDP);
	if (one_in(8)) {
		damage(&f, udp_at() + 8);
		ordinary = false;
	}
	if (check(f, leg))
		return true;
	expect(!ordinary || run_at(run_tc, &f, leg).verdict == TC_ACT_UNSPEC);
	return false;
}

static void any_datagram_is_forwarded_as_at_tc_or_passed_untouched(void **state)
{
	run_cases(one_case, 5000);
}

/* --- single cases ----------------------------------------------------------------------------- */

#define EACH_LEG(answers)    \
	EACH_FAMILY(answers) \
	for (unsigned int leg = 0; leg < 2 && (establish(leg), true); leg++)

static bool forwards(unsigned int leg)
{
	return check(from(leg, 100), leg);
}

/* With <value> in <field>, datagrams from <leg> pass. */
#define EXPECT_PASS_WITH(field, value)       \
	do {                                 \
		typeof(field) was = field;   \
                                             \
		assert_true(forwards(leg));  \
		field = value;               \
		assert_false(forwards(leg)); \
		field = was;                 \
	} while (0)

static void expect_pass_for(struct frame_bytes f, unsigned int leg, enum lb_xdp_pass why)
{
	uint64_t passed = lb_xdp_program_passed(xdp, why);

	assert_false(check(f, leg));
	assert_int_equal(lb_xdp_program_passed(xdp, why), passed + 1);
}

static void without_a_flow_or_an_open_gate_or_after_the_deadline_datagrams_pass(void **state)
{
	EACH_LEG(0)
	{
		EXPECT_PASS_WITH(peers[leg].port, 1);
		EXPECT_PASS_WITH(flow->state, 0);
		EXPECT_PASS_WITH(flow->side[leg].gate, 0);
		EXPECT_PASS_WITH(table.meta->epoch, EPOCH + 1);
		EXPECT_PASS_WITH(lb_udp_program_shared(program)->hop_limit[ipv6], 0);
		EXPECT_PASS_WITH(shared->until_ns, 0);
		EXPECT_PASS_WITH(shared->cards[IN].open, 0);
		if (!leg)
			EXPECT_PASS_WITH(flow->side[1].proof, LB_UDP_UNSHARED);
	}
}

/* Others that XDP has passed may still be on their way to TC. */
static void the_first_datagram_behind_those_for_the_sockets_takes_tc(void **state)
{
	EACH_LEG(0)
	{
		struct frame_bytes f = from(leg, 10);

		if (!leg)
			EXPECT_PASS_WITH(flow->side[0].forwarded, LB_UDP_NEVER);
		flow->side[leg].gate = 0;
		assert_int_equal(run_tc(&f), TC_ACT_UNSPEC);
		flow->side[leg].gate = EPOCH;
		assert_false(forwards(leg));
		assert_int_equal(run_tc(&f), TC_ACT_REDIRECT);
		assert_true(forwards(leg));
	}
}

static void the_last_answer_is_reported(void **state)
{
	EACH_FAMILY(1)
	{
		establish(1);
		flow->state++;
		assert_true(forwards(1));
		assert_int_equal(lb_udp_stage_of(last.flow.state), LB_UDP_ANSWERED);
		assert_int_equal(last.records, 2); /* the second one is the wakeup */
	}
}

static void a_checksum_of_zero_is_sent_as_ones_and_none_stays_none(void **state)
{
	EACH_LEG(0)
	{
		struct frame_bytes f = from(leg, 100);

		assert_true(check(f, leg));
		add_to_payload(&f, get16(last.frame.b + udp_at() + 6));
		assert_true(check(f, leg));
		assert_int_equal(get16(last.frame.b + udp_at() + 6), 0xffff);
		put16(f.b + udp_at() + 6, 0);
		assert_int_equal(check(f, leg), !ipv6);
		assert_int_equal(get16(last.frame.b + udp_at() + 6), 0);
	}
}

static void an_unfinished_checksum_passes(void **state)
{
	EACH_LEG(0)
	{
		struct frame_bytes f = from(leg, 33);

		put16(f.b + udp_at() + 6, unfinished_sum(&f, IPPROTO_UDP));
		expect_pass_for(f, leg, LB_XDP_PASS_CHECKSUM);
	}
}

static void a_padded_frame_counts_only_its_payload(void **state)
{
	struct segment s;

	open_flow(false, 0);
	establish(0);
	s = arriving(0, 3);
	s.padding = 15;
	assert_true(check(datagram_of(&s), 0));
	assert_int_equal(last.flow.side[0].bytes, 3);
}

static void ip_options_fragments_tags_and_frames_for_others_pass(void **state)
{
	static const uint8_t options[8] = {1, 1, 1, 1, 1, 1, 1, 1},
			     header[8] = {IPPROTO_UDP, 0, 1, 4};

	EACH_LEG(0)
	{
		struct frame_bytes f = from(leg, 96);
		struct segment s = arriving(leg, 96);

		assert_int_equal(run_xdp(&f), XDP_PASS);
		assert_false(check(with_tag(f, 0), leg));
		s.frag = 0x2000;
		assert_int_equal(check(datagram_of(&s), leg), ipv6);
		s.frag = 0;
		s.between = ipv6 ? header : options;
		s.between_n = 8;
		s.next = IPPROTO_DSTOPTS;
		assert_false(check(datagram_of(&s), leg));
	}
}

static void a_member_of_a_bond_counts_as_the_bond(void **state)
{
	EACH_LEG(0)
	{
		shared->cards[IN] = (struct lb_xdp_card){.ifindex = IN, .master = BOND};
		assert_false(forwards(leg));
		route(leg, BOND, LB_GRAFT_HOP_PEER);
		assert_true(forwards(leg));
		route(!leg, BOND, LB_GRAFT_HOP_PEER);
		assert_true(forwards(leg));
	}
}

static void without_room_a_next_hop_or_a_port_datagrams_pass(void **state)
{
	EACH_LEG(0)
	{
		shared->cards[OUT].mtu = (uint16_t)(ip_len() + 8 + 100);
		assert_true(forwards(leg));
		expect_pass_for(from(leg, 101), leg, LB_XDP_PASS_SIZE);
		assert_int_equal(lb_xdp_program_set_port(xdp, OUT, 0), 0);
		assert_false(forwards(leg));
		assert_int_equal(lb_xdp_program_set_port(xdp, OUT, IN), 0);
		set_neighbour(OUT, &peers[!leg], false);
		expect_pass_for(from(leg, 100), leg, LB_XDP_PASS_HOP);
	}
}

static uint32_t loaded_program(void)
{
	uint32_t zero = 0, id = 0;

	(void)bpf_map_lookup_elem(lb_xdp_program_map_fd(xdp, "lb_xdp_udp"), &zero, &id);
	return id;
}

static void a_second_load_keeps_the_program(void **state)
{
	char detail[256];
	uint32_t id;

	sandbox_required();
	id = loaded_program();
	assert_int_equal(lb_xdp_udp_load(xdp, program, detail, sizeof(detail)), 0);
	assert_true(id && loaded_program() == id);
}

static int load(void **state)
{
	char detail[256];
	int err = xdp_load(state);

	if (err || sandbox_missing[0])
		return err;
	err = udp_load();
	if (!err && lb_xdp_udp_load(xdp, program, detail, sizeof(detail)))
		fail_msg("%s", detail);
	return err;
}

static int unload(void **state)
{
	lb_udp_program_close(&program);
	return xdp_unload(state);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(
			without_a_flow_or_an_open_gate_or_after_the_deadline_datagrams_pass),
		cmocka_unit_test(the_first_datagram_behind_those_for_the_sockets_takes_tc),
		cmocka_unit_test(the_last_answer_is_reported),
		cmocka_unit_test(a_checksum_of_zero_is_sent_as_ones_and_none_stays_none),
		cmocka_unit_test(an_unfinished_checksum_passes),
		cmocka_unit_test(a_padded_frame_counts_only_its_payload),
		cmocka_unit_test(ip_options_fragments_tags_and_frames_for_others_pass),
		cmocka_unit_test(a_member_of_a_bond_counts_as_the_bond),
		cmocka_unit_test(without_room_a_next_hop_or_a_port_datagrams_pass),
		cmocka_unit_test(a_second_load_keeps_the_program),
		cmocka_unit_test(any_datagram_is_forwarded_as_at_tc_or_passed_untouched),
	};

	return cmocka_run_group_tests(tests, load, unload);
}
