/* SPDX-License-Identifier: MIT */
/* Backends on unix sockets, whichever program had them. */
#ifndef LB_IMPORT_UNIX_SOCKET_H
#define LB_IMPORT_UNIX_SOCKET_H

#include "tools/lb-import/statement.h"

/* Returns the backend for the socket at <path> in <s>, and tells what it needs. NULL: none. */
const char *lb_unix_socket_at(const struct lb_stmt *s, const char *path);

/* Whether <word> is HAProxy's address of a unix socket. */
bool lb_unix_socket_is_of_haproxy(const char *word);
/* Like lb_unix_socket_at(), for such a <word> of <server>. */
const char *lb_unix_socket_of_haproxy(const struct lb_stmt *server, const char *word);

#endif
