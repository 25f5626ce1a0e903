/* SPDX-License-Identifier: MIT */
/*
 * How a new daemon that cannot start tells the one that has started it why. It writes to a memfd
 * that it has inherited. The takeover's socket would not do: an invalid file ends the new daemon
 * before it connects, and the text of a message is short. Earlier versions write nothing.
 */
#ifndef LB_SERVICE_LAST_WORDS_H
#define LB_SERVICE_LAST_WORDS_H

#include "service/spawn.h"

/* --- in the daemon that serves ---------------------------------------------------------------- */

/* Makes the process of <p> inherit a memfd, if there can be one. The caller closes p->passed. */
void lb_last_words_expect(struct lb_spawn *p);
/* Returns what the process has written, for free(3); NULL: nothing. */
char *lb_last_words_read(const struct lb_spawn *p);

/* --- in the new daemon ------------------------------------------------------------------------ */

/* Takes the memfd, if there is one. Call this before the process opens a file or has threads. */
void lb_last_words_inherit(void);
/* Writes <text>, and closes the memfd. So only the first call counts, and "" says all is well. */
void lb_last_words_say(const char *text);

#endif
