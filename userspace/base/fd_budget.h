/* SPDX-License-Identifier: MIT */
/*
 * Shares the limit of file descriptors (RLIMIT_NOFILE) between flows and the rest of the daemon.
 * Flows get what the daemon does not need. So lbctl, health checks, a reload and an upgrade work
 * however many clients come, and an accepted client always gets its socket to the backend.
 *
 * The budget counts pairs of descriptors: a session has two sockets, a pipe has two ends. All
 * members are atomic. Workers check and count in two steps, so each may exceed the budget by one
 * pair. Any thread.
 */
#ifndef LB_BASE_FD_BUDGET_H
#define LB_BASE_FD_BUDGET_H

#include <stdbool.h>
#include <stdint.h>

struct lb_fd_budget {
	uint64_t sessions; /* open sessions of all workers */
	uint64_t pipes;    /* open pipes for splice(2), pooled ones too */
	uint64_t ports;    /* sockets of UDP's local ports; two of them count as a pair */
	uint64_t coming;   /* pairs for the programs that load, or for sessions to be handed over */
	uint64_t max;      /* limit for the sum of these four */
	uint64_t idle;     /* the part of <ports> that has no flow, and closes on demand */
	uint64_t kept;     /* the last part of <max>, kept for rules with few sessions */
	uint64_t few;      /* a rule with less sessions in a worker has few */
	uint64_t slack;    /* sessions that are handed over may exceed <max> by this number */
	uint64_t own;      /* other descriptors that were found open, without listeners */
};

/* What the configuration asks for. */
struct lb_fd_needs {
	uint64_t listeners; /* of all workers together */
	uint64_t checks;    /* health checks and name look-ups that may run at the same time */
	uint32_t workers;
	bool several_rules;
};

/* The number of descriptors that this process has open; 0: unknown. */
uint64_t lb_fds_open(void);
/* Raises the soft limit of descriptors to the hard limit, and returns it. */
uint64_t lb_fds_raise_limit(void);

/* Divides the <limit> of a process that has <open> descriptors now. One thread at a time. */
void lb_fd_budget_set(struct lb_fd_budget *b, uint64_t limit, uint64_t open,
		      const struct lb_fd_needs *needs);

/* Whether a worker may accept a client of a rule of which it has <sessions>. */
bool lb_fd_budget_allows_client(const struct lb_fd_budget *b, uint64_t sessions);
/* Whether a worker may open a pipe. Flows can do without, so pipes are refused before clients. */
bool lb_fd_budget_allows_pipe(const struct lb_fd_budget *b);
/*
 * Whether UDP may open the socket of another port. It leaves a quarter of the budget to TCP if a
 * flow <needs> the port, and otherwise three quarters. Idle sockets keep no flow from its port,
 * unless the budget is nearly used up.
 */
bool lb_fd_budget_allows_port(const struct lb_fd_budget *b, bool needs);
/* Whether the budget is nearly used up, and UDP has more than a quarter of it. */
bool lb_fd_budget_wants_ports(const struct lb_fd_budget *b);
/* Notes that a session of the previous daemon has come. Returns whether it may stay. */
bool lb_fd_budget_arrive(struct lb_fd_budget *b);

#endif
