/* SPDX-License-Identifier: MIT */
/* The daemon's log while standard error takes nothing. A test that hangs has failed. */
#include "base/log_queue.h"

#include <fcntl.h>
#include <poll.h>
#include <setjmp.h>
#include <signal.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <sys/socket.h>
#include <termios.h>
#include <unistd.h>

#include <cmocka.h>

#include "base/log.h"

#define LINES       30000u /* of 140 bytes: more than the queue and any of the outputs hold */
#define PATIENCE_MS 10000

static int saved_stderr;
static char text[LINES * 160];

/* Makes <fd>, which is in blocking mode, the standard error, and logs LINES lines. */
static void flood(int fd)
{
	saved_stderr = dup(STDERR_FILENO);
	dup2(fd, STDERR_FILENO);
	lb_log_queue_open();
	for (unsigned int i = 0; i < LINES; i++)
		lb_info("line %u %0100d", i, 0);
}

/* Reads from <fd> until the log has reported its losses, and gives standard error back. */
static void read_all(int fd)
{
	struct pollfd in = {.fd = fd, .events = POLLIN};
	size_t len = 0;
	ssize_t n = 1;

	text[0] = '\0';
	while (n > 0 && !strstr(text, "was too slow\n")) {
		(void)lb_log_flush();
		n = poll(&in, 1, PATIENCE_MS) > 0 ? read(fd, text + len, sizeof(text) - 1 - len)
						  : 0;
		len += n > 0 ? (size_t)n : 0;
		text[len] = '\0';
	}
	lb_log_queue_close();
	dup2(saved_stderr, STDERR_FILENO);
	close(saved_stderr);
}

/* Each line has arrived whole and in its order, or is counted and reported as lost. */
static void check_books(uint64_t dropped)
{
	unsigned long arrived = 0, reported = 0, next = 0;
	char *rest = NULL;

	for (char *line = strtok_r(text, "\n", &rest); line; line = strtok_r(NULL, "\n", &rest)) {
		char *at = strstr(line, " info  line ");
		unsigned long number;

		if (!at) {
			at = strstr(line, " warn  log: ");
			assert_non_null(at);
			reported += strtoul(at + strlen(" warn  log: "), NULL, 10);
			continue;
		}
		number = strtoul(at + strlen(" info  line "), &at, 10);
		assert_true(number >= next);
		assert_int_equal(strlen(at), 101);
		next = number + 1;
		arrived++;
	}
	assert_true(arrived * 150 > LB_LOG_QUEUE_BYTES && dropped);
	assert_int_equal(reported, dropped);
	assert_int_equal(arrived + dropped, LINES);
}

static void check_stream(int reader, int writer)
{
	uint64_t before = lb_log_queue_dropped();

	flood(writer);
	read_all(reader);
	check_books(lb_log_queue_dropped() - before);
	assert_false(fcntl(writer, F_GETFL) & O_NONBLOCK);
	close(reader);
	close(writer);
}

static void a_full_pipe_stops_no_thread(void **state)
{
	int fds[2];

	assert_int_equal(pipe(fds), 0);
	check_stream(fds[0], fds[1]);
}

static void a_full_socket_stops_no_thread(void **state)
{
	int fds[2];

	assert_int_equal(socketpair(AF_UNIX, SOCK_STREAM, 0, fds), 0);
	check_stream(fds[0], fds[1]);
}

static void a_full_terminal_stops_no_thread(void **state)
{
	int reader = posix_openpt(O_RDWR | O_NOCTTY), writer;
	struct termios raw;

	if (reader < 0 || unlockpt(reader)) {
		print_message("no pseudo-terminals here\n");
		skip();
	}
	writer = open(ptsname(reader), O_RDWR | O_NOCTTY);
	assert_int_equal(tcgetattr(writer, &raw), 0);
	cfmakeraw(&raw);
	assert_int_equal(tcsetattr(writer, TCSANOW, &raw), 0);
	check_stream(reader, writer);
}

/* Like a full disk, the limit takes a part of a line and then fails. */
static void a_full_file_gets_the_rest_later(void **state)
{
	uint64_t before = lb_log_queue_dropped();
	int writer = memfd_create("log", 0), reader;
	struct rlimit was;
	char path[32];

	snprintf(path, sizeof(path), "/proc/self/fd/%d", writer);
	reader = open(path, O_RDONLY);
	signal(SIGXFSZ, SIG_IGN);
	assert_int_equal(getrlimit(RLIMIT_FSIZE, &was), 0);
	assert_int_equal(setrlimit(RLIMIT_FSIZE, &(struct rlimit){1000, was.rlim_max}), 0);
	flood(writer);
	setrlimit(RLIMIT_FSIZE, &was);
	read_all(reader);
	check_books(lb_log_queue_dropped() - before);
	close(reader);
	close(writer);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(a_full_pipe_stops_no_thread),
		cmocka_unit_test(a_full_socket_stops_no_thread),
		cmocka_unit_test(a_full_terminal_stops_no_thread),
		cmocka_unit_test(a_full_file_gets_the_rest_later),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
