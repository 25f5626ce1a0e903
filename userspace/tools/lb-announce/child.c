/* SPDX-License-Identifier: MIT */
/* See child.h. The child leads a process group, and this process is the reaper of that group. */
#include "tools/lb-announce/child.h"

#include <errno.h>
#include <signal.h>
#include <spawn.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/clock.h"
#include "base/log.h"

#define STOP_MS 3000u /* keepalived needs one second */
#define LOOK_US 20000u

static int child_spawn(const char *const *command, pid_t *ret)
{
	posix_spawnattr_t attributes;
	int err = posix_spawnattr_init(&attributes);

	if (err)
		return -err;
	err = posix_spawnattr_setflags(&attributes, POSIX_SPAWN_SETPGROUP);
	err = err ?: posix_spawnp(ret, command[0], NULL, &attributes, (char **)command, environ);
	posix_spawnattr_destroy(&attributes);
	return -err;
}

void lb_announce_child_start(struct lb_announce_child *c)
{
	const char *name = c->method->command[0];
	pid_t pid = 0;
	int err;

	for (const char *const *file = c->method->litter; *file; file++)
		unlink(*file);
	err = child_spawn(c->method->command, &pid);
	c->changed_ms = lb_clock_ms();
	if (!err)
		c->pid = pid;
	else
		snprintf(c->failure, sizeof(c->failure), "%s does not start: %s%s", name,
			 strerror(-err),
			 err == -EPERM ? "; the container needs NET_ADMIN and NET_RAW" : "");
}

void lb_announce_child_reload(struct lb_announce_child *c)
{
	kill(c->pid, SIGHUP);
	c->changed_ms = lb_clock_ms();
}

void lb_announce_child_kill(struct lb_announce_child *c)
{
	if (!c->pid)
		return;
	kill(-c->pid, SIGKILL);
	while (waitpid(-c->pid, NULL, 0) > 0 || errno == EINTR)
		continue;
	c->pid = 0;
	c->changed_ms = lb_clock_ms();
}

/* The child stays a zombie, so that no other process can get the id of its group. */
static bool child_has_ended(const struct lb_announce_child *c, siginfo_t *how)
{
	how->si_pid = 0;
	return !waitid(P_PID, c->pid, how, WEXITED | WNOHANG | WNOWAIT) && how->si_pid;
}

bool lb_announce_child_has_failed(struct lb_announce_child *c)
{
	siginfo_t how;

	if (!c->pid || !child_has_ended(c, &how))
		return false;
	snprintf(c->failure, sizeof(c->failure),
		 "%s has ended with the %s %d; see the log of lb-announce", c->method->command[0],
		 how.si_code == CLD_EXITED ? "exit code" : "signal", how.si_status);
	lb_announce_child_kill(c);
	return true;
}

void lb_announce_child_stop(struct lb_announce_child *c)
{
	const uint64_t end_ms = lb_clock_ms() + STOP_MS;
	siginfo_t how;

	if (!c->pid)
		return;
	kill(c->pid, SIGTERM);
	while (!child_has_ended(c, &how) && lb_clock_ms() < end_ms)
		usleep(LOOK_US);
	lb_announce_child_kill(c);
}
