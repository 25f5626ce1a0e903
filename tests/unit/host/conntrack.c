/* SPDX-License-Identifier: MIT */
/* Claims of ports, in the conntrack table of a network namespace of our own. */
#include "host/conntrack.h"

#include <arpa/inet.h>

#include "sandbox.h"

/* A backend listens at BACKEND. Connections from CONTAINER are masqueraded with OURS. */
#define BACKEND   "127.0.0.1"
#define OURS      "127.0.0.2"
#define CONTAINER "127.0.0.3"
#define PORT      8080
/* Nobody has made claims from here on. Each test takes what it needs. */
static uint16_t next_port = 20000;

static struct lb_tuple tuples[LB_CONNTRACK_BATCH];
static int listener = -1;

static struct sockaddr_in at(const char *addr, uint16_t port)
{
	return (struct sockaddr_in){
		.sin_family = AF_INET, .sin_port = htons(port), .sin_addr = {inet_addr(addr)}};
}

/* Fills <tuples> with ports that have no entry. */
static void begin(bool ipv6)
{
	const struct sockaddr_in backend = at(BACKEND, PORT);

	sandbox_required();
	if (listener < 0) {
		sandbox_run("iptables -t nat -A POSTROUTING -s " CONTAINER " -j SNAT --to " OURS
			    "; cd /proc/sys/net/netfilter;"
			    "echo 1 >nf_conntrack_tcp_timeout_close");
		listener = sandbox_socket();
		assert_int_equal(bind(listener, (const void *)&backend, sizeof(backend)), 0);
		assert_int_equal(listen(listener, 16), 0);
	}
	for (size_t i = 0; i < LB_CONNTRACK_BATCH; i++)
		tuples[i] = (struct lb_tuple){.ipv6 = ipv6,
					      .saddr = {inet_addr(BACKEND)},
					      .daddr = {inet_addr(OURS)},
					      .sport = htons(PORT),
					      .dport = htons(next_port++)};
}

/* Connects from <source> and the port of tuples[i]. close() resets the connection. */
static int connect_from(const char *source, size_t i)
{
	const struct sockaddr_in from = at(source, ntohs(tuples[i].dport)), to = at(BACKEND, PORT);
	const struct linger reset = {.l_onoff = 1};
	int fd = sandbox_socket();

	assert_int_equal(setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset)), 0);
	assert_int_equal(bind(fd, (const void *)&from, sizeof(from)), 0);
	assert_int_equal(connect(fd, (const void *)&to, sizeof(to)), 0);
	return fd;
}

/* Empties the backend's queue, and returns its last connection. */
static int accept_last(void)
{
	struct pollfd p = {.fd = listener, .events = POLLIN};
	int fd = -1;

	while (poll(&p, 1, fd < 0 ? 5000 : 100) > 0) {
		lb_cleanup_close(&fd);
		fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
	}
	assert_true(fd >= 0);
	return fd;
}

static void assert_claimed_but(uint64_t set, enum lb_conntrack_entry those)
{
	for (size_t i = 0; i < LB_CONNTRACK_BATCH; i++)
		assert_int_equal(lb_conntrack_find(&tuples[i]),
				 set >> i & 1 ? those : LB_CONNTRACK_CLOSED);
}

static void free_ports_are_claimed_and_claimed_again(void **state)
{
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		begin(ipv6);
		assert_int_equal(lb_conntrack_claim(tuples, 0), 0);
		assert_int_equal(lb_conntrack_find(&tuples[0]), LB_CONNTRACK_NONE);
		assert_int_equal(lb_conntrack_claim(tuples, 3), 0);
		assert_claimed_but(~7ull, LB_CONNTRACK_NONE);
		assert_int_equal(lb_conntrack_claim(tuples, LB_CONNTRACK_BATCH), 0);
		assert_claimed_but(0, LB_CONNTRACK_NONE);
		lb_conntrack_forget(&tuples[0]);
		assert_int_equal(lb_conntrack_claim(tuples, LB_CONNTRACK_BATCH), 0);
		assert_claimed_but(0, LB_CONNTRACK_NONE);
		for (size_t i = 0; i < LB_CONNTRACK_BATCH; i++)
			lb_conntrack_forget(&tuples[i]);
		assert_claimed_but(UINT64_MAX, LB_CONNTRACK_NONE);
	}
}

/* The order of the requests depends on the first port, so it is taken once and free once. */
static void check_taken(const char *source, enum lb_conntrack_entry entry)
{
	for (size_t first = 0; first < 2; first++) {
		uint64_t taken = 1ull << first | 1ull << 63;

		begin(false);
		LB_AUTO_CLOSE int a = connect_from(source, first);
		LB_AUTO_CLOSE int b = connect_from(source, 63);

		for (int again = 0; again < 2; again++) {
			assert_int_equal(lb_conntrack_claim(tuples, LB_CONNTRACK_BATCH), taken);
			assert_claimed_but(taken, entry);
		}
	}
}

static void the_port_of_an_open_connection_is_taken(void **state)
{
	check_taken(OURS, LB_CONNTRACK_OPEN);
}

static void the_port_of_a_masqueraded_connection_is_taken(void **state)
{
	check_taken(CONTAINER, LB_CONNTRACK_TRANSLATED);
}

static void masquerading_avoids_a_claimed_port(void **state)
{
	begin(false);
	assert_int_equal(lb_conntrack_claim(tuples, LB_CONNTRACK_BATCH), 0);
	int fd = connect_from(CONTAINER, 5);

	assert_claimed_but(0, LB_CONNTRACK_NONE);

	/* The port that the connection got instead may be one of a later test. */
	tuples[5].daddr[0] = inet_addr(CONTAINER);
	assert_int_equal(lb_conntrack_find(&tuples[5]), LB_CONNTRACK_TRANSLATED);
	close(fd);
	lb_conntrack_forget(&tuples[5]);
	assert_int_equal(lb_conntrack_find(&tuples[5]), LB_CONNTRACK_NONE);
}

static void the_entry_of_an_ended_connection_becomes_a_claim(void **state)
{
	begin(false);
	close(connect_from(OURS, 0));
	close(connect_from(OURS, 1));
	assert_int_equal(lb_conntrack_claim(tuples, 1), 0);
	for (int i = 0; i < 500 && lb_conntrack_find(&tuples[1]) != LB_CONNTRACK_NONE; i++)
		usleep(10000);
	assert_claimed_but(~1ull, LB_CONNTRACK_NONE);
}

static void check_restored(bool deleted)
{
	struct lb_tuple first = {
		.saddr = {inet_addr(OURS)}, .daddr = {inet_addr(BACKEND)}, .dport = htons(PORT)};
	struct pollfd server = {.events = POLLIN};

	begin(false);
	first.sport = tuples[0].dport;
	LB_AUTO_CLOSE int client = connect_from(OURS, 0), accepted = accept_last();

	server.fd = accepted;
	sandbox_run("echo 0 >/proc/sys/net/netfilter/nf_conntrack_tcp_loose;"
		    "iptables -A INPUT -m conntrack --ctstate ESTABLISHED -j ACCEPT;"
		    "iptables -A INPUT -m conntrack --ctstate INVALID -j DROP;"
		    "iptables -A INPUT -s " OURS " -j DROP");
	lb_conntrack_open();
	if (deleted)
		lb_conntrack_forget(&first);
	else
		lb_conntrack_close_all(&first, 1);
	assert_int_equal(lb_conntrack_find(&first),
			 deleted ? LB_CONNTRACK_NONE : LB_CONNTRACK_CLOSED);
	lb_conntrack_restore(&first);
	assert_int_equal(write(client, "x", 1), 1);
	assert_int_equal(poll(&server, 1, 50), 0);
	sandbox_run("iptables -D INPUT 3");
	assert_int_equal(poll(&server, 1, 10000), 1);
	sandbox_run("iptables -F");
}

static void a_restored_entry_lets_a_connection_go_on_but_passes_no_ban(void **state)
{
	check_restored(true);
	check_restored(false);
}

/* Conntrack sees only the answers of a backend behind a bridge. Here NOTRACK hides our packets. */
static void a_claim_accepts_the_answers_of_the_next_connection(void **state)
{
	const struct timeval patience = {.tv_sec = 5};

	begin(false);
	close(connect_from(OURS, 0));
	assert_int_equal(lb_conntrack_claim(tuples, 1), 0);
	sandbox_run("iptables -t raw -A OUTPUT -s " OURS " -j NOTRACK;"
		    "iptables -A INPUT -m conntrack --ctstate INVALID -j DROP");
	LB_AUTO_CLOSE int fd = connect_from(OURS, 0);

	close(accept_last());
	assert_int_equal(setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof(patience)), 0);
	assert_int_equal(read(fd, &(char){0}, 1), 0);
	sandbox_run("iptables -t raw -F; iptables -F");
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(free_ports_are_claimed_and_claimed_again),
		cmocka_unit_test(the_port_of_an_open_connection_is_taken),
		cmocka_unit_test(the_port_of_a_masqueraded_connection_is_taken),
		cmocka_unit_test(masquerading_avoids_a_claimed_port),
		cmocka_unit_test(the_entry_of_an_ended_connection_becomes_a_claim),
		cmocka_unit_test(a_restored_entry_lets_a_connection_go_on_but_passes_no_ban),
		cmocka_unit_test(a_claim_accepts_the_answers_of_the_next_connection),
	};

	return cmocka_run_group_tests(tests, sandbox_enter, NULL);
}
