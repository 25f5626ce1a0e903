/* SPDX-License-Identifier: MIT */
/*
 * Tells a silent backend from a client whose questions no server answers. The backend is to blame
 * if, several times in turn, it leaves a question open and another backend answers the same client.
 * A client that always gets the same backend sends single questions to another one for that.
 * Only rules with `passive_health` that count answers take part.
 */
#ifndef LB_UDP_SILENCE_H
#define LB_UDP_SILENCE_H

#include <stdbool.h>
#include <stdint.h>

struct lb_addr;
struct lb_rule;
struct lb_udp;
struct lb_udp_entry;

#define LB_UDP_SILENCES 1024u

/* The questions that a backend has left open since its last answer. */
struct lb_udp_silence {
	uint64_t backend;     /* its id */
	uint64_t answered_ns; /* of that answer */
	uint64_t turn_ns;     /* when <turns> last grew */
	uint32_t questions;
	uint32_t turns; /* questions with an answer of another backend between them */
};

/* A client of one rule that has had a question left open. */
struct lb_udp_asker {
	uint64_t key;
	uint64_t answered_ns; /* of its last answer from any backend */
	uint64_t avoids;      /* the id of a backend that its next flow passes; 0: none */
};

/* Both arrays are caches. A record that is displaced only delays the verdict. */
struct lb_udp_silences {
	struct lb_udp_silence backends[LB_UDP_SILENCES];
	struct lb_udp_asker clients[LB_UDP_SILENCES];
};

enum lb_udp_blame {
	LB_UDP_BLAME_UNKNOWN,
	LB_UDP_BLAME_SUSPECTED, /* the client should try another backend */
	LB_UDP_BLAME_BACKEND,
};

/* Notes that a question of <e> is open, and that its backend has answered no client since. */
enum lb_udp_blame lb_udp_silence_note(const struct lb_udp_entry *e);
/* Notes that the client of <e> has got an answer at <ns>. */
void lb_udp_silence_answered(const struct lb_udp_entry *e, uint64_t ns);
/* Returns the id of a backend that this new flow of <client> should pass; 0: there is none. */
uint64_t lb_udp_silence_take_suspect(struct lb_udp *u, const struct lb_rule *rule,
				     const struct lb_addr *client);

#endif
