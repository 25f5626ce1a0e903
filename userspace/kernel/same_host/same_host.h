/* SPDX-License-Identifier: MIT */
/*
 * The kernel side of same_host_bypass: two programs, their tables, and where they are attached. See
 * include/lb/same_host.h.
 *
 * Life cycle: the main thread calls lb_same_host_open() once. It then changes the endpoints with
 * lb_same_host_begin_change() and the functions below it, at the start and at reloads. It calls
 * lb_same_host_close() once, after every worker has ended. Sockets that the programs watch at that
 * time stay watched until they are closed, and the kernel keeps the tables as long. So no bytes are
 * lost that these sockets have yet to read.
 */
#ifndef LB_KERNEL_SAME_HOST_SAME_HOST_H
#define LB_KERNEL_SAME_HOST_SAME_HOST_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>
#include <stdio.h>

#include <lb/same_host.h>

#include "base/addr.h"

struct lb_same_host;

struct lb_same_host_opts {
	const char *instance; /* NULL: the default */
	uint32_t sockets;     /* maximum number of sockets that are watched at a time */
	uint32_t endpoints;   /* maximum number of endpoints */
};

struct lb_same_host_report {
	char detail[256];   /* one sentence that says why it is not in service */
	char cgroup[128];   /* directory of the control group that the program is attached to */
	char pin_note[192]; /* why there are no pins, "" otherwise */
};

/*
 * 0 with *ret set: from now on the programs watch connections of added endpoints. Otherwise -errno,
 * *ret untouched, report->detail says why and nothing stays behind. The report is always filled in.
 * This process holds the BPF link that attaches the program to the control group. However the
 * process ends, the program is then detached.
 */
int lb_same_host_open(struct lb_same_host **ret, const struct lb_same_host_opts *opts,
		      struct lb_same_host_report *report);
/*
 * Tests whether programs on this host find every byte of a bypassed connection (selftest.h).
 * Called before the first endpoint is named. 0; -EOPNOTSUPP when this kernel hides some bytes, or
 * -errno, with a sentence in report->detail.
 */
int lb_same_host_try(struct lb_same_host *h, struct lb_same_host_report *report);
/* Returns why programs would miss bytes, as the last self-test has found; NULL: they would not. */
const char *lb_same_host_hides(const struct lb_same_host *h);
/* NULL is fine. */
void lb_same_host_close(struct lb_same_host *h);

/*
 * lb_same_host_hand_over() leaves new connections and the pins to another daemon of this instance,
 * which has programs and pins of its own. Connections that are watched already stay watched.
 * lb_same_host_take() is the way back: 0 or -errno. NULL is fine for both.
 */
void lb_same_host_hand_over(struct lb_same_host *h);
int lb_same_host_take(struct lb_same_host *h, const char *instance);

/*
 * Changes the endpoints. The caller names all of them between lb_same_host_begin_change() and
 * lb_same_host_commit(), which makes the programs watch new connections of these endpoints, and of
 * no others. lb_same_host_covers() knows an endpoint before the programs do. It forgets those that
 * were not named again only at lb_same_host_forget(): when no connection that was watched at the
 * commit still waits to be accepted.
 *
 * lb_same_host_name() takes the address of a listener or backend. It returns 0, also when the
 * endpoint was named before; -ENOSPC, or -ENOMEM. lb_same_host_commit() returns 0 or -errno; the
 * endpoints that failed are then no longer named.
 */
void lb_same_host_begin_change(struct lb_same_host *h);
int lb_same_host_name(struct lb_same_host *h, const struct lb_addr *endpoint);
/*
 * Says that a listener on the single address <addr> takes its connections from a listener on all
 * addresses, so that the bypass of one does not hold for the other. Call it after the last
 * lb_same_host_name(). Returns 0, -ENOSPC or -ENOMEM.
 */
int lb_same_host_set_apart(struct lb_same_host *h, const struct lb_addr *addr);
int lb_same_host_commit(struct lb_same_host *h);
void lb_same_host_forget(struct lb_same_host *h);
/* When the last commit was, by lb_clock_ms(); 0: all endpoints that it removed are forgotten. */
uint64_t lb_same_host_changed_ms(const struct lb_same_host *h);
/*
 * Whether connections to <endpoint> may be bypassed: it was named, or an endpoint that overlaps
 * with it, such as 0.0.0.0 with the same port. Any thread.
 */
bool lb_same_host_covers(struct lb_same_host *h, const struct lb_addr *endpoint);
/* The same for a listener, which gets no connections of the addresses that are set apart. */
bool lb_same_host_covers_listener(struct lb_same_host *h, const struct lb_addr *addr);

/* The counter's sum over all CPUs. Any thread. */
uint64_t lb_same_host_count(const struct lb_same_host *h, enum lb_same_host_counter which);
const char *lb_same_host_counter_word(enum lb_same_host_counter which);

/*
 * Finds the first cgroup2 file system in <mounts>, which has the format of /proc/self/mounts. 0 or
 * -ENOENT. Pure.
 */
int lb_same_host_find_cgroup(FILE *mounts, char *ret, size_t size);

#endif
