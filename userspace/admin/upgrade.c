/* SPDX-License-Identifier: MIT */
/*
 * Answers `upgrade`: starts a new daemon that takes over from this one, and reports the result.
 * After a failure, this file must never leave a new daemon running.
 */
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "admin/job.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "base/notify.h"
#include "service/service.h"
#include "service/spawn.h"

#define LOOK_MS      20u
#define LAST_WORD_MS 300u
#define MOST_MS      25000u /* less than BUSY_MS in admin.c: then the client is disconnected */

struct work {
	struct lb_spawn next;
	uint32_t failures; /* of takeovers before this one */
	bool ended;
};

static void upgrade_drop(struct lb_admin_job *job)
{
	struct work *w = job->work;

	lb_cleanup_close(&w->next.fd);
}

static void upgrade_succeed(struct lb_admin_job *job, pid_t pid)
{
	json_t *head =
		json_pack("{s:i,s:i,s:I}", "pid", (int)pid, "before", (int)getpid(), "took_ms",
			  (json_int_t)(lb_loop_now_ms(job->loop) - job->begin_ms));

	if (head)
		lb_admin_job_answer(job, head);
	else
		lb_admin_job_refuse(job,
				    "it has been taken over, and there is no memory to say more");
}

static void upgrade_fail_with(struct lb_admin_job *job, const char *what)
{
	char why[LB_ADMIN_WHY_MAX + 64];

	(void)snprintf(why, sizeof(why), "the new daemon %s; this one serves on", what);
	lb_err("upgrade: %s", why);
	lb_admin_job_refuse(job, why);
}

static void upgrade_tell_end(struct lb_admin_job *job, const struct work *w)
{
	const char *reason = lb_service_takeover_failure(job->opts->service, w->failures);
	int status = w->next.status;
	char what[LB_ADMIN_WHY_MAX];

	if (!*reason)
		reason = "the log tells why";
	if (status < 0)
		(void)snprintf(what, sizeof(what), "has ended: %s", reason);
	else if (WIFSIGNALED(status))
		(void)snprintf(what, sizeof(what), "was ended by signal %d: %s", WTERMSIG(status),
			       reason);
	else if (WEXITSTATUS(status) == 1)
		(void)snprintf(what, sizeof(what), "refuses its configuration: the log tells why");
	else
		(void)snprintf(what, sizeof(what), "has ended with exit code %d: %s",
			       WEXITSTATUS(status), reason);
	upgrade_fail_with(job, what);
}

static void upgrade_on_look(struct lb_admin_job *job)
{
	uint64_t most_ms = job->request.timeout_ms ? job->request.timeout_ms : MOST_MS;
	struct lb_service *s = job->opts->service;
	struct work *w = job->work;

	if (lb_service_successor(s) == w->next.pid) {
		upgrade_succeed(job, w->next.pid);
	} else if (w->ended) {
		upgrade_tell_end(job, w);
	} else if (lb_spawn_wait(&w->next, 0)) {
		/* The reason why it ended may still be on its way to the main thread. */
		w->ended = true;
		lb_admin_job_wait(job, LAST_WORD_MS, upgrade_on_look);
	} else if (lb_loop_now_ms(job->loop) - job->begin_ms >= most_ms &&
		   lb_service_claim_commit(s)) {
		/*
		 * After the time limit, the new daemon is killed, unless the takeover is just being
		 * committed. The claim makes sure that only one of the two happens.
		 */
		lb_spawn_kill(&w->next);
		lb_service_unclaim_commit(s);
		upgrade_fail_with(job, "took too long");
	} else {
		lb_admin_job_wait(job, LOOK_MS, upgrade_on_look);
	}
}

void lb_admin_answer_upgrade(struct lb_admin_job *job)
{
	const struct lb_service_self *self = lb_service_self(job->opts->service);
	const char *refusal = lb_service_refuses_takeover(job->opts->service, false);
	const char *binary = job->request.binary ? job->request.binary : self->binary;
	struct work *w;
	int err;

	if (!refusal && !lb_service_is_ready(job->opts->service))
		refusal = "it is going down";
	if (refusal || !self->argv || !*binary) {
		lb_admin_job_refuse(job, refusal ? refusal : "it does not know how it was started");
		return;
	}
	w = lb_admin_job_work(job, sizeof(*w), upgrade_drop);
	if (!w)
		return;
	w->failures = lb_service_takeover_failures(job->opts->service);
	w->next = (struct lb_spawn){binary, self->argv, "--takeover", lb_notify_is_heard()};
	err = lb_spawn(&w->next);
	if (err) {
		char why[LB_ADMIN_WHY_MAX];

		(void)snprintf(why, sizeof(why), "%.100s cannot be started: %s", binary,
			       strerror(-err));
		lb_admin_job_refuse(job, why);
		return;
	}
	lb_info("upgrade: %s is started, as process %d", binary, w->next.pid);
	lb_admin_job_wait(job, LOOK_MS, upgrade_on_look);
}
