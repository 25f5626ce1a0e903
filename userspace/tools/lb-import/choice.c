/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/choice.h"

static struct lb_choice *choice_new(const struct lb_stmt *from, struct lb_when when,
				    const void *value)
{
	struct lb_choice *c = lb_job_new(from->job, struct lb_choice);

	lb_job_spend(from->job, 32);
	*c = (struct lb_choice){when, value, from};
	return c;
}

const struct lb_choice *lb_choice_always(const struct lb_stmt *from, const void *value)
{
	return choice_new(from, (struct lb_when){0}, value);
}

const struct lb_choice *lb_choice_case(const struct lb_stmt *from, struct lb_when when,
				       const void *value, const struct lb_choice *otherwise)
{
	struct lb_choice *c = choice_new(from, when, value);

	if (!lb_when_overlaps(from->job, &when, &when))
		return otherwise;
	c->next = lb_when_is_all(&when) ? NULL : otherwise;
	return c;
}

const struct lb_choice *lb_choice_then(const struct lb_choice *choice,
				       const struct lb_choice *(*then)(void *context,
								       const struct lb_choice *c),
				       void *context)
{
	struct lb_job *job = choice->from->job;
	const struct lb_choice *first = NULL, **end = &first;

	for (; choice->next; choice = choice->next)
		lb_choice_each (inner, then(context, choice)) {
			bool covers = lb_when_covers(job, &inner->when, &choice->when);
			struct lb_choice *c;

			if (!covers && !lb_when_overlaps(job, &choice->when, &inner->when))
				continue;
			c = choice_new(inner->value ? inner->from : choice->from,
				       covers ? choice->when
					      : lb_when_both(job, &choice->when, &inner->when),
				       inner->value);
			/* A remark about a rough case belongs where it has become so. */
			if (c->when.is_rough)
				c->from = inner->when.is_rough ? inner->from : choice->from;
			*end = c;
			end = &c->next;
			if (covers)
				break;
		}
	*end = then(context, choice);
	return first;
}

static bool choice_is_hidden(struct lb_job *job, const struct lb_array *earlier,
			     const struct lb_when *when)
{
	for (size_t i = 0; i < earlier->count; i++)
		if (lb_when_covers(job, &((struct lb_choice *)earlier->at[i])->when, when))
			return true;
	return false;
}

/* Whether <later> gives the same value to all clients of <c> that no <earlier> case takes. */
static bool choice_is_needless(const struct lb_array *earlier, const struct lb_choice *c,
			       const struct lb_choice *later)
{
	struct lb_job *job = c->from->job;

	lb_choice_each (other, later) {
		struct lb_when both;

		if (other->value == c->value && lb_when_covers(job, &other->when, &c->when))
			return true;
		if (other->value == c->value || !lb_when_overlaps(job, &other->when, &c->when))
			continue;
		both = lb_when_both(job, &c->when, &other->when);
		if (!other->next || !choice_is_hidden(job, earlier, &both))
			break;
	}
	return false;
}

const struct lb_choice *lb_choice_simplify(const struct lb_choice *choice)
{
	struct lb_job *job = choice->from->job;
	unsigned int left = LB_WHEN_SENDS_ANY; /* what the clients that come so far may send */
	struct lb_array reached = {0};
	const struct lb_choice *c;

	for (c = choice;; c = c->next) {
		struct lb_when rest = c->when;

		rest.never_sends = 0;
		if (lb_when_is_all(&rest) && !(left & c->when.never_sends))
			break;
		if ((left & ~c->when.never_sends) && !choice_is_hidden(job, &reached, &c->when))
			lb_job_push(job, &reached, c);
		if (lb_when_is_all(&rest))
			left &= c->when.never_sends;
	}
	choice = lb_choice_always(c->from, c->value);
	while (reached.count) {
		c = reached.at[--reached.count];
		if (!choice_is_needless(&reached, c, choice))
			choice = lb_choice_case(c->from, c->when, c->value, choice);
	}
	return choice;
}

static const char choice_holds;

const struct lb_choice *lb_choice_truth(const struct lb_stmt *from, bool holds)
{
	return lb_choice_always(from, holds ? &choice_holds : NULL);
}

const struct lb_choice *lb_choice_test(const struct lb_stmt *from, struct lb_when when)
{
	return lb_choice_case(from, when, &choice_holds, lb_choice_truth(from, false));
}

static const struct lb_choice *choice_branch(void *context, const struct lb_choice *c)
{
	const struct lb_choice **no_and_yes = context;

	return no_and_yes[c->value != NULL];
}

const struct lb_choice *lb_choice_if(const struct lb_choice *condition, const struct lb_choice *yes,
				     const struct lb_choice *no)
{
	const struct lb_choice *branches[] = {no, yes};
	const struct lb_choice *result = lb_choice_then(condition, choice_branch, branches);

	/* Only a copied list can multiply. A long row of plain rules stays cheap. */
	for (; condition->next; condition = condition->next)
		if (choice_branch(branches, condition)->next)
			return lb_choice_simplify(result);
	return result;
}

bool lb_choice_clients(const struct lb_choice *condition, struct lb_clients *ret)
{
	struct lb_job *job = condition->from->job;
	struct lb_clients holds = {0}, fails = {0};

	lb_choice_each (c, condition) {
		struct lb_clients set = c->next ? c->when.clients : lb_clients_all(job);

		if (!lb_when_is_of_clients(&c->when))
			return false;
		lb_clients_join(job, c->value ? &holds : &fails,
				lb_clients_without(job, set, c->value ? fails : holds));
	}
	*ret = lb_clients_tidy(job, holds);
	return true;
}

const struct lb_choice *lb_choice_reads_data(const struct lb_choice *choice)
{
	lb_choice_each (c, choice)
		if (c->when.never_sends)
			return c;
	return NULL;
}
