/* SPDX-License-Identifier: MIT */
/*
 * admit: loads the tables of the admission programs and fills them in. It must never give a rule
 * half a list: a list is complete before the rule points to it, and after a failure only the daemon
 * enforces it.
 */
#include "kernel/admission/admit.h"

#include <errno.h>
#include <stdlib.h>
#include <string.h>

#include <bpf/bpf.h>
#include <bpf/libbpf.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "kernel/admission/acl_list.h"
#include "kernel/admission/handle.h"
#include "kernel/chunks.h"
#include "kernel/note.h"
#include "kernel/pin.h"
#include "kernel/probe.h"
#include "tc_admit.skel.h"
#include "xdp_admit.skel.h"

#define BATCH    1024u
#define START_NS 60000000000ull

/* --- open and close --------------------------------------------------------------------------- */

static int admit_load(struct lb_admit *a, char *detail, size_t size)
{
	const struct lb_object_map maps[] = {
		{"lb_admit_rules", .memory = &a->rules},
		{LB_ADMIT_META, .memory = &a->meta},
		{"lb_admit_notes", .memory = &a->notes},
		{},
	};
	int r;

	a->tc = LB_OBJECT_OPEN(&a->tc_object, tc_admit);
	r = lb_object_load(&a->tc_object, maps, detail, size);
	if (r)
		return r;
	a->meta->instance = a->handle;
	a->meta->abi = LB_ADMIT_ABI;
	/* The first deadline leaves the daemon time to start. The tables are empty until then. */
	lb_admit_set_deadline(a, lb_clock_ns() + START_NS);
	return 0;
}

int lb_admit_load_xdp(struct lb_admit *a)
{
	/* Each hook has its own budget of resets. */
	static const struct lb_object_map maps[] = {{"lb_admit_resets", .unshared = true}, {}};
	char detail[128];

	if (a->ifaces_fd >= 0 || a->xdp_err)
		return a->xdp_err;
	a->xdp = LB_OBJECT_OPEN(&a->xdp_object, xdp_admit);
	lb_object_share(&a->xdp_object, &a->tc_object);
	a->xdp_err = lb_object_load(&a->xdp_object, maps, detail, sizeof(detail));
	if (!a->xdp_err)
		a->ifaces_fd = bpf_map__fd(a->xdp->maps.lb_admit_cards);
	return a->xdp_err;
}

int lb_admit_open(struct lb_admit **ret, const struct lb_admit_opts *opts,
		  struct lb_admit_report *report)
{
	LB_AUTO(lb_admit_close) struct lb_admit *a = calloc(1, sizeof(*a));
	char name[LB_PIN_NAME_MAX];
	int r;

	*report = (struct lb_admit_report){};
	if (!a)
		return LB_REFUSE(report, LB_WHY_LOAD, -ENOMEM);
	a->ifaces_fd = -1;
	for (size_t i = 0; i < LB_ARRAY_SIZE(a->chunks); i++)
		a->chunks[i] = -1;
	pthread_mutex_init(&a->lock, NULL);
	a->mode = opts->mode;
	a->beside = opts->beside;
	a->hook = opts->hook;
	a->insists = opts->mode != LB_ADMIT_MODE_AUTO || opts->forwards_at_xdp;
	r = lb_pin_name(opts->instance, name);
	if (r)
		return LB_REFUSE(report, LB_WHY_PINS, r);
	a->handle = lb_attach_handle(LB_ATTACH_ADMISSION, name);
	r = lb_probe_require(LB_PROBE_NEEDS_BPF, &report->why, report->detail,
			     sizeof(report->detail));
	if (r)
		return r;
	r = admit_load(a, report->detail, sizeof(report->detail));
	if (!r)
		r = lb_admit_attach_open(a, name, opts->watch);
	if (r)
		return LB_REFUSE(report, LB_WHY_LOAD, r);
	*ret = LB_TAKE_PTR(a);
	return 0;
}

void lb_admit_close(struct lb_admit **pa)
{
	struct lb_admit *a = *pa;

	if (!a)
		return;
	*pa = NULL;
	lb_admit_attach_close(a);
	for (size_t i = 0; i < LB_ARRAY_SIZE(a->chunks); i++)
		lb_cleanup_close(&a->chunks[i]);
	lb_object_close(&a->xdp_object);
	lb_object_close(&a->tc_object);
	pthread_mutex_destroy(&a->lock);
	free(a);
}

const struct lb_object *lb_admit_object(const struct lb_admit *a)
{
	return &a->tc_object;
}

void lb_admit_set_deadline(struct lb_admit *a, uint64_t until_ns)
{
	__atomic_store_n(&a->meta->lease_ns, until_ns, __ATOMIC_RELAXED);
}

/* --- access lists ----------------------------------------------------------------------------- */

int lb_admit_set_acl(struct lb_admit *a, uint32_t rule, const struct lb_acl_v4_node *v4,
		     uint32_t v4_count, const struct lb_acl_v6_node *v6, uint32_t v6_count)
{
	int v4_fd = bpf_map__fd(a->tc->maps.lb_acl_v4), v6_fd = bpf_map__fd(a->tc->maps.lb_acl_v6);
	int r;

	if (rule >= LB_ADMIT_RULES_MAX)
		return v4_count ? -ERANGE : 0;
	if (!v4_count) {
		__atomic_store_n(&a->rules[rule].acl, 0, __ATOMIC_RELEASE);
		lb_acl_list_remove(v4_fd, v6_fd, rule);
		return 0;
	}
	r = lb_acl_list_put(a->tc->obj, v4_fd, v6_fd, rule, v4, v4_count, v6, v6_count);
	/* After a failure only the daemon enforces the lists, for both address families. */
	__atomic_store_n(&a->rules[rule].acl, !r, __ATOMIC_RELEASE);
	return r;
}

/* --- rates ------------------------------------------------------------------------------------ */

void lb_admit_set_rate_limit(struct lb_admit *a, uint32_t rule, bool on, uint32_t ipv6_prefix,
			     enum lb_admit_refuse refuse)
{
	if (rule >= LB_ADMIT_RULES_MAX)
		return;
	a->rules[rule].ipv6_prefix = (uint8_t)ipv6_prefix;
	a->rules[rule].refuse = (uint8_t)refuse;
	__atomic_store_n(&a->rules[rule].rate_limit, on, __ATOMIC_RELEASE);
	if (!on)
		__atomic_store_n(&a->rules[rule].refused_until_ns, 0, __ATOMIC_RELAXED);
}

uint32_t lb_admit_refuse(struct lb_admit *a, uint32_t rule, const struct lb_addr *client,
			 uint64_t until_ns)
{
	struct lb_admit_refusal now = {.until_ns = until_ns}, last = {};
	struct lb_admit_client key = {.rule = rule};
	int fd;

	if (rule >= LB_ADMIT_RULES_MAX ||
	    !__atomic_load_n(&a->rules[rule].rate_limit, __ATOMIC_ACQUIRE))
		return 0;
	lb_addr_to_bytes(client, (uint8_t *)key.addr);
	lb_ip_client(key.addr, a->rules[rule].ipv6_prefix, key.addr);
	fd = bpf_map__fd(a->tc->maps.lb_refused);
	/* When the table is full, the daemon refuses the client itself next time. */
	if (!bpf_map_update_elem(fd, &key, &now, BPF_NOEXIST)) {
		__atomic_fetch_add(&a->refused, 1, __ATOMIC_RELAXED);
		return 0;
	}
	(void)bpf_map_lookup_elem(fd, &key, &last);
	(void)bpf_map_update_elem(fd, &key, &now, BPF_EXIST);
	return last.refused;
}

/* Entries of lb_refused, as bpf_map_lookup_batch() returns them. */
struct batch {
	uint32_t at;
	struct lb_admit_client keys[BATCH];
	struct lb_admit_refusal refusals[BATCH];
};

#define NO_RULE UINT32_MAX

/* Removes the clients whose refusal has ended by <until_ns>, and all clients of <rule>. */
static void admit_forget(struct lb_admit *a, uint64_t until_ns, uint32_t rule)
{
	/*
 * Entries come and go meanwhile, so the number of rounds has a limit: twice the number for
 * a full table.
 */
	const uint32_t rounds = LB_ADMIT_REFUSED_MAX / BATCH * 2;
	LB_AUTO_FREE struct batch *b = malloc(sizeof(*b));
	int fd = bpf_map__fd(a->tc->maps.lb_refused), r = 0;

	for (uint32_t round = 0; b && !r && round < rounds; round++) {
		uint32_t count = BATCH;

		r = bpf_map_lookup_batch(fd, round ? &b->at : NULL, &b->at, b->keys, b->refusals,
					 &count, NULL);
		if (r && r != -ENOENT)
			return;
		/* One that is refused again just now may go too: the daemon refuses it then. */
		for (uint32_t i = 0; i < count; i++)
			if ((b->refusals[i].until_ns <= until_ns || b->keys[i].rule == rule) &&
			    !bpf_map_delete_elem(fd, &b->keys[i]))
				__atomic_fetch_sub(&a->refused, 1, __ATOMIC_RELAXED);
	}
}

void lb_admit_forget(struct lb_admit *a, uint64_t now_ns)
{
	if (lb_admit_refused(a) > LB_ADMIT_REFUSED_MAX / 4)
		admit_forget(a, now_ns, NO_RULE);
}

void lb_admit_reset_clients(struct lb_admit *a, uint32_t rule)
{
	if (rule >= LB_ADMIT_RULES_MAX)
		return;
	__atomic_store_n(&a->rules[rule].refused_until_ns, 0, __ATOMIC_RELAXED);
	if (lb_admit_refused(a))
		admit_forget(a, 0, rule);
}

uint32_t lb_admit_refuse_rule(struct lb_admit *a, uint32_t rule, uint64_t until_ns)
{
	if (rule >= LB_ADMIT_RULES_MAX ||
	    !__atomic_load_n(&a->rules[rule].rate_limit, __ATOMIC_ACQUIRE))
		return 0;
	__atomic_store_n(&a->rules[rule].refused_until_ns, until_ns, __ATOMIC_RELAXED);
	return __atomic_exchange_n(&a->rules[rule].refused, 0, __ATOMIC_RELAXED);
}

/* --- counters --------------------------------------------------------------------------------- */

/* The map with the counters of <rule>. -1: there is none yet. */
static int admit_chunk_of(const struct lb_admit *a, uint32_t rule)
{
	return __atomic_load_n(&a->chunks[rule / LB_ADMIT_CHUNK_RULES], __ATOMIC_ACQUIRE);
}

/* Makes that map, and waits for an RCU grace period. Returns 0 or -errno. */
static int admit_add_chunk(struct lb_admit *a, uint32_t rule)
{
	uint32_t slot = rule / LB_ADMIT_CHUNK_RULES;
	LB_AUTO_CLOSE int fd = lb_map_make_per_cpu(a->tc->obj, "lb_admit_count", "lb_admit_counts",
						   LB_ADMIT_CHUNK_ENTRIES);
	int r = fd < 0 ? fd : lb_directory_put(bpf_map__fd(a->tc->maps.lb_admit_chunks), slot, fd);

	if (!r)
		__atomic_store_n(&a->chunks[slot], LB_TAKE_FD(fd), __ATOMIC_RELEASE);
	return r;
}

/* --- listeners -------------------------------------------------------------------------------- */

static struct lb_admit_listener admit_listener_of(const struct lb_addr *addr)
{
	struct lb_admit_listener key = {.port = htons(lb_addr_port(addr))};

	lb_addr_to_bytes(addr, (uint8_t *)key.addr);
	return key;
}

int lb_admit_listen(struct lb_admit *a, const struct lb_addr *addr, uint32_t rule)
{
	struct lb_admit_listener key = admit_listener_of(addr);
	int fd = bpf_map__fd(a->tc->maps.lb_listeners), r;

	if (rule >= LB_ADMIT_RULES_MAX)
		return -ERANGE;
	r = admit_chunk_of(a, rule) < 0 ? admit_add_chunk(a, rule) : 0;
	if (r)
		return r;
	if (!bpf_map_update_elem(fd, &key, &rule, BPF_NOEXIST)) {
		__atomic_fetch_add(&a->listeners, 1, __ATOMIC_RELAXED);
		return 0;
	}
	return bpf_map_update_elem(fd, &key, &rule, BPF_EXIST) ? -errno : 0;
}

void lb_admit_unlisten(struct lb_admit *a, const struct lb_addr *addr)
{
	struct lb_admit_listener key = admit_listener_of(addr);

	if (!bpf_map_delete_elem(bpf_map__fd(a->tc->maps.lb_listeners), &key))
		__atomic_fetch_sub(&a->listeners, 1, __ATOMIC_RELAXED);
}

/* --- reports ---------------------------------------------------------------------------------- */

bool lb_admit_counts(struct lb_admit *a, uint32_t rule, enum lb_admit_hook hook,
		     struct lb_admit_counts *ret)
{
	uint64_t sums[sizeof(*ret) / sizeof(uint64_t)] = {};
	bool good = rule < LB_ADMIT_RULES_MAX;
	int fd = good ? admit_chunk_of(a, rule) : -1;

	_Static_assert(LB_ARRAY_SIZE(sums) <= LB_OBJECT_COUNTERS_MAX, "all counters are summed");
	if (fd >= 0)
		good = !lb_object_sum(fd, lb_admit_counts_at(rule, hook), sums,
				      LB_ARRAY_SIZE(sums));
	memcpy(ret, sums, sizeof(*ret));
	return good;
}

size_t lb_admit_take_notes(struct lb_admit *a, struct lb_admit_note ret[LB_ADMIT_NOTES])
{
	size_t count = 0;

	__atomic_fetch_add(&a->notes->round, 1, __ATOMIC_RELAXED);
	for (struct lb_admit_note *n = a->notes->all; n < a->notes->all + LB_ADMIT_NOTES; n++) {
		uint32_t verdict = __atomic_load_n(&n->verdict, __ATOMIC_ACQUIRE);

		if (verdict == LB_ADMIT_PASSED || verdict >= LB_ADMIT_VERDICT_MAX_)
			continue;
		ret[count++] = *n;
		__atomic_store_n(&n->verdict, LB_ADMIT_PASSED, __ATOMIC_RELEASE);
	}
	return count;
}

uint32_t lb_admit_refused(const struct lb_admit *a)
{
	return __atomic_load_n(&a->refused, __ATOMIC_RELAXED);
}

uint32_t lb_admit_listeners(const struct lb_admit *a)
{
	return __atomic_load_n(&a->listeners, __ATOMIC_RELAXED);
}
