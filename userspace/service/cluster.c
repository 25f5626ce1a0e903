/* SPDX-License-Identifier: MIT */
/* See cluster.h. */
#include "service/cluster.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/random.h>
#include <sys/resource.h>
#include <unistd.h>

#include "backend/discovery/resolve.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/hash.h"
#include "base/log.h"
#include "base/plural.h"
#include "config/load.h"
#include "loop/thread.h"
#include "service/parts/admission.h"
#include "service/parts/part.h"
#include "tls/shared_tickets.h"

/* Interval at which the names of peers are looked up. */
#define LOOK_UP_MS    60000u
#define WITHDRAW_MS   2000u
#define WITHDRAW_LOOK 20u
#define LATE_TRIES    250u
#define LATE_WAIT_US  20000u
/* Most addresses that all peers together may have. */
#define PEERS_MAX 4096u
#define NICE      10

struct lb_cluster {
	/* configuration of the start; it is never freed */
	const struct lb_cluster_config *config;
	struct lb_loop *loop;
	struct lb_gossip *gossip;
	struct lb_limits *limits;
	struct lb_peer_health *peer_health;
	struct lb_gossip_listener shares, health;
	uint64_t id;
	struct lb_thread thread;
	bool bound;
	/*
	 * Only the cluster's thread uses the members below. It looks up one name after the other.
	 */
	struct lb_resolve *lookup;
	struct lb_timer timer;
	size_t next;
	char host[256];
	struct lb_addr *peers; /* addresses that were found in this round */
	size_t peers_count;
	struct lb_timer tick; /* next step of <limits> and <peer_health> */
	struct lb_timer withdrawal;
	/* how often <withdrawal> has checked whether all nodes know that this one leaves */
	uint32_t looks;
};

/* --- limits ----------------------------------------------------------------------------------- */

static uint64_t cluster_now_us(void)
{
	return lb_clock_ns() / 1000;
}

static void cluster_count_member(struct lb_cluster *c, const struct lb_member_view *m,
				 enum lb_member_event event)
{
	int err = 0;

	if (event == LB_MEMBER_JOINED)
		err = lb_peer_health_join(c->peer_health, m->id, m->name);
	else if (event == LB_MEMBER_DIED || event == LB_MEMBER_WENT)
		lb_peer_health_withdraw(c->peer_health, m->id);
	if (event == LB_MEMBER_JOINED && !err)
		err = lb_limits_join(c->limits, m->id, cluster_now_us());
	else if (event == LB_MEMBER_DIED)
		lb_limits_silent(c->limits, m->id);
	else if (event == LB_MEMBER_WENT || event == LB_MEMBER_FORGOTTEN)
		lb_limits_withdraw(c->limits, m->id, cluster_now_us());
	if (err)
		lb_err("cluster: %s is not counted among those that share: %s", m->name,
		       strerror(-err));
}

static void cluster_receive_shares(struct lb_gossip_listener *l, uint64_t id, const uint8_t *bytes,
				   size_t len)
{
	struct lb_cluster *c = lb_container_of(l, struct lb_cluster, shares);

	lb_limits_receive(c->limits, id, bytes, len, cluster_now_us());
}

static void cluster_send_shares(void *arg, uint64_t id, const uint8_t *bytes, size_t len)
{
	struct lb_cluster *c = arg;

	lb_gossip_say(c->gossip, id, LB_WIRE_SHARES, bytes, len);
}

static void cluster_receive_health(struct lb_gossip_listener *l, uint64_t id, const uint8_t *bytes,
				   size_t len)
{
	struct lb_cluster *c = lb_container_of(l, struct lb_cluster, health);

	lb_peer_health_receive(c->peer_health, id, bytes, len, lb_clock_ms());
}

static void cluster_send_health(void *arg, uint64_t id, const uint8_t *bytes, size_t len)
{
	struct lb_cluster *c = arg;

	lb_gossip_say(c->gossip, id, LB_WIRE_HEALTH, bytes, len);
}

static void cluster_on_tick(struct lb_timer *t)
{
	struct lb_cluster *c = lb_container_of(t, struct lb_cluster, tick);

	lb_limits_tick(c->limits, cluster_now_us(), cluster_send_shares, c);
	lb_peer_health_tick(c->peer_health, lb_clock_ms(), cluster_send_health, c);
	lb_timer_start(c->loop, t, LB_SHARE_TICK_MS);
}

static bool cluster_is_own(const struct lb_cluster_config *config, const struct lb_addr *peer)
{
	return lb_addr_equal(peer, config->advertise_addr.sa.sa_family ? &config->advertise_addr
								       : &config->bind_addr);
}

uint32_t lb_cluster_nodes_min(const struct lb_cluster_config *config)
{
	bool addresses = true, own = false;
	struct lb_addr peer;

	if (config->nodes)
		return config->nodes;
	for (size_t i = 0; i < config->peers_count; i++) {
		if (lb_addr_parse(config->peers[i], &peer))
			addresses = false;
		else
			own = own || cluster_is_own(config, &peer);
	}
	/*
	 * Add this node, unless it is among the peers. A name may stand for this node, or for
	 * several, so with names only the entries count.
	 */
	return (uint32_t)config->peers_count + (addresses && !own);
}

static int cluster_open_limits(struct lb_cluster *c, const char *name)
{
	struct lb_limits_params p = {
		.self = lb_wire_id(name),
		.nodes_min = lb_cluster_nodes_min(c->config),
		.nodes_max = LB_GOSSIP_MEMBERS_MAX,
		.section_max = lb_member_section_max(),
	};
	int err;

	if (getrandom(&p.session, sizeof(p.session), 0) != sizeof(p.session))
		return -errno;
	lb_timer_init(&c->tick, cluster_on_tick);
	err = lb_peer_health_new(&c->peer_health, p.self, p.section_max);
	return err ? err : lb_limits_new(&c->limits, &p, cluster_now_us());
}

/* --- the log ---------------------------------------------------------------------------------- */

static void cluster_on_member(void *arg, const struct lb_member_view *m, enum lb_member_event event,
			      uint32_t alive)
{
	char addr[LB_ADDR_STR_MAX];

	cluster_count_member(arg, m, event);
	lb_addr_format(m->addr, addr);
	switch (event) {
	case LB_MEMBER_JOINED:
		lb_info("cluster: %s (%s, version %s) has joined; %s", m->name, addr, m->version,
			LB_COUNTED(alive, "node"));
		break;
	case LB_MEMBER_SUSPECTED:
		lb_info("cluster: %s (%s) is silent", m->name, addr);
		break;
	case LB_MEMBER_REFUTED:
		lb_info("cluster: %s (%s) is reachable again", m->name, addr);
		break;
	case LB_MEMBER_CHANGED:
		lb_debug("cluster: %s (%s, version %s) has another configuration or address",
			 m->name, addr, m->version);
		break;
	case LB_MEMBER_DIED:
		lb_warn("cluster: %s (%s) is dead; %s", m->name, addr, LB_COUNTED(alive, "node"));
		break;
	case LB_MEMBER_WENT:
		lb_info("cluster: %s (%s) has left; %s", m->name, addr, LB_COUNTED(alive, "node"));
		break;
	case LB_MEMBER_FORGOTTEN:
		lb_debug("cluster: %s (%s) is forgotten", m->name, addr);
		break;
	}
}

static void cluster_on_clock(void *arg, const struct lb_addr *from, int64_t ahead_ms)
{
	char addr[LB_ADDR_STR_MAX];

	/*
	 * A datagram that was encrypted before this node's start may be a replay, and is not
	 * accepted: cipher.h.
	 */
	lb_warn("cluster: %s is ignored: its clock is %.1f s %s this node's; the limit is %.0f s%s",
		lb_addr_format(from, addr), (double)(ahead_ms < 0 ? -ahead_ms : ahead_ms) / 1000,
		ahead_ms < 0 ? "behind" : "ahead of", LB_CIPHER_SKEW_MS / 1000.0,
		ahead_ms < 0 ? ", or this daemon's uptime if that is less" : "");
}

static void cluster_on_twin(void *arg, const struct lb_addr *addr)
{
	char text[LB_ADDR_STR_MAX];

	lb_warn("cluster: the node at %s has the name of this one, so the two share neither limits "
		"nor health checks: give each its own cluster.name (default: the host name), and "
		"restart it",
		lb_addr_format(addr, text));
}

/* --- peers ------------------------------------------------------------------------------------ */

static void cluster_add_peer(struct lb_cluster *c, const struct lb_addr *addr)
{
	if (c->peers_count < PEERS_MAX)
		c->peers[c->peers_count++] = *addr;
}

static void cluster_look_up(struct lb_cluster *c);

static void cluster_on_answer(void *arg, const struct lb_resolve_answer *answer)
{
	struct lb_cluster *c = arg;

	c->lookup = NULL;
	if (answer->cause)
		lb_warn("cluster: peer %s: %s", c->config->peers[c->next - 1], answer->cause);
	for (uint32_t i = 0; i < answer->count; i++)
		cluster_add_peer(c, &answer->found[i].addr);
	cluster_look_up(c);
}

static void cluster_ask(struct lb_cluster *c, const char *peer)
{
	struct lb_resolve_ask ask = {
		.loop = c->loop,
		.host = c->host,
		.config = {.timeout_ms = 5000},
		.done = cluster_on_answer,
		.arg = c,
	};

	if (!lb_addr_split(peer, c->host, sizeof(c->host), &ask.port))
		(void)lb_resolve_start(&c->lookup, &ask);
}

/*
 * Looks up the peers that are left in this round, one name at a time. At the end of the round
 * <gossip> gets all addresses.
 */
static void cluster_look_up(struct lb_cluster *c)
{
	while (c->next < c->config->peers_count && !c->lookup) {
		const char *peer = c->config->peers[c->next++];
		struct lb_addr addr;

		if (!lb_addr_parse(peer, &addr))
			cluster_add_peer(c, &addr);
		else
			cluster_ask(c, peer);
	}
	if (c->lookup)
		return;
	if (lb_gossip_set_peers(c->gossip, c->peers, c->peers_count))
		lb_warn("cluster: peers: %s", strerror(ENOMEM));
	lb_timer_start(c->loop, &c->timer, LOOK_UP_MS);
}

static void cluster_on_round(struct lb_timer *t)
{
	struct lb_cluster *c = lb_container_of(t, struct lb_cluster, timer);

	c->next = c->peers_count = 0;
	cluster_look_up(c);
}

/* --- life ------------------------------------------------------------------------------------- */

uint32_t lb_cluster_config_hash(const struct lb_config *config)
{
	struct lb_config common = *config;
	LB_AUTO_FREE char *text = NULL;
	size_t size = 0;
	FILE *out = open_memstream(&text, &size);

	if (!out)
		return 0;
	common.cluster = (struct lb_cluster_config){};
	common.admin = (struct lb_admin_config){};
	common.metrics_enabled = false;
	lb_config_print(&common, out);
	return fclose(out) || !text ? 0 : (uint32_t)lb_hash(text, size);
}

static const char *cluster_name_of(const struct lb_cluster_config *config,
				   char buf[LB_WIRE_NAME_MAX])
{
	if (config->name)
		return config->name;
	if (gethostname(buf, LB_WIRE_NAME_MAX))
		buf[0] = '\0';
	buf[LB_WIRE_NAME_MAX - 1] = '\0';
	return buf;
}

static int cluster_open_gossip(struct lb_cluster *c, const struct lb_config *config)
{
	char host[LB_WIRE_NAME_MAX], why[LB_GOSSIP_WHY_MAX];
	const struct lb_gossip_opts opts = {
		.config = c->config,
		.name = cluster_name_of(c->config, host),
		.version = LB_VERSION,
		.config_hash = lb_cluster_config_hash(config),
		.loop = c->loop,
		.changed = cluster_on_member,
		.clock = cluster_on_clock,
		.twin = cluster_on_twin,
		.arg = c,
	};
	int err = cluster_open_limits(c, opts.name);

	if (err) {
		lb_err("cluster: %s", strerror(-err));
		return err;
	}
	err = lb_gossip_open(&c->gossip, &opts, why);
	if (err) {
		lb_err("cluster: %s", why);
		return err;
	}
	c->id = lb_wire_id(opts.name);
	c->shares.receive = cluster_receive_shares;
	c->health.receive = cluster_receive_health;
	lb_gossip_listen(c->gossip, LB_WIRE_SHARES, &c->shares);
	lb_gossip_listen(c->gossip, LB_WIRE_HEALTH, &c->health);
	if (!c->config->key_file)
		lb_warn("cluster: insecure: every host that reaches the port can join and send "
			"anything");
	return 0;
}

/* A port that the previous daemon may have is left to cluster_bind_late(). */
static int cluster_bind_port(struct lb_cluster *c, bool may_be_taken)
{
	char why[LB_GOSSIP_WHY_MAX];
	int err = lb_gossip_bind(c->gossip, &c->config->bind_addr, why);

	c->bound = !err;
	if (err == -EADDRINUSE && may_be_taken)
		return 0;
	if (err)
		lb_err("cluster: %s", why);
	return err;
}

/*
 * Binds the port after a takeover. The previous daemon frees the port when it knows that this one
 * serves, so this waits for up to 5 s.
 */
static int cluster_bind_late(struct lb_cluster *c)
{
	char why[LB_GOSSIP_WHY_MAX];
	int err = -EADDRINUSE;

	for (unsigned int i = 0; i < LATE_TRIES && err == -EADDRINUSE; i++) {
		err = lb_gossip_bind(c->gossip, &c->config->bind_addr, why);
		if (err == -EADDRINUSE)
			usleep(LATE_WAIT_US);
	}
	if (err)
		lb_err("cluster: %s; this node is in no cluster", why);
	c->bound = !err;
	return err;
}

/* Reads the keys and binds the port, while the privileges are there. */
static int cluster_open(struct lb_service *s, const struct lb_config *config)
{
	struct lb_cluster *c;
	int err;

	if (!config->cluster.enabled)
		return 0;
	c = s->cluster = calloc(1, sizeof(*c));
	if (!c)
		return -ENOMEM;
	c->config = &config->cluster;
	lb_timer_init(&c->timer, cluster_on_round);
	c->peers = calloc(PEERS_MAX, sizeof(*c->peers));
	err = c->peers ? lb_loop_new(&c->loop) : -ENOMEM;
	if (!err)
		err = lb_resolve_init();
	if (err) {
		lb_err("cluster: %s", strerror(-err));
		return err;
	}
	err = cluster_open_gossip(c, config);
	if (!err)
		err = cluster_bind_port(c, lb_service_state(s).role == LB_ROLE_TAKING_OVER &&
						   !s->before_lacks_cluster_port);
	if (err)
		return err;
	lb_timer_start(c->loop, &c->timer, 0);
	lb_timer_start(c->loop, &c->tick, LB_SHARE_TICK_MS);
	return 0;
}

static int cluster_read_secrets(struct lb_service *s)
{
	return lb_tls_secrets_read(s->secrets, s->cluster ? s->cluster->config->key_file : NULL);
}

static int cluster_part_open(struct lb_service *s)
{
	int err = cluster_open(s, s->config);

	s->nat.shared = lb_cluster_limits(s->cluster);
	for (size_t i = 0; i < s->rules_count && !err; i++)
		err = lb_admission_share(&s->rules[i], s->rules[i].config, s->nat.shared);
	return err ?: cluster_read_secrets(s);
}

/* A flood of datagrams must not slow down clients, so this thread has a lower priority. */
static void cluster_enter(struct lb_thread *t)
{
	(void)setpriority(PRIO_PROCESS, (id_t)gettid(), NICE);
}

int lb_cluster_start(struct lb_cluster *c)
{
	int err;

	if (!c)
		return 0;
	/*
	 * After a takeover this daemon serves clients already. If the port cannot be bound, it
	 * serves on without a cluster.
	 */
	if (!c->bound && cluster_bind_late(c))
		return 0;
	c->thread.enter = cluster_enter;
	err = lb_thread_start(&c->thread, c->loop, "cluster");
	if (err)
		lb_err("cluster: cannot start its thread: %s", strerror(-err));
	return err;
}

/* Sends nothing any more, and frees the port: another process goes on under this node's name. */
static void cluster_silence(struct lb_service *s)
{
	if (!s->cluster || !s->cluster->thread.runs)
		return;
	lb_thread_stop(&s->cluster->thread);
	lb_gossip_unbind(s->cluster->gossip);
}

/* Tells other nodes of the new configuration. The keys may have changed in the same file. */
static void cluster_reloaded(struct lb_service *s)
{
	struct lb_cluster *c = s->cluster;
	char why[LB_GOSSIP_WHY_MAX];

	if (c)
		lb_gossip_set_config(c->gossip, lb_cluster_config_hash(s->config));
	if (c && c->config->key_file && lb_gossip_read_keys(c->gossip, c->config->key_file, why))
		lb_err("cluster: %s; the old keys stay", why);
	(void)cluster_read_secrets(s);
}

static void cluster_on_withdraw(struct lb_timer *t)
{
	struct lb_cluster *c = lb_container_of(t, struct lb_cluster, withdrawal);

	if (lb_gossip_left(c->gossip) || ++c->looks > WITHDRAW_MS / WITHDRAW_LOOK)
		lb_loop_stop(c->loop);
	else
		lb_timer_start(c->loop, &c->withdrawal, WITHDRAW_LOOK);
}

static void cluster_begin_withdrawal(void *arg)
{
	struct lb_cluster *c = arg;

	lb_gossip_withdraw(c->gossip);
	lb_timer_init(&c->withdrawal, cluster_on_withdraw);
	lb_timer_start(c->loop, &c->withdrawal, 0);
}

/* Tells other nodes that this one leaves, for WITHDRAW_MS at most. Then ends the thread. */
static void cluster_finish(struct lb_service *s)
{
	struct lb_cluster *c = LB_TAKE_PTR(s->cluster);

	for (size_t i = 0; i < s->rules_count; i++)
		lb_admission_share_connections(&s->rules[i], NULL, NULL);
	if (!c)
		return;
	if (c->thread.runs && lb_loop_post(c->loop, cluster_begin_withdrawal, c))
		lb_loop_stop(c->loop);
	lb_thread_join(&c->thread);
	lb_resolve_cancel(&c->lookup);
	lb_gossip_close(&c->gossip);
	lb_limits_free(&c->limits);
	lb_peer_health_free(&c->peer_health);
	lb_loop_free(c->loop);
	free(c->peers);
	free(c);
}

struct lb_gossip *lb_cluster_gossip(const struct lb_cluster *c)
{
	return c->gossip;
}

struct lb_loop *lb_cluster_loop(const struct lb_cluster *c)
{
	return c->loop;
}

uint64_t lb_cluster_id(const struct lb_cluster *c)
{
	return c->id;
}

struct lb_peer_health *lb_cluster_peer_health(const struct lb_cluster *c)
{
	return c ? c->peer_health : NULL;
}

struct lb_limits *lb_cluster_limits(const struct lb_cluster *c)
{
	return c ? c->limits : NULL;
}

static int cluster_save(struct lb_service *s, const struct lb_parcel *p)
{
	const struct lb_cluster *c = s->cluster;

	return lb_parcel_put(p, "cluster_port",
			     json_integer(c && c->bound ? lb_addr_port(&c->config->bind_addr) : 0));
}

static int cluster_restore(struct lb_service *s, const struct lb_parcel *p)
{
	const json_t *port = json_object_get(p->json, "cluster_port");

	s->before_lacks_cluster_port =
		port && lb_parcel_number(port) != lb_addr_port(&s->config->cluster.bind_addr);
	return 0;
}

const struct lb_part lb_part_cluster = {
	.occasions = LB_AT_OFFER,
	.save = cluster_save,
	.restore = cluster_restore,
	.cluster_ready = cluster_part_open,
	.reloaded = cluster_reloaded,
	.silence = cluster_silence,
	.finish = cluster_finish,
};
