/* SPDX-License-Identifier: MIT */
/*
 * Redis and its kin, in RESP2: AUTH if there is a password, PING, INFO if a role is asked for, and
 * QUIT. Where INFO is forbidden, renamed or tells no role, as on a Sentinel, ROLE is asked.
 *
 * INFO does not tell every reason for which a primary refuses writes. So a primary also gets a SET
 * that changes nothing, because it is only for a key that exists. A modest check leaves it out.
 *
 * A server that refuses our user or a command is alive. It passes, unless its role is needed. Any
 * other error is one that clients get, too: LOADING, MASTERDOWN, BUSY, DENIED, too many clients.
 * NOAUTH comes before these and hides them, so a server that refuses our password is impaired.
 *
 * Replies are read by lines. a->stage is the command that is being answered. a->number counts down
 * the bytes of the reply to INFO, or counts the lines of the reply to ROLE.
 */
#include <stdlib.h>

#include "backend/check/answer.h"

/* Most bytes of all replies. A primary tells about 70 bytes for each of its replicas. */
#define REPLIES_MAX (256u * 1024)
#define NOT_REDIS   "the answer is not that of Redis"
/* The lines of the reply to ROLE: *5 $5 slave $9 HOST :PORT $9 connected :OFFSET */
#define ROLE_LINE 3u
#define LINK_LINE 8u
#define SET_KEY   "layer4_lb:check"

enum { REDIS_AUTH, REDIS_PING, REDIS_INFO, REDIS_ROLE, REDIS_SET, REDIS_QUIT };

/* What the replies have shown, in a->found[0]. */
enum {
	SEEN_PRIMARY = 1 << 0,
	SEEN_REPLICA = 1 << 1,
	SEEN_NO_LINK = 1 << 2,
	SEEN_LOADING = 1 << 3,
	SEEN_NO_LOGIN = 1 << 4,
	SEEN_ABANDONED = 1 << 5, /* min-replicas-to-write is set, and no replica is left */
};

static bool redis_begins(const char *line, const char *with)
{
	return !strncmp(line, with, strlen(with));
}

/* Sends the command <stage> with up to three arguments. */
#define REDIS_ASK(a, stage, ...) redis_ask(a, stage, (const char *[5]){NULL, __VA_ARGS__})

static enum lb_verdict redis_ask(struct lb_answer *a, uint32_t stage, const char *words[5])
{
	static const char *const commands[] = {"AUTH", "PING", "INFO", "ROLE", "SET", "QUIT"};
	unsigned int count = 1;
	char head[32];

	words[0] = commands[stage];
	while (words[count])
		count++;
	lb_answer_say(a, head, (size_t)snprintf(head, sizeof(head), "*%u\r\n", count));
	for (unsigned int i = 0; i < count; i++) {
		size_t len = strlen(words[i]);

		lb_answer_say(a, head, (size_t)snprintf(head, sizeof(head), "$%zu\r\n", len));
		lb_answer_say(a, words[i], len);
		lb_answer_say(a, "\r\n", 2);
	}
	a->stage = stage;
	a->number = 0;
	if (stage != REDIS_QUIT)
		a->seen_count = 0;
	return LB_VERDICT_MORE;
}

static void redis_begin(struct lb_answer *a)
{
	const char *password = lb_health_check_password(a->config);

	if (!password)
		REDIS_ASK(a, REDIS_PING, NULL);
	else if (a->config->user)
		REDIS_ASK(a, REDIS_AUTH, a->config->user, password);
	else
		REDIS_ASK(a, REDIS_AUTH, password);
}

static void redis_on_goodbye(struct lb_answer *a)
{
	if (a->stage != REDIS_QUIT)
		REDIS_ASK(a, REDIS_QUIT, NULL);
}

/* --- replies ---------------------------------------------------------------------------------- */

/* Whether <line> is an error about our user or our command, and not about the server. */
static bool redis_is_refusal(const char *line)
{
	return redis_begins(line, "-NOAUTH") || redis_begins(line, "-NOPERM") ||
	       redis_begins(line, "-WRONGPASS") ||
	       (redis_begins(line, "-ERR") && !redis_begins(line, "-ERR max number of clients"));
}

static enum lb_verdict redis_fail(struct lb_answer *a, const char *line)
{
	return lb_answer_strange(a, line[0] == '-' ? "the server refuses commands" : NOT_REDIS);
}

static enum lb_verdict redis_judge_role(struct lb_answer *a)
{
	uint8_t seen = a->found[0];

	if (seen & SEEN_LOADING)
		return lb_answer_bad(a, "the server is loading its data");
	if (a->config->role == LB_CHECK_ROLE_PRIMARY) {
		if (seen & SEEN_REPLICA)
			return lb_answer_bad(a, "role is replica");
		if (seen & SEEN_ABANDONED)
			return lb_answer_bad(a, "the primary has no replica and refuses writes");
		return a->manner.modest ? LB_VERDICT_GOOD
					: REDIS_ASK(a, REDIS_SET, SET_KEY, "0", "XX");
	}
	if (!(seen & SEEN_REPLICA))
		return lb_answer_bad(a, "role is primary");
	return seen & SEEN_NO_LINK ? lb_answer_bad(a, "the replica has no link to its primary")
				   : LB_VERDICT_GOOD;
}

static void redis_note_role(struct lb_answer *a, const char *role)
{
	if (!strcmp(role, "master"))
		a->found[0] |= SEEN_PRIMARY;
	else if (!strcmp(role, "slave") || !strcmp(role, "replica"))
		a->found[0] |= SEEN_REPLICA;
}

/* After a refused login, the server may still serve us as its default user. */
static enum lb_verdict redis_on_auth(struct lb_answer *a, const char *line)
{
	if (redis_is_refusal(line))
		a->found[0] |= SEEN_NO_LOGIN;
	else if (strcmp(line, "+OK") != 0)
		return redis_fail(a, line);
	return REDIS_ASK(a, REDIS_PING, NULL);
}

static enum lb_verdict redis_on_ping(struct lb_answer *a, const char *line)
{
	bool pong = !strcmp(line, "+PONG"), locked = redis_begins(line, "-NOAUTH");
	bool refused = a->found[0] & SEEN_NO_LOGIN;
	const char *why = refused ? "user or password is refused" : "the server wants a password";

	/* A proxy for Redis says "-ERR" also when it has no server. */
	if (!pong && (!redis_is_refusal(line) ||
		      (redis_begins(line, "-ERR") && !redis_begins(line, "-ERR unknown command"))))
		return redis_fail(a, line);
	if (locked && a->config->role != LB_CHECK_ROLE_ANY)
		return lb_answer_bad(a, "the role cannot be seen: %s", why);
	if (locked && refused)
		return lb_answer_impaired(a, why);
	if (locked)
		lb_answer_warn(a, "%s, and does not tell without one whether it is ready", why);
	else if (refused)
		lb_answer_warn(a, "%s", why);
	if (a->config->role == LB_CHECK_ROLE_ANY)
		return LB_VERDICT_GOOD;
	/* Without PING, only another section of INFO tells whether the server is loading. */
	return REDIS_ASK(a, REDIS_INFO, pong ? "replication" : NULL);
}

static enum lb_verdict redis_on_info_head(struct lb_answer *a, const char *line)
{
	unsigned long size;
	char *end;

	if (redis_is_refusal(line))
		return REDIS_ASK(a, REDIS_ROLE, NULL);
	if (line[0] != '$')
		return redis_fail(a, line);
	size = strtoul(line + 1, &end, 10);
	if (*end || end == line + 1 || size > REPLIES_MAX)
		return redis_fail(a, line);
	a->number = (uint32_t)size + 2;
	return LB_VERDICT_MORE;
}

/* <bytes> is the length of the line with its end. */
static enum lb_verdict redis_on_info(struct lb_answer *a, const char *line, uint32_t bytes)
{
	if (!a->number)
		return redis_on_info_head(a, line);
	if (bytes > a->number)
		return lb_answer_strange(a, NOT_REDIS);
	if (redis_begins(line, "role:"))
		redis_note_role(a, line + strlen("role:"));
	else if (!strcmp(line, "master_link_status:down"))
		a->found[0] |= SEEN_NO_LINK;
	else if (!strcmp(line, "loading:1"))
		a->found[0] |= SEEN_LOADING;
	else if (!strcmp(line, "min_slaves_good_slaves:0"))
		a->found[0] |= SEEN_ABANDONED;
	a->number -= bytes;
	if (a->number)
		return LB_VERDICT_MORE;
	return a->found[0] & (SEEN_PRIMARY | SEEN_REPLICA) ? redis_judge_role(a)
							   : REDIS_ASK(a, REDIS_ROLE, NULL);
}

static enum lb_verdict redis_on_role(struct lb_answer *a, const char *line)
{
	if (++a->number == 1 && line[0] != '*')
		return redis_is_refusal(line)
			       ? lb_answer_strange(a, "the role cannot be seen with INFO or ROLE")
			       : redis_fail(a, line);
	if (a->number == ROLE_LINE) {
		redis_note_role(a, line);
		if (a->found[0] & SEEN_REPLICA)
			return LB_VERDICT_MORE;
		if (a->found[0] & SEEN_PRIMARY)
			return redis_judge_role(a);
		return strcmp(line, "sentinel") ? lb_answer_strange(a, "the role is unknown")
						: lb_answer_bad(a, "role is sentinel");
	}
	if (a->number != LINK_LINE)
		return LB_VERDICT_MORE;
	if (strcmp(line, "connected") != 0)
		a->found[0] |= SEEN_NO_LINK;
	return redis_judge_role(a);
}

/* Whether <line> says that the key belongs to another node of a Redis Cluster, or to none. */
static bool redis_is_elsewhere(const char *line)
{
	return redis_begins(line, "-MOVED") || redis_begins(line, "-ASK") ||
	       redis_begins(line, "-CLUSTERDOWN Hash slot");
}

static enum lb_verdict redis_on_set(struct lb_answer *a, const char *line)
{
	/* The rest of the reply to ROLE comes first. It has no such lines. */
	if (line[0] != '-' && line[0] != '+' && strcmp(line, "$-1") != 0)
		return LB_VERDICT_MORE;
	a->denied = redis_is_refusal(line) || redis_is_elsewhere(line);
	if (redis_begins(line, "-NOPERM"))
		lb_answer_warn(a, "it cannot try a write: its user needs +set ~" SET_KEY);
	if (line[0] != '-' || a->denied)
		return LB_VERDICT_GOOD;
	/* It still takes the writes that free memory. Without clients, it would never recover. */
	a->impaired = redis_begins(line, "-OOM");
	return lb_answer_strange(a, "the primary refuses writes");
}

static enum lb_verdict redis_on_line(struct lb_answer *a)
{
	uint32_t bytes = a->at;
	size_t len = bytes < sizeof(a->message) ? bytes - 1 : sizeof(a->message) - 1;

	if (len && a->message[len - 1] == '\r')
		len--;
	a->message[len] = '\0';
	a->at = 0;
	switch (a->stage) {
	case REDIS_AUTH:
		return redis_on_auth(a, a->message);
	case REDIS_PING:
		return redis_on_ping(a, a->message);
	case REDIS_INFO:
		return redis_on_info(a, a->message, bytes);
	case REDIS_SET:
		return redis_on_set(a, a->message);
	default:
		return redis_on_role(a, a->message);
	}
}

static enum lb_verdict redis_feed_byte(struct lb_answer *a, char c)
{
	if (a->bytes++ >= REPLIES_MAX)
		return lb_answer_bad(a, "no end of the replies in 256 KiB");
	if (!a->at && a->stage <= REDIS_PING && c != '+' && c != '-')
		return lb_answer_strange(a, NOT_REDIS);
	if (a->at < sizeof(a->message))
		a->message[a->at] = c;
	a->at++;
	return c == '\n' ? redis_on_line(a) : LB_VERDICT_MORE;
}

static enum lb_verdict redis_feed(struct lb_answer *a, const char *bytes, size_t n)
{
	enum lb_verdict verdict = LB_VERDICT_MORE;

	for (size_t i = 0; i < n && verdict == LB_VERDICT_MORE; i++)
		verdict = redis_feed_byte(a, bytes[i]);
	if (verdict != LB_VERDICT_MORE)
		redis_on_goodbye(a);
	return verdict;
}

/* A write that waits, as during CLIENT PAUSE or FAILOVER, is not refused. Clients can wait too. */
static enum lb_verdict redis_end(struct lb_answer *a, bool closed)
{
	if (closed || a->stage != REDIS_SET)
		return LB_VERDICT_MORE;
	return lb_answer_impaired(a, "the primary lets writes wait");
}

const struct lb_check_ops lb_check_redis = {
	.begin = redis_begin,
	.feed = redis_feed,
	.end = redis_end,
	.goodbye = redis_on_goodbye,
	.server_closes = true, /* after QUIT */
};
