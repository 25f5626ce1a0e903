/* SPDX-License-Identifier: MIT */
/*
 * What all commands that change the daemon share. A change is saved before it is answered, so a
 * crash loses nothing that a script has seen succeed. Admin thread, if nothing else is said.
 */
#ifndef LB_ADMIN_CHANGE_H
#define LB_ADMIN_CHANGE_H

#include "admin/job.h"
#include "backend/failover/override.h"

/* Calls <there> in the thread that watches the backends, and then <next> in this one. */
void lb_admin_ask_backends(struct lb_admin_job *job, void (*there)(struct lb_admin_job *job),
			   void (*next)(struct lb_admin_job *job));
/*
 * Calls <there> in that thread, and ends the job. <there> adds the members of the reply to
 * job->head, or writes a refusal to job->reply.
 */
void lb_admin_change_backends(struct lb_admin_job *job, void (*there)(struct lb_admin_job *job));
/*
 * Saves the changes, and ends the job with <head>, which it takes over. The reply gets a warning if
 * the save fails. It gets "left": true if another daemon has taken over, which may lack the change.
 */
void lb_admin_job_answer_saved(struct lb_admin_job *job, json_t *head);

/* Adds <text> to the array "warnings" of <head>. False: it was there already. Any thread. */
bool lb_admin_warn(json_t *head, const char *text);
/* Returns what the request asks of a drain. Any thread. */
struct lb_drain_terms lb_admin_terms_of(const struct lb_admin_job *job);
/*
 * Adds "close_idle_ms" to <row> if <t> drains: the silence after which a flow is closed at present,
 * or null. The thread that watches the backends.
 */
void lb_admin_tell_silence(const struct lb_admin_job *job, const struct lb_target *t, json_t *row);

/* Refuses a change that has not begun, with the error that tells the client to ask again. */
void lb_admin_job_put_off(struct lb_admin_job *job);

#endif
