/* SPDX-License-Identifier: MIT */
/*
 * A dialogue of steps; a check without `steps` has one, from its own keys. The dialogue goes in
 * turns: a turn sends, and then judges one answer by all steps up to the next one that sends. What
 * has arrived when those are satisfied is dropped.
 *
 * a->stage is the first step that judges the present answer. a->at is the number of bytes that
 * `expect` skips.
 */
#include "backend/check/search.h"
#include "backend/check/secrets.h"

static uint32_t tcp_count(const struct lb_health_check_config *config)
{
	return config->steps_count ? (uint32_t)config->steps_count : 1;
}

static struct lb_check_step tcp_step(const struct lb_health_check_config *config, uint32_t i)
{
	if (config->steps_count)
		return config->steps[i];
	return (struct lb_check_step){config->send, config->send_hex, config->expect,
				      config->expect_hex, config->search};
}

static bool tcp_judges(const struct lb_health_check_config *config, uint32_t i)
{
	const struct lb_check_step step = tcp_step(config, i);

	return lb_check_step_awaits(&step) || step.search.lacks.data;
}

/* Returns the first step from <i> on that judges an answer, or the number of steps. */
static uint32_t tcp_next_judge(const struct lb_health_check_config *config, uint32_t i)
{
	while (i < tcp_count(config) && !tcp_judges(config, i))
		i++;
	return i;
}

/* Returns the first step behind <i> that sends, or the number of steps. */
static uint32_t tcp_next_sender(const struct lb_health_check_config *config, uint32_t i)
{
	for (i++; i < config->steps_count; i++)
		if (config->steps[i].send.data || config->steps[i].send_hex.data)
			break;
	return i;
}

/* --- sending ---------------------------------------------------------------------------------- */

/* Sends the turn that begins with step <first>. */
static void tcp_send(const struct lb_health_check_config *config, uint32_t first,
		     lb_check_put_fn put, void *arg)
{
	uint32_t last = tcp_next_judge(config, first);

	for (uint32_t i = first; i <= last && i < tcp_count(config); i++) {
		const struct lb_check_step step = tcp_step(config, i);

		if (step.send_hex.data)
			put(arg, step.send_hex.data, step.send_hex.size);
		lb_check_fill_in(config, step.send, put, arg);
	}
}

static void tcp_put_reply(void *arg, const void *bytes, size_t n)
{
	lb_answer_say(arg, bytes, n);
}

static void tcp_request(const struct lb_health_check_config *config, const char *host, FILE *out)
{
	tcp_send(config, 0, lb_check_put_file, out);
}

/* Lets the cause of a failure name step <i>. */
static void tcp_blame(struct lb_answer *a, uint32_t i)
{
	a->step = i < a->config->steps_count ? i + 1 : 0;
}

static void tcp_begin_turn(struct lb_answer *a, uint32_t first)
{
	a->stage = tcp_next_judge(a->config, first);
	a->at = a->bytes = 0;
	a->kept.size = a->seen_count = 0;
	tcp_blame(a, a->stage);
}

static void tcp_begin(struct lb_answer *a)
{
	tcp_begin_turn(a, 0);
}

static bool tcp_needs_no_answer(const struct lb_answer *a)
{
	return a->stage == tcp_count(a->config);
}

/* A last step that only sends is the goodbye. */
static void tcp_on_goodbye(struct lb_answer *a)
{
	uint32_t last = tcp_count(a->config) - 1;

	if (a->stage < last && !tcp_judges(a->config, last))
		tcp_send(a->config, last, tcp_put_reply, a);
	a->stage = last + 1;
}

/* --- judging ---------------------------------------------------------------------------------- */

/* Compares the beginning of the answer with `expect`. */
static enum lb_verdict tcp_compare(const struct lb_answer *a, const struct lb_check_step *step)
{
	const struct lb_text *expect = step->expect_hex.data ? &step->expect_hex : &step->expect;
	size_t n = a->kept.size - a->at < expect->size ? a->kept.size - a->at : expect->size;

	if (n && memcmp(a->kept.data + a->at, expect->data, n) != 0)
		return LB_VERDICT_BAD;
	return n == expect->size ? LB_VERDICT_GOOD : LB_VERDICT_MORE;
}

/*
 * If the turn before was satisfied in the middle of a line, the rest of that line may arrive
 * before the answer. A text in `expect` then gets a second try behind it.
 */
static enum lb_verdict tcp_judge_beginning(struct lb_answer *a, const struct lb_check_step *step)
{
	enum lb_verdict verdict = tcp_compare(a, step);
	const char *end;

	if (verdict != LB_VERDICT_BAD || !a->mid_line || a->at || !step->expect.data)
		return verdict;
	end = memchr(a->kept.data, '\n', a->kept.size);
	if (!end)
		return LB_VERDICT_MORE;
	a->at = (uint32_t)(end + 1 - a->kept.data);
	return tcp_compare(a, step);
}

/* Judges the answer by step <i>. The bytes before <from> have been judged. */
static enum lb_verdict tcp_judge(struct lb_answer *a, uint32_t i, size_t from)
{
	const struct lb_check_step step = tcp_step(a->config, i);
	enum lb_verdict verdict = tcp_judge_beginning(a, &step);

	if (verdict == LB_VERDICT_BAD)
		return lb_answer_strange(a, "the answer is another one than `expect`");
	if (lb_search_texts(a, &step.search, from, &a->found[i]) == LB_VERDICT_BAD ||
	    lb_search_pattern(a, &step.search, &a->searched[i], &a->found[i]) == LB_VERDICT_BAD)
		return LB_VERDICT_BAD;
	return lb_search_missing(&step.search, a->found[i]) ? LB_VERDICT_MORE : verdict;
}

static enum lb_verdict tcp_judge_turn(struct lb_answer *a, size_t from)
{
	uint32_t next = tcp_next_sender(a->config, a->stage), waiting = next;
	bool lacks = false;

	for (uint32_t i = a->stage; i < next; i++) {
		enum lb_verdict verdict = tcp_judge(a, i, from);

		tcp_blame(a, i);
		if (verdict == LB_VERDICT_BAD)
			return verdict;
		if (verdict == LB_VERDICT_MORE && waiting == next)
			waiting = i;
		lacks = lacks || tcp_step(a->config, i).search.lacks.data;
	}
	if (waiting < next) {
		tcp_blame(a, waiting);
		return LB_VERDICT_MORE;
	}
	/* Only the end of the last answer shows that it lacks a text. */
	a->passes_at_end = lacks && next == tcp_count(a->config);
	if (a->passes_at_end)
		return LB_VERDICT_MORE;
	a->mid_line = a->kept.data[a->kept.size - 1] != '\n';
	tcp_send(a->config, next, tcp_put_reply, a);
	tcp_begin_turn(a, next);
	return a->stage == tcp_count(a->config) ? LB_VERDICT_GOOD : LB_VERDICT_MORE;
}

static enum lb_verdict tcp_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	uint32_t stage = a->stage;
	size_t from = a->kept.size;
	enum lb_verdict verdict;

	if (stage == tcp_count(a->config))
		return LB_VERDICT_GOOD;
	if (!n)
		return LB_VERDICT_MORE;
	a->bytes += (uint32_t)n;
	verdict = lb_search_keep(a, bytes, n);
	if (verdict == LB_VERDICT_MORE)
		verdict = tcp_judge_turn(a, from);
	if (verdict == LB_VERDICT_MORE && a->stage == stage && a->bytes > LB_SEARCH_MAX)
		verdict = lb_answer_strange(a, LB_SEARCH_TOO_LONG);
	if (verdict == LB_VERDICT_BAD)
		tcp_on_goodbye(a);
	return verdict;
}

static enum lb_verdict tcp_end(struct lb_answer *a, bool closed)
{
	uint32_t i = a->step ? a->step - 1 : 0;
	const struct lb_check_step step = tcp_step(a->config, i);
	const char *missing = lb_search_missing(&step.search, a->found[i]);

	if (a->passes_at_end)
		return LB_VERDICT_GOOD;
	if (!missing || !a->bytes)
		return LB_VERDICT_MORE;
	a->strange = true;
	return lb_answer_bad(a, "`%s` is not found in the answer", missing);
}

const struct lb_check_ops lb_check_tcp = {
	.request = tcp_request,
	.begin = tcp_begin,
	.needs_no_answer = tcp_needs_no_answer,
	.feed = tcp_feed,
	.end = tcp_end,
	.goodbye = tcp_on_goodbye,
};
