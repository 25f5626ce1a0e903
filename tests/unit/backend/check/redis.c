/* SPDX-License-Identifier: MIT */
#include "talk.h"

#define ANY     "protocol: redis"
#define PRIMARY ANY ", role: primary"
#define REPLICA ANY ", role: replica"
#define PING    "*1\r\n$4\r\nPING\r\n"
#define INFO    "*2\r\n$4\r\nINFO\r\n$11\r\nreplication\r\n"
#define SET     "*4\r\n$3\r\nSET\r\n$15\r\nlayer4_lb:check\r\n$1\r\n0\r\n$2\r\nXX\r\n"
#define NIL     "$-1\r\n"
#define QUIT    "*1\r\n$4\r\nQUIT\r\n"
#define PONG    "+PONG\r\n"
#define NOPERM  "-NOPERM no permissions\r\n"
#define MASTER  "$13\r\nrole:master\r\n\r\n"
#define SLAVE   "*5\r\n$5\r\nslave\r\n$1\r\nh\r\n:1\r\n"
#define REFUSES "the server refuses commands"

static void a_server_that_only_refuses_us_is_alive(void **state)
{
	const struct talk talks[] = {
		{ANY, {PONG}, "good", PING QUIT},
		{ANY, {"-NOAUTH Authentication required.\r\n"}, "good", PING QUIT},
		{ANY, {NOPERM}, "good"},
		{ANY, {"-ERR unknown command 'PING'\r\n"}, "good"},
		{ANY ", password: a b",
		 {"+OK\r\n", PONG},
		 "good",
		 "*2\r\n$4\r\nAUTH\r\n$3\r\na b\r\n" PING QUIT},
		{ANY ", user: layer4_lb, password: p",
		 {"-WRONGPASS no\r\n", "-NOAUTH no\r\n"},
		 "user or password is refused",
		 "*3\r\n$4\r\nAUTH\r\n$9\r\nlayer4_lb\r\n$1\r\np\r\n" PING QUIT},
		{ANY, {"-LOADING wait\r\n"}, REFUSES ": \"-LOADING wait\\r\\n\"", PING QUIT},
		{ANY, {"-ERR Connection refused\r\n"}, REFUSES},
		{ANY ", password: p", {"-ERR max number of clients reached\r\n"}, REFUSES},
		{ANY, {"HTTP/1.1 400"}, "the answer is not that of Redis"},
		{ANY, {"+OK POP3\r\n"}, "the answer is not that of Redis"},
	};

	talk_all(talks, LB_ARRAY_SIZE(talks));
}

static void a_role_passes_only_if_it_is_seen(void **state)
{
	const struct talk talks[] = {
		{PRIMARY, {PONG, MASTER, NIL}, "good", PING INFO SET QUIT},
		{PRIMARY, {PONG, MASTER, NOPERM}, "good"},
		{PRIMARY, {PONG, MASTER, "-MOVED 1 h:1\r\n"}, "good"},
		{PRIMARY, {PONG, MASTER, "-CLUSTERDOWN Hash slot not served\r\n"}, "good"},
		{PRIMARY, {PONG, MASTER, "-CLUSTERDOWN The cluster\r\n"}, "the primary refuses"},
		{REPLICA, {PONG, MASTER}, "role is primary", PING INFO QUIT},
		{PRIMARY, {PONG, "$27\r\nx:role:master\r\nrole:slave\r\n\r\n"}, "role is replica"},
		{PRIMARY,
		 {PONG, "$39\r\nrole:master\r\nmin_slaves_good_slaves:0\r\n\r\n"},
		 "the primary has no replica"},
		{PRIMARY, {PONG, "$99\r\nrole:master\r\n", CLOSE}, "closed in the middle"},
		{PRIMARY, {PONG, "$3\r\nrole:master\r\n"}, "the answer is not that of Redis"},
		{PRIMARY, {PONG, "$-1\r\n"}, "the answer is not that of Redis"},
		{PRIMARY,
		 {"-NOAUTH no\r\n"},
		 "the role cannot be seen: the server wants a password"},
		{PRIMARY, {PONG, NOPERM, NOPERM}, "the role cannot be seen with INFO or ROLE"},
		{PRIMARY, {PONG, NOPERM, "*3\r\n$6\r\nmaster\r\n:9\r\n*0\r\n", NIL}, "good"},
		{PRIMARY, {PONG, "$0\r\n\r\n", "*2\r\n$8\r\nsentinel\r\n"}, "role is sentinel"},
		{PRIMARY, {PONG, NOPERM, "*2\r\n$1\r\nx\r\n"}, "the role is unknown"},
		{PRIMARY,
		 {NOPERM, "$24\r\nloading:1\r\nrole:master\r\n\r\n"},
		 "the server is loading"},
		{REPLICA, {PONG, NOPERM, SLAVE "$9\r\nconnected\r\n"}, "good"},
		{REPLICA, {PONG, NOPERM, SLAVE "$4\r\nsync\r\n"}, "the replica has no link"},
	};

	talk_all(talks, LB_ARRAY_SIZE(talks));
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_server_that_only_refuses_us_is_alive),
		cmocka_unit_test(a_role_passes_only_if_it_is_seen),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
