/* SPDX-License-Identifier: MIT */
/*
 * See way_back_probes.h. The timer of a backend stands for one of three waits:
 *
 *   no round --work to do--> our own probe --accepted--> the others' grace --> no round
 *                                 +-- refused, or no answer: the backend is simply dead
 */
#include "tcp/session/way_back_probes.h"

#include <errno.h>
#include <netinet/tcp.h>
#include <stdlib.h>
#include <sys/param.h>
#include <unistd.h>

#include "backend/source/client.h"
#include "backend/source/way_back_report.h"
#include "base/cleanup.h"
#include "base/server_addr.h"
#include "config/portless.h"
#include "tcp/session/env.h"
#include "tcp/table/entries.h"

/* Time for the probe from our own address. It is enough for three SYNs. */
#define OWN_MS 4000u
/* The shortest round, and the time between looks for new suspects: a part of connect_ms. */
#define STEP_PARTS  20u
#define STEP_MIN_MS 10u
#define STEP_MAX_MS 100u
/* Time after a round that found the backend dead. */
#define DEAD_MS 1000u
/* A backend without a way back gets EAGER_ROUNDS at the short interval, then the long one. */
#define EAGER_ROUNDS 60u
#define EAGER_MS     1000u
#define PATIENT_MS   5000u
/* While a worker has so many probes open, further rounds wait. */
#define SOCKETS_MAX 64u

/* Indexes in struct prober. Our own probe starts last, so the others are never late for that. */
enum {
	SUSPECTS = 0,
	WITNESSES = SUSPECTS + LB_WAY_BACK_SUSPECTS,
	MISSED = WITNESSES + LB_WAY_BACK_SUSPECTS,
	RECENT, /* two clients of the backend, and two of its rule */
	OWN = RECENT + 4,
	PROBES
};

struct probe {
	struct lb_watch watch;
	struct prober *of;
	struct lb_origin from; /* hash 0: it is not part of this round, or is our own */
	enum lb_way_back_answer answer;
};

/* The rounds of one backend. */
struct prober {
	struct lb_list node; /* in env->probes.backends */
	struct lb_flow_env *env;
	const struct lb_rule *served_by; /* lives as long as a backend of it is held */
	struct lb_backend *backend;      /* held */
	struct lb_timer timer;
	struct lb_task release;
	struct lb_way_back_work work;
	struct probe probes[PROBES];
	bool in_round;
	uint64_t began_ms; /* of the round */
	uint64_t retry_ms; /* when recent clients are probed next */
	uint32_t retries;  /* how often they have been since the verdict */
};

static struct lb_loop *prober_loop(const struct prober *p)
{
	return p->env->carrier.loop;
}

/* --- witnesses -------------------------------------------------------------------------------- */

static struct lb_witnesses *prober_witnesses_of_rule(const struct lb_backend *b)
{
	return &b->pool->witnesses[b->addr.sa.sa_family == AF_INET6];
}

/* Lists clients that <b> has answered, then those that any backend of its rule has. */
static void prober_list_recent(struct lb_backend *b, struct lb_origin ret[OWN - RECENT],
			       uint64_t now_ns)
{
	lb_witnesses_read(&b->way_back.witnesses, ret);
	lb_witnesses_read(prober_witnesses_of_rule(b), ret + 2);
	for (uint32_t i = 0; i < OWN - RECENT; i++)
		if (ret[i].hash && (lb_origin_choose(&ret[i], b, now_ns) != LB_FROM_CLIENT ||
				    lb_origin_is_neighbour(&ret[i], b, now_ns)))
			ret[i].hash = 0;
}

struct lb_origin lb_way_back_find_witness(struct lb_backend *b, const struct lb_origin *client,
					  uint64_t now_ns)
{
	struct lb_origin recent[OWN - RECENT];

	prober_list_recent(b, recent, now_ns);
	for (uint32_t i = 0; i < LB_ARRAY_SIZE(recent); i++)
		if (recent[i].hash && recent[i].hash != client->hash)
			return recent[i];
	return (struct lb_origin){0};
}

void lb_way_back_note_answer(const struct lb_rule *served_by, struct lb_backend *b,
			     const struct lb_origin *client, uint64_t now_ns)
{
	bool neighbour = lb_origin_is_neighbour(client, b, now_ns);
	bool returns = lb_way_back_worked(&b->way_back, client, neighbour);

	if (neighbour)
		return;
	lb_witnesses_note(&b->way_back.witnesses, client, now_ns / 1000000);
	lb_witnesses_note(prober_witnesses_of_rule(b), client, now_ns / 1000000);
	lb_way_back_report_found(served_by->config->name, b);
	if (returns)
		lb_select_look_again(served_by->select);
}

/* --- one probe -------------------------------------------------------------------------------- */

/* Linux delays the last ACK of the handshake for a socket with TCP_DEFER_ACCEPT. */
static int prober_prepare(int fd, void *arg)
{
	const struct linger reset = {.l_onoff = 1, .l_linger = 0};
	const int one = 1;

	if (setsockopt(fd, IPPROTO_TCP, TCP_DEFER_ACCEPT, &one, sizeof(one)) ||
	    setsockopt(fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset)))
		return -errno;
	return 0;
}

static void prober_close(struct probe *one)
{
	int fd = one->watch.fd;

	if (fd < 0)
		return;
	lb_watch_remove(prober_loop(one->of), &one->watch);
	close(fd);
	one->of->env->probes.sockets--;
}

static uint64_t prober_step_ms(const struct prober *p)
{
	uint64_t part = p->served_by->config->timeouts.connect_ms / STEP_PARTS;

	return MIN(MAX(part, STEP_MIN_MS), STEP_MAX_MS);
}

/* How long the other probes still have when our own has just been accepted. */
static uint64_t prober_grace_ms(const struct prober *p)
{
	return (lb_loop_now_ms(prober_loop(p)) - p->began_ms) / 2 + prober_step_ms(p);
}

static void prober_on_event(struct lb_watch *w, uint32_t events)
{
	struct probe *one = lb_container_of(w, struct probe, watch);
	struct prober *p = one->of;
	struct lb_loop *loop = prober_loop(p);
	bool accepted = !(events & (EPOLLERR | EPOLLHUP));

	prober_close(one);
	one->answer = accepted ? LB_WAY_BACK_ACCEPTED : LB_WAY_BACK_ERROR;
	if (one == &p->probes[OWN])
		lb_timer_start(loop, &p->timer, accepted ? prober_grace_ms(p) : 0);
	if (accepted && one == &p->probes[OWN])
		__atomic_store_n(&p->backend->way_back.answered_ms, lb_loop_now_ms(loop),
				 __ATOMIC_RELAXED);
	else if (accepted)
		lb_way_back_note_answer(p->served_by, p->backend, &one->from, lb_loop_now_ns(loop));
}

/* Returns a socket that connects from <from>, or -errno. */
static int prober_connect(const struct prober *p, const struct lb_origin *from)
{
	const struct lb_grafts *grafts = p->env->carrier.grafts;
	const struct lb_addr to =
		lb_server_addr_at(&p->backend->addr, lb_config_main_port(p->served_by->config));
	const struct lb_client_source client = {
		.client = &from->addr,
		.sources = __atomic_load_n(&p->backend->sources, __ATOMIC_ACQUIRE),
		.grafts = grafts ? grafts->table : NULL,
		.prepare = prober_prepare,
	};
	uint16_t port = 0;

	if (from->hash)
		return lb_source_client_connect(&client, &to, &port);
	return lb_source_connect(lb_sources_first(client.sources), &to, prober_prepare, NULL);
}

static void prober_open(struct prober *p, struct probe *one)
{
	LB_AUTO_CLOSE int fd = prober_connect(p, &one->from);

	if (fd < 0 || lb_watch_add(prober_loop(p), &one->watch, fd, EPOLLOUT, prober_on_event)) {
		one->answer = LB_WAY_BACK_ERROR;
		return;
	}
	(void)LB_TAKE_FD(fd); /* one->watch has it now */
	p->env->probes.sockets++;
}

/* --- a round ---------------------------------------------------------------------------------- */

/* Gives the probe at <index> the address <from>, unless an earlier probe has it. */
static void prober_add_once(struct prober *p, uint32_t index, const struct lb_origin *from)
{
	for (uint32_t i = 0; i < index; i++)
		if (p->probes[i].from.hash == from->hash)
			return;
	p->probes[index].from = *from;
}

static void prober_add_recent(struct prober *p)
{
	struct lb_origin recent[OWN - RECENT];

	prober_list_recent(p->backend, recent, lb_loop_now_ns(prober_loop(p)));
	prober_add_once(p, MISSED, &p->work.missed);
	for (uint32_t i = 0; i < LB_ARRAY_SIZE(recent); i++)
		prober_add_once(p, RECENT + i, &recent[i]);
	p->retry_ms = p->began_ms + (p->retries++ < EAGER_ROUNDS ? EAGER_MS : PATIENT_MS);
}

static void prober_begin_round(struct prober *p, bool with_recent)
{
	const struct lb_suspect *suspects = p->work.suspects;

	p->in_round = true;
	p->began_ms = lb_loop_now_ms(prober_loop(p));
	for (uint32_t i = 0; i < PROBES; i++)
		p->probes[i] = (struct probe){.watch.fd = -1, .of = p};
	for (uint32_t i = 0; i < LB_WAY_BACK_SUSPECTS; i++)
		p->probes[SUSPECTS + i].from = suspects[i].client;
	for (uint32_t i = 0; i < LB_WAY_BACK_SUSPECTS; i++)
		if (!suspects[i].alone)
			prober_add_once(p, WITNESSES + i, &suspects[i].witness);
	if (with_recent)
		prober_add_recent(p);
	for (uint32_t i = 0; i < PROBES; i++)
		if (p->probes[i].from.hash || i == OWN)
			prober_open(p, &p->probes[i]);
	lb_timer_start(prober_loop(p), &p->timer, p->probes[OWN].answer ? 0 : OWN_MS);
}

static void prober_judge(struct prober *p, uint32_t slot)
{
	const struct lb_steer *steer = __atomic_load_n(&p->env->limits->steer, __ATOMIC_ACQUIRE);
	const struct probe *one = &p->probes[SUSPECTS + slot];
	uint64_t now_ms = lb_loop_now_ms(prober_loop(p));
	enum lb_way_back_verdict verdict =
		lb_way_back_judge(&p->backend->way_back, slot, one->answer, now_ms);

	if (verdict != LB_WAY_BACK_OPEN)
		lb_way_back_report_missing(p->served_by->config->name, p->backend,
					   &p->work.suspects[slot], verdict, one->watch.fd, steer);
	if (verdict == LB_WAY_BACK_BACKEND) {
		p->retries = 0;
		p->retry_ms = now_ms + EAGER_MS;
	}
}

static void prober_close_all(struct prober *p)
{
	for (uint32_t i = 0; i < PROBES && p->in_round; i++)
		prober_close(&p->probes[i]);
	p->in_round = false;
}

/* What was found out about the backend does not hold any more. */
static void prober_forget(struct prober *p)
{
	lb_way_back_forget(&p->backend->way_back);
	lb_causes_source(p->backend, LB_TROUBLE_NO_WAY_BACK, NULL);
}

/* Returns false if the backend has not accepted our own probe. */
static bool prober_end_round(struct prober *p)
{
	bool lives = p->probes[OWN].answer == LB_WAY_BACK_ACCEPTED;

	for (uint32_t i = 0; i < LB_WAY_BACK_SUSPECTS && lives; i++)
		if (p->work.suspects[i].client.hash)
			prober_judge(p, i);
	if (!lives)
		prober_forget(p);
	prober_close_all(p);
	return lives;
}

/* --- the rounds of a backend ------------------------------------------------------------------ */

static void prober_release(struct lb_task *t)
{
	free(lb_container_of(t, struct prober, release));
}

static bool prober_is_needless(const struct prober *p)
{
	return !lb_backend_keeps_clients(p->backend) ||
	       __atomic_load_n(&p->backend->out, __ATOMIC_RELAXED) & LB_BACKEND_LEFT;
}

static void prober_on_timer(struct lb_timer *t)
{
	struct prober *p = lb_container_of(t, struct prober, timer);
	struct lb_loop *loop = prober_loop(p);
	bool retries;

	if (p->in_round) {
		lb_timer_start(loop, t, prober_end_round(p) ? 0 : DEAD_MS);
		return;
	}
	if (prober_is_needless(p))
		prober_forget(p);
	if (!lb_way_back_next(&p->backend->way_back, lb_loop_now_ms(loop), &p->work)) {
		lb_list_remove(&p->node);
		lb_pool_put(&p->backend);
		lb_loop_defer(loop, &p->release, prober_release);
		return;
	}
	retries = p->work.missed.hash && lb_loop_now_ms(loop) >= p->retry_ms;
	if ((p->work.count || retries) && p->env->probes.sockets < SOCKETS_MAX)
		prober_begin_round(p, retries);
	else
		lb_timer_start(loop, t, prober_step_ms(p));
}

static void prober_start(struct prober *p, struct lb_flow_env *env, const struct lb_rule *served_by,
			 struct lb_backend *b)
{
	p->env = env;
	p->served_by = served_by;
	p->backend = lb_pool_hold(b);
	lb_list_append(&env->probes.backends, &p->node);
	lb_timer_init(&p->timer, prober_on_timer);
	lb_timer_start(prober_loop(p), &p->timer, 0);
}

void lb_way_back_probe(struct lb_flow_env *env, const struct lb_rule *served_by,
		       struct lb_backend *b, const struct lb_suspect *suspect)
{
	/* Allocated first: once this worker is to run the rounds, it must not fail. */
	struct prober *p = calloc(1, sizeof(*p));

	if (p && lb_way_back_suspect(&b->way_back, suspect))
		prober_start(p, env, served_by, b);
	else
		free(p);
}

void lb_way_back_resume(struct lb_flow_env *env, const struct lb_rule *served_by,
			struct lb_backend *b, const struct lb_addr *client)
{
	const struct lb_origin missed = lb_origin_of(client, lb_loop_now_ns(env->carrier.loop));
	struct prober *p = calloc(1, sizeof(*p));

	if (p && lb_way_back_inherit(&b->way_back, &missed))
		prober_start(p, env, served_by, b);
	else
		free(p);
}

void lb_way_back_probes_fini(struct lb_flow_env *env)
{
	struct lb_list *node = env->probes.backends.next;

	while (node != &env->probes.backends) {
		struct prober *p = lb_container_of(node, struct prober, node);

		node = node->next;
		prober_close_all(p);
		lb_timer_stop(prober_loop(p), &p->timer);
		free(p);
	}
	lb_list_init(&env->probes.backends);
}
