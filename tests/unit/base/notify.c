/* SPDX-License-Identifier: MIT */
#include "base/notify.h"

#include <errno.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>
#include <sys/stat.h>
#include <sys/un.h>
#include <unistd.h>

#include <cmocka.h>

static int manager = -1;

/*
 * Opens a socket with an abstract name, which the kernel chooses. NOTIFY_SOCKET contains this name.
 */
static int setup(void **state)
{
	struct sockaddr_un addr = {.sun_family = AF_UNIX};
	socklen_t len = sizeof(addr);
	char name[sizeof(addr.sun_path) + 1];

	manager = socket(AF_UNIX, SOCK_DGRAM | SOCK_CLOEXEC | SOCK_NONBLOCK, 0);
	if (manager < 0 || bind(manager, (struct sockaddr *)&addr, sizeof(sa_family_t)) ||
	    getsockname(manager, (struct sockaddr *)&addr, &len))
		return -1;
	len -= offsetof(struct sockaddr_un, sun_path);
	snprintf(name, sizeof(name), "@%.*s", (int)len - 1, addr.sun_path + 1);
	return setenv("NOTIFY_SOCKET", name, 1);
}

static int teardown(void **state)
{
	unsetenv("NOTIFY_SOCKET");
	unsetenv("WATCHDOG_USEC");
	unsetenv("WATCHDOG_PID");
	return close(manager);
}

static const char *heard(void)
{
	static char text[1024];
	ssize_t len = recv(manager, text, sizeof(text) - 1, 0);

	text[len > 0 ? len : 0] = '\0';
	return text;
}

static void a_message_is_one_datagram(void **state)
{
	assert_int_equal(lb_notify("READY=1\nSTATUS=%d rules", 3), 0);
	assert_int_equal(lb_notify("WATCHDOG=1"), 0);
	assert_string_equal(heard(), "READY=1\nSTATUS=3 rules");
	assert_string_equal(heard(), "WATCHDOG=1");
	assert_string_equal(heard(), "");
}

static void descriptors_go_with_their_message(void **state)
{
	char text[64], control[CMSG_SPACE(2 * sizeof(int))];
	struct iovec part = {.iov_base = text, .iov_len = sizeof(text)};
	struct msghdr m = {.msg_iov = &part,
			   .msg_iovlen = 1,
			   .msg_control = control,
			   .msg_controllen = sizeof(control)};
	int ends[2], got[2], many[LB_NOTIFY_FDS_MAX + 1] = {0};

	assert_int_equal(pipe(ends), 0);
	assert_int_equal(lb_notify_fds("FDSTORE=1", ends, 2), 0);
	close(ends[0]);
	assert_int_equal(recvmsg(manager, &m, MSG_CMSG_CLOEXEC), 9);
	assert_memory_equal(text, "FDSTORE=1", 9);
	memcpy(got, CMSG_DATA(CMSG_FIRSTHDR(&m)), sizeof(got));
	assert_int_equal(write(ends[1], "x", 1), 1);
	assert_int_equal(read(got[0], text, 1), 1);
	close(ends[1]);
	close(got[0]);
	close(got[1]);
	assert_int_equal(lb_notify_fds("FDSTORE=1", many, LB_NOTIFY_FDS_MAX + 1), -EINVAL);
	unsetenv("NOTIFY_SOCKET");
	assert_int_equal(lb_notify_fds("FDSTORE=1", many, 1), -ENOTCONN);
}

static void a_supervisor_gets_sender_text_and_descriptors(void **state)
{
	char folder[] = "/tmp/lb-notify-XXXXXX", path[64];
	struct lb_notification n;
	struct stat st;
	int fd;

	snprintf(path, sizeof(path), "%s/socket", mkdtemp(folder));
	close(lb_notify_listen(path));
	assert_false(lb_notify_is_bound(path));
	fd = lb_notify_listen(path);
	assert_true(lb_notify_is_bound(path));
	assert_int_equal(stat(path, &st), 0);
	assert_int_equal(st.st_mode & 0077, 0);

	setenv("NOTIFY_SOCKET", path, 1);
	assert_int_equal(lb_notify_fds("FDSTORE=1", &manager, 1), 0);
	assert_int_equal(lb_notify_fds("READY=1", NULL, 0), 0);
	assert_int_equal(lb_notify_receive(fd, &n), 0);
	assert_string_equal(n.text, "FDSTORE=1");
	assert_int_equal(n.sender, getpid());
	assert_int_equal(n.fds_count, 1);
	assert_int_equal(close(n.fds[0]), 0);
	assert_int_equal(lb_notify_receive(fd, &n), 0);
	assert_string_equal(n.text, "READY=1");
	assert_int_equal(n.fds_count, 0);
	assert_int_equal(lb_notify_receive(fd, &n), -EAGAIN);
	close(fd);
	unlink(path);
	rmdir(folder);
}

static void without_a_manager_nothing_happens(void **state)
{
	setenv("NOTIFY_SOCKET", "", 1);
	assert_int_equal(lb_notify("READY=1"), 0);
	unsetenv("NOTIFY_SOCKET");
	assert_int_equal(lb_notify("READY=1"), 0);
	assert_string_equal(heard(), "");
}

static void a_name_that_cannot_be_is_an_error(void **state)
{
	char name[512];

	memset(name, 'x', sizeof(name) - 1);
	name[0] = '/';
	name[sizeof(name) - 1] = '\0';
	setenv("NOTIFY_SOCKET", name, 1);
	assert_int_equal(lb_notify("READY=1"), -EINVAL);
	setenv("NOTIFY_SOCKET", "relative", 1);
	assert_int_equal(lb_notify("READY=1"), -EINVAL);
	setenv("NOTIFY_SOCKET", "@", 1);
	assert_int_equal(lb_notify("READY=1"), -EINVAL);
	setenv("NOTIFY_SOCKET", "/nonexistent/notify", 1);
	assert_int_equal(lb_notify("READY=1"), -ENOENT);
}

static void what_is_too_long_is_not_sent_in_part(void **state)
{
	char text[600];

	memset(text, 'x', sizeof(text) - 1);
	text[sizeof(text) - 1] = '\0';
	assert_int_equal(lb_notify("STATUS=%s", text), -EMSGSIZE);
	assert_string_equal(heard(), "");
}

static void the_watchdogs_interval_is_ours_alone(void **state)
{
	char pid[32];

	assert_int_equal(lb_notify_watchdog_us(), 0);
	setenv("WATCHDOG_USEC", "30000000", 1);
	assert_int_equal(lb_notify_watchdog_us(), 30000000);
	snprintf(pid, sizeof(pid), "%d", (int)getpid());
	setenv("WATCHDOG_PID", pid, 1);
	assert_int_equal(lb_notify_watchdog_us(), 30000000);
	setenv("WATCHDOG_PID", "1", 1);
	assert_int_equal(lb_notify_watchdog_us(), 0);
}

static void an_interval_that_is_no_number_is_none(void **state)
{
	static const char *const bad[] = {"", "0", "-1", "1s", " 1", "99999999999999999999999"};

	for (size_t i = 0; i < sizeof(bad) / sizeof(bad[0]); i++) {
		setenv("WATCHDOG_USEC", bad[i], 1);
		assert_int_equal(lb_notify_watchdog_us(), 0);
	}
}

int main(void)
{
#define TEST(name) cmocka_unit_test_setup_teardown(name, setup, teardown)
	const struct CMUnitTest tests[] = {
		TEST(a_message_is_one_datagram),
		TEST(descriptors_go_with_their_message),
		TEST(a_supervisor_gets_sender_text_and_descriptors),
		TEST(without_a_manager_nothing_happens),
		TEST(a_name_that_cannot_be_is_an_error),
		TEST(what_is_too_long_is_not_sent_in_part),
		TEST(the_watchdogs_interval_is_ours_alone),
		TEST(an_interval_that_is_no_number_is_none),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
