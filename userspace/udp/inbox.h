/* SPDX-License-Identifier: MIT */
/*
 * What one shard has for another: mostly datagrams that it has read for the other's flows. Each
 * shard handles the *letters* in its inbox in the order in which they were posted.
 */
#ifndef LB_UDP_INBOX_H
#define LB_UDP_INBOX_H

#include "loop/loop.h"
#include "udp/io.h"

struct lb_udp;
struct lb_udp_lane;
struct lb_udp_listener;

/* What goes with a client's datagram on its way to a flow. */
struct lb_udp_question {
	struct lb_udp_listener *listener;
	struct lb_udp_lane *lane; /* NULL: there is only one shard */
	/* What a shard that had no room for the flow has already done. */
	uint64_t selected; /* lb_select_ask.selected */
	bool has_paid;     /* the token of `rate_limit` */
};

struct lb_udp_letter {
	struct lb_udp_letter *next;
	/* Runs in the shard that gets the letter. False: it must wait, as must all later ones. */
	bool (*fn)(struct lb_udp *u, struct lb_udp_letter *l);
	struct lb_udp_message message; /* its payload is valid until the shard's next flush */
	union {
		struct lb_udp_question question;
		struct lb_udp_error report;
		struct lb_udp_listener *listener;
		uint32_t entry;
	};
};

struct lb_udp_inbox {
	struct lb_udp_letter *taken;   /* they come before <posted>; oldest first */
	struct lb_udp_letter *handled; /* their payloads may be queued */
	struct lb_timer retry;
	uint32_t to_wake; /* a bit for each shard that has letters from this one */
	/* Other threads write these members. All are atomic. */
	char apart[64];
	struct lb_udp_letter *posted; /* newest first */
	uint64_t weight;              /* of the letters that are not handled yet */
	bool is_woken;
	char apart_too[64];
};

void lb_udp_inbox_init(struct lb_udp *u);
/* Frees the letters that are left. */
void lb_udp_inbox_fini(struct lb_udp *u);

/*
 * Posts a copy of <l> and its payload to <to>, which the next flush of <from> wakes. False: there
 * is no memory, or the inbox is overfull.
 */
bool lb_udp_post(struct lb_udp *from, struct lb_udp *to, const struct lb_udp_letter *l);
void lb_udp_wake_others(struct lb_udp *u);
/* Handles the letters that have come. False: some have to wait. No handler may call this. */
bool lb_udp_inbox_run(struct lb_udp *u);
/* Frees the letters that are handled. Nothing may be queued for sending. */
void lb_udp_inbox_tidy(struct lb_udp *u);

/* These two are for any shard's thread. */
bool lb_udp_inbox_is_empty(const struct lb_udp *u);
/* Whether any shard is so far behind that further questions should wait in their sockets. */
bool lb_udp_inboxes_are_full(const struct lb_udp *u);

#endif
