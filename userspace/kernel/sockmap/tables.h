/* SPDX-License-Identifier: MIT */
/*
 * Loads the sockmap programs and tables into the kernel and gives other folders access to them.
 *
 * Life cycle: the main thread calls lb_sockmap_tables_open() once, before privileges are dropped
 * (probe -> minimum kernel version -> load -> self-test -> pin), and lb_sockmap_tables_close()
 * once, after every worker has ended. Any worker may call the functions of the hot path below, each
 * worker for its own indexes.
 */
#ifndef LB_KERNEL_SOCKMAP_TABLES_H
#define LB_KERNEL_SOCKMAP_TABLES_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

#include <lb/bucket.h>
#include <lb/event.h>
#include <lb/flow.h>

#include "base/words.h"
#include "kernel/map_types.h"

struct lb_sockmap_tables;

struct lb_sockmap_tables_opts {
	const char *instance; /* NULL: the default instance; else letters, digits, '-' and '_' */
	uint32_t pairs;       /* flows the tables must hold; clamped to LB_SOCKMAP_PAIRS_MAX */
	uint32_t workers;     /* event rings to make, one for each worker; 1..LB_WORKERS_MAX */
	uint32_t buckets;     /* token buckets for bandwidth limits; clamped to LB_BUCKETS_MAX */
};

struct lb_sockmap_tables_report {
	enum lb_why why;    /* LB_WHY_NONE: sockmap is in service */
	char detail[256];   /* one sentence, for example the missing capability */
	char pins[128];     /* directory of the pins, "" when there are none */
	char pin_note[192]; /* why there are no pins, "" otherwise */
	bool selftest_ran;
	double selftest_ms;
};

/*
 * Loads, tests and pins the programs and tables. 0 with *ret set: sockmap is in service. Otherwise
 * -errno with *ret untouched, and report->why and ->detail say why; nothing stays loaded or pinned.
 * The report is always filled in.
 *
 * Pins that cannot be made (no BPF file system) are no error: report->pin_note says why. A
 * suspicious directory is an error (-EPERM, LB_WHY_PINS): a symlink, another owner, or access for
 * group or others. Pins of an earlier run of the same instance are replaced, so the caller makes
 * sure that no other daemon of this instance runs.
 */
int lb_sockmap_tables_open(struct lb_sockmap_tables **ret,
			   const struct lb_sockmap_tables_opts *opts,
			   struct lb_sockmap_tables_report *report);
/* Removes the pins and unloads the programs and tables. NULL is fine. */
void lb_sockmap_tables_close(struct lb_sockmap_tables *k);

/*
 * lb_sockmap_tables_hand_over_pins() leaves the pins to another daemon of this instance, which has
 * taken over and pins its own objects under the same names. Our programs and tables stay loaded for
 * the flows in them. lb_sockmap_tables_take_pins() is the way back: it replaces the pins of the
 * other daemon with ours. NULL is fine for both.
 */
void lb_sockmap_tables_hand_over_pins(struct lb_sockmap_tables *k);
void lb_sockmap_tables_take_pins(struct lb_sockmap_tables *k, const char *instance);

/*
 * Removes the sockmap pins that a dead daemon has left, and with them its programs and tables. No
 * daemon of <instance> may run. Calls <removed> (may be NULL) for each removed pin. 0, also when
 * there are no pins, or -errno with a <note>.
 */
int lb_sockmap_tables_unload(const char *instance,
			     void (*removed)(const char *dir, const char *pin), char *note,
			     size_t size);

/* Maximum number of pairs in the tables. */
uint32_t lb_sockmap_tables_pairs(const struct lb_sockmap_tables *k);

/* --- table: the sockmap, the cookie index and the gates --------------------------------------- */

/*
 * Lets the table of gates grow until it has the pair of leg <index>. Call it before the pair's
 * first use. 0 or -ENOSPC.
 */
int lb_sockmap_tables_make_gate(struct lb_sockmap_tables *k, uint32_t index);
/* The gate whose source is leg <index>; shared memory, valid until lb_sockmap_tables_close(). */
struct lb_gate *lb_sockmap_tables_gate(struct lb_sockmap_tables *k, uint32_t index);
/* Where bpftool finds that gate. */
struct lb_map_element lb_sockmap_tables_gate_element(const struct lb_sockmap_tables *k,
						     uint32_t index);

/*
 * Enters the socket of leg <index> into the cookie index and then into the sockmap. From then on
 * the program decides what happens to the bytes that the socket receives. The caller has zeroed the
 * gate. <cookie> is the socket's SO_COOKIE.
 *
 * 0 or -errno. -EOPNOTSUPP: the socket is not ESTABLISHED, or is MPTCP. -EBUSY, -EINVAL: something
 * else owns the socket. -EEXIST: the slot or the cookie is still in use. -ENOSPC: the table is full
 * or <index> is out of range. After a failure nothing of this leg is left in the tables.
 *
 * To undo this, close(2) the socket, which empties the slot before it returns, and then call
 * lb_sockmap_tables_forget().
 */
int lb_sockmap_tables_insert(struct lb_sockmap_tables *k, uint32_t index, int fd, uint64_t cookie);
/*
 * Removes the open socket of leg <index> from the sockmap. Bytes that are queued for the socket
 * there are lost, and the connection can hang. So callers first make sure that none are queued
 * (tcp/sockets/sockmap/exit.c).
 */
void lb_sockmap_tables_remove(struct lb_sockmap_tables *k, uint32_t index);
/*
 * Removes the socket's entry from the cookie index, after the socket was closed or
 * lb_sockmap_tables_remove() was called.
 */
void lb_sockmap_tables_forget(struct lb_sockmap_tables *k, uint64_t cookie);

/*
 * The token buckets of bandwidth limits, lb_sockmap_tables_opts.buckets of them, all zero at first.
 * The memory is shared with the kernel and valid until lb_sockmap_tables_close().
 */
struct lb_bucket *lb_sockmap_tables_buckets(struct lb_sockmap_tables *k);

/* --- ring: one per worker --------------------------------------------------------------------- */

/* Pollable descriptor, owned by <k>: readable (EPOLLIN) while the worker's ring holds records. */
int lb_ring_fd(struct lb_sockmap_tables *k, uint32_t worker);
/*
 * Hands a slice of the ring to <fn>. Returns true when records were lost since the last call: the
 * caller must then inspect all its gates. Only the worker's own thread may call this.
 */
bool lb_ring_consume(struct lb_sockmap_tables *k, uint32_t worker,
		     void (*fn)(void *arg, const struct lb_event *e), void *arg);

#endif
