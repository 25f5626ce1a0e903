/* SPDX-License-Identifier: MIT */
/* sk_ranges: on this kernel a range gets exactly the packets that no other socket would get. */
#include "base/addr.h"
#include "kernel/ranges.h"
#include "sandbox.h"

#define FIRST   1000
#define INSIDE  2000
#define LAST    3000
#define WAIT_MS 20000

static struct lb_addr address_of(const char *host, uint16_t port)
{
	struct lb_addr addr;

	assert_int_equal(lb_addr_parse_host(strchr(host, ':') ? AF_INET6 : AF_INET, host, &addr),
			 0);
	lb_addr_set_port(&addr, port);
	return addr;
}

static int server_at(int type, const char *host, uint16_t port)
{
	const struct lb_addr addr = address_of(host, port);
	int fd = socket(addr.sa.sa_family, type, 0);

	assert_int_equal(setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &(int){1}, sizeof(int)), 0);
	assert_int_equal(bind(fd, &addr.sa, lb_addr_len(&addr)), 0);
	assert_true(type == SOCK_DGRAM || !listen(fd, 8));
	return fd;
}

static void check_reaches(int type, const char *host, int server)
{
	const struct lb_addr addr = address_of(host, INSIDE);
	int client = socket(addr.sa.sa_family, type, 0);

	assert_int_equal(connect(client, &addr.sa, lb_addr_len(&addr)), 0);
	assert_int_equal(send(client, "x", 1, 0), 1);
	assert_int_equal(poll(&(struct pollfd){.fd = server, .events = POLLIN}, 1, WAIT_MS), 1);
	if (type == SOCK_DGRAM)
		assert_int_equal(recv(server, &(char){0}, 1, 0), 1);
	else
		assert_int_equal(close(accept(server, NULL, NULL)), 0);
	close(client);
}

static int range_open(struct lb_ranges **ret, int type, bool ipv6, int listener)
{
	const struct lb_ranges_plan plan = {
		.ranges = {{.port_min = FIRST,
			    .port_max = LAST,
			    .protocol = type == SOCK_DGRAM ? IPPROTO_UDP : IPPROTO_TCP,
			    .ipv6 = ipv6,
			    .any = 1}},
		.listeners = {listener},
		.count = 1,
	};
	char detail[256];
	int err = lb_ranges_open(ret, &plan, detail, sizeof(detail));

	if (err)
		print_message("%s\n", detail);
	return err ?: lb_ranges_attach(*ret);
}

static void check_others(int type, bool ipv6)
{
	static const struct {
		const char *host;
		bool wins[2]; /* a client of 127.0.0.1, and one of ::1 */
	} others[] = {
		{"0.0.0.0", {true, false}},    {"127.0.0.1", {true, false}},
		{"127.0.0.2", {false, false}}, {"::", {true, true}},
		{"::1", {false, true}},        {"::ffff:127.0.0.1", {true, false}},
	};
	const char *to = ipv6 ? "::1" : "127.0.0.1";
	int ours = server_at(type, ipv6 ? "::" : "0.0.0.0", FIRST);
	struct lb_ranges *r = NULL;

	assert_int_equal(range_open(&r, type, ipv6, ours), 0);
	for (size_t i = 0; i < sizeof(others) / sizeof(*others); i++) {
		int other = server_at(type, others[i].host, INSIDE);

		check_reaches(type, to, others[i].wins[ipv6] ? other : ours);
		close(other);
		check_reaches(type, to, ours);
	}
	lb_ranges_close(&r);
	close(ours);
}

static void other_sockets_keep_their_packets(void **state)
{
	sandbox_required();
	for (int ipv6 = 0; ipv6 < 2; ipv6++) {
		check_others(SOCK_STREAM, ipv6);
		check_others(SOCK_DGRAM, ipv6);
	}
}

static void a_program_that_finds_no_socket_at_the_first_port_is_not_attached(void **state)
{
	struct lb_ranges *r = NULL;
	int elsewhere;

	sandbox_required();
	elsewhere = server_at(SOCK_STREAM, "0.0.0.0", LAST + 1);
	assert_int_equal(range_open(&r, SOCK_STREAM, false, elsewhere), -EPROTO);
	close(elsewhere);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(other_sockets_keep_their_packets),
		cmocka_unit_test(a_program_that_finds_no_socket_at_the_first_port_is_not_attached),
	};

	return cmocka_run_group_tests(tests, sandbox_enter, NULL);
}
