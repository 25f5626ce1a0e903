/* SPDX-License-Identifier: MIT */
/* tc_graft: no segment of a client fits the SYN cookie of a backend that gets a PROXY header. */
#include "tc_graft.h"

#define HEADER 28u

struct numbers {
	uint32_t seq, ack;
};

/* A flow whose backend has sent <more> bytes more than it has received with the header. */
static struct lb_graft *guarded(bool ipv6, uint32_t stage, int more)
{
	struct lb_graft *g = pair_open(ipv6, stage);

	lb_graft_guard_header(g, out_of[1] - HEADER, in_of[1] - HEADER - (uint32_t)more);
	return g;
}

/* Runs the program with <ctx>. The segment must leave. */
static struct frame_bytes run_with(const struct segment *s, struct __sk_buff ctx)
{
	struct frame_bytes in = build(s), out;
	LIBBPF_OPTS(bpf_test_run_opts, opts, .data_in = in.b, .data_size_in = (uint32_t)in.n,
		    .data_out = out.b, .data_size_out = sizeof(out.b), .ctx_in = &ctx,
		    .ctx_size_in = sizeof(ctx));

	assert_int_equal(bpf_prog_test_run_opts(bpf_program__fd(skel->progs.tc_graft), &opts), 0);
	assert_int_equal(opts.retval, TC_ACT_REDIRECT);
	out.n = opts.data_size_out;
	return out;
}

/* Sends <s>, whose segments must not fit. Returns by how much the guard has changed its numbers. */
static struct numbers moved(const struct segment *s, uint32_t gso_size)
{
	struct frame_bytes out = run_with(s, (struct __sk_buff){.gso_size = gso_size});
	const uint8_t *th = out.b + out.n - s->payload - TCP_LEN;
	uint32_t seq = get32(th + 4), ack = get32(th + 8), at = 0;
	struct segment plain = forwarded(s, 0);

	do {
		assert_true(ack - seq - at - LB_GRAFT_COOKIE(&grafts[PAIR].leg[0])->distance + 3 >
			    6);
		at += gso_size;
	} while (gso_size && at < s->payload);
	return (struct numbers){seq - plain.seq, ack - plain.ack};
}

static void data_keeps_its_position_and_a_bare_ack_its_news(void **state)
{
	sandbox_required();
	for (unsigned int kind = 0; kind < 16; kind++)
		for (int more = -5; more <= 5; more++) {
			struct segment s = segment_of(kind & 1, 0, kind & 2 ? 100 : 0);
			uint32_t step = abs(more) <= 3 ? (uint32_t)(more + 4) : 0;
			struct numbers by;

			guarded(s.ipv6, kind & 8 ? LB_GRAFT_SPLIT : LB_GRAFT_FULL, more);
			s.flags |= kind & 4 ? FIN : 0;
			by = moved(&s, 0);
			assert_int_equal(by.seq, kind & 6 ? 0 : step);
			assert_int_equal(by.ack, kind & 6 ? -step : 0);
		}
}

static void no_segment_of_a_joined_packet_fits(void **state)
{
	const struct segment s = segment_of(false, 0, 100);

	sandbox_required();
	for (uint32_t size = 1; size < 40; size++)
		for (int more = -5; more < 110; more++) {
			guarded(false, LB_GRAFT_FULL, more);
			assert_in_range(-moved(&s, size).ack, 0, size > 7 ? 7 : 107);
		}
}

static void bare_acks_never_go_back_or_beyond_the_window(void **state)
{
	struct segment s = segment_of(false, 0, 0);
	struct lb_graft *g;

	sandbox_required();
	g = guarded(false, LB_GRAFT_FULL, 0);
	assert_int_equal(moved(&s, 0).seq, 4);
	g->leg[1].seq_end += 500;
	s.ack += 500;
	assert_int_equal(moved(&s, 0).seq, 4);

	g = guarded(false, LB_GRAFT_FULL, 0);
	g->leg[1].edge = g->leg[1].ack_max + 3;
	s = segment_of(false, 0, 0);
	assert_int_equal(moved(&s, 0).seq, 0);
	s.seq += 5000; /* graft_hold_seq() takes it back to the edge */
	assert_int_equal(moved(&s, 0).seq, 3u - 5000u);
}

static void a_probe_stays_a_probe(void **state)
{
	struct segment s = segment_of(false, 0, 0);

	sandbox_required();
	guarded(false, LB_GRAFT_FULL, 0);
	s.seq--;
	assert_int_equal(moved(&s, 0).seq, -3u);
}

static void late_data_of_a_backend_acknowledges_at_least_the_clients_syn(void **state)
{
	sandbox_required();
	for (uint32_t missing = 0; missing <= HEADER; missing++) {
		struct segment late = segment_of(missing & 1, 1, 100), want = forwarded(&late, 1);

		guarded(late.ipv6, LB_GRAFT_FULL, 0)->leg[0].bytes = 0;
		late.ack -= missing;
		assert_becomes("late data", &late, &want);
	}
}

static void numbers_far_from_the_streams_are_dropped(void **state)
{
	sandbox_required();
	for (unsigned int kind = 0; kind < 4; kind++) {
		struct segment s = segment_of(false, 0, 1);

		guarded(false, LB_GRAFT_FULL, 0);
		*(kind & 1 ? &s.seq : &s.ack) += kind & 2 ? 1u << 24 : -(1u << 24);
		assert_int_equal(send_segment(&s).code, TC_ACT_SHOT);
	}
}

static void after_its_reset_a_backend_gets_only_probes_until_it_speaks(void **state)
{
	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct segment data = segment_of(ipv6, 0, 100), probe = forwarded(&data, 0);
		struct segment reset = segment_of(ipv6, 1, 0), alive = reset, want;
		struct frame_bytes got, frame;

		guarded(ipv6, LB_GRAFT_FULL, 500);
		reset.flags = RST;
		want = forwarded(&reset, 1);
		reset.seq += 77;
		forward_segment(&reset);
		probe.payload = 0;
		probe.seq--;
		probe.ack &= ~16383u;
		got = run_with(&data, (struct __sk_buff){});
		frame = build(&probe);
		assert_frame("the probe", &got, &frame, 0);
		reset.seq = probe.ack;
		assert_becomes("its answer", &reset, &want);
		forward_segment(&alive);
		want = forwarded(&data, 0);
		assert_becomes("data", &data, &want);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(data_keeps_its_position_and_a_bare_ack_its_news),
		cmocka_unit_test(no_segment_of_a_joined_packet_fits),
		cmocka_unit_test(bare_acks_never_go_back_or_beyond_the_window),
		cmocka_unit_test(a_probe_stays_a_probe),
		cmocka_unit_test(late_data_of_a_backend_acknowledges_at_least_the_clients_syn),
		cmocka_unit_test(numbers_far_from_the_streams_are_dropped),
		cmocka_unit_test(after_its_reset_a_backend_gets_only_probes_until_it_speaks),
	};

	return cmocka_run_group_tests(tests, graft_setup, graft_teardown);
}
