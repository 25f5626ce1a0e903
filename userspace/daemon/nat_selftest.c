/* SPDX-License-Identifier: MIT */
/*
 * See nat_selftest.h. The service is the real one, so the test covers the programs, their tables
 * and what the daemon has to do for them. It must never wait without a bound.
 */
#include "daemon/nat_selftest.h"

#include <errno.h>
#include <poll.h>
#include <stdio.h>
#include <string.h>
#include <sys/socket.h>

#include "base/cleanup.h"
#include "base/clock.h"
#include "config/load.h"
#include "config/notices.h"
#include "daemon/start.h"
#include "daemon/stop.h"
#include "kernel/nat/nat.h"
#include "kernel/scratch_host.h"
#include "service/rule_path.h"

/* The first connection goes through the daemon, which gets the backend's lease with it. */
#define CLIENTS  20u
#define PAUSE_MS 10
/* Longest wait for one step of a connection. */
#define PATIENCE_S 3
/* Several segments, and less than a socket's buffer takes at once. */
#define BYTES 8192u

static const char config_text[] = "workers: 1\n"
				  "admin: {socket: off, metrics: off}\n"
				  "graft: {max_flows: 64}\n"
				  "rules:\n"
				  "  - name: selftest\n"
				  "    listen: " LB_SCRATCH_OWN ":8000\n"
				  "    backends: [" LB_SCRATCH_PEER ":8001]\n";

/* The sockets of the peers. */
struct peers {
	int fds[CLIENTS + 1]; /* the last one is the backend's listener */
};

static void proof_close_peers(struct peers *peers)
{
	for (size_t i = 0; i < LB_ARRAY_SIZE(peers->fds); i++)
		lb_cleanup_close(&peers->fds[i]);
}

static int proof_limit_waits(int fd)
{
	const struct timeval patience = {.tv_sec = PATIENCE_S};

	return setsockopt(fd, SOL_SOCKET, SO_RCVTIMEO, &patience, sizeof(patience)) ||
	       setsockopt(fd, SOL_SOCKET, SO_SNDTIMEO, &patience, sizeof(patience));
}

/* The error of a call on a socket whose waits are limited. */
static int proof_error(void)
{
	return errno == EAGAIN || errno == EINPROGRESS ? -ETIMEDOUT : -errno;
}

/* Sends BYTES and a FIN, which must arrive as they were sent. */
static int proof_carry(int from, int to)
{
	uint16_t sent[BYTES / 2], got[BYTES / 2 + 1];
	ssize_t n;

	for (size_t i = 0; i < LB_ARRAY_SIZE(sent); i++)
		sent[i] = (uint16_t)(i + (size_t)from);
	if (send(from, sent, BYTES, MSG_NOSIGNAL) < 0 || shutdown(from, SHUT_WR))
		return proof_error();
	n = recv(to, got, sizeof(got), MSG_WAITALL);
	if (n < 0)
		return proof_error();
	if (n != BYTES || memcmp(sent, got, BYTES) != 0)
		return -EILSEQ;
	return recv(to, got, 1, MSG_DONTWAIT) ? -ETIMEDOUT : 0;
}

static int proof_talk(int client, int listener, const struct lb_addr *to)
{
	LB_AUTO_CLOSE int backend = -1;
	int err;

	if (proof_limit_waits(client) || connect(client, &to->sa, lb_addr_len(to)))
		return proof_error();
	backend = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
	if (backend < 0)
		return proof_error();
	err = proof_carry(client, backend);
	return err ? err : proof_carry(backend, client);
}

/* Returns 0 when a connection was on the path, -EAGAIN when none was, or the error of one. */
static int proof_connect(struct lb_service *s, const struct lb_rule_config *rule,
			 const struct peers *peers)
{
	int listener = peers->fds[CLIENTS];
	struct lb_addr backend;

	if (lb_addr_parse(rule->backends[0].addr, &backend))
		return -EINVAL;
	if (proof_limit_waits(listener) || bind(listener, &backend.sa, lb_addr_len(&backend)) ||
	    listen(listener, 1))
		return -errno;
	for (size_t i = 0; i < CLIENTS; i++) {
		int err = proof_talk(peers->fds[i], listener, &rule->listen);

		if (err || lb_nat_count(lb_service_nat(s), LB_NAT_COUNT_ESTABLISHED))
			return err;
		(void)poll(NULL, 0, PAUSE_MS);
	}
	return -EAGAIN;
}

static void proof_run(struct lb_service *s, const struct peers *peers, struct lb_nat_proof *ret)
{
	uint64_t begin_ns = lb_clock_ns();
	const struct lb_rule *rule;
	int err;

	(void)lb_service_rules(s, &rule);
	ret->why = lb_rule_path(s, rule).why;
	if (ret->why == LB_WHY_NONE && !lb_service_nat(s))
		ret->why = LB_WHY_LOAD;
	if (ret->why != LB_WHY_NONE) {
		(void)snprintf(ret->detail, sizeof(ret->detail), "%s", lb_why_help(ret->why));
		return;
	}
	err = proof_connect(s, rule->config, peers);
	ret->why = err ? LB_WHY_SELFTEST : LB_WHY_NONE;
	if (err == -EAGAIN)
		(void)snprintf(ret->detail, sizeof(ret->detail),
			       "the kernel left all %u connections to the daemon", CLIENTS);
	else if (err)
		(void)snprintf(ret->detail, sizeof(ret->detail), "a connection failed: %s",
			       strerror(-err));
	else
		(void)snprintf(
			ret->detail, sizeof(ret->detail),
			"the kernel began a connection, and carried %u bytes each way (%.1f ms)",
			BYTES, (double)(lb_clock_ns() - begin_ns) / 1e6);
}

void lb_nat_selftest(struct lb_nat_proof *ret)
{
	LB_AUTO(lb_config_notices_fini) struct lb_config_notices notices = {0};
	LB_AUTO(lb_config_free) struct lb_config *config = NULL;
	LB_AUTO(lb_stop_free) struct lb_service *s = NULL;
	LB_AUTO(proof_close_peers) struct peers peers;
	struct lb_start_opts opts = {.instance = "selftest"};
	int err;

	*ret = (struct lb_nat_proof){};
	for (size_t i = 0; i < LB_ARRAY_SIZE(peers.fds); i++)
		peers.fds[i] = -1;
	if (lb_scratch_host_enter(peers.fds, LB_ARRAY_SIZE(peers.fds), ret->detail,
				  sizeof(ret->detail)))
		return;
	err = lb_config_parse(&config, config_text, sizeof(config_text) - 1, &notices);
	if (!err)
		err = lb_start(&s, config, &opts);
	if (err) {
		(void)snprintf(ret->detail, sizeof(ret->detail),
			       "the service for the test did not start: %s", strerror(-err));
		return;
	}
	ret->tried = true;
	proof_run(s, &peers, ret);
}
