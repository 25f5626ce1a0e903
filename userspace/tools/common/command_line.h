/* SPDX-License-Identifier: MIT */
/* Reads a command line that has only long options. */
#ifndef LB_TOOLS_COMMAND_LINE_H
#define LB_TOOLS_COMMAND_LINE_H

#include <stdbool.h>
#include <stddef.h>

/*
 * It has either a text, which is <otherwise> if the option is missing, or a flag. A flag may end in
 * =true or =false, so that a manifest can take it from a variable.
 */
struct lb_option {
	const char *name, **text, *otherwise;
	bool *flag;
};

/* -h means --help. False: the command line is wrong, and standard error says why. */
bool lb_command_line_read(const char *program, const struct lb_option *all, size_t count, int argc,
			  char **argv);
/* Writes a message to standard error, and returns false. */
bool lb_command_line_refuse(const char *program, const char *problem, const char *found);

#endif
