/* SPDX-License-Identifier: MIT */
/* Makes sure that `source: client` can work before a configuration with it serves. Main thread. */
#ifndef LB_SERVICE_PARTS_STEERING_H
#define LB_SERVICE_PARTS_STEERING_H

#include "config/config.h"

struct lb_service;

/*
 * Attaches the programs of lb/steer.h if <config> needs them, or if sockets of an earlier daemon
 * may. They then stay until the daemon ends, because flows outlive their configuration. Returns 0,
 * or -errno after a message: <config> must not serve.
 */
int lb_steering_prepare(struct lb_service *s, const struct lb_config *config);

#endif
