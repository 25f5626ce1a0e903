/* SPDX-License-Identifier: MIT */
/* Nodes that announce their UDP flows, over a network that loses, doubles and reorders messages. */
#include "cluster/passing/conversations.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "base/cleanup.h"
#include "cluster/member.h"

#define NODES_MAX (LB_FILTER_PEERS + 1)
#define SECOND    (1000 / LB_CONVERSATIONS_TICK_MS) /* in ticks */
#define UNDER_WAY 16384u
#define FLOWS_MAX 300000u

/* Its id is its index plus 1. */
struct node {
	struct lb_conversations *c; /* NULL: no daemon runs */
	struct lb_filter_bucket *buckets;
	uint32_t bits;
	uint64_t peers[LB_FILTER_PEERS];
	uint64_t *flows;
	uint32_t count;
	uint32_t sent, sent_in_tick, sent_to[NODES_MAX];
	uint64_t sent_bytes;
};

struct message {
	uint32_t from, to, due;
	size_t len;
	uint8_t bytes[LB_CONVERSATIONS_MESSAGE_MAX];
};

static struct {
	struct node nodes[NODES_MAX];
	uint32_t count, tick;
	uint64_t random;
	uint32_t loss_percent, double_percent, delay_ticks;
	struct message *under_way;
	uint32_t under_way_count;
} net;

static uint64_t draw(uint64_t below)
{
	return lb_hash_mix(++net.random) % below;
}

static uint64_t draw_hash(void)
{
	return draw(1ull << LB_FILTER_HASH_BITS);
}

static uint64_t id_of(const struct node *n)
{
	return (uint64_t)(n - net.nodes) + 1;
}

static void say(void *arg, uint64_t id, const uint8_t *bytes, size_t len)
{
	struct node *n = arg;

	assert_true(len <= lb_member_section_max());
	assert_true(++n->sent_in_tick <= LB_CONVERSATIONS_TICK_MESSAGES);
	assert_true(++n->sent_to[id - 1] <= 12);
	n->sent++;
	n->sent_bytes += len;
	if (draw(100) < net.loss_percent)
		return;
	for (int copies = draw(100) < net.double_percent ? 2 : 1; copies--;) {
		struct message *m = &net.under_way[net.under_way_count++];

		assert_true(net.under_way_count < UNDER_WAY);
		m->from = (uint32_t)id_of(n);
		m->to = (uint32_t)id - 1;
		m->due = net.tick + (uint32_t)draw(net.delay_ticks + 1);
		m->len = len;
		memcpy(m->bytes, bytes, len);
	}
}

static void deliver(void)
{
	uint32_t kept = 0;

	for (struct message *m = net.under_way; m < net.under_way + net.under_way_count; m++) {
		struct lb_conversations *c = net.nodes[m->to].c;
		int err = 0;

		if (m->due > net.tick)
			net.under_way[kept++] = *m;
		else if (c)
			err = lb_conversations_receive(c, m->from, m->bytes, m->len);
		assert_true(!err || err == -ENOENT);
	}
	net.under_way_count = kept;
}

static void run(uint32_t ticks)
{
	while (ticks--) {
		net.tick++;
		for (struct node *n = net.nodes; n < net.nodes + net.count; n++) {
			n->sent_in_tick = 0;
			memset(n->sent_to, 0, sizeof(n->sent_to));
			/* Each node has a clock of its own. */
			if (n->c)
				lb_conversations_tick(
					n->c, (uint64_t)net.tick * LB_CONVERSATIONS_TICK_MS +
						      id_of(n) * 1234567);
		}
		deliver();
	}
}

static void set_peer(struct node *n, uint32_t slot, uint64_t id)
{
	n->peers[slot] = id;
	if (n->c)
		lb_conversations_set_peer(n->c, slot, id);
}

/* Starts a daemon with the flows, the peers and the filter that the node has. */
static void start(struct node *n)
{
	lb_conversations_free(&n->c);
	assert_int_equal(lb_conversations_new(&n->c, say, n), 0);
	for (uint32_t slot = 0; slot < LB_FILTER_PEERS; slot++)
		lb_conversations_set_peer(n->c, slot, n->peers[slot]);
	if (n->buckets)
		lb_conversations_set_filter(n->c, n->buckets, n->bits);
	for (uint32_t i = 0; i < n->count; i++)
		lb_announced_add(lb_conversations_own(n->c), n->flows[i]);
}

static void reboot(struct node *n)
{
	memset(n->buckets, 0, sizeof(*n->buckets) << n->bits);
	n->count = 0;
	start(n);
}

static uint64_t begin_flow(struct node *n, uint64_t hash)
{
	assert_true(n->count < FLOWS_MAX);
	n->flows[n->count++] = hash;
	lb_announced_add(lb_conversations_own(n->c), hash);
	return hash;
}

static void begin_flows(struct node *n, uint32_t count)
{
	while (count--)
		begin_flow(n, draw_hash());
}

static void end_flows(struct node *n, uint32_t count)
{
	while (count-- && n->count) {
		uint64_t *flow = &n->flows[draw(n->count)];

		lb_announced_remove(lb_conversations_own(n->c), *flow);
		*flow = n->flows[--n->count];
	}
}

/* Makes <count> nodes that know each other. The first <filters> have a filter, of several sizes. */
static void begin(uint64_t seed, uint32_t count, uint32_t filters, uint32_t bits)
{
	memset(&net, 0, sizeof(net));
	net.random = seed << 40;
	net.count = count;
	net.under_way = calloc(UNDER_WAY, sizeof(*net.under_way));
	assert_non_null(net.under_way);
	for (uint32_t i = 0; i < count; i++) {
		struct node *n = &net.nodes[i];

		n->bits = bits + i % 2;
		n->buckets = i < filters ? calloc(1u << n->bits, sizeof(*n->buckets)) : NULL;
		n->flows = calloc(FLOWS_MAX, sizeof(*n->flows));
		assert_non_null(n->flows);
		for (uint32_t j = 1; j < count; j++)
			n->peers[j - 1] = (i + j) % count + 1;
		start(n);
	}
	run(2);
}

static int end(void **state)
{
	for (struct node *n = net.nodes; n < net.nodes + net.count; n++) {
		lb_conversations_free(&n->c);
		free(n->buckets);
		free(n->flows);
	}
	free(net.under_way);
	return 0;
}

/* What the program of <n> gets. */
static uint32_t peers_of(const struct node *n, uint64_t hash)
{
	return lb_filter_peers(&n->buckets[lb_filter_bucket_of(hash, n->bits)], hash);
}

/* How many flows of its peers the filter of <n> lacks. */
static uint32_t count_missing(const struct node *n)
{
	uint32_t missing = 0;

	for (uint32_t slot = 0; slot < LB_FILTER_PEERS; slot++) {
		const struct node *peer = n->peers[slot] ? &net.nodes[n->peers[slot] - 1] : NULL;

		for (uint32_t i = 0; peer && i < peer->count; i++)
			missing += !(peers_of(n, peer->flows[i]) >> slot & 1);
	}
	return missing;
}

/* The filter of <n> has the flows of its peers, and nothing else. */
static void assert_exact(const struct node *n)
{
	uint32_t slots = 0, flows = 0;

	assert_int_equal(count_missing(n), 0);
	for (const struct lb_filter_bucket *b = n->buckets; b < n->buckets + (1u << n->bits); b++) {
		assert_int_equal(b->overflowed, 0);
		for (uint32_t i = 0; i < LB_FILTER_SLOTS; i++)
			slots += b->slot[i] != 0;
	}
	for (uint32_t slot = 0; slot < LB_FILTER_PEERS; slot++)
		flows += n->peers[slot] ? net.nodes[n->peers[slot] - 1].count : 0;
	assert_int_equal(slots, flows);
	assert_int_equal(lb_conversations_awaited(n->c), 0);
}

static void the_next_tick_tells_of_a_flow_and_of_its_end(void **state)
{
	struct node *a = &net.nodes[0], *b = &net.nodes[1];
	uint64_t hash;

	begin(1, 3, 3, LB_FILTER_BITS_MIN);
	hash = begin_flow(b, draw_hash());
	run(1);
	assert_int_equal(peers_of(a, hash), 1 << 0);
	assert_int_equal(peers_of(&net.nodes[2], hash), 1 << 1);
	assert_int_equal(peers_of(a, hash ^ 1), 0);
	/* Two flows may have one hash. */
	begin_flow(b, hash);
	end_flows(b, 1);
	run(1);
	assert_int_equal(peers_of(a, hash), 1 << 0);
	end_flows(b, 1);
	run(1);
	assert_exact(a);
}

static void lost_updates_come_a_tick_later_or_with_the_next_summary(void **state)
{
	begin(2, 2, 2, LB_FILTER_BITS_MIN);
	for (uint32_t lost = 1; lost <= 2; lost++) {
		begin_flows(&net.nodes[1], 10);
		net.loss_percent = 100;
		run(lost);
		net.loss_percent = 0;
		assert_int_equal(count_missing(&net.nodes[0]), 10);
		run(lost == 1 ? 1 : SECOND + 2);
		assert_exact(&net.nodes[0]);
	}
}

static void idle_nodes_send_one_message_a_second_to_each_peer(void **state)
{
	begin(3, 3, 3, LB_FILTER_BITS_MIN);
	begin_flows(&net.nodes[0], 5000);
	run(2 * SECOND);
	net.nodes[0].sent = 0;
	run(10 * SECOND);
	assert_int_equal(net.nodes[0].sent, 2 * 10);
}

static void new_daemons_leave_no_gap_and_send_no_flow_again(void **state)
{
	struct node *a = &net.nodes[0], *b = &net.nodes[1];

	begin(4, 2, 2, LB_FILTER_BITS_MIN);
	begin_flows(b, 40000);
	run(5 * SECOND);
	for (struct node *n = a; n <= b; n++) {
		b->sent = 0;
		start(n);
		for (uint32_t i = 0; i < 5; i++) {
			run(1);
			assert_int_equal(count_missing(a), 0);
		}
		assert_exact(a);
		assert_in_range(b->sent, 1, 3);
	}
}

static void a_rebooted_node_has_a_full_default_table_within_4_s(void **state)
{
	struct node *a = &net.nodes[0], *b = &net.nodes[1];

	begin(5, 2, 1, lb_filter_bits_for(8 * 262144));
	begin_flows(b, 262144);
	start(b);
	reboot(a);
	run(SECOND);
	assert_int_equal(lb_conversations_awaited(a->c), 1);
	run(3 * SECOND);
	assert_exact(a);
}

static void a_slot_keeps_nothing_of_its_previous_peer(void **state)
{
	struct node *a = &net.nodes[0];
	uint64_t hash;

	begin(6, 3, 1, LB_FILTER_BITS_MIN);
	hash = begin_flow(&net.nodes[1], draw_hash());
	begin_flows(&net.nodes[2], 100);
	run(1);
	set_peer(a, 1, 0);
	set_peer(a, 0, 3);
	assert_int_equal(peers_of(a, hash), 0);
	assert_int_equal(lb_conversations_awaited(a->c), 1);
	run(SECOND / 2);
	assert_exact(a);
	/* Nor if the peer has gone between two daemons. */
	a->peers[0] = 0;
	start(a);
	assert_exact(a);
}

static void held_keys_are_announced_until_their_release(void **state)
{
	struct node *a = &net.nodes[0], *b = &net.nodes[1];
	uint64_t renewed, inherited, dropped;
	struct lb_announced *own;

	begin(7, 2, 1, LB_FILTER_BITS_MIN);
	own = lb_conversations_own(b->c);
	lb_announced_hold(own, renewed = draw_hash());
	lb_announced_hold(own, inherited = draw_hash());
	lb_announced_hold(own, dropped = draw_hash());
	lb_announced_hold(own, dropped);
	run(1);
	assert_true(peers_of(a, renewed) && peers_of(a, inherited) && peers_of(a, dropped));
	lb_announced_release(own);
	lb_announced_hold(own, renewed);
	begin_flow(b, inherited);
	run(1);
	assert_true(peers_of(a, renewed) && peers_of(a, inherited) && !peers_of(a, dropped));
	lb_announced_release(own);
	run(1);
	assert_exact(a);
}

/* With 100 they overflow the receiver's bucket, and with 1000 the sender's page too. */
static void flows_that_aim_at_one_bucket_hide_no_other_and_leave_no_trace(void **state)
{
	struct node *a = &net.nodes[0], *b = &net.nodes[1];

	begin(8, 2, 1, LB_FILTER_BITS_MIN + 2);
	for (uint32_t count = 100; count <= 1000; count *= 10) {
		for (uint32_t low = 0; low < count; low++)
			begin_flow(b, lb_hash_at(77, low));
		begin_flow(b, lb_hash_at(77, LB_FILTER_LOW_MASK));
		run(3);
		assert_int_equal(count_missing(a), 0);
		assert_int_equal(peers_of(a, lb_hash_at(78, 0)), 0);
		start(a);
		run(2 * SECOND);
		assert_int_equal(count_missing(a), 0);
		assert_int_equal(lb_conversations_awaited(a->c), 0);
		end_flows(b, b->count);
		run(2 * SECOND);
		assert_exact(a);
	}
}

/* The figures of lb/passing_filter.h. */
static void few_new_clients_are_taken_for_a_peers(void **state)
{
	static const struct {
		uint32_t load, least, most; /* of a million */
	} rows[] = {{4, 0, 200}, {8, 6000, 10000}};
	struct node *a = &net.nodes[0], *b = &net.nodes[1];

	begin(9, 2, 1, LB_FILTER_BITS_MIN);
	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++) {
		uint32_t hits = 0;

		begin_flows(b, (rows[i].load << a->bits) - b->count);
		run(5 * SECOND);
		assert_int_equal(count_missing(a), 0);
		for (uint32_t j = 0; j < 1000000; j++)
			hits += peers_of(a, draw_hash()) != 0;
		assert_in_range(hits, rows[i].least, rows[i].most);
	}
}

/* say() checks the bounds of each tick. */
static void with_32_peers_a_flood_is_bounded_and_leaves_no_difference(void **state)
{
	struct node *a = &net.nodes[0], *b = &net.nodes[1];

	begin(10, NODES_MAX, 1, LB_FILTER_BITS_MIN + 2);
	begin_flows(b, 50000);
	for (uint32_t i = 0; i < SECOND; i++) {
		begin_flows(b, 100000 / SECOND);
		end_flows(b, 100000 / SECOND);
		run(1);
	}
	run(8 * SECOND);
	assert_exact(a);
}

static void with_32_peers_2000_flows_a_second_take_one_message_a_tick(void **state)
{
	struct node *a = &net.nodes[0], *b = &net.nodes[1];

	begin(11, NODES_MAX, 1, LB_FILTER_BITS_MIN);
	begin_flows(b, 200);
	run(SECOND);
	b->sent = 0;
	for (uint32_t i = 0; i < SECOND; i++) {
		end_flows(b, 2000 / SECOND);
		begin_flows(b, 2000 / SECOND);
		run(1);
		assert_int_equal(count_missing(a), 0);
	}
	assert_int_equal(b->sent, LB_FILTER_PEERS * (SECOND + 1));
}

/* Gives the peer in a slot another one, or leaves it out until the next time. */
static void move_peer(struct node *n, uint64_t id, bool back)
{
	uint32_t to = (uint32_t)draw(LB_FILTER_PEERS);

	for (uint32_t slot = 0; slot < LB_FILTER_PEERS; slot++)
		if (n->peers[slot] == id)
			set_peer(n, slot, 0);
	while (n->peers[to])
		to = (to + 1) % LB_FILTER_PEERS;
	if (back && id != id_of(n))
		set_peer(n, to, id);
}

static void disturb(struct node *n)
{
	uint64_t what = draw(400);

	if (what == 0)
		reboot(n);
	else if (what == 1)
		lb_conversations_free(&n->c);
	else if (what < 4 || (!n->c && what < 20))
		start(n);
	else if (what < 8)
		move_peer(n, draw(net.count) + 1, what < 7);
	else if (n->c && what < 12)
		lb_announced_hold(lb_conversations_own(n->c), draw_hash());
	else if (n->c && what < 200)
		begin_flows(n, (uint32_t)draw(what == 12 ? 3000 : 30));
	else if (n->c)
		end_flows(n, (uint32_t)draw(30));
}

static void filters_become_exact_after_losses_restarts_and_new_slots(void **state)
{
	for (uint64_t seed = 100; seed < 108; seed++) {
		begin(seed, 4, 4, LB_FILTER_BITS_MIN);
		net.loss_percent = seed % 2 ? 5 : 30;
		net.double_percent = 5;
		net.delay_ticks = 4;
		for (uint32_t i = 0; i < 20 * SECOND; i++) {
			disturb(&net.nodes[draw(net.count)]);
			run(1);
		}
		for (struct node *n = net.nodes; n < net.nodes + net.count; n++) {
			if (!n->c)
				start(n);
			lb_announced_release(lb_conversations_own(n->c));
			for (uint64_t id = 1; id <= net.count; id++)
				move_peer(n, id, true);
		}
		net.loss_percent = 5;
		run(10 * SECOND);
		for (const struct node *n = net.nodes; n < net.nodes + net.count; n++)
			assert_exact(n);
		end(state);
	}
}

static void a_bad_message_has_no_effect(void **state)
{
	static const struct {
		int err;
		size_t len;
		uint8_t bytes[20];
	} rows[] = {
		{-EBADMSG, 0, {}},
		{-EBADMSG, 3, {1, 1, 0}},
		{-EBADMSG, 6, {1, 2}},
		{-EBADMSG, 4, {1, 3, 128, 0}},
		{-EBADMSG, 14, {1, 3, 0, 2, 5, 0, 0, 0, 1, 5, 0, 0, 0, 1}},
		{-EBADMSG, 6, {1, 4, 64, 0, 0, 0}},
		{-EBADMSG, 10, {1, 4, 0, 0, 0, 1, 4, 0, 0, 1}},
		{-EBADMSG, 14, {1, 4, 0, 0, 0, 2, 0, 0, 0, 9, 0, 0, 0, 9}},
		{-EBADMSG, 9, {1, 5, 1, 0, 0, 0, 0, 9, 1}},
		{-EBADMSG, 14, {1, 5, 1, 0, 0, 0, 0, 9, 2, 0, 0, 0, 0, 9}},
		{-EPROTONOSUPPORT, 8, {2, 5, 1, 0, 0, 0, 0, 9}},
		{-EPROTONOSUPPORT, 2, {1, 0}},
		{-EPROTONOSUPPORT, 2, {1, 6}},
	};
	static const uint8_t good[] = {1, 5, 1, 0, 0, 0, 0, 9};
	struct node *a = &net.nodes[0];

	begin(12, 2, 1, LB_FILTER_BITS_MIN);
	for (size_t i = 0; i < LB_ARRAY_SIZE(rows); i++)
		assert_int_equal(lb_conversations_receive(a->c, 2, rows[i].bytes, rows[i].len),
				 rows[i].err);
	assert_int_equal(lb_conversations_receive(a->c, 3, good, sizeof(good)), -ENOENT);
	assert_int_equal(lb_conversations_receive(a->c, 0, good, sizeof(good)), -ENOENT);
	assert_exact(a);
	assert_int_equal(lb_conversations_receive(a->c, 2, good, sizeof(good)), 0);
	assert_int_equal(peers_of(a, 9), 1);
}

int main(void)
{
#define TEST(name) cmocka_unit_test_teardown(name, end)
	const struct CMUnitTest tests[] = {
		TEST(the_next_tick_tells_of_a_flow_and_of_its_end),
		TEST(lost_updates_come_a_tick_later_or_with_the_next_summary),
		TEST(idle_nodes_send_one_message_a_second_to_each_peer),
		TEST(new_daemons_leave_no_gap_and_send_no_flow_again),
		TEST(a_rebooted_node_has_a_full_default_table_within_4_s),
		TEST(a_slot_keeps_nothing_of_its_previous_peer),
		TEST(held_keys_are_announced_until_their_release),
		TEST(flows_that_aim_at_one_bucket_hide_no_other_and_leave_no_trace),
		TEST(few_new_clients_are_taken_for_a_peers),
		TEST(with_32_peers_a_flood_is_bounded_and_leaves_no_difference),
		TEST(with_32_peers_2000_flows_a_second_take_one_message_a_tick),
		cmocka_unit_test(filters_become_exact_after_losses_restarts_and_new_slots),
		TEST(a_bad_message_has_no_effect),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
