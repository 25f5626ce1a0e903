/* SPDX-License-Identifier: MIT */
/*
 * Runs the rounds of probes that backend/source/way_back.h judges. The worker that has the first
 * suspect of a backend runs them for all workers, until neither a suspect nor a verdict is left.
 * While a backend has no way back, rounds with the addresses of recent clients find out when it has
 * one.
 *
 * A probe resets its connection in place of the handshake's last ACK, so the backend's program
 * never sees it. The worker's thread only.
 */
#ifndef LB_TCP_SESSION_WAY_BACK_PROBES_H
#define LB_TCP_SESSION_WAY_BACK_PROBES_H

#include "backend/source/way_back.h"
#include "base/list.h"

struct lb_flow_env;
struct lb_rule;

/* What a worker has of them. */
struct lb_way_back_probes {
	struct lb_list backends; /* those that it probes */
	uint32_t sockets;        /* that their rounds have open */
};

/* Has the way back from <b>, a backend of <served_by>, probed for <suspect>. */
void lb_way_back_probe(struct lb_flow_env *env, const struct lb_rule *served_by,
		       struct lb_backend *b, const struct lb_suspect *suspect);
/* The previous daemon has found no way back from <b> to <client>. Goes on with its probes. */
void lb_way_back_resume(struct lb_flow_env *env, const struct lb_rule *served_by,
			struct lb_backend *b, const struct lb_addr *client);
/* <b> has accepted a connect from the address of <client>. */
void lb_way_back_note_answer(const struct lb_rule *served_by, struct lb_backend *b,
			     const struct lb_origin *client, uint64_t now_ns);
/* Returns another client than <client> that has worked lately. Its hash is 0 if there is none. */
struct lb_origin lb_way_back_find_witness(struct lb_backend *b, const struct lb_origin *client,
					  uint64_t now_ns);

/* Ends all rounds of the worker, whose loop does not run any more. Does not touch the backends. */
void lb_way_back_probes_fini(struct lb_flow_env *env);

#endif
