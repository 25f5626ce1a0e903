/* SPDX-License-Identifier: MIT */
/* See last_words.h. */
#include "service/last_words.h"

#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

#include "base/cleanup.h"

#define VARIABLE "L4LB_LAST_WORDS"
/* More than all errors and warnings that one load keeps. */
#define BYTES_MAX (1u << 20)

static int inherited = -1;

void lb_last_words_expect(struct lb_spawn *p)
{
	static char variable[] = VARIABLE "=1";
	int fd = memfd_create("l4lb-last-words", MFD_CLOEXEC);

	if (fd < 0)
		return;
	p->passed = fd;
	p->variable = variable;
}

char *lb_last_words_read(const struct lb_spawn *p)
{
	LB_AUTO_FREE char *text = p->passed ? calloc(1, BYTES_MAX + 1) : NULL;

	return text && pread(p->passed, text, BYTES_MAX, 0) > 0 ? LB_TAKE_PTR(text) : NULL;
}

void lb_last_words_inherit(void)
{
	/* An earlier version passes the variable on to its successor, but not the descriptor. */
	if (getenv(VARIABLE) && fcntl(LB_SPAWN_PASSED_FD, F_GET_SEALS) >= 0 &&
	    !fcntl(LB_SPAWN_PASSED_FD, F_SETFD, FD_CLOEXEC))
		inherited = LB_SPAWN_PASSED_FD;
	unsetenv(VARIABLE);
}

void lb_last_words_say(const char *text)
{
	LB_AUTO_CLOSE int fd = LB_TAKE_FD(inherited);

	if (fd >= 0)
		(void)dprintf(fd, "%s", text);
}
