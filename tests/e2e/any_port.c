/* SPDX-License-Identifier: MIT */
/*
 * An HTTP server for the clients of few_ports: `any_port PORT`. Its one listener is transparent, so
 * a tproxy rule can give it the connections to any number of ports, all at the same cost.
 */
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define ANSWER "HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"

int main(int argc, char **argv)
{
	struct sockaddr_in at = {.sin_family = AF_INET};
	int listener;

	if (argc != 2) {
		fprintf(stderr, "usage: any_port PORT\n");
		return 2;
	}
	at.sin_port = htons((uint16_t)strtoul(argv[1], NULL, 10));
	listener = socket(AF_INET, SOCK_STREAM, 0);
	/* With TCP_DEFER_ACCEPT a connection comes with its request, so recv() need not wait. */
	if (listener < 0 || setsockopt(listener, SOL_IP, IP_TRANSPARENT, &(int){1}, sizeof(int)) ||
	    setsockopt(listener, SOL_TCP, TCP_DEFER_ACCEPT, &(int){10}, sizeof(int)) ||
	    bind(listener, (struct sockaddr *)&at, sizeof(at)) || listen(listener, SOMAXCONN)) {
		perror("any_port");
		exit(1);
	}
	for (;;) {
		int fd = accept(listener, NULL, NULL);
		char request[256];

		if (fd < 0)
			continue;
		if (recv(fd, request, sizeof(request), MSG_DONTWAIT) > 0)
			(void)send(fd, ANSWER, sizeof(ANSWER) - 1, MSG_NOSIGNAL);
		close(fd);
	}
}
