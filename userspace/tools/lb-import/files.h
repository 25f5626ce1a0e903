/* SPDX-License-Identifier: MIT */
/* Looks at the certificates, keys and lists that the output names by their paths. */
#ifndef LB_IMPORT_FILES_H
#define LB_IMPORT_FILES_H

#include "tools/lb-import/statement.h"

/* Whether the sandbox of the systemd service hides <path>. */
bool lb_files_is_hidden(const char *path);
/* Adds a note for each such file of the output. */
void lb_files_note_hidden(struct lb_job *job);

/* Names the difference if <path>, a file of trusted authorities, has one without its root. */
void lb_files_check_authorities(const struct lb_stmt *s, const char *path);
/* The host name that the certificate in <path> has only as its unused common name, or NULL. */
const char *lb_files_unused_name(struct lb_job *job, const char *path);

#endif
