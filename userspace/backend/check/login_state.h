/* SPDX-License-Identifier: MIT */
/* What a check of a database remembers between messages (login.h). All of it is zero at first. */
#ifndef LB_BACKEND_CHECK_LOGIN_STATE_H
#define LB_BACKEND_CHECK_LOGIN_STATE_H

#include <stdbool.h>
#include <stdint.h>

#define LB_MYSQL_NONCE_BYTES 20u
#define LB_SCRAM_NONCE_CHARS 24u
#define LB_SCRAM_HASH_BYTES  32u

/* What the check waits for. */
enum lb_login_stage {
	LB_LOGIN_START, /* the first exchange, which may lead to TLS */
	LB_LOGIN_LOGIN, /* the end of the login */
	LB_LOGIN_SETUP, /* the result of a statement of the protocol's own, before `query` */
	LB_LOGIN_QUERY, /* the result of `query` */
	LB_LOGIN_ROLE,  /* the result of the query for the role */
};

enum lb_login_role { LB_LOGIN_ROLE_UNKNOWN, LB_LOGIN_PRIMARY, LB_LOGIN_REPLICA };

/* What names a session to its server, so that another connection can cancel its query. */
struct lb_login_session {
	bool known;
	uint8_t key[8]; /* as the server has sent it */
};

struct lb_mysql_state {
	const struct lb_mysql_method *method; /* of the login; NULL: one that we do not know */
	uint8_t nonce[LB_MYSQL_NONCE_BYTES];
	bool awaits_key; /* the check has asked for the server's RSA key */
	bool is_mariadb;
	bool own_tls; /* TLS has begun within the protocol, so the server knows of it */
	enum { LB_MYSQL_HEAD, LB_MYSQL_COLUMNS, LB_MYSQL_ROWS } part; /* of a result */
};

struct lb_pgsql_state {
	bool authenticated;
	enum { LB_SCRAM_NONE, LB_SCRAM_BEGUN, LB_SCRAM_PROVED, LB_SCRAM_DONE } scram;
	char nonce[LB_SCRAM_NONCE_CHARS + 1];
	uint8_t signature[LB_SCRAM_HASH_BYTES]; /* what the server must send to prove itself */
};

struct lb_login_state {
	enum lb_login_stage stage;
	enum lb_login_role role;
	struct lb_login_session session;
	const char *obstacle; /* why the check has not sent its password; NULL: nothing kept it */
	union {
		struct lb_mysql_state mysql;
		struct lb_pgsql_state pgsql;
	};
};

#endif
