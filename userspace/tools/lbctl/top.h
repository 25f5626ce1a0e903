/* SPDX-License-Identifier: MIT */
/* Runs `lbctl top`. */
#ifndef LB_TOOLS_LBCTL_TOP_H
#define LB_TOOLS_LBCTL_TOP_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

struct lb_top_opts {
	const char *path; /* of the admin socket */
	const char *rule; /* the rule to show first; NULL: all rules */
	uint32_t interval_ms;
	bool once;   /* print all tables once as text, then end */
	size_t rows; /* with <once>: most rows of each table */
};

/* Exit codes of lbctl. With all but the first, a message is on standard error. */
enum lb_ctl_exit {
	LB_CTL_FINE = 0,
	LB_CTL_REFUSED = 1,     /* the daemon refused the request */
	LB_CTL_USAGE = 2,       /* also: `top` has no terminal */
	LB_CTL_UNREACHABLE = 3, /* the daemon cannot be reached, or its reply is invalid */
};

/* Runs until the user quits, or SIGTERM, SIGINT or SIGHUP arrives. Restores the terminal. */
enum lb_ctl_exit lb_top_run(const struct lb_top_opts *opts);

#endif
