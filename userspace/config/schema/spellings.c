/* SPDX-License-Identifier: MIT */
/*
 * Maps the ways in which people and other programs write a value to ours. A spelling belongs here
 * only if it has one meaning; schema/hints.c explains those that have two. Every spelling must also
 * be in print/json_spellings.c.
 */
#include <ctype.h>
#include <stdio.h>
#include <string.h>
#include <strings.h>

#include "config/schema/schema.h"

#define DIGITS "0123456789"

/* --- words ------------------------------------------------------------------------------------ */

const struct lb_schema_synonym lb_schema_synonyms[] = {
	{"round_robin", "weighted_round_robin"},
	{"static_rr", "weighted_round_robin"},
	{"rr", "weighted_round_robin"},
	{"wrr", "weighted_round_robin"},
	{"least_conn", "least_connections"},
	{"least_connection", "least_connections"},
	{"weighted_least_connections", "least_connections"},
	{"lc", "least_connections"},
	{"wlc", "least_connections"},
	{"p2c", "random_two"},
	{"power_of_two", "random_two"},
	{"source", "source_hash"},
	{"source_ip", "source_hash"},
	{"ip_hash", "source_hash"},
	{"sh", "source_hash"},
	{"send_proxy", "v1"},
	{"send_proxy_v2", "v2"},
	{"2", "v2"},
	{"tls_1.2", "1.2"},
	{"tlsv1_2", "1.2"},
	{"tls_1.3", "1.3"},
	{"tlsv1_3", "1.3"},
	{"require", "required"},
	{"postgres", "pgsql"},
	{"postgresql", "pgsql"},
	{"mariadb", "mysql"},
	{"standby", "replica"},
	{"secondary", "replica"},
	{"inet", "ipv4"},
	{"v4_only", "ipv4"},
	{"inet6", "ipv6"},
	{"v6_only", "ipv6"},
	{"shutdown_backup_sessions", "reset_backups"},
	{"err", "error"},
	{"plain", "text"},
	{0},
};

int lb_schema_truth_of(const char *text)
{
	/* The words of YAML 1.1, in pairs. */
	static const char *const words[] = {"false", "true", "no", "yes", "off", "on"};

	for (int i = 0; i < (int)(sizeof(words) / sizeof(*words)); i++)
		if (!strcasecmp(text, words[i]))
			return i % 2;
	return -1;
}

/* Compares in any case. For an underscore of <word>, <text> may have a dash, a blank or nothing. */
static bool spellings_is_word(const char *word, const char *text)
{
	for (; *word; word++) {
		if (*word == '_')
			text += *text && strchr("_- ", *text);
		else if (tolower((unsigned char)*word) != tolower((unsigned char)*text++))
			return false;
	}
	return !*text;
}

static const struct lb_schema_word *spellings_find(const struct lb_schema_key *key,
						   const char *text)
{
	for (const struct lb_schema_word *w = key->words; w->word; w++)
		if (spellings_is_word(w->word, text))
			return w;
	return NULL;
}

const struct lb_schema_word *lb_schema_word_of(const struct lb_schema_key *key, const char *text)
{
	const struct lb_schema_word *found = spellings_find(key, text);
	int truth = strcasecmp(text, "none") ? lb_schema_truth_of(text) : 0;

	for (const struct lb_schema_word *w = key->words; !found && truth >= 0 && w->word; w++)
		if (lb_schema_truth_of(w->word) == truth)
			found = w;
	for (const struct lb_schema_synonym *s = lb_schema_synonyms; !found && s->theirs; s++)
		if (spellings_is_word(s->theirs, text))
			found = spellings_find(key, s->ours);
	return found;
}

/* --- addresses and numbers -------------------------------------------------------------------- */

const char *lb_schema_scheme_of(const char *text)
{
	if (!strncasecmp(text, "tcp://", strlen("tcp://")))
		return "tcp";
	return strncasecmp(text, "udp://", strlen("udp://")) ? NULL : "udp";
}

/* Skips "tcp://" or "udp://" where the key may have it. check/scheme.c looks at rules. */
static const char *spellings_skip_scheme(const struct lb_schema_key *key, const char *text)
{
	const char *scheme = lb_schema_scheme_of(text);
	const char *own = key->type == LB_SCHEMA_DNS ? "udp" : key->scheme;
	bool of_rule = key->type == LB_SCHEMA_LISTEN || key->type == LB_SCHEMA_BACKEND;

	return scheme && (of_rule || (own && !strcmp(own, scheme))) ? text + strlen("tcp://")
								    : text;
}

/* Joins the first <length> bytes of <head> and <tail>, for a text that is not too long. */
static const char *spellings_join(const char *head, size_t length, const char *tail, char *buf)
{
	(void)snprintf(buf, LB_SCHEMA_RESPELT_BYTES, "%.*s%s", (int)length, head, tail);
	return buf;
}

/* For keys that take no host name. `localhost` is 127.0.0.1 without a look-up. */
static const char *spellings_of_address(const struct lb_schema_key *key, const char *text,
					char *buf)
{
	size_t host = strcspn(text, ":"), length = strlen(text);

	if (host == strlen("localhost") && !strncasecmp(text, "localhost", host))
		return spellings_join("127.0.0.1", strlen("127.0.0.1"), text + host, buf);
	if (!strncmp(text, "*:", 2))
		return text + 1;
	if (key->type == LB_SCHEMA_LISTEN && !text[strspn(text, DIGITS "-")])
		return spellings_join(":", 1, text, buf);
	if (text[0] == '[' && text[length - 1] == ']' && text[host])
		return spellings_join(text + 1, length - 2, "", buf);
	return text;
}

static bool spellings_ends_with(const char *text, const char *end)
{
	return strlen(text) > strlen(end) && !strcmp(text + strlen(text) - strlen(end), end);
}

/* Removes <unit> from the end of <text> if the name of the key says the same: "50%", "10MB/s". */
static const char *spellings_cut(const struct lb_schema_key *key, const char *name,
				 const char *unit, const char *text, char *buf)
{
	if (!spellings_ends_with(key->name, name) || !spellings_ends_with(text, unit))
		return text;
	return spellings_join(text, strlen(text) - strlen(unit), "", buf);
}

const char *lb_schema_respell(const struct lb_schema_key *key, const char *text,
			      char buf[LB_SCHEMA_RESPELT_BYTES])
{
	/* No spelling makes a text longer by more than one byte. */
	if (strlen(text) + 2 > LB_SCHEMA_RESPELT_BYTES)
		return text;
	text = spellings_skip_scheme(key, text);
	switch (key->type) {
	case LB_SCHEMA_ADDRESS:
	case LB_SCHEMA_LISTEN:
	case LB_SCHEMA_HOST:
	case LB_SCHEMA_DNS:
		return spellings_of_address(key, text, buf);
	case LB_SCHEMA_NUMBER:
		return spellings_cut(key, "_percent", "%", text, buf);
	case LB_SCHEMA_BYTES:
		return spellings_cut(key, "_per_sec", "/s", text, buf);
	case LB_SCHEMA_STATUS:
		if (!text[0] || strcasecmp(text + 1, "xx") != 0)
			return text;
		(void)snprintf(buf, LB_SCHEMA_RESPELT_BYTES, "%c00-%c99", text[0], text[0]);
		return buf;
	default:
		return text;
	}
}
