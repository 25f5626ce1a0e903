/* SPDX-License-Identifier: MIT */
/*
 * `graft_fill INSTANCE RULE COUNT` creates the tables that a daemon leaves when it is killed with
 * COUNT idle grafts of rule RULE. Tests use it for more flows than they could open in a reasonable
 * time. The clients are in 198.18.0.0/15 behind lb0. The backends are 10.81.1.2:7980 and the ports
 * that follow, behind lb1. With `site` as a last argument, the addresses and interfaces are those
 * of the first node in lbtest/site.py.
 *
 * The entries must match those of tcp/sockets/graft/graft.c in all fields that the daemon and the
 * BPF program read. Run it in the namespace where the daemon will run, while none does. Exit codes:
 * 0, 2 usage, 3 system error.
 */
#include <arpa/inet.h>
#include <errno.h>
#include <net/if.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "base/clock.h"
#include "base/hash.h"
#include "kernel/graft/table.h"
#include "tcp/table/table.h"

#define CLIENTS      0xc6120000u /* 198.18.0.0 */
#define FRONT_PORT   6980
#define BACKEND_PORT 7980
#define PORT_MIN     10240
#define PORTS        19760

static struct {
	const char *front, *own, *backend;
	const char *ifaces[2]; /* towards clients and backends */
} net = {"10.81.0.1", "10.81.1.1", "10.81.1.2", {"lb0", "lb1"}},
  site = {"192.0.2.10", "10.83.0.101", "10.83.0.201", {"eth0", "eth1"}};

/* One backend would need more local ports than there are: each gets <PORTS> grafts. */
static __be16 backend_port(uint32_t i)
{
	return htons((uint16_t)(BACKEND_PORT + i / PORTS));
}

static void fill(struct lb_graft *g, uint32_t i, uint32_t rule_hash)
{
	uint64_t now = lb_clock_ns();
	__be16 port = htons((uint16_t)(PORT_MIN + i % PORTS));

	g->leg[LB_LEG_CLIENT].saddr[0] = inet_addr(net.own);
	g->leg[LB_LEG_CLIENT].sport = port;
	g->leg[LB_LEG_CLIENT].daddr[0] = inet_addr(net.backend);
	g->leg[LB_LEG_CLIENT].dport = backend_port(i);
	g->leg[LB_LEG_CLIENT].ifindex = if_nametoindex(net.ifaces[1]);
	g->leg[LB_LEG_BACKEND].saddr[0] = inet_addr(net.front);
	g->leg[LB_LEG_BACKEND].sport = htons(FRONT_PORT);
	g->leg[LB_LEG_BACKEND].daddr[0] = htonl(CLIENTS + i);
	g->leg[LB_LEG_BACKEND].dport = htons(40000);
	g->leg[LB_LEG_BACKEND].ifindex = if_nametoindex(net.ifaces[0]);
	for (unsigned int leg = 0; leg < 2; leg++)
		g->leg[leg].first_ns = g->leg[leg].last_ns = g->leg[leg].data_ns = now;
	g->accept_ns = now;
	g->rule_hash = rule_hash;
	g->tries = 1;
	g->owner = LB_GRAFT_KEPT;
	g->stage = LB_GRAFT_FULL;
}

static int add(struct lb_graft_table *table, uint32_t pair, uint32_t rule_hash)
{
	const struct lb_tuple from_client = {
		.saddr = {htonl(CLIENTS + pair)},
		.daddr = {inet_addr(net.front)},
		.sport = htons(40000),
		.dport = htons(FRONT_PORT),
	};
	const struct lb_tuple from_backend = {
		.saddr = {inet_addr(net.backend)},
		.daddr = {inet_addr(net.own)},
		.sport = backend_port(pair),
		.dport = htons((uint16_t)(PORT_MIN + pair % PORTS)),
	};
	int err;

	if (pair == lb_graft_table_entries_made(table) && lb_graft_table_grow(table))
		return -ENOSPC;
	fill(lb_graft_table_entry(table, pair), pair, rule_hash);
	err = lb_graft_table_add(table, &from_client, pair * 2);
	return err ? err : lb_graft_table_add(table, &from_backend, pair * 2 + 1);
}

int main(int argc, char **argv)
{
	struct lb_graft_table_opts opts = {.create = true};
	struct lb_graft_table_report report;
	struct lb_graft_table *table;
	int err;

	if (argc == 5 && !strcmp(argv[4], "site")) {
		net = site;
	} else if (argc != 4) {
		fputs("usage: graft_fill INSTANCE RULE COUNT [site]\n", stderr);
		return 2;
	}
	opts.instance = argv[1];
	opts.entries = (uint32_t)strtoul(argv[3], NULL, 10);
	if (lb_graft_table_open(&table, &opts, &report)) {
		fprintf(stderr, "graft_fill: %s\n", report.detail);
		return 3;
	}
	err = lb_graft_table_attach(table, NULL, 0);
	for (uint32_t i = 0; i < opts.entries && !err; i++)
		err = add(table, i, lb_hash_name(argv[2]));
	if (err)
		fprintf(stderr, "graft_fill: %s\n", strerror(-err));
	lb_graft_table_close(table, !err);
	return err ? 3 : 0;
}
