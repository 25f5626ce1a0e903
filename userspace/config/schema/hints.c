/* SPDX-License-Identifier: MIT */
/*
 * Tells how to correct a value that its key has refused. Where the text has two meanings, the hint
 * names both. A hint must never change what is accepted.
 */
#include <ctype.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "base/addr.h"
#include "base/cleanup.h"
#include "config/config.h"
#include "config/portless.h"
#include "config/prefix.h"
#include "config/schema/schema.h"
#include "config/units.h"

#define DIGITS "0123456789"
/* Longer texts get no hint, because hints repeat the text. */
#define TEXT_MAX 100

#define SAY(buf, ...) \
	((void)snprintf(buf, LB_SCHEMA_ADVICE_BYTES, __VA_ARGS__), (const char *)(buf))

/* Values of other programs that have no single word here. Each text ends with a blank. */
static const struct {
	const char *key, *texts, *hint;
} known[] = {
	{"balance", "random least_request ",
	 "write random_two for the better of two random backends, least_connections for the best "
	 "of all, or weighted_round_robin to ignore their load"},
	{"balance", "hash ring_hash maglev mh consistent ",
	 "source_hash is a consistent hash of the client's address"},
	{"protocol", "https ssl tls ssl-hello-chk ",
	 "TLS has a key of its own, tls; leave the protocol that runs inside it here"},
	{"proxy_protocol", "1 ", "write v1 for version 1, or v2 for what true means"},
	{"client_auth", "on true yes ", "write required"},
	{"client_auth", "off false no ", "write none"},
	{"on_down", "shutdown-sessions ", "write reset"},
	{"weight", "0 ", "a backend that gets no new clients has drain: true"},
	{"accept_proxy_protocol", "true yes on v1 v2 ",
	 "list the addresses of the proxies; each may send either version"},
	{"deny_list", "all any ",
	 "an allow_list alone refuses all other clients; remove deny_list, which would refuse "
	 "those too"},
	{"source", "clientip transparent $remote_addr ", "write client"},
	{"level", "notice ", "write info or warn"},
	{"level", "crit alert emerg critical fatal ", "write error"},
};

/* Whether the first word of <text> is one of <words>, each of which ends with a blank. */
static bool hints_is_among(const char *text, const char *words)
{
	size_t length = strcspn(text, " (");

	for (const char *p = words; *p; p += strcspn(p, " ") + 1)
		if (strcspn(p, " ") == length && !strncasecmp(p, text, length))
			return true;
	return false;
}

static bool hints_accepts(const struct lb_schema_key *key, const char *text)
{
	union {
		struct lb_backend_config backend;
		struct lb_listen_config listen;
		struct lb_prefix prefix;
	} field;
	bool telling;

	memset(&field, 0, sizeof(field));
	if (lb_schema_value_parse(key, text, true, &field))
		return false;
	/* Nearly every word is a host name, so a backend without a port makes no good hint. */
	telling = key->type != LB_SCHEMA_BACKEND || !lb_config_is_portless(&field.backend);
	lb_schema_value_free(key, &field);
	return telling;
}

/* Whether the key takes <length> bytes of <text> as its value. */
static bool hints_accepts_part(const struct lb_schema_key *key, const char *text, size_t length)
{
	char part[TEXT_MAX + 1];

	(void)snprintf(part, sizeof(part), "%.*s", (int)length, text);
	return hints_accepts(key, part);
}

const char *lb_schema_as_list(const char *text, char *buf, size_t size)
{
	size_t used = 0, count = 0;

	for (text += strspn(text, ", "); *text && used < size; text += strspn(text, ", ")) {
		size_t length = strcspn(text, ", ");

		used += (size_t)snprintf(buf + used, size - used, "%s\"%.*s\"",
					 count++ ? ", " : "[", (int)length, text);
		text += length;
	}
	if (count < 2 || used + 2 > size)
		return NULL;
	memcpy(buf + used, "]", 2);
	return buf;
}

/* For "a, b" where each entry is good. */
static const char *hints_of_list(const struct lb_schema_key *key, const char *text, char *buf)
{
	char list[2 * TEXT_MAX];

	if (!key->list && key->type != LB_SCHEMA_BACKEND)
		return NULL;
	for (const char *p = text; *p; p += strcspn(p, ", "), p += strspn(p, ", "))
		if (!hints_accepts_part(key, p, strcspn(p, ", ")))
			return NULL;
	return lb_schema_as_list(text, list, sizeof(list)) ? SAY(buf, "write a list: %s", list)
							   : NULL;
}

/* --- numbers ---------------------------------------------------------------------------------- */

static const char *hints_of_time(const char *text, char *buf)
{
	int n = (int)strspn(text, DIGITS ".");
	const char *unit = text + n + (text[n] == ' ');
	uint64_t ms;
	int r = lb_units_parse_ms(text, &ms);

	if (r == -EDOM)
		return "times count in whole milliseconds";
	if (r != -EINVAL || !n)
		return NULL;
	if (!*unit && strchr(text, '.'))
		return SAY(buf, "a fraction needs a unit, as in %.*ss", n, text);
	if (!strcmp(unit, "M"))
		return SAY(buf,
			   "M is a minute or, in nginx, a month: write %.*smin, or days with d", n,
			   text);
	return "units are ms, s, min, h, d, as in 1.5s or 1h30m";
}

static const char *hints_of_size(const char *text, char *buf)
{
	int n = (int)strspn(text, DIGITS ".");
	const char *unit = text + n + (text[n] == ' ');
	int prefix = toupper((unsigned char)*unit), decimal = prefix == 'K' ? 'k' : prefix;
	uint64_t bytes;
	int r = lb_units_parse_bytes(text, &bytes);

	if (r == -EDOM)
		return "sizes count in whole bytes";
	if (r != -EINVAL || !n)
		return NULL;
	if (*unit && strchr("KMGT", prefix)) {
		if (!unit[1] || !strcmp(unit + 1, "/s"))
			return SAY(buf,
				   "write %.*s%cB for powers of 1000, or %.*s%ciB for powers of "
				   "1024 as in HAProxy and nginx",
				   n, text, decimal, n, text, prefix);
		if (hints_is_among(unit + 1, "bps ") || !strcmp(unit + 1, "b") ||
		    !strcmp(unit + 1, "b/s"))
			return SAY(buf, "write %.*s%cB for bytes, or %.*s%cbit for bits", n, text,
				   decimal, n, text, decimal);
	}
	return "units are KiB, MiB, GiB, kB, MB, GB";
}

static const char *hints_of_number(const struct lb_schema_key *key, const char *text, char *buf)
{
	int n = (int)strspn(text, DIGITS);

	if (!key->min && hints_is_among(text, "off no false none never unlimited infinite -1 "))
		return strstr(key->help, "0 means no limit") ||
				       strstr(key->help, "0 means never") ||
				       strstr(key->help, "0 turns")
			       ? "write 0"
			       : NULL;
	if (n > 1 && text[0] == '0')
		return "a leading zero means octal to some programs and nothing to others; remove "
		       "it";
	if (key->type == LB_SCHEMA_MS)
		return hints_of_time(text, buf);
	if (key->type == LB_SCHEMA_BYTES)
		return hints_of_size(text, buf);
	if (n && hints_is_among(text + n, "k m "))
		return SAY(buf, "%c is a power of 1000 or of 1024; write all digits", text[n]);
	if (n && hints_is_among(text + n, "/s r/s ") && strstr(key->name, "_per_second"))
		return SAY(buf, "write %.*s", n, text);
	return NULL;
}

/* --- addresses -------------------------------------------------------------------------------- */

/* For an address with more text around it, as in a line of HAProxy or nginx. */
static const char *hints_of_surroundings(const struct lb_schema_key *key, const char *text,
					 char *buf)
{
	const char *scheme = strstr(text, "://"), *at = strchr(text, '@');
	const char *start = scheme ? scheme + strlen("://") : at ? at + 1 : text;
	int length = (int)strcspn(start, "/ ;");
	const char *rest = start + length;

	if (!hints_accepts_part(key, start, (size_t)length))
		return NULL;
	if (*rest && !strcasecmp(rest + 1, "udp") && key->type != LB_SCHEMA_DNS && !key->scheme)
		return SAY(buf, "write \"%.*s\", and protocol: udp in the rule", length, start);
	if (*rest == ' ')
		return SAY(buf, "write \"%.*s\"; options are keys of their own", length, start);
	return SAY(buf, "write \"%.*s\"", length, start);
}

static const char *hints_of_address(const struct lb_schema_key *key, const char *text, char *buf)
{
	bool remote = key->type == LB_SCHEMA_BACKEND || key->type == LB_SCHEMA_ENDPOINT;
	const char *port = text + (text[0] == ':'), *colon = strrchr(text, ':');
	char other[TEXT_MAX + 8];

	if (!strncmp(text, ":::", 3) && key->type == LB_SCHEMA_LISTEN)
		return SAY(buf, "write \"[::]%s\" for IPv6, or [\"%s\", \"[::]%s\"] for IPv4 too",
			   text + 2, text + 2, text + 2);
	(void)snprintf(other, sizeof(other), "127.0.0.1:%s", port);
	if (hints_accepts(key, other))
		return remote ? SAY(buf, "the host is missing, as in \"%s\"", other)
			      : SAY(buf,
				    "write \"%s\" for this host alone, or \":%s\" for every IPv4 "
				    "address",
				    other, port);
	(void)snprintf(other, sizeof(other), "%s:80", text);
	if (text[strspn(text, DIGITS "-")] && hints_accepts(key, other))
		return "the port is missing";
	if (colon) {
		(void)snprintf(other, sizeof(other), "[%.*s]%s", (int)(colon - text), text, colon);
		if (hints_accepts(key, other))
			return SAY(buf, "an IPv6 address needs brackets and a port, as in \"%s\"",
				   other);
	}
	return hints_of_surroundings(key, text, buf);
}

static const char *hints_of_prefix(const char *text, char *buf)
{
	char meant[LB_PREFIX_STR_MAX];
	struct lb_prefix prefix;

	if (!lb_prefix_parse_netmask(text, &prefix))
		return SAY(buf, "write %s", lb_prefix_format(&prefix, meant));
	if (hints_is_among(text, "all any * "))
		return "every address is [0.0.0.0/0, \"::/0\"]";
	if (hints_is_among(text, "localhost "))
		return "write 127.0.0.1 for IPv4, or \"::1\" for IPv6";
	return NULL;
}

/* --- any value -------------------------------------------------------------------------------- */

static const char *hints_of_type(const struct lb_schema_key *key, const char *text, char *buf)
{
	switch (key->type) {
	case LB_SCHEMA_NUMBER:
	case LB_SCHEMA_MS:
	case LB_SCHEMA_BYTES:
		return hints_of_number(key, text, buf);
	case LB_SCHEMA_ENDPOINT:
	case LB_SCHEMA_BACKEND:
	case LB_SCHEMA_ADDRESS:
	case LB_SCHEMA_LISTEN:
		return hints_of_address(key, text, buf);
	case LB_SCHEMA_DNS:
		return hints_of_surroundings(key, text, buf);
	case LB_SCHEMA_HOST:
		return key->flag && strstr(text, "usesrc client") ? "write client" : NULL;
	case LB_SCHEMA_PREFIX:
		return hints_of_prefix(text, buf);
	default:
		return NULL;
	}
}

const char *lb_schema_unsupported(const struct lb_schema_key *key, const char *text)
{
	bool is_address = key->type == LB_SCHEMA_ENDPOINT || key->type == LB_SCHEMA_BACKEND ||
			  key->type == LB_SCHEMA_ADDRESS || key->type == LB_SCHEMA_LISTEN ||
			  key->type == LB_SCHEMA_DNS;
	bool is_unix = text[0] == '/' || !strncmp(text, "unix:", 5) || !strncmp(text, "unix@", 5);

	if (is_unix && key->type == LB_SCHEMA_BACKEND)
		return "a unix socket is written unix:/PATH or unix:@NAME, with up to 107 bytes "
		       "and "
		       "no blanks";
	return is_address && is_unix ? "unix sockets are not supported here" : NULL;
}

const char *lb_schema_hint(const struct lb_schema_key *key, const struct lb_yaml_node *node,
			   char buf[LB_SCHEMA_ADVICE_BYTES])
{
	const char *text = node->text;

	if (strlen(text) > TEXT_MAX)
		return NULL;
	if (strstr(text, "${") && !node->written)
		return SAY(buf, "a variable needs the tag !env: !env \"%s\"", text);
	if (lb_schema_value_is_bare_word(key, node))
		return SAY(buf, "a file of this name is written ./%s", text);
	for (size_t i = 0; i < LB_ARRAY_SIZE(known); i++)
		if (!strcmp(key->name, known[i].key) && hints_is_among(text, known[i].texts))
			return known[i].hint;
	return hints_of_list(key, text, buf) ? buf : hints_of_type(key, text, buf);
}

const char *lb_schema_block_hint(const struct lb_schema_block *block,
				 const struct lb_yaml_node *node, char buf[LB_SCHEMA_ADVICE_BYTES])
{
	int truth = lb_schema_truth_of(node->text);

	if (truth >= 0)
		return lb_schema_find(block, "enabled")
			       ? SAY(buf, "write {enabled: %s}", truth ? "true" : "false")
			       : NULL;
	for (size_t i = 0; i < block->count; i++) {
		const struct lb_schema_key *key = &block->keys[i];

		if (key->type == LB_SCHEMA_WORD && lb_schema_word_of(key, node->text))
			return SAY(buf, "write {%s: %s}", key->name,
				   lb_schema_word_of(key, node->text)->word);
	}
	return NULL;
}
