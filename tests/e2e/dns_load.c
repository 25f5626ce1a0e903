/* SPDX-License-Identifier: MIT */
/*
 * Asks DNS questions as a resolver does, each from a new port:
 *
 *   dns_load NAME PORT SECONDS OPEN ADDR..
 *
 * OPEN questions for the address of NAME are under way at a time. They go to each ADDR in turn.
 *
 * Prints one JSON object. `count` answers came within `seconds`. Open questions then get WAIT_MS to
 * end. A question is `lost` if nothing came in that time. `errors` are ICMP errors, answers without
 * an address, and answers to another question.
 */
#include <arpa/inet.h>
#include <err.h>
#include <inttypes.h>
#include <poll.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define OPEN_MAX      256
#define ADDRESSES_MAX 16
#define WAIT_MS       500
#define NAME_MAX_SIZE 253

/* RFC 1035, 4.1.1. */
struct header {
	uint16_t id, flags, questions, answers, authorities, additions;
};
#define IS_ANSWER 0x8000
#define RCODE     0x000f

struct message {
	struct header header;
	uint8_t rest[500];
};

struct load {
	struct message question;
	size_t question_size;
	struct sockaddr_in servers[ADDRESSES_MAX];
	int server_count, open;
	struct pollfd sockets[OPEN_MAX]; /* fd is -1 without a question */
	struct {
		uint16_t id;
		double until_ms;
	} asked[OPEN_MAX];
	uint64_t sent, count, lost, errors;
};

static double now_ms(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (double)ts.tv_sec * 1e3 + (double)ts.tv_nsec / 1e6;
}

static void compose(struct load *l, const char *name)
{
	static const uint8_t root_type_class[] = {0, 0, 1, 0, 1};
	uint8_t *at = l->question.rest;

	if (strlen(name) > NAME_MAX_SIZE)
		errx(2, "the name is too long");
	while (*name) {
		size_t length = strcspn(name, ".");

		*at++ = (uint8_t)length;
		at = mempcpy(at, name, length);
		name += length + (name[length] == '.');
	}
	at = mempcpy(at, root_type_class, sizeof(root_type_class));
	l->question.header.questions = htons(1);
	l->question_size = sizeof(struct header) + (size_t)(at - l->question.rest);
}

static void ask(struct load *l, int i, double now)
{
	const struct sockaddr_in *to = &l->servers[l->sent % (uint64_t)l->server_count];
	int fd = socket(AF_INET, SOCK_DGRAM | SOCK_NONBLOCK, 0);

	l->asked[i].id = l->question.header.id = (uint16_t)l->sent++;
	l->asked[i].until_ms = now + WAIT_MS;
	l->sockets[i] = (struct pollfd){.fd = fd, .events = POLLIN};
	if (fd < 0 || connect(fd, (const struct sockaddr *)to, sizeof(*to)) ||
	    send(fd, &l->question, l->question_size, 0) < 0)
		err(1, "cannot ask");
}

static bool got_address(const struct load *l, int i)
{
	struct message m;

	return recv(l->sockets[i].fd, &m, sizeof(m), 0) > (ssize_t)l->question_size &&
	       m.header.id == l->asked[i].id && m.header.answers &&
	       (ntohs(m.header.flags) & (IS_ANSWER | RCODE)) == IS_ANSWER;
}

/* Ends the question <i> if its answer or its time has come. */
static void look(struct load *l, int i, double now, bool in_time)
{
	struct pollfd *s = &l->sockets[i];

	if (s->fd < 0 || (!s->revents && now < l->asked[i].until_ms))
		return;
	if (!s->revents)
		l->lost++;
	else if (!got_address(l, i))
		l->errors++;
	else if (in_time)
		l->count++;
	close(s->fd);
	s->fd = -1;
}

static void run(struct load *l, double end_ms)
{
	for (int i = 0; i < l->open; i++)
		l->sockets[i].fd = -1;
	for (bool busy = true; busy;) {
		double now = now_ms();

		busy = false;
		for (int i = 0; i < l->open; i++) {
			look(l, i, now, now < end_ms);
			if (l->sockets[i].fd < 0 && now < end_ms)
				ask(l, i, now);
			busy |= l->sockets[i].fd >= 0;
		}
		if (busy && poll(l->sockets, (nfds_t)l->open, WAIT_MS / 10) < 0)
			err(1, "poll");
	}
}

int main(int argc, char **argv)
{
	static struct load l;
	double seconds;

	l.server_count = argc - 5;
	if (l.server_count < 1 || l.server_count > ADDRESSES_MAX)
		errx(2, "usage: dns_load NAME PORT SECONDS OPEN ADDR..");
	seconds = strtod(argv[3], NULL);
	l.open = (int)strtol(argv[4], NULL, 10);
	if (l.open < 1 || l.open > OPEN_MAX)
		errx(2, "OPEN must be 1 to %d", OPEN_MAX);
	for (int i = 0; i < l.server_count; i++) {
		l.servers[i].sin_family = AF_INET;
		l.servers[i].sin_port = htons((uint16_t)strtol(argv[2], NULL, 10));
		if (inet_pton(AF_INET, argv[5 + i], &l.servers[i].sin_addr) != 1)
			errx(2, "%s is no IPv4 address", argv[5 + i]);
	}
	compose(&l, argv[1]);
	run(&l, now_ms() + seconds * 1e3);
	printf("{\"seconds\": %g, \"count\": %" PRIu64 ", \"lost\": %" PRIu64
	       ", \"errors\": %" PRIu64 "}\n",
	       seconds, l.count, l.lost, l.errors);
	return 0;
}
