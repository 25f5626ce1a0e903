/* SPDX-License-Identifier: MIT */
/*
 * See port_set.h. lb_port_set_parse() must never add a part of a list that it does not understand.
 */
#include "base/port_set.h"

#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>

#include "base/cleanup.h"

#define RANGE_MAX sizeof(",65535-65535")

void lb_port_set_add(struct lb_port_set *s, uint32_t min, uint32_t max)
{
	for (uint32_t port = min; port <= max; port++)
		s->words[port / 64] |= 1ull << (port % 64);
}

void lb_port_set_join(struct lb_port_set *s, const struct lb_port_set *other)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(s->words); i++)
		s->words[i] |= other->words[i];
}

void lb_port_set_remove(struct lb_port_set *s, const struct lb_port_set *other)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(s->words); i++)
		s->words[i] &= ~other->words[i];
}

void lb_port_set_limit(struct lb_port_set *s, const struct lb_port_set *other)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(s->words); i++)
		s->words[i] &= other->words[i];
}

bool lb_port_set_avoid(const struct lb_port_set *s, uint16_t *min, uint16_t *max)
{
	uint32_t length = 0, longest = 0, last = 0;

	for (uint32_t port = *min; port <= *max; port++) {
		length = lb_port_set_has(s, port) ? 0 : length + 1;
		if (length > longest) {
			longest = length;
			last = port;
		}
	}
	if (!longest)
		return false;
	*min = (uint16_t)(last + 1 - longest);
	*max = (uint16_t)last;
	return true;
}

uint32_t lb_port_set_count(const struct lb_port_set *s)
{
	uint32_t n = 0;

	for (size_t i = 0; i < LB_ARRAY_SIZE(s->words); i++)
		n += (uint32_t)__builtin_popcountll(s->words[i]);
	return n;
}

/* Reads a port and moves *text behind it. False when there is no valid port. */
static bool port_set_read_port(const char **text, uint32_t *ret)
{
	char *end;
	unsigned long n;

	if (!isdigit((unsigned char)**text))
		return false;
	n = strtoul(*text, &end, 10);
	*text = end;
	*ret = (uint32_t)n;
	return n < LB_PORTS_MAX;
}

int lb_port_set_parse(struct lb_port_set *s, const char *text)
{
	struct lb_port_set found = {0};

	while (*text && *text != '\n') {
		uint32_t min, max;

		if (!port_set_read_port(&text, &min))
			return -EINVAL;
		max = min;
		if (*text == '-' && (text++, !port_set_read_port(&text, &max)))
			return -EINVAL;
		if (max < min || (*text && *text != ',' && *text != '\n'))
			return -EINVAL;
		lb_port_set_add(&found, min, max);
		text += *text == ',';
	}
	lb_port_set_join(s, &found);
	return 0;
}

uint32_t lb_port_set_print(const struct lb_port_set *s, uint32_t from, char *buf, size_t size)
{
	size_t at = 0;

	buf[0] = '\0';
	while (from < LB_PORTS_MAX) {
		uint32_t end = from;

		if (!lb_port_set_has(s, from)) {
			from++;
			continue;
		}
		if (size - at < RANGE_MAX)
			return from;
		while (end + 1 < LB_PORTS_MAX && lb_port_set_has(s, end + 1))
			end++;
		at += (size_t)snprintf(buf + at, size - at, end > from ? "%s%u-%u" : "%s%u",
				       at ? "," : "", from, end);
		from = end + 1;
	}
	return from;
}
