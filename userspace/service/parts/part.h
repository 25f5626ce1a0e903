/* SPDX-License-Identifier: MIT */
/*
 * The parts of a service: mechanisms with programs in the kernel and a life of their own. A new
 * part fills in a struct lb_part, and gets its turn in the two arrays of daemon/parts.c.
 *
 *   start     open, workers_ready, cluster_ready, (capabilities are dropped), start,
 *             (workers run), serve
 *   reload    prepare, (the rules change), reloaded
 *   takeover  release, then hand_over; after a failure reclaim and serve
 *   stop      halt, (workers end), close
 */
#ifndef LB_SERVICE_PARTS_PART_H
#define LB_SERVICE_PARTS_PART_H

#include "base/port_set.h"
#include "service/internal.h"

/* What the parts need to know only while they open. */
struct lb_opening {
	bool takeover; /* another daemon still serves, and has released what it must */
	int pins_root_fd, pins_fd, grafts_fd; /* from that daemon, or -1; graft takes them */
	int udp_table_fd;                     /* the same, but borrowed */
	struct lb_graft_config graft;         /* with the ports of both graft and nat */
	uint16_t nat_port_min;                /* 0: no rule wants the path nat */
	struct lb_port_set unreserved; /* ports of <graft> that the kernel may give to others */
};

/*
 * Any member may be NULL. Those with a result return 0, or -errno after a message. The main thread
 * calls them. A part pauses the thread `host` to change what its host_changed() uses.
 */
struct lb_part {
	int (*open)(struct lb_service *s, struct lb_opening *o);
	int (*workers_ready)(struct lb_service *s); /* the workers exist */
	int (*cluster_ready)(struct lb_service *s); /* the cluster is open, if there is one */
	int (*start)(struct lb_service *s);
	void (*serve)(struct lb_service *s); /* no other daemon serves */
	/* After changes of the host, and each second. In the thread `host`, or while that waits. */
	void (*host_changed)(struct lb_service *s);
	int (*prepare)(struct lb_service *s, const struct lb_config *fresh);
	void (*reloaded)(struct lb_service *s);
	void (*release)(struct lb_service *s); /* what only one daemon may hold */
	void (*reclaim)(struct lb_service *s);
	void (*hand_over)(struct lb_service *s);
	/* These two also follow a start that has failed at any point. */
	void (*halt)(struct lb_service *s);
	void (*close)(struct lb_service *s);
};

extern const struct lb_part lb_part_admission, lb_part_bans, lb_part_graft, lb_part_nat,
	lb_part_ranges, lb_part_same_host, lb_part_sockmap, lb_part_steering, lb_part_udp,
	lb_part_xdp, lb_part_xdp_hook, lb_part_floating, lb_part_setup, lb_part_passing,
	lb_part_copies, lb_part_replica_handlers;

struct lb_parts {
	const struct lb_part *const *opening, *const *serving;
	size_t count;
};

/* Calls <verb> of all parts in the order `opening`, up to the first failure, which it returns. */
#define LB_PARTS_TRY(s, verb, ...)                                                      \
	({                                                                              \
		int err_ = 0;                                                           \
		for (size_t i_ = 0; i_ < (s)->parts->count && !err_; i_++)              \
			if ((s)->parts->opening[i_]->verb)                              \
				err_ = (s)->parts->opening[i_]->verb(s, ##__VA_ARGS__); \
		err_;                                                                   \
	})
/* These call a <verb> that cannot fail: in an <order>, or in the reverse of `serving`. */
#define LB_PARTS_CALL(s, order, verb)                     \
	for (size_t i_ = 0; i_ < (s)->parts->count; i_++) \
	LB_PART_CALL(s, (s)->parts->order[i_]->verb)
#define LB_PARTS_UNWIND(s, verb)                   \
	for (size_t i_ = (s)->parts->count; i_--;) \
	LB_PART_CALL(s, (s)->parts->serving[i_]->verb)
#define LB_PART_CALL(s, fn) ((fn) ? (fn)(s) : (void)0)

/* Each calls its verb of all parts, and does the same for the thread `host`. */
int lb_parts_open(struct lb_service *s, struct lb_opening *o);
int lb_parts_start(struct lb_service *s);
void lb_parts_halt(struct lb_service *s);
void lb_parts_close(struct lb_service *s);

/* Whether a TCP rule asks for <path>. */
bool lb_parts_ask_for(const struct lb_config *config, enum lb_carrier_id path);

#endif
