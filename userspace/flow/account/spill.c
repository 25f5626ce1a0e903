/* SPDX-License-Identifier: MIT */
/* See spill.h. */
#include "flow/account/spill.h"

#include <stdlib.h>
#include <string.h>

struct lb_spill_piece {
	struct lb_spill_piece *next;
	size_t len, lines;
	char text[];
};

/* Returns the last piece, which may be new, with room for <bytes>. NULL: there is none. */
static struct lb_spill_piece *spill_make_room(struct lb_spill *s, size_t bytes)
{
	struct lb_spill_piece *p;

	if (s->first && s->last->len + bytes <= LB_SPILL_PIECE_BYTES)
		return s->last;
	p = *s->spare > 0 ? malloc(sizeof(*p) + LB_SPILL_PIECE_BYTES) : NULL;
	if (!p)
		return NULL;
	*p = (struct lb_spill_piece){0};
	if (s->first)
		s->last->next = p;
	else
		s->first = p;
	s->last = p;
	atomic_fetch_sub(s->spare, 1);
	return p;
}

bool lb_spill_add(struct lb_spill *s, const char *line, size_t len)
{
	struct lb_spill_piece *p;
	bool added = false;

	pthread_mutex_lock(&s->lock);
	p = spill_make_room(s, len + 1);
	if (p) {
		memcpy(p->text + p->len, line, len);
		p->text[p->len + len] = '\n';
		p->len += len + 1;
		p->lines++;
		s->lines++;
		added = true;
	}
	pthread_mutex_unlock(&s->lock);
	return added;
}

size_t lb_spill_take(struct lb_spill *s, char to[LB_SPILL_PIECE_BYTES])
{
	struct lb_spill_piece *p;
	size_t len;

	pthread_mutex_lock(&s->lock);
	p = s->first;
	s->first = p->next;
	atomic_fetch_add(s->spare, 1);
	s->lines -= p->lines;
	pthread_mutex_unlock(&s->lock);
	len = p->len;
	memcpy(to, p->text, len);
	free(p);
	return len;
}

void lb_spill_fini(struct lb_spill *s)
{
	while (s->first) {
		struct lb_spill_piece *p = s->first;

		s->first = p->next;
		free(p);
	}
	pthread_mutex_destroy(&s->lock);
}
