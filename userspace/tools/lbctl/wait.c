/* SPDX-License-Identifier: MIT */
/* See wait.h. */
#include "tools/lbctl/wait.h"

#include <errno.h>
#include <string.h>
#include <unistd.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "tools/lbctl/older.h"
#include "tools/lbctl/word.h"

/* The pause between two questions doubles from the first of these to the second. */
#define PAUSE_FIRST_MS 10u
#define PAUSE_MOST_MS  160u
/* So long a passed check counts while the checks of other backends are awaited. */
#define FRESH_MS 1000u

static bool wait_is_to_be_ready(const json_t *row)
{
	return !strcmp(lb_word(row, "wanted"), "ready");
}

bool lb_wait_is_for(const struct lb_wait *w, const json_t *row, bool checks)
{
	if (w->removed)
		return !checks && json_integer_value(json_object_get(row, "flows"));
	if (wait_is_to_be_ready(row) && !json_is_true(json_object_get(row, "healthy")))
		return true;
	return !checks && !json_is_true(json_object_get(row, "done"));
}

/* Tells the old daemons how long this command still waits for <backend> of <row>'s rule. */
static void wait_tell_older(const struct lb_wait *w, const json_t *row, const char *backend)
{
	struct lb_ask ask = {.end_ms = w->end_ms, .tells_end = true};

	lb_ask_add(&ask, "set");
	lb_ask_add(&ask, lb_word(row, "rule"));
	lb_ask_add_option(&ask, backend, lb_word(row, "wanted"));
	lb_ask_add_option(&ask, "dry_run", "yes");
	json_decref(lb_older_ask_every(w->path, &ask, NULL));
}

/* Adds to <row> the flows that old daemons still have to <backend> of its rule. */
static void wait_add_older_flows(struct lb_wait *w, json_t *row, const char *backend)
{
	json_t *flows = json_object_get(row, "flows"), *older, *reply;
	json_int_t own = json_integer_value(flows);
	struct lb_ask ask = {.end_ms = w->end_ms};

	lb_ask_add(&ask, "flows");
	lb_ask_add_option(&ask, "rule", lb_word(row, "rule"));
	lb_ask_add_option(&ask, "backend", backend);
	lb_ask_add_option(&ask, "limit", "1");
	older = lb_older_ask_every(w->path, &ask, &w->misses_flows);
	for (size_t i = 0; (reply = json_array_get(older, i)); i++) {
		json_int_t more = json_integer_value(json_object_get(reply, "matched"));

		if (!more)
			continue;
		(void)json_integer_set(flows, json_integer_value(flows) + more);
		(void)json_object_set_new(row, "done", json_false());
	}
	json_decref(older);
	if (json_integer_value(flows) > own)
		wait_tell_older(w, row, backend);
}

/* Asks once, and replaces w->reply. Returns 0 or -errno. */
static int wait_ask(struct lb_wait *w)
{
	struct lb_ask ask = w->question;
	LB_AUTO_FREE char *text = NULL;
	char ms[24];
	size_t len;
	int err;

	(void)snprintf(ms, sizeof(ms), "%llu",
		       (unsigned long long)(lb_clock_ms() - w->begin_ms) + 1);
	lb_ask_add_option(&ask, "dry_run", "yes");
	lb_ask_add_option(&ask, "checked_ms", ms);
	ask.end_ms = w->end_ms;
	ask.tells_end = true;
	err = lb_ask_at(w->path, &ask, 0, &text, &len);
	w->has_met_daemon |= !err || err == -EPIPE || err == -ECONNRESET;
	w->is_put_off = !err && lb_ask_is_put_off(text);
	w->misses_flows = false;
	if (err)
		return err;
	json_decref(w->reply);
	w->reply = json_loadb(text, len, 0, NULL);
	return w->reply ? 0 : -EPROTO;
}

/* A name may also stand for earlier servers, and for addresses that DNS has dropped. */
static void wait_add_removed_flows(const struct lb_wait *w, json_t *row)
{
	json_int_t more = json_integer_value(json_object_get(w->reply, "removed_flows"));
	json_t *flows = json_object_get(row, "flows");

	if (more <= json_integer_value(flows))
		return;
	(void)json_integer_set(flows, more);
	(void)json_object_set_new(row, "done", json_false());
}

/* Returns 0, -EAGAIN while a backend holds the wait up, -ENOENT or -ECANCELED. */
static int wait_judge(struct lb_wait *w, bool checks)
{
	json_t *rows = json_object_get(w->reply, "backends");
	int err = 0;

	/* An old daemon may still know a backend that this one does not. */
	if (w->removed && !json_array_size(rows))
		(void)json_array_append_new(rows, json_pack("{s:s,s:s,s:s,s:i}", "rule",
							    w->removed_from, "backend", w->removed,
							    "wanted", "drain", "flows", 0));
	if (w->removed)
		wait_add_removed_flows(w, json_array_get(rows, 0));
	if (!rows || (!w->removed && json_array_size(json_object_get(w->reply, "missing"))))
		return checks ? 0 : -ENOENT;
	for (size_t i = 0; i < json_array_size(rows); i++) {
		json_t *row = json_array_get(rows, i);

		if (w->is_taken_out && json_is_true(json_object_get(row, "ready")))
			return -ECANCELED;
		if (!checks && !wait_is_to_be_ready(row))
			wait_add_older_flows(w, row, lb_word(row, "backend"));
		/* In an old daemon, the name may stand for another server. */
		if (!checks && w->removed && !lb_wait_is_for(w, row, checks) &&
		    strcmp(w->removed, lb_word(row, "backend")) != 0)
			wait_add_older_flows(w, row, w->removed);
		if (lb_wait_is_for(w, row, checks))
			err = -EAGAIN;
	}
	return err;
}

/* Counts the backends that are to be <ready>, or the others. */
static size_t wait_count(const struct lb_wait *w, bool ready)
{
	const json_t *rows = json_object_get(w->reply, "backends");
	size_t count = 0;

	for (size_t i = 0; i < json_array_size(rows); i++)
		count += wait_is_to_be_ready(json_array_get(rows, i)) == ready;
	return count;
}

/*
 * Whether the questions since <asked_ms> may have missed a flow of an old daemon. Either that
 * daemon does not answer, or it has handed over flows meanwhile, which neither daemon has counted.
 */
static bool wait_may_miss_flows(struct lb_wait *w, uint64_t asked_ms)
{
	json_int_t silent = json_integer_value(json_object_get(w->reply, "predecessor")), since_ms;
	struct lb_ask ask = {.end_ms = w->end_ms};
	json_t *older, *reply;

	lb_ask_add(&ask, "flows");
	lb_ask_add_option(&ask, "limit", "1");
	older = lb_older_ask_every(w->path, &ask, &w->misses_flows);
	since_ms = (json_int_t)(lb_clock_ms() - asked_ms);
	for (size_t i = 0; (reply = json_array_get(older, i)); i++) {
		const json_t *ago = json_object_get(reply, "transit_ms_ago");

		w->misses_flows |= ago && json_integer_value(ago) <= since_ms;
		if (json_integer_value(json_object_get(reply, "pid")) == silent)
			silent = 0;
	}
	json_decref(older);
	w->misses_flows |= silent != 0;
	return w->misses_flows;
}

/* Returns 0 if the questions since <asked_ms> have counted all flows, or else -EAGAIN. */
static int wait_confirm(struct lb_wait *w, uint64_t asked_ms)
{
	if (json_is_true(json_object_get(w->reply, "has_successor")))
		return -EAGAIN;
	if (!wait_count(w, false))
		return 0;
	/* An old daemon that answers now may have been silent when it was asked for its flows. */
	if (wait_may_miss_flows(w, asked_ms) || wait_judge(w, false))
		return -EAGAIN;
	return wait_may_miss_flows(w, asked_ms) ? -EAGAIN : 0;
}

static int wait_for(struct lb_wait *w, bool checks)
{
	for (uint64_t pause_ms = PAUSE_FIRST_MS;; pause_ms *= pause_ms < PAUSE_MOST_MS ? 2 : 1) {
		uint64_t asked_ms = lb_clock_ms();
		int unreachable = wait_ask(w);
		int err = unreachable || w->is_put_off ? -EAGAIN : wait_judge(w, checks);
		uint64_t now;

		if (!err && !checks)
			err = wait_confirm(w, asked_ms);
		now = lb_clock_ms();
		if (unreachable && (!w->has_met_daemon || now >= w->end_ms))
			return unreachable == -ENOENT ? -ECONNREFUSED : unreachable;
		if (err != -EAGAIN)
			return err;
		if (now >= w->end_ms)
			return -ETIMEDOUT;
		usleep((useconds_t)((pause_ms < w->end_ms - now ? pause_ms : w->end_ms - now) *
				    1000));
	}
}

int lb_wait_for_checks(struct lb_wait *w)
{
	int err;

	w->begin_ms = lb_clock_ms();
	err = wait_for(w, true);
	if (err || wait_count(w, true) < 2 || lb_clock_ms() - w->begin_ms <= FRESH_MS)
		return err;
	/* Only one more round, because a check itself may take longer than that. */
	w->begin_ms = lb_clock_ms();
	return wait_for(w, true);
}

int lb_wait_for_states(struct lb_wait *w)
{
	w->is_taken_out = w->removed != NULL;
	return wait_for(w, false);
}
