/* SPDX-License-Identifier: MIT */
/*
 * See run.h. While the daemon serves, the main thread must never wait for anything but poll(2), a
 * reload and the growth of a table.
 */
#include "daemon/run.h"

#include <errno.h>
#include <poll.h>
#include <string.h>
#include <sys/signalfd.h>
#include <sys/stat.h>
#include <unistd.h>

#include "account/access_log.h"
#include "admin/admin.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/notify.h"
#include "base/plural.h"
#include "daemon/file_watch.h"
#include "daemon/restart.h"
#include "daemon/start.h"
#include "daemon/stop.h"
#include "failover/backends.h"
#include "service/files.h"
#include "service/instance.h"
#include "service/internal.h"
#include "service/path_watch.h"
#include "service/reload.h"
#include "service/rendezvous.h"
#include "service/rule.h"
#include "tcp/table/entries.h"
#include "upgrade/offer.h"
#include "upgrade/takeover.h"
#include "worker.h"

/* How many messages of the previous daemon run_poll_before() reads at once. */
#define MESSAGES_MAX 64
/* Interval at which a drain checks whether all flows have ended. */
#define DRAIN_STEP_MS 50
/*
 * Longest wait of poll(2) while removed rules still have flows, or while the file has just changed.
 */
#define TICK_MS 50
/*
 * Time since the start of the drain. Until then, a daemon without flows stays while lbctl waits for
 * an answer.
 */
#define ANSWERS_MS 2000
/* How much longer than its own drain a stop waits for former daemons. */
#define FORMER_MS 5000
/* How long a stand-in waits for the next daemon. */
#define STAND_IN_MS 30000
/* Interval at which the metrics address is tried while another daemon has it. */
#define EXPORTER_MS 100
/* Interval at which a drain reports to the service manager and to the next daemon. */
#define TELL_MS 1000

static bool run_is_stop(int sig)
{
	return sig == SIGTERM || sig == SIGINT || sig == SIGUSR2 || sig == LB_RESTART_SIGNAL;
}

static void run_notify_ready(struct lb_service *service)
{
	struct lb_reload_report r = lb_service_reloads(service);

	(void)lb_notify("READY=1\nSTATUS=serving, configuration %llu%s",
			(unsigned long long)r.generation,
			r.begun && !(r.results & 1) ? "; the last reload was refused" : "");
}

/*
 * Tells the service manager how long the stop may take by configuration. The service manager would
 * kill a daemon that takes longer than its own timeout.
 */
static void run_notify_stopping(uint64_t ms, const char *what, uint64_t flows)
{
	(void)lb_notify("STOPPING=1\nEXTEND_TIMEOUT_USEC=%llu\nSTATUS=%s: %s",
			(unsigned long long)(ms + 10 * TELL_MS) * 1000, what,
			LB_COUNTED(flows, "flow"));
}

static void run_notify_draining(struct lb_run *r, uint64_t *due_ms)
{
	if (lb_clock_ms() < *due_ms)
		return;
	*due_ms = lb_clock_ms() + TELL_MS;
	lb_takeover_offer_tell(r->offer, lb_stop_deadline(r->service));
	if (r->told)
		run_notify_stopping(0, "draining", lb_service_flows(r->service));
}

/* The access log was rotated: opens its file again, and logs how that went. */
static void run_reopen_log(const struct lb_service *s)
{
	const char *path = s->config->access_log.path;
	int err = lb_access_log_reopen(s->access_log);

	if (err == -ENOTSUP)
		lb_info("access_log: there is no file that could be opened anew");
	else if (err)
		lb_err("access_log: %s cannot be opened anew: %s; the old one stays in use", path,
		       strerror(-err));
	else
		lb_info("access_log: %s: opened anew", path);
}

/* A rotation sends its signal to the daemon that serves only. <seen>: the file's last inode. */
static void run_follow_log(const struct lb_service *s, ino_t *seen)
{
	const char *path = s->config->access_log.path;
	struct stat st;

	if (!path || stat(path, &st) || !S_ISREG(st.st_mode) || st.st_ino == *seen)
		return;
	*seen = st.st_ino;
	(void)lb_access_log_reopen(s->access_log);
}

/* Notes what is known of the previous daemon, for reports. */
static void run_note_before(struct lb_run *r)
{
	const struct lb_predecessor before = lb_takeover_report(r->before);

	lb_service_set_predecessor(r->service, &before);
}

/* Reads messages of the previous daemon, and notices when that daemon has ended. */
static void run_poll_before(struct lb_run *r)
{
	struct pollfd fd = {.fd = lb_takeover_fd(r->before), .events = POLLIN};
	uint32_t flows = r->service->next_worker;
	bool lives = true;

	for (int i = 0; i < MESSAGES_MAX && lives && poll(&fd, 1, 0) > 0; i++) {
		lives = lb_takeover_look(r->before, r->service);
		lb_takeover_read_state(r->before, r->service, true);
	}
	if (flows != r->service->next_worker)
		r->came_ms = lb_clock_ms();
	if (!lives)
		lb_takeover_inherit(r->service);
	lb_backends_adopted(r->service->backends);
	if (lives) {
		run_note_before(r);
		return;
	}
	lb_info("the previous daemon has ended");
	lb_takeover_free(&r->before);
	run_note_before(r);
	/*
	 * The previous daemon has sent MAINPID, so the service manager now accepts messages from
	 * this one.
	 */
	if (lb_service_is_ready(r->service))
		run_notify_ready(r->service);
}

/*
 * Lets a daemon that is started during the drain take over. Returns true while a takeover is under
 * way.
 */
static bool run_poll_offer(struct lb_run *r)
{
	struct pollfd fds[2];

	lb_takeover_offer_poll(r->offer, fds);
	(void)poll(fds, LB_ARRAY_SIZE(fds), 0);
	(void)lb_takeover_offer_look(r->offer, fds);
	return lb_takeover_offer_timeout(r->offer) >= 0;
}

/* After a takeover: whether the daemon that serves now has been told to stop. */
static bool run_successor_stops(const struct lb_run *r)
{
	enum lb_instance_state state = lb_instance_state(r->instance);

	return state == LB_INSTANCE_DRAINS || state == LB_INSTANCE_STOPPED;
}

/*
 * Whether this daemon drains for one that has started beside it. It must stay until it is told to
 * stop: Kubernetes would start its container again, which would then take the flows back.
 */
static bool run_stands_by(const struct lb_run *r)
{
	return r->service->rendezvous && !r->told;
}

/* Whether a daemon that has no flows left must not end yet. */
static bool run_is_needed(const struct lb_run *r)
{
	const struct lb_service *s = r->service;

	if (run_stands_by(r))
		return true;
	/* Flows of the previous daemon reach the next one only through this one. */
	if (r->before && lb_clock_ms() - r->came_ms < TELL_MS)
		return true;
	/* `lbctl upgrade` may still wait for its answer. */
	if (s->left_ms)
		return s->admin && lb_admin_is_answering(s->admin) &&
		       lb_clock_ms() - s->left_ms <= ANSWERS_MS;
	/* The service manager takes the end of its main process for that of the whole service. */
	return lb_notify_is_heard() && lb_instance_has_former(s->instance) &&
	       lb_clock_ms() < lb_stop_deadline(s) + FORMER_MS;
}

/* Waits for the next step of a drain. Returns false when a signal ends the drain. */
static bool run_pause(struct lb_run *r)
{
	const struct timespec step = {.tv_nsec = DRAIN_STEP_MS * 1000000L};
	int sig = sigtimedwait(&r->signals, NULL, &step);

	if (sig == SIGUSR1)
		run_reopen_log(r->service);
	if (!run_is_stop(sig))
		return true;
	if (r->told) {
		lb_info("second signal: cutting %s",
			LB_COUNTED(lb_service_flows(r->service), "flow"));
		return false;
	}
	r->told = sig;
	(void)lb_stop_announce(r->service);
	lb_stop_drain(r->service);
	return true;
}

static void run_drain(struct lb_run *r)
{
	struct lb_service *service = r->service;
	uint64_t tell_ms = 0;
	bool wanted, moving;
	ino_t log = 0;

	/* Without a run directory, the next daemon could neither take over nor wait for this. */
	if (r->stands_in && lb_instance_state(r->instance) == LB_INSTANCE_STOPPED)
		return;
	if (r->told == SIGUSR2 && !service->left_ms && lb_stop_leave(service))
		return;
	if (r->told)
		lb_stop_drain(service);
	lb_info("draining: %s", LB_COUNTED(lb_service_flows(service), "flow"));
	do {
		r->starts_again = run_stands_by(r) && lb_rendezvous_is_vacant(service->rendezvous);
		if (r->starts_again) {
			lb_warn("the daemon that has taken over ends, so this one starts again");
			return;
		}
		if (!service->stop_ms && !service->shares && run_successor_stops(r))
			lb_stop_drain(service);
		if (service->left_ms)
			run_follow_log(service, &log);
		run_notify_draining(r, &tell_ms);
		if (r->before)
			run_poll_before(r);
		wanted = run_poll_offer(r);
		/* The time limits are for flows that cannot move. */
		moving = lb_takeover_offer_move(r->offer);
		(void)lb_watchdog_look(&r->watchdog, service, lb_clock_ms());
		(void)lb_log_flush();
	} while (run_pause(r) &&
		 (moving || lb_stop_drain_step(service) || wanted || run_is_needed(r)));
}

/* Drains the service and frees it. Returns true when no flow was cut. */
static bool run_stop(struct lb_run *r)
{
	uint64_t begin_ms = lb_clock_ms();
	struct lb_ends before, after;
	char told[256];
	bool uncut;

	lb_access_log_expect_end(r->service->access_log);
	/* A flow that a worker is cutting just now does not belong to this stop. */
	lb_workers_sync(r->service->workers, r->service->workers_count);
	before = lb_stop_count_ends(r->service);
	/*
	 * If another daemon is taking over just now, it was offered listeners that the drain
	 * closes.
	 */
	lb_takeover_offer_cancel(r->offer, "this one is told to stop");
	if (!r->service->left_ms && lb_restart_is_coming())
		lb_restart_keep_listeners(r->service);
	run_drain(r);
	/* The next daemon gets the final counters. */
	lb_takeover_offer_tell(r->offer, 0);
	lb_takeover_offer_close(&r->offer);
	lb_stop_halt(r->service);
	after = lb_stop_count_ends(r->service);
	uncut = lb_stop_describe_ends(&before, &after, told, sizeof(told));
	lb_stop_free(&r->service);
	lb_info("stopped after %.1f s: %s", (double)(lb_clock_ms() - begin_ms) / 1000, told);
	return uncut;
}

/*
 * Looks at the files that the configuration names, such as certificates that expire. <fresh>: they
 * have just been read.
 */
static void run_look_at_named_files(struct lb_run *r, bool fresh)
{
	r->look_ms = lb_clock_ms() + lb_files_look(r->service, fresh);
}

static void run_reload(struct lb_run *r)
{
	/* The reload reads the file as it is now, so the watch need not report that state again. */
	lb_file_watch_reset(r->watch);
	/*
	 * If another daemon is taking over just now, it was offered the listeners of the rules
	 * before the reload.
	 */
	lb_takeover_offer_cancel(r->offer, "the configuration is read again");
	(void)lb_notify("RELOADING=1\nMONOTONIC_USEC=%llu",
			(unsigned long long)(lb_clock_ns() / 1000));
	if (!lb_apply_file(r->service, r->path))
		run_look_at_named_files(r, true);
	lb_path_watch_tell(r->paths, r->service);
	run_notify_ready(r->service);
	r->ticking = true;
}

/* Returns the next pending signal; 0: there is none. */
static int run_next_signal(const struct lb_run *r)
{
	struct signalfd_siginfo info;

	return read(r->signals_fd, &info, sizeof(info)) == sizeof(info) ? (int)info.ssi_signo : 0;
}

static int run_min_timeout(int a_ms, int b_ms)
{
	return a_ms < 0 || (b_ms >= 0 && b_ms < a_ms) ? b_ms : a_ms;
}

/*
 * Returns how many ms poll(2) may wait; -1: there is no limit. <due_ms>: when the watchdog or the
 * next look at the rules' paths is due.
 */
static int run_timeout(const struct lb_run *r, int due_ms)
{
	int ms = run_min_timeout(due_ms, lb_takeover_offer_timeout(r->offer));
	uint64_t now = lb_clock_ms();

	ms = run_min_timeout(ms, r->look_ms > now ? (int)(r->look_ms - now) : 0);
	if (r->end_ms)
		ms = run_min_timeout(ms, r->end_ms > now ? (int)(r->end_ms - now) : 0);
	if (r->stands_in)
		ms = run_min_timeout(ms, TICK_MS);
	if (r->service->exporter_waits)
		ms = run_min_timeout(ms, EXPORTER_MS);
	ms = run_min_timeout(ms, lb_file_watch_timeout(r->watch, now));
	return r->ticking ? run_min_timeout(ms, TICK_MS) : ms;
}

static void run_look_at_file(struct lb_run *r)
{
	const char *changed = lb_file_watch_look(r->watch, lb_clock_ms());

	/* A reload would cancel a takeover that is under way. The change is reported again. */
	if (!changed || lb_takeover_offer_timeout(r->offer) >= 0)
		return;
	lb_info("%s has changed", changed);
	run_reload(r);
}

/*
 * Called at each signal to stop. The first one announces the end, so that load balancers in front
 * learn of it before the first client is refused. Returns true when the drain is to begin at once.
 */
static bool run_end_soon(struct lb_run *r, int sig)
{
	uint64_t delay_ms = lb_stop_announce(r->service);

	r->told = sig;
	if (r->end_ms || !delay_ms)
		return true;
	r->end_ms = lb_clock_ms() + delay_ms;
	lb_info("told to stop: /readyz says so, and clients are taken for %.1f s more",
		(double)delay_ms / 1000);
	run_notify_stopping(delay_ms, "about to drain", lb_service_flows(r->service));
	return false;
}

/* Whether a stand-in waits in vain. systemd removes the run directory when it stops the service. */
static bool run_is_abandoned(struct lb_run *r)
{
	if (r->before || lb_takeover_offer_timeout(r->offer) >= 0)
		r->met_ms = lb_clock_ms();
	if (lb_clock_ms() - r->met_ms < STAND_IN_MS &&
	    lb_instance_state(r->instance) != LB_INSTANCE_STOPPED)
		return false;
	lb_warn("restart: the next daemon does not come, so the stand-in stops");
	r->told = SIGTERM;
	return true;
}

/* Serves until a signal stops the daemon, or until another daemon has taken over. */
static void run_serve(struct lb_run *r)
{
	struct lb_grafts *grafts = r->service->grafts;

	for (;;) {
		struct pollfd fds[] = {
			{.fd = r->signals_fd, .events = POLLIN},
			{.fd = r->before ? lb_takeover_fd(r->before) : -1, .events = POLLIN},
			{.fd = -1},
			{.fd = -1},
			{.fd = grafts ? grafts->grow_fd : -1, .events = POLLIN},
		};
		int sig, ms = lb_watchdog_look(&r->watchdog, r->service, lb_clock_ms());

		ms = run_min_timeout(ms, lb_path_watch_look(r->paths, r->service, lb_clock_ms()));
		ms = run_min_timeout(ms, lb_log_flush());
		lb_takeover_offer_poll(r->offer, fds + 2);
		(void)poll(fds, LB_ARRAY_SIZE(fds), run_timeout(r, ms));
		sig = run_next_signal(r);
		if (sig == LB_RESTART_SIGNAL && !r->told && lb_restart_begin(r->service))
			continue;
		if (run_is_stop(sig) && run_end_soon(r, sig))
			return;
		if (r->end_ms && lb_clock_ms() >= r->end_ms)
			return;
		if (r->stands_in && run_is_abandoned(r))
			return;
		if (sig == SIGHUP)
			run_reload(r);
		if (sig == SIGUSR1)
			run_reopen_log(r->service);
		run_look_at_file(r);
		if (r->before && fds[1].revents)
			run_poll_before(r);
		if (grafts && fds[4].revents)
			lb_grafts_grow(grafts);
		if (r->service->exporter_waits)
			lb_start_exporter_again(r->service);
		if (lb_clock_ms() >= r->look_ms)
			run_look_at_named_files(r, false);
		if (r->ticking)
			r->ticking = lb_rule_free_retired(r->service);
		if (lb_takeover_offer_look(r->offer, fds + 2))
			return;
	}
}

int lb_run_open(struct lb_run *r, const struct lb_config *config)
{
	int err;

	r->signals_fd = signalfd(-1, &r->signals, SFD_CLOEXEC | SFD_NONBLOCK);
	if (r->signals_fd < 0) {
		lb_err("signals: %s", strerror(errno));
		return -errno;
	}
	if (lb_path_watch_new(&r->paths)) {
		lb_err("not started: out of memory");
		return -ENOMEM;
	}
	if (!config->reload_on_change)
		return 0;
	err = lb_file_watch_open(&r->watch, config);
	if (err)
		lb_err("reload_on_change: %s cannot be watched: %s", r->path, strerror(-err));
	return err;
}

bool lb_run_serve(struct lb_run *r)
{
	if (lb_takeover_offer_open(&r->offer, r->service, r->instance,
				   lb_takeover_socket(r->before)))
		lb_warn("`lbctl upgrade` will not work: out of memory");
	run_note_before(r);
	run_look_at_named_files(r, true);
	lb_path_watch_tell(r->paths, r->service);
	lb_info("ready: %s, %s", LB_COUNTED(r->service->config->rules_count, "rule"),
		LB_COUNTED(lb_service_workers(r->service), "worker"));
	lb_watchdog_init(&r->watchdog);
	if (r->stands_in)
		lb_instance_set_state(r->service->instance, LB_INSTANCE_STANDS_IN);
	if (r->stands_in || !r->upgrades)
		lb_restart_end();
	run_notify_ready(r->service);
	run_serve(r);
	if (lb_takeover_offer_is_restart(r->offer))
		r->told = SIGTERM;
	return run_stop(r);
}

void lb_run_close(struct lb_run *r)
{
	lb_takeover_free(&r->before);
	lb_file_watch_close(&r->watch);
	lb_path_watch_free(&r->paths);
	lb_cleanup_close(&r->signals_fd);
}
