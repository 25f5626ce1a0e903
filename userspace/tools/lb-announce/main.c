/* SPDX-License-Identifier: MIT */
/*
 * lb-announce: announces the addresses that lb-kube lists, while the daemon is ready. It has a
 * container of its own, so keepalived and BIRD cannot reach the token for the API. This file
 * decides when this pod speaks for its node:
 *
 *           daemon is ready, and the lock is free or handed over
 *   silent -----------------------------------------------------> speaks
 *          <-----------------------------------------------------
 *           daemon is gone, or has not been ready for GRACE_MS: withdraw
 *           the next pod asks for the lock: hand over
 */
#include <errno.h>
#include <signal.h>
#include <string.h>
#include <sys/prctl.h>
#include <sys/stat.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/version.h"
#include "tools/common/announcing.h"
#include "tools/common/ask.h"
#include "tools/common/text_file.h"
#include "tools/common/tool.h"
#include "tools/lb-announce/lock.h"
#include "tools/lb-announce/speaker.h"

#define TICK_MS 250u
#define ASK_MS  25u /* the tick while this process begins to wait for the lock */
/* When the next pod's daemon takes over, that pod has this long to ask for the lock. */
#define GRACE_MS 1500u
/* After this time, a trouble counts as a fault. */
#define FAULT_MS 8000u

#define READY_REPLY "{\"ok\":true"

struct announce {
	const struct lb_announce_options *options;
	struct lb_announce_speaker speaker;
	int lock;            /* -1: this pod is silent */
	uint64_t ready_ms;   /* when the daemon was last ready */
	uint64_t asked_ms;   /* when this process last asked for the lock */
	uint64_t yielded_ms; /* when it gave the lock away; 0: no other pod has it from us */
	uint64_t trouble_ms; /* since when there is trouble; 0: there is none */
	char state[LB_ANNOUNCING_LINE_MAX];
};

static volatile sig_atomic_t stopped;

static void announce_on_signal(int number)
{
	stopped = 1;
}

/* 0: the daemon is ready. -EAGAIN: it is not, or stays silent. -ESRCH: none runs. */
static int announce_ask_daemon(const struct lb_announce_options *o)
{
	struct lb_ask ask = {.end_ms = lb_clock_ms()};
	LB_AUTO_FREE char *reply = NULL;
	size_t len;
	int err;

	lb_ask_add(&ask, "ready");
	err = lb_ask_at(o->socket, &ask, LB_ASK_AGAIN_MS, &reply, &len);
	if (err == -ECONNREFUSED || err == -ENOENT)
		return -ESRCH;
	return err || strncmp(reply, READY_REPLY, strlen(READY_REPLY)) ? -EAGAIN : 0;
}

static void announce_set_state(struct announce *a, const char *prefix, const char *text)
{
	char state[sizeof(a->state)];

	snprintf(state, sizeof(state), "%s%s", prefix, text);
	if (!strcmp(state, a->state) || lb_text_file_replace(LB_ANNOUNCING_STATE, state, 0644))
		return;
	lb_log(strcmp(prefix, LB_ANNOUNCING_FAULT) ? LB_LOG_INFO : LB_LOG_ERROR, "%s",
	       *state ? state : "ready");
	memcpy(a->state, state, sizeof(state));
}

static void announce_report(struct announce *a, const char *trouble)
{
	const uint64_t now_ms = lb_clock_ms();

	a->trouble_ms = *trouble ? a->trouble_ms ?: now_ms : 0;
	if (!*trouble)
		announce_set_state(a, "", "");
	else
		announce_set_state(a,
				   now_ms - a->trouble_ms < FAULT_MS ? "not announcing yet: "
								     : LB_ANNOUNCING_FAULT,
				   trouble);
}

static void announce_release(struct announce *a)
{
	close(LB_TAKE_FD(a->lock));
}

/* A pod that has yielded does not ask again, so that two ready pods do not take turns. */
static void announce_seek_lock(struct announce *a)
{
	const uint64_t now_ms = lb_clock_ms();
	int lock;

	if (a->yielded_ms && now_ms < a->yielded_ms + GRACE_MS)
		return;
	lock = lb_announce_lock_take(a->options->table);
	if (lock >= 0) {
		a->lock = lock;
		a->yielded_ms = 0;
		a->speaker.task.inherits = a->asked_ms && now_ms < a->asked_ms + GRACE_MS;
	} else if (!a->yielded_ms) {
		if (lb_announce_lock_ask(a->options->table))
			a->asked_ms = now_ms;
		announce_report(a, lock == -EADDRINUSE
					   ? "another process holds the lock of lb-announce"
					   : strerror(-lock));
	}
}

/*
 * A pod that has yielded stays ready while the next one has the lock. Kubernetes would otherwise
 * delete it, and go on to the next node although the new pod cannot announce.
 */
static void announce_step(struct announce *a)
{
	const int answer = announce_ask_daemon(a->options);
	const bool ready = !answer;
	const uint64_t now_ms = lb_clock_ms();

	if (ready)
		a->ready_ms = now_ms;
	else
		a->trouble_ms = 0;
	if (a->lock >= 0 && lb_announce_lock_is_wanted(a->lock)) {
		lb_announce_speaker_hand_over(&a->speaker);
		announce_release(a);
		a->yielded_ms = now_ms;
		announce_set_state(a, "", "");
		lb_info("the next pod takes over");
	}
	if (a->lock < 0 && (ready || a->yielded_ms))
		announce_seek_lock(a);
	if (a->lock >= 0 && (answer == -ESRCH || now_ms >= a->ready_ms + GRACE_MS)) {
		lb_announce_speaker_withdraw(&a->speaker);
		announce_release(a);
	}
	if (a->lock >= 0)
		lb_announce_speaker_run(&a->speaker);
	if (!ready && !a->yielded_ms)
		announce_set_state(a, "", "the daemon is not ready");
	else if (a->lock >= 0)
		announce_report(a, a->speaker.task.trouble);
}

/* If this container was killed, keepalived's addresses are still on their interfaces. */
static void announce_clean_up(struct announce *a)
{
	LB_AUTO_CLOSE int lock = -1;

	if (access(a->speaker.child.method->file, F_OK))
		return;
	lock = lb_announce_lock_take(a->options->table);
	if (lock >= 0)
		lb_announce_speaker_withdraw(&a->speaker);
}

static bool announce_prepare(const struct lb_announce_options *o)
{
	if (!lb_tool_use_net_admin()) {
		lb_err("lb-announce needs the capability CAP_NET_ADMIN");
		return false;
	}
	if ((mkdir(o->folder, 0755) && errno != EEXIST) || chdir(o->folder) || access(".", W_OK)) {
		lb_err("cannot write into %s: %m", o->folder);
		return false;
	}
	signal(SIGTERM, announce_on_signal);
	signal(SIGINT, announce_on_signal);
	(void)prctl(PR_SET_CHILD_SUBREAPER, 1);
	return true;
}

static int announce_run(const struct lb_announce_options *o)
{
	struct announce a = {o, .lock = -1};

	if (!announce_prepare(o))
		return LB_TOOL_SYSTEM;
	lb_announce_speaker_open(&a.speaker, o);
	announce_set_state(&a, "", "lb-announce is starting");
	announce_clean_up(&a);
	while (!stopped) {
		announce_step(&a);
		lb_log_flush();
		usleep(1000 *
		       (a.lock < 0 && lb_clock_ms() < a.trouble_ms + GRACE_MS ? ASK_MS : TICK_MS));
	}
	announce_set_state(&a, "", "lb-announce has ended");
	if (a.lock >= 0)
		lb_announce_speaker_withdraw(&a.speaker);
	lb_announce_speaker_close(&a.speaker);
	lb_cleanup_close(&a.lock);
	return LB_TOOL_OK;
}

/* The kubelet puts the output of a failed probe into an Event of the pod. */
static int announce_probe(const struct lb_announce_options *o)
{
	char line[LB_ANNOUNCING_LINE_MAX];

	if (chdir(o->folder) || lb_text_file_read(LB_ANNOUNCING_STATE, line, sizeof(line)))
		strcpy(line, "lb-announce does not run");
	if (!*line)
		(void)lb_text_file_read(LB_ANNOUNCING_NETWORK, line, sizeof(line));
	if (*line)
		puts(line);
	return *line ? LB_TOOL_FAILED : LB_TOOL_OK;
}

int main(int argc, char **argv)
{
	struct lb_announce_options o;
	int code = LB_TOOL_OK;

	if (!lb_announce_options_read(&o, argc, argv))
		return LB_TOOL_USAGE;
	if (o.help)
		fputs(lb_announce_usage, stdout);
	else if (o.version)
		lb_print_version("lb-announce");
	else
		code = o.ready ? announce_probe(&o) : announce_run(&o);
	lb_log_flush();
	return code;
}
