/* SPDX-License-Identifier: MIT */
/* The bytes of a TCP entry's copy: other versions read them, so they never change. */
#include "tcp/table/copy_format.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>
#include <string.h>

#include <arpa/inet.h>
#include <cmocka.h>

#include "base/cleanup.h"

/* A flow from 192.0.2.9:4000 to 192.0.2.10:443, and from 10.0.0.101:30000 to 10.0.0.7:80. */
static const char version_1[] =
	"\x01\x03\x0a\x00\x00\x07\x00\x50\x75\x30"
	/* leg 0 */
	"\x05\x00\x00\x00\x10\x00\x00\x00\x20\x00\x00\x00\x30\x07\x08\x05\xdc"
	"\x00\x00\x00\x40\x00\x00\x00\x50\x00\x00\x00\x01\x00\x00\x00\x60\x00\x00\x00\x70"
	/* leg 1 */
	"\x04\x00\x00\x00\x11\x00\x00\x00\x21\x00\x00\x00\x31\x08\x07\x05\xdc"
	"\x00\x00\x00\x41\x00\x00\x00\x51\x00\x00\x00\x01\x00\x00\x00\x61\x00\x00\x00\x71"
	/* the guard */
	"\x00\x00\x00\x80\x00\x00\x00\x81"
	/* the record */
	"\x00\x00\x00\x90\x00\x00\x00\x00\x00\x00\x00\x91\x00\x00\x00\x92\x00\x00\x00\x93"
	"\x00\x00\x00\x00\x00\x00\x00\x94\x02\x00\x00\x02"
	"db"
	/* a failed try */
	"\x00\x00\x00\x00\x01\x04\x0a\x00\x00\x08\x00\x50\x01\x00\x6e";

static struct lb_tcp_copy flow(void)
{
	struct lb_tcp_copy c = {
		.g = {.rule_hash = 0x90, .connect_us = 0x92, .tries = 2},
		.age_us = 0x91,
		.idle_ms = {0x70, 0x71},
		.answered = true,
		.answer_us = 0x94,
		.failed = {1, 0, {{.failure = LB_TRY_TIMEOUT, .error = 110}}},
		.sni = "db",
	};

	for (uint32_t i = 0; i < 2; i++)
		c.g.leg[i] = (struct lb_graft_leg){
			.saddr = {inet_addr(i ? "192.0.2.10" : "10.0.0.101")},
			.daddr = {inet_addr(i ? "192.0.2.9" : "10.0.0.7")},
			.sport = htons(i ? 443 : 30000),
			.dport = htons(i ? 4000 : 80),
			.seq_shift = 0x10 + i,
			.ack_shift = -(0x11 - i),
			.ts_shift = 0x20 + i,
			.ts_clock = 0x30 + i,
			.wscale_in = (uint8_t)(7 + i),
			.wscale_out = (uint8_t)(8 - i),
			.fixed = LB_GRAFT_TIMESTAMPS,
			.mtu = 1500,
			.seq_end = 0x40 + i,
			.ack_max = 0x50 + i,
			.bytes = 0x100000060 + i,
		};
	c.g.leg[0].flags = LB_GRAFT_FIN | LB_GRAFT_BEGAN_AS_NAT;
	c.g.leg[0].fin_end = 0x41;
	c.g.leg[1].start.connected_us = 0x93;
	c.g.leg[1].flags = LB_GRAFT_GUARDED;
	*LB_GRAFT_COOKIE(&c.g.leg[0]) = (struct lb_graft_cookie){0x80, 0x81};
	assert_int_equal(lb_addr_parse("10.0.0.8:80", &c.failed.all[0].addr), 0);
	return c;
}

static struct lb_copy encode(const struct lb_tcp_copy *c)
{
	struct lb_copy copy = {.id = 1};

	lb_tcp_copy_encode(c, &copy);
	return copy;
}

static void version_1_keeps_its_bytes(void **state)
{
	struct lb_tcp_copy c = flow(), here = c, back;
	struct lb_copy copy;

	here.g.leg[0].ifindex = here.g.leg[1].edge = 9;
	here.g.leg[0].flags |= LB_GRAFT_TRACKED | LB_GRAFT_HOP_MASK | LB_GRAFT_RST;
	here.g.leg[1].flags |= LB_GRAFT_AT_TC | LB_GRAFT_UNCLAIMED;
	copy = encode(&here);
	assert_int_equal(copy.len, sizeof(version_1) - 1);
	assert_memory_equal(copy.bytes, version_1, copy.len);
	assert_int_equal(lb_tcp_copy_decode(&copy, &back), 0);
	assert_memory_equal(&back.g, &c.g, sizeof(c.g));
	assert_memory_equal(&back.failed, &c.failed, sizeof(c.failed));
}

static void the_largest_flow_fits_with_fewer_failed_tries(void **state)
{
	struct lb_tcp_copy c = flow(), back;
	struct lb_copy copy;

	c.g.leg[0].fixed = c.g.leg[1].fixed = LB_GRAFT_IPV6;
	c.g.leg[0].start.named_version = 6;
	c.g.client[3] = c.g.leg[0].start.named_port = 5;
	c.g.leg[1].flags |= LB_GRAFT_HEADER_V1 | LB_GRAFT_HEADER_PENDING;
	c.isn = 77;
	c.header = (struct lb_nat_header){{1, 2}, 3, 1, 104, 5, 1, .backend_first = 6};
	memset(c.sni, 'x', sizeof(c.sni) - 1);
	for (c.failed.count = 0; c.failed.count < LB_FAILED_TRIES_MAX; c.failed.count++)
		assert_int_equal(
			lb_addr_parse("[2001:db8::1]:80", &c.failed.all[c.failed.count].addr), 0);
	copy = encode(&c);
	assert_int_equal(lb_tcp_copy_decode(&copy, &back), 0);
	assert_memory_equal(&back.g, &c.g, sizeof(c.g));
	assert_memory_equal(&back.header, &c.header, sizeof(c.header));
	assert_int_equal(back.isn, 77);
	assert_string_equal(back.sni, c.sni);
	assert_in_range(back.failed.count, 1, LB_FAILED_TRIES_MAX - 1);
	assert_int_equal(back.failed.count + back.failed.more, LB_FAILED_TRIES_MAX);
}

static void later_members_are_ignored_and_missing_ones_refused(void **state)
{
	struct lb_tcp_copy c = flow();
	struct lb_copy copy = encode(&c);

	copy.bytes[1] |= 0x80;
	for (copy.len = 0; copy.len <= LB_COPY_BYTES_MAX + 1; copy.len++)
		assert_int_equal(lb_tcp_copy_decode(&copy, &c),
				 copy.len < sizeof(version_1) - 1 || copy.len > LB_COPY_BYTES_MAX
					 ? -EPROTO
					 : 0);
}

static void nonsense_is_refused(void **state)
{
	static const struct {
		size_t at;
		uint8_t value;
	} wrong[] = {
		{0, 2},     /* another version */
		{7, 0},     /* the backend's port is 0 */
		{10, 2},    /* a FIN is acknowledged that was not sent */
		{23, 15},   /* the window scale */
		{35, 0xff}, /* the bytes */
		{47, 0x24}, /* a header of no version is pending */
		{96, 0xff}, /* the age */
		{122, 5},   /* the family of a named client */
		{124, 0},   /* within the name */
		{130, 9},   /* the number of failed tries */
		{131, 5},   /* the family of one */
	};
	struct lb_tcp_copy c = flow();
	const struct lb_copy good = encode(&c);
	struct lb_copy copy;

	for (size_t i = 0; i < LB_ARRAY_SIZE(wrong); i++) {
		copy = good;
		copy.bytes[wrong[i].at] = wrong[i].value;
		assert_int_equal(lb_tcp_copy_decode(&copy, &c), -EPROTO);
	}
	copy = good;
	copy.source[0] = 1;
	assert_int_equal(lb_tcp_copy_decode(&copy, &c), -EPROTO);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(version_1_keeps_its_bytes),
		cmocka_unit_test(the_largest_flow_fits_with_fewer_failed_tries),
		cmocka_unit_test(later_members_are_ignored_and_missing_ones_refused),
		cmocka_unit_test(nonsense_is_refused),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
