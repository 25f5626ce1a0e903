/* SPDX-License-Identifier: MIT */
/* The ports are those of the host, so no test counts on a certain one being free. */
#include "udp/ports.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <unistd.h>

#include <cmocka.h>

#include "udp/copy/record.h"
#include "udp/copy/reserved.h"

#define ENTRIES 1024u
#define FIRST   61100u

static struct lb_udp_meta meta;
static struct lb_udp_bucket buckets[2 * ENTRIES / LB_UDP_BUCKET_LOAD];
static struct lb_udp_flow flows[ENTRIES];
static const struct lb_udp_table table = {&meta, buckets, flows};

static struct lb_loop *loop;
static struct lb_fd_budget fds;
static struct lb_udp_ports *ports;
static uint32_t readable;
static int history_fd;

static int setup(void **state)
{
	memset(&meta, 0, sizeof(meta));
	memset(buckets, 0, sizeof(buckets));
	memset(flows, 0, sizeof(flows));
	fds = (struct lb_fd_budget){.max = 400};
	readable = 0;
	history_fd = memfd_create("history", MFD_CLOEXEC);
	return lb_udp_table_format(&table, ENTRIES) || lb_loop_new(&loop);
}

static int teardown(void **state)
{
	lb_udp_ports_free(&ports);
	lb_loop_free(loop);
	return close(history_fd) || fds.ports || fds.idle;
}

static void on_ready(void *arg, struct lb_udp_port *port, uint32_t events)
{
	readable += recv(port->socket.fd, NULL, 0, MSG_DONTWAIT) == 0;
}

static void make(uint16_t min, uint16_t max)
{
	const struct lb_udp_ports_opts opts = {
		loop, table, &fds, min, max, on_ready, .history_fd = history_fd};

	assert_int_equal(lb_udp_ports_new(&ports, &opts), 0);
}

/* Makes an open flow to the backend with this port. NULL: it has got no local port. */
static struct lb_udp_port *draw(uint16_t backend)
{
	struct lb_udp_flow *f = &flows[meta.used];
	struct lb_udp_port *port;

	f->side[1].key = (struct lb_udp_key){.peer_port = htons(backend)};
	port = lb_udp_ports_draw(ports, &f->side[1].key, meta.used);
	if (!port)
		return NULL;
	assert_int_equal(ntohs(f->side[1].key.own_port), port->number);
	meta.used++;
	assert_true(lb_udp_table_has_port(&table, &f->side[1].key));
	lb_udp_set_stage(f, LB_UDP_OPEN);
	return port;
}

static struct lb_udp_port *adopt(uint16_t number)
{
	const struct lb_udp_key key = {.peer_port = htons(53), .own_port = htons(number)};

	return lb_udp_ports_adopt(ports, key, false);
}

/* Returns a socket of another program at a port of the loopback address, which is in *addr. */
static int foreign(struct lb_addr *addr)
{
	int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);
	socklen_t len = sizeof(*addr);

	assert_int_equal(lb_addr_parse("127.0.0.1:1", addr), 0);
	lb_addr_set_port(addr, 0);
	assert_int_equal(bind(fd, &addr->sa, lb_addr_len(addr)), 0);
	assert_int_equal(getsockname(fd, &addr->sa, &len), 0);
	return fd;
}

static uint16_t free_port(void)
{
	struct lb_addr addr;

	close(foreign(&addr));
	return lb_addr_port(&addr);
}

static void on_time(struct lb_timer *t)
{
	lb_loop_stop(loop);
}

static void run_for(uint64_t ms)
{
	struct lb_timer t;

	lb_timer_init(&t, on_time);
	lb_timer_start(loop, &t, ms);
	assert_int_equal(lb_loop_run(loop), 0);
}

static void ports_are_drawn_from_all_of_the_range_in_no_order(void **state)
{
	uint32_t quarters[4] = {0}, rises = 0, last = 0;

	make(FIRST, FIRST + 3999);
	for (int i = 0; i < 190; i++) {
		uint32_t number = draw(53)->number;

		assert_in_range(number, FIRST, FIRST + 3999);
		quarters[(number - FIRST) / 1000]++;
		rises += number > last;
		last = number;
	}
	for (int i = 0; i < 4; i++)
		assert_in_range(quarters[i], 12, 90);
	assert_in_range(rises, 65, 125);
}

static void a_port_has_one_flow_for_each_backend(void **state)
{
	uint16_t number = free_port();
	struct lb_udp_port *port;

	make(number, number);
	port = draw(53);
	assert_non_null(port);
	assert_null(draw(53));
	assert_ptr_equal(draw(54), port);
	assert_int_equal(port->flows, 2);
	assert_int_equal(fds.ports, 1);
}

static void a_reserved_port_goes_only_to_its_inherited_flow(void **state)
{
	const uint16_t number = free_port();
	const struct lb_udp_key theirs = {{1}, {2}, htons(53), htons(number)};
	struct lb_udp_key key = theirs, other = theirs;
	uint32_t reservation;
	struct lb_copy copy;

	make(number, number);
	lb_udp_record_write(&(struct lb_udp_record){.key = {theirs, theirs}, .stamp = 1}, &copy);
	reservation = lb_udp_reserve(lb_udp_reserve(0, &copy), &copy);
	assert_null(lb_udp_ports_draw(ports, &key, LB_UDP_NO_ENTRY));
	assert_non_null(lb_udp_ports_draw_again(ports, number, &key, LB_UDP_NO_ENTRY));
	/* Another backend has no session at that port. */
	other.peer[0]++;
	assert_non_null(lb_udp_ports_draw(ports, &other, LB_UDP_NO_ENTRY));
	assert_int_equal(lb_udp_reserve(reservation, NULL), 0);
	assert_false(lb_udp_is_reserved(&theirs));
}

static void a_port_stays_taken_while_it_rests(void **state)
{
	uint16_t number = free_port();

	make(number, number);
	assert_non_null(draw(53));
	lb_udp_set_stage(&flows[0], LB_UDP_RESTING);
	assert_null(draw(53));
	lb_udp_clear(&flows[0]);
	run_for(25);
	assert_non_null(draw(53));
}

static void the_port_of_another_program_is_neither_drawn_nor_adopted(void **state)
{
	struct lb_addr addr;
	int fd = foreign(&addr);

	make(lb_addr_port(&addr), lb_addr_port(&addr));
	assert_null(draw(53));
	assert_null(adopt(lb_addr_port(&addr)));
	close(fd);
	run_for(1001);
	assert_non_null(draw(53));
}

static void sockets_leave_a_quarter_of_the_descriptors_to_tcp(void **state)
{
	uint32_t count = 0;

	fds.max = 8;
	make(FIRST, FIRST + 99);
	while (draw(53))
		count++;
	assert_int_equal(count, 12);
	assert_non_null(draw(54));
	assert_int_equal(fds.ports, 12);
}

static void an_adopted_port_outside_of_the_range_gets_no_new_flow(void **state)
{
	uint16_t number = free_port();

	fds.max = 4;
	make(FIRST, FIRST + 99);
	assert_int_equal(adopt(number)->number, number);
	for (uint16_t backend = 1; backend < 100; backend++)
		assert_in_range(draw(backend)->number, FIRST, FIRST + 99);
}

static void only_sockets_without_flows_are_closed(void **state)
{
	struct lb_udp_port_fd listed[3];
	struct lb_udp_port *all[3];

	make(FIRST, FIRST + 99);
	for (int i = 0; i < 3; i++)
		all[i] = draw(53);
	lb_udp_ports_release(&all[0], &flows[0].side[1].key, false);
	lb_udp_ports_release(&all[2], &flows[2].side[1].key, false);
	run_for(300);
	assert_int_equal(fds.ports, 1);
	assert_int_equal(lb_udp_ports_list(ports, 0, listed), 1);
	assert_int_equal(listed[0].number, all[1]->number);
}

static bool reports_tos(const struct lb_udp_port *port)
{
	socklen_t len = sizeof(int);
	int on = 0;

	assert_int_equal(getsockopt(port->socket.fd, SOL_IP, IP_RECVTOS, &on, &len), 0);
	return on;
}

static void a_socket_is_prepared_when_it_is_shared_adopted_or_listed(void **state)
{
	uint16_t number = free_port();
	struct lb_udp_port_fd listed[1];
	struct lb_udp_port *port;

	make(number, number);
	port = draw(53);
	assert_false(reports_tos(port));
	assert_ptr_equal(draw(54), port);
	assert_true(reports_tos(port));
	assert_true(reports_tos(adopt(free_port())));
	lb_udp_ports_free(&ports);
	fds = (struct lb_fd_budget){.max = 400};
	make(number, number);
	port = draw(55);
	assert_false(reports_tos(port));
	assert_int_equal(lb_udp_ports_list(ports, 0, listed), 1);
	assert_true(reports_tos(port));
}

static void listed_sockets_stay_open_and_new_ones_come_last(void **state)
{
	struct lb_udp_port_fd listed[2];
	struct lb_udp_port *port;

	make(FIRST, FIRST + 99);
	port = draw(53);
	assert_int_equal(lb_udp_ports_list(ports, 0, listed), 1);
	lb_udp_ports_release(&port, &flows[0].side[1].key, false);
	run_for(300);
	port = draw(53);
	assert_int_equal(lb_udp_ports_list(ports, 1, listed), 1);
	assert_int_equal(listed[0].number, port->number);
	lb_udp_ports_pause(ports, false);
	run_for(300);
	assert_int_equal(fds.ports, 1);
}

static void a_datagram_waits_in_its_socket_during_a_pause(void **state)
{
	struct lb_addr addr;
	int fd = foreign(&addr);

	make(FIRST, FIRST + 99);
	lb_addr_set_port(&addr, draw(53)->number);
	lb_udp_ports_pause(ports, true);
	assert_int_equal(sendto(fd, NULL, 0, 0, &addr.sa, lb_addr_len(&addr)), 0);
	run_for(20);
	assert_int_equal(readable, 0);
	lb_udp_ports_pause(ports, false);
	for (int i = 0; i < 500 && !readable; i++)
		run_for(10);
	assert_int_equal(readable, 1);
	close(fd);
}

static void a_second_socket_for_a_port_is_closed(void **state)
{
	struct lb_udp_port_fd second;
	struct lb_addr addr;

	make(FIRST, FIRST + 99);
	second.number = draw(53)->number;
	second.fd = foreign(&addr);
	assert_int_equal(lb_udp_ports_add(ports, second), -EEXIST);
	assert_int_equal(close(second.fd), -1);
	assert_int_equal(fds.ports, 1);
}

static void leave(uint32_t flow)
{
	const struct lb_udp_key *key = &flows[flow].side[1].key;
	struct lb_udp_port *port = lb_udp_ports_find(ports, ntohs(key->own_port));

	lb_udp_table_unlink(&table, 1, flow);
	lb_udp_ports_release(&port, key, false);
	lb_udp_clear(&flows[flow]);
}

/* Makes a flow that ends at once, and returns its port, counted from FIRST. */
static uint32_t draw_and_leave(uint16_t backend)
{
	uint32_t number = draw(backend)->number;

	leave(--meta.used);
	return number - FIRST;
}

static void a_port_returns_late_and_in_no_fixed_order(void **state)
{
	uint32_t used_at[400] = {0}, followers[400] = {0}, last = 0, early = 0, foreseen = 0;

	fds.max = 4000;
	make(FIRST, FIRST + 399);
	for (uint32_t turn = 1000; turn < 5000; turn++) {
		uint32_t port = draw_and_leave(53);

		assert_true(turn - used_at[port] > 50);
		early += turn - used_at[port] < 200;
		foreseen += followers[last] == port;
		used_at[port] = turn;
		last = followers[last] = port;
	}
	/* Pure chance would make about 1,500 early. */
	assert_in_range(early, 0, 20);
	assert_in_range(foreseen, 0, 400);
}

static void a_port_that_was_just_left_is_not_taken_to_save_a_socket(void **state)
{
	bool left[1000] = {false};

	fds.max = 200;
	make(FIRST, FIRST + 999);
	for (int i = 0; i < 150; i++)
		left[draw(53)->number - FIRST] = true;
	for (uint32_t i = 0; i < 50; i++)
		leave(i);
	for (int i = 0; i < 50; i++)
		assert_false(left[draw(53)->number - FIRST]);
}

/* 300 flows to one backend begin and end. None may get a port that is <seen>. */
static void come_and_go(bool *seen)
{
	while (meta.used < 300) {
		uint32_t at = draw(53)->number - FIRST;

		assert_false(seen[at]);
		seen[at] = true;
	}
	while (meta.used)
		leave(--meta.used);
}

static void a_burst_gets_unused_ports_as_long_as_the_range_has_them(void **state)
{
	bool seen[700] = {false};

	fds.max = 500;
	make(FIRST, FIRST + 699);
	come_and_go(seen);
	come_and_go(seen);
}

static void a_burst_gets_unused_ports_with_descriptors_for_one_burst(void **state)
{
	bool seen[2000] = {false};

	fds.max = 220;
	make(FIRST, FIRST + 1999);
	for (int i = 0; i < 3; i++) {
		come_and_go(seen);
		run_for(260);
		run_for(20);
	}
}

static void busy_backends_and_clients_leave_the_history_of_a_backend_alone(void **state)
{
	bool seen[700] = {false};

	fds.max = 4000;
	make(FIRST, FIRST + 699);
	come_and_go(seen);
	for (uint32_t i = 0; i < 50000; i++) {
		struct lb_udp_key key = {.own = {i}, .peer_port = htons(53)};
		struct lb_udp_port *port = lb_udp_ports_draw(ports, &key, LB_UDP_NO_ENTRY);

		lb_udp_ports_release(&port, &key, true);
		draw_and_leave((uint16_t)(100 + i % 200));
	}
	come_and_go(seen);
}

static void the_next_daemon_avoids_the_ports_of_ended_and_of_lost_flows(void **state)
{
	bool seen[900] = {false};

	make(FIRST, FIRST + 799);
	come_and_go(seen);
	while (meta.used < 100)
		seen[draw(53)->number - FIRST] = true;
	lb_udp_ports_free(&ports);
	while (meta.used)
		lb_udp_table_unlink(&table, 1, --meta.used);
	make(FIRST, FIRST + 899);
	come_and_go(seen);
}

static void a_damaged_history_costs_no_port(void **state)
{
	const size_t bytes = 80u << 20;
	bool seen[700] = {false};
	void *all;

	assert_int_equal(ftruncate(history_fd, bytes), 0);
	all = mmap(NULL, bytes, PROT_WRITE, MAP_SHARED, history_fd, 0);
	assert_int_equal(munmap(memset(all, 0xff, bytes), bytes), 0);
	make(FIRST, FIRST + 699);
	come_and_go(seen);
}

/* The loop's clock stands still in a timer, so the rate is high on any machine. */
static void draw_many(struct lb_timer *t)
{
	for (int i = 0; i < 5000; i++)
		draw_and_leave(53);
}

static void idle_sockets_of_a_lasting_load_stay_but_give_way_to_flows_and_to_tcp(void **state)
{
	struct lb_timer t;

	make(FIRST, FIRST + 1999);
	lb_timer_init(&t, draw_many);
	lb_timer_start(loop, &t, 0);
	run_for(1);
	run_for(260);
	for (int i = 0; i < 100; i++)
		draw_and_leave(53);
	assert_int_equal(fds.ports, 600);
	assert_non_null(adopt(free_port()));
	fds.sessions = 100;
	run_for(260);
	assert_true(lb_fd_budget_allows_pipe(&fds));
}

static void a_lasting_load_leaves_other_programs_some_ephemeral_ports(void **state)
{
	struct lb_udp_ports_opts opts = {
		loop, table, &fds, FIRST, FIRST + 199, on_ready, .history_fd = history_fd};
	uint32_t open[2] = {0};
	struct lb_timer t;

	lb_port_set_add(&opts.ephemeral, FIRST + 100, FIRST + 199);
	assert_int_equal(lb_udp_ports_new(&ports, &opts), 0);
	lb_timer_init(&t, draw_many);
	lb_timer_start(loop, &t, 0);
	run_for(1);
	run_for(260);
	for (uint16_t i = 0; i < 200; i++)
		open[i / 100] += lb_udp_ports_find(ports, FIRST + i) != NULL;
	assert_in_range(open[0], 90, 100);
	assert_in_range(open[1], 65, 75);
}

static uint32_t looks, unlocked_looks;
static void (*during_search)(void);

static bool hides_all(void *arg, const struct lb_udp_key *key)
{
	looks++;
	if (pthread_mutex_trylock(lb_udp_ports_lock(ports)))
		return true;
	pthread_mutex_unlock(lb_udp_ports_lock(ports));
	unlocked_looks++;
	if (during_search)
		LB_TAKE_PTR(during_search)();
	return true;
}

static void draw_without_a_look(void)
{
	struct lb_udp_key key = {.peer_port = htons(53)};
	uint32_t before = looks;

	assert_null(lb_udp_ports_draw(ports, &key, LB_UDP_NO_ENTRY));
	assert_int_equal(looks, before);
}

/* The loop's clock stands still in a timer. */
static void search_again(struct lb_timer *t)
{
	during_search = draw_without_a_look;
	assert_null(draw(53));
	assert_int_equal(unlocked_looks, 2000);
}

static void a_search_of_all_ports_keeps_no_other_shard_waiting(void **state)
{
	const struct lb_udp_ports_opts opts = {loop,        table,    &fds,      FIRST,
					       FIRST + 999, on_ready, hides_all, .history_fd = -1};
	struct lb_timer t;

	assert_int_equal(lb_udp_ports_new(&ports, &opts), 0);
	assert_null(draw(53));
	assert_int_equal(unlocked_looks, 1000);
	lb_timer_init(&t, search_again);
	lb_timer_start(loop, &t, 25);
	run_for(30);
	assert_int_equal(unlocked_looks, 2000);
}

#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)

int main(void)
{
	const struct CMUnitTest tests[] = {
		TEST(ports_are_drawn_from_all_of_the_range_in_no_order),
		TEST(a_port_has_one_flow_for_each_backend),
		TEST(a_reserved_port_goes_only_to_its_inherited_flow),
		TEST(a_port_stays_taken_while_it_rests),
		TEST(the_port_of_another_program_is_neither_drawn_nor_adopted),
		TEST(sockets_leave_a_quarter_of_the_descriptors_to_tcp),
		TEST(an_adopted_port_outside_of_the_range_gets_no_new_flow),
		TEST(only_sockets_without_flows_are_closed),
		TEST(a_socket_is_prepared_when_it_is_shared_adopted_or_listed),
		TEST(listed_sockets_stay_open_and_new_ones_come_last),
		TEST(a_datagram_waits_in_its_socket_during_a_pause),
		TEST(a_second_socket_for_a_port_is_closed),
		TEST(a_port_returns_late_and_in_no_fixed_order),
		TEST(a_port_that_was_just_left_is_not_taken_to_save_a_socket),
		TEST(a_burst_gets_unused_ports_as_long_as_the_range_has_them),
		TEST(a_burst_gets_unused_ports_with_descriptors_for_one_burst),
		TEST(busy_backends_and_clients_leave_the_history_of_a_backend_alone),
		TEST(the_next_daemon_avoids_the_ports_of_ended_and_of_lost_flows),
		TEST(a_damaged_history_costs_no_port),
		TEST(idle_sockets_of_a_lasting_load_stay_but_give_way_to_flows_and_to_tcp),
		TEST(a_lasting_load_leaves_other_programs_some_ephemeral_ports),
		TEST(a_search_of_all_ports_keeps_no_other_shard_waiting),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
