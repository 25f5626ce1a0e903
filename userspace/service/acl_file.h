/* SPDX-License-Identifier: MIT */
/*
 * The file in which the daemon that serves shows its access lists to old daemons (acl_cut.h). It
 * has a record for each rule. Other versions read it, so another layout needs another file name.
 *
 *	3 x 4 bytes   in the host's order: the length of the name, of allow_list and of deny_list
 *	the name
 *	18 bytes      for each prefix: its family, its length, and 16 bytes of address
 */
#ifndef LB_SERVICE_ACL_FILE_H
#define LB_SERVICE_ACL_FILE_H

#include <stdio.h>

#include "config/config.h"
#include "rule/limits/acl.h"

#define LB_ACL_FILE "access_lists"

struct lb_acl_record {
	char *rule;
	struct lb_acl *acl;
};

/* Appends the record of <rule>. ferror(3) tells of a failure. */
void lb_acl_file_write(FILE *out, const struct lb_rule_config *rule);
/*
 * Reads the next record. Returns 0; -ENOENT at the end; -EPROTO for a damaged one; or -ENOMEM.
 * Start from zeros, and call lb_acl_record_fini() in any case.
 */
int lb_acl_file_read(FILE *in, struct lb_acl_record *ret);
void lb_acl_record_fini(struct lb_acl_record *r);

#endif
