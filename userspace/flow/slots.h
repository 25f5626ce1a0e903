/* SPDX-License-Identifier: MIT */
/*
 * What a flow holds: a slot in the connection limits of its client, its rule and its backend, and
 * its sticky client. All stores of flows take and give these back here. Only the choice of a
 * backend is their own: they set <backend> to what lb_select_take() or its queue has counted for
 * them.
 *
 * Any thread, but one at a time for a flow. Giving back what the flow does not hold is harmless.
 */
#ifndef LB_FLOW_SLOTS_H
#define LB_FLOW_SLOTS_H

#include "rule/rule.h"

struct lb_waiter;

/*
 * <rule> is the rule or SNI route whose backends serve the flow. <backend> and <sticky> are held.
 * Each of the three may be NULL. A flow that has <vacated> counts in no limit, but holds these
 * still.
 */
#define LB_FLOW_SLOTS_MEMBERS(rule)      \
	const struct lb_rule *rule;      \
	struct lb_backend *backend;      \
	struct lb_sticky_client *sticky; \
	bool has_client_slot, has_rule_slot, vacated

struct lb_flow_slots {
	LB_FLOW_SLOTS_MEMBERS(rule);
};

/* Embeds <slots> like Linux's struct_group(): flow->backend is flow->slots.backend. */
#define LB_FLOW_SLOTS(rule)                          \
	union {                                      \
		struct lb_flow_slots slots;          \
		struct {                             \
			LB_FLOW_SLOTS_MEMBERS(rule); \
		};                                   \
	}

/* --- a new flow. False: the limit refuses it. ------------------------------------------------- */

bool lb_slots_take_client(struct lb_flow_slots *s, const struct lb_addr *client, uint64_t now_ns);
bool lb_slots_take_rule(struct lb_flow_slots *s);
/* Ends the lb_rule_limit_wait() of <w>, with the slot that it may have got. */
bool lb_slots_end_wait(struct lb_flow_slots *s, struct lb_waiter *w);
/* Holds the sticky client once, if the rule has such. One that is new gets <has>, or none. */
void lb_slots_hold_sticky(struct lb_flow_slots *s, const struct lb_addr *client,
			  const struct lb_backend *has);

/* --- a flow that exists already, so that no limit refuses it ---------------------------------- */

/* Counts a new or vacated flow for s->rule and for <backend>, which is borrowed or NULL. */
void lb_slots_adopt(struct lb_flow_slots *s, struct lb_backend *backend);
/* Counts the flow for its client, unless it has vacated or is counted. */
void lb_slots_adopt_client(struct lb_flow_slots *s, const struct lb_addr *client);
/* The same for the flow in <entry> of the path `nat`, which the kernel may have counted so far. */
void lb_slots_inherit_client(struct lb_flow_slots *s, const struct lb_addr *client, uint32_t entry);
/* Adopts a flow of another daemon in all limits, and holds its sticky client. */
void lb_slots_adopt_all(struct lb_flow_slots *s, struct lb_backend *backend,
			const struct lb_addr *client);

/* --- moving and giving back. <s> keeps its rule. ---------------------------------------------- */

/* Returns all that <s> has held. */
struct lb_flow_slots lb_slots_move(struct lb_flow_slots *s);
/* Returns the slots in the limits, and leaves <s> vacated. */
struct lb_flow_slots lb_slots_split(struct lb_flow_slots *s);
/* Gives back the slots in the limits, because both peers have closed. */
void lb_slots_vacate(struct lb_flow_slots *s, const struct lb_addr *client);
void lb_slots_release_client(struct lb_flow_slots *s, const struct lb_addr *client);
void lb_slots_release_backend(struct lb_flow_slots *s);
/* Gives back everything. With <client> NULL, the client's slot stays taken. */
void lb_slots_release(struct lb_flow_slots *s, const struct lb_addr *client);

#endif
