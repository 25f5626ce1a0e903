/* SPDX-License-Identifier: MIT */
/* tc_nat: flows that leave from their client's address (TRANSPARENT in lb/nat_lease.h). */
#include "host/prefix.h"
#include "kernel/nat/routes.h"
#include "tc_nat.h"

#define PORTS (PORT_MAX - PORT_MIN + 1)

/* Begins a test in which the backends of the bits in <transparent> are so, and have a lease. */
static void begin(bool ipv6, uint32_t transparent)
{
	nat_begin_test(ipv6);
	empty_map(nat->skel->maps.lb_nat_singled);
	lb_nat_terms(nat)->lease_ns = 3600 * SECOND;
	for (uint32_t i = 0; i < BACKENDS; i++) {
		lb_nat_backend(nat, i)->host_bits = 0;
		lb_nat_lease(nat, i)->transparent = transparent >> i & 1;
		lb_nat_lease(nat, i)->granted_ns = lb_clock_ns();
	}
}

static void use_only(uint32_t backend)
{
	assert_int_equal(lb_nat_set_picks(nat, RULE, &backend, 1), 0);
}

static struct segment syn_from(bool ipv6, uint8_t host, uint16_t port)
{
	struct segment s = syn_of(ipv6, port);

	s.from.addr[15] = host;
	return s;
}

static void assert_address(const struct end *is, struct end wanted)
{
	assert_memory_equal(is->addr, wanted.addr, sizeof(wanted.addr));
}

static uint32_t transparent_flows(void)
{
	uint32_t n = 0;

	for (uint32_t i = 0; i < PAIRS; i++) {
		const struct lb_graft *g = lb_graft_table_entry(table, i);

		n += g->stage != LB_GRAFT_FREE && g->leg[1].flags & LB_GRAFT_TRANSPARENT;
	}
	return n;
}

/* The SYN has gone to the listener. Returns the note for the daemon. */
static struct lb_nat_handed assert_handed(const struct segment *syn, enum lb_nat_counter why)
{
	struct lb_addr from = addr_of(syn->ipv6, &syn->from);
	struct lb_nat_handed handed;

	assert_true(lb_nat_take_handed(nat, RULE, &from, lb_clock_ns(), &handed));
	assert_int_equal(handed.why, why);
	return handed;
}

static void assert_stays(const struct segment *syn, enum lb_nat_counter why)
{
	assert_int_equal(send_segment(syn).code, TC_ACT_UNSPEC);
	assert_handed(syn, why);
}

/* Lets the backend accept the SYN <out>, and the client complete the handshake. */
static void complete(const struct segment *syn, const struct segment *out)
{
	struct segment in = accept_of(out), back = forward(&in), ack;

	assert_address(&back.from, syn->to);
	assert_address(&back.to, syn->from);
	assert_int_equal(back.to.port, syn->from.port);
	in = answer_to(&back, ACK, syn->seq + 1);
	ack = forward(&in);
	assert_address(&ack.from, out->from);
	assert_int_equal(ack.from.port, out->from.port);
}

/* Opens a connection. Returns the SYN that its backend got. */
static struct segment open_flow(const struct segment *syn)
{
	struct segment out = forward(syn);

	complete(syn, &out);
	return out;
}

static void the_backend_sees_the_clients_address_and_a_port_of_ours(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct segment syn = syn_of(ipv6, 40000), out;

		begin(ipv6, 1);
		out = open_flow(&syn);
		assert_address(&out.from, syn.from);
		assert_in_range(out.from.port, PORT_MIN, PORT_MAX);
		assert_int_equal(transparent_flows(), 1);

		syn = syn_of(ipv6, 40001);
		out = open_flow(&syn);
		assert_address(&out.from, ipv6 ? end6(1, 1, 0) : end4(10, 1, 0, 1, 0));
		assert_int_equal(transparent_flows(), 1);
	}
}

static void each_client_has_all_ports(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		begin(ipv6, 1);
		use_only(0);
		for (uint8_t host = 2; host < 5; host++) {
			struct segment syn;
			uint32_t seen = 0;

			for (uint16_t i = 0; i < PORTS; i++) {
				syn = syn_from(ipv6, host, 40000 + i);
				seen |= 1u << (open_flow(&syn).from.port - PORT_MIN);
			}
			assert_int_equal(seen, (1u << PORTS) - 1);
			syn = syn_from(ipv6, host, 41000);
			assert_stays(&syn, LB_NAT_COUNT_UP_PORT);
		}
	}
}

static void a_retry_takes_the_address_that_its_backend_wants(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct segment syn = syn_of(ipv6, 40000), out, refusal;
		struct frame_bytes icmp, sent;

		begin(ipv6, 1 | 4);
		out = forward(&syn);
		refusal = answer_to(&out, RST | ACK, 0);
		out = forward(&refusal);
		assert_address(&out.to, backend(ipv6, 1));
		assert_address(&out.from, ipv6 ? end6(1, 1, 0) : end4(10, 1, 0, 1, 0));
		assert_int_equal(transparent_flows(), 0);

		refusal = answer_to(&out, RST | ACK, 0);
		out = forward(&refusal);
		assert_address(&out.to, backend(ipv6, 2));
		assert_address(&out.from, syn.from);
		assert_int_equal(transparent_flows(), 1);
		complete(&syn, &out);

		/* A router's message is addressed to the client. */
		begin(ipv6, 1 | 2);
		out = forward(&syn);
		icmp = unreachable(&out);
		assert_int_equal(run_raw(&icmp, &sent, 0), TC_ACT_REDIRECT);
		out = read_frame(&sent);
		assert_address(&out.to, backend(ipv6, 1));
		assert_address(&out.from, syn.from);
	}
}

/* Lets the network of each backend have <host_bits>. */
static void set_networks(uint32_t host_bits)
{
	for (uint32_t i = 0; i < BACKENDS; i++)
		lb_nat_backend(nat, i)->host_bits = host_bits;
}

/* The fewest host bits with which clients are neighbours of the backends. */
static uint32_t bits_to_share(bool ipv6)
{
	const struct end a = client(ipv6, 0), b = backend(ipv6, 0);
	uint32_t same = 0;

	while (!((a.addr[same / 8] ^ b.addr[same / 8]) & 0x80 >> same % 8))
		same++;
	return 128 - same;
}

static void the_daemon_decides_for_a_neighbour_of_the_backend(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct segment syn = syn_of(ipv6, 40000), out, refusal;

		begin(ipv6, 1 | 4);
		set_networks(bits_to_share(ipv6));
		assert_stays(&syn, LB_NAT_COUNT_UP_SOURCE);

		/* Also when that backend is the second one that the client tries. */
		syn = syn_of(ipv6, 40001);
		out = forward(&syn);
		refusal = answer_to(&out, RST | ACK, 0);
		assert_int_equal(forward(&refusal).to.port, HOST_PORT);
		assert_int_equal(assert_handed(&syn, LB_NAT_COUNT_UP_RETRY).failed.count, 1);
		assert_int_equal(SUM(flows), 0);

		/* A client just outside of that network is no neighbour. */
		use_only(0);
		set_networks(bits_to_share(ipv6) - 1);
		syn = syn_of(ipv6, 40002);
		out = forward(&syn);
		assert_address(&out.from, syn.from);
	}
}

static void the_daemon_decides_for_the_backend_itself(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct segment syn = syn_of(ipv6, 40000);

		begin(ipv6, 1);
		words_of(ipv6, &syn.from, lb_nat_backend(nat, 0)->addr);
		assert_stays(&syn, LB_NAT_COUNT_UP_SOURCE);
	}
}

static void a_client_that_the_host_singles_out_stays_with_the_listener(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct segment syn = syn_from(ipv6, 3, 40000);
		struct lb_nat_prefix one = lb_prefix_of_one(ipv6, syn.from.addr + (ipv6 ? 0 : 12));
		struct lb_nat_prefix other_family = lb_prefix_of(!ipv6, NULL, 0);

		begin(ipv6, 1);
		use_only(0);
		assert_int_equal(lb_nat_singled_put(nat, &one), 0);
		assert_int_equal(lb_nat_singled_put(nat, &other_family), 0);
		assert_stays(&syn, LB_NAT_COUNT_UP_ROUTE);
		syn = syn_from(ipv6, 2, 40001);
		open_flow(&syn);

		/* It does not matter under our own address. */
		use_only(1);
		syn = syn_from(ipv6, 3, 40002);
		open_flow(&syn);
	}
}

static void a_lease_is_always_needed_and_no_claim(void **state)
{
	struct segment syn = syn_of(false, 40000);

	begin(false, 1);
	use_only(0);
	lb_nat_terms(nat)->tracked = 1;
	open_flow(&syn);
	assert_int_equal(lb_nat_lease(nat, 0)->asked_ns, 0);

	lb_nat_terms(nat)->lease_ns = 0;
	lb_nat_lease(nat, 0)->granted_ns = lb_clock_ns() - LB_NAT_WAY_BACK_NS;
	syn = syn_of(false, 40001);
	assert_stays(&syn, LB_NAT_COUNT_UP_LEASE);
}

static void a_silent_backend_stops_only_its_own_clients(void **state)
{
	struct segment syn = syn_of(false, 40000), trial;
	struct lb_nat_lease *lease;

	begin(false, 1);
	lease = lb_nat_lease(nat, 0);
	use_only(0);
	forward(&syn);
	assert_int_equal(lb_nat_config(nat)->asked_ms, 0);

	/* After a second, one SYN tries the path. The next one finds it in doubt. */
	lease->question_ms -= 1000;
	syn = syn_of(false, 40001);
	trial = forward(&syn);
	assert_true(lease->doubted && lb_nat_config(nat)->proven);
	lease->question_ms = (uint32_t)lb_clock_ms() | 1;
	syn = syn_of(false, 40002);
	assert_stays(&syn, LB_NAT_COUNT_UP_DOUBT);

	/* The answers of another backend neither wait for this one, nor vouch for it. */
	use_only(1);
	syn = syn_of(false, 40003);
	open_flow(&syn);
	assert_true(lease->doubted && lease->question_ms);

	syn = syn_of(false, 40001);
	complete(&syn, &trial);
	assert_false(lease->doubted || lease->question_ms);
}

static void the_daemon_judges_a_backend_that_misses_a_short_timeout(void **state)
{
	struct segment syn = syn_of(false, 40000);

	begin(false, 1);
	lb_nat_rule(nat, RULE)->silent_ms = 200;
	forward(&syn);
	age(SECOND);
	assert_int_equal(send_segment(&syn).code, TC_ACT_UNSPEC);
	assert_int_equal(assert_handed(&syn, LB_NAT_COUNT_UP_SILENT).backend, 0);
	assert_int_equal(lb_nat_backend(nat, 0)->failed[LB_NAT_SILENT], 0);
}

static void an_old_connection_on_the_port_costs_only_the_port(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct segment syn = syn_of(ipv6, 40000), first, old, second;

		begin(ipv6, 1);
		first = forward(&syn);
		old = answer_to(&first, ACK, 123);
		old.ack += 5000;
		second = forward(&old);
		assert_address(&second.from, syn.from);
		assert_address(&second.to, backend(ipv6, 0));
		assert_int_not_equal(second.from.port, first.from.port);
		complete(&syn, &second);
	}
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_backend_sees_the_clients_address_and_a_port_of_ours),
		cmocka_unit_test(each_client_has_all_ports),
		cmocka_unit_test(a_retry_takes_the_address_that_its_backend_wants),
		cmocka_unit_test(the_daemon_decides_for_a_neighbour_of_the_backend),
		cmocka_unit_test(the_daemon_decides_for_the_backend_itself),
		cmocka_unit_test(a_client_that_the_host_singles_out_stays_with_the_listener),
		cmocka_unit_test(a_lease_is_always_needed_and_no_claim),
		cmocka_unit_test(a_silent_backend_stops_only_its_own_clients),
		cmocka_unit_test(the_daemon_judges_a_backend_that_misses_a_short_timeout),
		cmocka_unit_test(an_old_connection_on_the_port_costs_only_the_port),
	};

	return cmocka_run_group_tests(tests, nat_setup, nat_teardown);
}
