/* SPDX-License-Identifier: MIT */
/* Carries out one call of lbctl: asks the daemon, waits if that is wanted, and shows the result. */
#ifndef LB_TOOLS_LBCTL_CALL_H
#define LB_TOOLS_LBCTL_CALL_H

#include <jansson.h>
#include <stdio.h>
#include <string.h>

#include "admin/commands.h"
#include "tools/lbctl/top.h"
#include "tools/lbctl/wait.h"

/*
 * Options for lbctl itself. Their numbers follow those of the words that can be part of a request.
 */
enum { LB_CALL_EVERY = LB_WORD_MAX_, LB_CALL_ONCE, LB_CALL_WAIT, LB_CALL_WORDS };

struct lb_command {
	const char *name;
	enum lb_command_rights rights;
	unsigned int needs, options; /* sets of words */
	int (*show)(const json_t *reply, FILE *out);
	const char *help;
};

struct lb_call {
	const struct lb_command *command;
	const char *socket, *instance;
	bool json, help, version;
	const char *topic;                 /* the word behind `help`; NULL: there is none */
	const char *values[LB_CALL_WORDS]; /* values of the options that were given */
	struct lb_ask ask;
	struct lb_top_opts top;
	uint64_t wait_ms;
	struct lb_wait wait;   /* for --wait */
	bool may_have_changed; /* for --wait: a daemon has got the change */
};

static inline bool lb_call_is_top(const struct lb_call *c)
{
	return !strcmp(c->command->name, "top");
}

enum lb_ctl_exit lb_call_run(struct lb_call *c);

#endif
