/* SPDX-License-Identifier: MIT */
/*
 * Answers `upgrade`: starts a new daemon that takes over from this one, and reports the result.
 * After a failure, this file must never leave a new daemon running. The new daemon must never
 * inherit descriptors by accident.
 */
#include <errno.h>
#include <signal.h>
#include <spawn.h>
#include <stdlib.h>
#include <string.h>
#include <sys/wait.h>
#include <unistd.h>

#include "admin/job.h"
#include "base/cleanup.h"
#include "base/log.h"
#include "kernel/caps.h"
#include "service/service.h"

#define LOOK_MS      20u
#define LAST_WORD_MS 300u
#define MOST_MS      25000u /* less than BUSY_MS in admin.c: then the client is disconnected */

struct work {
	pid_t pid;
	int status; /* exit status of the new daemon, when <ended> */
	bool ended;
};

/* --- starting the new daemon ------------------------------------------------------------------ */

/*
 * True for variables that are meant for this process alone: the service manager's watchdog, and
 * sockets that it has passed.
 */
static bool upgrade_is_ours_alone(const char *variable)
{
	static const char *const names[] = {
		"WATCHDOG_PID=", "LISTEN_PID=", "LISTEN_FDS=", "LISTEN_FDNAMES="};

	for (size_t i = 0; i < LB_ARRAY_SIZE(names); i++)
		if (!strncmp(variable, names[i], strlen(names[i])))
			return true;
	return false;
}

/* Returns the next daemon's environment, where !env may need any variable. NULL: out of memory. */
static char **upgrade_environment(void)
{
	size_t n = 0, at = 0;
	char **ret;

	while (environ[n])
		n++;
	ret = calloc(n + 1, sizeof(*ret));
	for (size_t i = 0; ret && i < n; i++)
		if (!upgrade_is_ours_alone(environ[i]))
			ret[at++] = environ[i];
	return ret;
}

/* Returns the arguments that this daemon was started with, and --takeover. NULL: out of memory. */
static char **upgrade_arguments(char *const *argv, const char *binary)
{
	static char takeover[] = "--takeover";
	size_t n = 0, at = 0;
	char **ret;

	while (argv[n])
		n++;
	ret = calloc(n + 2, sizeof(*ret));
	if (!ret)
		return NULL;
	ret[at++] = (char *)binary;
	for (size_t i = 1; i < n; i++)
		if (strcmp(argv[i], takeover) != 0)
			ret[at++] = argv[i];
	ret[at] = takeover;
	return ret;
}

static int upgrade_spawn(const char *binary, char *const *argv, pid_t *ret)
{
	LB_AUTO_FREE char **args = upgrade_arguments(argv, binary), **env = upgrade_environment();
	posix_spawn_file_actions_t files;
	posix_spawnattr_t attr;
	sigset_t none, all;
	int err;

	if (!args || !env)
		return -ENOMEM;
	sigemptyset(&none);
	sigfillset(&all);
	posix_spawn_file_actions_init(&files);
	posix_spawnattr_init(&attr);
	/*
	 * The daemon's own descriptors are close-on-exec. This also closes descriptors of libraries
	 * that forget it.
	 */
	err = posix_spawn_file_actions_addclosefrom_np(&files, STDERR_FILENO + 1);
	if (!err)
		err = posix_spawnattr_setsigmask(&attr, &none);
	if (!err)
		err = posix_spawnattr_setsigdefault(&attr, &all);
	if (!err)
		err = posix_spawnattr_setflags(&attr,
					       POSIX_SPAWN_SETSIGMASK | POSIX_SPAWN_SETSIGDEF);
	lb_caps_pass_on(true);
	if (!err)
		err = posix_spawn(ret, binary, &files, &attr, args, env);
	lb_caps_pass_on(false);
	posix_spawnattr_destroy(&attr);
	posix_spawn_file_actions_destroy(&files);
	return -err;
}

/* --- the result ------------------------------------------------------------------------------- */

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

static void upgrade_tell_end(struct lb_admin_job *job, int status)
{
	const char *reason = lb_service_takeover_failure(job->opts->service);
	char what[LB_ADMIN_WHY_MAX];

	if (WIFSIGNALED(status))
		(void)snprintf(what, sizeof(what), "was ended by signal %d", WTERMSIG(status));
	else if (WEXITSTATUS(status) == 1)
		(void)snprintf(what, sizeof(what), "refuses its configuration: the log tells why");
	else
		(void)snprintf(what, sizeof(what), "has ended with exit code %d: %s",
			       WEXITSTATUS(status), *reason ? reason : "the log tells why");
	upgrade_fail_with(job, what);
}

static void upgrade_on_look(struct lb_admin_job *job)
{
	uint64_t most_ms = job->request.timeout_ms ? job->request.timeout_ms : MOST_MS;
	struct lb_service *s = job->opts->service;
	struct work *w = job->work;

	if (lb_service_successor(s) == w->pid) {
		upgrade_succeed(job, w->pid);
	} else if (w->ended) {
		upgrade_tell_end(job, w->status);
	} else if (waitpid(w->pid, &w->status, WNOHANG) == w->pid) {
		/* The reason why it ended may still be on its way to the main thread. */
		w->ended = true;
		lb_admin_job_wait(job, LAST_WORD_MS, upgrade_on_look);
	} else if (lb_loop_now_ms(job->loop) - job->begin_ms >= most_ms &&
		   lb_service_claim_commit(s)) {
		/*
		 * After the time limit, the new daemon is killed, unless the takeover is just being
		 * committed. The claim makes sure that only one of the two happens.
		 */
		kill(w->pid, SIGKILL);
		(void)waitpid(w->pid, &w->status, 0);
		lb_service_unclaim_commit(s);
		upgrade_fail_with(job, "took too long");
	} else {
		lb_admin_job_wait(job, LOOK_MS, upgrade_on_look);
	}
}

void lb_admin_answer_upgrade(struct lb_admin_job *job)
{
	const struct lb_service_self *self = lb_service_self(job->opts->service);
	const char *refusal = lb_service_refuses_takeover(job->opts->service);
	const char *binary = job->request.binary ? job->request.binary : self->binary;
	struct work *w;
	int err;

	if (!refusal && !lb_service_is_ready(job->opts->service))
		refusal = "it is going down";
	if (refusal || !self->argv || !*binary) {
		lb_admin_job_refuse(job, refusal ? refusal : "it does not know how it was started");
		return;
	}
	w = lb_admin_job_work(job, sizeof(*w), NULL);
	if (!w)
		return;
	err = upgrade_spawn(binary, self->argv, &w->pid);
	if (err) {
		char why[LB_ADMIN_WHY_MAX];

		(void)snprintf(why, sizeof(why), "%.100s cannot be started: %s", binary,
			       strerror(-err));
		lb_admin_job_refuse(job, why);
		return;
	}
	lb_info("upgrade: %s is started, as process %d", binary, w->pid);
	lb_admin_job_wait(job, LOOK_MS, upgrade_on_look);
}
