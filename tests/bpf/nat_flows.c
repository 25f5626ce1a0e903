/* SPDX-License-Identifier: MIT */
/* The daemon's side of the path `nat` with the real programs: who has a flow, and who logs it. */
#include "tcp/nat/flows.h"

#include "backend/balance/select.h"
#include "backend/source/ports.h"
#include "base/hash.h"
#include "tc_nat.h"
#include "tcp/table/table.h"

#define LISTEN_RULE (&daemon_.rules[RULE])

static struct {
	struct lb_account account;
	struct lb_flow_table *table;
	struct lb_counters counters[RULE + 1];
	struct lb_rule_config config;
	struct lb_backend_config backend_config;
	struct lb_backend backend, *set[1];
	struct lb_pool pool;
	struct lb_rule rules[RULE + 1];
	struct lb_port_pool *ports;
	struct lb_grafts *grafts;
	struct lb_nat_backends *backends;
	struct lb_nat_flows *flows;
	struct lb_nat_shard *shard;
	struct lb_timer patience;
	char line[LB_FLOW_LINE_MAX];
} daemon_;

static void on_line(struct lb_account *a, const char *line, size_t len)
{
	memcpy(daemon_.line, line, len);
	daemon_.line[len] = '\0';
	lb_loop_stop(a->loop);
}

static void on_patience(struct lb_timer *t)
{
	lb_loop_stop(daemon_.account.loop);
}

/* Runs the daemon's loop until it has logged a flow. Returns the line; "" after five seconds. */
static const char *next_line(void)
{
	daemon_.line[0] = '\0';
	lb_timer_init(&daemon_.patience, on_patience);
	lb_timer_start(daemon_.account.loop, &daemon_.patience, 5000);
	assert_int_equal(lb_loop_run(daemon_.account.loop), 0);
	lb_timer_stop(daemon_.account.loop, &daemon_.patience);
	return daemon_.line;
}

static int daemon_start(void **state)
{
	const struct lb_graft_config config = {.port_min = 30000, .port_max = 31000};
	struct lb_flow_table_opts opts = {.shard.count = 1,
					  .account = &daemon_.account,
					  .rules = daemon_.rules,
					  .rules_count = RULE + 1};
	struct end at = backend(false, 0);
	uint32_t index;

	if (nat_reset(state) || sandbox_missing[0])
		return 0;
	memset(&daemon_, 0, sizeof(daemon_));
	daemon_.config.name = (char *)"web";
	daemon_.backend_config.addr = (char *)"first.example:8080";
	daemon_.backend = (struct lb_backend){.config = &daemon_.backend_config,
					      .addr = addr_of(false, &at),
					      .pool = &daemon_.pool,
					      .id = 1,
					      .weight = LB_WEIGHT_UNIT,
					      .holders = 1};
	daemon_.set[0] = &daemon_.backend;
	daemon_.pool = (struct lb_pool){.backends = daemon_.set, .count = 1};
	pthread_mutex_init(&daemon_.pool.lock, NULL);
	lb_list_init(&daemon_.pool.left);
	lb_list_init(&daemon_.pool.entries);
	*LISTEN_RULE = (struct lb_rule){
		.config = &daemon_.config, .id = 7, .index = RULE, .pool = &daemon_.pool};
	assert_int_equal(lb_select_new(&LISTEN_RULE->select, &daemon_.pool, 0), 0);
	rule_open(false);
	lb_nat_rule(nat, RULE)->name_hash = lb_hash_name("web");
	assert_int_equal(lb_nat_set_picks(nat, RULE, &(uint32_t){0}, 1), 0);
	assert_int_equal(lb_port_pool_new(&daemon_.ports), 0);
	assert_int_equal(lb_grafts_new(&daemon_.grafts, table, &config), 0);
	assert_int_equal(lb_loop_new(&daemon_.account.loop), 0);
	opts.grafts = daemon_.grafts;
	daemon_.account.counters = daemon_.counters;
	daemon_.account.log_line = on_line;
	opts.ports = daemon_.ports;
	assert_int_equal(lb_nat_backends_new(&daemon_.backends, nat), 0);
	assert_int_equal(lb_nat_flows_new(&daemon_.flows, nat, daemon_.backends, daemon_.grafts),
			 0);
	assert_int_equal(
		lb_nat_backends_add(daemon_.backends, LISTEN_RULE, &daemon_.backend, &index), 0);
	assert_int_equal(index, 0);
	daemon_.shard = lb_nat_flows_shard(daemon_.flows, opts.shard, &daemon_.account, NULL);
	opts.source = lb_nat_shard_source(daemon_.shard);
	assert_int_equal(lb_flow_table_new(&daemon_.table, &opts), 0);
	lb_nat_shard_start(daemon_.shard, daemon_.table);
	lb_nat_shard_serve(daemon_.shard);
	return 0;
}

static int daemon_stop(void **state)
{
	if (sandbox_missing[0])
		return 0;
	lb_nat_shard_stop(daemon_.shard);
	lb_flow_table_free(&daemon_.table);
	lb_nat_flows_free(&daemon_.flows);
	lb_nat_backends_free(&daemon_.backends);
	lb_grafts_free(&daemon_.grafts);
	lb_port_pool_free(&daemon_.ports);
	lb_select_free(&LISTEN_RULE->select);
	lb_loop_free(daemon_.account.loop);
	return 0;
}

/* A flow, seen from its peers: the next number of each, and how much the program adds. */
struct talk {
	struct segment syn, out;
	uint32_t client, backend, shift;
};

static void client_sends(struct talk *t, uint8_t flags, size_t payload)
{
	struct segment s = t->syn;

	s.opt.n = 0;
	s.seq = t->client;
	s.ack = t->backend;
	s.flags = flags;
	s.payload = payload;
	(void)forward(&s);
	t->client += (uint32_t)payload + !!(flags & FIN);
}

static void backend_sends(struct talk *t, uint8_t flags, size_t payload)
{
	struct segment s = answer_to(&t->out, flags, t->backend);

	s.ack = t->client + t->shift;
	s.payload = payload;
	(void)forward(&s);
	t->backend += (uint32_t)payload + !!(flags & FIN);
}

static struct talk connect_client(void)
{
	struct talk t = {.syn = syn_of(false, 40000)};
	struct segment back;

	t.syn.opt.n = 0;
	t.out = forward(&t.syn);
	back = answer_to(&t.out, SYN | ACK, 7000);
	(void)forward(&back);
	t.client = t.syn.seq + 1;
	t.backend = 7001;
	t.shift = t.out.seq - t.syn.seq;
	client_sends(&t, ACK, 0);
	client_sends(&t, ACK, 100);
	backend_sends(&t, ACK, 300);
	return t;
}

static void close_flow(struct talk *t)
{
	client_sends(t, FIN | ACK, 0);
	backend_sends(t, FIN | ACK, 0);
	client_sends(t, ACK, 0);
}

static void a_short_flow_is_logged_from_its_record(void **state)
{
	struct talk t;

	sandbox_required();
	t = connect_client();
	assert_int_equal(lb_nat_backend(nat, 0)->flows, 1);
	close_flow(&t);
	assert_int_equal(lb_nat_backend(nat, 0)->flows, 0);
	assert_non_null(strstr(next_line(), " rule=web client=10.0.0.2:40000 "
					    "backend=first.example:8080 carrier=nat why=none "
					    "reason=done up=100 down=300 "));
	assert_int_equal(daemon_.counters[RULE].connections, 1);
	assert_int_equal(daemon_.backend.active, 0);
}

static void a_flow_that_was_taken_over_is_logged_once_by_the_flow_table(void **state)
{
	struct talk t;
	uint32_t pair;

	sandbox_required();
	t = connect_client();
	pair = lb_flow_table_next(daemon_.table, 0, PAIRS);
	assert_int_not_equal(pair, PAIRS);
	assert_int_equal(lb_nat_backend(nat, 0)->flows, 0);
	assert_int_equal(lb_nat_backend(nat, 0)->half, 0);
	assert_int_equal(daemon_.backend.active, 1);
	client_sends(&t, ACK, 11);
	close_flow(&t);
	assert_non_null(strstr(next_line(), " backend=first.example:8080 carrier=nat why=none "
					    "reason=done up=111 down=300 "));
	assert_int_equal(daemon_.counters[RULE].connections, 1);
	assert_int_equal(daemon_.counters[RULE].ends[LB_REASON_DONE], 1);
	assert_int_equal(daemon_.backend.active, 0);
	/* The program gets the entry back when the flow has lingered, and frees it. */
	assert_string_equal(next_line(), "");
	assert_int_equal(lb_graft_table_entry(table, pair)->stage, LB_GRAFT_FREE);
	assert_int_equal(lb_graft_table_entry(table, pair)->owner, LB_GRAFT_BY_PROGRAM);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test_setup_teardown(a_short_flow_is_logged_from_its_record,
						daemon_start, daemon_stop),
		cmocka_unit_test_setup_teardown(
			a_flow_that_was_taken_over_is_logged_once_by_the_flow_table, daemon_start,
			daemon_stop),
	};

	return cmocka_run_group_tests(tests, nat_setup, nat_teardown);
}
