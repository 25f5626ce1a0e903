/* SPDX-License-Identifier: MIT */
/*
 * The flow tables of two shards inherit more flows than the kernel's table has room for at first,
 * and forget them again. LB_FLOWS=100000 sets their number.
 */
#include "backend/source/ports.h"
#include "base/clock.h"
#include "graft.h"
#include "tcp/table/copy_format.h"
#include "tcp/table/table.h"

#define SHARDS 2u

static struct lb_flow_table *tables[SHARDS];
static struct lb_grafts *all;

static struct lb_copy copy_of(uint32_t n)
{
	struct lb_tcp_copy c = {};
	struct lb_copy copy;

	for (unsigned int i = 0; i < 2; i++) {
		struct lb_graft_leg *out = &c.g.leg[i];

		out->saddr[0] = inet_addr("10.9.0.1");
		out->daddr[0] = htonl((i ? 0xac100002 : 0x0a090064) + n / 20000);
		*(i ? &out->dport : &out->sport) = htons((uint16_t)(30000 + n % 20000));
		*(i ? &out->sport : &out->dport) = htons(80);
		out->mtu = 1500;
	}
	lb_tcp_copy_encode(&c, &copy);
	copy.id = n + 1;
	copy.taken_ns = (int64_t)lb_clock_ns();
	return copy;
}

/* Offers the copy to each shard in turn, and does the main thread's work while it has to wait. */
static void offer(uint32_t n, bool inherit)
{
	const struct lb_copy copy = copy_of(n);
	int err = -EXDEV;

	for (uint32_t i = n; err && i < n + 2 * SHARDS; i++) {
		struct lb_flow_store *store = lb_flow_table_store(tables[i % SHARDS]);

		err = (inherit ? store->ops->inherit : store->ops->forget)(store, &copy);
		if (err == -EAGAIN)
			lb_grafts_grow(all);
		else if (err)
			assert_int_equal(err, -EXDEV);
	}
	assert_int_equal(err, 0);
}

static void offer_all(uint32_t flows, bool inherit, const char *what)
{
	const clock_t begun = clock();

	for (uint32_t n = 0; n < flows; n++)
		offer(n, inherit);
	print_message("%u flows %s in %.2f s of CPU time\n", flows, what,
		      (double)(clock() - begun) / CLOCKS_PER_SEC);
}

static void the_table_grows_for_inherited_flows(void **state)
{
	const uint32_t flows = (uint32_t)strtoul(getenv("LB_FLOWS") ?: "20000", NULL, 10);
	const struct lb_graft_config config = {.port_min = 30000, .port_max = 50000};
	struct lb_graft_table_opts large = opts;
	struct lb_graft_table_report report;
	struct lb_account account = {};
	struct lb_port_pool *ports;
	struct lb_graft_table *t;

	sandbox_required();
	sandbox_run("ip route add default via 10.9.0.2");
	large.entries = 1u << 18;
	t = open_as(&large, &report);
	assert_int_equal(lb_graft_table_attach(t, NULL, 0), 0);
	assert_int_equal(lb_port_pool_new(&ports) ?: lb_loop_new(&account.loop), 0);
	assert_int_equal(lb_grafts_new(&all, t, &config), 0);
	for (uint32_t i = 0; i < SHARDS; i++) {
		const struct lb_flow_table_opts o = {&account, all, {i, SHARDS}, .ports = ports};

		assert_int_equal(lb_flow_table_new(&tables[i], &o), 0);
	}
	assert_true(lb_graft_table_entries_made(t) < flows);
	offer_all(flows, true, "inherited");
	assert_int_equal(all->kept, flows);
	offer_all(flows, true, "merged");
	assert_int_equal(all->kept, flows);
	offer_all(flows, false, "forgotten");
	assert_int_equal(all->kept + account.ends.all + lb_port_pool_count(ports), 0);
	assert_int_equal(lb_grafts_count_unused(all), lb_graft_table_entries_made(t));
	for (uint32_t i = 0; i < SHARDS; i++)
		lb_flow_table_free(&tables[i]);
	lb_grafts_free(&all);
	lb_loop_free(account.loop);
	lb_port_pool_free(&ports);
	lb_graft_table_close(t, false);
}

int main(void)
{
	const struct CMUnitTest tests[] = {with_net(the_table_grows_for_inherited_flows)};

	return cmocka_run_group_tests(tests, sandbox_enter, NULL);
}
