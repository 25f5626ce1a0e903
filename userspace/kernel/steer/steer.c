/* SPDX-License-Identifier: MIT */
/*
 * See steer.h. This file must never leave an interface without the programs while a socket of any
 * daemon of the instance may need them.
 */
#include "kernel/steer/steer.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/param.h>
#include <time.h>

#include <bpf/bpf.h>

#include <lb/steer.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "base/log.h"
#include "kernel/attach.h"
#include "kernel/libbpf_log.h"
#include "kernel/object.h"
#include "kernel/pin.h"
#include "kernel/probe.h"
#include "kernel/steer/users.h"
#include "tc_steer.skel.h"

#define WHAT     "source: client"
#define LOOPBACK 1 /* ifindex of lo in every namespace */
/* The programs are removed when they have had no work for QUIET_MS, or after LINGER_MS. */
#define QUIET_MS  250u
#define LINGER_MS 2000u
#define STEP_MS   10

enum { PIN_KNOWN, PIN_STATE, PIN_UDP, PIN_PIECES, PIN_PORTS, PINS };

static const struct lb_pin_object steer_pins[PINS] = {
	[PIN_KNOWN] = {"lb_steer_known", -1}, [PIN_STATE] = {"lb_steer_state", -1},
	[PIN_UDP] = {"lb_steer_udp", -1},     [PIN_PIECES] = {"lb_steer_pieces", -1},
	[PIN_PORTS] = {"lb_steer_ports", -1},
};

struct lb_steer {
	char name[LB_PIN_NAME_MAX];
	int user_fd; /* lb_steer_users_join() */
	struct lb_object object;
	struct tc_steer *skel;
	struct lb_steer_state *state; /* shared with the programs */
	struct lb_attacher attacher;
};

/* --- programs and maps ------------------------------------------------------------------------ */

/* Opens the instance's directory of pins. Returns -1 where there can be none. */
static int steer_open_pins(const char *name)
{
	LB_AUTO_CLOSE int root_fd = -1;
	char note[192];
	int dir_fd = -1;

	if (lb_pin_root_open(LB_PIN_ROOT, true, &root_fd, note, sizeof(note)) ||
	    lb_pin_dir_open(root_fd, name, true, &dir_fd, note, sizeof(note)))
		lb_debug(WHAT ": no pins: %s", note);
	return dir_fd;
}

/* Without pins, the next daemon only lacks the memory of connections that have ended. */
static int steer_load(struct lb_steer *s, char *detail, size_t size)
{
	struct lb_object_map maps[PINS + 1] = {[PIN_STATE] = {.memory = &s->state}};
	LB_AUTO_CLOSE int dir_fd = steer_open_pins(s->name);
	int pinned[PINS], r;
	char note[192];

	for (size_t i = 0; i < PINS; i++) {
		const char *name = steer_pins[i].name;
		bool ours = dir_fd >= 0 && !lb_pin_check(dir_fd, name, note, sizeof(note));

		pinned[i] = ours ? lb_pin_get(dir_fd, name) : -1;
		maps[i].name = name;
		maps[i].pinned = &pinned[i];
		maps[i].adoption = LB_ADOPT_OPTIONAL;
	}
	s->skel = LB_OBJECT_OPEN(&s->object, tc_steer);
	r = lb_object_load(&s->object, maps, detail, size);
	for (size_t i = 0; i < PINS; i++) {
		lb_cleanup_close(&pinned[i]);
		if (!r && dir_fd >= 0)
			(void)lb_pin_put(dir_fd, maps[i].name,
					 lb_object_fd(&s->object, maps[i].name));
	}
	return r;
}

/* The range only grows: sockets of an earlier daemon keep their ports. */
static void steer_add_ports(struct lb_steer_state *state, uint16_t min, uint16_t max)
{
	state->port_min = state->port_min ? MIN(state->port_min, min) : min;
	state->port_max = MAX(state->port_max, max);
}

/* --- interfaces ------------------------------------------------------------------------------- */

static int steer_attach(struct lb_steer *s, const struct lb_steer_opts *opts)
{
	int r = lb_attacher_open(&s->attacher, LB_ATTACH_STEERING, s->name);

	if (!r)
		r = lb_links_attach(s->attacher.links, opts->interfaces, opts->interfaces_count);
	/* Every packet goes by lo. */
	return r || lb_links_is_attached(s->attacher.links, LOOPBACK) ? r : -ENODEV;
}

void lb_steer_follow(struct lb_steer *s)
{
	if (s)
		(void)lb_attacher_follow(&s->attacher);
}

int lb_steer_watch(struct lb_steer *s, struct lb_host_watch *watch, char *detail, size_t size)
{
	int r = lb_attacher_watch(&s->attacher, watch);

	if (r) {
		(void)snprintf(detail, size, "tc_steer cannot be attached: %s", strerror(-r));
		return r;
	}
	/* Filters and interfaces may have changed since the programs were attached. */
	lb_links_note(s->attacher.links, &(struct lb_change){.subject = LB_CHANGE_TC});
	lb_links_note(s->attacher.links, &(struct lb_change){.subject = LB_CHANGE_LINKS});
	lb_steer_follow(s);
	return 0;
}

void lb_steer_reclaim(struct lb_steer *s)
{
	if (s)
		(void)lb_links_attach_again(s->attacher.links);
}

bool lb_steer_covers(const struct lb_steer *s, uint32_t ifindex)
{
	return lb_links_is_attached(s->attacher.links, ifindex);
}

bool lb_steer_saw_syn(const struct lb_steer *s, const struct lb_addr *own,
		      const struct lb_addr *backend, uint64_t since_ns)
{
	struct lb_steer_key key = {.backend_port = htons(lb_addr_port(backend)),
				   .port = htons(lb_addr_port(own))};
	uint64_t ns;

	lb_addr_to_bytes(backend, (uint8_t *)key.backend);
	lb_addr_to_bytes(own, (uint8_t *)key.client);
	return !bpf_map_lookup_elem(bpf_map__fd(s->skel->maps.lb_steer_known), &key, &ns) &&
	       ns >= since_ns;
}

const char *lb_steer_attached(const struct lb_steer *s, char *buf, size_t size)
{
	return lb_links_attached(s->attacher.links, buf, size);
}

/* --- UDP flows -------------------------------------------------------------------------------- */

static struct lb_steer_port_key steer_port_key(const struct lb_steer_key *flow, uint16_t shown,
					       enum lb_steer_way way)
{
	struct lb_steer_port_key key = {{LB_STEER_PORT_KEY_BITS, *flow}, way};

	if (way == LB_STEER_TO_SOCKET)
		key.flow.key.port = shown;
	return key;
}

static int steer_translate(const struct lb_steer *s, const struct lb_steer_key *flow,
			   uint16_t shown)
{
	const struct lb_steer_port_key in = steer_port_key(flow, shown, LB_STEER_TO_SOCKET);
	const struct lb_steer_port_key out = steer_port_key(flow, shown, LB_STEER_TO_BACKEND);
	int fd = bpf_map__fd(s->skel->maps.lb_steer_ports);

	return bpf_map_update_elem(fd, &in, &flow->port, BPF_ANY)
		       ?: bpf_map_update_elem(fd, &out, &shown, BPF_ANY);
}

int lb_steer_add_udp(const struct lb_steer *s, const struct lb_steer_key *flow, uint16_t shown)
{
	const uint8_t kind = shown == flow->port ? LB_STEER_UDP_PLAIN : LB_STEER_UDP_TRANSLATED;
	const struct lb_steer_udp_key key = {LB_STEER_KEY_BITS, *flow};
	struct lb_steer_state *state = s->state;
	struct lb_steer_key addresses = *flow;
	uint16_t port = ntohs(flow->port);
	const uint8_t ours = 1;
	int err;

	if (!state->udp_port_min || port < state->udp_port_min)
		state->udp_port_min = port;
	if (port > state->udp_port_max)
		state->udp_port_max = port;
	addresses.backend_port = addresses.port = 0;
	(void)bpf_map_update_elem(bpf_map__fd(s->skel->maps.lb_steer_pieces), &addresses, &ours,
				  BPF_ANY);
	err = bpf_map_update_elem(bpf_map__fd(s->skel->maps.lb_steer_udp), &key, &kind, BPF_ANY);
	if (!err && kind == LB_STEER_UDP_TRANSLATED)
		err = steer_translate(s, flow, shown);
	if (err)
		lb_steer_remove_udp(s, flow, shown);
	return err;
}

void lb_steer_remove_udp(const struct lb_steer *s, const struct lb_steer_key *flow, uint16_t shown)
{
	const struct lb_steer_port_key in = steer_port_key(flow, shown, LB_STEER_TO_SOCKET);
	const struct lb_steer_port_key out = steer_port_key(flow, shown, LB_STEER_TO_BACKEND);
	const struct lb_steer_udp_key key = {LB_STEER_KEY_BITS, *flow};

	(void)bpf_map_delete_elem(bpf_map__fd(s->skel->maps.lb_steer_udp), &key);
	if (shown == flow->port)
		return;
	(void)bpf_map_delete_elem(bpf_map__fd(s->skel->maps.lb_steer_ports), &in);
	(void)bpf_map_delete_elem(bpf_map__fd(s->skel->maps.lb_steer_ports), &out);
}

static bool steer_is_confirmed(int fd, const struct lb_steer_port_key *key, lb_steer_shown_fn shown,
			       void *arg)
{
	struct lb_steer_key flow = key->flow.key;

	if (key->flow.bits == LB_STEER_KEY_BITS)
		return shown(arg, &flow);
	/* lb_steer_add_udp() has renewed the value for a flow that is translated. */
	if (key->way == LB_STEER_TO_BACKEND)
		return (shown(arg, &flow) ?: flow.port) != flow.port;
	return !bpf_map_lookup_elem(fd, key, &flow.port) && shown(arg, &flow) == key->flow.key.port;
}

/* For both tries: a key of lb_steer_udp is the beginning of one of lb_steer_ports. */
static void steer_sweep_trie(const struct bpf_map *map, lb_steer_shown_fn shown, void *arg)
{
	struct lb_steer_port_key key, next = {0};
	int fd = bpf_map__fd(map);
	bool more = !bpf_map_get_next_key(fd, NULL, &next);

	/* After a key that is gone the walk would begin anew, so it moves on first. */
	for (uint32_t i = 0; more && i < bpf_map__max_entries(map); i++) {
		key = next;
		more = !bpf_map_get_next_key(fd, &key, &next);
		if (!steer_is_confirmed(fd, &key, shown, arg))
			(void)bpf_map_delete_elem(fd, &key);
	}
}

void lb_steer_sweep_udp(const struct lb_steer *s, lb_steer_shown_fn shown, void *arg)
{
	steer_sweep_trie(s->skel->maps.lb_steer_udp, shown, arg);
	steer_sweep_trie(s->skel->maps.lb_steer_ports, shown, arg);
}

/* --- removal ---------------------------------------------------------------------------------- */

static void steer_print_filters(const char *ifname, uint32_t handle)
{
	printf("removed filters tc_steer (handle 0x%x) from %s\n", handle, ifname);
}

static void steer_print_pin(const char *dir, const char *pin)
{
	printf("removed pin %s/%s\n", dir, pin);
}

static int steer_remove(const char *name, bool tell)
{
	const struct lb_attach_filters filters = {lb_attach_handle(LB_ATTACH_STEERING, name),
						  .removed = tell ? steer_print_filters : NULL};
	int r = lb_attach_sweep(LB_ATTACH_STEERING, filters);
	char note[192];

	return r ? r
		 : lb_pin_remove(LB_PIN_ROOT, name, steer_pins, PINS, tell ? steer_print_pin : NULL,
				 note, sizeof(note));
}

int lb_steer_unload(const char *instance, bool tell)
{
	char name[LB_PIN_NAME_MAX];
	int r = lb_pin_name(instance, name);

	return r || lb_steer_users_exist(name) ? r : steer_remove(name, tell);
}

/* Sockets that were just closed still get acknowledgements, and data that was in flight. */
static void steer_linger(const struct lb_steer_state *state)
{
	const struct timespec step = {.tv_nsec = STEP_MS * 1000000L};
	const uint64_t begin_ms = lb_clock_ms();

	for (uint64_t now = begin_ms; now < begin_ms + LINGER_MS; now = lb_clock_ms()) {
		uint64_t used_ms = __atomic_load_n(&state->used_ns, __ATOMIC_RELAXED) / 1000000;

		if (!used_ms || now >= MAX(used_ms, begin_ms) + QUIET_MS)
			return;
		(void)nanosleep(&step, NULL);
	}
}

/* --- life ------------------------------------------------------------------------------------- */

bool lb_steer_is_there(const char *instance)
{
	char name[LB_PIN_NAME_MAX];

	lb_libbpf_log_start();
	return !lb_pin_name(instance, name) && lb_attach_is_at(LB_ATTACH_STEERING, name, LOOPBACK);
}

static int steer_bring_up(struct lb_steer *s, const struct lb_steer_opts *opts, char *detail,
			  size_t size)
{
	int r = lb_pin_name(opts->instance, s->name);

	if (r)
		return r;
	s->attacher.object = &s->object;
	s->user_fd = lb_steer_users_join(s->name);
	if (s->user_fd < 0)
		return s->user_fd;
	r = steer_load(s, detail, size);
	if (r)
		return r;
	steer_add_ports(s->state, opts->port_min, opts->port_max);
	r = steer_attach(s, opts);
	if (r)
		(void)snprintf(detail, size, "tc_steer cannot be attached: %s", strerror(-r));
	return r;
}

int lb_steer_open(struct lb_steer **ret, const struct lb_steer_opts *opts, char *detail,
		  size_t size)
{
	LB_AUTO(lb_steer_close) struct lb_steer *s = NULL;
	enum lb_why why;
	int r = lb_probe_require(LB_PROBE_NEEDS_BPF, &why, detail, size);

	if (r)
		return r;
	s = calloc(1, sizeof(*s));
	if (s)
		s->user_fd = -1;
	r = s ? steer_bring_up(s, opts, detail, size) : -ENOMEM;
	if (r)
		lb_object_explain("tc_steer", r, detail, size);
	else
		*ret = LB_TAKE_PTR(s);
	return r;
}

void lb_steer_close(struct lb_steer **steer)
{
	struct lb_steer *s = *steer;
	bool joined;

	if (!s)
		return;
	*steer = NULL;
	joined = s->user_fd >= 0;
	lb_cleanup_close(&s->user_fd);
	if (s->state && !lb_steer_users_exist(s->name))
		steer_linger(s->state);
	/* A new daemon may have come meanwhile. */
	if (joined && !lb_steer_users_exist(s->name))
		(void)steer_remove(s->name, false);
	lb_attacher_close(&s->attacher, true);
	lb_object_close(&s->object);
	free(s);
}
