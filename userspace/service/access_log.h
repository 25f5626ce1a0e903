/* SPDX-License-Identifier: MIT */
/* The access log of the service, at the start and in a reload. Main thread. */
#ifndef LB_SERVICE_ACCESS_LOG_H
#define LB_SERVICE_ACCESS_LOG_H

#include "config/config.h"
#include "flow/account/access_log.h"

struct lb_service;

/* Opens the log of s->config, if it has one, but starts no thread. 0, or -errno after a message. */
int lb_service_open_log(struct lb_service *s);
/* For lb_worker_opts.log_line, with the log as <arg>. */
void lb_service_write_log_line(void *arg, uint32_t worker, const char *line, size_t len);

/* What a reload has opened. All zero: the output stays. */
struct lb_log_change {
	struct lb_access_log *log;           /* if the service has had none so far */
	struct lb_access_log_target *target; /* otherwise */
};

/* Opens the output of <fresh> if it is another one. Returns 0, or -errno after a message. */
int lb_log_change_prepare(struct lb_log_change *c, const struct lb_service *s,
			  const struct lb_config *fresh);
/* Brings output and format of s->config into force. */
void lb_log_change_commit(struct lb_log_change *c, struct lb_service *s);
void lb_log_change_fini(struct lb_log_change *c);

#endif
