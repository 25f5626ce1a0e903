/* SPDX-License-Identifier: MIT */
/*
 * Ends the connections of health checks without a reset, which many servers log as an error. The
 * check has its result by then, and does not wait for this.
 *
 * A hang-up sends TLS close_notify and FIN, and reads until the backend has closed too: closing a
 * socket with unread data would send a reset, and so would data that arrives later. It reads up to
 * 1 MiB, for 10 s at most. If too many hang-ups are under way, the oldest one is cut short.
 *
 * A connection that still awaits the backend's greeting by then is reset after all. It probably is
 * in the backlog of a frozen server. MySQL would later count it as a client that has left in the
 * middle of its login. After a reset, the server cannot even learn the client's address.
 *
 * The loop's thread only.
 */
#ifndef LB_BACKEND_CHECK_HANG_UP_H
#define LB_BACKEND_CHECK_HANG_UP_H

#include "loop/loop.h"

#define LB_HANG_UP_WATCH_MS 120000u

struct lb_health_check_config;
struct lb_login_rest;
struct lb_backend_tls;
struct ssl_st;

struct lb_hang_ups {
	struct lb_loop *loop;
	uint32_t wanted;    /* lb_hang_ups_wanted() of all backends; the owner adds them up */
	struct lb_list all; /* the oldest one first */
	uint32_t count;
	uint64_t numbers; /* that have been given out */
};

/* What a check leaves behind. */
struct lb_check_connection {
	int fd;
	struct ssl_st *ssl; /* without an error; its handshake is complete, or part of <login> */
	struct lb_backend_tls *tls;  /* the context of <ssl> */
	struct lb_login_rest *login; /* to be completed first (check/login_rest.h); may be NULL */
	bool answered;               /* the check has not been given up before its verdict */
	bool awaits_greeting;        /* it has been given up before either side has said anything */
	bool is_watched;    /* it lasts up to LB_HANG_UP_WATCH_MS, if the host answers keepalives */
	bool server_closes; /* the backend gets a moment to close first */
};

/* Returns for how many hang-ups a backend with such checks needs room. */
uint32_t lb_hang_ups_wanted(const struct lb_health_check_config *config);
/* Returns how many of the <wanted> hang-ups may be under way. Each uses one descriptor. */
uint32_t lb_hang_ups_most(uint64_t wanted);

void lb_hang_ups_init(struct lb_hang_ups *set, struct lb_loop *loop);
/*
 * Takes over c->fd, c->ssl and c->login. Without memory, it closes them at once. Returns a number
 * for lb_hang_up_goes_on(), never 0.
 */
uint64_t lb_hang_up(struct lb_hang_ups *set, const struct lb_check_connection *c);
/* Whether the hang-up with <number> still waits for the backend. */
bool lb_hang_up_goes_on(const struct lb_hang_ups *set, uint64_t number);
/* Completes all hang-ups. Blocks for up to a second. The loop must not run any more. */
void lb_hang_ups_fini(struct lb_hang_ups *set);

#endif
