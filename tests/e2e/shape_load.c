/* SPDX-License-Identifier: MIT */
/*
 * The clients and the backend of `make bench-heir` and `make bench-kube`. Both do very little.
 *
 *   shape_load serve THREADS PORT
 *   shape_load ask THREADS PORT ADDR OPEN REQUESTS BYTES FILE
 *
 * The client has OPEN connections at a time. Each begins with the bytes of FILE, such as a PROXY
 * header or a ClientHello, and then asks REQUESTS times for an answer of BYTES. The backend closes
 * after the last answer. With 0 REQUESTS the connections stay open, and each answer counts.
 *
 * Each line of the client's input starts a slice: "SECONDS RATE". It begins at most RATE
 * connections a second; 0 means no limit. When all have ended, it prints one JSON object. `errors`
 * are connections that were refused, were cut, got too many bytes, or lasted longer than WAIT_S.
 */
#include <err.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <netdb.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <pthread.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <time.h>
#include <unistd.h>

#define THREADS_MAX 64
#define OPEN_MAX    256
#define EVENTS      64
#define FIRST_MAX   2048        /* bytes of FILE */
#define BYTES_MAX   (1u << 16)  /* of an answer */
#define MARK        0x6c346c62u /* tells a request from the bytes of FILE */
#define WAIT_S      5.0

struct request {
	uint32_t mark, bytes, is_last;
};

static double now(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (double)ts.tv_sec + (double)ts.tv_nsec / 1e9;
}

static void watch(int epoll, int operation, int fd, uint32_t events, void *owner)
{
	if (epoll_ctl(epoll, operation, fd, &(struct epoll_event){events, {.ptr = owner}}))
		err(1, "epoll_ctl");
}

static unsigned int number(const char *text, unsigned int least, unsigned int most)
{
	char *end;
	unsigned long value = strtoul(text, &end, 10);

	if (*end || value < least || value > most)
		errx(2, "%s is no number from %u to %u", text, least, most);
	return (unsigned int)value;
}

/* Runs <work> in <count> threads, each with its item of <items>, and waits for all of them. */
static void in_threads(void *(*work)(void *), void *items, size_t size, unsigned int count)
{
	pthread_t threads[THREADS_MAX];

	for (unsigned int i = 0; i < count; i++)
		if (pthread_create(&threads[i], NULL, work, (char *)items + i * size))
			errx(1, "cannot start a thread");
	for (unsigned int i = 0; i < count; i++)
		pthread_join(threads[i], NULL);
}

/* --- the backend ------------------------------------------------------------------------------ */

struct served {
	int fd;
	bool blocked;        /* it waits for EPOLLOUT */
	struct request owed; /* .bytes are still to be sent */
};

/* A request is the end of what has arrived. False: the client has gone. */
static bool read_request(struct served *s)
{
	char bytes[FIRST_MAX + sizeof(struct request)];
	ssize_t n = recv(s->fd, bytes, sizeof(bytes), 0);
	struct request r;

	if (n < (ssize_t)sizeof(r))
		return n > 0 || (n < 0 && errno == EAGAIN);
	memcpy(&r, bytes + n - sizeof(r), sizeof(r));
	if (r.mark == MARK && r.bytes <= BYTES_MAX)
		s->owed = r;
	return true;
}

/* False: the connection is over. */
static bool answer(int epoll, struct served *s)
{
	static char zeros[BYTES_MAX];
	ssize_t n;

	if (!s->owed.bytes && !read_request(s))
		return false;
	if (!s->owed.bytes)
		return true;
	n = send(s->fd, zeros, s->owed.bytes, MSG_NOSIGNAL);
	if (n < 0)
		n = errno == EAGAIN ? 0 : -1;
	if (n < 0)
		return false;
	s->owed.bytes -= (uint32_t)n;
	if (s->blocked != (s->owed.bytes > 0)) {
		s->blocked = !s->blocked;
		watch(epoll, EPOLL_CTL_MOD, s->fd, s->blocked ? EPOLLOUT : EPOLLIN, s);
	}
	return s->blocked || !s->owed.is_last;
}

static void accept_all(int epoll, int listener)
{
	for (int fd; (fd = accept4(listener, NULL, NULL, SOCK_NONBLOCK)) >= 0;) {
		struct served *s = calloc(1, sizeof(*s));

		if (!s)
			err(1, "calloc");
		s->fd = fd;
		watch(epoll, EPOLL_CTL_ADD, fd, EPOLLIN, s);
	}
}

static void *serve(void *port)
{
	struct sockaddr_in at = {.sin_family = AF_INET, .sin_port = htons(*(uint16_t *)port)};
	int listener = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0), epoll = epoll_create1(0);
	const int on = 1;

	if (listener < 0 || setsockopt(listener, SOL_SOCKET, SO_REUSEPORT, &on, sizeof(on)) ||
	    setsockopt(listener, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on)) ||
	    bind(listener, (struct sockaddr *)&at, sizeof(at)) || listen(listener, SOMAXCONN))
		err(1, "cannot listen");
	watch(epoll, EPOLL_CTL_ADD, listener, EPOLLIN, NULL);
	for (;;) {
		struct epoll_event events[EVENTS];
		int count = epoll_wait(epoll, events, EVENTS, -1);

		if (count < 0 && errno != EINTR)
			return NULL;
		for (int i = 0; i < count; i++) {
			struct served *s = events[i].data.ptr;

			if (!s) {
				accept_all(epoll, listener);
			} else if (!answer(epoll, s)) {
				close(s->fd);
				free(s);
			}
		}
	}
}

/* --- the clients ------------------------------------------------------------------------------ */

struct plan {
	struct addrinfo *to;
	unsigned int open; /* connections of each thread */
	uint32_t requests, bytes;
	char first[FIRST_MAX];
	size_t first_size;
	double start, end, rate; /* of the present slice; <rate> is that of each thread */
};

struct connection {
	int fd;           /* 0: it has no socket */
	uint32_t asked;   /* requests so far */
	uint32_t missing; /* bytes of the present answer */
	double since;     /* when the unit that counts began; 0: it rests */
};

struct client {
	const struct plan *plan;
	int epoll;
	unsigned int busy;
	uint64_t begun, count, errors; /* in the present slice */
	struct connection connections[OPEN_MAX];
};

static void finish(struct client *c, struct connection *k, bool good)
{
	*(good ? &c->count : &c->errors) += 1;
	if (!good && c->errors == 1)
		warnx("a connection has failed after %.3f s, at request %u with %u bytes missing",
		      now() - k->since, k->asked, k->missing);
	c->busy -= k->since > 0;
	k->since = 0;
	if (good && !c->plan->requests)
		return;
	close(k->fd);
	*k = (struct connection){0};
}

static void ask(struct client *c, struct connection *k)
{
	const struct plan *p = c->plan;
	struct request r = {MARK, p->bytes, k->asked + 1 == p->requests};
	size_t size = k->asked++ ? 0 : p->first_size;
	char bytes[FIRST_MAX + sizeof(r)];

	memcpy(mempcpy(bytes, p->first, size), &r, sizeof(r));
	size += sizeof(r);
	k->missing = p->bytes;
	if (send(k->fd, bytes, size, MSG_NOSIGNAL) != (ssize_t)size)
		finish(c, k, false);
}

static void begin(struct client *c, struct connection *k, double at)
{
	const struct addrinfo *to = c->plan->to;

	k->since = at;
	c->busy++;
	c->begun++;
	if (k->fd) {
		ask(c, k);
		return;
	}
	k->fd = socket(to->ai_family, SOCK_STREAM | SOCK_NONBLOCK, 0);
	if (k->fd < 0 || (connect(k->fd, to->ai_addr, to->ai_addrlen) && errno != EINPROGRESS))
		err(1, "cannot connect");
	watch(c->epoll, EPOLL_CTL_ADD, k->fd, EPOLLOUT, k);
}

static void on_event(struct client *c, struct connection *k)
{
	char bytes[BYTES_MAX];
	ssize_t n;

	if (!k->asked) {
		watch(c->epoll, EPOLL_CTL_MOD, k->fd, EPOLLIN, k);
		ask(c, k);
		return;
	}
	n = recv(k->fd, bytes, sizeof(bytes), 0);
	if (n < 0 && errno == EAGAIN)
		return;
	if (n <= 0 || n > k->missing) {
		finish(c, k, !n && !k->missing && k->asked == c->plan->requests);
		return;
	}
	k->missing -= (uint32_t)n;
	if (!k->missing && !c->plan->requests)
		finish(c, k, true);
	else if (!k->missing && k->asked < c->plan->requests)
		ask(c, k);
}

static bool may_begin(const struct client *c, double at)
{
	const struct plan *p = c->plan;

	return at < p->end && (p->rate <= 0 || (double)c->begun < (at - p->start) * p->rate);
}

static void *run_slice(void *client)
{
	struct client *c = client;

	c->begun = c->count = c->errors = 0;
	for (double at; (at = now()) < c->plan->end || c->busy;) {
		struct epoll_event events[EVENTS];
		int count;

		for (unsigned int i = 0; i < c->plan->open; i++) {
			struct connection *k = &c->connections[i];

			if (k->since > 0 && at - k->since > WAIT_S)
				finish(c, k, false);
			if (k->since <= 0 && may_begin(c, at))
				begin(c, k, at);
		}
		count = epoll_wait(c->epoll, events, EVENTS, 2);
		for (int i = 0; i < count; i++)
			on_event(c, events[i].data.ptr);
	}
	return NULL;
}

/* <argv>: PORT ADDR OPEN REQUESTS BYTES FILE. */
static void read_plan(struct plan *p, char **argv, unsigned int threads)
{
	int fd = open(argv[5], O_RDONLY);
	ssize_t n = fd < 0 ? -1 : read(fd, p->first, sizeof(p->first));

	if (n < 0)
		err(2, "%s", argv[5]);
	close(fd);
	p->first_size = (size_t)n;
	if (getaddrinfo(argv[1], argv[0], &(struct addrinfo){.ai_flags = AI_NUMERICHOST}, &p->to))
		errx(2, "%s is no address", argv[1]);
	p->open = (number(argv[2], 1, OPEN_MAX) + threads - 1) / threads;
	p->requests = number(argv[3], 0, UINT16_MAX);
	p->bytes = number(argv[4], 1, BYTES_MAX);
}

static void run_clients(char **argv, unsigned int threads)
{
	static struct client clients[THREADS_MAX];
	static struct plan p;
	char line[80], *rest;

	read_plan(&p, argv, threads);
	for (unsigned int i = 0; i < threads; i++)
		clients[i] = (struct client){.plan = &p, .epoll = epoll_create1(0)};
	while (fgets(line, sizeof(line), stdin)) {
		uint64_t count = 0, errors = 0;

		p.start = now();
		p.end = p.start + strtod(line, &rest);
		p.rate = strtod(rest, NULL) / threads;
		in_threads(run_slice, clients, sizeof(clients[0]), threads);
		for (unsigned int i = 0; i < threads; i++) {
			count += clients[i].count;
			errors += clients[i].errors;
		}
		printf("{\"seconds\": %f, \"count\": %" PRIu64 ", \"errors\": %" PRIu64 "}\n",
		       now() - p.start, count, errors);
		fflush(stdout);
	}
}

int main(int argc, char **argv)
{
	if (argc == 4 && !strcmp(argv[1], "serve")) {
		uint16_t port = (uint16_t)number(argv[3], 1, UINT16_MAX);

		in_threads(serve, &port, 0, number(argv[2], 1, THREADS_MAX));
		return 1;
	}
	if (argc != 9 || strcmp(argv[1], "ask") != 0)
		errx(2, "usage: shape_load serve THREADS PORT | "
			"ask THREADS PORT ADDR OPEN REQUESTS BYTES FILE");
	run_clients(argv + 3, number(argv[2], 1, THREADS_MAX));
	return 0;
}
