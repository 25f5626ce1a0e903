/* SPDX-License-Identifier: MIT */
/*
 * UDP clients and backends in one process, so that it knows the fate of each answer:
 *
 *   questions CLIENT_NS ADDR PORT BACKEND_NS ADDR PORT BACKENDS SEED COUNT BURSTS LATE SURE WAIT
 *
 * The clients send BURSTS bursts of questions a second to the first address. The BACKENDS listen on
 * the second one, from PORT upwards. A question names its client and has a number, and its answer
 * is the same bytes. The backends withhold some answers, delay some by up to LATE milliseconds, and
 * send some twice. SEED decides all that.
 *
 * A flow ends after its question has passed. So an answer that leaves within SURE milliseconds of
 * its question comes during the flow's life or rest, if the rest is that long. The backends send no
 * later one.
 *
 * Prints a line for each tenth of COUNT questions that have reached a backend, and goes on until
 * all have and stdin is closed. Then waits up to WAIT milliseconds for the last answers, and prints
 * struct tally as JSON.
 */
#include <arpa/inet.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <sched.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/epoll.h>
#include <sys/param.h>
#include <sys/socket.h>
#include <time.h>
#include <unistd.h>

#include <lb/hash.h>

#define CLIENTS      512u
#define BACKENDS_MAX 16u
#define STDIN_AT     (CLIENTS + BACKENDS_MAX) /* in fds[] */
#define BURST_MAX    16u
#define SLOTS        4096u /* milliseconds that an answer can wait */
#define SLOT_ANSWERS 64u
/*
 * The daemon reads first questions in order, so the last one to arrive shows how far it has come.
 * With more than WINDOW questions after that one, the clients send a burst only each TRICKLE_MS. So
 * they do not overrun a slow daemon.
 */
#define WINDOW      2048u
#define TRICKLE_MS  20u
#define CATCH_UP_MS 10u  /* After a longer pause of this process, the clients skip bursts. */
#define QUIET_MS    300u /* The run ends when no question has come for so long. */

struct message {
	uint32_t client, number;
};

struct question {
	uint32_t asked_ms;
	uint16_t client;
	uint8_t sent, got; /* answers */
	bool reached;
	bool unsure; /* This process was held up while it sent an answer, which may be too late. */
};

struct answer {
	struct message message;
	struct sockaddr_in to;
	uint32_t backend;
};

static struct tally {
	uint64_t asked, reached;
	uint64_t withheld, late, doubled; /* questions */
	uint64_t sent, got;               /* answers */
	uint64_t handovers;               /* times that a port has gone to another client */
	uint64_t unsure;                  /* questions, left out of the next three */
	uint64_t misdirected;             /* answers that another client has got */
	uint64_t missing;                 /* answers that were sent and did not arrive */
	uint64_t surplus;                 /* datagrams that have arrived and were not sent */
} tally;

static struct {
	uint32_t backends, seed, count, bursts, late_ms, sure_ms, wait_ms;
} plan;

static int epoll_fd, fds[STDIN_AT + 1];
static bool stdin_closed;
static struct question *questions;
static uint64_t questions_max;
static uint32_t last_question_ms;
static uint32_t last_first; /* the number of the last question that has begun a flow */
static uint16_t port_owner[BACKENDS_MAX][UINT16_MAX + 1]; /* the client plus 1 */

/* The answers that wait, by the millisecond in which they leave. */
static struct {
	uint32_t count;
	struct answer answers[SLOT_ANSWERS];
} wheel[SLOTS];
static uint32_t wheel_ms, waiting;

static void need(bool holds, const char *what)
{
	if (holds)
		return;
	perror(what);
	exit(1);
}

/* Milliseconds since the first call. */
static uint32_t now_ms(void)
{
	static uint64_t first;
	struct timespec ts;
	uint64_t ms;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	ms = (uint64_t)ts.tv_sec * 1000 + (uint64_t)ts.tv_nsec / 1000000;
	if (!first)
		first = ms;
	return (uint32_t)(ms - first);
}

enum draw { DRAW_CLIENT, DRAW_BURST, DRAW_FATE, DRAW_DELAY };

/* A number below <bound> that depends only on the seed and the arguments, not on timing. */
static uint32_t draw(enum draw what, uint64_t number, uint32_t bound)
{
	return (uint32_t)(lb_hash_mix(lb_hash_mix(plan.seed) + number * 4 + what) % bound);
}

/* --- backends --------------------------------------------------------------------------------- */

static void answer_now(const struct answer *a)
{
	struct question *q = &questions[a->message.number];

	if (now_ms() - q->asked_ms >= plan.sure_ms)
		return;
	need(sendto(fds[CLIENTS + a->backend], &a->message, sizeof(a->message), 0,
		    (const struct sockaddr *)&a->to, sizeof(a->to)) > 0,
	     "sendto");
	q->sent++;
	tally.sent++;
	if (now_ms() - q->asked_ms >= plan.sure_ms)
		q->unsure = true;
}

static void answer_later(const struct answer *a)
{
	uint32_t at = (wheel_ms + 1 + draw(DRAW_DELAY, a->message.number, plan.late_ms)) % SLOTS;

	if (wheel[at].count == SLOT_ANSWERS) {
		answer_now(a);
		return;
	}
	wheel[at].answers[wheel[at].count++] = *a;
	waiting++;
}

static void answer_due(uint32_t until_ms)
{
	while (wheel_ms < until_ms) {
		uint32_t at = ++wheel_ms % SLOTS;

		for (uint32_t i = 0; i < wheel[at].count; i++)
			answer_now(&wheel[at].answers[i]);
		waiting -= wheel[at].count;
		wheel[at].count = 0;
	}
}

static void on_question(const struct answer *a)
{
	uint16_t *owner = &port_owner[a->backend][ntohs(a->to.sin_port)];
	uint32_t fate = draw(DRAW_FATE, a->message.number, 100);
	struct question *q = &questions[a->message.number];

	if (q->reached) {
		tally.surplus++;
		return;
	}
	q->reached = true;
	last_question_ms = now_ms();
	if (*owner != q->client + 1) {
		tally.handovers += *owner != 0;
		*owner = (uint16_t)(q->client + 1);
		last_first = a->message.number;
	}
	if (++tally.reached % (plan.count / 10) == 0)
		printf("%" PRIu64 "\n", tally.reached);
	if (fate < 1) {
		tally.withheld++;
	} else if (fate < 3) {
		tally.late++;
		answer_later(a);
	} else {
		answer_now(a);
		if (fate < 7) {
			tally.doubled++;
			answer_later(a);
		}
	}
}

/* --- clients ---------------------------------------------------------------------------------- */

static void ask_burst(uint64_t burst)
{
	uint32_t client = draw(DRAW_CLIENT, burst, CLIENTS);

	for (uint32_t left = 1 + draw(DRAW_BURST, burst, BURST_MAX); left; left--) {
		const struct message m = {client, (uint32_t)tally.asked};

		need(tally.asked < questions_max, "too few questions reach a backend");
		questions[tally.asked++] =
			(struct question){.asked_ms = now_ms(), .client = (uint16_t)client};
		need(send(fds[client], &m, sizeof(m), 0) > 0, "send");
	}
}

static void on_answer(uint32_t client, const struct message *m)
{
	struct question *q = &questions[m->number];

	tally.got++;
	q->got++;
	if (client != m->client && !q->unsure)
		tally.misdirected++;
}

/* --- the run ---------------------------------------------------------------------------------- */

static void read_socket(uint32_t at)
{
	for (;;) {
		struct answer a = {.backend = at - CLIENTS};
		socklen_t length = sizeof(a.to);
		ssize_t got = recvfrom(fds[at], &a.message, sizeof(a.message),
				       MSG_DONTWAIT | MSG_TRUNC, (struct sockaddr *)&a.to, &length);

		if (got < 0) {
			need(errno == EAGAIN, "recvfrom");
			return;
		}
		if (got != sizeof(a.message) || a.message.number >= tally.asked ||
		    a.message.client != questions[a.message.number].client)
			tally.surplus++;
		else if (at < CLIENTS)
			on_answer(at, &a.message);
		else
			on_question(&a);
	}
}

static void iterate(void)
{
	struct epoll_event events[64];
	int count = epoll_wait(epoll_fd, events, 64, 1);

	for (int i = 0; i < count; i++) {
		if (events[i].data.u32 != STDIN_AT) {
			read_socket(events[i].data.u32);
			continue;
		}
		stdin_closed = true;
		need(!epoll_ctl(epoll_fd, EPOLL_CTL_DEL, STDIN_FILENO, NULL), "epoll_ctl");
	}
	answer_due(now_ms());
}

static void run(void)
{
	uint64_t bursts = 0, thousandths = 0; /* of bursts that are due */
	uint32_t last_ms = now_ms();

	while (tally.reached < plan.count || !stdin_closed) {
		uint32_t passed_ms = now_ms() - last_ms;

		last_ms += passed_ms;
		if (tally.asked - last_first < WINDOW)
			thousandths += plan.bursts * MIN(passed_ms, CATCH_UP_MS);
		else
			thousandths += 1000 / TRICKLE_MS * MIN(passed_ms, CATCH_UP_MS);
		while (bursts < thousandths / 1000)
			ask_burst(bursts++);
		iterate();
	}
	while (now_ms() - last_ms < plan.late_ms + plan.wait_ms &&
	       (waiting || tally.got < tally.sent || now_ms() - last_question_ms < QUIET_MS))
		iterate();
}

static void watch(uint32_t at, int fd)
{
	struct epoll_event event = {.events = EPOLLIN, .data.u32 = at};

	fds[at] = fd;
	need(!epoll_ctl(epoll_fd, EPOLL_CTL_ADD, fd, &event), "epoll_ctl");
}

static uint32_t number_of(const char *text)
{
	return (uint32_t)strtoul(text, NULL, 10);
}

/* Opens fds[first] and the following. <where> is a namespace, an address and a port. */
static void open_sockets(char **where, uint32_t first, uint32_t count)
{
	struct sockaddr_in addr = {.sin_family = AF_INET};
	const struct sockaddr *sa = (const struct sockaddr *)&addr;
	int ns = open(where[0], O_RDONLY | O_CLOEXEC), room = 16 << 20;
	bool serves = first >= CLIENTS;

	need(ns >= 0 && !setns(ns, CLONE_NEWNET), where[0]);
	close(ns);
	need(inet_pton(AF_INET, where[1], &addr.sin_addr) == 1, where[1]);
	for (uint32_t i = 0; i < count; i++) {
		int fd = socket(AF_INET, SOCK_DGRAM | SOCK_CLOEXEC, 0);

		addr.sin_port = htons((uint16_t)(number_of(where[2]) + (serves ? i : 0)));
		need(fd >= 0 && !setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &room, sizeof(room)),
		     "socket");
		need(!(serves ? bind(fd, sa, sizeof(addr)) : connect(fd, sa, sizeof(addr))),
		     where[1]);
		watch(first + i, fd);
	}
}

static void report(void)
{
	for (const struct question *q = questions; q < questions + tally.asked; q++) {
		if (q->unsure)
			tally.unsure++;
		else if (q->got < q->sent)
			tally.missing += (uint64_t)(q->sent - q->got);
		else
			tally.surplus += (uint64_t)(q->got - q->sent);
	}
#define FIELD(name) printf("\"" #name "\": %" PRIu64 ", ", tally.name)
	printf("{");
	FIELD(asked);
	FIELD(reached);
	FIELD(withheld);
	FIELD(late);
	FIELD(doubled);
	FIELD(sent);
	FIELD(got);
	FIELD(handovers);
	FIELD(unsure);
	FIELD(misdirected);
	FIELD(missing);
	FIELD(surplus);
	printf("\"ms\": %" PRIu32 "}\n", now_ms());
}

static bool read_plan(char **words)
{
	plan.backends = number_of(words[0]);
	plan.seed = number_of(words[1]);
	plan.count = number_of(words[2]);
	plan.bursts = number_of(words[3]);
	plan.late_ms = number_of(words[4]);
	plan.sure_ms = number_of(words[5]);
	plan.wait_ms = number_of(words[6]);
	return plan.backends && plan.backends <= BACKENDS_MAX && plan.count >= 10 &&
	       plan.count <= 100000000 && plan.bursts && plan.late_ms;
}

int main(int argc, char **argv)
{
	if (argc != 14 || !read_plan(&argv[7])) {
		fputs("usage: see the beginning of questions.c\n", stderr);
		return 2;
	}
	if (plan.late_ms >= SLOTS)
		plan.late_ms = SLOTS - 1;
	setvbuf(stdout, NULL, _IOLBF, 0);
	questions_max = 10ull * plan.count + 1000000;
	questions = calloc(questions_max, sizeof(*questions));
	epoll_fd = epoll_create1(EPOLL_CLOEXEC);
	need(questions && epoll_fd >= 0, "start");
	watch(STDIN_AT, STDIN_FILENO);
	open_sockets(&argv[4], CLIENTS, plan.backends);
	open_sockets(&argv[1], 0, CLIENTS);
	run();
	report();
	free(questions);
	return 0;
}
