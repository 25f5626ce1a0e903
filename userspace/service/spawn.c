/* SPDX-License-Identifier: MIT */
/* See spawn.h. The new daemon must never inherit descriptors by accident. */
#include "service/spawn.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <sched.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "kernel/caps.h"

#define STACK_BYTES (256u << 10)

/*
 * True for variables that are meant for this process alone: the service manager's watchdog, and
 * sockets that it has passed.
 */
static bool spawn_is_ours_alone(const char *variable)
{
	static const char *const names[] = {
		"WATCHDOG_PID=", "LISTEN_PID=", "LISTEN_FDS=", "LISTEN_FDNAMES="};

	for (size_t i = 0; i < LB_ARRAY_SIZE(names); i++)
		if (!strncmp(variable, names[i], strlen(names[i])))
			return true;
	return false;
}

/* Returns the next daemon's environment, where !env may need any variable. NULL: out of memory. */
static char **spawn_environment(char *variable)
{
	size_t n = 0, at = 0;
	char **ret;

	while (environ[n])
		n++;
	ret = calloc(n + 2, sizeof(*ret));
	if (ret && variable)
		ret[at++] = variable;
	for (size_t i = 0; ret && i < n; i++)
		if (!spawn_is_ours_alone(environ[i]))
			ret[at++] = environ[i];
	return ret;
}

/* NULL: out of memory. */
static char **spawn_arguments(const struct lb_spawn *p)
{
	size_t n = 0, at = 0;
	char **ret;

	while (p->argv[n])
		n++;
	ret = calloc(n + 3, sizeof(*ret));
	if (!ret)
		return NULL;
	ret[at++] = (char *)p->binary;
	for (size_t i = 1; i < n; i++)
		if (strcmp(p->argv[i], "--takeover") != 0)
			ret[at++] = p->argv[i];
	ret[at] = (char *)p->option;
	return ret;
}

struct execution {
	char **args, **env;
	int passed, err;
};

/* Runs in the new process, but in our memory, while the calling thread waits. */
static int spawn_execute(void *arg)
{
	struct execution *e = arg;
	bool passes = e->passed && dup2(e->passed, LB_SPAWN_PASSED_FD) >= 0 &&
		      !fcntl(LB_SPAWN_PASSED_FD, F_SETFD, 0);
	sigset_t none;

	sigemptyset(&none);
	sigprocmask(SIG_SETMASK, &none, NULL);
	/* Our own descriptors are close-on-exec. Libraries may forget that. */
	closefrom((passes ? LB_SPAWN_PASSED_FD : STDERR_FILENO) + 1);
	execve(e->args[0], e->args, e->env);
	e->err = -errno;
	return EXIT_FAILURE;
}

/* posix_spawn(3) works the same way, but lacks CLONE_PARENT. */
int lb_spawn(struct lb_spawn *p)
{
	int flags = CLONE_VM | CLONE_VFORK | CLONE_PIDFD | (p->sibling ? CLONE_PARENT : 0);
	LB_AUTO_FREE char **args = spawn_arguments(p), **env = spawn_environment(p->variable);
	LB_AUTO_FREE char *stack = malloc(STACK_BYTES);
	struct execution e = {args, env, p->passed};

	p->fd = p->status = -1;
	if (!args || !env || !stack)
		return -ENOMEM;
	lb_caps_pass_on(true);
	p->pid = clone(spawn_execute, stack + STACK_BYTES, flags | SIGCHLD, &e, &p->fd);
	if (p->pid < 0) {
		e.err = -errno;
		p->fd = -1;
	} else if (e.err) {
		(void)lb_spawn_wait(p, -1);
	}
	lb_caps_pass_on(false);
	return e.err;
}

bool lb_spawn_wait(struct lb_spawn *p, int ms)
{
	struct pollfd ended = {.fd = p->fd, .events = POLLIN};

	if (poll(&ended, 1, ms) <= 0)
		return false;
	if (!p->sibling)
		(void)waitpid(p->pid, &p->status, 0);
	return true;
}

void lb_spawn_kill(struct lb_spawn *p)
{
	if (!syscall(SYS_pidfd_send_signal, p->fd, SIGKILL, NULL, 0))
		(void)lb_spawn_wait(p, -1);
}
