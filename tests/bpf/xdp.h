/* SPDX-License-Identifier: MIT */
/*
 * What the tests of xdp_graft and xdp_udp share. The programs are loaded as a daemon does it, and
 * the test plays its part: the deadline, two interfaces and the next hops. Frames arrive at IN.
 *
 * LB_CASES says how many random cases are run, and LB_SEED the number of the first one.
 */
#ifndef TESTS_BPF_XDP_H
#define TESTS_BPF_XDP_H

#include "legs.h"

#include <inttypes.h>

#include <linux/pkt_cls.h>

#include <lb/xdp_samples.h>

#include "base/hash.h"
#include "kernel/xdp/hop_table.h"
#include "kernel/xdp/program.h"

/* Interfaces, and their numbers. Only lo exists: a test run sends nothing. */
#define IN        1u
#define OUT       7u
#define BOND      9u
#define IFACE_MTU 1400u
#define GATEWAY   3u /* an index in lb_graft_hops; for IPv6 the next one */

static struct lb_xdp_program *xdp;
static struct lb_xdp_shared *shared;
static struct lb_xdp_hop_table hop_table;
static uint64_t seed, random_state;

#define expect(condition)                                                      \
	do {                                                                   \
		if (!(condition))                                              \
			fail_msg("LB_SEED=%" PRIu64 ": %s", seed, #condition); \
	} while (0)

static inline uint32_t any(void)
{
	return (uint32_t)(lb_random_next(&random_state) >> 32);
}

static inline uint32_t below(uint32_t n)
{
	return any() % n;
}

static inline bool one_in(uint32_t n)
{
	return !below(n);
}

/* Runs <one> for each seed. It returns whether XDP has forwarded, which half of them must. */
static inline void run_cases(bool (*one)(void), uint64_t usual)
{
	const char *from = getenv("LB_SEED"), *cases = getenv("LB_CASES");
	uint64_t first = from ? strtoull(from, NULL, 10) : 0, forwarded = 0;
	uint64_t count = cases ? strtoull(cases, NULL, 10) : usual;

	sandbox_required();
	for (seed = first; seed < first + count; seed++) {
		random_state = lb_hash(&seed, sizeof(seed)) | 1;
		forwarded += one();
	}
	print_message("XDP has forwarded %" PRIu64 " of %" PRIu64 "\n", forwarded, count);
	assert_true(count < 1000 || forwarded >= count / 2);
}

/* The address of a neighbour at <ifindex>. */
static inline void mac_of(uint32_t ifindex, const struct end *e, uint8_t mac[6])
{
	memcpy(mac,
	       (uint8_t[]){6, (uint8_t)ifindex, e->addr[0], e->addr[7], e->addr[13], e->addr[15]},
	       6);
}

/* Until the next tick, the programs remember the next hops that they have found. */
static inline void await_tick(void)
{
	uint64_t was = sandbox_coarse_ns();

	while (sandbox_coarse_ns() == was)
		usleep(500);
}

static inline void set_neighbour(uint32_t ifindex, const struct end *e, bool known)
{
	struct lb_xdp_neighbour n = {.ifindex = ifindex};
	struct lb_xdp_hop hop = {.used = 1};

	memcpy(n.addr, e->addr, sizeof(n.addr));
	mac_of(ifindex, e, hop.mac);
	assert_int_equal(lb_xdp_hop_table_set(&hop_table, &n, known ? &hop : NULL), 0);
	/* A neighbour always has the same address, so only its removal outdates that memory. */
	if (!known)
		await_tick();
}

static inline struct end gateway_of(uint32_t hop)
{
	if (hop == GATEWAY)
		return (struct end){{[10] = 0xff, 0xff, 10, 9, 0, 254}, 0};
	return (struct end){{0xfe, 0x80, [15] = 254}, 0};
}

/* Sets the deadline, and opens all pairs. */
static inline void open_ifaces(void)
{
	static const uint8_t all[] = {IN, OUT, BOND};

	shared->until_ns = UINT64_MAX;
	for (size_t i = 0; i < LB_ARRAY_SIZE(all); i++)
		shared->cards[all[i]] = (struct lb_xdp_card){
			.ifindex = all[i],
			.master = all[i],
			.mtu = IFACE_MTU,
			.mac = {2, 1, 2, 3, 4, all[i]},
			.open = 1 << IN | 1 << OUT | 1 << BOND,
		};
}

/* Lets some cases offer their packet as a sample. Returns whether the pairs are still open. */
static inline bool vary_pairs(void)
{
	static const struct lb_xdp_samples none;
	struct lb_xdp_card *iface = &shared->cards[IN];
	int fd = lb_xdp_program_map_fd(xdp, "lb_xdp_samples");

	if (!one_in(6))
		return true;
	expect(!bpf_map_update_elem(fd, &(uint32_t){lb_xdp_pair(IN, IN)}, &none, 0));
	expect(!bpf_map_update_elem(fd, &(uint32_t){lb_xdp_pair(IN, OUT)}, &none, 0));
	if (one_in(2)) {
		iface->watched = iface->open;
	} else {
		iface->on_trial = iface->open;
		iface->open = 0;
	}
	return iface->open;
}

static inline const struct lb_xdp_card *iface_in(void)
{
	return &shared->cards[shared->cards[IN].master];
}

static inline struct frame_bytes for_us(struct frame_bytes f)
{
	memcpy(f.b, iface_in()->mac, 6);
	return f;
}

/* Runs a program on <f> in place, and returns its verdict. */
static inline int run_program(int fd, struct frame_bytes *f)
{
	LIBBPF_OPTS(bpf_test_run_opts, o, .data_in = f->b, .data_size_in = (uint32_t)f->n,
		    .data_out = f->b, .data_size_out = sizeof(f->b));

	expect(!bpf_prog_test_run_opts(fd, &o));
	expect(o.data_size_out == f->n);
	return (int)o.retval;
}

static inline int run_xdp(struct frame_bytes *f)
{
	return run_program(lb_xdp_program_fd(xdp), f);
}

static inline int run_tc(struct frame_bytes *f)
{
	memset(f->b, 0, 6); /* the address of lo */
	return run_program(grafts->load.prog_fd, f);
}

/* All frames that XDP has counted as forwarded. */
static inline uint64_t sent_by(uint32_t out)
{
	return lb_xdp_program_sent(xdp, iface_in()->master, out);
}

static inline uint64_t sent(void)
{
	return sent_by(IN) + sent_by(OUT) + sent_by(BOND);
}

/* The frame <f> has got <verdict>, and must leave by <out> and <hop> for <peer>. */
static inline void expect_route(const struct frame_bytes *f, int verdict, uint32_t out,
				uint32_t hop, const struct end *peer)
{
	const struct end next = hop == LB_GRAFT_HOP_PEER ? *peer : gateway_of(hop);
	uint8_t mac[6];

	mac_of(out, &next, mac);
	expect(verdict == (out == iface_in()->ifindex ? XDP_TX : XDP_REDIRECT));
	expect(!memcmp(f->b, mac, 6));
	expect(!memcmp(f->b + 6, shared->cards[out].mac, 6));
}

static inline void expect_same(const char *what, const void *got, const void *want, size_t n)
{
	const uint8_t *a = got, *b = want;

	for (size_t i = 0; i < n; i++)
		if (a[i] != b[i])
			fail_msg("LB_SEED=%" PRIu64 ": byte %zu of %s is %02x instead of %02x",
				 seed, i, what, a[i], b[i]);
}

/* A time that a program has set must be recent, and then counts as 1. */
static inline void forget_time(__u64 *now, uint64_t was, uint64_t began_ns)
{
	if (*now == was)
		return;
	expect(*now + 1000000000 > began_ns && *now <= lb_clock_ns());
	*now = 1;
}

/* TC leaves the MAC addresses to the kernel. */
static inline void expect_same_packet(const struct frame_bytes *a, const struct frame_bytes *b)
{
	expect_same("the frame from its type on", a->b + 12, b->b + 12, a->n - 12);
}

static inline size_t ip_len(void)
{
	return ipv6 ? IP6_LEN : IP4_LEN;
}

/* What a sender leaves in the checksum for its card to finish. */
static inline uint16_t unfinished_sum(const struct frame_bytes *f, uint8_t protocol)
{
	const uint8_t *ip = f->b + ETH_LEN;
	size_t n = ipv6 ? get16(ip + 4) : get16(ip + 2) - IP4_LEN;

	return (uint16_t)sum16(ip, 0, pseudo_sum(ipv6, ip, protocol, n));
}

static inline struct frame_bytes with_tag(struct frame_bytes f, uint16_t vlan)
{
	memmove(f.b + 16, f.b + 12, f.n - 12);
	put16(f.b + 12, 0x8100);
	put16(f.b + 14, vlan);
	f.n += 4;
	return f;
}

/* Cuts the frame, or changes bits in its first <headers> bytes behind the MAC addresses. */
static inline void damage(struct frame_bytes *f, size_t headers)
{
	if (one_in(3)) {
		f->n = ETH_LEN + below((uint32_t)(f->n - ETH_LEN));
		return;
	}
	for (uint32_t i = below(3); i < 3; i++)
		f->b[12 + below((uint32_t)headers - 12)] ^= (uint8_t)(1 << below(8));
}

static inline int xdp_load(void **state)
{
	char detail[256];

	if (sandbox_enter(state) || sandbox_missing[0])
		return 0;
	grafts = open_or_fail();
	if (lb_xdp_program_open(&xdp, grafts, detail, sizeof(detail)))
		fail_msg("%s", detail);
	shared = lb_xdp_program_shared(xdp);
	if (lb_xdp_hop_table_open(&hop_table, xdp))
		return -1;
	for (uint32_t hop = GATEWAY; hop < GATEWAY + 2; hop++) {
		struct lb_graft_gateway g = {.family = hop == GATEWAY ? AF_INET : AF_INET6};
		const struct end e = gateway_of(hop);

		memcpy(g.addr, e.addr + (hop == GATEWAY ? 12 : 0), hop == GATEWAY ? 4 : 16);
		if (bpf_map_update_elem(lb_graft_table_map_fd(grafts, "lb_graft_hops"), &hop, &g,
					0))
			return -1;
		set_neighbour(IN, &e, true);
		set_neighbour(OUT, &e, true);
	}
	return lb_xdp_program_set_port(xdp, OUT, IN);
}

static inline int xdp_unload(void **state)
{
	lb_xdp_hop_table_close(&hop_table);
	lb_xdp_program_close(&xdp);
	lb_graft_table_close(grafts, false);
	return 0;
}

#endif
