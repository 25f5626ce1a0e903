/* SPDX-License-Identifier: MIT */
/*
 * tc_nat: what a SYN and a SYN-ACK cost, in ns on this machine, from tc_graft on. The test prints
 * the times and never fails because of one. It fails when the programs do not treat the packets as
 * the measurement assumes.
 *
 * The backend has the address of the rule, and our own address is that of the client. So the SYN
 * that leaves is again a client's SYN, from another port, and begins the next flow. The SYN-ACK to
 * the last flow becomes that to the flow before, down to the first one: the kernel runs the
 * programs again and again on the packet that they have just rewritten.
 *
 * A SYN's ticket and its copy are timed in single runs, which include reading the clock. The way
 * through the stack to the witness is not timed.
 */
#include "bpf/tc_nat.h"

#define ROUND  50u /* below PAIRS */
#define ROUNDS 200u

static int by_value(const void *a, const void *b)
{
	uint32_t x = *(const uint32_t *)a, y = *(const uint32_t *)b;

	return (x > y) - (x < y);
}

/* Makes one backend of the rule, whose connections come back as new ones of the client. */
static void loop_back(bool ipv6)
{
	struct end from = client(ipv6, 0), to = listener(ipv6);
	struct lb_nat_backend *b = lb_nat_backend(nat, 0);
	const uint32_t pick = 0;

	rule_open(ipv6);
	assert_int_equal(lb_nat_set_picks(nat, RULE, &pick, 1), 0);
	words_of(ipv6, &to, b->addr);
	words_of(ipv6, &from, b->source[0].addr);
	b->port = htons(to.port);
	lb_nat_config(nat)->port_max = PORT_MIN + 2 * ROUND;
	lb_nat_config(nat)->half_max = ROUND;
}

/* Begins ROUND flows, and turns <s> into the SYN that the last backend gets. */
static void begin_flows(struct segment *s, uint32_t *ticket_ns, uint32_t *copy_ns)
{
	uint32_t tickets = 0, copies = 0;

	for (uint32_t i = 0; i < ROUND; i++) {
		struct result r = run_segment(s);

		assert_int_equal(r.code, TC_ACT_UNSPEC);
		tickets += r.ns;
		lb_nat_config(nat)->asked_ms = 0;
		r = follow_syn(s);
		assert_int_equal(r.code, TC_ACT_REDIRECT);
		copies += r.ns;
		*s = r.s;
	}
	*ticket_ns = tickets / ROUND;
	*copy_ns = copies / ROUND;
}

/* Runs the programs ROUND times, each time on what the last run has made of the packet. */
static uint32_t run_round(const struct segment *s, struct segment *last)
{
	struct __sk_buff ctx = {.ifindex = clients};
	struct frame_bytes f = build(s), out;
	LIBBPF_OPTS(bpf_test_run_opts, opts, .data_in = f.b, .data_size_in = (uint32_t)f.n,
		    .data_out = out.b, .data_size_out = sizeof(out.b), .ctx_in = &ctx,
		    .ctx_size_in = sizeof(ctx), .repeat = ROUND);

	assert_int_equal(bpf_prog_test_run_opts(table->load.prog_fd, &opts), 0);
	assert_int_equal((int)opts.retval, TC_ACT_REDIRECT);
	out.n = opts.data_size_out;
	*last = read_frame(&out);
	return opts.duration;
}

static void print_cost(const char *name, uint32_t ns[ROUNDS])
{
	qsort(ns, ROUNDS, sizeof(*ns), by_value);
	print_message("%-32s %4u ns (best %u)\n", name, ns[ROUNDS / 2], ns[0]);
}

static void a_handshake_has_a_price(void **state)
{
	uint32_t ticket_ns[ROUNDS], copy_ns[ROUNDS], answer_ns[ROUNDS];

	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct end first = client(ipv6, 40000);

		loop_back(ipv6);
		for (uint32_t i = 0; i < ROUNDS; i++) {
			uint64_t begun = counted(LB_NAT_COUNT_BEGUN);
			uint64_t established = counted(LB_NAT_COUNT_ESTABLISHED);
			struct segment s = syn_of(ipv6, first.port), last;

			nat_reset(NULL);
			lb_nat_backend(nat, 0)->half = 0;
			s.ttl = 255;
			begin_flows(&s, &ticket_ns[i], &copy_ns[i]);
			assert_int_equal(counted(LB_NAT_COUNT_BEGUN) - begun, ROUND);
			s = accept_of(&s);
			s.ttl = 255;
			answer_ns[i] = run_round(&s, &last);
			assert_int_equal(counted(LB_NAT_COUNT_ESTABLISHED) - established, ROUND);
			assert_memory_equal(&last.to, &first, sizeof(first));
		}
		print_message("%s\n", ipv6 ? "IPv6" : "IPv4");
		print_cost("SYN, ticket", ticket_ns);
		print_cost("SYN, copy", copy_ns);
		print_cost("SYN-ACK", answer_ns);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {cmocka_unit_test(a_handshake_has_a_price)};

	return cmocka_run_group_tests(tests, nat_setup, nat_teardown);
}
