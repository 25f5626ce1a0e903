/* SPDX-License-Identifier: MIT */
#include "tools/lb-import/clients.h"

#include <stdlib.h>
#include <string.h>
#include <sys/socket.h>

#include "config/prefix.h"

typedef unsigned __int128 u128;

/* An IPv4 address stands in the highest 32 bits, so both families have the same arithmetic. */
struct lb_client_range {
	u128 from, to;
};

#define LAST (~(u128)0)

static void clients_push(struct lb_job *job, struct lb_client_ranges *r, u128 from, u128 to)
{
	lb_job_spend(job, 16);
	if (r->count == r->capacity) {
		const struct lb_client_range *before = r->at;

		r->capacity = 2 * r->capacity + 2;
		r->at = lb_job_alloc(job, r->capacity * sizeof(*r->at));
		if (before)
			memcpy(r->at, before, r->count * sizeof(*r->at));
	}
	r->at[r->count++] = (struct lb_client_range){from, to};
}

static u128 clients_host_bits(unsigned int prefix_bits)
{
	return prefix_bits < 128 ? LAST >> prefix_bits : 0;
}

bool lb_clients_add(struct lb_job *job, struct lb_clients *set, const char *text)
{
	struct lb_prefix p = {0};
	u128 from = 0;

	if (lb_prefix_parse(text, &p) && lb_prefix_parse_netmask(text, &p))
		return false;
	for (size_t i = 0; i < (p.family == AF_INET ? 4u : 16u); i++)
		from |= (u128)p.bytes[i] << (120 - 8 * i);
	clients_push(job, &set->family[p.family == AF_INET6], from,
		     from | clients_host_bits(p.bits));
	return true;
}

bool lb_clients_add_range(struct lb_job *job, struct lb_clients *set, const char *text)
{
	size_t size = strcspn(text, "-");
	struct lb_clients ends = {0};

	if (!text[size] || !lb_clients_add(job, &ends, lb_job_copy(job, text, size)) ||
	    !lb_clients_add(job, &ends, text + size + 1) || ends.family[0].count != 2 ||
	    ends.family[0].at[0].from > ends.family[0].at[1].to)
		return false;
	clients_push(job, &set->family[0], ends.family[0].at[0].from, ends.family[0].at[1].to);
	return true;
}

unsigned int lb_clients_prefix_bits(const char *text)
{
	struct lb_prefix p = {0};

	return lb_prefix_parse(text, &p) && lb_prefix_parse_netmask(text, &p) ? 0 : p.bits;
}

void lb_clients_join(struct lb_job *job, struct lb_clients *set, struct lb_clients more)
{
	for (int f = 0; f < 2; f++)
		for (size_t i = 0; i < more.family[f].count; i++)
			clients_push(job, &set->family[f], more.family[f].at[i].from,
				     more.family[f].at[i].to);
}

static int clients_compare(const void *pa, const void *pb)
{
	const struct lb_client_range *a = pa, *b = pb;

	return a->from < b->from ? -1 : a->from > b->from;
}

/* The result is sorted, and its ranges do not touch each other. */
struct lb_clients lb_clients_others(struct lb_job *job, struct lb_clients set)
{
	struct lb_clients others = {0};

	for (int f = 0; f < 2; f++) {
		struct lb_client_ranges *r = &set.family[f];
		bool at_end = false;
		u128 next = 0;

		lb_job_spend(job, 64 * r->count);
		if (r->count)
			qsort(r->at, r->count, sizeof(*r->at), clients_compare);
		for (size_t i = 0; i < r->count && !at_end; i++) {
			if (r->at[i].from > next)
				clients_push(job, &others.family[f], next, r->at[i].from - 1);
			at_end = r->at[i].to == LAST;
			if (r->at[i].to >= next)
				next = r->at[i].to + 1;
		}
		if (!at_end)
			clients_push(job, &others.family[f], next, LAST);
	}
	return others;
}

struct lb_clients lb_clients_all(struct lb_job *job)
{
	return lb_clients_others(job, (struct lb_clients){0});
}

struct lb_clients lb_clients_without(struct lb_job *job, struct lb_clients a, struct lb_clients b)
{
	struct lb_clients outside = lb_clients_others(job, a);

	lb_clients_join(job, &outside, b);
	return lb_clients_others(job, outside);
}

struct lb_clients lb_clients_both(struct lb_job *job, struct lb_clients a, struct lb_clients b)
{
	return lb_clients_without(job, a, lb_clients_others(job, b));
}

struct lb_clients lb_clients_tidy(struct lb_job *job, struct lb_clients set)
{
	return lb_clients_without(job, set, (struct lb_clients){0});
}

/* The number of the ranges of <b> that touch one of <a>, or with <whole> lie inside one. */
static size_t clients_count_in(struct lb_job *job, struct lb_clients a, struct lb_clients b,
			       bool whole)
{
	size_t count = 0;

	for (int f = 0; f < 2; f++) {
		const struct lb_client_ranges *r = &a.family[f];

		lb_job_spend(job, r->count + b.family[f].count);
		for (size_t i = 0, j = 0; j < b.family[f].count; j++) {
			struct lb_client_range one = b.family[f].at[j];

			while (i < r->count && r->at[i].to < one.from)
				i++;
			count += i < r->count &&
				 (whole ? r->at[i].from <= one.from && r->at[i].to >= one.to
					: r->at[i].from <= one.to);
		}
	}
	return count;
}

bool lb_clients_overlap(struct lb_job *job, struct lb_clients a, struct lb_clients b)
{
	return clients_count_in(job, a, b, false);
}

bool lb_clients_cover(struct lb_job *job, struct lb_clients set, struct lb_clients part)
{
	return clients_count_in(job, set, part, true) ==
	       part.family[0].count + part.family[1].count;
}

/* The fewest prefixes that make up <set>, as texts. */
static struct lb_array clients_prefixes(struct lb_job *job, struct lb_clients set)
{
	struct lb_array texts = {0};

	set = lb_clients_tidy(job, set);
	for (int f = 0; f < 2; f++)
		for (size_t i = 0; i < set.family[f].count; i++) {
			struct lb_client_range r = set.family[f].at[i];

			for (bool more = true; more;) {
				struct lb_prefix p = {.family = f ? AF_INET6 : AF_INET};
				char text[LB_PREFIX_STR_MAX];
				u128 hosts = LAST;

				while ((r.from & hosts) || (r.from | hosts) > r.to)
					hosts = clients_host_bits(++p.bits);
				for (size_t j = 0; j < sizeof(p.bytes); j++)
					p.bytes[j] = (uint8_t)(r.from >> (120 - 8 * j));
				lb_prefix_format(&p, text);
				lb_job_spend(job, 256);
				lb_job_push(
					job, &texts,
					lb_job_copy(job, text,
						    strcspn(text,
							    p.bits == (f ? 128 : 32) ? "/" : "")));
				more = (r.from | hosts) < r.to;
				r.from = (r.from | hosts) + 1;
			}
		}
	return texts;
}

void lb_clients_write(struct lb_node *map, const char *path, struct lb_clients set)
{
	struct lb_array texts = clients_prefixes(map->from->job, set);

	for (size_t i = 0; i < texts.count; i++)
		lb_node_text(map, path, texts.at[i]);
}

static void clients_decide(struct lb_access *a)
{
	if (a->pending_allows)
		lb_clients_join(a->job, &a->allowed, a->pending);
	else
		lb_clients_join(a->job, &a->denied,
				lb_clients_without(a->job, a->pending, a->allowed));
	a->pending = (struct lb_clients){0};
}

void lb_access_add(struct lb_access *access, bool allow, struct lb_clients set)
{
	if (allow != access->pending_allows)
		clients_decide(access);
	access->pending_allows = allow;
	if (!allow && set.family[0].count > 1 && !set.family[0].at[0].from)
		access->spared = lb_clients_others(access->job, set);
	lb_clients_join(access->job, &access->pending, set);
}

void lb_access_next_list(struct lb_access *access)
{
	clients_decide(access);
	access->allowed = (struct lb_clients){0};
}

/* Of the three ways to say the same, the shortest is usually the one of the original. */
void lb_access_write(struct lb_access *access, struct lb_node *rule)
{
	struct lb_array allow = {0}, deny, only, wide, holes;
	struct lb_job *job = access->job;
	struct lb_clients served;

	clients_decide(access);
	served = lb_clients_others(job, access->denied);
	deny = clients_prefixes(job, access->denied);
	only = clients_prefixes(job, served);
	if (only.count && only.count <= deny.count) {
		allow = only;
		deny.count = 0;
	}
	lb_clients_join(job, &served, access->allowed);
	lb_clients_join(job, &served, access->spared);
	wide = clients_prefixes(job, served);
	holes = clients_prefixes(job, lb_clients_both(job, served, access->denied));
	if (wide.count && wide.count + holes.count < allow.count + deny.count) {
		allow = wide;
		deny = holes;
	}
	for (size_t i = 0; i < allow.count; i++)
		lb_node_text(rule, "allow_list[]", allow.at[i]);
	for (size_t i = 0; i < deny.count; i++)
		lb_node_text(rule, "deny_list[]", deny.at[i]);
}
