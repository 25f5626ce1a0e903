/* SPDX-License-Identifier: MIT */
/*
 * tc_steer on prepared packets: which ones it takes to the stack, which ones it resets, and that it
 * leaves all others as they are. The sockets are real; their backend never answers.
 */
#include <linux/pkt_cls.h>

#include <bpf/bpf.h>

#include <lb/steer.h>

#include "backend/source/client.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "tc_steer.skel.h"

#include "packet.h"
#include "sandbox.h"

#define PORT_MIN 21000
#define PORT_MAX 21099

static struct tc_steer *skel;
static struct lb_port_pool *port_pool;

struct connection {
	int fd;
	struct segment answer; /* from the backend */
};

static struct end end_of(const struct lb_addr *addr)
{
	struct end e = {.port = lb_addr_port(addr)};

	lb_addr_to_bytes(addr, e.addr);
	return e;
}

static struct connection connect_as_client(bool ipv6)
{
	LB_AUTO_FREE struct lb_sources *sources =
		calloc(1, sizeof(*sources) + sizeof(sources->all[0]));
	struct lb_addr client, backend;
	const struct lb_client_source from = {.client = &client, .sources = sources};
	struct connection c;
	uint16_t port;

	assert_non_null(sources);
	assert_int_equal(lb_addr_parse(ipv6 ? "[2001:db8::7]:1" : "198.51.100.7:1", &client), 0);
	assert_int_equal(lb_addr_parse(ipv6 ? "[fd00::2]:80" : "10.9.0.2:80", &backend), 0);
	assert_int_equal(lb_ports_open_from(port_pool, NULL, &backend, PORT_MIN, PORT_MAX,
					    &sources->all[0].ports),
			 0);
	c.fd = lb_source_client_connect(&from, &backend, &port);
	assert_true(c.fd >= 0);
	lb_addr_set_port(&client, port);
	c.answer = (struct segment){.ipv6 = ipv6,
				    .from = end_of(&backend),
				    .to = end_of(&client),
				    .ttl = 60,
				    .seq = 1000,
				    .ack = 0xfffffff0,
				    .flags = ACK,
				    .opt = OPT(NOP, NOP, TS(1, 2)),
				    .payload = 100};
	return c;
}

/* Runs <prog>, and returns its verdict. <f> and <ctx> become what the program has made of them. */
static int run_with(const struct bpf_program *prog, struct frame_bytes *f, struct __sk_buff *ctx)
{
	struct frame_bytes out = {};
	LIBBPF_OPTS(bpf_test_run_opts, opts, .data_in = f->b, .data_size_in = (uint32_t)f->n,
		    .data_out = out.b, .data_size_out = sizeof(out.b), .ctx_in = ctx,
		    .ctx_size_in = sizeof(*ctx), .ctx_out = ctx, .ctx_size_out = sizeof(*ctx));

	assert_int_equal(bpf_prog_test_run_opts(bpf_program__fd(prog), &opts), 0);
	out.n = opts.data_size_out;
	*f = out;
	return (int)opts.retval;
}

/* The frame of <s>, addressed to the interface that the programs run at: lo. */
static struct frame_bytes frame_of(const struct segment *s)
{
	struct frame_bytes f = build(s);

	memset(f.b, 0, 6);
	return f;
}

static int arrive(struct frame_bytes *f)
{
	return run_with(skel->progs.tc_steer_in, f, &(struct __sk_buff){.ingress_ifindex = 1});
}

static void assert_same(const struct frame_bytes *a, const struct frame_bytes *b)
{
	assert_int_equal(a->n, b->n);
	assert_memory_equal(a->b, b->b, a->n);
}

static void assert_passes(const struct segment *s)
{
	struct frame_bytes f = frame_of(s), sent = f;

	assert_int_equal(arrive(&f), TC_ACT_UNSPEC);
	assert_same(&f, &sent);
}

/* The packet goes to lo with the loopback address, and the context has the real one. */
static void assert_delivered(const struct segment *s)
{
	const uint8_t loopback[2][16] = {{127, 0, 0, 1}, {[15] = 1}};
	const size_t at = ETH_LEN + (s->ipv6 ? 24 : 16), n = s->ipv6 ? 16 : 4;
	struct frame_bytes f = frame_of(s), want = f;
	struct __sk_buff ctx = {.ingress_ifindex = 1};

	assert_int_equal(run_with(skel->progs.tc_steer_in, &f, &ctx), TC_ACT_REDIRECT);
	memcpy(want.b + at, loopback[s->ipv6], n);
	assert_same(&f, &want);
	assert_memory_equal((uint8_t *)ctx.cb + 16 - n, s->to.addr + 16 - n, n);
}

static void assert_reset(const struct segment *s)
{
	const struct segment r = {.ipv6 = s->ipv6,
				  .from = s->to,
				  .to = s->from,
				  .ttl = 64,
				  .frag = 0x4000,
				  .seq = s->ack,
				  .flags = RST};
	struct frame_bytes f = frame_of(s), want = build(&r);
	uint8_t *ip = want.b + ETH_LEN;

	memset(want.b + 6, 0, 6);
	if (!s->ipv6) {
		put16(ip + 4, 0);
		put16(ip + 10, 0);
		put16(ip + 10, (uint16_t)~sum16(ip, IP4_LEN, 0));
	}
	assert_int_equal(arrive(&f), TC_ACT_REDIRECT);
	assert_same(&f, &want);
}

static struct segment syn_before(const struct segment *answer)
{
	return (struct segment){
		.ipv6 = answer->ipv6, .from = answer->to, .to = answer->from, .flags = SYN};
}

static void only_packets_of_the_socket_are_delivered(void **state)
{
	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct connection c = connect_as_client(ipv6);
		struct segment other[] = {c.answer, c.answer, c.answer, c.answer};

		assert_delivered(&c.answer);
		other[0].from.port++;
		other[1].from.addr[15]++;
		other[2].to.addr[15]++;
		other[3].to.port = PORT_MAX + 1;
		for (size_t i = 0; i < LB_ARRAY_SIZE(other); i++)
			assert_passes(&other[i]);
		close(c.fd);
	}
}

static void a_packet_for_a_socket_that_has_ended_is_reset(void **state)
{
	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct connection c = connect_as_client(ipv6);
		struct frame_bytes f;

		assert_delivered(&c.answer);
		close(c.fd);
		assert_reset(&c.answer);
		/* A reset is never answered. */
		c.answer.flags = RST | ACK;
		f = frame_of(&c.answer);
		assert_int_equal(arrive(&f), TC_ACT_SHOT);
	}
}

static void a_syn_ack_that_comes_after_the_timeout_is_reset(void **state)
{
	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct connection c = connect_as_client(ipv6);
		const struct segment syn = syn_before(&c.answer);
		struct frame_bytes f = frame_of(&syn);

		assert_int_equal(run_with(skel->progs.tc_steer_out, &f, &(struct __sk_buff){}),
				 TC_ACT_UNSPEC);
		close(c.fd);
		c.answer.flags = SYN | ACK;
		c.answer.payload = 0;
		assert_reset(&c.answer);
	}
}

static void a_syn_of_the_client_makes_the_connection_its_own(void **state)
{
	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct connection c = connect_as_client(ipv6);
		const struct segment syn = syn_before(&c.answer);

		assert_delivered(&c.answer);
		close(c.fd);
		assert_passes(&syn);
		assert_passes(&c.answer);
	}
}

/* Makes all known connections older than any SYN-ACK. */
static void let_time_pass(void)
{
	int fd = bpf_map__fd(skel->maps.lb_steer_known);
	struct lb_steer_key keys[64];
	const uint64_t boot = 0;
	size_t n = 0;

	while (lb_clock_ms() <= LB_STEER_SYN_ACK_NS / 1000000 + 100)
		usleep(100000);
	/* An update changes the order of the keys. */
	while (!bpf_map_get_next_key(fd, n ? &keys[n - 1] : NULL, &keys[n]))
		assert_true(++n < LB_ARRAY_SIZE(keys));
	while (n--)
		assert_int_equal(bpf_map_update_elem(fd, &keys[n], &boot, BPF_EXIST), 0);
}

static void a_much_later_syn_ack_is_for_the_client_whose_syn_took_another_route(void **state)
{
	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct connection c = connect_as_client(ipv6);
		struct segment syn_ack = c.answer;

		syn_ack.flags = SYN | ACK;
		syn_ack.payload = 0;
		assert_delivered(&c.answer);
		close(c.fd);
		let_time_pass();
		assert_reset(&c.answer);
		assert_passes(&syn_ack);
		assert_passes(&c.answer);
	}
}

static void a_packet_that_ends_within_its_headers_passes(void **state)
{
	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		struct connection c = connect_as_client(ipv6);
		const size_t ip_end = ETH_LEN + (ipv6 ? IP6_LEN : IP4_LEN);

		for (size_t n = ip_end; n < ip_end + TCP_LEN; n++) {
			struct frame_bytes f = frame_of(&c.answer);

			f.n = n;
			assert_int_equal(arrive(&f), TC_ACT_UNSPEC);
		}
		close(c.fd);
	}
}

static void no_socket_is_made_that_would_have_our_own_address(void **state)
{
	static const char *const clients[] = {"0.0.0.0:1", "224.0.0.1:1", "255.255.255.255:1",
					      "[::ffff:0.0.0.0]:1"};
	LB_AUTO_FREE struct lb_sources *sources =
		calloc(1, sizeof(*sources) + sizeof(sources->all[0]));
	struct lb_addr client, backend;
	const struct lb_client_source from = {.client = &client, .sources = sources};
	uint16_t port;

	assert_non_null(sources);
	assert_int_equal(lb_addr_parse("10.9.0.2:80", &backend), 0);
	assert_int_equal(lb_ports_open_from(port_pool, NULL, &backend, PORT_MIN, PORT_MAX,
					    &sources->all[0].ports),
			 0);
	for (size_t i = 0; i < LB_ARRAY_SIZE(clients); i++) {
		assert_int_equal(lb_addr_parse(clients[i], &client), 0);
		assert_int_equal(lb_source_client_connect(&from, &backend, &port), -EINVAL);
	}
	assert_int_equal(lb_addr_parse("[2001:db8::7]:1", &client), 0);
	assert_int_equal(lb_source_client_connect(&from, &backend, &port), -EAFNOSUPPORT);
}

static int setup(void **state)
{
	const struct lb_steer_state ports = {.port_min = PORT_MIN, .port_max = PORT_MAX};
	const uint32_t zero = 0;

	assert_int_equal(lb_port_pool_new(&port_pool), 0);
	sandbox_enter(state);
	if (*sandbox_missing)
		return 0;
	sandbox_run("ip link add back type veth peer name dead && "
		    "ip addr add 10.9.0.1/24 dev back && ip addr add fd00::1/64 dev back nodad && "
		    "ip link set back up && ip link set dead up");
	skel = tc_steer__open_and_load();
	assert_non_null(skel);
	return bpf_map_update_elem(bpf_map__fd(skel->maps.lb_steer_state), &zero, &ports, BPF_ANY);
}

static int teardown(void **state)
{
	tc_steer__destroy(skel);
	lb_port_pool_free(&port_pool);
	return 0;
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(only_packets_of_the_socket_are_delivered),
		cmocka_unit_test(a_packet_for_a_socket_that_has_ended_is_reset),
		cmocka_unit_test(a_syn_ack_that_comes_after_the_timeout_is_reset),
		cmocka_unit_test(a_syn_of_the_client_makes_the_connection_its_own),
		cmocka_unit_test(
			a_much_later_syn_ack_is_for_the_client_whose_syn_took_another_route),
		cmocka_unit_test(a_packet_that_ends_within_its_headers_passes),
		cmocka_unit_test(no_socket_is_made_that_would_have_our_own_address),
	};

	return cmocka_run_group_tests(tests, setup, teardown);
}
