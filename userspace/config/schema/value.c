/* SPDX-License-Identifier: MIT */
/*
 * Converts one scalar of lb.yaml, by the type and range of its key: text -> field of a struct, and
 * back into the canonical form. The parsers must never accept a part of a text, and printed values
 * must read back as the same value.
 */
#include <ctype.h>
#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/cleanup.h"
#include "base/server_addr.h"
#include "base/unix_addr.h"
#include "config/config.h"
#include "config/listen.h"
#include "config/schema/schema.h"
#include "config/units.h"

#define HOST_BYTES 254
#define DNS_PORT   53
/* More than the schema has rows, so that few of them share a place. */
#define KNOWN_DEFAULTS 512u

struct type {
	int (*parse)(const struct lb_schema_key *key, const char *text, void *field);
	void (*print)(const struct lb_schema_key *key, const void *field, FILE *out);
	size_t size;  /* bytes of the field that are compared */
	bool on_heap; /* the field is, or begins with, a char * that must be freed */
	bool sized;   /* the field is a struct lb_text */
};

/* Some people write another word for `off`; no file or host has that name. */
static bool value_means_nothing(const struct lb_schema_key *key, const char *text, bool plain)
{
	if (!strcasecmp(text, key->nothing))
		return true;
	if (!strcasecmp(text, "false"))
		return plain || key->type != LB_SCHEMA_PATH;
	return !strcmp(key->nothing, "off") &&
	       (!strcasecmp(text, "no") || !strcasecmp(text, "none"));
}

/* --- text -> field ---------------------------------------------------------------------------- */

static bool value_in_range(const struct lb_schema_key *key, uint64_t n)
{
	return n >= key->min && n <= key->max;
}

static bool value_is_one_of(const char *text, const char *const *words)
{
	while (*words && strcasecmp(text, *words) != 0)
		words++;
	return *words;
}

static int value_parse_bool(const struct lb_schema_key *key, const char *text, void *field)
{
	int truth = lb_schema_truth_of(text);

	if (truth < 0)
		return -EINVAL;
	*(bool *)field = truth;
	return 0;
}

static int value_parse_port(const struct lb_schema_key *key, const char *text, void *field)
{
	uint64_t n;

	if (lb_units_parse_number(text, &n) || !value_in_range(key, n) || n > UINT16_MAX)
		return -EINVAL;
	*(uint16_t *)field = (uint16_t)n;
	return 0;
}

static int value_parse_with_unit(const struct lb_schema_key *key, const char *text, void *field)
{
	uint64_t n;
	int r = key->type == LB_SCHEMA_MS ? lb_units_parse_ms(text, &n)
					  : lb_units_parse_bytes(text, &n);

	if (r || !value_in_range(key, n))
		return -EINVAL;
	*(uint64_t *)field = n;
	return 0;
}

static int value_parse_word(const struct lb_schema_key *key, const char *text, void *field)
{
	const struct lb_schema_word *w = lb_schema_word_of(key, text);

	if (!w)
		return -EINVAL;
	*(int *)field = w->value;
	return 0;
}

static int value_parse_number(const struct lb_schema_key *key, const char *text, void *field)
{
	uint64_t n;

	if (key->words && !value_parse_word(key, text, field))
		return 0;
	if (lb_units_parse_number(text, &n) || !value_in_range(key, n) || n > UINT32_MAX)
		return -EINVAL;
	*(uint32_t *)field = (uint32_t)n;
	return 0;
}

static int value_store(const char *text, char **field)
{
	char *copy = strdup(text);

	if (!copy)
		return -ENOMEM;
	*field = copy;
	return 0;
}

int lb_schema_value_parse_bytes(const struct lb_schema_key *key, const char *bytes, size_t size,
				void *field)
{
	struct lb_text *text = field;
	char *copy;

	if (!value_in_range(key, size))
		return -EINVAL;
	copy = malloc(size + 1);
	if (!copy)
		return -ENOMEM;
	memcpy(copy, bytes, size);
	copy[size] = '\0';
	*text = (struct lb_text){copy, size};
	return 0;
}

static int value_parse_text(const struct lb_schema_key *key, const char *text, void *field)
{
	return lb_schema_value_parse_bytes(key, text, strlen(text), field);
}

static int value_hex_digit(char c)
{
	if (c >= '0' && c <= '9')
		return c - '0';
	c |= 0x20;
	return c >= 'a' && c <= 'f' ? c - 'a' + 10 : -1;
}

static int value_parse_hex(const struct lb_schema_key *key, const char *text, void *field)
{
	LB_AUTO_FREE char *bytes = malloc(strlen(text) + 1);
	size_t count = 0;

	if (!bytes)
		return -ENOMEM;
	for (text += strspn(text, " "); *text; text += strspn(text, " ")) {
		int high = value_hex_digit(text[0]), low = high < 0 ? -1 : value_hex_digit(text[1]);

		if (low < 0)
			return -EINVAL;
		bytes[count++] = (char)(high << 4 | low);
		text += 2;
	}
	return lb_schema_value_parse_bytes(key, bytes, count, field);
}

/*
 * True for control characters, C0, DEL and C1 in UTF-8: they could forge log lines or steer a
 * terminal.
 */
static bool value_has_control(const char *text)
{
	for (const unsigned char *p = (const unsigned char *)text; *p; p++) {
		if (*p < 0x20 || *p == 0x7f || (p[0] == 0xc2 && p[1] < 0xa0))
			return true;
	}
	return false;
}

static int value_parse_string(const struct lb_schema_key *key, const char *text, void *field)
{
	return value_has_control(text) || !value_in_range(key, strlen(text))
		       ? -EINVAL
		       : value_store(text, field);
}

/* Whether <text> could be a word, or else the name of a file in the working directory. */
static bool value_is_bare_word(const char *text)
{
	for (const char *p = text; *p; p++)
		if (!isalnum((unsigned char)*p) && *p != '_' && *p != '-')
			return false;
	return true;
}

/*
 * Whether <text> was probably meant as a word: a known one with typing errors, or one that other
 * programs know. A file of that name would be a surprise.
 */
static bool value_is_meant_as_word(const struct lb_schema_key *key, const char *text)
{
	static const char *const known[] = {"journal", "journald", "console", "terminal", "stdin",
					    "null",    "nil",      "default", "auto",     "enabled",
					    "enable",  "disabled", "disable", NULL};

	for (const struct lb_schema_word *w = key->words; w && w->word; w++)
		if (lb_schema_is_misspelt(text, w->word))
			return true;
	return value_is_one_of(text, known) || lb_schema_truth_of(text) >= 0 ||
	       !strcasecmp(text, "none") || lb_schema_is_misspelt(text, key->nothing);
}

static int value_parse_path(const struct lb_schema_key *key, const char *text, void *field)
{
	for (const struct lb_schema_word *w = key->words; w && w->word; w++)
		if (!strcasecmp(text, w->word))
			return value_store(w->word, field);
	if (value_is_bare_word(text) && value_is_meant_as_word(key, text))
		return -EINVAL;
	return value_parse_string(key, text, field);
}

bool lb_schema_value_is_bare_word(const struct lb_schema_key *key, const struct lb_yaml_node *node)
{
	if (key->type != LB_SCHEMA_PATH || node->kind != LB_YAML_SCALAR ||
	    !value_is_bare_word(node->text))
		return false;
	for (const struct lb_schema_word *w = key->words; w && w->word; w++)
		if (!strcasecmp(node->text, w->word))
			return false;
	return !value_means_nothing(key, node->text, node->plain);
}

/*
 * Checks the host of an endpoint. A host that looks like an address must be one: "300.1.1.1" or
 * "[::g]" would otherwise be looked up as a name, and fail when the first client comes.
 */
static bool value_host_is_sound(const char *text, const char *host)
{
	struct lb_addr addr;

	if (!host[0])
		return false;
	if (text[0] == '[' || host[strspn(host, "0123456789.")] == '\0')
		return lb_server_addr_parse(text, &addr) == 0;
	for (const char *p = host; *p; p++) {
		bool alnum = (*p >= '0' && *p <= '9') || (*p >= 'a' && *p <= 'z') ||
			     (*p >= 'A' && *p <= 'Z');

		if (!alnum && !strchr("-._", *p))
			return false;
	}
	return host[0] != '-' && host[0] != '.';
}

static int value_parse_endpoint(const struct lb_schema_key *key, const char *text, void *field)
{
	char host[HOST_BYTES];
	uint16_t port;

	if (lb_addr_split(text, host, sizeof(host), &port) || !value_host_is_sound(text, host))
		return -EINVAL;
	return value_store(text, field);
}

/* True for the name of SRV records, which tell the port: "_web._tcp.example.com". */
static bool value_is_service(const char *text)
{
	return text[0] == '_' && !strchr(text, ':') && strlen(text) < HOST_BYTES;
}

/*
 * True for a label of Kubernetes: up to <most> lower-case letters, digits and '-', which is neither
 * first nor last.
 */
static bool value_is_label(const char *text, size_t len, size_t most)
{
	return len && len <= most && strspn(text, "abcdefghijklmnopqrstuvwxyz0123456789-") >= len &&
	       text[0] != '-' && text[len - 1] != '-';
}

/*
 * Reads a Kubernetes service, "NAMESPACE/NAME:PORT". For a port with a number, <host> gets
 * "NAMESPACE/NAME", else all of <text>. False: it is malformed.
 */
static bool value_split_service(const char *text, char host[HOST_BYTES], uint16_t *port)
{
	const char *slash = strchr(text, '/'), *colon = strchr(slash, ':');
	size_t len = colon ? (size_t)(colon - text) : 0;
	char number[32], x[32];

	if (!colon || strlen(text) >= HOST_BYTES ||
	    !value_is_label(text, (size_t)(slash - text), 63) ||
	    !value_is_label(slash + 1, (size_t)(colon - slash - 1), 63) ||
	    !value_is_label(colon + 1, strlen(colon + 1), 15))
		return false;
	memcpy(host, text, strlen(text) + 1);
	if (colon[1 + strspn(colon + 1, "0123456789")])
		return true;
	host[len] = '\0';
	snprintf(number, sizeof(number), "x%s", colon);
	return !lb_addr_split(number, x, sizeof(x), port);
}

/* False: <text> is malformed. The host of a unix socket is `localhost`, also for TLS. */
static bool value_split_backend(const char *text, char host[HOST_BYTES], uint16_t *port)
{
	struct lb_addr addr;

	if (lb_unix_is_meant(text)) {
		snprintf(host, HOST_BYTES, "localhost");
		return !lb_unix_addr_parse(text, &addr);
	}
	if (strchr(text, '/'))
		return value_split_service(text, host, port);
	if (value_is_service(text))
		memcpy(host, text, strlen(text) + 1);
	else if (lb_server_addr_split(text, host, HOST_BYTES, port))
		return false;
	return value_host_is_sound(text, host);
}

static int value_parse_backend(const struct lb_schema_key *key, const char *text, void *field)
{
	struct lb_backend_config *backend = field;
	char host[HOST_BYTES];
	uint16_t port = 0;
	int r;

	if (!value_split_backend(text, host, &port))
		return -EINVAL;
	r = value_store(text, &backend->addr);
	if (r)
		return r;
	r = value_store(host, &backend->host);
	if (r) {
		free(LB_TAKE_PTR(backend->addr));
		return r;
	}
	backend->port = port;
	return 0;
}

static int value_parse_address(const struct lb_schema_key *key, const char *text, void *field)
{
	struct lb_addr addr;

	if (lb_addr_parse(text, &addr))
		return -EINVAL;
	/* Our IPv6 listeners take no IPv4 clients, so a mapped address can only mean IPv4. */
	lb_addr_unmap(&addr);
	*(struct lb_addr *)field = addr;
	return 0;
}

static int value_parse_listen(const struct lb_schema_key *key, const char *text, void *field)
{
	const char *colon = strrchr(text, ':'), *dash = colon ? strchr(colon, '-') : NULL;
	struct lb_listen_config l = {0};
	LB_AUTO_FREE char *first = dash ? strndup(text, (size_t)(dash - text)) : strdup(text);
	uint64_t last = 0;

	if (!first)
		return -ENOMEM;
	if (value_parse_address(key, first, &l.addr) ||
	    (dash && (lb_units_parse_number(dash + 1, &last) || last > UINT16_MAX ||
		      last < lb_addr_port(&l.addr))))
		return -EINVAL;
	l.port_max = dash ? (uint32_t)last : lb_addr_port(&l.addr);
	*(struct lb_listen_config *)field = l;
	return 0;
}

/*
 * True for an address that a single host can have. Link-local addresses are refused: without an
 * interface they are ambiguous.
 */
static bool value_is_host_address(const struct lb_addr *addr)
{
	const struct in6_addr *in6 = &addr->in6.sin6_addr;

	if (lb_addr_is_any(addr))
		return false;
	if (addr->sa.sa_family == AF_INET6)
		return !IN6_IS_ADDR_MULTICAST(in6) && !IN6_IS_ADDR_LINKLOCAL(in6);
	return ntohl(addr->in4.sin_addr.s_addr) >> 28 < 0xe;
}

static int value_parse_host(const struct lb_schema_key *key, const char *text, void *field)
{
	struct lb_addr addr;

	if (lb_addr_parse_host(strchr(text, ':') ? AF_INET6 : AF_INET, text, &addr))
		return -EINVAL;
	lb_addr_unmap(&addr);
	if (!value_is_host_address(&addr))
		return -EINVAL;
	*(struct lb_addr *)field = addr;
	return 0;
}

static int value_parse_dns(const struct lb_schema_key *key, const char *text, void *field)
{
	struct lb_addr addr;

	if (value_parse_address(key, text, &addr)) {
		if (value_parse_host(key, text, &addr))
			return -EINVAL;
		lb_addr_set_port(&addr, DNS_PORT);
	}
	if (!value_is_host_address(&addr))
		return -EINVAL;
	*(struct lb_addr *)field = addr;
	return 0;
}

static int value_parse_prefix(const struct lb_schema_key *key, const char *text, void *field)
{
	return lb_prefix_parse(text, field);
}

static bool value_is_status(uint64_t n)
{
	return n >= 100 && n <= 599;
}

static int value_parse_status(const struct lb_schema_key *key, const char *text, void *field)
{
	char first[4] = "";
	size_t length = strcspn(text, "-");
	uint64_t from, to;

	if (length >= sizeof(first))
		return -EINVAL;
	memcpy(first, text, length);
	if (lb_units_parse_number(first, &from))
		return -EINVAL;
	to = from;
	if (text[length] && lb_units_parse_number(text + length + 1, &to))
		return -EINVAL;
	if (!value_is_status(from) || !value_is_status(to) || from > to)
		return -EINVAL;
	*(struct lb_status_range *)field = (struct lb_status_range){(uint16_t)from, (uint16_t)to};
	return 0;
}

/* --- field -> text ---------------------------------------------------------------------------- */

/* Decodes one character of valid UTF-8. */
static uint32_t value_next_char(const unsigned char **p)
{
	const unsigned char *s = *p;
	unsigned extra = *s < 0x80 ? 0 : *s < 0xe0 ? 1 : *s < 0xf0 ? 2 : 3;
	uint32_t c = extra ? *s & (0x3fu >> extra) : *s;

	for (s++; extra && (*s & 0xc0) == 0x80; extra--)
		c = c << 6 | (*s++ & 0x3f);
	*p = s;
	return c;
}

/* True for characters that a YAML reader would refuse or change inside double quotes. */
static bool value_needs_escape(uint32_t c)
{
	return c < 0x20 || (c >= 0x7f && c < 0xa0) || c == '"' || c == '\\' || c == 0x2028 ||
	       c == 0x2029 || c == 0xfeff || c == 0xfffe || c == 0xffff;
}

static void value_print_quoted(const char *text, FILE *out)
{
	const unsigned char *p = (const unsigned char *)text;

	fputc('"', out);
	while (*p) {
		const unsigned char *start = p;
		uint32_t c = value_next_char(&p);

		if (!value_needs_escape(c))
			fwrite(start, 1, (size_t)(p - start), out);
		else if (c == '"' || c == '\\')
			fprintf(out, "\\%c", (char)c);
		else if (c < 0x100)
			fprintf(out, "\\x%02x", c);
		else
			fprintf(out, "\\u%04x", c);
	}
	fputc('"', out);
}

static void value_print_bool(const struct lb_schema_key *key, const void *field, FILE *out)
{
	fputs(*(const bool *)field ? "true" : "false", out);
}

static void value_print_port(const struct lb_schema_key *key, const void *field, FILE *out)
{
	fprintf(out, "%u", *(const uint16_t *)field);
}

static void value_print_long(const struct lb_schema_key *key, const void *field, FILE *out)
{
	fprintf(out, "%" PRIu64, *(const uint64_t *)field);
}

static void value_print_word(const struct lb_schema_key *key, const void *field, FILE *out)
{
	const struct lb_schema_word *w = key->words;

	while (w->word && w->value != *(const int *)field)
		w++;
	if (w->word)
		fputs(w->word, out);
}

static void value_print_number(const struct lb_schema_key *key, const void *field, FILE *out)
{
	uint32_t n = *(const uint32_t *)field;

	if (key->words && !value_in_range(key, n))
		value_print_word(key, field, out);
	else
		fprintf(out, "%" PRIu32, n);
}

static void value_print_string(const struct lb_schema_key *key, const void *field, FILE *out)
{
	value_print_quoted(*(char *const *)field, out);
}

/*
 * Returns the length of the UTF-8 character at <p>, if it is one that can be printed as it is; 0:
 * the byte must be escaped.
 */
static size_t value_printable_char(const unsigned char *p, size_t left)
{
	size_t len = *p < 0x80   ? 1
		     : *p < 0xc2 ? 0
		     : *p < 0xe0 ? 2
		     : *p < 0xf0 ? 3
		     : *p < 0xf5 ? 4
				 : 0;
	uint32_t c;

	if (!len || len > left)
		return 0;
	for (size_t i = 1; i < len; i++)
		if ((p[i] & 0xc0) != 0x80)
			return 0;
	c = value_next_char(&(const unsigned char *){p});
	/* No overlong form, no surrogate, nothing above U+10FFFF. */
	if ((len == 3 && c < 0x800) || (len == 4 && (c < 0x10000 || c > 0x10ffff)) ||
	    (c >= 0xd800 && c < 0xe000))
		return 0;
	return value_needs_escape(c) ? 0 : len;
}

/* Unlike text for people, bytes have only escapes that mean one byte each. */
static void value_print_text(const struct lb_schema_key *key, const void *field, FILE *out)
{
	const struct lb_text *text = field;
	const unsigned char *p = (const unsigned char *)text->data, *end = p + text->size;

	fputc('"', out);
	while (p < end) {
		size_t len = value_printable_char(p, (size_t)(end - p));

		if (len)
			fwrite(p, 1, len, out);
		else if (*p == '"' || *p == '\\')
			fprintf(out, "\\%c", *p);
		else
			fprintf(out, "\\x%02x", *p);
		p += len ? len : 1;
	}
	fputc('"', out);
}

static void value_print_hex(const struct lb_schema_key *key, const void *field, FILE *out)
{
	const struct lb_text *text = field;

	for (size_t i = 0; i < text->size; i++)
		fprintf(out, "%s%02x", i ? " " : "\"", (uint8_t)text->data[i]);
	fputc('"', out);
}

static void value_print_address(const struct lb_schema_key *key, const void *field, FILE *out)
{
	char text[LB_ADDR_STR_MAX];

	value_print_quoted(lb_addr_format(field, text), out);
}

static void value_print_host(const struct lb_schema_key *key, const void *field, FILE *out)
{
	char text[LB_ADDR_STR_MAX];

	value_print_quoted(lb_addr_format_host(field, text), out);
}

static void value_print_prefix(const struct lb_schema_key *key, const void *field, FILE *out)
{
	char text[LB_PREFIX_STR_MAX];

	value_print_quoted(lb_prefix_format(field, text), out);
}

static void value_print_status(const struct lb_schema_key *key, const void *field, FILE *out)
{
	const struct lb_status_range *range = field;

	if (range->from == range->to)
		fprintf(out, "%u", range->from);
	else
		fprintf(out, "%u-%u", range->from, range->to);
}

static void value_print_listen(const struct lb_schema_key *key, const void *field, FILE *out)
{
	char text[LB_LISTEN_STR_MAX];

	value_print_quoted(lb_config_listen_format(field, text), out);
}

/* --- the types -------------------------------------------------------------------------------- */

static const struct type types[] = {
	[LB_SCHEMA_BOOL] = {value_parse_bool, value_print_bool, sizeof(bool)},
	[LB_SCHEMA_NUMBER] = {value_parse_number, value_print_number, sizeof(uint32_t)},
	[LB_SCHEMA_PORT] = {value_parse_port, value_print_port, sizeof(uint16_t)},
	[LB_SCHEMA_MS] = {value_parse_with_unit, value_print_long, sizeof(uint64_t)},
	[LB_SCHEMA_BYTES] = {value_parse_with_unit, value_print_long, sizeof(uint64_t)},
	[LB_SCHEMA_WORD] = {value_parse_word, value_print_word, sizeof(int)},
	[LB_SCHEMA_STRING] = {value_parse_string, value_print_string, sizeof(char *),
			      .on_heap = true},
	[LB_SCHEMA_TEXT] = {value_parse_text, value_print_text, sizeof(struct lb_text),
			    .on_heap = true, .sized = true},
	[LB_SCHEMA_HEX] = {value_parse_hex, value_print_hex, sizeof(struct lb_text),
			   .on_heap = true, .sized = true},
	[LB_SCHEMA_PATH] = {value_parse_path, value_print_string, sizeof(char *), .on_heap = true},
	[LB_SCHEMA_ENDPOINT] = {value_parse_endpoint, value_print_string, sizeof(char *),
				.on_heap = true},
	[LB_SCHEMA_BACKEND] = {value_parse_backend, value_print_string, sizeof(char *),
			       .on_heap = true},
	[LB_SCHEMA_ADDRESS] = {value_parse_address, value_print_address, sizeof(struct lb_addr)},
	[LB_SCHEMA_LISTEN] = {value_parse_listen, value_print_listen,
			      sizeof(struct lb_listen_config)},
	[LB_SCHEMA_HOST] = {value_parse_host, value_print_host, sizeof(struct lb_addr)},
	[LB_SCHEMA_DNS] = {value_parse_dns, value_print_address, sizeof(struct lb_addr)},
	[LB_SCHEMA_PREFIX] = {value_parse_prefix, value_print_prefix, sizeof(struct lb_prefix)},
	[LB_SCHEMA_STATUS] = {value_parse_status, value_print_status,
			      sizeof(struct lb_status_range)},
};

/* For LB_SCHEMA_BACKEND, <field> is the whole struct, but only <addr> is compared and printed. */
_Static_assert(offsetof(struct lb_backend_config, addr) == 0, "addr comes first");

int lb_schema_value_parse(const struct lb_schema_key *key, const char *text, bool plain,
			  void *field)
{
	char buf[LB_SCHEMA_RESPELT_BYTES];

	if (key->nothing && !key->list && value_means_nothing(key, text, plain))
		return 0;
	if (key->secret && key->type == LB_SCHEMA_HEX && !strcmp(text, LB_SCHEMA_HIDDEN))
		return value_parse_text(key, text, field);
	return types[key->type].parse(key, lb_schema_respell(key, text, buf), field);
}

int lb_schema_value_set_default(const struct lb_schema_key *key, void *field)
{
	/* Thousands of backends have the same defaults, so each thread remembers them. */
	static __thread struct known_default {
		const struct lb_schema_key *key;
		uint64_t value;
	} known[KNOWN_DEFAULTS];
	struct known_default *k = &known[(uintptr_t)key / sizeof(*key) % KNOWN_DEFAULTS];
	const struct type *type = &types[key->type];
	int err;

	if (k->key == key) {
		memcpy(field, &k->value, type->size);
		return 0;
	}
	err = key->def ? lb_schema_value_parse(key, key->def, true, field) : 0;
	if (!err && !type->on_heap && type->size <= sizeof(k->value)) {
		k->key = key;
		memcpy(&k->value, field, type->size);
	}
	return err;
}

void lb_schema_value_print(const struct lb_schema_key *key, const void *field, FILE *out)
{
	if (key->nothing && !key->list && lb_schema_value_is_nothing(key, field))
		fputs(key->nothing, out);
	else if (key->secret)
		value_print_quoted(LB_SCHEMA_HIDDEN, out);
	else
		types[key->type].print(key, field, out);
}

bool lb_schema_value_is_nothing(const struct lb_schema_key *key, const void *field)
{
	if (types[key->type].on_heap)
		return !*(char *const *)field;
	if (key->type == LB_SCHEMA_ADDRESS || key->type == LB_SCHEMA_HOST)
		return ((const struct lb_addr *)field)->sa.sa_family == AF_UNSPEC;
	return key->type == LB_SCHEMA_MS && key->nothing && !*(const uint64_t *)field;
}

bool lb_schema_value_equal(const struct lb_schema_key *key, const void *a, const void *b)
{
	const struct lb_text *x = a, *y = b;
	const char *left, *right;

	if (!types[key->type].on_heap)
		return memcmp(a, b, types[key->type].size) == 0;
	if (types[key->type].sized)
		return x->size == y->size && (!x->size || !memcmp(x->data, y->data, x->size));
	left = *(char *const *)a;
	right = *(char *const *)b;
	return left && right ? strcmp(left, right) == 0 : left == right;
}

void lb_schema_value_free(const struct lb_schema_key *key, void *field)
{
	if (key->type == LB_SCHEMA_BACKEND)
		free(LB_TAKE_PTR(((struct lb_backend_config *)field)->host));
	if (types[key->type].on_heap)
		free(LB_TAKE_PTR(*(char **)field));
	if (!types[key->type].on_heap || types[key->type].sized)
		memset(field, 0, types[key->type].size);
}
