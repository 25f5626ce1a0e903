/* SPDX-License-Identifier: MIT */
/*
 * Logs in to PostgreSQL (login.h). These are the messages; "->" comes from the server, "<-" from
 * the check:
 *
 *   [<- request for TLS  yes ->]  <- user  [request for a password ->  <- proof]...
 *   authenticated, settings, ready ->  [<- query  result, ready ->]...  <- terminate
 *
 * To cancel a query, another connection sends the session's key in place of a user, and the server
 * closes it.
 *
 * A check that cannot answer a request for a password leaves without a word. The server does not
 * log that, whereas it would log a Terminate.
 *
 * https://www.postgresql.org/docs/current/protocol-flow.html
 */
#include <arpa/inet.h>

#include "backend/check/pgsql_password.h"
#include "base/bytes.h"

#define STRANGE "the answer is not PostgreSQL's"

/*
 * Header of a PostgreSQL message: its type, then its length in 4 bytes, big-endian. The length
 * includes these 4 bytes.
 */
#define PGSQL_HEAD 5u

/* PostgreSQL provides this database for tools. Its default would be the name of the user. */
#define PGSQL_DATABASE "postgres"

static const struct lb_login_protocol pgsql_protocol;

/* --- the check's messages --------------------------------------------------------------------- */

static const char *pgsql_database(const struct lb_health_check_config *config)
{
	if (config->database)
		return config->database;
	return strcmp(config->user, LB_CHECK_USER) ? config->user : PGSQL_DATABASE;
}

/* Writes the startup message of protocol 3.0 into the empty reply. */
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

static void pgsql_say_cancel(struct lb_answer *a)
{
	lb_answer_say(a, "\0\0\0\x10\x04\xd2\x16\x2e", 8); /* CancelRequest */
	lb_answer_say(a, a->manner.cancels.key, sizeof(a->manner.cancels.key));
}

/* Appends the header of a message whose body has <len> bytes. */
static void pgsql_say_head(struct lb_answer *a, char type, size_t len)
{
	const uint32_t length = htonl((uint32_t)len + 4);

	lb_answer_say(a, &type, 1);
	lb_answer_say(a, &length, sizeof(length));
}

static void pgsql_say_query(struct lb_answer *a, const char *query, size_t len)
{
	pgsql_say_head(a, 'Q', len + 1);
	lb_answer_say(a, query, len);
	lb_answer_say(a, "", 1);
}

static void pgsql_say_goodbye(struct lb_answer *a)
{
	pgsql_say_head(a, 'X', 0); /* Terminate */
}

/* --- the server's messages -------------------------------------------------------------------- */

/* An error message has fields of a letter and a string. */
static enum lb_verdict pgsql_judge_error(struct lb_answer *a, const char *body, size_t len)
{
	struct lb_pgsql_error error = {.state = "?", .text = "?", .routine = ""};
	bool in_login = a->login.stage == LB_LOGIN_LOGIN;
	const char *end = body + len;

	while (body < end && *body) {
		const char *field = body + 1;

		if (*body == 'C')
			error.state = field;
		else if (*body == 'M')
			error.text = field;
		else if (*body == 'R')
			error.routine = field;
		body = field + strlen(field) + 1;
	}
	return lb_login_refused(a, in_login ? lb_refusal_of_pgsql(&error) : LB_REFUSAL_SERVER,
				"error %s: %s", error.state, error.text);
}

/* An authentication message begins with the number of a request. 0 says that the user is in. */
static enum lb_verdict pgsql_judge_request(struct lb_answer *a, const char *body, size_t len)
{
	struct lb_pgsql_proof proof;
	const char *obstacle;
	uint32_t request;

	if (len < sizeof(request) || a->login.stage != LB_LOGIN_LOGIN)
		return lb_answer_strange(a, STRANGE);
	request = (uint32_t)lb_be_get(body, 4);
	a->login.pgsql.authenticated = !request;
	if (!lb_login_password(a))
		return request ? lb_login_refused(a, LB_REFUSAL_STRANGER,
						  "the server wants a password")
			       : LB_VERDICT_MORE;
	obstacle = lb_pgsql_password_answer(a, request, body + sizeof(request),
					    len - sizeof(request), &proof);
	if (obstacle)
		return lb_answer_bad(a, "%s", obstacle);
	if (proof.len) {
		pgsql_say_head(a, 'p', proof.len);
		lb_answer_say(a, proof.bytes, proof.len);
	}
	return LB_VERDICT_MORE;
}

/* Reads the row of the query for the role: one column of one byte, which is true on a replica. */
static void pgsql_read_role(struct lb_answer *a, const char *row, size_t len)
{
	static const char head[] = {0, 1, 0, 0, 0, 1};

	if (len == sizeof(head) + 1 && !memcmp(row, head, sizeof(head)) &&
	    (row[len - 1] == 't' || row[len - 1] == 'f'))
		lb_login_note_role(a, row[len - 1] == 'f');
}

static enum lb_verdict pgsql_judge(struct lb_answer *a, const char *body, size_t len)
{
	switch (*a->message) {
	case 'E':
		return pgsql_judge_error(a, body, len);
	case 'R':
		return pgsql_judge_request(a, body, len);
	case 'Z': /* ready for queries */
		return a->login.pgsql.authenticated ? lb_login_go_on(a, &pgsql_protocol)
						    : lb_answer_strange(a, STRANGE);
	case 'D': /* a row */
		if (a->login.stage == LB_LOGIN_ROLE)
			pgsql_read_role(a, body, len);
		__attribute__((fallthrough));
	case 'C': /* a statement is complete */
	case 'I': /* the query is empty */
	case 'T': /* columns */
		return a->login.stage > LB_LOGIN_LOGIN ? LB_VERDICT_MORE
						       : lb_answer_strange(a, STRANGE);
	case 'K': /* key for cancel requests */
		a->login.session.known = len == sizeof(a->login.session.key);
		if (a->login.session.known)
			memcpy(a->login.session.key, body, len);
		return LB_VERDICT_MORE;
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
	return (uint32_t)lb_be_get(head + 1, 4) - 4;
}

static const struct lb_login_protocol pgsql_protocol = {
	.head = PGSQL_HEAD,
	.body_bytes = pgsql_body_bytes,
	.judge = pgsql_judge,
	.say_query = pgsql_say_query,
	.say_goodbye = pgsql_say_goodbye,
	.default_query = "",
	.role_query = "SELECT pg_catalog.pg_is_in_recovery()",
	.strange = STRANGE,
};

static enum lb_verdict pgsql_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	/* The answer to a request for TLS is a single letter, or an error message. */
	bool letter = n && a->wants_tls && !a->bytes;

	if (letter && *bytes == 'N')
		return lb_answer_bad(a, "TLS: " LB_LOGIN_NO_TLS);
	if (letter && *bytes == 'S') {
		a->start_tls = true;
		a->bytes++;
		return lb_login_feed(a, &pgsql_protocol, bytes + 1, n - 1);
	}
	if (!n && a->wants_tls)
		lb_answer_say(a, "\0\0\0\x08\x04\xd2\x16\x2f", 8); /* SSLRequest */
	if (a->login.stage == LB_LOGIN_START && !a->wants_tls) {
		a->login.stage = LB_LOGIN_LOGIN;
		if (a->manner.cancels.known)
			pgsql_say_cancel(a);
		else
			pgsql_say_startup(a);
	}
	return lb_login_feed(a, &pgsql_protocol, bytes, n);
}

const struct lb_check_ops lb_check_pgsql = {
	.feed = pgsql_feed,
	.piles_up = true,
	.alpn = "postgresql", /* the server accepts TLS from the first byte on only with it */
};
