/* SPDX-License-Identifier: MIT */
/*
 * The backends: one thread that serves a range of ports, over TCP and UDP. It answers a request
 * with as many zeros as that asks for, and a datagram with itself. It serves only the balancer.
 */
#include <err.h>
#include <errno.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/param.h>
#include <unistd.h>

#include "load.h"

#define PORTS_MAX  1000
#define RECORD_MAX 4096

struct peer {
	void (*on_event)(struct peer *peer);
	int fd;
	bool is_last, waits_to_send;
	size_t unsent, received;
	union {
		struct request request;
		char record[RECORD_MAX];
	};
};

union address {
	struct sockaddr any;
	struct sockaddr_in v4;
	struct sockaddr_in6 v6;
};

static int epoll;
static union address balancer;

static union address backend_address(const char *host, const char *port)
{
	struct addrinfo *found = address_from(host, port);
	union address address = {0};

	memcpy(&address, found->ai_addr, found->ai_addrlen);
	freeaddrinfo(found);
	return address;
}

static bool backend_serves(const union address *from)
{
	if (balancer.any.sa_family == AF_INET)
		return from->v4.sin_addr.s_addr == balancer.v4.sin_addr.s_addr;
	return IN6_ARE_ADDR_EQUAL(&from->v6.sin6_addr, &balancer.v6.sin6_addr);
}

static void backend_add(int fd, void (*on_event)(struct peer *peer))
{
	struct peer *peer = calloc(1, sizeof(*peer));

	if (!peer)
		err(1, "calloc");
	peer->fd = fd;
	peer->on_event = on_event;
	watch(epoll, EPOLL_CTL_ADD, fd, EPOLLIN, peer);
}

/* Reads, and sets `unsent` when a record is complete. Returns false to end the connection. */
static bool backend_read(struct peer *peer)
{
	ssize_t got = read(peer->fd, peer->record + peer->received, RECORD_MAX - peer->received);
	bool is_hello;

	if (got <= 0)
		return got < 0 && errno == EAGAIN;
	peer->received += (size_t)got;
	if (peer->received < RECORD_HEADER ||
	    peer->received - RECORD_HEADER < ntohs(peer->request.length))
		return true;
	is_hello = peer->request.type == RECORD_HELLO;
	if (!is_hello && peer->received != sizeof(peer->request))
		return false;
	peer->received = 0;
	peer->unsent = is_hello ? HELLO_ANSWER : MIN(ntohl(peer->request.answer_bytes), ANSWER_MAX);
	peer->is_last = !is_hello && peer->request.is_last;
	return true;
}

/* Returns false to end the connection. */
static bool backend_write(struct peer *peer)
{
	static char zeros[1 << 20];
	ssize_t sent = write(peer->fd, zeros, MIN(peer->unsent, sizeof(zeros)));

	if (sent < 0 && errno != EAGAIN)
		return false;
	peer->unsent -= (size_t)MAX(sent, 0);
	if (peer->waits_to_send != (peer->unsent > 0)) {
		peer->waits_to_send = peer->unsent > 0;
		watch(epoll, EPOLL_CTL_MOD, peer->fd, peer->unsent ? EPOLLOUT : EPOLLIN, peer);
	}
	return peer->unsent || !peer->is_last;
}

static void backend_on_stream(struct peer *peer)
{
	bool lives = peer->unsent || backend_read(peer);

	if (lives && peer->unsent)
		lives = backend_write(peer);
	if (!lives) {
		close(peer->fd);
		free(peer);
	}
}

static void backend_on_listener(struct peer *listener)
{
	union address from;
	int fd = accept4(listener->fd, &from.any, &(socklen_t){sizeof(from)}, SOCK_NONBLOCK);

	if (fd < 0 && errno == EMFILE)
		err(1, "accept");
	if (fd >= 0 && backend_serves(&from))
		backend_add(fd, backend_on_stream);
	else if (fd >= 0)
		close(fd);
}

static void backend_on_datagram(struct peer *peer)
{
	union address from;
	socklen_t length = sizeof(from);
	ssize_t got = recvfrom(peer->fd, peer->record, RECORD_MAX, 0, &from.any, &length);

	if (got > 0 && backend_serves(&from))
		sendto(peer->fd, peer->record, (size_t)got, 0, &from.any, length);
}

static void backend_listen(const char *host, int port, int type)
{
	union address address = backend_address(host, "0");
	int fd = socket(address.any.sa_family, type | SOCK_NONBLOCK, 0), on = 1;
	bool tcp = type == SOCK_STREAM;

	address.v4.sin_port = htons((uint16_t)port); /* the same place in both families */
	if (tcp) {
		setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &on, sizeof(on));
		setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &on, sizeof(on));
	}
	if (fd < 0 || bind(fd, &address.any, sizeof(address)) || (tcp && listen(fd, 4096)))
		err(1, "cannot listen on port %d of %s", port, host);
	backend_add(fd, tcp ? backend_on_listener : backend_on_datagram);
}

int backend_main(char **words)
{
	int ports = (int)number_from(words[2], 1, PORTS_MAX);
	int first = (int)number_from(words[1], 1, UINT16_MAX + 1 - ports);

	balancer = backend_address(words[3], "0");
	epoll = epoll_create1(0);
	for (int port = first; port < first + ports; port++) {
		backend_listen(words[0], port, SOCK_STREAM);
		backend_listen(words[0], port, SOCK_DGRAM);
	}
	puts("{}");
	for (;;) {
		struct epoll_event events[EVENTS_MAX];
		int count = epoll_wait(epoll, events, EVENTS_MAX, -1);

		for (int i = 0; i < count; i++) {
			struct peer *peer = events[i].data.ptr;

			peer->on_event(peer);
		}
	}
}
