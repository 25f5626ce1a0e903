/* SPDX-License-Identifier: MIT */
/* tc_udp, through tc_graft: what it makes of a datagram, and what it leaves to the stack. */
#include "udp.h"

#include <linux/pkt_cls.h>

#include "base/cleanup.h"
#include "kernel/object.h"
#include "rule/limits/acl.h"

/* What a socket would send for it. */
static struct frame_bytes to(unsigned int leg, size_t payload)
{
	return datagram_of(&(struct segment){.ipv6 = ipv6,
					     .from = owns[leg],
					     .to = peers[leg],
					     .tos = 0xb9,
					     .ttl = HOPS,
					     .frag = DF,
					     .payload = payload});
}

/* Runs tc_graft on <f> in place. Since Linux 6.11 the kernel also verifies CHECKSUM_COMPLETE. */
static int run_gso(struct frame_bytes *f, uint32_t gso_size)
{
	static uint32_t flags = BPF_F_TEST_SKB_CHECKSUM_COMPLETE;
	struct __sk_buff ctx = {.gso_size = gso_size};
	LIBBPF_OPTS(bpf_test_run_opts, o, .data_in = f->b, .data_size_in = (uint32_t)f->n,
		    .data_out = f->b, .data_size_out = sizeof(f->b), .ctx_in = &ctx,
		    .ctx_size_in = sizeof(ctx), .flags = flags);
	int err = bpf_prog_test_run_opts(grafts->load.prog_fd, &o);

	if (err == -EINVAL && flags) {
		o.flags = flags = 0;
		err = bpf_prog_test_run_opts(grafts->load.prog_fd, &o);
	}
	assert_int_equal(err, 0);
	assert_int_equal(o.data_size_out, f->n);
	return (int)o.retval;
}

static void expect_forwarded(struct frame_bytes in, struct frame_bytes want)
{
	assert_int_equal(run_gso(&in, 0), TC_ACT_REDIRECT);
	if (ipv6) { /* the flow label is the program's choice */
		in.b[ETH_LEN + 1] &= 0xf0;
		put16(in.b + ETH_LEN + 2, 0);
	}
	assert_memory_equal(in.b, want.b, in.n);
}

/* The packet goes up as it came, and the flow has not counted it. */
static void expect_pass_gso(struct frame_bytes in, uint32_t gso_size)
{
	const struct lb_udp_flow before = *flow;
	struct frame_bytes out = in;

	assert_int_equal(run_gso(&out, gso_size), TC_ACT_UNSPEC);
	assert_memory_equal(out.b, in.b, in.n);
	assert_int_equal(flow->state, before.state);
	for (unsigned int d = 0; d < 2; d++) {
		assert_int_equal(flow->side[d].datagrams, before.side[d].datagrams);
		assert_int_equal(flow->side[d].last_ns, before.side[d].last_ns);
	}
}

static void expect_pass(struct frame_bytes in)
{
	expect_pass_gso(in, 0);
}

static void expect_pass_for(unsigned int leg, size_t payload, enum lb_udp_pass why)
{
	uint64_t before = lb_udp_program_count(program, why);

	expect_pass(from(leg, payload));
	assert_int_equal(flow->side[leg].left, why);
	assert_int_equal(lb_udp_program_count(program, why), before + 1);
}

static void datagrams_leave_as_from_a_socket_and_are_counted(void **state)
{
	EACH_FAMILY(0)
	{
		for (unsigned int d = 0; d < 2; d++) {
			expect_forwarded(from(d, 0), to(!d, 0));
			expect_forwarded(from(d, 1), to(!d, 1));
			expect_forwarded(from(d, 1200), to(!d, 1200));
			assert_int_equal(flow->side[d].datagrams, 3);
			assert_int_equal(flow->side[d].bytes, 1201);
		}
		assert_true(flow->first_ns);
	}
}

static void a_padded_frame_counts_only_its_payload(void **state)
{
	struct segment s;

	open_flow(false, 0);
	s = arriving(0, 3);
	s.padding = 15;
	expect_forwarded(datagram_of(&s), to(1, 3));
	assert_int_equal(flow->side[0].bytes, 3);
}

static void no_checksum_stays_none_and_ipv6_needs_one(void **state)
{
	EACH_FAMILY(0)
	{
		struct frame_bytes in = from(0, 10), want = to(1, 10);

		put16(in.b + udp_at() + 6, 0);
		put16(want.b + udp_at() + 6, 0);
		if (ipv6)
			expect_pass(in);
		else
			expect_forwarded(in, want);
	}
}

static void a_checksum_of_zero_is_sent_as_ones(void **state)
{
	EACH_FAMILY(0)
	{
		struct frame_bytes in = from(0, 10), want = to(1, 10);
		uint16_t word = get16(want.b + udp_at() + 6);

		add_to_payload(&in, word);
		add_to_payload(&want, word);
		assert_int_equal(get16(want.b + udp_at() + 6), 0xffff);
		expect_forwarded(in, want);
	}
}

static void a_wrong_checksum_stays_wrong(void **state)
{
	EACH_FAMILY(0)
	{
		struct frame_bytes in = from(0, 10), want = to(1, 10);

		in.b[in.n - 1] ^= 0x40;
		want.b[want.n - 1] ^= 0x40;
		expect_forwarded(in, want);
	}
}

static void unusual_and_damaged_packets_go_up(void **state)
{
	static const uint8_t options[8] = {1, 1, 1, 1, 1, 1, 1, 1},
			     header[8] = {IPPROTO_UDP, 0, 1, 4};

	EACH_FAMILY(0)
	{
		struct segment s = arriving(0, 100);
		struct frame_bytes f;

		s.between = ipv6 ? header : options;
		s.between_n = 8;
		s.next = IPPROTO_DSTOPTS;
		expect_pass(datagram_of(&s));
		f = from(0, 100);
		f.n--;
		expect_pass(f);
		f = from(0, 100);
		put16(f.b + udp_at() + 4, 50);
		expect_pass(f);
		f = from(0, 100);
		f.b[0] = 2; /* for another host */
		expect_pass(f);
	}
}

static void fragments_and_a_wrong_ip_checksum_go_up(void **state)
{
	struct frame_bytes f;
	struct segment s;

	open_flow(false, 0);
	s = arriving(0, 96);
	s.frag = 0x2000;
	expect_pass(datagram_of(&s));
	s.frag = 13;
	expect_pass(datagram_of(&s));
	f = from(0, 96);
	f.b[ETH_LEN + 10] ^= 1;
	expect_pass(f);
}

static void a_route_that_the_program_cannot_follow_leaves_both_directions(void **state)
{
	static const struct {
		struct lb_nat_route route;
		enum lb_udp_pass why;
	} cases[] = {
		{{0, 0, MTU, LB_NAT_ROUTE_OPEN}, LB_UDP_PASS_ROUTE},
		{{LO, 0, MTU, LB_NAT_ROUTE_CLOSED}, LB_UDP_PASS_ROUTE},
		{{LO, 0, MTU, LB_NAT_ROUTE_ASK}, LB_UDP_PASS_ROUTE},
		{{LO, 0, MTU, LB_NAT_ROUTE_IPSEC}, LB_UDP_PASS_IPSEC},
	};

	EACH_FAMILY(0)
	{
		for (size_t i = 0; i < LB_ARRAY_SIZE(cases); i++) {
			set_route(1, cases[i].route);
			expect_pass_for(0, 10, cases[i].why);
			expect_pass_for(1, 10, cases[i].why);
		}
		set_route(1, (struct lb_nat_route){LO + 1, 0, MTU, 0});
		expect_pass_for(1, 10, LB_UDP_PASS_ROUTE);
		expect_forwarded(from(0, 10), to(1, 10));
		flow->side[1].key.peer[2] ^= LB_MAPPED_WORD;
		flow->side[1].key.peer[0] = flow->side[1].key.peer[1] = 0;
		expect_pass_for(0, 10, LB_UDP_PASS_FAMILY);
	}
}

/* The message of a router that cannot forward packets above <mtu> to the peer of <leg>. */
static struct frame_bytes too_big(unsigned int leg, uint16_t mtu)
{
	struct frame_bytes f = from(leg, 100), quoted = to(leg, 1200);
	uint8_t *icmp = f.b + udp_at();

	f.b[ETH_LEN + (ipv6 ? 6 : 9)] = ipv6 ? IPPROTO_ICMPV6 : IPPROTO_ICMP;
	put16(icmp, ipv6 ? 0x0200 : 0x0304);
	put32(icmp + 4, mtu);
	memcpy(icmp + 8, quoted.b + ETH_LEN, 100);
	return f;
}

static void a_datagram_above_the_mtu_of_route_or_path_goes_up(void **state)
{
	EACH_FAMILY(0)
	{
		size_t headers = udp_at() - ETH_LEN + 8;

		expect_forwarded(from(0, MTU - headers), to(1, MTU - headers));
		expect_pass_for(0, MTU - headers + 1, LB_UDP_PASS_SIZE);
		expect_pass(too_big(1, 1300));
		expect_pass(too_big(1, 1350));
		expect_forwarded(from(0, 1300 - headers), to(1, 1300 - headers));
		expect_pass_for(0, 1300 - headers + 1, LB_UDP_PASS_SIZE);
		expect_forwarded(from(1, MTU - headers), to(0, MTU - headers));
	}
}

static void joined_datagrams_count_singly_and_a_list_goes_up(void **state)
{
	EACH_FAMILY(1)
	{
		struct frame_bytes f = from(0, 2500);
		uint32_t pseudo = pseudo_sum(ipv6, f.b + ETH_LEN, IPPROTO_UDP, 2508);

		expect_pass_gso(f, 1000);
		put16(f.b + udp_at() + 6, (uint16_t)sum16(NULL, 0, pseudo));
		expect_pass_gso(f, MTU);
		assert_int_equal(run_gso(&f, 1000), TC_ACT_REDIRECT);
		assert_int_equal(flow->side[0].datagrams, 3);
		assert_int_equal(flow->side[0].bytes, 2500);
		assert_int_equal((uint32_t)flow->state, 3);
	}
}

static void a_closed_gate_counts_what_waits(void **state)
{
	open_flow(false, 0);
	flow->side[0].gate = EPOCH - 1;
	expect_pass_for(0, 10, LB_UDP_PASS_GATE);
	expect_pass_for(0, 10, LB_UDP_PASS_GATE);
	assert_int_equal(flow->side[0].gate, 2);
	expect_forwarded(from(1, 10), to(0, 10));
}

static void an_answer_is_no_proof_for_the_way_to_a_bridge(void **state)
{
	open_flow(false, 0);
	set_route(1, (struct lb_nat_route){LO, 0, MTU, LB_NAT_ROUTE_BRIDGE});
	flow->side[0].proof = LB_UDP_UNTRANSLATED;
	expect_forwarded(from(0, 10), to(1, 10));
	flow->side[0].proof = LB_UDP_UNSHARED;
	expect_forwarded(from(1, 10), to(0, 10));
	expect_pass_for(0, 10, LB_UDP_PASS_BRIDGE);
	assert_int_equal(lb_udp_gate_waiting(flow->side[0].gate), 1);
}

static void without_a_proof_questions_wait_for_an_answer(void **state)
{
	open_flow(false, 0);
	flow->side[1].proof = LB_UDP_UNSHARED;
	expect_pass_for(0, 10, LB_UDP_PASS_GATE);
	assert_int_equal(flow->side[0].gate, 1);
	expect_forwarded(from(1, 10), to(0, 10));
	flow->side[0].gate = EPOCH;
	expect_forwarded(from(0, 10), to(1, 10));
}

static void the_last_answer_ends_the_flow_and_is_reported(void **state)
{
	EACH_FAMILY(2)
	{
		struct lb_udp_shared *shared = lb_udp_program_shared(program);
		uint64_t hash = lb_udp_hash(&flow->side[0].key, table.meta->secret);

		shared->polls = (uint32_t)v6;
		expect_forwarded(from(0, 10), to(1, 10));
		expect_forwarded(from(1, 10), to(0, 10));
		assert_int_equal(lb_udp_program_consume(program, expect_entry, NULL), 0);
		expect_forwarded(from(1, 10), to(0, 10));
		assert_int_equal(lb_udp_stage_of(flow->state), LB_UDP_ANSWERED);
		assert_true(shared->polls);
		expect_forwarded(from(1, 10), to(0, 10));
		/* The second record is the wakeup. */
		assert_int_equal(lb_udp_program_consume(program, expect_entry, NULL), v6 ? 1 : 2);
		expect_pass(from(0, 10));
		assert_int_equal(*lb_udp_stray_of(shared, hash), lb_udp_tag(hash));
		lb_udp_clear(flow);
		expect_pass(from(1, 10));
	}
}

static void the_next_program_adopts_the_pinned_table_until_it_is_removed(void **state)
{
	struct lb_udp_program *next;
	int fds[LB_UDP_MAP_MAX_];
	char detail[256];

	open_flow(false, 0);
	assert_int_equal(lb_udp_program_find(grafts, fds), 0);
	assert_int_equal(lb_udp_program_open(&next, grafts, 1, 1, fds, detail, sizeof(detail)), 0);
	assert_int_equal(lb_map_info(lb_udp_program_map_fd(next, LB_UDP_MAP_FLOWS)).id,
			 lb_map_info(lb_udp_program_map_fd(program, LB_UDP_MAP_FLOWS)).id);
	lb_udp_program_close(&next);
	assert_int_equal(lb_udp_program_open(&next, grafts, 1, 1, (int[]){fds[1], fds[0], fds[2]},
					     detail, sizeof(detail)),
			 -ESTALE);
	for (int i = 0; i < LB_UDP_MAP_MAX_; i++)
		close(fds[i]);
	expect_forwarded(from(0, 10), to(1, 10));
	lb_udp_program_remove(grafts);
	expect_pass(from(0, 10));
	assert_int_equal(lb_udp_program_find(grafts, fds), -ENOENT);
}

/* --- flows that begin in the kernel ----------------------------------------------------------- */

static int open_tickets(void)
{
	uint32_t ids[8];
	struct bpf_prog_info info = {.nr_map_ids = LB_ARRAY_SIZE(ids), .map_ids = (uintptr_t)ids};

	assert_int_equal(bpf_obj_get_info_by_fd(lb_udp_program_witness_fd(program), &info,
						&(uint32_t){sizeof(info)}),
			 0);
	for (uint32_t i = 0; i < info.nr_map_ids && i < LB_ARRAY_SIZE(ids); i++) {
		int fd = bpf_map_get_fd_by_id(ids[i]);

		if (!strcmp(lb_map_info(fd).name, "lb_udp_tickets"))
			return fd;
		close(fd);
	}
	return -1;
}

/* Whether the client's datagram gets a ticket. It goes up unchanged in any case. */
static bool gets_ticket(void)
{
	LB_AUTO_CLOSE int fd = open_tickets();
	const struct bpf_map_info info = lb_map_info(fd);
	LB_AUTO_FREE uint32_t *keys = calloc(info.max_entries, sizeof(*keys));
	LB_AUTO_FREE uint8_t *values = calloc(info.max_entries, info.value_size);
	uint32_t count = info.max_entries, next;
	uint8_t any = 0;

	for (uint32_t i = 0; i < count; i++)
		keys[i] = i;
	assert_int_equal(bpf_map_update_batch(fd, keys, values, &count, NULL), 0);
	expect_pass(from(0, 10));
	(void)bpf_map_lookup_batch(fd, NULL, &next, keys, values, &count, NULL);
	assert_int_equal(count, info.max_entries);
	for (size_t i = 0; i < (size_t)count * info.value_size; i++)
		any |= values[i];
	return any;
}

/* Turns the open flow into the only entry of a stock. */
static struct lb_udp_stock *prepare_flow(void)
{
	struct lb_udp_stock *stock = &lb_udp_program_stocks(program)[LB_UDP_STOCKS - 1];
	struct lb_udp_address address = {.port = flow->side[0].key.own_port};

	lb_udp_table_unlink(&table, 0, ENTRY);
	lb_udp_set_stage(flow, LB_UDP_PREPARED);
	memset(stock, 0, sizeof(*stock));
	stock->head = UINT32_MAX;
	stock->turns[LB_UDP_STOCK_TURNS - 1] =
		(struct lb_udp_turn){flow->state | ENTRY, UINT64_MAX};
	memcpy(address.addr, owns[0].addr, sizeof(address.addr));
	assert_int_equal(lb_udp_program_serve(program, &address,
					      &(struct lb_udp_served){1, LB_UDP_STOCKS - 1, 0}),
			 0);
	return stock;
}

#define EXPECT_NO_TICKET_WITH(word, value)    \
	do {                                  \
		typeof(word) before = (word); \
                                              \
		(word) = (value);             \
		assert_false(gets_ticket());  \
		(word) = before;              \
	} while (0)

static void only_a_datagram_that_fits_the_next_turn_gets_a_ticket(void **state)
{
	EACH_FAMILY(1)
	{
		struct lb_udp_stock *stock = prepare_flow();

		EXPECT_NO_TICKET_WITH(stock->closed, 1);
		EXPECT_NO_TICKET_WITH(stock->tail, stock->head);
		EXPECT_NO_TICKET_WITH(stock->turns[LB_UDP_STOCK_TURNS - 1].entry, 0);
		EXPECT_NO_TICKET_WITH(stock->turns[LB_UDP_STOCK_TURNS - 1].until_ns, 1);
		EXPECT_NO_TICKET_WITH(table.meta->epoch, EPOCH + 1);
		EXPECT_NO_TICKET_WITH(owns[0].port, 54);
		EXPECT_NO_TICKET_WITH(peers[0].port, 0);
		assert_true(gets_ticket());
		assert_int_equal(stock->head, UINT32_MAX); /* nothing has stamped it */
		set_route(1, (struct lb_nat_route){0});
		assert_false(gets_ticket());
	}
}

static void a_prepared_entry_takes_no_answer(void **state)
{
	EACH_FAMILY(1)
	{
		prepare_flow();
		expect_pass(from(1, 10));
	}
}

static void a_stock_searches_all_levels_of_its_access_list(void **state)
{
	EACH_FAMILY(1)
	{
		struct lb_udp_stock *stock = prepare_flow();
		struct lb_prefix denied[127] = {};
		struct lb_acl *acl = NULL;
		const void *nodes;

		for (size_t i = 0; i < LB_ARRAY_SIZE(denied); i++) {
			peers[0].addr[15] = (uint8_t)(2 * i + 1);
			denied[i].family = ipv6 ? AF_INET6 : AF_INET;
			denied[i].bits = ipv6 ? 128 : 32;
			memcpy(denied[i].bytes, peers[0].addr + (ipv6 ? 0 : 12), ipv6 ? 16 : 4);
		}
		assert_int_equal(lb_acl_new(&acl, NULL, 0, denied, LB_ARRAY_SIZE(denied)), 0);
		nodes = lb_acl_v4_nodes(acl, &stock->v4_nodes);
		memcpy(stock->v4, nodes, stock->v4_nodes * sizeof(*stock->v4));
		nodes = lb_acl_v6_nodes(acl, &stock->v6_nodes);
		memcpy(stock->v6, nodes, stock->v6_nodes * sizeof(*stock->v6));
		lb_acl_free(&acl);
		for (uint8_t host = 0; host < 250; host += 3) {
			peers[0].addr[15] = host;
			set_route(0, (struct lb_nat_route){LO, LB_GRAFT_HOP_PEER, MTU, 0});
			assert_int_equal(gets_ticket(), host % 2 == 0);
		}
	}
}

static int load(void **state)
{
	if (sandbox_enter(state) || sandbox_missing[0])
		return 0;
	grafts = open_or_fail();
	return udp_load();
}

static int unload(void **state)
{
	lb_udp_program_close(&program);
	lb_graft_table_close(grafts, false);
	return 0;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(datagrams_leave_as_from_a_socket_and_are_counted),
		cmocka_unit_test(a_padded_frame_counts_only_its_payload),
		cmocka_unit_test(no_checksum_stays_none_and_ipv6_needs_one),
		cmocka_unit_test(a_checksum_of_zero_is_sent_as_ones),
		cmocka_unit_test(a_wrong_checksum_stays_wrong),
		cmocka_unit_test(unusual_and_damaged_packets_go_up),
		cmocka_unit_test(fragments_and_a_wrong_ip_checksum_go_up),
		cmocka_unit_test(a_route_that_the_program_cannot_follow_leaves_both_directions),
		cmocka_unit_test(a_datagram_above_the_mtu_of_route_or_path_goes_up),
		cmocka_unit_test(joined_datagrams_count_singly_and_a_list_goes_up),
		cmocka_unit_test(a_closed_gate_counts_what_waits),
		cmocka_unit_test(an_answer_is_no_proof_for_the_way_to_a_bridge),
		cmocka_unit_test(without_a_proof_questions_wait_for_an_answer),
		cmocka_unit_test(the_last_answer_ends_the_flow_and_is_reported),
		cmocka_unit_test(only_a_datagram_that_fits_the_next_turn_gets_a_ticket),
		cmocka_unit_test(a_prepared_entry_takes_no_answer),
		cmocka_unit_test(a_stock_searches_all_levels_of_its_access_list),
		cmocka_unit_test(the_next_program_adopts_the_pinned_table_until_it_is_removed),
	};

	return cmocka_run_group_tests(tests, load, unload);
}
