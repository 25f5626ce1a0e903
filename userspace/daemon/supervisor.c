/* SPDX-License-Identifier: MIT */
/*
 * See supervisor.h. Decides when the daemon is started, and what systemd learns of its end. The
 * supervisor must never keep a listener open, or clients would wait at a port that no rule has.
 */
#include "daemon/supervisor.h"

#include <errno.h>
#include <fcntl.h>
#include <poll.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/signalfd.h>
#include <sys/syscall.h>
#include <sys/wait.h>
#include <sysexits.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/listen_fds.h"
#include "base/log.h"
#include "base/notify.h"
#include "daemon/duties.h"
#include "daemon/fd_store.h"
#include "daemon/restart.h"
#include "daemon/restart_files.h"
#include "kernel/caps.h"
#include "service/instance.h"

#define NAME "lb-supervisor"
/* These three pass between versions. The variable has the daemon's process ID and our socket. */
#define DISMISS  "X_LB_STANDS_IN=1"
#define UPGRADE  "X_LB_BINARY="
#define VARIABLE "LB_SUPERVISOR"

/* The pause between attempts while a stand-in serves, and the longest wait for a killed daemon. */
#define PAUSE_MS 5000
/* A daemon that has not sent UPGRADE so long after its takeover is an earlier version. */
#define UPGRADE_MS 5000
/* For a daemon that is not our child, or could not be started: "the system refused something". */
#define STATUS_UNKNOWN W_EXITCODE(3, 0)

struct supervisor {
	const struct lb_supervisor_opts *opts;
	int socket, signals;
	sigset_t mask;   /* the blocked signals that the daemon begins with */
	pid_t daemon;    /* 0: it is not started yet */
	int pidfd;       /* of the daemon; before its start, of the previous one; -1: it is gone */
	uint64_t due_ms; /* when PAUSE_MS or UPGRADE_MS is over; 0: neither runs */
	int told;        /* the first signal to stop or restart; 0: none has come */
	bool ready, dismissed;
	char status[LB_NOTIFY_TEXT_MAX]; /* the daemon's last STATUS= */
};

static void supervisor_watch(struct supervisor *s, pid_t pid)
{
	lb_cleanup_close(&s->pidfd);
	s->pidfd = (int)syscall(SYS_pidfd_open, pid, 0);
}

/* --- signals ---------------------------------------------------------------------------------- */

/* By SI_QUEUE the daemon recognises a signal that it has got directly too: lb_run_is_echo(). */
static void supervisor_signal(const struct supervisor *s, int sig)
{
	if (s->daemon && s->pidfd >= 0)
		(void)sigqueue(s->daemon, sig, (union sigval){0});
}

static int supervisor_open_signals(struct supervisor *s)
{
	const int passed[] = {SIGTERM, SIGINT,  SIGHUP,  SIGUSR1,
			      SIGUSR2, SIGABRT, SIGCONT, LB_RESTART_SIGNAL};
	sigset_t set;

	sigemptyset(&set);
	sigaddset(&set, SIGCHLD);
	for (size_t i = 0; i < LB_ARRAY_SIZE(passed); i++)
		sigaddset(&set, passed[i]);
	s->signals = signalfd(-1, &set, SFD_CLOEXEC | SFD_NONBLOCK);
	return s->signals < 0 ? -errno : -pthread_sigmask(SIG_BLOCK, &set, &s->mask);
}

/* Former daemons, and those of failed upgrades, are our children too. */
static void supervisor_reap_others(const struct supervisor *s)
{
	siginfo_t info = {0};

	while (!waitid(P_ALL, 0, &info, WEXITED | WNOHANG | WNOWAIT) && info.si_pid &&
	       info.si_pid != s->daemon)
		(void)waitpid(info.si_pid, NULL, 0);
}

static void supervisor_on_signal(struct supervisor *s)
{
	struct signalfd_siginfo info;

	if (read(s->signals, &info, sizeof(info)) != sizeof(info) || info.ssi_signo == SIGCHLD)
		return;
	if (!s->told && lb_run_is_stop((int)info.ssi_signo))
		s->told = (int)info.ssi_signo;
	supervisor_signal(s, (int)info.ssi_signo);
}

/* --- notifications ---------------------------------------------------------------------------- */

/* Returns what follows <name> if <text> begins with it, or else NULL. */
static const char *supervisor_value(const char *text, const char *name)
{
	return strncmp(text, name, strlen(name)) ? NULL : text + strlen(name);
}

static void supervisor_follow(struct supervisor *s, pid_t successor)
{
	s->daemon = successor;
	s->due_ms = lb_clock_ms() + UPGRADE_MS;
	supervisor_watch(s, successor);
	/* The signal has reached the old daemon only. */
	if (s->told)
		supervisor_signal(s, s->told);
}

static void supervisor_execute(struct supervisor *s, const char *binary)
{
	char state[32];

	s->due_ms = 0;
	snprintf(state, sizeof(state), "%d %d", s->daemon, s->socket);
	if (s->told || setenv(VARIABLE, state, 1) || fcntl(s->socket, F_SETFD, 0))
		return;
	execv(binary, s->opts->argv);
	lb_warn("upgrade: the supervisor cannot execute %s: %s", binary, strerror(errno));
}

static void supervisor_on_daemon(struct supervisor *s, const char *text)
{
	const char *successor = supervisor_value(text, "MAINPID=");
	const char *binary = supervisor_value(text, UPGRADE);
	const char *status = supervisor_value(text, "STATUS=");

	s->ready = s->ready || supervisor_value(text, "READY=1");
	if (status)
		snprintf(s->status, sizeof(s->status), "%.400s", status);
	if (successor)
		supervisor_follow(s, (pid_t)strtol(successor, NULL, 10));
	else if (binary)
		supervisor_execute(s, binary);
	else if (!strcmp(text, DISMISS))
		s->dismissed = true;
	else
		(void)lb_notify("%s", text);
}

/* A stand-in keeps the store current too, although it is not our daemon. */
static void supervisor_on_messages(struct supervisor *s)
{
	struct lb_notification n;

	while (!lb_notify_receive(s->socket, &n)) {
		bool removes = supervisor_value(n.text, "FDSTOREREMOVE=");

		/* The pause ends, because we have copies of the listeners until the fork. */
		if (removes && !s->daemon)
			s->due_ms = lb_clock_ms();
		if (n.fds_count || removes)
			(void)lb_notify_fds(n.text, n.fds, n.fds_count);
		else if (s->daemon && n.sender == s->daemon)
			supervisor_on_daemon(s, n.text);
		while (n.fds_count)
			close(n.fds[--n.fds_count]);
	}
}

/* Waits for one event. Returns false when the watched process has ended. */
static bool supervisor_step(struct supervisor *s)
{
	struct pollfd fds[] = {
		{.fd = s->pidfd, .events = POLLIN},
		{.fd = s->socket, .events = POLLIN},
		{.fd = s->signals, .events = POLLIN},
	};
	uint64_t now = lb_clock_ms();
	int ms = s->due_ms > now ? (int)(s->due_ms - now) : 0;
	pid_t watched = s->daemon;

	if (s->pidfd < 0)
		return false;
	(void)poll(fds, LB_ARRAY_SIZE(fds), s->due_ms ? ms : -1);
	/* A daemon names its successor before it ends. */
	supervisor_on_messages(s);
	supervisor_on_signal(s);
	supervisor_reap_others(s);
	return !fds[0].revents || s->daemon != watched;
}

/* --- the start -------------------------------------------------------------------------------- */

/*
 * Waits until a daemon that was killed has let go of its lock and addresses. After a failed restart
 * it waits beside the stand-in instead, because each attempt disturbs that daemon. systemd shows
 * the service as `activating` meanwhile, so a stop reaches it, and a start waits for the attempt.
 */
static void supervisor_pause(struct supervisor *s)
{
	enum lb_instance_state state = lb_instance_state(s->opts->instance);
	char cause[LB_NOTIFY_TEXT_MAX], pid[16];
	bool failed = state == LB_INSTANCE_STANDS_IN &&
		      lb_restart_file_read(LB_RESTART_CAUSE, cause, sizeof(cause));

	if (failed)
		(void)lb_notify("STATUS=the previous daemon serves on; %.400s", cause);
	if ((state != LB_INSTANCE_SERVES && !failed) ||
	    !lb_restart_file_read(LB_RESTART_PID, pid, sizeof(pid)))
		return;
	supervisor_watch(s, (pid_t)strtol(pid, NULL, 10));
	s->due_ms = lb_clock_ms() + PAUSE_MS;
	while (!s->told && lb_clock_ms() < s->due_ms && supervisor_step(s))
		;
	s->due_ms = 0;
}

/* Gives the new process what systemd has meant for its main process. */
static void supervisor_become_daemon(const struct supervisor *s, const char *path, pid_t parent)
{
	char pid[16];

	lb_notify_die_with_parent(true);
	if (getppid() != parent)
		(void)raise(SIGKILL);
	snprintf(pid, sizeof(pid), "%d", getpid());
	if (getenv("LISTEN_PID"))
		setenv("LISTEN_PID", pid, 1);
	unsetenv("WATCHDOG_PID");
	setenv("NOTIFY_SOCKET", path, 1);
	snprintf(pid, sizeof(pid), "%d", parent);
	if (s->opts->takeover)
		setenv("MAINPID", pid, 1);
	pthread_sigmask(SIG_SETMASK, &s->mask, NULL);
}

static void supervisor_close_listeners(void)
{
	LB_AUTO(lb_listen_fds_free) struct lb_listen_fds *inherited = NULL;

	if (!lb_listen_fds_new(&inherited))
		(void)lb_listen_fds_inherit(inherited);
}

/* Whether supervisor_execute() has started this program. */
static bool supervisor_resume(struct supervisor *s)
{
	char *state = getenv(VARIABLE);

	if (!state)
		return false;
	s->daemon = (pid_t)strtol(state, &state, 10);
	s->socket = (int)strtol(state, NULL, 10);
	s->ready = true;
	return true;
}

/* --- the end ---------------------------------------------------------------------------------- */

/* Returns the daemon's exit code, or ends by the same signal, but without a core dump. */
static int supervisor_mirror(int status)
{
	sigset_t set;

	if (WIFEXITED(status))
		return WEXITSTATUS(status);
	sigemptyset(&set);
	sigaddset(&set, WTERMSIG(status));
	(void)prctl(PR_SET_DUMPABLE, 0);
	pthread_sigmask(SIG_UNBLOCK, &set, NULL);
	(void)raise(WTERMSIG(status));
	return WEXITSTATUS(STATUS_UNKNOWN);
}

/*
 * After the exit codes 1 and 2, systemd would give up the service. It would remove the run
 * directory, and no stop could reach the stand-in any more.
 */
static int supervisor_end(const struct supervisor *s)
{
	int status = STATUS_UNKNOWN;

	if (s->daemon > 0)
		(void)waitpid(s->daemon, &status, 0);
	if (s->ready || s->told || s->opts->takeover)
		return supervisor_mirror(status);
	if (lb_instance_state(s->opts->instance) != LB_INSTANCE_STANDS_IN) {
		(void)lb_fd_store_clear();
		return supervisor_mirror(status);
	}
	lb_restart_file_write(LB_RESTART_CAUSE, *s->status ? s->status : "the log tells why");
	lb_err("restart: the new daemon has failed, so the previous one serves on");
	return EX_TEMPFAIL;
}

static int supervisor_serve(struct supervisor *s)
{
	supervisor_close_listeners();
	lb_caps_drop_all();
	supervisor_watch(s, s->daemon);
	while (!s->dismissed && supervisor_step(s)) {
		if (!s->due_ms || lb_clock_ms() < s->due_ms)
			continue;
		/* That version would leave the listeners of removed rules in the store. */
		(void)lb_fd_store_clear();
		s->due_ms = 0;
	}
	return s->dismissed ? 0 : supervisor_end(s);
}

static void supervisor_close(struct supervisor *s)
{
	lb_cleanup_close(&s->socket);
	lb_cleanup_close(&s->signals);
	lb_cleanup_close(&s->pidfd);
}

int lb_supervisor_run(const struct lb_supervisor_opts *opts)
{
	LB_AUTO(supervisor_close)
	struct supervisor s = {.opts = opts, .socket = -1, .signals = -1, .pidfd = -1};
	char path[PATH_MAX], name[16] = "";
	pid_t self = getpid();

	if (lb_supervisor_is_used()) {
		lb_notify_die_with_parent(true);
		return -1;
	}
	if (!lb_notify_is_heard() || !lb_restart_file_path(LB_RESTART_SOCKET, path) || self == 1)
		return -1;
	/* An old kernel or a filter of system calls may leave us no way to watch the daemon. */
	supervisor_watch(&s, self);
	if (s.pidfd < 0 && !getenv(VARIABLE)) {
		lb_warn("pidfd_open: %s, so a restart will drain all flows", strerror(errno));
		return -1;
	}
	if (!supervisor_resume(&s))
		s.socket = lb_notify_listen(path);
	if (s.socket < 0 || supervisor_open_signals(&s)) {
		lb_warn("%s cannot be used, so a restart will drain all flows", path);
		return -1;
	}
	(void)prctl(PR_GET_NAME, name);
	(void)prctl(PR_SET_NAME, NAME);
	if (s.daemon)
		return supervisor_serve(&s);
	if (!opts->takeover)
		supervisor_pause(&s);
	/* A restart that the operator asks for is tried at once. */
	lb_restart_file_remove(LB_RESTART_CAUSE);
	if (s.told)
		return 0;
	s.daemon = fork();
	if (s.daemon < 0)
		lb_err("not started: %s", strerror(errno));
	if (s.daemon)
		return supervisor_serve(&s);
	(void)prctl(PR_SET_NAME, name);
	supervisor_become_daemon(&s, path, self);
	return -1;
}

bool lb_supervisor_is(pid_t pid)
{
	LB_AUTO_CLOSE int fd = -1;
	char path[32], name[32] = "";

	snprintf(path, sizeof(path), "/proc/%d/comm", pid);
	fd = open(path, O_RDONLY | O_CLOEXEC);
	return fd >= 0 && read(fd, name, sizeof(name) - 1) > 0 && !strcmp(name, NAME "\n");
}

/* --- for the daemon --------------------------------------------------------------------------- */

bool lb_supervisor_is_used(void)
{
	const char *used = getenv("NOTIFY_SOCKET");
	char path[PATH_MAX];

	return used && lb_restart_file_path(LB_RESTART_SOCKET, path) && !strcmp(used, path);
}

bool lb_supervisor_is_running(void)
{
	char path[PATH_MAX];

	return lb_restart_file_path(LB_RESTART_SOCKET, path) && lb_notify_is_bound(path);
}

void lb_supervisor_upgrade(const char *binary)
{
	(void)lb_notify(UPGRADE "%s", binary);
}

void lb_supervisor_dismiss(void)
{
	lb_notify_die_with_parent(false);
	(void)lb_notify(DISMISS);
}
