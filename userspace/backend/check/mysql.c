/* SPDX-License-Identifier: MIT */
/*
 * Logs in to MySQL or MariaDB (login.h). A check must never leave in the middle of a login: the
 * server counts hosts that do, and blocks them after max_connect_errors. A login that the server
 * has refused does not count. These are the messages; "->" comes from the server, "<-" from the
 * check:
 *
 *   greeting ->  <- user  [another method ->  <- no password]  ok ->
 *   <- query  ok, or columns, end, rows, end ->  <- quit
 *
 * https://dev.mysql.com/doc/dev/mysql-server/latest/page_protocol_connection_phase.html
 */
#include "backend/check/login.h"

#define STRANGE "the answer is not MySQL's"

/* Header of a MySQL message: length in 3 bytes, little-endian, then the message's number. */
#define MYSQL_HEAD 4u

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

#define MYSQL_METHOD "mysql_native_password"
/*
 * Flags CLIENT_LONG_PASSWORD, PROTOCOL_41, SECURE_CONNECTION and PLUGIN_AUTH; packets of up to 16
 * MiB; character set utf8.
 */
static const uint8_t mysql_client[32] = {0x01, 0x82, 0x08, 0x00, 0x00, 0x00, 0x00, 0x01, 0x21};

/* Further stages: the check waits for the end of the result's columns, and then of its rows. */
enum { MYSQL_COLUMNS = LB_LOGIN_RESULT + 1, MYSQL_ROWS };

/* Appends the header of a message with <bytes> bytes, less than 65536. */
static void mysql_say_head(struct lb_answer *a, size_t bytes, uint8_t number)
{
	const uint8_t head[MYSQL_HEAD] = {(uint8_t)bytes, (uint8_t)(bytes >> 8), 0, number};

	lb_answer_say(a, head, sizeof(head));
}

static void mysql_say_response(struct lb_answer *a)
{
	size_t user = strnlen(a->config->user, LB_CHECK_USER_MAX) + 1;

	mysql_say_head(a, sizeof(mysql_client) + user + 1 + sizeof(MYSQL_METHOD), 1);
	lb_answer_say(a, mysql_client, sizeof(mysql_client));
	lb_login_say_name(a, a->config->user);
	lb_answer_say(a, "", 1); /* length of the password: 0 */
	lb_answer_say(a, MYSQL_METHOD, sizeof(MYSQL_METHOD));
}

/* Returns false if there is no query. */
static bool mysql_say_query(struct lb_answer *a)
{
	const char *query = a->config->query ? a->config->query : MYSQL_QUERY;
	size_t len = lb_login_begin_query(a, query);

	if (!len)
		return false;
	mysql_say_head(a, 1 + len, 0);
	lb_answer_say(a, "\x03", 1); /* COM_QUERY */
	lb_answer_say(a, query, len);
	return true;
}

static void mysql_say_goodbye(struct lb_answer *a)
{
	lb_answer_say(a, "\x01\0\0\0\x01", 5); /* COM_QUIT */
}

/*
 * An error message has 0xff, the error number in 2 bytes, and a text up to its end. After the
 * check's first message, '#' and a state of 5 letters precede the text.
 */
static enum lb_verdict mysql_check_error(struct lb_answer *a, const char *text, size_t len)
{
	unsigned int number;

	if (len < 3)
		return lb_answer_strange(a, STRANGE);
	number = (uint8_t)text[1] | (unsigned int)(uint8_t)text[2] << 8;
	text += 3;
	len -= 3;
	if (len >= 6 && *text == '#') {
		if (a->stage == LB_LOGIN_LOGIN &&
		    (lb_login_is_about_us(text + 1) || number == MYSQL_WANTS_TLS))
			return LB_VERDICT_GOOD;
		text += 6;
		len -= 6;
	}
	if (a->stage != LB_LOGIN_LOGIN && number == MYSQL_WANTS_PASSWORD)
		return LB_VERDICT_GOOD;
	return lb_answer_bad(a, "error %u: %.*s", number, (int)len, text);
}

/* Judges a message of the answer to the query. */
static enum lb_verdict mysql_check_result(struct lb_answer *a, const char *body, size_t len)
{
	uint8_t kind = (uint8_t)*body;
	bool end = kind == MYSQL_END && a->number <= MYSQL_END_MAX;

	if (kind == MYSQL_ERROR) {
		mysql_say_goodbye(a);
		return mysql_check_error(a, body, len);
	}
	if (a->stage == LB_LOGIN_RESULT && kind == MYSQL_FILE)
		return lb_answer_strange(a, STRANGE);
	if (a->stage == LB_LOGIN_RESULT && kind != MYSQL_OK)
		a->stage = MYSQL_COLUMNS;
	else if (a->stage == MYSQL_COLUMNS && end)
		a->stage = MYSQL_ROWS;
	else if (a->stage == LB_LOGIN_RESULT || end) {
		mysql_say_goodbye(a);
		return LB_VERDICT_GOOD;
	}
	return LB_VERDICT_MORE;
}

static enum lb_verdict mysql_judge(struct lb_answer *a, const char *body, size_t len)
{
	uint8_t number = (uint8_t)a->message[3];
	uint8_t kind = (uint8_t)*body;

	if (!len)
		return lb_answer_strange(a, STRANGE);
	if (a->stage != LB_LOGIN_LOGIN)
		return mysql_check_result(a, body, len);
	if (kind == MYSQL_ERROR)
		return mysql_check_error(a, body, len);
	if (!number && kind == MYSQL_HELLO) {
		mysql_say_response(a);
		return LB_VERDICT_MORE;
	}
	if (number && kind == MYSQL_SWITCH) {
		mysql_say_head(a, 0, (uint8_t)(number + 1));
		return LB_VERDICT_MORE;
	}
	if (!number || kind != MYSQL_OK)
		return lb_answer_strange(a, STRANGE);
	if (mysql_say_query(a))
		return LB_VERDICT_MORE;
	mysql_say_goodbye(a);
	return LB_VERDICT_GOOD;
}

static uint32_t mysql_body_bytes(const uint8_t *head)
{
	return head[0] | (uint32_t)head[1] << 8 | (uint32_t)head[2] << 16;
}

static enum lb_verdict mysql_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	static const struct lb_login_messages m = {MYSQL_HEAD, mysql_body_bytes, mysql_judge,
						   STRANGE};

	return lb_login_feed(a, &m, bytes, n);
}

const struct lb_check_ops lb_check_mysql = {.feed = mysql_feed};
