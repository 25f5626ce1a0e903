/* SPDX-License-Identifier: MIT */
/* graft_socket: how it reads struct tcp_info, which newer kernels have extended. */
#include "tcp/table/repair.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <string.h>
#include <sys/socket.h>

#include <cmocka.h>

/*
 * Offsets in struct tcp_info of Linux 7.0 (include/uapi/linux/tcp.h), and the size of the struct in
 * several kernels.
 */
#define SND_WND  228
#define ECN_MODE 276
#define END_6_1  232
#define END_6_18 280
#define END_7_0  280

static uint8_t told[END_7_0];
static socklen_t told_len;

/* Replaces the function of the C library. */
int getsockopt(int fd, int level, int name, void *value, socklen_t *len)
{
	if (name == TCP_REPAIR_WINDOW) {
		*(struct tcp_repair_window *)value = (struct tcp_repair_window){.rcv_wnd = 90000};
		return 0;
	}
	if (*len > told_len)
		*len = told_len;
	memcpy(value, told, *len);
	return 0;
}

static void kernel_tells(socklen_t len)
{
	memset(told, 0, sizeof(told));
	told_len = len;
}

static void accurate_ecn_is_told_from_the_classic_one(void **state)
{
	const bool counts[] = {false, false, true, true}; /* by TCPI_ECN_MODE_* */

	kernel_tells(END_7_0);
	for (unsigned int mode = 0; mode < 4; mode++) {
		/*
		 * The bits are in the first or the last byte, depending on the byte order of the
		 * machine.
		 */
		struct {
			uint32_t mode : 2, rest : 30;
		} word = {mode, 0};

		memcpy(told + ECN_MODE, &word, sizeof(word));
		assert_int_equal(lb_graft_socket_counts_marks(0), counts[mode]);
	}
}

static void an_older_kernel_has_no_accurate_ecn_and_tells_our_window_elsewhere(void **state)
{
	const socklen_t ends[] = {END_6_1, END_6_18};

	for (size_t i = 0; i < 2; i++) {
		uint32_t own = 1, peers = 0, window = 70000;

		kernel_tells(ends[i]);
		memcpy(told + SND_WND, &window, sizeof(window));
		assert_false(lb_graft_socket_counts_marks(0));
		assert_int_equal(lb_graft_socket_windows(0, &own, &peers), 0);
		assert_int_equal(own, ends[i] == END_6_1 ? 90000 : 0);
		assert_int_equal(peers, 70000);
	}
}

static void both_windows_are_told(void **state)
{
	const uint32_t windows[] = {70000, 80000};
	uint32_t own, peers;

	kernel_tells(END_7_0);
	memcpy(told + SND_WND, windows, sizeof(windows));
	assert_int_equal(lb_graft_socket_windows(0, &own, &peers), 0);
	assert_int_equal(peers, 70000);
	assert_int_equal(own, 80000);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(accurate_ecn_is_told_from_the_classic_one),
		cmocka_unit_test(
			an_older_kernel_has_no_accurate_ecn_and_tells_our_window_elsewhere),
		cmocka_unit_test(both_windows_are_told),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
