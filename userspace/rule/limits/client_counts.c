/* SPDX-License-Identifier: MIT */
/* See client_counts.h. */
#include "rule/limits/client_counts.h"

#include <stdlib.h>
#include <string.h>

#include "base/cleanup.h"
#include "kernel/nat/conns.h"
#include "rule/limits/client_key.h"

/* Spilled clients that try to move into the kernel's table whenever a connection begins or ends. */
#define MOVES 8u

_Static_assert(LB_CLIENT_IPV6_PREFIX == 64, "struct lb_nat_conns_key has half of an address");

/* --- the kernel's table ----------------------------------------------------------------------- */

static int counts_ask(const struct lb_client_counts *all, const uint8_t key[16],
		      struct lb_nat_conns_ask ask)
{
	lb_mapped_ip addr;

	memcpy(addr, key, sizeof(addr));
	lb_nat_conns_key_of(all->rule, addr, &ask.key);
	return lb_nat_conns_ask(all->nat, &ask);
}

static bool counts_is_in_kernel(const struct lb_client_counts *all, const struct lb_client_count *c)
{
	return all->nat && lb_list_empty(&c->spilled);
}

static void counts_publish_spilled(const struct lb_client_counts *all)
{
	__atomic_store_n(&lb_nat_conns_rule(all->nat, all->rule)->spilled,
			 !lb_list_empty(&all->spilled), __ATOMIC_SEQ_CST);
}

/* Adds the connections of a spilled client to the kernel's table. False: there is no room. */
static bool counts_move_in(const struct lb_client_counts *all, struct lb_client_count *c)
{
	const struct lb_nat_conns_ask ask = {LB_NAT_CONNS_ADD, .count = c->connections,
					     .max = LB_NAT_CONNS_OPEN_MAX};

	if (counts_ask(all, c->client.key, ask) < 0)
		return false;
	lb_list_remove(&c->spilled);
	return true;
}

/* Moves up to <count> spilled clients into the kernel's table, as long as it has room. */
static void counts_move_some_in(const struct lb_client_counts *all, size_t count)
{
	while (count-- && !lb_list_empty(&all->spilled) &&
	       counts_move_in(all,
			      lb_container_of(all->spilled.next, struct lb_client_count, spilled)))
		continue;
	counts_publish_spilled(all);
}

/* Adds a connection of <c> in the kernel. LB_NAT_CONNS_NO_ROOM: the client is spilled. */
static int counts_add_in_kernel(struct lb_client_counts *all, struct lb_client_count *c,
				uint32_t max)
{
	const struct lb_nat_conns_ask ask = {LB_NAT_CONNS_ADD, .count = 1, .max = max};
	int answer;

	if (!counts_is_in_kernel(all, c) && !counts_move_in(all, c))
		return LB_NAT_CONNS_NO_ROOM;
	answer = counts_ask(all, c->client.key, ask);
	if (answer != LB_NAT_CONNS_NO_ROOM)
		return answer;
	/* The client has an entry, so the system call has failed. */
	if (c->connections)
		return LB_NAT_CONNS_REFUSED;
	/* See SPILLING in lb/nat_conns.h. */
	lb_list_append(&all->spilled, &c->spilled);
	counts_publish_spilled(all);
	answer = counts_ask(all, c->client.key, ask);
	if (answer != LB_NAT_CONNS_NO_ROOM)
		lb_list_remove(&c->spilled);
	return answer;
}

static void counts_spill(struct lb_hash_item *client, void *arg)
{
	struct lb_client_counts *all = arg;

	lb_list_append(&all->spilled,
		       &lb_container_of(client, struct lb_client_count, client)->spilled);
}

static void counts_move_out(struct lb_hash_item *client, void *arg)
{
	struct lb_client_count *c = lb_container_of(client, struct lb_client_count, client);

	if (counts_is_in_kernel(arg, c))
		(void)counts_ask(
			arg, client->key,
			(struct lb_nat_conns_ask){LB_NAT_CONNS_REMOVE, .count = c->connections});
	lb_list_remove(&c->spilled);
}

void lb_client_counts_set_limit(struct lb_client_counts *all, uint32_t limit)
{
	if (all->nat)
		__atomic_store_n(&lb_nat_conns_rule(all->nat, all->rule)->limit, limit,
				 __ATOMIC_SEQ_CST);
}

void lb_client_counts_set_nat(struct lb_client_counts *all, struct lb_nat *nat, uint32_t rule,
			      uint32_t limit)
{
	if (nat == all->nat)
		return;
	lb_client_counts_set_limit(all, 0);
	lb_hash_table_each(&all->table, counts_move_out, all);
	all->nat = nat;
	all->rule = rule;
	if (!nat)
		return;
	lb_hash_table_each(&all->table, counts_spill, all);
	counts_move_some_in(all, all->table.count);
	lb_client_counts_set_limit(all, limit);
}

/* --- clients ---------------------------------------------------------------------------------- */

struct lb_client_count *lb_client_counts_find(const struct lb_client_counts *all,
					      const struct lb_addr *client)
{
	struct lb_hash_item *c = lb_client_table_find(&all->table, client);

	return c ? lb_container_of(c, struct lb_client_count, client) : NULL;
}

/* Finds or makes the entry of <client>; counts_put() follows. NULL: no memory. */
static struct lb_client_count *counts_get(struct lb_client_counts *all,
					  const struct lb_addr *client)
{
	struct lb_client_count *c = lb_client_counts_find(all, client);

	if (c)
		return c;
	c = calloc(1, sizeof(*c));
	if (!c)
		return NULL;
	lb_list_init(&c->spilled);
	lb_client_table_add(&all->table, &c->client, client);
	return c;
}

/* Ends a change of <c>, which is freed if it has no connection. */
static void counts_put(struct lb_client_counts *all, struct lb_client_count *c)
{
	if (!c->connections) {
		lb_list_remove(&c->spilled);
		lb_hash_table_remove(&all->table, &c->client);
		free(c);
	}
	/* Only this file writes the flag. The programs read its cache line for each connection. */
	if (all->nat && lb_nat_conns_rule(all->nat, all->rule)->spilled)
		counts_move_some_in(all, MOVES);
}

uint32_t lb_client_counts_add(struct lb_client_counts *all, const struct lb_addr *client,
			      uint32_t max)
{
	struct lb_client_count *c = counts_get(all, client);
	uint32_t connections;
	int answer;

	if (!c)
		return 0;
	answer = all->nat ? counts_add_in_kernel(all, c, max) : LB_NAT_CONNS_NO_ROOM;
	if (answer == LB_NAT_CONNS_NO_ROOM)
		connections = c->connections < max ? c->connections + 1 : 0;
	else
		connections = answer == LB_NAT_CONNS_REFUSED ? 0 : (uint32_t)answer;
	c->connections += connections != 0;
	counts_put(all, c);
	return connections;
}

bool lb_client_counts_inherit(struct lb_client_counts *all, const struct lb_addr *client,
			      uint32_t entry)
{
	const struct lb_nat_conns_ask ask = {LB_NAT_CONNS_INHERIT, .entry = entry};
	struct lb_client_count *c = all->nat ? counts_get(all, client) : NULL;
	bool inherited;

	if (!c)
		return false;
	inherited = counts_is_in_kernel(all, c) && counts_ask(all, c->client.key, ask) >= 0;
	c->connections += inherited;
	counts_put(all, c);
	return inherited;
}

void lb_client_counts_remove(struct lb_client_counts *all, const struct lb_addr *client)
{
	const struct lb_nat_conns_ask ask = {LB_NAT_CONNS_REMOVE, .count = 1};
	struct lb_client_count *c = lb_client_counts_find(all, client);

	if (!c)
		return;
	if (counts_is_in_kernel(all, c))
		(void)counts_ask(all, c->client.key, ask);
	c->connections--;
	counts_put(all, c);
}

uint32_t lb_client_counts_read(const struct lb_client_counts *all, const struct lb_addr *client)
{
	const struct lb_client_count *c = lb_client_counts_find(all, client);
	uint32_t own = c ? c->connections : 0;
	uint8_t key[16];
	int sum;

	if (!all->nat)
		return own;
	lb_client_key(client, LB_CLIENT_IPV6_PREFIX, key);
	sum = counts_ask(all, key, (struct lb_nat_conns_ask){LB_NAT_CONNS_READ});
	return sum > 0 && (uint32_t)sum > own ? (uint32_t)sum : own;
}

struct visit {
	const struct lb_client_counts *all;
	lb_client_counts_fn *fn;
	void *arg;
};

static void counts_visit_own(struct lb_hash_item *client, void *arg)
{
	const struct lb_client_count *c = lb_container_of(client, struct lb_client_count, client);
	const struct visit *v = arg;

	if (!counts_is_in_kernel(v->all, c))
		v->fn(v->arg, client->key, c->connections);
}

static void counts_visit_kernel(void *arg, const struct lb_nat_conns_key *key, uint32_t open)
{
	const struct visit *v = arg;
	lb_mapped_ip addr;

	lb_nat_conns_address_of(key, addr);
	v->fn(v->arg, (const uint8_t *)addr, open);
}

void lb_client_counts_each(const struct lb_client_counts *all, lb_client_counts_fn *fn, void *arg)
{
	struct visit v = {all, fn, arg};

	lb_hash_table_each(&all->table, counts_visit_own, &v);
	if (all->nat)
		lb_nat_conns_each(all->nat, all->rule, counts_visit_kernel, &v);
}

/* --- start and end ---------------------------------------------------------------------------- */

int lb_client_counts_init(struct lb_client_counts *all)
{
	*all = (struct lb_client_counts){};
	lb_list_init(&all->spilled);
	return lb_hash_table_init(&all->table);
}

static void counts_free_client(struct lb_hash_item *c)
{
	free(lb_container_of(c, struct lb_client_count, client));
}

void lb_client_counts_fini(struct lb_client_counts *all)
{
	lb_client_counts_set_nat(all, NULL, 0, 0);
	lb_hash_table_fini(&all->table, counts_free_client);
}
