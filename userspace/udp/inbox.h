/* SPDX-License-Identifier: MIT */
/*
 * What one shard has for another: mostly datagrams that it has read for the other's flows. Each
 * inbox has two queues, and each keeps its *messages* in the order in which they were posted.
 *
 * Questions can wait in their listeners, so their queue stays short. Nothing slows a backend down.
 * So answers have their own queue, which is handled in slices and drops what a flood brings.
 *
 * While a rule is held (lb_select_hold()), its questions are *set aside*, and other messages go on.
 */
#ifndef LB_UDP_INBOX_H
#define LB_UDP_INBOX_H

#include "loop/loop.h"
#include "udp/io.h"

struct lb_rule;
struct lb_udp;
struct lb_udp_aside;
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

struct lb_udp_inbox_message {
	struct lb_udp_inbox_message *next;
	/* Runs in the shard that gets the message. */
	void (*fn)(struct lb_udp *u, struct lb_udp_inbox_message *msg);
	struct lb_udp_message datagrams; /* its payload is valid until the shard's next flush */
	uint32_t entry;
	union {
		struct lb_udp_question question;
		struct lb_udp_error report;
		struct lb_udp_listener *listener;
	};
};

struct lb_udp_queue {
	struct lb_udp_inbox_message *taken; /* they come before <posted>; oldest first */
	/* Other threads write these members. Both are atomic. */
	char apart[64];
	struct lb_udp_inbox_message *posted; /* newest first */
	uint64_t weight;                     /* of the messages that are not handled yet */
	char apart_too[64];
};

struct lb_udp_inbox {
	struct lb_udp_inbox_message *handled; /* their payloads may be queued */
	struct lb_udp_aside *aside;           /* a list, with an item for each rule */
	uint64_t aside_weight;
	struct lb_timer retry;
	struct lb_task next_slice;
	uint32_t to_wake;              /* a bit for each shard that has messages from this one */
	struct lb_udp_queue questions; /* and the messages without a datagram */
	bool is_woken;                 /* atomic */
	struct lb_udp_queue answers;   /* and ICMP errors */
};

void lb_udp_inbox_init(struct lb_udp *u);
/* Frees the messages that are left. */
void lb_udp_inbox_fini(struct lb_udp *u);

/*
 * Posts a copy of <msg> and its payload to <to>, which the next flush of <from> wakes. False: there
 * is no memory, or the inbox is overfull.
 */
bool lb_udp_post(struct lb_udp *from, struct lb_udp *to, const struct lb_udp_inbox_message *msg);
/*
 * The same for what has come from the backend of msg->entry. False also if that flow floods <to>.
 */
bool lb_udp_post_answer(struct lb_udp *from, struct lb_udp *to,
			const struct lb_udp_inbox_message *msg);
void lb_udp_wake_others(struct lb_udp *u);
/* Handles all messages but the answers. No handler may call this. */
void lb_udp_inbox_run(struct lb_udp *u);
/* Handles a slice of the answers, and leaves the others to the next event-loop iterations. */
void lb_udp_inbox_run_answers(struct lb_udp *u);
/* Frees the messages that are handled. Nothing may be queued for sending. */
void lb_udp_inbox_tidy(struct lb_udp *u);

/* Whether a question of <rule> must be set aside: the rule is held, or earlier ones still wait. */
bool lb_udp_must_set_aside(struct lb_udp *u, const struct lb_rule *rule);
/*
 * Handles a copy of <msg> when <rule> is no longer held, or in a barrier. False: there is no room.
 */
bool lb_udp_set_aside(struct lb_udp *u, const struct lb_rule *rule,
		      const struct lb_udp_inbox_message *msg);

bool lb_udp_inbox_is_empty(const struct lb_udp *u);
/* Whether any inbox has answers for <entry>. */
bool lb_udp_inboxes_have_answers(const struct lb_udp *u, uint32_t entry);
/* Whether any shard is so far behind that further questions should wait in their sockets. */
bool lb_udp_inboxes_are_full(const struct lb_udp *u);

#endif
