/* SPDX-License-Identifier: MIT */
/* What the tests of tc_udp and xdp_udp share: a table with one flow, and its datagrams. */
#ifndef TESTS_BPF_UDP_H
#define TESTS_BPF_UDP_H

#include <sys/mman.h>

#include "legs.h"

#include "host/route_table.h"
#include "kernel/object.h"
#include "kernel/udp/program.h"
#include "udp/table/table.h"

#define ENTRIES 64u
#define ENTRY   5u
#define EPOCH   (LB_UDP_GATE_EPOCH + 3)
#define LO      1u
#define MTU     1400u
#define HOPS    61u
#define DF      0x4000

static struct lb_udp_program *program;
static struct lb_udp_table table;
static struct lb_udp_flow *flow;
static uint8_t next_host = 2; /* of the peers */

static inline void set_route(unsigned int leg, struct lb_nat_route value)
{
	struct lb_prefix_route w = {.prefix.bits = 128, .value = value};

	memcpy(w.prefix.addr, peers[leg].addr, sizeof(w.prefix.addr));
	assert_int_equal(lb_udp_program_write_route(program, &w, false), 0);
}

/* Empties the table, and opens one flow. Each has other peers, so no learnt MTU stays. */
static inline void open_flow(bool v6, uint32_t answers)
{
	uint8_t host = next_host++;

	sandbox_required();
	ipv6 = v6;
	memset(table.index, 0, 2 * table.meta->buckets * sizeof(*table.index));
	lb_udp_clear(flow);
	for (unsigned int d = 0; d < 2; d++) {
		struct lb_udp_side *s = &flow->side[d];

		peers[d] = end_of((uint8_t)(1 + d), host, d ? 5353 : 40000);
		owns[d] = end_of((uint8_t)(1 + d), 1, d ? 20000 : 53);
		memcpy(s->key.peer, peers[d].addr, 16);
		memcpy(s->key.own, owns[d].addr, 16);
		s->key.peer_port = htons(peers[d].port);
		s->key.own_port = htons(owns[d].port);
		s->gate = EPOCH;
		assert_true(lb_udp_table_link(&table, d, ENTRY));
		set_route(d, (struct lb_nat_route){LO, LB_GRAFT_HOP_PEER, MTU, 0});
	}
	flow->side[1].proof = LB_UDP_UNTRANSLATED;
	flow->answers = answers;
	lb_udp_set_stage(flow, LB_UDP_OPEN);
}

static inline size_t udp_at(void)
{
	return ETH_LEN + (ipv6 ? IP6_LEN : IP4_LEN);
}

static inline void seal_ipv4(struct frame_bytes *f)
{
	uint8_t *ip = f->b + ETH_LEN;

	put16(ip + 10, 0);
	put16(ip + 10, (uint16_t)~sum16(ip, (size_t)(ip[0] & 15) * 4, 0));
}

static inline struct frame_bytes datagram_of(const struct segment *s)
{
	size_t n = 8 + s->payload;
	struct frame_bytes f = {};
	uint8_t *ip = f.b + ETH_LEN, *udp = ip + build_ip(s, ip, n);
	uint16_t check;

	put16(f.b + 12, ipv6 ? 0x86dd : 0x0800);
	if (!ipv6) {
		ip[9] = IPPROTO_UDP;
		seal_ipv4(&f);
	} else if (!s->between_n) {
		ip[6] = IPPROTO_UDP;
	}
	put16(udp, s->from.port);
	put16(udp + 2, s->to.port);
	put16(udp + 4, (uint16_t)n);
	for (size_t i = 0; i < s->payload; i++)
		udp[8 + i] = payload_byte(i);
	check = (uint16_t)~sum16(udp, n, pseudo_sum(ipv6, ip, IPPROTO_UDP, n));
	put16(udp + 6, check ? check : 0xffff);
	f.n = (size_t)(udp - f.b) + n + s->padding;
	return f;
}

static inline struct segment arriving(unsigned int leg, size_t payload)
{
	return (struct segment){.ipv6 = ipv6,
				.from = peers[leg],
				.to = owns[leg],
				.tos = 0xb9,
				.ttl = 1,
				.payload = payload};
}

static inline struct frame_bytes from(unsigned int leg, size_t payload)
{
	const struct segment s = arriving(leg, payload);

	return datagram_of(&s);
}

#define EACH_FAMILY(answers) for (int v6 = 0; v6 < 2 && (open_flow(v6, answers), true); v6++)

/* Adds <word> to the first two bytes of payload, in ones' complement, and mends the checksum. */
static inline void add_to_payload(struct frame_bytes *f, uint16_t word)
{
	uint8_t *udp = f->b + udp_at();
	uint16_t check = (uint16_t)sum16(udp + 6, 2, (uint16_t)~word);

	put16(udp + 8, (uint16_t)sum16(udp + 8, 2, word));
	put16(udp + 6, check);
}

static inline void expect_entry(void *arg, uint32_t entry)
{
	assert_int_equal(entry, ENTRY);
}

static inline void *map(enum lb_udp_map which)
{
	const struct bpf_map_info info = lb_map_info(lb_udp_program_map_fd(program, which));
	void *memory =
		mmap(NULL, (size_t)info.max_entries * info.value_size, PROT_READ | PROT_WRITE,
		     MAP_SHARED, lb_udp_program_map_fd(program, which), 0);

	assert_ptr_not_equal(memory, MAP_FAILED);
	return memory;
}

/* Loads tc_udp beside <grafts>. */
static inline int udp_load(void)
{
	char detail[256];

	if (lb_udp_program_open(&program, grafts, ENTRIES, lb_udp_table_buckets(ENTRIES), NULL,
				detail, sizeof(detail)))
		fail_msg("%s", detail);
	table = (struct lb_udp_table){map(LB_UDP_MAP_META), map(LB_UDP_MAP_INDEX),
				      map(LB_UDP_MAP_FLOWS)};
	flow = &table.flows[ENTRY];
	table.meta->epoch = EPOCH;
	memset(lb_udp_program_shared(program)->hop_limit, HOPS, 2);
	return lb_udp_table_format(&table, ENTRIES) || lb_udp_program_start(program);
}

#endif
