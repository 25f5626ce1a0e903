/* SPDX-License-Identifier: MIT */
/*
 * same_host: decides whether same_host_bypass is in service, and for which endpoints. It must never
 * be in service by half, so the program that picks sockets is attached last.
 */
#include "kernel/same_host/same_host.h"

#include <errno.h>
#include <fcntl.h>
#include <mntent.h>
#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include <bpf/bpf.h>
#include <bpf/libbpf.h>

#include "base/array.h"
#include "base/cleanup.h"
#include "base/clock.h"
#include "base/server_addr.h"
#include "kernel/libbpf_log.h"
#include "kernel/object.h"
#include "kernel/pin.h"
#include "kernel/probe.h"
#include "kernel/same_host/selftest.h"
#include "same_host.skel.h"
#include "same_host_msg.skel.h"

#define MOUNTS "/proc/self/mounts"

/* What the programs' table has for an endpoint. A commit writes the changes in this order. */
enum scope { SCOPE_NONE, SCOPE_SPARE, SCOPE_WATCH };

struct endpoint {
	struct lb_addr addr;
	enum scope wanted; /* since the last lb_same_host_begin_change() */
	enum scope is;
	bool apart; /* lb_same_host_set_apart() since then */
	/* Connections to it may have been watched since lb_same_host_forget(). */
	bool suspect;
	/* A listener on all addresses may have got such connections. */
	bool shared;
};

struct lb_same_host {
	struct lb_object picks_object, moves_object;
	struct same_host *picks; /* owns the tables both programs use */
	struct same_host_msg *moves;
	struct bpf_link *link;
	struct lb_pin pin;
	char hides[256]; /* see lb_same_host_hides() */
	uint64_t changed_ms;
	pthread_mutex_t lock; /* for the rest */
	struct endpoint *endpoints;
	size_t count, max;
};

static int same_host_refuse(struct lb_same_host_report *report, int err, const char *what)
{
	if (!report->detail[0])
		snprintf(report->detail, sizeof(report->detail), "%s: %s", what,
			 *lb_libbpf_log_cause() ? lb_libbpf_log_cause() : strerror(-err));
	return err;
}

/* --- coming up -------------------------------------------------------------------------------- */

/*
 * same_host_bypass needs the same kernel versions as sockmap. Older ones charge redirected bytes to
 * the wrong socket (fixed in 6.12.8 and 6.1.123), so no memory limit would hold.
 */
static int same_host_step_probe(struct lb_same_host_report *report)
{
	enum lb_why why;

	return lb_probe_require(LB_PROBE_NEEDS_SOCKMAP, &why, report->detail,
				sizeof(report->detail))
		       ? -EOPNOTSUPP
		       : 0;
}

int lb_same_host_find_cgroup(FILE *mounts, char *ret, size_t size)
{
	char text[4096];
	struct mntent m;

	while (getmntent_r(mounts, &m, text, sizeof(text))) {
		if (strcmp(m.mnt_type, "cgroup2") != 0 || strlen(m.mnt_dir) >= size)
			continue;
		memcpy(ret, m.mnt_dir, strlen(m.mnt_dir) + 1);
		return 0;
	}
	return -ENOENT;
}

static int same_host_step_cgroup(int *ret, struct lb_same_host_report *report)
{
	LB_AUTO_FCLOSE FILE *mounts = fopen(MOUNTS, "re");
	int fd, r;

	r = mounts ? lb_same_host_find_cgroup(mounts, report->cgroup, sizeof(report->cgroup))
		   : -errno;
	if (r) {
		snprintf(report->detail, sizeof(report->detail), "no cgroup2 file system in %s",
			 MOUNTS);
		return r;
	}
	fd = open(report->cgroup, O_RDONLY | O_DIRECTORY | O_CLOEXEC);
	if (fd < 0)
		return same_host_refuse(report, -errno, report->cgroup);
	*ret = fd;
	return 0;
}

/* Reads the value that bpf_get_netns_cookie() returns for our own sockets. 0 or -errno. */
static int same_host_own_netns(uint64_t *ret)
{
	LB_AUTO_CLOSE int fd = socket(AF_INET, SOCK_STREAM | SOCK_CLOEXEC, 0);
	socklen_t len = sizeof(*ret);

	if (fd < 0 || getsockopt(fd, SOL_SOCKET, SO_NETNS_COOKIE, ret, &len))
		return -errno;
	return 0;
}

static int same_host_step_load(struct lb_same_host *h, const struct lb_same_host_opts *opts,
			       struct lb_same_host_report *report)
{
	const struct lb_object_map maps[] = {
		{"lb_same_socks", .entries = opts->sockets},
		{"lb_same_peers", .entries = opts->sockets},
		{"lb_same_scope", .entries = opts->endpoints + 1}, /* one for lb_same_host_try() */
		{},
	};
	uint64_t cookie = 0;
	int r;

	h->picks = LB_OBJECT_OPEN(&h->picks_object, same_host);
	if (!h->picks)
		return same_host_refuse(report, h->picks_object.open_err, "same_host");
	r = same_host_own_netns(&cookie);
	if (r)
		return same_host_refuse(report, r, "same_host");
	h->picks->rodata->netns_cookie = cookie;
	r = lb_object_load(&h->picks_object, maps, report->detail, sizeof(report->detail));
	if (r)
		return r;
	h->moves = LB_OBJECT_OPEN(&h->moves_object, same_host_msg);
	lb_object_share(&h->moves_object, &h->picks_object);
	r = lb_object_load(&h->moves_object, NULL, report->detail, sizeof(report->detail));
	if (r)
		return r;
	/*
	 * A socket keeps the program that it finds when it is inserted into the map. So this
	 * program must be attached before any socket comes.
	 */
	r = bpf_prog_attach(bpf_program__fd(h->moves->progs.same_host_msg),
			    bpf_map__fd(h->picks->maps.lb_same_socks), BPF_SK_MSG_VERDICT, 0);
	return r ? same_host_refuse(report, r, "same_host_msg") : 0;
}

static int same_host_step_pin(struct lb_same_host *h, const char *instance,
			      struct lb_same_host_report *report)
{
	struct lb_pin_object objects[] = {
		{"same_host", -1},     {"same_host_msg", -1}, {"lb_same_socks", -1},
		{"lb_same_peers", -1}, {"lb_same_scope", -1}, {"lb_same_count", -1},
		{"lb_same_run", -1},
	};
	const size_t n = LB_ARRAY_SIZE(objects);
	char name[LB_PIN_NAME_MAX];
	int r = lb_pin_name(instance, name);

	_Static_assert(LB_ARRAY_SIZE(objects) <= LB_PIN_OBJECTS_MAX, "all of them fit");
	lb_object_fill_pins(&h->picks_object, objects, n);
	lb_object_fill_pins(&h->moves_object, objects, n);
	if (!r)
		r = lb_pin_open(&h->pin, LB_PIN_ROOT, name, objects, n, report->pin_note,
				sizeof(report->pin_note));
	return r ? same_host_refuse(report, r, report->pin_note) : 0;
}

static int same_host_step_attach(struct lb_same_host *h, int cgroup_fd,
				 struct lb_same_host_report *report)
{
	/* A BPF link never replaces programs of others: it always implies BPF_F_ALLOW_MULTI. */
	h->link = bpf_program__attach_cgroup(h->picks->progs.same_host, cgroup_fd);
	return h->link ? 0 : same_host_refuse(report, -errno, report->cgroup);
}

int lb_same_host_open(struct lb_same_host **ret, const struct lb_same_host_opts *opts,
		      struct lb_same_host_report *report)
{
	LB_AUTO_CLOSE int cgroup_fd = -1;
	struct lb_same_host *h;
	int r;

	*report = (struct lb_same_host_report){};
	r = same_host_step_probe(report);
	if (!r)
		r = same_host_step_cgroup(&cgroup_fd, report);
	if (r)
		return r;
	h = calloc(1, sizeof(*h));
	if (!h)
		return same_host_refuse(report, -ENOMEM, "same_host");
	h->max = opts->endpoints;
	pthread_mutex_init(&h->lock, NULL);
	r = same_host_step_load(h, opts, report);
	if (!r)
		r = same_host_step_pin(h, opts->instance, report);
	if (!r)
		r = same_host_step_attach(h, cgroup_fd, report);
	if (r) {
		lb_same_host_close(h);
		return r;
	}
	*ret = h;
	return 0;
}

static int same_host_count_from_zero(const struct lb_same_host *h)
{
	int cpus = libbpf_num_possible_cpus();
	LB_AUTO_FREE uint64_t *zero = cpus < 0 ? NULL : calloc((size_t)cpus, sizeof(*zero));
	int r = zero ? 0 : -ENOMEM;

	for (uint32_t i = 0; i < LB_SAME_HOST_MAX_ && !r; i++)
		r = bpf_map_update_elem(bpf_map__fd(h->picks->maps.lb_same_count), &i, zero, 0);
	return r;
}

int lb_same_host_try(struct lb_same_host *h, struct lb_same_host_report *report)
{
	int r = lb_same_host_selftest(bpf_map__fd(h->picks->maps.lb_same_scope),
				      bpf_map__fd(h->picks->maps.lb_same_peers), report->detail,
				      sizeof(report->detail));
	/*
	 * The counters start from zero again, because the messages of the self-test belong to no
	 * rule.
	 */
	int err = same_host_count_from_zero(h);

	(void)snprintf(h->hides, sizeof(h->hides), "%s", r ? report->detail : "");
	return r || !err ? r : same_host_refuse(report, err, "same_host");
}

const char *lb_same_host_hides(const struct lb_same_host *h)
{
	return *h->hides ? h->hides : NULL;
}

void lb_same_host_hand_over(struct lb_same_host *h)
{
	if (!h)
		return;
	bpf_link__destroy(h->link);
	h->link = NULL;
	lb_pin_hand_over(&h->pin);
}

int lb_same_host_take(struct lb_same_host *h, const char *instance)
{
	struct lb_same_host_report report = {};
	LB_AUTO_CLOSE int cgroup_fd = -1;
	int r;

	if (!h || h->link)
		return 0;
	r = same_host_step_cgroup(&cgroup_fd, &report);
	if (!r)
		r = same_host_step_pin(h, instance, &report);
	return r ? r : same_host_step_attach(h, cgroup_fd, &report);
}

void lb_same_host_close(struct lb_same_host *h)
{
	if (!h)
		return;
	bpf_link__destroy(h->link);
	lb_pin_close(&h->pin);
	lb_object_close(&h->moves_object);
	lb_object_close(&h->picks_object);
	pthread_mutex_destroy(&h->lock);
	free(h->endpoints);
	free(h);
}

/* --- endpoints -------------------------------------------------------------------------------- */

static struct lb_same_host_endpoint same_host_endpoint_of(const struct lb_addr *addr)
{
	struct lb_same_host_endpoint e = {.port = lb_addr_port(addr)};

	lb_addr_to_bytes(addr, (uint8_t *)e.addr);
	return e;
}

void lb_same_host_begin_change(struct lb_same_host *h)
{
	pthread_mutex_lock(&h->lock);
	for (size_t i = 0; i < h->count; i++) {
		h->endpoints[i].wanted = SCOPE_NONE;
		h->endpoints[i].apart = false;
	}
	pthread_mutex_unlock(&h->lock);
}

static struct endpoint *same_host_find(const struct lb_same_host *h, const struct lb_addr *addr)
{
	for (size_t i = 0; i < h->count; i++)
		if (lb_addr_equal(&h->endpoints[i].addr, addr))
			return &h->endpoints[i];
	return NULL;
}

/* Finds or makes the endpoint at <addr>. Other endpoints may move. Returns 0 or -errno. */
static int same_host_add(struct lb_same_host *h, const struct lb_addr *addr, struct endpoint **ret)
{
	struct endpoint *e = same_host_find(h, addr);

	if (!e) {
		if (h->count == h->max)
			return -ENOSPC;
		if (LB_ARRAY_GROW(h->endpoints, h->count))
			return -ENOMEM;
		e = &h->endpoints[h->count++];
		*e = (struct endpoint){.addr = *addr};
	}
	*ret = e;
	return 0;
}

int lb_same_host_name(struct lb_same_host *h, const struct lb_addr *endpoint)
{
	struct lb_addr plain = *endpoint;
	struct endpoint *e;
	int err;

	lb_addr_unmap(&plain);
	pthread_mutex_lock(&h->lock);
	err = same_host_add(h, &plain, &e);
	if (!err)
		e->wanted = SCOPE_WATCH;
	pthread_mutex_unlock(&h->lock);
	return err;
}

static int same_host_set_apart(struct lb_same_host *h, const struct lb_addr *addr)
{
	struct lb_addr any = {.sa.sa_family = addr->sa.sa_family};
	struct endpoint *e = same_host_find(h, addr);
	const struct endpoint *all;
	bool suspect;
	int err;

	if (e)
		e->apart = true;
	lb_addr_set_port(&any, lb_addr_port(addr));
	all = same_host_find(h, &any);
	if (!all || all->wanted != SCOPE_WATCH || (e && e->wanted == SCOPE_WATCH))
		return 0;
	suspect = all->suspect;
	err = same_host_add(h, addr, &e);
	if (err)
		return err;
	e->apart = true;
	e->wanted = SCOPE_SPARE;
	e->suspect = e->suspect || (suspect && e->is != SCOPE_SPARE);
	return 0;
}

int lb_same_host_set_apart(struct lb_same_host *h, const struct lb_addr *addr)
{
	int err;

	pthread_mutex_lock(&h->lock);
	err = same_host_set_apart(h, addr);
	pthread_mutex_unlock(&h->lock);
	return err;
}

static int same_host_write(struct lb_same_host *h, struct endpoint *e)
{
	struct lb_same_host_endpoint key = same_host_endpoint_of(&e->addr);
	int fd = bpf_map__fd(h->picks->maps.lb_same_scope);
	uint32_t value = e->wanted == SCOPE_SPARE ? LB_SAME_HOST_SPARE : LB_SAME_HOST_WATCH;
	int err = e->wanted ? bpf_map_update_elem(fd, &key, &value, BPF_ANY)
			    : bpf_map_delete_elem(fd, &key);

	if (err && e->wanted)
		e->wanted = SCOPE_NONE;
	else
		e->is = e->wanted;
	return err;
}

/* Writes the endpoints that change to <wanted>. Returns 0 or the first -errno. */
static int same_host_write_all(struct lb_same_host *h, enum scope wanted, bool were_spared)
{
	int err = 0;

	for (struct endpoint *e = h->endpoints; e < h->endpoints + h->count; e++) {
		int one = 0;

		if (e->wanted == wanted && e->is != wanted && (e->is == SCOPE_SPARE) == were_spared)
			one = same_host_write(h, e);
		err = err ? err : one;
	}
	return err;
}

int lb_same_host_commit(struct lb_same_host *h)
{
	int removed, err;

	pthread_mutex_lock(&h->lock);
	/* An address is spared for as long as the endpoint for all addresses is in the table. */
	removed = same_host_write_all(h, SCOPE_NONE, false);
	err = same_host_write_all(h, SCOPE_SPARE, false)
		      ?: same_host_write_all(h, SCOPE_WATCH, false)
		      ?: same_host_write_all(h, SCOPE_WATCH, true)
		      ?: same_host_write_all(h, SCOPE_NONE, true);
	for (struct endpoint *e = h->endpoints; e < h->endpoints + h->count; e++) {
		e->suspect = e->suspect || e->is == SCOPE_WATCH;
		e->shared = e->shared || (e->suspect && !e->apart);
	}
	h->changed_ms = lb_clock_ms();
	pthread_mutex_unlock(&h->lock);
	return removed ? removed : err;
}

void lb_same_host_forget(struct lb_same_host *h)
{
	size_t n = 0;

	pthread_mutex_lock(&h->lock);
	for (struct endpoint *e = h->endpoints; e < h->endpoints + h->count; e++) {
		e->suspect = e->is == SCOPE_WATCH;
		e->shared = e->suspect && !e->apart;
		if (e->wanted || e->is)
			h->endpoints[n++] = *e;
	}
	h->count = n;
	h->changed_ms = 0;
	pthread_mutex_unlock(&h->lock);
}

uint64_t lb_same_host_changed_ms(const struct lb_same_host *h)
{
	return h->changed_ms;
}

static bool same_host_covers(struct lb_same_host *h, const struct lb_addr *addr, bool listener)
{
	struct lb_addr plain = *addr;
	bool covers = false, spared = false;

	lb_addr_unmap(&plain);
	pthread_mutex_lock(&h->lock);
	for (const struct endpoint *e = h->endpoints; e < h->endpoints + h->count; e++) {
		/* A backend without a port may reach every endpoint of its address. */
		const struct lb_addr reached = lb_server_addr_at(&plain, lb_addr_port(&e->addr));
		bool same = lb_addr_equal(&e->addr, &plain);

		if (!lb_addr_overlap(&e->addr, &reached) ||
		    (listener && !same && e->apart && !e->shared))
			continue;
		if (e->wanted == SCOPE_WATCH || e->suspect)
			covers = true;
		else if (same && e->wanted == SCOPE_SPARE)
			spared = true;
	}
	pthread_mutex_unlock(&h->lock);
	return covers && !spared;
}

bool lb_same_host_covers(struct lb_same_host *h, const struct lb_addr *endpoint)
{
	return same_host_covers(h, endpoint, false);
}

bool lb_same_host_covers_listener(struct lb_same_host *h, const struct lb_addr *addr)
{
	return same_host_covers(h, addr, true);
}

/* --- counters --------------------------------------------------------------------------------- */

uint64_t lb_same_host_count(const struct lb_same_host *h, enum lb_same_host_counter which)
{
	return lb_object_count(bpf_map__fd(h->picks->maps.lb_same_count), which);
}

const char *lb_same_host_counter_word(enum lb_same_host_counter which)
{
	static const char *const words[] = {
#define LB_SAME_HOST_COUNTER(symbol, word, help) [LB_SAME_HOST_##symbol] = #word,
#include <lb/same_host_counters.def>
#undef LB_SAME_HOST_COUNTER
	};

	return words[which];
}
