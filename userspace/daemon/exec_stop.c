/* SPDX-License-Identifier: MIT */
/*
 * See exec_stop.h. This process starts the stand-in because it has the user, the limits and the
 * environment that the unit has now. The daemon has those of its own start.
 */
#include "daemon/exec_stop.h"

#include <errno.h>
#include <fcntl.h>
#include <limits.h>
#include <poll.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/notify.h"
#include "daemon/restart.h"
#include "daemon/restart_files.h"
#include "daemon/supervisor.h"
#include "service/spawn.h"

#define LOOK_MS       10
#define STAND_IN_MS   25000 /* less than TimeoutStopSec= in the unit */
#define ARGUMENTS_MAX 32

struct command {
	char text[4 * PATH_MAX];
	char *argv[ARGUMENTS_MAX + 1];
};

/* Reads the arguments of the daemon: a drop-in may have given it another configuration. */
static int exec_stop_read_command(pid_t pid, struct command *c)
{
	LB_AUTO_CLOSE int fd = -1;
	size_t at = 0;
	char path[32];
	ssize_t n;

	snprintf(path, sizeof(path), "/proc/%d/cmdline", pid);
	fd = open(path, O_RDONLY | O_CLOEXEC);
	n = fd < 0 ? -1 : read(fd, c->text, sizeof(c->text) - 1);
	if (n <= 0)
		return n ? -errno : -ESRCH;
	for (size_t i = 0; i < ARGUMENTS_MAX && at < (size_t)n; i++) {
		c->argv[i] = c->text + at;
		at += strlen(c->argv[i]) + 1;
	}
	return at == (size_t)n ? 0 : -E2BIG;
}

/* The launcher of `make dist` runs `LOADER .. --argv0 NAME PROGRAM ARGUMENTS`. Skips to PROGRAM. */
static char **exec_stop_skip_loader(char **argv)
{
	for (char **at = argv; at[0] && at[1] && at[2]; at++)
		if (!strcmp(*at, "--argv0"))
			return at + 2;
	return argv;
}

/* Returns NULL when the stand-in serves, which it shows by lb_restart_end(); else the reason. */
static const char *exec_stop_await(struct lb_spawn *stand_in)
{
	uint64_t until_ms = lb_clock_ms() + STAND_IN_MS;

	while (lb_restart_is_coming()) {
		if (lb_clock_ms() >= until_ms) {
			lb_spawn_kill(stand_in);
			return "it took too long";
		}
		if (lb_spawn_wait(stand_in, LOOK_MS))
			return "it has ended";
	}
	return NULL;
}

/* True: it has taken over, and the daemon drains. Version 0.1.0 would cut its flows at a signal. */
static bool exec_stop_start_stand_in(pid_t daemon)
{
	struct command command = {0};
	struct lb_spawn stand_in = {.option = "--stand-in", .fd = -1};
	int err = exec_stop_read_command(daemon, &command);
	const char *why;

	/* The stand-in never is the main process. */
	unsetenv("NOTIFY_SOCKET");
	stand_in.argv = exec_stop_skip_loader(command.argv);
	stand_in.binary = program_invocation_name;
	err = err ?: lb_spawn(&stand_in);
	why = err ? strerror(-err) : exec_stop_await(&stand_in);
	if (why)
		lb_warn("restart: no stand-in takes over (%s), so the open flows drain", why);
	/* Exit code 1: no daemon will start with this configuration, so clients must not wait. */
	if (!err && stand_in.status == W_EXITCODE(1, 0))
		lb_restart_file_remove(LB_RESTART_COMING);
	lb_cleanup_close(&stand_in.fd);
	return !why;
}

int lb_exec_stop(void)
{
	pid_t pid = lb_notify_main_pid();
	int sig = SIGTERM;
	LB_AUTO_CLOSE int fd = -1;
	int err;

	if (!pid)
		return 0;
	fd = (int)syscall(SYS_pidfd_open, pid, 0);
	if (fd >= 0 && lb_restart_is_coming()) {
		if (lb_supervisor_is(pid))
			sig = LB_RESTART_SIGNAL;
		else if (exec_stop_start_stand_in(pid))
			sig = 0;
	}
	/*
	 * systemd itself would not wait for a daemon that an older version has started in an
	 * upgrade. It limits this wait by TimeoutStopSec=, which the daemon extends.
	 */
	if (fd >= 0 && (!sig || !syscall(SYS_pidfd_send_signal, fd, sig, NULL, 0)) &&
	    poll(&(struct pollfd){.fd = fd, .events = POLLIN}, 1, -1) > 0)
		return 0;
	err = errno == ESRCH ? 0 : -errno;
	if (err)
		lb_err("process %d cannot be stopped: %s", pid, strerror(-err));
	return err;
}
