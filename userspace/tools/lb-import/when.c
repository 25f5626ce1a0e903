/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/when.h"

#include <string.h>

#include "tools/lb-import/patterns.h"

struct lb_when lb_when_sends(unsigned int kinds)
{
	return (struct lb_when){.never_sends = LB_WHEN_SENDS_ANY & ~kinds};
}

struct lb_when lb_when_clients(struct lb_job *job, struct lb_clients clients)
{
	return (struct lb_when){.has_clients = true, .clients = lb_clients_tidy(job, clients)};
}

bool lb_when_is_of_clients(const struct lb_when *m)
{
	return !m->never_sends && !m->names.count && !m->alpn.count && !m->bytes.count &&
	       !m->is_rough;
}

bool lb_when_is_all(const struct lb_when *m)
{
	return !m->has_clients && lb_when_is_of_clients(m);
}

static bool when_any(struct lb_job *job, const struct lb_array *list,
		     bool (*relation)(const char *, const char *), const char *pattern)
{
	for (size_t i = 0; i < list->count; i++) {
		lb_job_spend(job, 4);
		if (relation(list->at[i], pattern))
			return true;
	}
	return false;
}

static bool when_list_covers(struct lb_job *job, const struct lb_array *list,
			     const struct lb_array *other)
{
	if (!list->count || (list->at == other->at && list->count == other->count))
		return true;
	for (size_t i = 0; i < other->count; i++)
		if (!when_any(job, list, lb_pattern_covers, other->at[i]))
			return false;
	return other->count;
}

static bool when_list_overlaps(struct lb_job *job, const struct lb_array *a,
			       const struct lb_array *b)
{
	for (size_t i = 0; i < b->count; i++)
		if (when_any(job, a, lb_pattern_overlaps, b->at[i]))
			return true;
	return !a->count || !b->count;
}

/* A client agrees only on a protocol that it has offered. */
static bool when_alpn_covers(struct lb_job *job, const struct lb_when *m,
			     const struct lb_when *other)
{
	return (!m->alpn.count || !m->alpn_is_agreed || other->alpn_is_agreed) &&
	       when_list_covers(job, &m->alpn, &other->alpn);
}

static bool when_bytes_cover(struct lb_job *job, const struct lb_when *m,
			     const struct lb_when *other)
{
	return (!m->bytes.count || m->bytes_at == other->bytes_at) &&
	       when_list_covers(job, &m->bytes, &other->bytes);
}

static bool when_clients_cover(struct lb_job *job, const struct lb_when *m,
			       const struct lb_when *other)
{
	return !m->has_clients ||
	       (other->has_clients && lb_clients_cover(job, m->clients, other->clients));
}

bool lb_when_covers(struct lb_job *job, const struct lb_when *m, const struct lb_when *other)
{
	lb_job_spend(job, 4);
	return !m->is_rough && !(m->never_sends & ~other->never_sends) &&
	       when_clients_cover(job, m, other) && when_alpn_covers(job, m, other) &&
	       when_bytes_cover(job, m, other) && when_list_covers(job, &m->names, &other->names);
}

bool lb_when_overlaps(struct lb_job *job, const struct lb_when *a, const struct lb_when *b)
{
	lb_job_spend(job, 4);
	return (a->never_sends | b->never_sends) != LB_WHEN_SENDS_ANY &&
	       (!a->has_clients || !b->has_clients ||
		lb_clients_overlap(job, a->clients, b->clients)) &&
	       (!a->alpn_is_agreed || !b->alpn_is_agreed ||
		when_list_overlaps(job, &a->alpn, &b->alpn)) &&
	       (a->bytes_at != b->bytes_at || when_list_overlaps(job, &a->bytes, &b->bytes)) &&
	       when_list_overlaps(job, &a->names, &b->names);
}

/* Narrows <list> to the texts that <other> matches too. False: patterns cannot say them. */
static bool when_list_narrow(struct lb_job *job, struct lb_array *list,
			     const struct lb_array *other)
{
	struct lb_array both = {0};

	if (when_list_covers(job, other, list))
		return true;
	if (!list->count) {
		*list = *other;
		return true;
	}
	for (size_t i = 0; i < list->count; i++) {
		if (when_any(job, other, lb_pattern_covers, list->at[i])) {
			lb_job_push(job, &both, list->at[i]);
			continue;
		}
		for (size_t j = 0; j < other->count; j++)
			if (lb_pattern_covers(list->at[i], other->at[j]))
				lb_job_push(job, &both, other->at[j]);
			else if (lb_pattern_overlaps(list->at[i], other->at[j]))
				return false;
	}
	*list = both;
	return true;
}

struct lb_when lb_when_both(struct lb_job *job, const struct lb_when *a, const struct lb_when *b)
{
	struct lb_when m = *b;

	m.never_sends |= a->never_sends;
	m.is_rough |= a->is_rough || !when_list_narrow(job, &m.names, &a->names);
	if (a->has_clients)
		m.clients =
			b->has_clients ? lb_clients_both(job, a->clients, b->clients) : a->clients;
	m.has_clients |= a->has_clients;
	if (when_alpn_covers(job, b, a)) {
		m.alpn = a->alpn;
		m.alpn_is_agreed = a->alpn_is_agreed;
	} else if (!when_alpn_covers(job, a, b)) {
		m.is_rough |= !a->alpn_is_agreed || !b->alpn_is_agreed ||
			      !when_list_narrow(job, &m.alpn, &a->alpn);
	}
	if (!b->bytes.count)
		m.bytes_at = a->bytes_at;
	if (a->bytes.count)
		m.is_rough |=
			m.bytes_at != a->bytes_at || !when_list_narrow(job, &m.bytes, &a->bytes);
	return m;
}

static bool when_list_equal(const struct lb_array *a, const struct lb_array *b)
{
	for (size_t i = 0; i < a->count && a->count == b->count; i++)
		if (strcmp(a->at[i], b->at[i]))
			return false;
	return a->count == b->count;
}

/* Other matches may share the memory of <list>, so it gets its own. */
static void when_list_add(struct lb_job *job, struct lb_array *list, const struct lb_array *more)
{
	struct lb_array all = {0};

	for (size_t i = 0; i < list->count; i++)
		lb_job_push(job, &all, list->at[i]);
	for (size_t i = 0; i < more->count; i++)
		if (!when_any(job, list, lb_pattern_covers, more->at[i]))
			lb_job_push(job, &all, more->at[i]);
	*list = list->count && more->count ? all : (struct lb_array){0};
}

bool lb_when_join(struct lb_job *job, struct lb_when *m, const struct lb_when *more)
{
	bool clients = !when_clients_cover(job, m, more) || !when_clients_cover(job, more, m);
	bool names = !when_list_equal(&m->names, &more->names);
	bool alpn = !when_list_equal(&m->alpn, &more->alpn);
	bool bytes = !when_list_equal(&m->bytes, &more->bytes);
	bool sends = m->never_sends != more->never_sends;

	if (clients + names + alpn + bytes + sends > 1 || m->has_clients != more->has_clients ||
	    m->alpn_is_agreed != more->alpn_is_agreed || m->bytes_at != more->bytes_at ||
	    m->is_rough || more->is_rough)
		return false;
	m->never_sends &= more->never_sends;
	if (clients) {
		struct lb_clients all = {0};

		lb_clients_join(job, &all, m->clients);
		lb_clients_join(job, &all, more->clients);
		m->clients = lb_clients_tidy(job, all);
	}
	if (names)
		when_list_add(job, &m->names, &more->names);
	if (alpn)
		when_list_add(job, &m->alpn, &more->alpn);
	if (bytes)
		when_list_add(job, &m->bytes, &more->bytes);
	return true;
}
