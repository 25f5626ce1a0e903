/* SPDX-License-Identifier: MIT */
/*
 * tc_graft with real frames, on a TAP device whose other end is the test. Frames that the test
 * writes arrive at the program. Frames that it reads were sent to the neighbour.
 */
#include <linux/if_tun.h>
#include <net/if_arp.h>

#include <lb/joined.h>

#include "tc_graft.h"

#define PATIENCE_MS 5000
/* How long to wait for a frame that must not come. */
#define SILENCE_MS 50
#define NEIGHBOUR  "\x02\x00\x00\x00\x00\x99"
#define GATEWAY    "\x02\x00\x00\x00\x00\x77"
#define OURS       "\x02\x00\x00\x00\x00\x01"

static int tap = -1;
static uint32_t tap_index;

static void in_addr_of(struct sockaddr *to, uint8_t a, uint8_t b, uint8_t c, uint8_t d)
{
	struct sockaddr_in in = {.sin_family = AF_INET,
				 .sin_addr.s_addr = htonl((uint32_t)a << 24 | (uint32_t)b << 16 |
							  (uint32_t)c << 8 | d)};

	memcpy(to, &in, sizeof(in));
}

static int know(int fd, uint8_t host, const char *mac)
{
	struct arpreq arp = {.arp_flags = ATF_PERM | ATF_COM, .arp_dev = "tap0"};

	in_addr_of(&arp.arp_pa, 10, 1, 0, host);
	arp.arp_ha.sa_family = ARPHRD_ETHER;
	memcpy(arp.arp_ha.sa_data, mac, 6);
	return ioctl(fd, SIOCSARP, &arp) ? -errno : 0;
}

/*
 * Creates the TAP device. 10.0.0.0/8 is routed to it, and the MAC addresses of the backend and of a
 * gateway are known.
 */
static int tap_open(void)
{
	LB_AUTO_CLOSE int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	struct ifreq ifr = {.ifr_name = "tap0", .ifr_flags = IFF_TAP | IFF_NO_PI};
	int r;

	tap = open("/dev/net/tun", O_RDWR | O_CLOEXEC | O_NONBLOCK);
	if (fd < 0 || tap < 0 || ioctl(tap, TUNSETIFF, &ifr))
		return -errno;
	ifr.ifr_hwaddr.sa_family = ARPHRD_ETHER;
	memcpy(ifr.ifr_hwaddr.sa_data, OURS, 6);
	if (ioctl(fd, SIOCSIFHWADDR, &ifr))
		return -errno;
	in_addr_of(&ifr.ifr_addr, 10, 0, 0, 1);
	if (ioctl(fd, SIOCSIFADDR, &ifr))
		return -errno;
	in_addr_of(&ifr.ifr_netmask, 255, 0, 0, 0);
	if (ioctl(fd, SIOCSIFNETMASK, &ifr))
		return -errno;
	ifr.ifr_flags = IFF_UP | IFF_RUNNING;
	if (ioctl(fd, SIOCSIFFLAGS, &ifr))
		return -errno;
	tap_index = if_nametoindex("tap0");
	r = know(fd, 2, NEIGHBOUR);
	return r ? r : know(fd, 7, GATEWAY);
}

static int tap_setup(void **state)
{
	LIBBPF_OPTS(bpf_tc_hook, hook, .attach_point = BPF_TC_INGRESS);
	LIBBPF_OPTS(bpf_tc_opts, opts);
	int r;

	if (graft_setup(state))
		return -1;
	if (sandbox_missing[0])
		return 0;
	r = tap_open();
	if (r) {
		snprintf(sandbox_missing, sizeof(sandbox_missing), "no TAP device: %s",
			 strerror(-r));
		return 0;
	}
	hook.ifindex = (int)tap_index;
	opts.prog_fd = bpf_program__fd(skel->progs.tc_graft);
	return bpf_tc_hook_create(&hook) || bpf_tc_attach(&hook, &opts) ? -1 : 0;
}

static struct lb_graft *pair_on_tap(uint32_t stage)
{
	struct lb_graft *g = pair_open(false, stage);

	g->leg[0].ifindex = g->leg[1].ifindex = tap_index;
	return g;
}

static void put_frame(struct frame_bytes *f)
{
	memcpy(f->b, OURS, 6);
	assert_int_equal(write(tap, f->b, f->n), f->n);
}

/* Waits for the next TCP frame that leaves. The host also sends other frames by itself. */
static bool take_frame(struct frame_bytes *f, int timeout_ms)
{
	while (sandbox_readable(tap, timeout_ms)) {
		ssize_t n = read(tap, f->b, sizeof(f->b));

		assert_true(n > 0);
		f->n = (size_t)n;
		if (get16(f->b + 12) == 0x0800 && f->b[ETH_LEN + 9] == 6)
			return true;
	}
	return false;
}

static struct frame_bytes tagged(const struct frame_bytes *f, uint16_t tag)
{
	struct frame_bytes t = *f;

	put16(t.b + 12, 0x8100);
	put16(t.b + 14, tag);
	memcpy(t.b + 16, f->b + 12, f->n - 12);
	t.n += 4;
	return t;
}

static void assert_leaves_for(const char *mac, const char *name, struct frame_bytes *in,
			      const struct segment *want)
{
	struct frame_bytes out, w = build(want);

	put_frame(in);
	if (!take_frame(&out, PATIENCE_MS))
		fail_msg("%s: nothing went out", name);
	memcpy(w.b, mac, 6);
	memcpy(w.b + 6, OURS, 6);
	assert_frame(name, &out, &w, 0);
	assert_false(take_frame(&out, 0));
}

static void assert_leaves(const char *name, struct frame_bytes *in, const struct segment *want)
{
	assert_leaves_for(NEIGHBOUR, name, in, want);
}

static void a_packet_leaves_for_the_neighbour(void **state)
{
	struct segment s = segment_of(false, 0, 1000), want;
	struct frame_bytes f = build(&s);

	sandbox_required();
	pair_on_tap(LB_GRAFT_FULL);
	want = forwarded(&s, 0);
	assert_leaves("FULL", &f, &want);
	assert_int_equal(grafts[PAIR].leg[0].came.packets, 1);
}

/*
 * The test also sets a flag of the program, LB_GRAFT_SEEN: such flags share a word with the
 * daemon's index of the gateway.
 */
static void a_packet_leaves_for_the_gateway_that_its_leg_names(void **state)
{
	const struct lb_graft_gateway gateway = {AF_INET, {htonl(0x0a010007)}};
	struct segment s = segment_of(false, 0, 1000), want;
	struct frame_bytes f = build(&s);
	const __u32 entry = 5, hint = LB_GRAFT_HOP_HINTS;

	sandbox_required();
	assert_int_equal(
		bpf_map_update_elem(bpf_map__fd(skel->maps.lb_graft_hops), &entry, &gateway, 0), 0);
	pair_on_tap(LB_GRAFT_FULL)->leg[0].flags = entry << LB_GRAFT_HOP_SHIFT | LB_GRAFT_SEEN;
	want = forwarded(&s, 0);
	assert_leaves_for(GATEWAY, "gateway", &f, &want);
	assert_int_equal(grafts[PAIR].leg[0].flags >> LB_GRAFT_HOP_SHIFT, entry);
	/* The leg names an entry of lb_graft_hops that was never written. */
	pair_on_tap(LB_GRAFT_FULL)->leg[0].flags = (entry + 1) << LB_GRAFT_HOP_SHIFT;
	assert_leaves("no gateway", &f, &want);
	assert_int_equal(
		bpf_map_update_elem(bpf_map__fd(skel->maps.lb_graft_hops), &hint, &gateway, 0), 0);
	pair_on_tap(LB_GRAFT_FULL)->leg[0].flags = hint << LB_GRAFT_HOP_SHIFT;
	assert_leaves("only a hint", &f, &want);
}

static void a_priority_tag_is_not_for_the_way_out(void **state)
{
	struct segment s = segment_of(false, 0, 1000), want;
	struct frame_bytes plain = build(&s), f = tagged(&plain, 0xa000);

	sandbox_required();
	pair_on_tap(LB_GRAFT_FULL);
	want = forwarded(&s, 0);
	assert_leaves("priority tag", &f, &want);
}

static void a_tagged_frame_is_its_vlans_business(void **state)
{
	struct segment s = segment_of(false, 0, 1000);
	struct frame_bytes plain = build(&s), f = tagged(&plain, 0xa005), out;

	sandbox_required();
	pair_on_tap(LB_GRAFT_FULL);
	put_frame(&f);
	assert_false(take_frame(&out, SILENCE_MS));
	assert_int_equal(grafts[PAIR].leg[0].came.packets, 0);
}

/*
 * The clone for our own socket comes in again. It finds no socket here, and must not count as a
 * second packet of the flow.
 */
static void while_it_is_split_a_packet_leaves_once(void **state)
{
	struct segment s = segment_of(false, 0, 1000), want;
	struct frame_bytes f = build(&s), out;

	sandbox_required();
	pair_on_tap(LB_GRAFT_SPLIT);
	want = forwarded(&s, 0);
	assert_leaves("SPLIT", &f, &want);
	assert_false(take_frame(&out, SILENCE_MS));
	assert_int_equal(grafts[PAIR].leg[0].came.packets, 1);
}

static void a_packet_for_this_host_goes_to_loopback(void **state)
{
	struct segment s = segment_of(false, 0, 1000), want;
	struct frame_bytes f = build(&s), out, w;

	sandbox_required();
	pair_on_tap(LB_GRAFT_FULL)->leg[0].ifindex = LOCAL;
	want = forwarded(&s, 0);
	assert_int_equal(want.ttl, s.ttl);
	w = build(&want);
	memcpy(f.b, OURS, 6);
	assert_int_equal(run_raw(&f, &out, 0, tap_index), TC_ACT_REDIRECT);
	assert_frame("local", &out, &w, 6);
}

static void a_frame_for_another_address_is_left_alone(void **state)
{
	const char *const others[] = {GATEWAY, "\xff\xff\xff\xff\xff\xff", "\x01\0\x5e\0\0\x01"};

	sandbox_required();
	for (size_t i = 0; i < 2 * LB_ARRAY_SIZE(others); i++) {
		struct segment s = segment_of(i % 2, 0, 100);
		struct frame_bytes f = build(&s);
		const struct lb_graft *g = pair_open(i % 2, LB_GRAFT_FULL);

		memcpy(f.b, others[i / 2], 6);
		assert_untouched("another address", &f);
		assert_int_equal(g->leg[0].came.packets, 0);
	}
}

/* Whether the program has reported a joined frame of the TAP device since the last call. */
static bool reported(void)
{
	struct lb_joined *joined = map_memory(skel->maps.lb_graft_joined, sizeof(*joined));
	bool seen = __sync_bool_compare_and_swap(&joined->seen[tap_index], tap_index, 0);

	munmap(joined, sizeof(*joined));
	return seen;
}

static void a_joined_frame_leaves_as_segments(void **state)
{
	/* The payload repeats after 256 bytes, so build() can make each piece. */
	const uint8_t flags[] = {ACK | CWR | URG, ACK | URG, ACK | PSH | FIN};
	const uint16_t size = 1024, urgent[] = {1100, 1100 - 1024, 0};
	struct segment s = segment_of(false, 0, 2u * size + 77);
	struct frame_bytes f, out;

	sandbox_required();
	pair_on_tap(LB_GRAFT_FULL)->leg[0].mtu = IP4_LEN + TCP_LEN + 1024;
	s.flags = flags[0] | flags[2];
	s.urgent = urgent[0];
	f = build(&s);
	put_frame(&f);
	for (uint32_t i = 0; i < 3; i++) {
		struct segment want = forwarded(&s, 0);

		want.seq += i * size;
		want.payload = i < 2 ? size : 77;
		want.flags = flags[i];
		want.urgent = urgent[i];
		f = build(&want);
		assert_true(take_frame(&out, PATIENCE_MS));
		assert_frame("piece", &out, &f, ETH_LEN + 12);
		assert_int_equal(get16(out.b + ETH_LEN + 2), out.n - ETH_LEN);
		assert_int_equal(sum16(out.b + ETH_LEN, IP4_LEN, 0), 0xffff);
	}
	assert_false(take_frame(&out, 0));
	assert_int_equal(grafts[PAIR].leg[0].bytes, 1000 + s.payload);
	assert_true(reported());
}

static void a_frame_is_cut_only_while_a_buffer_is_free_and_frees_it_again(void **state)
{
	const uint32_t busy[16] = {1}, unused[16] = {};
	const struct bpf_map *cuts;
	struct segment s = segment_of(false, 0, 2000);
	struct frame_bytes f = build(&s), out;

	sandbox_required();
	cuts = skel->maps.lb_graft_cuts;
	pair_on_tap(LB_GRAFT_FULL)->leg[0].mtu = 1500;
	for (uint32_t i = 0; i < bpf_map__max_entries(cuts); i++)
		assert_int_equal(bpf_map_update_elem(bpf_map__fd(cuts), &i, busy, 0), 0);
	put_frame(&f);
	assert_false(take_frame(&out, SILENCE_MS));
	for (uint32_t i = bpf_map__max_entries(cuts); i--;) {
		assert_int_equal(bpf_map_update_elem(bpf_map__fd(cuts), &i, unused, 0), 0);
		for (int pieces = 0; pieces < 4; pieces++) {
			if (pieces % 2 == 0)
				put_frame(&f);
			assert_true(take_frame(&out, PATIENCE_MS));
		}
	}
}

static void a_damaged_joined_frame_gets_no_new_checksums(void **state)
{
	struct segment s = segment_of(false, 0, 3000);
	struct frame_bytes f = build(&s);

	sandbox_required();
	pair_on_tap(LB_GRAFT_FULL)->leg[0].mtu = 1500;
	f.b[f.n - 1] ^= 1;
	put_frame(&f);
	assert_false(take_frame(&f, SILENCE_MS));
}

static void a_peer_that_exceeds_its_mss_puts_no_blame_on_the_interface(void **state)
{
	struct segment s = segment_of(false, 0, 1460);
	struct frame_bytes f = build(&s);

	sandbox_required();
	(void)reported();
	pair_on_tap(LB_GRAFT_FULL)->leg[0].mtu = 1000;
	put_frame(&f);
	for (int i = 0; i < 2; i++)
		assert_true(take_frame(&f, PATIENCE_MS));
	assert_false(reported());
}

static void a_full_frame_leaves_without_its_check_sequence(void **state)
{
	struct segment s = segment_of(false, 0, 1460), want;
	struct frame_bytes f;

	sandbox_required();
	pair_on_tap(LB_GRAFT_FULL)->leg[0].mtu = 1500;
	want = forwarded(&s, 0);
	s.padding = 4;
	f = build(&s);
	assert_leaves("rx-fcs", &f, &want);
}

static int tap_teardown(void **state)
{
	lb_cleanup_close(&tap);
	return graft_teardown(state);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_packet_leaves_for_the_neighbour),
		cmocka_unit_test(a_packet_leaves_for_the_gateway_that_its_leg_names),
		cmocka_unit_test(a_priority_tag_is_not_for_the_way_out),
		cmocka_unit_test(a_tagged_frame_is_its_vlans_business),
		cmocka_unit_test(while_it_is_split_a_packet_leaves_once),
		cmocka_unit_test(a_packet_for_this_host_goes_to_loopback),
		cmocka_unit_test(a_frame_for_another_address_is_left_alone),
		cmocka_unit_test(a_joined_frame_leaves_as_segments),
		cmocka_unit_test(a_frame_is_cut_only_while_a_buffer_is_free_and_frees_it_again),
		cmocka_unit_test(a_damaged_joined_frame_gets_no_new_checksums),
		cmocka_unit_test(a_peer_that_exceeds_its_mss_puts_no_blame_on_the_interface),
		cmocka_unit_test(a_full_frame_leaves_without_its_check_sequence),
	};

	return cmocka_run_group_tests(tests, tap_setup, tap_teardown);
}
