/* SPDX-License-Identifier: MIT */
/*
 * Decides when a timer is due. Hashed by the digits of the due time (Varghese and Lauck's scheme 7,
 * without overflow counters: levels are chosen by the highest digit that differs from the time).
 * Must never call a timer's function, read a clock or allocate.
 */
#include "loop/wheel.h"

#include "base/cleanup.h"

#define DIGIT_BITS 6
#define TOP        (LB_WHEEL_LEVELS - 1)
#define FEW_TIMERS 4

/* Distance to the last slot of the top level: one slot further is the slot of now_ms again. */
#define HORIZON_MS ((uint64_t)(LB_WHEEL_SLOTS - 1) << (DIGIT_BITS * TOP))

_Static_assert(1u << DIGIT_BITS == LB_WHEEL_SLOTS, "a slot per digit value");
_Static_assert(LB_WHEEL_SLOTS == 64, "a bitmap of one word");

void lb_wheel_init(struct lb_wheel *w, uint64_t now_ms)
{
	w->now_ms = now_ms;
	for (size_t i = 0; i < LB_ARRAY_SIZE(w->occupied); i++)
		w->occupied[i] = 0;
	for (size_t i = 0; i < LB_ARRAY_SIZE(w->slots); i++)
		lb_list_init(&w->slots[i]);
	lb_list_init(&w->due);
}

static unsigned wheel_digit(uint64_t ms, unsigned level)
{
	return (unsigned)(ms >> (DIGIT_BITS * level)) % LB_WHEEL_SLOTS;
}

/*
 * The level for a due time at most HORIZON_MS ahead. The top level is a ring, so due times that
 * differ in a higher digit are in it too.
 */
static unsigned wheel_level_of(const struct lb_wheel *w, uint64_t due_ms)
{
	uint64_t differs = due_ms ^ w->now_ms;
	unsigned level;

	if (!differs)
		return 0;
	level = (unsigned)(63 - __builtin_clzll(differs)) / DIGIT_BITS;
	return level < TOP ? level : TOP;
}

/* Puts an unlinked timer, due now or later, into its slot. */
static void wheel_insert(struct lb_wheel *w, struct lb_timer *t)
{
	uint64_t ahead = t->due_ms - w->now_ms;
	uint64_t at = ahead < HORIZON_MS ? t->due_ms : w->now_ms + HORIZON_MS;
	unsigned level = wheel_level_of(w, at), slot = wheel_digit(at, level);

	lb_list_append(&w->slots[level * LB_WHEEL_SLOTS + slot], &t->node);
	w->occupied[level] |= 1ull << slot;
}

static void wheel_clear_occupied(struct lb_wheel *w, size_t index)
{
	w->occupied[index / LB_WHEEL_SLOTS] &= ~(1ull << (index % LB_WHEEL_SLOTS));
}

/* Unlinks an armed timer from its slot, or from w->due, and keeps W2. */
static void wheel_unlink_timer(struct lb_wheel *w, struct lb_timer *t)
{
	struct lb_list *neighbour = t->node.next;

	lb_list_remove(&t->node);
	/*
	 * If the neighbour is alone now, it is the head of the slot's list: the slot is empty (W2).
	 */
	if (lb_list_empty(neighbour) && neighbour != &w->due)
		wheel_clear_occupied(w, (size_t)(neighbour - w->slots));
}

void lb_wheel_start(struct lb_wheel *w, struct lb_timer *t, uint64_t due_ms)
{
	if (due_ms < w->now_ms)
		due_ms = w->now_ms;
	/*
	 * W1 allows the timer to stay in its slot. That saves access to the cache lines of four
	 * neighbours: an idle timer is pushed back with every burst of its flow. Expired timers
	 * (those of w->due) are never due in the future, so this one is in a slot.
	 */
	if (t->armed && t->due_ms > w->now_ms && due_ms >= t->due_ms) {
		t->due_ms = due_ms;
		return;
	}
	if (t->armed)
		wheel_unlink_timer(w, t);
	t->armed = true;
	t->due_ms = due_ms;
	wheel_insert(w, t);
}

void lb_wheel_stop(struct lb_wheel *w, struct lb_timer *t)
{
	if (!t->armed)
		return;
	wheel_unlink_timer(w, t);
	t->armed = false;
}

/* Finds the occupied slot that begins first. False, outputs untouched: there is none. */
static bool wheel_next_slot(const struct lb_wheel *w, size_t *ret_index, uint64_t *ret_ms)
{
	for (unsigned level = 0; level < LB_WHEEL_LEVELS; level++) {
		uint64_t bits = w->occupied[level], turned;
		unsigned here = wheel_digit(w->now_ms, level), ahead, shift = DIGIT_BITS * level;

		if (!bits)
			continue;
		/*
		 * Rotated so that bit 0 is the slot of now_ms. By W3 all other slots are ahead of
		 * it.
		 */
		turned = bits >> here | bits << (-here % 64);
		ahead = (unsigned)__builtin_ctzll(turned);
		*ret_index = level * LB_WHEEL_SLOTS + (here + ahead) % LB_WHEEL_SLOTS;
		*ret_ms = ((w->now_ms >> shift) + ahead) << shift;
		return true;
	}
	return false;
}

/* The time of the slot has come (= now_ms): its timers are due or move to a lower level. */
static void wheel_empty_slot(struct lb_wheel *w, size_t index)
{
	struct lb_list moved;

	lb_list_init(&moved);
	lb_list_splice(&moved, &w->slots[index]);
	wheel_clear_occupied(w, index);
	while (!lb_list_empty(&moved)) {
		struct lb_timer *t = lb_container_of(moved.next, struct lb_timer, node);

		lb_list_remove(&t->node);
		if (t->due_ms <= w->now_ms)
			lb_list_append(&w->due, &t->node);
		else
			wheel_insert(w, t);
	}
}

void lb_wheel_advance(struct lb_wheel *w, uint64_t now_ms)
{
	uint64_t at;
	size_t index;

	if (now_ms < w->now_ms)
		now_ms = w->now_ms;
	/*
	 * The slots are emptied in time order, so that w->due is sorted and W3 holds at each step.
	 */
	while (wheel_next_slot(w, &index, &at) && at <= now_ms) {
		w->now_ms = at;
		wheel_empty_slot(w, index);
	}
	/*
	 * No slot begins before or at <now_ms> any more, so no digit that chose a level has
	 * changed: every timer still lies where it belongs.
	 */
	w->now_ms = now_ms;
}

struct lb_timer *lb_wheel_pop(struct lb_wheel *w)
{
	struct lb_timer *t;

	if (lb_list_empty(&w->due))
		return NULL;
	t = lb_container_of(w->due.next, struct lb_timer, node);
	lb_list_remove(&t->node);
	t->armed = false;
	return t;
}

/*
 * When the slot that begins <at> needs the loop. An idle loop has few timers, and need not wake up
 * only to move one of them to a lower level.
 */
static uint64_t wheel_slot_due_ms(const struct lb_wheel *w, size_t index, uint64_t at)
{
	uint64_t due_ms = at + (1ull << DIGIT_BITS * (index / LB_WHEEL_SLOTS));
	unsigned count = 0;

	lb_list_for_each (node, &w->slots[index]) {
		const struct lb_timer *t = lb_container_of(node, struct lb_timer, node);

		if (++count > FEW_TIMERS)
			return at;
		if (t->due_ms < due_ms)
			due_ms = t->due_ms;
	}
	return due_ms;
}

uint64_t lb_wheel_next_ms(const struct lb_wheel *w)
{
	uint64_t at;
	size_t index;

	if (!lb_list_empty(&w->due))
		return w->now_ms;
	return wheel_next_slot(w, &index, &at) ? wheel_slot_due_ms(w, index, at) : LB_WHEEL_NEVER;
}

void lb_wheel_check(const struct lb_wheel *w)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(w->slots); i++)
		lb_list_for_each (node, &w->slots[i])
			lb_list_check(node);
}
