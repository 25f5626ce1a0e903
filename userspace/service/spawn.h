/* SPDX-License-Identifier: MIT */
/* Starts the process of the next daemon, which takes over from the one that serves. */
#ifndef LB_SERVICE_SPAWN_H
#define LB_SERVICE_SPAWN_H

#include <stdbool.h>
#include <sys/types.h>

#define LB_SPAWN_PASSED_FD 3

struct lb_spawn {
	/* Set by the caller: */
	const char *binary;
	char *const *argv;  /* the arguments of the daemon that serves */
	const char *option; /* replaces --takeover among them, or is added */
	/*
	 * The process becomes a child of our parent. systemd notices the end of its own children
	 * only, and kills any other main process at a stop without waiting (main_pid_alien).
	 */
	bool sibling;
	char *variable; /* NAME=VALUE for its environment, or NULL */
	int passed;     /* a descriptor that it gets as LB_SPAWN_PASSED_FD; 0: none */
	/* Results: */
	pid_t pid;
	int fd;     /* owned: a pidfd */
	int status; /* as from wait(2), once the process has ended; -1: unknown, as of a sibling */
};

/* Starts the process, with our capabilities and environment. Returns 0 or -errno. */
int lb_spawn(struct lb_spawn *p);
/* Waits up to <ms> for the end of the process; -1: without a limit. True: it has ended. */
bool lb_spawn_wait(struct lb_spawn *p, int ms);
/* Kills the process, and waits for its end. */
void lb_spawn_kill(struct lb_spawn *p);

#endif
