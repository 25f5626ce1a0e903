/* SPDX-License-Identifier: MIT */
/*
 * Hands over why backends are as they are, and since when (backend/causes.h). Earlier versions
 * send and read nothing of it. The service is held.
 */
#ifndef LB_UPGRADE_CAUSES_H
#define LB_UPGRADE_CAUSES_H

#include <jansson.h>

struct lb_flow_env;
struct lb_rule;

/* Returns an object with a member for each entry of <rule>. Without memory some are missing. */
json_t *lb_takeover_causes_write(const struct lb_rule *rule);
/*
 * Reads such an object, which may be NULL, after the backends have got their marks. Call this in
 * the thread of the worker with <env>, which goes on probing the backends without a way back.
 */
void lb_takeover_causes_read(struct lb_flow_env *env, const struct lb_rule *rule,
			     const json_t *entries);

#endif
