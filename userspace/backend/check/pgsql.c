/* SPDX-License-Identifier: MIT */
/*
 * Logs in to PostgreSQL (login.h). These are the messages; "->" comes from the server, "<-" from
 * the check:
 *
 *   <- user  authenticated, settings, ready ->  [<- query  result, ready ->]  <- terminate
 *   <- user  request for a password ->   (the server does not log a client that leaves now)
 *
 * https://www.postgresql.org/docs/current/protocol-flow.html
 */
#include <arpa/inet.h>

#include "backend/check/login.h"
#include "base/cleanup.h"

#define STRANGE "the answer is not PostgreSQL's"

/*
 * Header of a PostgreSQL message: its type, then its length in 4 bytes, big-endian. The length
 * includes these 4 bytes.
 */
#define PGSQL_HEAD 5u

/* PostgreSQL provides this database for tools. Its default would be the name of the user. */
#define PGSQL_DATABASE "postgres"

static const char *pgsql_database(const struct lb_health_check_config *config)
{
	if (config->database)
		return config->database;
	return strcmp(config->user, LB_CHECK_USER) ? config->user : PGSQL_DATABASE;
}

/* Appends the startup message of protocol 3.0. */
static void pgsql_say_startup(struct lb_answer *a)
{
	static const char begin[] = "\0\0\0\0\0\x03\0\0user", middle[] = "database";

	lb_answer_say(a, begin, sizeof(begin));
	lb_login_say_name(a, a->config->user);
	lb_answer_say(a, middle, sizeof(middle));
	lb_login_say_name(a, pgsql_database(a->config));
	lb_answer_say(a, "", 1); /* ends the message */
	a->reply[3] = (char)a->reply_len;
}

/* Returns false if there is no query. */
static bool pgsql_say_query(struct lb_answer *a)
{
	const char *query = a->config->query ? a->config->query : "";
	size_t len = lb_login_begin_query(a, query);
	const uint32_t size = htonl((uint32_t)len + 5);

	if (!len)
		return false;
	lb_answer_say(a, "Q", 1);
	lb_answer_say(a, &size, sizeof(size));
	lb_answer_say(a, query, len);
	lb_answer_say(a, "", 1);
	return true;
}

static void pgsql_say_goodbye(struct lb_answer *a)
{
	lb_answer_say(a, "X\0\0\0\x04", 5); /* Terminate */
}

/*
 * PgBouncer sends the SQLSTATE "protocol violation" with all its own errors, also when it has no
 * connection left or cannot reach PostgreSQL. Only their texts tell them apart.
 */
static bool pgsql_is_pgbouncer_about_us(const char *state, const char *text)
{
	static const char *const texts[] = {"authentication failed", "no such user",
					    "no such database", "login rejected"};
	bool found = false;

	for (size_t i = 0; i < LB_ARRAY_SIZE(texts); i++)
		found = found || strstr(text, texts[i]);
	return found && !strcmp(state, "08P01");
}

/* An error message has fields of a letter and a string: C is the SQLSTATE, M is the text. */
static enum lb_verdict pgsql_check_error(struct lb_answer *a, const char *body, size_t len)
{
	const char *state = "?", *text = "?";
	const char *end = body + len;

	while (body < end && *body) {
		const char *field = body + 1;

		if (*body == 'C')
			state = field;
		else if (*body == 'M')
			text = field;
		body = field + strlen(field) + 1;
	}
	if (a->stage == LB_LOGIN_RESULT)
		pgsql_say_goodbye(a);
	else if (lb_login_is_about_us(state) || pgsql_is_pgbouncer_about_us(state, text))
		return LB_VERDICT_GOOD;
	return lb_answer_bad(a, "error %s: %s", state, text);
}

static enum lb_verdict pgsql_judge(struct lb_answer *a, const char *body, size_t len)
{
	switch (*a->message) {
	case 'E':
		return pgsql_check_error(a, body, len);
	case 'R': /* 0: authenticated; anything else asks for a password */
		if (len < 4)
			return lb_answer_strange(a, STRANGE);
		return memcmp(body, "\0\0\0", 4) ? LB_VERDICT_GOOD : LB_VERDICT_MORE;
	case 'Z': /* ready for queries */
		if (a->stage == LB_LOGIN_LOGIN && pgsql_say_query(a))
			return LB_VERDICT_MORE;
		pgsql_say_goodbye(a);
		return LB_VERDICT_GOOD;
	case 'C': /* a statement is complete */
	case 'D': /* a row */
	case 'I': /* the query is empty */
	case 'T': /* columns */
		return a->stage == LB_LOGIN_RESULT ? LB_VERDICT_MORE
						   : lb_answer_strange(a, STRANGE);
	case 'K': /* key for cancel requests */
	case 'N': /* notice */
	case 'S': /* a setting */
	case 'v': /* protocol versions that the server supports */
		return LB_VERDICT_MORE;
	default:
		return lb_answer_strange(a, STRANGE);
	}
}

static uint32_t pgsql_body_bytes(const uint8_t *head)
{
	uint32_t length;

	memcpy(&length, head + 1, sizeof(length));
	return ntohl(length) - 4;
}

static enum lb_verdict pgsql_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	static const struct lb_login_messages m = {PGSQL_HEAD, pgsql_body_bytes, pgsql_judge,
						   STRANGE};

	return lb_login_feed(a, &m, bytes, n);
}

const struct lb_check_ops lb_check_pgsql = {
	.begin = pgsql_say_startup,
	.feed = pgsql_feed,
	.alpn = "postgresql", /* the server accepts TLS from the first byte on only with it */
};
