/* SPDX-License-Identifier: MIT */
/*
 * The file in which the daemon that serves shows its access lists to old daemons (acl_cut.h).
 * Other versions read it, so another layout needs another file name. Its first line has the
 * outlines of all rules as JSON, by which old daemons recognise renamed rules. Then it has a record
 * for each rule whose lists cut:
 *
 *	3 x 4 bytes   in the host's order: the length of the name, of allow_list and of deny_list
 *	the name
 *	18 bytes      for each prefix: its family, its length, and 16 bytes of address
 */
#ifndef LB_SERVICE_ACL_FILE_H
#define LB_SERVICE_ACL_FILE_H

#include <jansson.h>
#include <stdio.h>
#include <sys/stat.h>

#include "config/config.h"
#include "rule/limits/acl.h"

#define LB_ACL_FILE "access_lists"

struct lb_acl_record {
	char *rule;
	struct lb_acl *acl;
};

/* Opens <name> in the run directory <dir>, with the <flags> of open(2). NULL: see errno. */
FILE *lb_acl_file_open(int dir, const char *name, int flags);
/* Whether <dir> has the file, and that is not the one in *seen. Updates *seen. */
bool lb_acl_file_notice(int dir, struct stat *seen);

/* Writes the first line. Returns 0, -ENOMEM or -EIO. */
int lb_acl_file_write_outlines(FILE *out, const struct lb_config *config);
/* Reads the first line. Returns 0 or -EPROTO. */
int lb_acl_file_read_outlines(FILE *in, json_t **ret);

/* Appends the record of <rule>. ferror(3) tells of a failure. */
void lb_acl_file_write(FILE *out, const struct lb_rule_config *rule);
/*
 * Reads the next record. Returns 0; -ENOENT at the end; -EPROTO for a damaged one; or -ENOMEM.
 * Start from zeros, and call lb_acl_record_fini() in any case.
 */
int lb_acl_file_read(FILE *in, struct lb_acl_record *ret);
void lb_acl_record_fini(struct lb_acl_record *r);

#endif
