/* SPDX-License-Identifier: MIT */
/*
 * Clients that request more TLS handshakes than a server can make:
 *
 *   tls_crowd ADDR PORT CLIENTS ANSWERS
 *
 * Each client sends a ClientHello, closes at the first byte of the answer, and connects again at
 * once, until there were ANSWERS answers (0: for ever). Prints one JSON object: how many
 * connections ended without an answer, and the most answers that others got while one client
 * waited. This measure of fairness does not depend on a clock.
 */
#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <sys/socket.h>
#include <unistd.h>

#include <openssl/ssl.h>

#define CLIENTS_MAX 10000

struct client {
	int fd;
	unsigned long since; /* number of answers when it sent its hello; 0: not sent */
};

static struct client clients[CLIENTS_MAX];
static struct sockaddr_in to = {.sin_family = AF_INET};
static unsigned char hello[4096];
static int epoll_fd, hello_len;
static unsigned long answers = 1, lost, overtaken;

static int make_hello(void)
{
	SSL_CTX *ctx = SSL_CTX_new(TLS_client_method());
	SSL *ssl = SSL_new(ctx);
	BIO *out = BIO_new(BIO_s_mem());

	/* The host may prefer P-384, which would cost the server far more than its RSA key. */
	SSL_set1_groups_list(ssl, "X25519");
	SSL_set_bio(ssl, BIO_new(BIO_s_mem()), out);
	SSL_connect(ssl);
	hello_len = BIO_read(out, hello, sizeof(hello));
	SSL_free(ssl);
	SSL_CTX_free(ctx);
	return hello_len > 0 ? 0 : -1;
}

static void come(struct client *c)
{
	struct epoll_event event = {.events = EPOLLIN | EPOLLOUT | EPOLLET, .data.ptr = c};

	c->since = 0;
	c->fd = socket(AF_INET, SOCK_STREAM | SOCK_NONBLOCK, 0);
	if (c->fd < 0 ||
	    (connect(c->fd, (struct sockaddr *)&to, sizeof(to)) && errno != EINPROGRESS) ||
	    epoll_ctl(epoll_fd, EPOLL_CTL_ADD, c->fd, &event)) {
		perror("tls_crowd");
		exit(1);
	}
}

/* Resets the connection: ports in TIME_WAIT would run out. */
static void go(struct client *c)
{
	const struct linger reset = {.l_onoff = 1};

	setsockopt(c->fd, SOL_SOCKET, SO_LINGER, &reset, sizeof(reset));
	close(c->fd);
}

static void note_wait(const struct client *c)
{
	if (c->since && answers - c->since > overtaken)
		overtaken = answers - c->since;
}

static void on_event(struct client *c, unsigned int events)
{
	char word;

	if (events & EPOLLOUT && !c->since && send(c->fd, hello, (size_t)hello_len, 0) == hello_len)
		c->since = answers;
	if (!(events & (EPOLLIN | EPOLLERR | EPOLLHUP)))
		return;
	note_wait(c);
	if (recv(c->fd, &word, 1, 0) == 1)
		answers++;
	else
		lost++;
	go(c);
	come(c);
}

int main(int argc, char **argv)
{
	struct epoll_event events[256];
	unsigned long wanted;
	int count;

	if (argc != 5 || inet_pton(AF_INET, argv[1], &to.sin_addr) != 1 || make_hello())
		return 2;
	to.sin_port = htons((uint16_t)atoi(argv[2]));
	count = atoi(argv[3]) < CLIENTS_MAX ? atoi(argv[3]) : CLIENTS_MAX;
	wanted = strtoul(argv[4], NULL, 10);
	epoll_fd = epoll_create1(0);
	for (int i = 0; i < count; i++)
		come(&clients[i]);
	while (!wanted || answers <= wanted) {
		int n = epoll_wait(epoll_fd, events, 256, -1);

		for (int i = 0; i < n; i++)
			on_event(events[i].data.ptr, events[i].events);
	}
	/* Clients that still wait count as well. */
	for (int i = 0; i < count; i++)
		note_wait(&clients[i]);
	printf("{\"lost\": %lu, \"overtaken\": %lu}\n", lost, overtaken);
	return 0;
}
