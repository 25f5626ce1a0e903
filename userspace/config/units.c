/* SPDX-License-Identifier: MIT */
/*
 * Parses numbers with units, such as "1h30m" and "10MiB". The parsers must never guess: they refuse
 * a unit that is unknown or has two meanings, a sign, and a leading zero (octal to one reader,
 * decimal to the next).
 */
#include "config/units.h"

#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdbool.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#define DIGITS  "0123456789"
#define LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
/* Most digits after the point. With them, every product below fits into 128 bits. */
#define FRACTION_DIGITS_MAX 18
#define US_PER_MS           1000

__extension__ typedef unsigned __int128 wide;

struct unit {
	const char *name;
	uint64_t factor;    /* microseconds or bytes */
	const char *others; /* more names, each followed by a blank */
	bool plain; /* also used for printing; these units are sorted by size, largest first */
};

static const struct unit time_units[] = {
	{"w", 7 * 86400000000ull, "week weeks "},
	{"d", 86400000000ull, "day days ", true},
	{"h", 3600000000ull, "hr hrs hour hours ", true},
	{"min", 60000000, "m mins minute minutes ", true},
	{"s", 1000000, "sec secs second seconds ", true},
	{"ms", US_PER_MS, "msec msecs millisecond milliseconds ", true},
	{"us", 1, "usec "},
	{0},
};

static const struct unit byte_units[] = {
	{"TiB", 1ull << 40, "Ti ", true},
	{"GiB", 1ull << 30, "Gi ", true},
	{"MiB", 1ull << 20, "Mi ", true},
	{"KiB", 1ull << 10, "Ki ", true},
	{"TB", 1000000000000, ""},
	{"GB", 1000000000, ""},
	{"MB", 1000000, ""},
	{"kB", 1000, ""},
	{"B", 1, "byte bytes "},
	{"Tbit", 1000000000000 / 8, ""},
	{"Gbit", 1000000000 / 8, ""},
	{"Mbit", 1000000 / 8, ""},
	{"kbit", 1000 / 8, ""},
	{0},
};

/* A number with its unit: "1.5s", or one half of "1h30m". */
struct amount {
	const struct unit *unit;
	const char *name; /* of the unit, within the text */
	wide value;       /* in what the factors count, rounded down */
	bool rounded;
};

static bool units_has_leading_zero(const char *text)
{
	return text[0] == '0' && strspn(text, DIGITS) > 1;
}

/* Reads the digits at *text, if there are any, and moves *text behind them. */
static int units_take_digits(const char **text, uint64_t *ret)
{
	for (*ret = 0; **text >= '0' && **text <= '9'; ++*text) {
		if (__builtin_mul_overflow(*ret, 10, ret) ||
		    __builtin_add_overflow(*ret, (uint64_t)(**text - '0'), ret))
			return -ERANGE;
	}
	return 0;
}

int lb_units_parse_number(const char *text, uint64_t *ret)
{
	uint64_t n;

	if (!*text || text[strspn(text, DIGITS)] || units_has_leading_zero(text))
		return -EINVAL;
	if (units_take_digits(&text, &n))
		return -ERANGE;
	*ret = n;
	return 0;
}

static bool units_is_named(const struct unit *u, const char *text, size_t length)
{
	if (strlen(u->name) == length && !strncasecmp(u->name, text, length))
		return true;
	for (const char *p = u->others; *p; p += strcspn(p, " ") + 1)
		if (strcspn(p, " ") == length && !strncasecmp(p, text, length))
			return true;
	return false;
}

/* Reads a number and one of <units> at *text, and moves *text behind them. */
static int units_take_amount(const char **text, const struct unit *units, struct amount *ret)
{
	const char *p = *text;
	uint64_t whole, fraction = 0, scale = 1;
	size_t length;

	if (units_take_digits(&p, &whole))
		return -ERANGE;
	if (*p == '.') {
		length = strspn(++p, DIGITS);
		if (!length || length > FRACTION_DIGITS_MAX || units_take_digits(&p, &fraction))
			return -EINVAL;
		while (length--)
			scale *= 10;
	}
	if (p == *text)
		return -EINVAL;
	p += *p == ' ';
	length = strspn(p, LETTERS);
	while (units->name && !units_is_named(units, p, length))
		units++;
	if (!units->name)
		return -EINVAL;
	*ret = (struct amount){
		.unit = units,
		.name = p,
		.value = (wide)whole * units->factor + (wide)fraction * units->factor / scale,
		.rounded = (wide)fraction * units->factor % scale,
	};
	*text = p + length;
	return 0;
}

static int units_store(wide n, uint64_t *ret)
{
	if (n > UINT64_MAX)
		return -ERANGE;
	*ret = (uint64_t)n;
	return 0;
}

int lb_units_parse_ms(const char *text, uint64_t *ret)
{
	const struct unit *allowed = time_units;
	bool rounded = false;
	wide us = 0;

	if (!text[strspn(text, DIGITS)] || units_has_leading_zero(text))
		return lb_units_parse_number(text, ret);
	while (*text) {
		struct amount part;
		int r = units_take_amount(&text, allowed, &part);

		if (r)
			return r;
		/* In nginx, M is a month. */
		if (part.name[0] == 'M' && text == part.name + 1)
			return -EINVAL;
		us += part.value;
		rounded = rounded || part.rounded;
		allowed = part.unit + 1;
		text += text[0] == ' ' && text[1];
	}
	return rounded || us % US_PER_MS ? -EDOM : units_store(us / US_PER_MS, ret);
}

int lb_units_parse_bytes(const char *text, uint64_t *ret)
{
	struct amount size;
	int r;

	if (!text[strspn(text, DIGITS)] || units_has_leading_zero(text))
		return lb_units_parse_number(text, ret);
	r = units_take_amount(&text, byte_units, &size);
	if (r)
		return r;
	/* Whoever writes Mb, with both cases, may mean bits. */
	if (*text || (text[-1] == 'b' && isupper((unsigned char)size.name[0])))
		return -EINVAL;
	/* 0 often means "no limit", so rounding must not lead there. */
	if (size.rounded && (!size.value || size.unit->factor == 1))
		return -EDOM;
	return units_store(size.value, ret);
}

/* <one> is the factor of the unit in which <n> counts. */
static const char *units_format(uint64_t n, uint64_t one, const struct unit *units, char *buf)
{
	snprintf(buf, LB_UNITS_STR_MAX, "%" PRIu64, n);
	for (const struct unit *u = units; n && u->name; u++) {
		if (!u->plain || n % (u->factor / one))
			continue;
		snprintf(buf, LB_UNITS_STR_MAX, "%" PRIu64 "%s", n / (u->factor / one), u->name);
		break;
	}
	return buf;
}

const char *lb_units_format_ms(uint64_t ms, char buf[LB_UNITS_STR_MAX])
{
	return units_format(ms, US_PER_MS, time_units, buf);
}

const char *lb_units_format_bytes(uint64_t bytes, char buf[LB_UNITS_STR_MAX])
{
	return units_format(bytes, 1, byte_units, buf);
}
