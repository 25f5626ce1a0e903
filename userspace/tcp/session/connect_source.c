/* SPDX-License-Identifier: MIT */
/*
 * See connect_source.h. Another worker may run the probes, so a session that waits looks for their
 * verdict at intervals. A connect that is answered in time costs no system call here.
 */
#include "tcp/session/connect_source.h"

#include <sys/param.h>

#include "backend/source/way_back_report.h"
#include "kernel/nat/nat.h"
#include "tcp/session/target.h"

/* A client becomes a suspect after this time, or after this part of the time that its try has. */
#define SUSPECT_MS    400u
#define SUSPECT_PARTS 4u
/* Time between two looks for a verdict, and between two requests for probes. */
#define LOOK_MS 200u
#define ASK_MS  1000u
/* No verdict ends a try before its second SYN has had a chance (RFC 6298, 2.1). */
#define PATIENCE_MS 1200u

static uint64_t connect_source_now_ns(const struct lb_session *s)
{
	return lb_loop_now_ns(s->env->carrier.loop);
}

/* Returns where the proxy is that has named the client. */
static struct lb_origin connect_source_proxy(const struct lb_session *s)
{
	struct lb_addr peer = {0};
	socklen_t len = sizeof(peer);

	(void)getpeername(s->pair.leg[LB_LEG_CLIENT].watch.fd, &peer.sa, &len);
	return lb_origin_of(&peer, connect_source_now_ns(s));
}

static void connect_source_locate(struct lb_session *s)
{
	if (s->origin.kind != LB_ORIGIN_UNKNOWN)
		return;
	s->origin = lb_origin_of(&s->client, connect_source_now_ns(s));
	if (s->client_named && s->origin.kind == LB_ORIGIN_THIS_HOST) {
		const struct lb_origin proxy = connect_source_proxy(s);

		lb_origin_named_by(&s->origin, &proxy);
	}
}

void lb_connect_source_enter(struct lb_session *s)
{
	if (__atomic_load_n(&s->served_by->pool->keeps_clients, __ATOMIC_RELAXED))
		connect_source_locate(s);
}

bool lb_connect_source_choose(struct lb_session *s)
{
	enum lb_origin_choice choice = LB_FROM_OWN;

	if (lb_backend_keeps_clients(s->backend)) {
		/* A reload may have set the key since the session has entered. */
		connect_source_locate(s);
		choice = lb_origin_choose(&s->origin, s->backend, connect_source_now_ns(s));
	}
	s->from_client = choice == LB_FROM_CLIENT;
	return choice != LB_FROM_NOWHERE;
}

static void connect_source_start_timer(struct lb_session *s, uint64_t ms, uint64_t waited_ms)
{
	struct lb_loop *loop = s->env->carrier.loop;
	uint64_t now_ms = lb_loop_now_ms(loop);

	s->silence = (struct lb_session_silence){.since_ms = now_ms - MIN(waited_ms, now_ms),
						 .until_ms = now_ms + ms};
	if (s->from_client)
		ms = MIN(ms / SUSPECT_PARTS, waited_ms ? LOOK_MS : SUSPECT_MS);
	lb_timer_start(loop, &s->timer, ms);
}

void lb_connect_source_wait(struct lb_session *s, uint64_t ms)
{
	connect_source_start_timer(s, ms, 0);
}

void lb_connect_source_resume(struct lb_session *s, uint64_t waited_ms)
{
	uint32_t ms = (uint32_t)s->served_by->config->timeouts.connect_ms;

	/* The socket keeps its share after a late takeover: the path may be at fault. */
	connect_source_start_timer(s, ms - MIN(waited_ms, lb_nat_takeover_ms(ms)), waited_ms);
}

/*
 * Gives the socket the whole timeout if the backend has answered the path `nat` after the takeover.
 * Such a backend is only slow, and the socket has had to begin anew. True: the timer runs again.
 */
static bool connect_source_prolong(struct lb_session *s, uint64_t now_ms)
{
	uint64_t until_ms = s->try_ns / 1000000 + s->served_by->config->timeouts.connect_ms;
	const struct lb_addr target = lb_session_target(s);

	if (!s->nat_unanswered || until_ms <= MAX(now_ms, s->silence.until_ms) ||
	    lb_nat_late_answer_ns(s->env->limits->nat, &target) / 1000000 <= s->silence.since_ms)
		return false;
	connect_source_start_timer(s, until_ms - now_ms, now_ms - s->silence.since_ms);
	return true;
}

static void connect_source_suspect(struct lb_session *s, bool neighbour)
{
	struct lb_suspect suspect = {.client = s->origin, .neighbour = neighbour};
	uint64_t now_ns = connect_source_now_ns(s);
	struct lb_backend *b = s->backend;

	if (!neighbour)
		suspect.witness = lb_way_back_find_witness(b, &s->origin, now_ns);
	/* Before any client has worked, the proxy can show that it has named a bad address. */
	if (!neighbour && !suspect.witness.hash && s->client_named) {
		const struct lb_origin proxy = connect_source_proxy(s);

		if (lb_origin_choose(&proxy, b, now_ns) == LB_FROM_CLIENT &&
		    !lb_origin_is_neighbour(&proxy, b, now_ns))
			suspect.witness = proxy;
	}
	s->silence.ask_ms = now_ns / 1000000 + ASK_MS;
	lb_way_back_probe(s->env, s->served_by, b, &suspect);
}

/* The time is over without a verdict. */
static enum lb_silence connect_source_give_up(const struct lb_session *s, bool neighbour)
{
	const struct lb_way_back *w = &s->backend->way_back;

	if (__atomic_load_n(&w->answered_ms, __ATOMIC_RELAXED) < s->silence.since_ms)
		return LB_SILENCE_TIMEOUT;
	return neighbour ? LB_SILENCE_CLIENT : LB_SILENCE_UNEXPLAINED;
}

enum lb_silence lb_connect_source_timeout(struct lb_session *s)
{
	uint64_t now_ms = connect_source_now_ns(s) / 1000000;
	bool is_over = now_ms >= s->silence.until_ms, neighbour;
	enum lb_way_back_verdict verdict;

	if (connect_source_prolong(s, now_ms))
		return LB_SILENCE_GOES_ON;
	/* The plan asks how long the whole try has taken. */
	if (is_over && s->nat_unanswered)
		s->try_ns = s->silence.since_ms * 1000000;
	if (!s->from_client)
		return LB_SILENCE_TIMEOUT;
	verdict = lb_way_back_verdict(&s->backend->way_back, &s->origin);
	neighbour = lb_origin_is_neighbour(&s->origin, s->backend, connect_source_now_ns(s));
	if (verdict != LB_WAY_BACK_OPEN && (is_over || now_ms >= s->silence.since_ms + PATIENCE_MS))
		return verdict == LB_WAY_BACK_CLIENT || neighbour ? LB_SILENCE_CLIENT
								  : LB_SILENCE_BACKEND;
	if (is_over)
		return connect_source_give_up(s, neighbour);
	if (verdict == LB_WAY_BACK_OPEN && now_ms >= s->silence.ask_ms)
		connect_source_suspect(s, neighbour);
	lb_timer_start(s->env->carrier.loop, &s->timer, MIN(LOOK_MS, s->silence.until_ms - now_ms));
	return LB_SILENCE_GOES_ON;
}

void lb_connect_source_connected(struct lb_session *s)
{
	if (!s->from_client)
		return;
	lb_way_back_note_answer(s->served_by, s->backend, &s->origin, s->connected_ns);
	lb_way_back_check_masquerade(s->served_by->config->name, s->backend, &s->origin,
				     s->pair.leg[LB_LEG_BACKEND].watch.fd,
				     s->connected_ns / 1000000);
}
