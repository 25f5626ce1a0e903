/* SPDX-License-Identifier: MIT */
/*
 * See login.h. A check must never leave in the middle of a MySQL login: the server counts hosts
 * that do, and blocks them after max_connect_errors. A login that the server has refused does not
 * count.
 *
 * These are the messages; "->" comes from the server, "<-" from the check:
 *
 *   mysql   greeting ->  <- user  [another method ->  <- no password]  ok ->
 *           <- query  ok, or columns, end, rows, end ->  <- quit
 *   pgsql   <- user  authenticated, settings, ready ->  [<- query  result, ready ->]  <- terminate
 *           <- user  request for a password ->   (the server does not log a client that leaves now)
 *
 * https://dev.mysql.com/doc/dev/mysql-server/latest/page_protocol_connection_phase.html
 * https://www.postgresql.org/docs/current/protocol-flow.html
 */
#include "backend/check/login.h"

#include <arpa/inet.h>
#include <stdio.h>
#include <string.h>

#include "base/cleanup.h"

/* A check fails when a login has more bytes than this. Normally it has less than 1 KiB. */
#define LOGIN_MAX 16384u

/* Header of a MySQL message: length in 3 bytes, little-endian, then the message's number. */
#define MYSQL_HEAD 4u
/*
 * Header of a PostgreSQL message: its type, then its length in 4 bytes, big-endian. The length
 * includes these 4 bytes.
 */
#define PGSQL_HEAD 5u

#define MYSQL_OK     0x00
#define MYSQL_HELLO  0x0a
#define MYSQL_FILE   0xfb /* asks for a file of the client */
#define MYSQL_SWITCH 0xfe
#define MYSQL_ERROR  0xff
/* The end of a result's columns or rows has the same first byte as a long row, but fewer bytes. */
#define MYSQL_END     0xfe
#define MYSQL_END_MAX 8u

/* ER_SECURE_TRANSPORT_REQUIRED: the server accepts logins, but only over TLS. */
#define MYSQL_WANTS_TLS 3159u
/* ER_MUST_CHANGE_PASSWORD: only this user can do nothing. */
#define MYSQL_WANTS_PASSWORD 1820u

/*
 * A Galera node that is not in sync accepts logins and answers `SELECT 1`, but refuses what clients
 * do with error 1047. It refuses this statement, too, for which a user needs no rights.
 */
#define MYSQL_QUERY "DO 1"
/* PostgreSQL provides this database for tools. Its default would be the name of the user. */
#define PGSQL_DATABASE "postgres"

#define MYSQL_METHOD "mysql_native_password"
/*
 * Flags CLIENT_LONG_PASSWORD, PROTOCOL_41, SECURE_CONNECTION and PLUGIN_AUTH; packets of up to 16
 * MiB; character set utf8.
 */
static const uint8_t mysql_client[32] = {0x01, 0x82, 0x08, 0x00, 0x00, 0x00, 0x00, 0x01, 0x21};

static bool login_is_mysql(const struct lb_answer *a)
{
	return a->config->protocol == LB_HEALTH_CHECK_MYSQL;
}

/*
 * Appends <bytes> to the reply. They always fit, unless the server sends further messages without
 * waiting for replies. Then they are dropped.
 */
static void login_say(struct lb_answer *a, const void *bytes, size_t n)
{
	if (n > sizeof(a->reply) - a->reply_len)
		return;
	memcpy(a->reply + a->reply_len, bytes, n);
	a->reply_len += n;
}

/* Appends the user's name with its terminating NUL. */
static void login_say_user(struct lb_answer *a)
{
	login_say(a, a->config->user, strnlen(a->config->user, LB_CHECK_USER_MAX));
	login_say(a, "", 1);
}

/* Appends the header of a message with <bytes> bytes, less than 65536. */
static void login_say_mysql_head(struct lb_answer *a, size_t bytes, uint8_t number)
{
	const uint8_t head[MYSQL_HEAD] = {(uint8_t)bytes, (uint8_t)(bytes >> 8), 0, number};

	login_say(a, head, sizeof(head));
}

static void login_say_mysql_response(struct lb_answer *a)
{
	size_t user = strnlen(a->config->user, LB_CHECK_USER_MAX) + 1;

	login_say_mysql_head(a, sizeof(mysql_client) + user + 1 + sizeof(MYSQL_METHOD), 1);
	login_say(a, mysql_client, sizeof(mysql_client));
	login_say_user(a);
	login_say(a, "", 1); /* length of the password: 0 */
	login_say(a, MYSQL_METHOD, sizeof(MYSQL_METHOD));
}

static const char *login_database(const struct lb_health_check_config *config)
{
	if (config->database)
		return config->database;
	return strcmp(config->user, LB_CHECK_USER) ? config->user : PGSQL_DATABASE;
}

/* Appends the startup message of protocol 3.0. */
static void login_say_pgsql_startup(struct lb_answer *a)
{
	static const char begin[] = "\0\0\0\0\0\x03\0\0user", middle[] = "database";
	const char *database = login_database(a->config);

	login_say(a, begin, sizeof(begin));
	login_say_user(a);
	login_say(a, middle, sizeof(middle));
	login_say(a, database, strnlen(database, LB_CHECK_USER_MAX));
	login_say(a, "\0", 2); /* ends the name, and the message */
	a->reply[3] = (char)a->reply_len;
}

/*
 * The server has let the user in. Sends the query. Returns false if there is none, and the check
 * can end.
 */
static bool login_say_query(struct lb_answer *a)
{
	const char *query = a->config->query;
	size_t len;

	if (!query)
		query = login_is_mysql(a) ? MYSQL_QUERY : "";
	len = strnlen(query, LB_CHECK_QUERY_MAX);
	if (!len)
		return false;
	if (login_is_mysql(a)) {
		login_say_mysql_head(a, 1 + len, 0);
		login_say(a, "\x03", 1); /* COM_QUERY */
		login_say(a, query, len);
	} else {
		const uint32_t size = htonl((uint32_t)len + 5);

		login_say(a, "Q", 1);
		login_say(a, &size, sizeof(size));
		login_say(a, query, len);
		login_say(a, "", 1);
	}
	a->stage = LB_LOGIN_RESULT;
	a->bytes = 0;
	return true;
}

/* Ends the session in the regular way. */
static void login_say_goodbye(struct lb_answer *a)
{
	if (login_is_mysql(a))
		login_say(a, "\x01\0\0\0\x01", 5); /* COM_QUIT */
	else
		login_say(a, "X\0\0\0\x04", 5);
}

static enum lb_verdict login_bad(struct lb_answer *a, const char *cause)
{
	snprintf(a->cause, sizeof(a->cause), "%s", cause);
	return LB_VERDICT_BAD;
}

static enum lb_verdict login_bad_protocol(struct lb_answer *a)
{
	a->strange = true;
	return login_bad(a, login_is_mysql(a) ? "the answer is not MySQL's"
					      : "the answer is not PostgreSQL's");
}

/*
 * Whether an error is about the user or the database of the check. SQLSTATE class 28 is "invalid
 * authorization", 3D is "invalid catalog name" (SQL:2003). The server has looked at the login then,
 * so it accepts logins.
 */
static bool login_is_about_us(const char *state)
{
	return !strncmp(state, "28", 2) || !strncmp(state, "3D", 2);
}

/*
 * PgBouncer sends the SQLSTATE "protocol violation" with all its own errors, also when it has no
 * connection left or cannot reach PostgreSQL. Only their texts tell them apart.
 */
static bool login_is_pgbouncer_about_us(const char *state, const char *text)
{
	static const char *const texts[] = {"authentication failed", "no such user",
					    "no such database", "login rejected"};
	bool found = false;

	for (size_t i = 0; i < LB_ARRAY_SIZE(texts); i++)
		found = found || strstr(text, texts[i]);
	return found && !strcmp(state, "08P01");
}

/*
 * An error message has 0xff, the error number in 2 bytes, and a text up to its end. After the
 * check's first message, '#' and a state of 5 letters precede the text.
 */
static enum lb_verdict login_check_mysql_error(struct lb_answer *a, const char *text, size_t len)
{
	unsigned int number;

	if (len < 3)
		return login_bad_protocol(a);
	number = (uint8_t)text[1] | (unsigned int)(uint8_t)text[2] << 8;
	text += 3;
	len -= 3;
	if (len >= 6 && *text == '#') {
		if (a->stage == LB_LOGIN_LOGIN &&
		    (login_is_about_us(text + 1) || number == MYSQL_WANTS_TLS))
			return LB_VERDICT_GOOD;
		text += 6;
		len -= 6;
	}
	if (a->stage != LB_LOGIN_LOGIN && number == MYSQL_WANTS_PASSWORD)
		return LB_VERDICT_GOOD;
	snprintf(a->cause, sizeof(a->cause), "error %u: %.*s", number, (int)len, text);
	return LB_VERDICT_BAD;
}

/* Judges a message of the answer to the query. */
static enum lb_verdict login_check_mysql_result(struct lb_answer *a, const char *body, size_t len)
{
	uint8_t kind = (uint8_t)*body;
	bool end = kind == MYSQL_END && a->size <= MYSQL_END_MAX;

	if (kind == MYSQL_ERROR) {
		login_say_goodbye(a);
		return login_check_mysql_error(a, body, len);
	}
	if (a->stage == LB_LOGIN_RESULT && kind == MYSQL_FILE)
		return login_bad_protocol(a);
	if (a->stage == LB_LOGIN_RESULT && kind != MYSQL_OK)
		a->stage = LB_LOGIN_COLUMNS;
	else if (a->stage == LB_LOGIN_COLUMNS && end)
		a->stage = LB_LOGIN_ROWS;
	else if (a->stage == LB_LOGIN_RESULT || end) {
		login_say_goodbye(a);
		return LB_VERDICT_GOOD;
	}
	return LB_VERDICT_MORE;
}

static enum lb_verdict login_check_mysql(struct lb_answer *a, const char *body, size_t len)
{
	uint8_t number = (uint8_t)a->message[3];
	uint8_t kind = (uint8_t)*body;

	if (!len)
		return login_bad_protocol(a);
	if (a->stage != LB_LOGIN_LOGIN)
		return login_check_mysql_result(a, body, len);
	if (kind == MYSQL_ERROR)
		return login_check_mysql_error(a, body, len);
	if (!number && kind == MYSQL_HELLO) {
		login_say_mysql_response(a);
		return LB_VERDICT_MORE;
	}
	if (number && kind == MYSQL_SWITCH) {
		login_say_mysql_head(a, 0, (uint8_t)(number + 1));
		return LB_VERDICT_MORE;
	}
	if (!number || kind != MYSQL_OK)
		return login_bad_protocol(a);
	if (login_say_query(a))
		return LB_VERDICT_MORE;
	login_say_goodbye(a);
	return LB_VERDICT_GOOD;
}

/* An error message has fields of a letter and a string: C is the SQLSTATE, M is the text. */
static enum lb_verdict login_check_pgsql_error(struct lb_answer *a, const char *body, size_t len)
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
		login_say_goodbye(a);
	else if (login_is_about_us(state) || login_is_pgbouncer_about_us(state, text))
		return LB_VERDICT_GOOD;
	snprintf(a->cause, sizeof(a->cause), "error %s: %s", state, text);
	return LB_VERDICT_BAD;
}

static enum lb_verdict login_check_pgsql(struct lb_answer *a, const char *body, size_t len)
{
	switch (*a->message) {
	case 'E':
		return login_check_pgsql_error(a, body, len);
	case 'R': /* 0: authenticated; anything else asks for a password */
		if (len < 4)
			return login_bad_protocol(a);
		return memcmp(body, "\0\0\0", 4) ? LB_VERDICT_GOOD : LB_VERDICT_MORE;
	case 'Z': /* ready for queries */
		if (a->stage == LB_LOGIN_LOGIN && login_say_query(a))
			return LB_VERDICT_MORE;
		login_say_goodbye(a);
		return LB_VERDICT_GOOD;
	case 'C': /* a statement is complete */
	case 'D': /* a row */
	case 'I': /* the query is empty */
	case 'T': /* columns */
		return a->stage == LB_LOGIN_RESULT ? LB_VERDICT_MORE : login_bad_protocol(a);
	case 'K': /* key for cancel requests */
	case 'N': /* notice */
	case 'S': /* a setting */
	case 'v': /* protocol versions that the server supports */
		return LB_VERDICT_MORE;
	default:
		return login_bad_protocol(a);
	}
}

/*
 * Returns the length of the body, from the message's header. An invalid length becomes a very large
 * one.
 */
static uint32_t login_body_bytes(const struct lb_answer *a)
{
	const uint8_t *head = (const uint8_t *)a->message;

	if (login_is_mysql(a))
		return head[0] | (uint32_t)head[1] << 8 | (uint32_t)head[2] << 16;
	return ((uint32_t)head[1] << 24 | (uint32_t)head[2] << 16 | (uint32_t)head[3] << 8 |
		head[4]) -
	       4;
}

static enum lb_verdict login_feed(struct lb_answer *a, char c)
{
	uint32_t head = login_is_mysql(a) ? MYSQL_HEAD : PGSQL_HEAD, kept;

	/* The last byte of <message> is kept for a NUL. */
	if (a->at < sizeof(a->message) - 1)
		a->message[a->at] = c;
	a->at++;
	if (a->at < head)
		return LB_VERDICT_MORE;
	if (a->at == head)
		a->size = login_body_bytes(a);
	if (a->size > LOGIN_MAX)
		return login_bad_protocol(a);
	if (a->at < head + a->size)
		return LB_VERDICT_MORE;
	kept = a->at < sizeof(a->message) ? a->at : sizeof(a->message) - 1;
	a->message[kept] = '\0';
	a->at = 0;
	if (login_is_mysql(a))
		return login_check_mysql(a, a->message + head, kept - head);
	return login_check_pgsql(a, a->message + head, kept - head);
}

void lb_login_begin(struct lb_answer *a)
{
	if (!login_is_mysql(a))
		login_say_pgsql_startup(a);
}

enum lb_verdict lb_login_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	enum lb_verdict verdict = LB_VERDICT_MORE;

	for (size_t i = 0; i < n && verdict == LB_VERDICT_MORE; i++) {
		if (a->bytes++ >= LOGIN_MAX)
			return login_bad(a, a->stage == LB_LOGIN_LOGIN
						    ? "no end of the login in 16 KiB"
						    : "no end of the result in 16 KiB");
		verdict = login_feed(a, bytes[i]);
	}
	return verdict;
}
