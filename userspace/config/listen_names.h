/* SPDX-License-Identifier: MIT */
/*
 * Host names in `listen`. A load replaces them in the tree by all their addresses, so that nothing
 * behind it knows of names. It asks getaddrinfo(3), and blocks for up to 10 seconds.
 */
#ifndef LB_CONFIG_LISTEN_NAMES_H
#define LB_CONFIG_LISTEN_NAMES_H

#include "config/notices.h"
#include "config/yaml.h"

#define LB_LISTEN_NAMES_MAX          64u /* different names in a configuration */
#define LB_LISTEN_NAME_ADDRESSES_MAX 8u

/* What a load has found out about the names. */
struct lb_listen_names;

/* Whether <text>, an entry of `listen`, has a name that must be looked up. */
bool lb_config_is_listen_name(const char *text);

/*
 * Replaces the names in <doc>, and keeps their addresses in *ret, which is freed by free(3) and
 * stays NULL without names. Those in <known> (may be NULL) keep their addresses; the others are
 * refused unless <may_ask>. Errors go to <notices>. Returns 0, -EINVAL or -ENOMEM.
 */
int lb_config_listen_names_replace(struct lb_listen_names **ret, struct lb_yaml *doc,
				   const struct lb_listen_names *known, bool may_ask,
				   struct lb_config_notices *notices);

#endif
