/* SPDX-License-Identifier: MIT */
/*
 * Finds values that a key accepts, but that mean something else here than in HAProxy, nginx or
 * Envoy. Each doubt becomes a warning with the right spelling, and must never change the value.
 */
#include <ctype.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <strings.h>

#include "base/addr.h"
#include "base/cleanup.h"
#include "config/schema/schema.h"

#define DIGITS "0123456789"
#define UPPER  "ABCDEFGHIJKLMNOPQRSTUVWXYZ"
#define LOWER  "abcdefghijklmnopqrstuvwxyz"
#define NAME   UPPER LOWER DIGITS "_"
/* The longest text that a warning repeats. */
#define TEXT_MAX 100
/* Fewer hexadecimal digits may well be a word or a number. */
#define HEX_DIGITS_MIN 8

#define SAY(buf, ...) \
	((void)snprintf(buf, LB_SCHEMA_ADVICE_BYTES, __VA_ARGS__), (const char *)(buf))

/* Returns what follows <start> in <text>; NULL: it begins otherwise. */
static const char *doubts_after(const char *text, const char *start)
{
	return strncmp(text, start, strlen(start)) ? NULL : text + strlen(start);
}

/* --- paths ------------------------------------------------------------------------------------ */

/* Whether the first <length> bytes of <text> are an IP address, `localhost`, or host:port. */
static bool doubts_is_server(const char *text, size_t length)
{
	char server[TEXT_MAX + 1], host[TEXT_MAX + 1];
	struct lb_addr addr;
	uint16_t port;

	(void)snprintf(server, sizeof(server), "%.*s", (int)length, text);
	return !lb_addr_split(server, host, sizeof(host), &port) ||
	       !lb_addr_parse_host(AF_INET, server, &addr) || !strcmp(server, "localhost");
}

/* For "/run/x.sock mode 660" of HAProxy, and "/var/log/x.log main" of nginx. */
static const char *doubts_of_options(const char *text, char *buf)
{
	const char *blank = strchr(text, ' ');

	if (!blank || strpbrk(blank, "/."))
		return NULL;
	return SAY(buf, "\"%s\" is a part of the file's name; write \"%.*s\" alone", blank,
		   (int)(blank - text), text);
}

static const char *doubts_of_access_log(const char *text, char *buf)
{
	static const char *const starts[] = {"syslog:server=", "syslog://", "udp@", "tcp@", ""};
	const char *server = NULL;
	size_t i = 0, length;

	if (lb_schema_scheme_of(text))
		return NULL;
	while (!server)
		server = doubts_after(text, starts[i++]);
	length = strcspn(server, ", ");
	if (doubts_after(server, "unix:") || (length == 8 && doubts_after(server, "/dev/log")))
		return "means a file; for the local syslog write syslog";
	if (server != text || doubts_is_server(server, length))
		return SAY(buf,
			   "means a file of this name; for a syslog server write \"%s://%.*s\"",
			   doubts_after(text, "tcp@") ? "tcp" : "udp", (int)length, server);
	return doubts_of_options(text, buf);
}

static const char *doubts_of_socket(const char *text, char *buf)
{
	if (doubts_after(text, "unix:") || doubts_after(text, "unix@"))
		return SAY(buf, "\"%.5s\" is a part of the path; write \"%s\"", text,
			   text + (doubts_after(text, "unix:///") ? strlen("unix://") : 5));
	if (strstr(text, "://") || doubts_after(text, "ipv4@") ||
	    doubts_is_server(text, strcspn(text, " ")))
		return "means a Unix socket of this name; lbctl needs a path, and the address for "
		       "HTTP is admin.metrics";
	return doubts_of_options(text, buf);
}

/* --- lists and names -------------------------------------------------------------------------- */

static const char *doubts_of_entry(const char *text, char *buf)
{
	char list[2 * TEXT_MAX];

	if (!lb_schema_as_list(text, list, sizeof(list)))
		return NULL;
	return SAY(buf, "is one entry; for several write %s", list);
}

static const char *doubts_of_interface(const char *text, char *buf)
{
	if (!strcasecmp(text, "all") || !strcasecmp(text, "any") || !strcasecmp(text, "auto") ||
	    strchr(text, '*'))
		return "means an interface with exactly this name; for all of them write "
		       "interfaces: "
		       "auto";
	return doubts_of_entry(text, buf);
}

/* For a host name that is sent as it is, in SNI or in a Host header. */
static const char *doubts_of_host(const char *text, char *buf)
{
	const char *inner = strstr(text, "://");

	if (inner)
		return SAY(buf, "is sent as written; write only the host, \"%.*s\"",
			   (int)strcspn(inner + 3, "/"), inner + 3);
	inner = doubts_after(text, "str(");
	if (inner)
		return SAY(buf, "is sent as written; write only the host, \"%.*s\"",
			   (int)strcspn(inner, ")"), inner);
	if (text[0] == '$' || strchr(text, '(') || strstr(text, "%[") ||
	    !strcmp(text, "ssl_fc_sni"))
		return "is sent as written: variables of nginx and samples of HAProxy do not exist "
		       "here; write the host name";
	return NULL;
}

/* --- health checks ---------------------------------------------------------------------------- */

static const char *doubts_of_method(const char *text, char *buf)
{
	char upper[TEXT_MAX + 1] = "";

	if (!strpbrk(text, LOWER) || text[strspn(text, LOWER UPPER)])
		return NULL;
	for (size_t i = 0; text[i]; i++)
		upper[i] = (char)toupper((unsigned char)text[i]);
	return SAY(buf, "is sent as written, and servers tell the cases apart; write %s", upper);
}

static const char *doubts_of_request(const char *text, char *buf)
{
	const char *version = strstr(text, " HTTP/");

	if (!version)
		return NULL;
	return SAY(buf,
		   "the check adds the version itself; write \"%.*s\", and use host and headers",
		   (int)(version - text), text);
}

/* Envoy writes the text of a check as hexadecimal digits. */
static const char *doubts_of_hex(const char *text, const char *key, char *buf)
{
	size_t length = strlen(text);

	if (length < HEX_DIGITS_MIN || length % 2 || text[strspn(text, DIGITS "abcdefABCDEF")])
		return NULL;
	for (size_t i = 0; i < length; i += 2) {
		int byte = (int)strtol((char[]){text[i], text[i + 1], '\0'}, NULL, 16);

		if (!isprint(byte) && !isspace(byte))
			return NULL;
	}
	return SAY(buf, "is text, not hexadecimal digits; for those write %s_hex", key);
}

static const char *doubts_of_send(const char *text, char *buf)
{
	return doubts_of_hex(text, "send", buf);
}

/* For the words behind `expect` in HAProxy, and for "~ regex" of nginx. */
static const char *doubts_of_match(const char *text, char *buf)
{
	static const char *const words[][2] = {
		{"string ", "expect_contains"}, {"! string ", "expect_lacks"},
		{"rstring ", "expect_pattern"}, {"~ ", "expect_pattern"},
		{"binary ", "expect_hex"},      {"status ", "expect_status"},
	};

	for (size_t i = 0; i < LB_ARRAY_SIZE(words); i++)
		if (doubts_after(text, words[i][0]))
			return SAY(buf, "\"%s\" is a part of the text; write %s with the rest",
				   words[i][0], words[i][1]);
	return NULL;
}

static const char *doubts_of_expect(const char *text, char *buf)
{
	return doubts_of_hex(text, "expect", buf) ? buf : doubts_of_match(text, buf);
}

static const char *doubts_of_proxy_protocol(const char *text, char *buf)
{
	return strcasecmp(text, "on") ? NULL : "on means v2 here, but v1 in nginx; write v1 or v2";
}

/* --- any value -------------------------------------------------------------------------------- */

static const struct {
	const char *key;
	enum lb_schema_type type;
	const char *(*doubt)(const char *text, char *buf);
} by_key[] = {
	{"path", LB_SCHEMA_PATH, doubts_of_access_log},
	{"socket", LB_SCHEMA_PATH, doubts_of_socket},
	{"alpn", LB_SCHEMA_STRING, doubts_of_entry},
	{"interfaces", LB_SCHEMA_STRING, doubts_of_interface},
	{"host", LB_SCHEMA_STRING, doubts_of_host},
	{"tls_name", LB_SCHEMA_STRING, doubts_of_host},
	{"method", LB_SCHEMA_STRING, doubts_of_method},
	{"path", LB_SCHEMA_STRING, doubts_of_request},
	{"send", LB_SCHEMA_TEXT, doubts_of_send},
	{"expect", LB_SCHEMA_TEXT, doubts_of_expect},
	{"expect_contains", LB_SCHEMA_TEXT, doubts_of_match},
	{"expect_lacks", LB_SCHEMA_TEXT, doubts_of_match},
	{"expect_pattern", LB_SCHEMA_TEXT, doubts_of_match},
	{"proxy_protocol", LB_SCHEMA_WORD, doubts_of_proxy_protocol},
};

/*
 * Whether <text> has ${NAME}, or $NAME as a word of its own. Passwords and Redis have other
 * dollars, so the second form counts only with a name in upper case.
 */
static bool doubts_has_variable(const char *text)
{
	for (const char *p = strchr(text, '$'); p; p = strchr(p + 1, '$')) {
		size_t n = strspn(p + 1, UPPER DIGITS "_");

		if (p[1] == '{' && strspn(p + 2, UPPER LOWER "_") && strchr(p, '}'))
			return true;
		if (n > 2 && strspn(p + 1, UPPER) && (p == text || strchr(" /", p[-1])) &&
		    strchr(" /\r\n", p[1 + n]))
			return true;
	}
	return false;
}

const char *lb_schema_doubt(const struct lb_schema_key *key, const struct lb_yaml_node *node,
			    bool secret, char buf[LB_SCHEMA_ADVICE_BYTES])
{
	const char *text = node->text;

	if (key->secret && !strcmp(text, LB_SCHEMA_HIDDEN))
		return "is what --print-config shows in place of a secret; write the value itself";
	if (node->written)
		return NULL;
	if (doubts_has_variable(text))
		return "the variable is taken as written; for its value write !env \"..${NAME}..\"";
	if (strlen(text) > TEXT_MAX || (secret && key->type != LB_SCHEMA_TEXT))
		return NULL; /* only the doubts about a check's texts quote nothing */
	for (size_t i = 0; i < LB_ARRAY_SIZE(by_key); i++) {
		const char *doubt = key->type == by_key[i].type && !strcmp(key->name, by_key[i].key)
					    ? by_key[i].doubt(text, buf)
					    : NULL;

		if (doubt)
			return doubt;
	}
	/* `backend_tls.name` is sent. Other names have no default that comes from `tls_name`. */
	if (key->otherwise && strstr(key->otherwise, "`tls_name`"))
		return doubts_of_host(text, buf);
	if (lb_schema_value_is_bare_word(key, node))
		return SAY(buf, "means the file ./%s in the working directory; write it like this",
			   text);
	return NULL;
}

const char *lb_schema_block_doubt(const struct lb_schema_block *block,
				  const struct lb_yaml_node *node)
{
	if (block != lb_schema_find(&lb_schema_root, "access_log")->block || !node->count ||
	    lb_yaml_get(node, "path"))
		return NULL;
	return "does nothing without path; add path: stdout, syslog or a file";
}
