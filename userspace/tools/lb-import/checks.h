/* SPDX-License-Identifier: MIT */
/* What the translations of health checks share. */
#ifndef LB_IMPORT_CHECKS_H
#define LB_IMPORT_CHECKS_H

#include "tools/lb-import/output.h"

/*
 * The originals have settings for each server, so they are first written into the `check` of each
 * of <backends>. This moves what the backends share into <check>, the `health_check` of the rule.
 */
void lb_checks_gather(struct lb_node *check, const struct lb_array *backends);

/* The value of `expect_pattern` for <regex> of a program for which only LF ends a line. */
const char *lb_checks_pattern(struct lb_job *job, const char *regex);
/* The same for a whole body in which <regex> must not match. */
const char *lb_checks_pattern_against(struct lb_job *job, const char *regex);

#endif
