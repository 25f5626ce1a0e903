/* SPDX-License-Identifier: MIT */
/*
 * Judges whether a backend with `source: client` routes its answers through this host: whether it
 * has a way back. Without one it looks dead to clients, while its checks pass.
 *
 * A client that has waited for a while becomes a SUSPECT. Rounds of probes follow
 * (tcp/session/way_back_probes.h). In each, one connect leaves from our own address and one from
 * the suspect's. A dead, slow or lossy backend treats both alike. So the verdict needs
 * LB_WAY_BACK_ROUNDS in a row in which only ours is answered.
 *
 * The fault may be the client's: it may be on the backend's network, or its address may be forged.
 * So the address of a WITNESS is probed too, usually a client that has worked before.
 *
 *   verdict   when                                   who avoids the backend      until
 *   CLIENT    the suspect is a neighbour of the      this client                 some seconds have
 *             backend, or another client is answered                             passed
 *   BACKEND   otherwise                              all that keep their address one is answered
 *
 * A client still tries a backend that it avoids if it has no other.
 *
 * This file knows no descriptor and no clock. Any thread.
 */
#ifndef LB_BACKEND_SOURCE_WAY_BACK_H
#define LB_BACKEND_SOURCE_WAY_BACK_H

#include "backend/source/origin.h"

/* With 10 % of the handshakes lost, chance wins so many rounds for 5 in 10^9 suspects. */
#define LB_WAY_BACK_ROUNDS   8u
#define LB_WAY_BACK_SUSPECTS 4u  /* that are probed at a time; others ask again */
#define LB_WAY_BACK_CLIENTS  32u /* verdicts CLIENT that are kept; a new one replaces the oldest */
#define LB_WAY_BACK_AVOID_MS 10000u

enum lb_way_back_verdict { LB_WAY_BACK_OPEN = 0, LB_WAY_BACK_CLIENT, LB_WAY_BACK_BACKEND };

enum lb_way_back_answer {
	LB_WAY_BACK_SILENCE = 0,
	LB_WAY_BACK_ACCEPTED,
	LB_WAY_BACK_ERROR, /* a reset, an ICMP message, or a failure of this host */
};

struct lb_suspect {
	struct lb_origin client;  /* hash 0: this slot is free */
	struct lb_origin witness; /* hash 0: there is none */
	bool neighbour;           /* the client is on the backend's network */
	bool alone;               /* another client has been answered meanwhile */
	bool cleared;             /* the client has been answered meanwhile */
	uint32_t rounds;          /* in which only our own address was answered */
};

/* Two clients that were answered lately, the latest first. All zero: none. */
struct lb_witnesses {
	pthread_mutex_t lock;
	struct lb_origin all[2]; /* their hashes are atomic */
	uint64_t noted_ms;       /* atomic */
};

/* All zero, with locks that are initialised: nothing is known. */
struct lb_way_back {
	pthread_mutex_t lock;
	struct lb_suspect suspects[LB_WAY_BACK_SUSPECTS];
	struct lb_origin missed; /* the client of the verdict BACKEND */
	struct {
		uint64_t hash; /* atomic; 0: this slot is free */
		uint64_t until_ms;
	} clients[LB_WAY_BACK_CLIENTS];
	struct lb_witnesses witnesses;
	/* The members below are atomic. */
	bool probed;          /* a worker runs the rounds; false: no suspect and no verdict */
	bool missing;         /* the verdict BACKEND holds */
	uint64_t answered_ms; /* when a probe from our own address was last accepted */
	uint64_t told_ms[2];  /* when the log last told of a verdict CLIENT; [1]: of a neighbour */
	uint64_t masquerade_ms; /* when conntrack was last asked about a connection */
	uint64_t masqueraded;   /* hash of the client whose address was last found rewritten */
	uint64_t masqueraded_ms;
	uint64_t redirects_ms; /* when the kernel was last asked whether it sends redirects */
};

void lb_way_back_init(struct lb_way_back *w);
/* Drops all suspects and verdicts. */
void lb_way_back_forget(struct lb_way_back *w);

/* Returns the verdict that holds for <client>, its own first. Takes no lock. */
enum lb_way_back_verdict lb_way_back_verdict(const struct lb_way_back *w,
					     const struct lb_origin *client);
/* Adds <suspect> if it is new and there is room. True: the caller must begin the rounds. */
bool lb_way_back_suspect(struct lb_way_back *w, const struct lb_suspect *suspect);
/*
 * The backend has accepted a connect from <client>. A <neighbour> proves nothing about other
 * clients. Returns true if this ends the verdict BACKEND. Takes no lock while all is well.
 */
bool lb_way_back_worked(struct lb_way_back *w, const struct lb_origin *client, bool neighbour);

/* Whether the verdict BACKEND holds. Then *ret is its client. */
bool lb_way_back_missed(struct lb_way_back *w, struct lb_origin *ret);
/* Takes over that verdict from the previous daemon. True: the caller must begin the rounds. */
bool lb_way_back_inherit(struct lb_way_back *w, const struct lb_origin *missed);

/* --- for the worker that runs the rounds ------------------------------------------------------ */

/* What a round has to probe. */
struct lb_way_back_work {
	struct lb_suspect suspects[LB_WAY_BACK_SUSPECTS];
	uint32_t count;          /* slots that are in use */
	struct lb_origin missed; /* hash 0: the verdict BACKEND does not hold */
};

/*
 * Drops verdicts that are too old, and fills in <ret>. False: neither a suspect nor a verdict is
 * left, and the caller must end the rounds.
 */
bool lb_way_back_next(struct lb_way_back *w, uint64_t now_ms, struct lb_way_back_work *ret);
/*
 * Counts a round in which our own address was accepted, and the suspect in <slot> got <answer>.
 * Returns the verdict if that is new.
 */
enum lb_way_back_verdict lb_way_back_judge(struct lb_way_back *w, uint32_t slot,
					   enum lb_way_back_answer answer, uint64_t now_ms);

/* --- witnesses -------------------------------------------------------------------------------- */

/* Notes that <client> was answered. Takes the lock about once a second. */
void lb_witnesses_note(struct lb_witnesses *w, const struct lb_origin *client, uint64_t now_ms);
/* Copies both witnesses. One that is missing has the hash 0. */
void lb_witnesses_read(struct lb_witnesses *w, struct lb_origin ret[2]);

#endif
