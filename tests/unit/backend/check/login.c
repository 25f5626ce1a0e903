/* SPDX-License-Identifier: MIT */
#include "backend/check/login.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <string.h>

#include <cmocka.h>

#include "backend/check/login_rest.h"

static char user[] = "check", database[] = "postgres", none[] = "", query[] = "SELECT 1";
static const struct lb_health_check_config mysql = {
	.protocol = LB_HEALTH_CHECK_MYSQL, .user = user, .query = none};
static const struct lb_health_check_config pgsql = {
	.protocol = LB_HEALTH_CHECK_PGSQL, .user = user, .database = database};
static const struct lb_health_check_config mysql_do = {.protocol = LB_HEALTH_CHECK_MYSQL,
						       .user = user};
static const struct lb_health_check_config mysql_query = {
	.protocol = LB_HEALTH_CHECK_MYSQL, .user = user, .query = query};
static const struct lb_health_check_config pgsql_query = {
	.protocol = LB_HEALTH_CHECK_PGSQL, .user = user, .query = query};
static char secret[] = "secret";
static const struct lb_health_check_config mysql_secret = {
	.protocol = LB_HEALTH_CHECK_MYSQL, .user = user, .query = none, .password = secret};
static const struct lb_health_check_config pgsql_secret = {
	.protocol = LB_HEALTH_CHECK_PGSQL, .user = user, .password = secret};
static const struct lb_health_check_config mysql_primary = {
	.protocol = LB_HEALTH_CHECK_MYSQL, .user = user, .role = LB_CHECK_ROLE_PRIMARY};
static const struct lb_health_check_config pgsql_replica = {
	.protocol = LB_HEALTH_CHECK_PGSQL, .user = user, .role = LB_CHECK_ROLE_REPLICA};

/* Messages of real servers, slightly shortened: MySQL 9.7, MariaDB 10.11, PostgreSQL 15. */
#define MYSQL_GREETING                                                                  \
	"\x29\0\0\0\n9.7\0\x07\0\0\0saltsalt\0\xff\xff\xff\x02\0\xff\xdf\x15\0\0\0\0\0" \
	"\0\0\0\0\0salt\0"
#define MYSQL_OK      "\x07\0\0\x02\0\0\0\x02\0\0\0"
#define MYSQL_SWITCH  "\x0c\0\0\x02\xfeother\0salt\0"
#define MYSQL_DENIED  "\x16\0\0\x02\xff\x15\x04#28000Access denied"
#define MYSQL_FULL    "\x1d\0\0\x02\xff\x10\x04#08004Too many connections"
#define MYSQL_SEALED  "\x13\0\0\x02\xff\x57\x0c#HY000TLS please"
#define MYSQL_BLOCKED "\x16\0\0\0\xff\x69\x04Host 'x' is blocked"

/* Answers to a query: a result with one column and one row, and errors. */
#define MYSQL_DONE      "\x07\0\0\x01\0\0\0\x02\0\0\0"
#define MYSQL_END       "\x05\0\0\x03\xfe\0\0\x02\0"
#define MYSQL_COLUMNS   "\x01\0\0\x01\x01\x05\0\0\x02\x03one1" MYSQL_END
#define MYSQL_ROW       "\x02\0\0\x04\x01y"
#define MYSQL_LONG_ROW  "\x0a\0\0\x04\xfeyyyyyyyyy"
#define MYSQL_UNREADY   "\x16\0\0\x01\xff\x17\x04#08S01WSREP is late"
#define MYSQL_REFUSED   "\x0f\0\0\x01\xff\x76\x04#42000Denied"
#define MYSQL_EXPIRED   "\x0f\0\0\x01\xff\x1c\x07#HY000Expire"
#define MYSQL_FILE      "\x02\0\0\x01\xfb/"
#define MYSQL_LOCKED    "\x0f\0\0\x02\xff\x2e\x0c#HY000Locked"
#define MYSQL_END_MORE  "\x05\0\0\x05\xfe\0\0\x0a\0"
#define MYSQL_DONE_MORE "\x09\0\0\x01\0\xfc\0\x01\0\x0a\0\0\0"
#define MYSQL_CALL      MYSQL_LOGIN MYSQL_COLUMNS MYSQL_ROW MYSQL_END_MORE MYSQL_DONE_MORE
#define MYSQL_ROLE(row) MYSQL_LOGIN MYSQL_DONE MYSQL_COLUMNS row MYSQL_END
#define PGSQL_ROLE(row) PGSQL_IN PGSQL_READY row PGSQL_READY
#define UNTOLD          "the role cannot be seen in the server's answer"

#define PGSQL_IN      "R\0\0\0\x08\0\0\0\0"
#define PGSQL_SETTING "S\0\0\0\026application_name\0\0"
#define PGSQL_READY   "Z\0\0\0\x05I"
#define PGSQL_ASKS    "R\0\0\0\x17\0\0\0\x0aSCRAM-SHA-256\0\0"
#define PGSQL_STARTS  "E\0\0\0\x2dSFATAL\0C57P03\0Mthe database is starting\0\0"
#define PGSQL_RESULT  "T\0\0\0\006\0\0D\0\0\0\006\0\0C\0\0\0\015SELECT 1\0"
#define PGSQL_ZERO    "E\0\0\0\036C22012\0Mdivision by zero\0\0"
#define PGSQL_NOBODY  "E\0\0\0\035C28000\0Mno such role\0R\0\0\0"

#define MYSQL_LOGIN MYSQL_GREETING MYSQL_OK

/* All errors of PgBouncer itself have the same SQLSTATE. */
#define BOUNCER_TRUST "E\0\0\0\053C08P01\0M\"trust\" authentication failed\0\0"
#define BOUNCER_NO_DB "E\0\0\0\050C08P01\0Mno such database: postgres\0\0"
#define BOUNCER_FULL  "E\0\0\0\051C08P01\0Mno more connections allowed\0\0"

struct row {
	const struct lb_health_check_config *config;
	const char *text;
	size_t len;
	enum lb_verdict verdict;
	const char *cause;
};
#define ROW(config, text, verdict, cause)                         \
	{                                                         \
		&(config), text, sizeof(text) - 1, verdict, cause \
	}

static void the_server_takes_logins_or_says_why_not(void **state)
{
	const struct row rows[] = {
		ROW(mysql, MYSQL_GREETING, LB_VERDICT_MORE, NULL),
		ROW(mysql, MYSQL_GREETING MYSQL_OK, LB_VERDICT_GOOD, NULL),
		ROW(mysql, MYSQL_GREETING MYSQL_SWITCH, LB_VERDICT_MORE, NULL),
		ROW(mysql, MYSQL_GREETING MYSQL_DENIED, LB_VERDICT_GOOD, NULL),
		ROW(mysql, MYSQL_GREETING MYSQL_SEALED, LB_VERDICT_GOOD, NULL),
		ROW(mysql, MYSQL_GREETING MYSQL_FULL, LB_VERDICT_BAD,
		    "error 1040: Too many connections"),
		ROW(mysql, MYSQL_BLOCKED, LB_VERDICT_BAD, "error 1129: Host 'x' is blocked"),
		ROW(mysql, "HTTP/1.1 400 Bad\r\n", LB_VERDICT_BAD, "the answer is not MySQL's"),
		ROW(mysql, "\0\0\0\0", LB_VERDICT_BAD, "the answer is not MySQL's"),
		ROW(mysql, "\x01\0\0\0\xff", LB_VERDICT_BAD, "the answer is not MySQL's"),
		ROW(pgsql, PGSQL_IN PGSQL_SETTING, LB_VERDICT_MORE, NULL),
		ROW(pgsql, PGSQL_IN PGSQL_SETTING PGSQL_READY, LB_VERDICT_GOOD, NULL),
		ROW(pgsql, PGSQL_ASKS, LB_VERDICT_GOOD, NULL),
		ROW(pgsql, PGSQL_STARTS, LB_VERDICT_BAD, "error 57P03: the database is starting"),
		ROW(pgsql, PGSQL_IN PGSQL_STARTS, LB_VERDICT_BAD,
		    "error 57P03: the database is starting"),
		ROW(pgsql, PGSQL_NOBODY, LB_VERDICT_GOOD, NULL),
		ROW(pgsql, BOUNCER_TRUST, LB_VERDICT_GOOD, NULL),
		ROW(pgsql, BOUNCER_NO_DB, LB_VERDICT_GOOD, NULL),
		ROW(pgsql, BOUNCER_FULL, LB_VERDICT_BAD,
		    "error 08P01: no more connections allowed"),
		ROW(pgsql, "E\0\0\0\006C", LB_VERDICT_MORE, NULL),
		ROW(pgsql, "E\0\0\0\005C", LB_VERDICT_BAD, "error : ?"),
		ROW(pgsql, "E\0\0\0\x04", LB_VERDICT_BAD, "error ?: ?"),
		ROW(pgsql, "R\0\0\0\x04", LB_VERDICT_BAD, "the answer is not PostgreSQL's"),
		ROW(pgsql, "R\0\0\0\x03", LB_VERDICT_BAD, "the answer is not PostgreSQL's"),
		ROW(pgsql, "HTTP/1.1 400 Bad\r\n", LB_VERDICT_BAD,
		    "the answer is not PostgreSQL's"),
		/* After the login the server must answer the query. */
		ROW(mysql_do, MYSQL_LOGIN, LB_VERDICT_MORE, NULL),
		ROW(mysql_do, MYSQL_LOGIN MYSQL_DONE, LB_VERDICT_GOOD, NULL),
		ROW(mysql_do, MYSQL_GREETING MYSQL_DENIED, LB_VERDICT_GOOD, NULL),
		ROW(mysql_do, MYSQL_LOGIN MYSQL_UNREADY, LB_VERDICT_BAD,
		    "error 1047: WSREP is late"),
		ROW(mysql_do, MYSQL_LOGIN MYSQL_EXPIRED, LB_VERDICT_GOOD, NULL),
		ROW(mysql_query, MYSQL_LOGIN MYSQL_REFUSED, LB_VERDICT_BAD, "error 1142: Denied"),
		ROW(mysql_query, MYSQL_LOGIN MYSQL_COLUMNS MYSQL_ROW, LB_VERDICT_MORE, NULL),
		ROW(mysql_query, MYSQL_LOGIN MYSQL_COLUMNS MYSQL_LONG_ROW, LB_VERDICT_MORE, NULL),
		ROW(mysql_query, MYSQL_LOGIN MYSQL_COLUMNS MYSQL_ROW MYSQL_END, LB_VERDICT_GOOD,
		    NULL),
		ROW(mysql_query, MYSQL_LOGIN MYSQL_COLUMNS MYSQL_UNREADY, LB_VERDICT_BAD,
		    "error 1047: WSREP is late"),
		ROW(mysql_query, MYSQL_CALL, LB_VERDICT_MORE, NULL),
		ROW(mysql_query, MYSQL_CALL MYSQL_DONE, LB_VERDICT_GOOD, NULL),
		ROW(mysql_query, MYSQL_CALL MYSQL_REFUSED, LB_VERDICT_BAD, "error 1142: Denied"),
		ROW(mysql_query, MYSQL_LOGIN MYSQL_FILE, LB_VERDICT_BAD,
		    "the answer is not MySQL's"),
		ROW(pgsql_query, PGSQL_IN PGSQL_READY, LB_VERDICT_MORE, NULL),
		ROW(pgsql_query, PGSQL_IN PGSQL_READY PGSQL_RESULT, LB_VERDICT_MORE, NULL),
		ROW(pgsql_query, PGSQL_IN PGSQL_READY PGSQL_RESULT PGSQL_READY, LB_VERDICT_GOOD,
		    NULL),
		ROW(pgsql_query, PGSQL_IN PGSQL_READY PGSQL_ZERO, LB_VERDICT_BAD,
		    "error 22012: division by zero"),
		ROW(pgsql_query, PGSQL_IN PGSQL_RESULT, LB_VERDICT_BAD,
		    "the answer is not PostgreSQL's"),
		/* A refusal of the user is enough only if the file asks for no more. */
		ROW(mysql_do, MYSQL_GREETING MYSQL_LOCKED, LB_VERDICT_GOOD, NULL),
		ROW(mysql_query, MYSQL_GREETING MYSQL_DENIED, LB_VERDICT_GOOD, NULL),
		ROW(mysql_query, MYSQL_GREETING MYSQL_LOCKED, LB_VERDICT_BAD,
		    "the query was not run: error 3118: Locked"),
		ROW(mysql_secret, MYSQL_GREETING MYSQL_DENIED, LB_VERDICT_BAD,
		    "error 1045: Access denied"),
		ROW(mysql_primary, MYSQL_GREETING MYSQL_DENIED, LB_VERDICT_BAD,
		    "the role cannot be seen: error 1045: Access denied"),
		ROW(mysql, "\x05\0\0\0\xff\x6a\x04No", LB_VERDICT_BAD, "error 1130: No"),
		ROW(pgsql_secret, PGSQL_NOBODY, LB_VERDICT_BAD, "error 28000: no such role"),
		ROW(pgsql_secret, PGSQL_ASKS PGSQL_READY, LB_VERDICT_BAD,
		    "the answer is not PostgreSQL's"),
		/* Roles. MariaDB may show settings as words. */
		ROW(mysql_primary, MYSQL_ROLE("\4\0\0\4\0010\0010"), LB_VERDICT_GOOD, NULL),
		ROW(mysql_primary, MYSQL_ROLE("\6\0\0\4\3OFF\0010"), LB_VERDICT_GOOD, NULL),
		ROW(mysql_primary, MYSQL_ROLE("\5\0\0\4\2ON\0010"), LB_VERDICT_BAD,
		    "role is replica"),
		ROW(mysql_primary, MYSQL_ROLE("\4\0\0\4\0010\0011"), LB_VERDICT_BAD,
		    "role is replica"),
		ROW(mysql_primary, MYSQL_ROLE("\1\0\0\4\xfb"), LB_VERDICT_BAD, UNTOLD),
		ROW(mysql_primary, MYSQL_LOGIN MYSQL_DONE MYSQL_DONE, LB_VERDICT_BAD, UNTOLD),
		ROW(pgsql_replica, PGSQL_ROLE("D\0\0\0\13\0\1\0\0\0\1t"), LB_VERDICT_GOOD, NULL),
		ROW(pgsql_replica, PGSQL_ROLE("D\0\0\0\13\0\1\0\0\0\1f"), LB_VERDICT_BAD,
		    "role is primary"),
		ROW(pgsql_replica, PGSQL_ROLE(PGSQL_RESULT), LB_VERDICT_BAD, UNTOLD),
	};

	for (size_t i = 0; i < sizeof(rows) / sizeof(*rows); i++) {
		const struct row *r = &rows[i];

		for (size_t piece = 1; piece <= r->len; piece++) {
			enum lb_verdict verdict = LB_VERDICT_MORE;
			struct lb_answer a;

			lb_answer_init(&a, r->config);
			for (size_t at = 0; at < r->len && verdict == LB_VERDICT_MORE; at += piece)
				verdict = lb_answer_feed(&a, r->text + at,
							 piece < r->len - at ? piece : r->len - at);
			assert_int_equal(verdict, r->verdict);
			assert_string_equal(a.cause, r->cause ? r->cause : "");
		}
	}
}

/*
 * Checks that the health check answers <want> after the server has sent <text>. NULL: the server
 * has sent nothing yet.
 */
static void assert_said(struct lb_answer *a, const char *text, size_t len, const char *want,
			size_t want_len)
{
	a->reply_len = text ? 0 : a->reply_len;
	(void)lb_answer_feed(a, text, len);
	assert_int_equal(a->reply_len, want_len);
	assert_memory_equal(a->reply, want, want_len);
}
#define SAID(a, text, want) assert_said(a, text, sizeof(text) - 1, want, sizeof(want) - 1)

static void mysql_is_never_left_in_the_middle(void **state)
{
	struct lb_answer a;

	lb_answer_init(&a, &mysql);
	assert_said(&a, NULL, 0, "", 0);
	SAID(&a, MYSQL_GREETING,
	     "\x3d\0\0\x01\x01\x82\x0a\0\0\0\0\x01\x21\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0\0"
	     "\0"
	     "check\0\0mysql_native_password\0");
	SAID(&a, MYSQL_SWITCH, "\0\0\0\x03");
	SAID(&a, MYSQL_OK, "\x01\0\0\0\x01");
}

static void postgresql_is_asked_first(void **state)
{
	struct lb_answer a;

	lb_answer_init(&a, &pgsql);
	assert_said(&a, NULL, 0, "\0\0\0\x26\0\x03\0\0user\0check\0database\0postgres\0\0", 0x26);
	SAID(&a, PGSQL_IN PGSQL_SETTING, "");
	SAID(&a, PGSQL_READY, "X\0\0\0\x04");
}

static void a_query_follows_the_login(void **state)
{
	struct lb_answer a;

	lb_answer_init(&a, &mysql_do);
	(void)lb_answer_feed(&a, MYSQL_GREETING, sizeof(MYSQL_GREETING) - 1);
	SAID(&a, MYSQL_OK,
	     "\x05\0\0\0\x03"
	     "DO 1");
	SAID(&a, MYSQL_DONE, "\x01\0\0\0\x01");
	/* The session ends in the regular way after an error, too. */
	lb_answer_init(&a, &mysql_do);
	(void)lb_answer_feed(&a, MYSQL_LOGIN, sizeof(MYSQL_LOGIN) - 1);
	SAID(&a, MYSQL_UNREADY, "\x01\0\0\0\x01");

	lb_answer_init(&a, &pgsql_query);
	assert_said(&a, NULL, 0, "\0\0\0\x23\0\x03\0\0user\0check\0database\0check\0\0", 0x23);
	SAID(&a, PGSQL_IN PGSQL_READY, "Q\0\0\0\x0dSELECT 1\0");
	SAID(&a, PGSQL_RESULT PGSQL_READY, "X\0\0\0\x04");
}

static void a_session_ends_politely_whatever_happens(void **state)
{
	struct lb_login_rest *rest;
	struct lb_answer a;

	lb_answer_init(&a, &pgsql_query);
	(void)lb_answer_feed(&a, PGSQL_IN PGSQL_READY, sizeof(PGSQL_IN PGSQL_READY) - 1);
	SAID(&a, "D\0\1\0\0", "X\0\0\0\x04"); /* a row that is too long */

	/* The time is up within the query. The goodbye waits for its end. */
	lb_answer_init(&a, &mysql_do);
	(void)lb_answer_feed(&a, MYSQL_LOGIN, sizeof(MYSQL_LOGIN) - 1);
	rest = lb_login_rest_new(&a);
	SAID(lb_login_rest_answer(rest), MYSQL_COLUMNS, "");
	SAID(lb_login_rest_answer(rest), MYSQL_REFUSED, "\x01\0\0\0\x01");
	lb_login_rest_free(&rest);
}

static void another_connection_cancels_the_query_of_a_session(void **state)
{
	struct lb_answer a;

	lb_answer_init(&a, &mysql_primary);
	(void)lb_answer_feed(&a, MYSQL_LOGIN, sizeof(MYSQL_LOGIN) - 1);
	lb_answer_init_in(&a, &mysql_primary, (struct lb_check_manner){.cancels = a.login.session});
	(void)lb_answer_feed(&a, MYSQL_GREETING, sizeof(MYSQL_GREETING) - 1);
	SAID(&a, MYSQL_OK, "\x0d\0\0\0\x03KILL QUERY 7");
	SAID(&a, MYSQL_DONE, "\x01\0\0\0\x01");

	/* A server that knows no time limits gets the query all the same. */
	lb_answer_init_in(&a, &mysql_query, (struct lb_check_manner){.overran = true});
	(void)lb_answer_feed(&a, MYSQL_LOGIN, sizeof(MYSQL_LOGIN) - 1);
	assert_non_null(memmem(a.reply, a.reply_len, "SET lock_wait_timeout=1,", 24));
	SAID(&a, MYSQL_REFUSED, "\x09\0\0\0\x03SELECT 1");

	lb_answer_init(&a, &pgsql_query);
	(void)lb_answer_feed(&a, NULL, 0);
	SAID(&a, PGSQL_IN "K\0\0\0\14pid.key.", "");
	lb_answer_init_in(&a, &pgsql_query, (struct lb_check_manner){.cancels = a.login.session});
	assert_said(&a, NULL, 0, "\0\0\0\x10\x04\xd2\x16\x2epid.key.", 16);
}

static void only_a_stranger_passes_without_an_answer_to_its_login(void **state)
{
	static const char mariadb[] = "\x0b\0\0\0\n1-MariaDB\0";
	const struct {
		const struct lb_health_check_config *config;
		bool proven, is_mariadb, passes;
	} rows[] = {
		{&mysql_do, .passes = true},
		{&mysql_do, .proven = true},
		{&mysql_do, .is_mariadb = true},
		{&mysql_secret},
		{&mysql_primary},
	};
	struct lb_answer a;

	for (size_t i = 0; i < sizeof(rows) / sizeof(*rows); i++) {
		lb_answer_init_in(&a, rows[i].config,
				  (struct lb_check_manner){.proven = rows[i].proven});
		if (rows[i].is_mariadb)
			(void)lb_answer_feed(&a, mariadb, sizeof(mariadb) - 1);
		else
			(void)lb_answer_feed(&a, MYSQL_GREETING, sizeof(MYSQL_GREETING) - 1);
		assert_int_equal(lb_answer_expire(&a) == LB_VERDICT_GOOD, rows[i].passes);
		assert_int_equal(a.denied, rows[i].passes);
	}
	lb_answer_init(&a, &mysql_do);
	assert_int_equal(lb_answer_expire(&a), LB_VERDICT_BAD);
}

static void mysql_gets_no_password_in_clear_text_without_tls(void **state)
{
	static const char asks[] = "\x16\0\0\x02\xfemysql_clear_password\0";
	struct lb_answer a;

	for (int secure = 1; secure >= 0; secure--) {
		lb_answer_init(&a, &mysql_secret);
		a.secure = secure;
		(void)lb_answer_feed(&a, MYSQL_GREETING, sizeof(MYSQL_GREETING) - 1);
		if (secure)
			SAID(&a, asks, "\7\0\0\3secret\0");
		else
			SAID(&a, asks, "\1\0\0\3\0");
	}
	SAID(&a, MYSQL_DENIED, "");
	assert_string_equal(a.cause, LB_LOGIN_CLEAR_TEXT);
}

static void mysql_with_a_bad_key_still_gets_an_answer(void **state)
{
	struct lb_answer a;

	lb_answer_init(&a, &mysql_secret);
	(void)lb_answer_feed(&a, MYSQL_GREETING, sizeof(MYSQL_GREETING) - 1);
	SAID(&a, "\x11\0\0\2\xfesha256_password\0", "\1\0\0\3\1");
	SAID(&a, "\4\0\0\4\1key", "\1\0\0\5\0");
	SAID(&a, MYSQL_DENIED, "");
	assert_string_equal(a.cause, "the server's RSA key cannot encrypt the password");
}

static void postgresql_must_send_nothing_before_tls(void **state)
{
	struct lb_answer a;

	lb_answer_init(&a, &pgsql);
	a.wants_tls = true;
	assert_said(&a, NULL, 0, "\0\0\0\x08\x04\xd2\x16\x2f", 8);
	assert_int_equal(lb_answer_feed(&a, "S" PGSQL_IN, sizeof(PGSQL_IN)), LB_VERDICT_BAD);
}

static void a_server_that_talks_on_gets_no_more_than_fits(void **state)
{
	enum lb_verdict verdict = LB_VERDICT_MORE;
	struct lb_answer a;

	lb_answer_init(&a, &mysql);
	(void)lb_answer_feed(&a, MYSQL_GREETING, sizeof(MYSQL_GREETING) - 1);
	for (int i = 0; i < 2000 && verdict == LB_VERDICT_MORE; i++)
		verdict = lb_answer_feed(&a, MYSQL_SWITCH, sizeof(MYSQL_SWITCH) - 1);
	assert_int_equal(verdict, LB_VERDICT_BAD);
	assert_string_equal(a.cause, "no end of the login in 16 KiB");
	assert_true(a.reply_len <= sizeof(a.reply));
}

static void the_longest_name_fits(void **state)
{
	char name[100];
	struct lb_health_check_config config = {.user = name, .database = database};
	struct lb_answer a;

	memset(name, 'n', sizeof(name));
	config.protocol = LB_HEALTH_CHECK_MYSQL;
	lb_answer_init(&a, &config);
	(void)lb_answer_feed(&a, MYSQL_GREETING, sizeof(MYSQL_GREETING) - 1);
	assert_int_equal(a.reply_len, 4 + (uint8_t)a.reply[0]);
	config.protocol = LB_HEALTH_CHECK_PGSQL;
	lb_answer_init(&a, &config);
	(void)lb_answer_feed(&a, NULL, 0);
	assert_int_equal(a.reply_len, (uint8_t)a.reply[3]);
	assert_string_equal(a.reply + a.reply_len - 10, "postgres");
	config.database = NULL;
	lb_answer_init(&a, &config);
	(void)lb_answer_feed(&a, NULL, 0);
	assert_int_equal(a.reply_len, (uint8_t)a.reply[3]);
	assert_int_equal(strlen(a.reply + a.reply_len - 65), 63);
}

int main(void)
{
	const struct CMUnitTest tests[] = {
		cmocka_unit_test(the_server_takes_logins_or_says_why_not),
		cmocka_unit_test(mysql_is_never_left_in_the_middle),
		cmocka_unit_test(postgresql_is_asked_first),
		cmocka_unit_test(a_query_follows_the_login),
		cmocka_unit_test(a_session_ends_politely_whatever_happens),
		cmocka_unit_test(another_connection_cancels_the_query_of_a_session),
		cmocka_unit_test(only_a_stranger_passes_without_an_answer_to_its_login),
		cmocka_unit_test(mysql_gets_no_password_in_clear_text_without_tls),
		cmocka_unit_test(mysql_with_a_bad_key_still_gets_an_answer),
		cmocka_unit_test(postgresql_must_send_nothing_before_tls),
		cmocka_unit_test(a_server_that_talks_on_gets_no_more_than_fits),
		cmocka_unit_test(the_longest_name_fits),
	};

	return cmocka_run_group_tests(tests, NULL, NULL);
}
