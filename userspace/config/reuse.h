/* SPDX-License-Identifier: MIT */
/*
 * Lets a new configuration share the memory of its unchanged rules with the one in force. Such a
 * rule is not read, completed, compared or freed again. The checks still see every rule.
 *
 * A load must give the same configuration and the same messages with and without sharing. So a rule
 * is shared only if it follows from its text alone: it reads no file, names no interface, and has
 * no backend that lbctl has changed. Nor is a rule shared that has SNI routes, lists a backend
 * twice, or comes from a load in which reading or completing gave a message.
 */
#ifndef LB_CONFIG_REUSE_H
#define LB_CONFIG_REUSE_H

#include "config/config.h"

/*
 * Like lb_schema_read() for the whole tree <root>. Rules that are written exactly as in <before>
 * (may be NULL) are taken from there, and have `is_reused`: nothing may change them.
 */
int lb_config_reuse_read(struct lb_config *config, const struct lb_config *before,
			 const struct lb_yaml_node *root, struct lb_config_notices *notices);

/*
 * Decides which new rules a later load may share. Call it when <config> is complete.
 * <has_messages>: reading or completing the rules has given a message.
 */
void lb_config_reuse_settle(struct lb_config *config, const struct lb_yaml_node *root,
			    bool has_messages);

/*
 * Call this before <config> is freed. Takes those rules out of <config> that another configuration
 * still has.
 */
void lb_config_reuse_release(struct lb_config *config);

#endif
