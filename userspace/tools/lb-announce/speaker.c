/* SPDX-License-Identifier: MIT */
/* See speaker.h. A list that could not be read completely must never withdraw an address. */
#include "tools/lb-announce/speaker.h"

#include <errno.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "host/marked.h"
#include "tools/common/text_file.h"

/* A young child may not handle SIGHUP yet, and may still refuse its file. */
#define YOUNG_MS   1000u
#define RESTART_MS 2000u

static void speaker_sweep_one(void *unused, const struct lb_addr *addr)
{
	const int err = lb_marked_remove_copies(addr);

	if (err)
		lb_err("cannot take %s off its interface: %s", LB_ANNOUNCE_HOST(addr),
		       strerror(-err));
}

/* Takes the addresses of the pool off all interfaces but lo. */
static void speaker_sweep(const struct lb_announce_task *t)
{
	(void)lb_marked_each(LB_MARKED_ON_LO, t->options->table, speaker_sweep_one, NULL);
}

void lb_announce_speaker_withdraw(struct lb_announce_speaker *s)
{
	lb_announce_child_stop(&s->child);
	s->task.inherits = s->is_restarted = false;
	speaker_sweep(&s->task);
}

void lb_announce_speaker_hand_over(struct lb_announce_speaker *s)
{
	lb_announce_child_kill(&s->child);
	s->is_restarted = false;
}

/* NULL: s->task.err says why. */
static char *speaker_print(struct lb_announce_speaker *s)
{
	LB_AUTO_FREE char *text = NULL;
	size_t len;
	FILE *to = s->task.err ? NULL : open_memstream(&text, &len);

	if (to)
		s->child.method->print(&s->task, to);
	if (!to || fclose(to))
		s->task.err = s->task.err ?: -ENOMEM;
	return s->task.err ? NULL : LB_TAKE_PTR(text);
}

static bool speaker_needs_restart(const struct lb_announce_speaker *s, const char *text)
{
	const struct lb_announce_child *c = &s->child;

	return c->pid && c->method->needs_restart && c->method->needs_restart(s->text, text);
}

/* A restart cannot wait: while nodes have different ids, they take each other's addresses. */
static bool speaker_is_due(const struct lb_announce_speaker *s, const char *text)
{
	const struct lb_announce_child *c = &s->child;
	const uint64_t now_ms = lb_clock_ms();

	if (!c->pid)
		return !*c->failure || now_ms >= c->changed_ms + RESTART_MS;
	if (!strcmp(text, s->text))
		return false;
	return speaker_needs_restart(s, text) || (now_ms >= s->started_ms + YOUNG_MS &&
						  now_ms >= c->changed_ms + c->method->reload_ms);
}

static void speaker_apply(struct lb_announce_speaker *s, char **text)
{
	struct lb_announce_child *c = &s->child;

	/* As in a rolling update, the new program keeps the addresses that this node has. */
	if (speaker_needs_restart(s, *text)) {
		lb_announce_child_kill(c);
		s->task.inherits = s->is_restarted = true;
		free(*text);
		*text = speaker_print(s);
		if (!*text)
			return;
	}
	s->task.err = lb_text_file_replace(c->method->file, *text, 0644);
	if (s->task.err)
		return;
	free(s->text);
	s->text = LB_TAKE_PTR(*text);
	if (c->pid) {
		lb_announce_child_reload(c);
		return;
	}
	/* A killed program leaves its addresses. One that inherits them puts them back at once. */
	speaker_sweep(&s->task);
	s->task.inherits = false;
	s->started_ms = lb_clock_ms();
	lb_announce_child_start(c);
}

void lb_announce_speaker_run(struct lb_announce_speaker *s)
{
	struct lb_announce_child *c = &s->child;
	struct lb_announce_task *t = &s->task;
	LB_AUTO_FREE char *text = NULL;

	if (lb_announce_child_has_failed(c))
		lb_announce_speaker_withdraw(s);
	t->trouble[0] = '\0';
	lb_announce_task_read(t);
	text = speaker_print(s);
	if (text && speaker_is_due(s, text))
		speaker_apply(s, &text);
	if (t->err)
		lb_announce_complain(t, "cannot make %s: %s", c->method->file, strerror(-t->err));
	if (!c->pid || (lb_clock_ms() < s->started_ms + YOUNG_MS && !s->is_restarted)) {
		lb_announce_complain(t, "%s", *c->failure ? c->failure : "it is starting");
		return;
	}
	c->failure[0] = '\0';
	if (c->method->check)
		c->method->check(t);
}

void lb_announce_speaker_open(struct lb_announce_speaker *s, const struct lb_announce_options *o)
{
	*s = (struct lb_announce_speaker){{o},
					  {o->peers_count ? &lb_announce_bgp : &lb_announce_vrrp}};
}

void lb_announce_speaker_close(struct lb_announce_speaker *s)
{
	free(s->task.addresses);
	free(s->text);
}
