/* SPDX-License-Identifier: MIT */
/*
 * Numbers as people write them: "250", "5s", "10MiB". Pure text arithmetic; the schema checks
 * ranges.
 */
#ifndef LB_CONFIG_UNITS_H
#define LB_CONFIG_UNITS_H

#include <stddef.h>
#include <stdint.h>

/*
 * Parses a number without a unit. For this function and the two below: the whole text must be the
 * number, without a sign, leading zeros or inner blanks (one blank may stand before a unit).
 * Returns 0, -EINVAL for another form, -ERANGE beyond 64 bits; *ret is untouched on failure. Any
 * thread.
 */
int lb_units_parse_number(const char *text, uint64_t *ret);
/*
 * Parses a time into milliseconds. Units: us, ms (the default), s, min, h, d, w and their longer
 * names, in any case. A number with a unit may have a fraction, and several may follow each other
 * from the largest unit down: "1.5s", "1h30m", "1h 30m". -EDOM: no whole number of milliseconds.
 */
int lb_units_parse_ms(const char *text, uint64_t *ret);
/*
 * Parses a size into bytes. Units, in any case: B; KiB or Ki to TiB (1024); kB to TB (1000); kbit
 * to Tbit. "10M" and "10Mb" have two meanings and are refused. "1.1KiB" is rounded down to whole
 * bytes. -EDOM: the text counts parts of a byte, as "1.5B" does.
 */
int lb_units_parse_bytes(const char *text, uint64_t *ret);

#define LB_UNITS_STR_MAX 32

/*
 * Writes <ms> in the largest unit that divides it: "10min". lb_units_parse_ms() reads it back
 * unchanged. Returns <buf>.
 */
const char *lb_units_format_ms(uint64_t ms, char buf[LB_UNITS_STR_MAX]);
const char *lb_units_format_bytes(uint64_t bytes, char buf[LB_UNITS_STR_MAX]);

#endif
