/* SPDX-License-Identifier: MIT */
/*
 * Reads and writes binary messages. A number is big-endian and has <n> bytes, at most 8. A reader
 * or writer never leaves its buffer, and remembers a failure. So its user checks once, at the end.
 */
#ifndef LB_BASE_BYTES_H
#define LB_BASE_BYTES_H

#include <stdbool.h>
#include <stdint.h>
#include <string.h>

/* These two are for a fixed position, whose bounds the caller has checked. */
static inline uint64_t lb_be_get(const void *at, size_t n)
{
	uint64_t value = 0;

	for (size_t i = 0; i < n; i++)
		value = value << 8 | ((const uint8_t *)at)[i];
	return value;
}

static inline void lb_be_put(uint8_t *at, uint64_t value, size_t n)
{
	while (n--)
		*at++ = (uint8_t)(value >> 8 * n);
}

struct lb_reader {
	const uint8_t *at;
	size_t left;
	bool bad; /* bytes were missing, or the user has refused a value; all later reads fail */
};

static inline bool lb_reader_has_more(const struct lb_reader *r)
{
	return r->left && !r->bad;
}

/* Returns a reader of the next <n> bytes. After a failure it is empty and bad. */
static inline struct lb_reader lb_read_span(struct lb_reader *r, size_t n)
{
	if (r->bad || n > r->left) {
		r->bad = true;
		return (struct lb_reader){r->at, 0, true};
	}
	r->at += n;
	r->left -= n;
	return (struct lb_reader){r->at - n, n, false};
}

/* Returns 0 after a failure. */
static inline uint64_t lb_read_number(struct lb_reader *r, size_t n)
{
	const struct lb_reader span = lb_read_span(r, n);

	return span.bad ? 0 : lb_be_get(span.at, n);
}

/* Reads a length of <n> bytes, and returns the span of that length behind it. */
static inline struct lb_reader lb_read_vector(struct lb_reader *r, size_t n)
{
	return lb_read_span(r, lb_read_number(r, n));
}

/* Leaves <ret> untouched after a failure. */
static inline void lb_read_bytes(struct lb_reader *r, void *ret, size_t n)
{
	const struct lb_reader span = lb_read_span(r, n);

	if (!span.bad)
		memcpy(ret, span.at, n);
}

struct lb_writer {
	uint8_t *bytes;
	size_t size, len;
	bool full; /* a value did not fit; neither it nor any later one was written */
};

static inline bool lb_writer_fits(const struct lb_writer *w, size_t n)
{
	return !w->full && n <= w->size - w->len;
}

static inline void lb_write_bytes(struct lb_writer *w, const void *bytes, size_t n)
{
	w->full = !lb_writer_fits(w, n);
	if (w->full)
		return;
	memcpy(w->bytes + w->len, bytes, n);
	w->len += n;
}

static inline void lb_write_number(struct lb_writer *w, uint64_t value, size_t n)
{
	uint8_t bytes[sizeof(value)];

	lb_be_put(bytes, value, n);
	lb_write_bytes(w, bytes, n);
}

#endif
