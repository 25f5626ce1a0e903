/* SPDX-License-Identifier: MIT */
/*
 * Describes what a key accepts, for messages and the documentation. The texts must agree with
 * schema/value.c, which parses the values.
 */
#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#include "config/schema/schema.h"
#include "config/units.h"

/* The types whose description is the same for all keys. */
static const char *const fixed[] = {
	[LB_SCHEMA_BOOL] = "true or false",
	[LB_SCHEMA_ENDPOINT] = "host:port or [IPv6]:port, with a port from 1 to 65535",
	[LB_SCHEMA_BACKEND] =
		("host:port or [IPv6]:port, with a port from 1 to 65535 or none; the name of SRV "
		 "records; a service, NAMESPACE/NAME:PORT; or unix:/PATH"),
	[LB_SCHEMA_ADDRESS] = "IPv4:port or [IPv6]:port, with a port from 1 to 65535",
	[LB_SCHEMA_LISTEN] =
		("host:port or [IPv6]:port, with a port from 1 to 65535 or a range like "
		 "8000-8010"),
	[LB_SCHEMA_HOST] = "an IP address of one host, without a port",
	[LB_SCHEMA_DNS] = "an IP address, or IPv4:port or [IPv6]:port",
	[LB_SCHEMA_PREFIX] = "an IP address or a prefix like 10.0.0.0/8",
	[LB_SCHEMA_STATUS] = "a status or a range like 200-299",
};

static void expected_describe_words(const struct lb_schema_key *key, char *buf, size_t size)
{
	size_t used = 0;

	for (const struct lb_schema_word *w = key->words; w->word && used < size; w++) {
		const char *before = w == key->words ? "" : w[1].word ? ", " : " or ";

		used += (size_t)snprintf(buf + used, size - used, "%s%s", before, w->word);
	}
}

static void expected_describe_path(const struct lb_schema_key *key, char *buf, size_t size)
{
	size_t used = 0;

	for (const struct lb_schema_word *w = key->words; w && w->word && used < size; w++)
		used += (size_t)snprintf(buf + used, size - used, "%s, ", w->word);
	if (used < size)
		(void)snprintf(buf + used, size - used, "the path of a file");
}

static void expected_describe(const struct lb_schema_key *key, char *buf, size_t size);

const char *lb_schema_block_expected(const struct lb_schema_block *block, char *buf, size_t size)
{
	size_t used = 0;

	if (block->shorthand) {
		expected_describe(lb_schema_find(block, block->shorthand), buf, size);
		used = strlen(buf);
	}
	snprintf(buf + used, size - used, "%sa mapping", used ? "; or " : "");
	return buf;
}

static void expected_describe(const struct lb_schema_key *key, char *buf, size_t size)
{
	char lo[LB_UNITS_STR_MAX], hi[LB_UNITS_STR_MAX];

	switch (key->type) {
	case LB_SCHEMA_NUMBER:
		snprintf(buf, size, "a number from %" PRIu64 " to %" PRIu64, key->min, key->max);
		break;
	case LB_SCHEMA_PORT:
		snprintf(buf, size, "a port from %" PRIu64 " to %" PRIu64, key->min, key->max);
		break;
	case LB_SCHEMA_MS:
		snprintf(buf, size, "a time from %s to %s", lb_units_format_ms(key->min, lo),
			 lb_units_format_ms(key->max, hi));
		break;
	case LB_SCHEMA_BYTES:
		snprintf(buf, size, "a size from %s to %s", lb_units_format_bytes(key->min, lo),
			 lb_units_format_bytes(key->max, hi));
		break;
	case LB_SCHEMA_WORD:
		expected_describe_words(key, buf, size);
		break;
	case LB_SCHEMA_STRING:
		snprintf(buf, size, "printable text of %" PRIu64 " to %" PRIu64 " bytes", key->min,
			 key->max);
		break;
	case LB_SCHEMA_TEXT:
		snprintf(buf, size, "text of %" PRIu64 " to %" PRIu64 " bytes", key->min, key->max);
		break;
	case LB_SCHEMA_PATH:
		expected_describe_path(key, buf, size);
		break;
	case LB_SCHEMA_HEX:
		snprintf(buf, size,
			 "%" PRIu64 " to %" PRIu64 " pairs of hexadecimal digits like 30 84",
			 key->min, key->max);
		break;
	case LB_SCHEMA_BLOCK:
		lb_schema_block_expected(key->block, buf, size);
		break;
	default:
		snprintf(buf, size, "%s", fixed[key->type]);
	}
}

const char *lb_schema_value_expected(const struct lb_schema_key *key, char *buf, size_t size)
{
	size_t used;

	expected_describe(key, buf, size);
	used = strlen(buf);
	if (key->type == LB_SCHEMA_NUMBER && key->words && used + 6 < size) {
		used += (size_t)snprintf(buf + used, size - used, ", or ");
		expected_describe_words(key, buf + used, size - used);
	} else if (key->nothing || key->flag) {
		snprintf(buf + used, size - used, ", or %s", key->flag ? key->flag : key->nothing);
	}
	return buf;
}
