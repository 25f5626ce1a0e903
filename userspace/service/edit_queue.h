/* SPDX-License-Identifier: MIT */
/*
 * Brings edits (config/edits.h) from the admin thread to the main thread, which alone may change
 * the configuration. The queue holds one request, so each is computed from the result of the last.
 */
#ifndef LB_SERVICE_EDIT_QUEUE_H
#define LB_SERVICE_EDIT_QUEUE_H

#include "base/log.h"
#include "config/edits.h"

struct lb_edit_queue;
struct lb_service;

/* 0 or -errno. */
int lb_edit_queue_new(struct lb_edit_queue **ret);
/* NULL inside is fine. */
void lb_edit_queue_free(struct lb_edit_queue **q);

/* --- admin thread ----------------------------------------------------------------------------- */

bool lb_edit_queue_is_free(struct lb_edit_queue *q);
/* Asks for <edits> in place of the present ones, and takes them over. The queue must be free. */
void lb_edit_queue_ask(struct lb_edit_queue *q, struct lb_config_edits *edits);
/*
 * Returns -EINPROGRESS, or else frees the queue and returns the result of lb_apply_edits(). With
 * <withdraw>, a request that has not begun ends with -ECANCELED.
 */
int lb_edit_queue_result(struct lb_edit_queue *q, bool withdraw, char why[LB_LOG_LAST_MAX]);

/* --- main thread ------------------------------------------------------------------------------ */

/* A descriptor that is readable when lb_edit_queue_serve() should be called. */
int lb_edit_queue_fd(const struct lb_edit_queue *q);
/* Applies the request, if there is one. Returns whether the configuration has changed. */
bool lb_edit_queue_serve(struct lb_edit_queue *q, struct lb_service *s);

#endif
