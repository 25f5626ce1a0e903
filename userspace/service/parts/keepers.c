/* SPDX-License-Identifier: MIT */
/*
 * Keeps the two kinds of copies that belong to no store: those of sessions (tcp/session/copy.h,
 * copies/prompts.h) and those of sticky clients (copies/sticky.h). The callbacks run in the
 * cluster's thread.
 */
#include <errno.h>
#include <string.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "base/plural.h"
#include "cluster/copies/copies.h"
#include "cluster/copies/prompts.h"
#include "cluster/copies/sticky.h"
#include "kernel/tcp_numbers.h"
#include "service/cluster.h"
#include "service/parts/part.h"
#include "tcp/session/copy.h"

struct lb_keepers {
	struct lb_loop *loop;

	struct lb_copy_keeper of_sockets;
	struct lb_object numbers;
	struct lb_session_copies sessions;
	struct lb_prompt_host host;
	struct lb_prompts prompts;
	struct lb_timer prompt;
	uint64_t taken, refused; /* lost sessions since the last line in the log */

	struct lb_copy_keeper of_sticky;
	struct lb_sticky_copies sticky;
	struct lb_timer send;

	uint32_t sweeps_count;
	struct lb_session_sweep sweeps[];
};

/* --- sessions --------------------------------------------------------------------------------- */

static void keepers_on_prompt(struct lb_timer *t)
{
	struct lb_keepers *k = lb_container_of(t, struct lb_keepers, prompt);
	uint64_t wait_ms = lb_prompts_step(&k->prompts, lb_loop_now_ms(k->loop));

	if (wait_ms)
		lb_timer_start(k->loop, t, wait_ms);
}

static void keepers_inherit_session(struct lb_copy_keeper *keeper, const struct lb_copy *copy)
{
	struct lb_keepers *k = lb_container_of(keeper, struct lb_keepers, of_sockets);

	if (lb_prompts_add(&k->prompts, copy, lb_loop_now_ms(k->loop))) {
		k->refused++;
		return;
	}
	/* The timer may wait for a late round of other sessions. */
	if (!k->prompt.armed || k->prompt.due_ms > lb_loop_now_ms(k->loop) + 2 * LB_PROMPTS_STEP_MS)
		lb_timer_start(k->loop, &k->prompt, LB_PROMPTS_STEP_MS);
	k->taken++;
}

static void keepers_on_lost_source(struct lb_copy_keeper *keeper, const lb_mapped_ip source)
{
	struct lb_keepers *k = lb_container_of(keeper, struct lb_keepers, of_sockets);

	for (uint32_t i = 0; i < k->sweeps_count; i++)
		lb_session_sweep_check_sources(&k->sweeps[i]);
}

static void keepers_tick_sessions(struct lb_copy_keeper *keeper)
{
	struct lb_keepers *k = lb_container_of(keeper, struct lb_keepers, of_sockets);

	if (k->taken)
		lb_info("cluster: telling the peers of %s that had sockets on another node",
			LB_COUNTED(k->taken, "connection"));
	if (k->refused)
		lb_warn("cluster: cannot tell the peers of %s that had sockets on another node",
			LB_COUNTED(k->refused, "connection"));
	k->taken = k->refused = 0;
}

/* --- sticky clients --------------------------------------------------------------------------- */

static struct lb_sticky_time keepers_now(void)
{
	return (struct lb_sticky_time){lb_clock_ms(), lb_clock_real_ms()};
}

static void keepers_on_send(struct lb_timer *t)
{
	struct lb_keepers *k = lb_container_of(t, struct lb_keepers, send);

	if (lb_sticky_copies_send(&k->sticky, keepers_now()))
		lb_timer_start(k->loop, t, LB_STICKY_COPIES_STEP_MS);
}

static void keepers_inherit_client(struct lb_copy_keeper *keeper, const struct lb_copy *copy)
{
	struct lb_keepers *k = lb_container_of(keeper, struct lb_keepers, of_sticky);

	lb_sticky_copies_receive(&k->sticky, copy, keepers_now());
}

static void keepers_on_new_heir(struct lb_copy_keeper *keeper)
{
	lb_sticky_copies_send_again(&lb_container_of(keeper, struct lb_keepers, of_sticky)->sticky);
}

/* The timer rests while no rule has `sticky`. */
static void keepers_tick_clients(struct lb_copy_keeper *keeper)
{
	struct lb_keepers *k = lb_container_of(keeper, struct lb_keepers, of_sticky);

	if (!k->send.armed)
		keepers_on_send(&k->send);
}

static void keepers_follow_rules(struct lb_service *s)
{
	LB_AUTO_FREE const struct lb_rule **served = NULL;
	size_t count = 0;

	if (!s->keepers)
		return;
	served = calloc(s->rules_count + 1, sizeof(const struct lb_rule *));
	for (size_t i = 0; served && i < s->rules_count; i++)
		if (s->rules[i].config && !lb_service_is_gone(s, i))
			served[count++] = &s->rules[i];
	if (lb_sticky_copies_follow(&s->keepers->sticky, served, count) || !served)
		lb_warn("cluster: out of memory: sticky clients have no copies until a reload");
}

/* --- the part --------------------------------------------------------------------------------- */

static void keepers_init(struct lb_keepers *k, struct lb_service *s)
{
	k->loop = lb_cluster_loop(s->cluster);
	k->of_sockets = (struct lb_copy_keeper){.inherit = keepers_inherit_session,
						.source_lost = keepers_on_lost_source,
						.tick = keepers_tick_sessions};
	k->sessions.numbers = &k->numbers;
	k->host = (struct lb_prompt_host){s->graft_table, &k->numbers};
	lb_prompts_init(&k->prompts, lb_prompt_send, &k->host);
	lb_timer_init(&k->prompt, keepers_on_prompt);
	k->of_sticky = (struct lb_copy_keeper){.inherit = keepers_inherit_client,
					       .heir_changed = keepers_on_new_heir,
					       .tick = keepers_tick_clients};
	lb_sticky_copies_init(&k->sticky, lb_copies_sink(s->copies), lb_cluster_id(s->cluster));
	lb_timer_init(&k->send, keepers_on_send);
	lb_timer_start(k->loop, &k->send, 0);
}

static int keepers_cluster_ready(struct lb_service *s)
{
	struct lb_keepers *k;
	char detail[256];
	int err;

	if (!s->copies)
		return 0;
	k = s->keepers = calloc(1, sizeof(*k) + s->workers_count * sizeof(*k->sweeps));
	if (!k) {
		lb_err("cluster: %s", strerror(ENOMEM));
		return -ENOMEM;
	}
	keepers_init(k, s);
	err = lb_tcp_numbers_open(&k->numbers, detail, sizeof(detail));
	if (err) {
		lb_err("cluster: `addresses` needs a BPF program for sequence numbers: %s", detail);
		return err;
	}
	for (; k->sweeps_count < s->workers_count; k->sweeps_count++)
		lb_session_sweep_start(&k->sweeps[k->sweeps_count], s->envs[k->sweeps_count],
				       &k->sessions);
	lb_copies_add_keeper(s->copies, LB_COPY_SOCKETS, &k->of_sockets);
	lb_copies_add_keeper(s->copies, LB_COPY_STICKY, &k->of_sticky);
	return 0;
}

static void keepers_hand_over(struct lb_service *s)
{
	if (s->keepers)
		__atomic_store_n(&s->keepers->sessions.unattended, true, __ATOMIC_RELAXED);
}

static void keepers_close(struct lb_service *s)
{
	struct lb_keepers *k = LB_TAKE_PTR(s->keepers);

	if (!k)
		return;
	lb_sticky_copies_fini(&k->sticky);
	lb_prompts_fini(&k->prompts);
	lb_object_close(&k->numbers);
	free(k);
}

const struct lb_part lb_part_keepers = {
	.cluster_ready = keepers_cluster_ready,
	.serve = keepers_follow_rules,
	.reloaded = keepers_follow_rules,
	.hand_over = keepers_hand_over,
	.close = keepers_close,
};
