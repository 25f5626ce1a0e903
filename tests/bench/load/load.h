/* SPDX-License-Identifier: MIT */
/* What the parts of bench-load share. main.c describes the commands. */
#ifndef LB_TESTS_BENCH_LOAD_H
#define LB_TESTS_BENCH_LOAD_H

#include <netdb.h>
#include <poll.h>
#include <stdbool.h>
#include <stdint.h>
#include <time.h>

#define EVENTS_MAX   64
#define ANSWER_MAX   6000000u /* bytes */
#define HELLO_ANSWER 3000u    /* bytes that stand for a ServerHello and its certificates */
#define RECORD_HELLO 22
#define RECORD_DATA  23

/*
 * A request begins like a TLS record, so the backend finds its end and that of a ClientHello in
 * the same way. Numbers are in network byte order.
 */
struct request {
	uint8_t type, version[2];
	uint16_t length; /* of the rest */
	uint32_t answer_bytes;
	uint8_t is_last; /* the backend closes after the answer */
	char padding[190];
} __attribute__((packed));

#define RECORD_HEADER 5

/* The commands. Each gets the words after its name, and returns the exit code. */
int client_main(char **words);
int backend_main(char **words);
int cable_main(char **words);
int meter_main(char **words);

double seconds_of(clockid_t clock);
double now(void);

/* These end the program with a message if they fail. */
double number_from(const char *text, double least, double most);
struct addrinfo *address_from(const char *host, const char *port);
void watch(int epoll, int operation, int fd, uint32_t events, void *owner);

/* Waits for an event, but no longer than until the time `until`, and at most 0.1 s. */
void poll_until(struct pollfd *fds, nfds_t count, double until);

/* The process has one queue of timers. timers_add() returns false if it is full. */
bool timers_add(double due, void *owner);
/* Returns when the first timer is due, or infinity. */
double timers_next(void);
/* Removes the first timer if it is due, and returns its owner; otherwise NULL. */
void *timers_take(void);

#endif
