/* SPDX-License-Identifier: MIT */
/* Five nodes share a limit of connections per client over a simulated network. */
#ifndef LB_UNIT_LIMITS_CLUSTER_CLIENTS_H
#define LB_UNIT_LIMITS_CLUSTER_CLIENTS_H

#include "rule/limits/client_connection_limit.h"

#include "cluster_limits.h"

#define NODES   5u
#define MS      1000ull
#define CLIENTS 400u
#define CLIENT  0x0a000001u

struct node {
	struct lb_limits *limits;
	struct lb_client_connection_limit *limit;
	uint32_t has[CLIENTS]; /* open connections, by client */
	uint32_t wants[CLIENTS];
};

struct field {
	struct sim sim;
	uint32_t max;
	uint32_t clients; /* number of clients in this test */
	bool ipv6;
	uint32_t session;
	struct node nodes[NODES];
	uint32_t most; /* most connections that a client had at a time */
	uint64_t refused;
};

static inline void open_node(struct field *f, uint32_t i, uint32_t min)
{
	struct node *n = &f->nodes[i];

	*n = (struct node){.limits = limits_open(&f->sim.nodes[i], ++f->session, min)};
	assert_int_equal(lb_client_connection_limit_new(&n->limit, f->max), 0);
	lb_client_connection_limit_share(n->limit, n->limits, "r");
}

static inline void close_node(struct field *f, uint32_t i)
{
	lb_client_connection_limit_free(&f->nodes[i].limit);
	lb_limits_free(&f->nodes[i].limits);
}

static inline void open_field(struct field *f, uint32_t max, uint32_t clients, uint64_t seed)
{
	*f = (struct field){.max = max, .clients = clients};
	sim_init(&f->sim, NODES, seed);
	for (uint32_t i = 0; i < NODES; i++) {
		f->sim.nodes[i].skew_us = (int64_t)i * 7654321;
		open_node(f, i, NODES);
	}
	limits_meet(&f->sim);
}

static inline void close_field(struct field *f)
{
	for (uint32_t i = 0; i < NODES; i++)
		close_node(f, i);
	sim_fini(&f->sim);
}

static inline struct lb_addr client(uint32_t c)
{
	struct lb_addr a = {.in4.sin_family = AF_INET};

	a.in4.sin_addr.s_addr = htonl(CLIENT + c);
	return a;
}

/* An IPv6 client that comes to each node from another address of its prefix. */
static inline struct lb_addr ipv6_client(uint32_t node)
{
	struct lb_addr a;

	assert_int_equal(lb_addr_parse("[2001:db8::1]:1", &a), 0);
	a.in6.sin6_addr.s6_addr[8] = (uint8_t)node;
	return a;
}

static inline uint32_t sum(const struct field *f, uint32_t c)
{
	uint32_t n = 0;

	for (uint32_t i = 0; i < NODES; i++)
		n += f->nodes[i].has[c];
	return n;
}

/*
 * Closes connections of client <c> that it no longer wants at node <i>, and opens those that it
 * lacks until one is refused.
 */
static inline void serve(struct field *f, uint32_t i, uint32_t c)
{
	struct lb_addr from = f->ipv6 ? ipv6_client(i) : client(c);
	struct node *n = &f->nodes[i];

	for (; n->has[c] > n->wants[c]; n->has[c]--)
		lb_client_connection_limit_release(n->limit, &from);
	while (n->has[c] < n->wants[c]) {
		if (!lb_client_connection_limit_take(n->limit, &from,
						     sim_clock(&f->sim.nodes[i]))) {
			f->refused++;
			return;
		}
		n->has[c]++;
	}
}

static inline void serve_all(struct field *f)
{
	for (uint32_t c = 0; c < f->clients; c++) {
		uint32_t n;

		for (uint32_t i = 0; i < NODES; i++)
			if (f->sim.nodes[i].up && f->sim.nodes[i].stopped_us <= f->sim.now_us)
				serve(f, i, c);
		n = sum(f, c);
		f->most = n > f->most ? n : f->most;
	}
}

/* Runs the cluster for <ms>. Each client that lacks a connection tries again every 7 ms. */
static inline void go(struct field *f, uint64_t ms)
{
	for (uint64_t t = 0; t < ms; t++) {
		sim_run(&f->sim, MS);
		if (f->sim.now_us / MS % 7 == 0)
			serve_all(f);
		for (uint32_t i = 0; i < NODES; i++) {
			struct sim_node *n = &f->sim.nodes[i];

			if (n->up && n->stopped_us <= f->sim.now_us &&
			    (f->sim.now_us / MS + 13 * i) % LB_SHARE_TICK_MS == 0)
				limits_tick(n);
		}
	}
}

static inline void want(struct field *f, uint32_t c, uint32_t v, uint32_t w, uint32_t x, uint32_t y,
			uint32_t z)
{
	const uint32_t wants[NODES] = {v, w, x, y, z};

	for (uint32_t i = 0; i < NODES; i++)
		f->nodes[i].wants[c] = wants[i];
}

static inline uint64_t sent(struct field *f)
{
	uint64_t n = 0;

	for (uint32_t i = 0; i < NODES; i++) {
		struct lb_limits_report r;

		lb_limits_look(f->nodes[i].limits, sim_clock(&f->sim.nodes[i]), &r, NULL, NULL);
		n += r.counts.sent;
	}
	return n;
}

#endif
