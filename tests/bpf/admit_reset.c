/* SPDX-License-Identifier: MIT */
/*
 * The TCP resets that xdp_admit and tc_admit answer SYNs with: every byte of them, how many there
 * are, and which SYNs get none.
 */
#include "admit.h"

#define FRAME_MIN  60u
#define SLOT_MAX   1000u /* resets that a CPU sends in SLOT_NS (bpf/admission/reset.h) */
#define SLOT_NS    134217728ull
#define REDIRECTED 7u /* TC_ACT_REDIRECT */

static void refuse_all_by(enum lb_admit_refuse refuse)
{
	lb_admit_set_rate_limit(admit, RULE, true, 64, refuse);
	(void)lb_admit_refuse_rule(admit, RULE, lb_clock_ns() + HOUR_NS);
}

/* Waits until this CPU may send SLOT_MAX resets again. */
static void wait_for_slot(void)
{
	uint64_t slot = sandbox_coarse_ns() / SLOT_NS;

	while (sandbox_coarse_ns() / SLOT_NS <= slot)
		usleep(1000);
}

/* Sends the frame through the program at <hook>, and returns its action. <f> becomes the answer. */
static uint32_t exchange(enum lb_admit_hook hook, struct frame_bytes *f)
{
	int fd = bpf_program__fd(hook == LB_ADMIT_HOOK_XDP ? admit->xdp->progs.xdp_admit
							   : admit->tc->progs.tc_admit);
	struct frame_bytes out = {};
	LIBBPF_OPTS(bpf_test_run_opts, opts, .data_in = f->b, .data_size_in = (uint32_t)f->n,
		    .data_out = out.b, .data_size_out = sizeof(out.b));

	memset(f->b, 0, 6);
	memset(f->b + 6, 0x0a, 6);
	assert_int_equal(bpf_prog_test_run_opts(fd, &opts), 0);
	out.n = opts.data_size_out;
	*f = out;
	return opts.retval;
}

/* The reset that answers <s>, built from scratch. */
static struct frame_bytes reset_of(const struct segment *s, int tags)
{
	struct segment r = {
		.ipv6 = s->ipv6,
		.from = s->to,
		.to = s->from,
		.ttl = 64,
		.frag = 0x4000,
		.ack = s->seq + 1,
		.flags = RST | ACK,
	};
	struct frame_bytes f = build(&r);
	uint8_t *ip = f.b + ETH_LEN;

	if (!s->ipv6) {
		put16(ip + 4, 0);
		put16(ip + 10, 0);
		put16(ip + 10, (uint16_t)~sum16(ip, IP4_LEN, 0));
	}
	for (int i = 0; i < tags; i++) {
		memmove(f.b + 16, f.b + 12, f.n - 12);
		put16(f.b + 12, VLAN_Q);
		put16(f.b + 14, (uint16_t)(100 + i));
		f.n += 4;
	}
	memset(f.b, 0x0a, 6);
	memset(f.b + 6, 0, 6);
	return f;
}

static void assert_reset(enum lb_admit_hook hook, const struct segment *s, int tags)
{
	struct frame_bytes f = tagged(s, VLAN_Q, tags), want = reset_of(s, tags);
	size_t sent = f.n;

	assert_int_equal(exchange(hook, &f), hook == LB_ADMIT_HOOK_XDP ? XDP_TX : REDIRECTED);
	/* At XDP, a whole frame stays one: it is filled up with zeros. */
	if (hook == LB_ADMIT_HOOK_XDP && want.n < FRAME_MIN && sent >= FRAME_MIN)
		want.n = FRAME_MIN;
	assert_int_equal(f.n, want.n);
	assert_memory_equal(f.b, want.b, want.n);
	assert_true(f.n <= sent);
}

static void each_syn_gets_the_right_reset(void **state)
{
	sandbox_required();
	refuse_all_by(LB_ADMIT_REFUSE_RESET);
	for (int i = 0; i < 200; i++) {
		struct segment s = syn_from(i & 1 ? CLIENT6 : CLIENT, 80);

		s.seq = i < 2 ? UINT32_MAX : (uint32_t)i * 2654435761u;
		s.from.port = (uint16_t)(i * 321 + 1);
		s.from.addr[15] = (uint8_t)i;
		s.tos = (uint8_t)i;
		s.opt.n = i % 4 ? s.opt.n : 0;
		s.payload = i % 5 ? 0 : (size_t)i * 7; /* as with TCP Fast Open */
		s.padding = i % 3 ? 0 : 6;
		assert_reset(LB_ADMIT_HOOK_TC, &s, 0);
		assert_reset(LB_ADMIT_HOOK_XDP, &s, i % 3);
	}
}

/* The kernel leaves the rest of the sum to the card that sends the packet, here and in the SYN. */
static void a_syn_of_this_host_keeps_its_kind_of_checksum(void **state)
{
	sandbox_required();
	refuse_all_by(LB_ADMIT_REFUSE_RESET);
	for (int v6 = 0; v6 < 2; v6++) {
		struct segment s = syn_from(v6 ? CLIENT6 : CLIENT, 80);
		struct frame_bytes f = build(&s);
		uint8_t *ip = f.b + ETH_LEN, *tcp = ip + (v6 ? IP6_LEN : IP4_LEN);
		size_t tcp_bytes = f.n - (size_t)(tcp - f.b);

		put16(tcp + 16, (uint16_t)sum16(NULL, 0, pseudo_sum(v6, ip, 6, tcp_bytes)));
		assert_int_equal(exchange(LB_ADMIT_HOOK_TC, &f), REDIRECTED);
		assert_int_equal(get16(tcp + 16), sum16(NULL, 0, pseudo_sum(v6, ip, 6, TCP_LEN)));
	}
}

static void what_cannot_be_answered_is_dropped(void **state)
{
	static const uint8_t options[4] = {1, 1, 1, 1}, hop[8] = {6};

	sandbox_required();
	refuse_all_by(LB_ADMIT_REFUSE_RESET);
	for (int v6 = 0; v6 < 2; v6++) {
		struct segment s = syn_from(v6 ? CLIENT6 : CLIENT, 80);

		s.between = v6 ? hop : options;
		s.between_n = v6 ? sizeof(hop) : sizeof(options);
		assert_true(is_segment_dropped(&s));
	}
	/* Access lists never answer. */
	deny_all(RULE);
	assert_true(is_client_dropped(CLIENT, 80));
}

static uint32_t count_resets(uint32_t syns)
{
	struct segment s = syn_from(CLIENT, 80);
	uint32_t resets = 0;

	for (uint32_t i = 0; i < syns; i++) {
		struct frame_bytes f = build(&s);
		uint32_t action = exchange(LB_ADMIT_HOOK_TC, &f);

		assert_true(action == REDIRECTED || action == (uint32_t)TC_ACT_SHOT);
		resets += action == REDIRECTED;
	}
	return resets;
}

static void auto_answers_a_few_syns_for_each_refused_connection(void **state)
{
	struct lb_addr client = addr(CLIENT);
	struct lb_admit_counts before, after;

	sandbox_required();
	wait_for_slot();
	lb_admit_set_rate_limit(admit, RULE, true, 64, LB_ADMIT_REFUSE_AUTO);
	assert_true(lb_admit_counts(admit, RULE, LB_ADMIT_HOOK_TC, &before));
	for (int i = 0; i < 3; i++) {
		(void)lb_admit_refuse(admit, RULE, &client, lb_clock_ns() + HOUR_NS);
		assert_int_equal(count_resets(100), LB_ADMIT_RESETS_MAX);
	}
	assert_true(lb_admit_counts(admit, RULE, LB_ADMIT_HOOK_TC, &after));
	assert_int_equal(after.resets - before.resets, 3 * LB_ADMIT_RESETS_MAX);
	assert_int_equal(after.n[LB_ADMIT_RATE_LIMITED] - before.n[LB_ADMIT_RATE_LIMITED], 300);
	(void)lb_admit_refuse(admit, RULE, &client, 0);
}

static void a_flood_gets_a_bounded_number_of_resets(void **state)
{
	uint64_t begin;
	uint32_t resets, slots;

	sandbox_required();
	refuse_all_by(LB_ADMIT_REFUSE_RESET);
	begin = sandbox_coarse_ns() / SLOT_NS;
	resets = count_resets(20000);
	slots = (uint32_t)(sandbox_coarse_ns() / SLOT_NS - begin) + 2;
	/* The scheduler may move this thread to other CPUs. Each of them counts for itself. */
	assert_in_range(resets, 1, slots * SLOT_MAX * (uint32_t)libbpf_num_possible_cpus());
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup(each_syn_gets_the_right_reset, admit_fresh),
		cmocka_unit_test_setup(a_syn_of_this_host_keeps_its_kind_of_checksum, admit_fresh),
		cmocka_unit_test_setup(what_cannot_be_answered_is_dropped, admit_fresh),
		cmocka_unit_test_setup(auto_answers_a_few_syns_for_each_refused_connection,
				       admit_fresh),
		cmocka_unit_test_setup(a_flood_gets_a_bounded_number_of_resets, admit_fresh),
	};

	return cmocka_run_group_tests(tests, admit_setup, admit_teardown);
}
