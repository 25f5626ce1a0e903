/* SPDX-License-Identifier: MIT */
/*
 * The parts of a service: mechanisms with a life of their own. A new part fills in a struct
 * lb_part, and gets its turn in the two arrays of daemon/parts.c.
 *
 *   start     restore, begin, (workers may run: daemon/early.h), open, workers_ready,
 *             cluster_ready, (capabilities are dropped), start, (workers run), unlisten, in a
 *             takeover restore and settle, then serve, settle
 *   reload    prepare, unlisten, (the rules change), reloaded, settle; after a failure abort
 *   takeover  save, release, save, silence, hand_over, settle; on failure abort, reclaim, serve
 *   stop      settle until the drain, halt, (workers end), finish, (workers are freed), close
 */
#ifndef LB_SERVICE_PARTS_PART_H
#define LB_SERVICE_PARTS_PART_H

#include <jansson.h>

#include "service/internal.h"

/* What the parts need to know only while they open. */
struct lb_opening {
	struct lb_takeover *takeover; /* a daemon that still serves but is frozen, or NULL */
	int pins_root_fd, pins_fd, grafts_fd; /* from that daemon, or -1; graft takes them */
	int udp_table_fd;                     /* the same, but borrowed */
	struct lb_graft_config graft;         /* with the ports of both graft and nat */
	uint16_t nat_port_min;                /* 0: no rule wants the path nat */
};

/* The occasions on which state travels. A takeover has all but the first, in this order. */
enum lb_occasion {
	LB_AT_FILE = 1 << 0,  /* the state file; any thread but a worker may save */
	LB_AT_OFFER = 1 << 1, /* like the file, it is restored before the parts open */
	LB_AT_COMMIT = 1 << 2,
	LB_AT_CLIENTS = 1 << 3, /* tables of clients, in messages of their own */
	LB_AT_PAUSE = 1 << 4,   /* the same while UDP is paused; restored as LB_AT_CLIENTS */
	LB_AT_DRAIN = 1 << 5,   /* counters, which change until the last flow ends */
};

/* State on its way. A part ignores keys that it does not know, and does without missing ones. */
struct lb_parcel {
	enum lb_occasion at;
	json_t *json; /* an object, in which each part has keys of its own */
	/* To save in messages: the connection to the next daemon, and its HELLO. */
	int peer;
	const struct lb_takeover_hello *hello;
	const struct lb_takeover_message *message; /* to restore from one */
};

/*
 * Any member may be NULL. Those with a result return 0, or -errno after a message. The main thread
 * calls them. A part pauses the thread `host` to change what its host_changed() uses.
 */
struct lb_part {
	int (*begin)(struct lb_service *s); /* what the first client needs; it loads no program */
	int (*open)(struct lb_service *s, struct lb_opening *o);
	int (*workers_ready)(struct lb_service *s); /* the workers exist, and do not run or pause */
	int (*cluster_ready)(struct lb_service *s); /* the cluster opens first, if at all */
	int (*start)(struct lb_service *s);
	void (*serve)(struct lb_service *s); /* no other daemon serves */
	/* After changes of the host, and each second. In the thread `host`, or while that waits. */
	void (*host_changed)(struct lb_service *s);
	int (*prepare)(struct lb_service *s, const struct lb_config *fresh);
	/* A reload or a start is about to leave some address without its listener. */
	void (*unlisten)(struct lb_service *s);
	void (*reloaded)(struct lb_service *s);
	void (*abort)(struct lb_service *s); /* undoes prepare or save, which need not have run */
	/* Follows a new state of the process, or a reload. Comes last, and may wait for clients. */
	void (*settle)(struct lb_service *s);
	unsigned int occasions; /* for the next two, whose callers log a failure */
	int (*save)(struct lb_service *s, const struct lb_parcel *p);
	int (*restore)(struct lb_service *s, const struct lb_parcel *p);
	void (*release)(struct lb_service *s); /* what only one daemon may hold */
	void (*reclaim)(struct lb_service *s);
	void (*silence)(struct lb_service *s); /* a successor speaks for this node */
	void (*hand_over)(struct lb_service *s);
	/* These three also follow a start that has failed at any point. */
	void (*halt)(struct lb_service *s);
	void (*finish)(struct lb_service *s);
	void (*close)(struct lb_service *s);
};

extern const struct lb_part lb_part_admission, lb_part_bans, lb_part_graft, lb_part_nat,
	lb_part_ranges, lb_part_same_host, lb_part_sockmap, lb_part_steering, lb_part_udp,
	lb_part_xdp, lb_part_xdp_hook, lb_part_floating, lb_part_setup, lb_part_passing,
	lb_part_copies, lb_part_replica_handlers, lb_part_cluster, lb_part_withdrawal,
	lb_part_succession, lb_part_changes, lb_part_sticky_tables, lb_part_saved_health,
	lb_part_removed_backends, lb_part_via;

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

/* Both return the first failure. A save ends there, and a restore goes on. */
int lb_parts_save(struct lb_service *s, const struct lb_parcel *p);
int lb_parts_restore(struct lb_service *s, const struct lb_parcel *p);
/* Adds <value>, and owns it. From the commit on, a takeover does without it if memory is short. */
int lb_parcel_put(const struct lb_parcel *p, const char *key, json_t *value);
/* Returns <j> if it is a positive integer, or else 0. */
uint64_t lb_parcel_number(const json_t *j);
#define lb_parcel_number_at(j, key) lb_parcel_number(json_object_get(j, key))

/* Whether a TCP rule asks for <path>. */
bool lb_parts_ask_for(const struct lb_config *config, enum lb_carrier_id path);
/* Whether anything in <config> needs the tables of grafts. */
bool lb_parts_want_graft(const struct lb_config *config);

#endif
