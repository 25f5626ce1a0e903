/* SPDX-License-Identifier: MIT */
/*
 * The source addresses of connections to a backend (`source` in lb.yaml), each with its local ports
 * towards the backend, and the connect() that finds a free port.
 *
 * The kernel picks the ports of most connections. It skips ports that an earlier connection to the
 * same backend has left in TIME_WAIT (net.ipv4.tcp_tw_reuse allows them on loopback only), so 500
 * short connections per second use up all ports. A port that is requested by its number can be used
 * again at once if both sides use TCP timestamps (tcp_twsk_unique() in net/ipv4/tcp_ipv4.c), and if
 * every socket with that port was opened with SO_REUSEADDR, as ours are. So lb_source_connect()
 * lets the kernel choose first, and requests ports by number when the kernel finds none.
 */
#ifndef LB_BACKEND_SOURCE_SOURCE_H
#define LB_BACKEND_SOURCE_SOURCE_H

#include <stdbool.h>
#include <stdint.h>

#include "backend/source/ports.h"
#include "base/addr.h"

/* Number of addresses that `source` may list. */
#define LB_SOURCES_MAX 64u

struct lb_backend;

struct lb_source {
	struct lb_addr own;     /* port 0; no family: the kernel picks the address */
	struct lb_ports *ports; /* local ports towards the backend; holds a reference */
	/* The members below are atomic, relaxed: all threads that connect read and write them. */
	uint32_t reused; /* the last port that was requested by its number */
	/* the kernel found no port: until then, ports are requested by number first */
	uint64_t scarce_until_ns;
	/* no port was free at all: until then, lb_source_connect() fails at once */
	uint64_t none_until_ns;
	uint64_t looked_ns; /* when <absent> was last determined */
	bool absent;        /* this host does not have the address <own> */
	uint64_t told_ns;   /* when the log last reported that no port is left */
	/* Under UDP's lock: the address that the kernel has picked if <own> has no family. */
	struct lb_addr picked;
	uint64_t picked_ns;
};

/* The sources of a backend. Their addresses never change: a reload makes a new struct. */
struct lb_sources {
	/* the struct that was made before this one for the same backend */
	struct lb_sources *older;
	bool client;            /* `source: client`: connections leave from the client's address */
	uint32_t turn;          /* atomic: round-robin position in <all> */
	uint32_t count;         /* sources with an address; 0: none is configured */
	struct lb_source all[]; /* <count> sources with an address, then one without */
};

/* The settings of the service that sources need. */
struct lb_sources_env {
	struct lb_port_pool *ports;
	uint16_t port_min, port_max; /* port range of connections that may be grafted */
};

/*
 * Sets the source addresses of new connections to <b>: those of the <count> addresses <own> that
 * have the address family of <b>. <count> is at most LB_SOURCES_MAX. <client>: see struct
 * lb_sources. Returns 0 or -ENOMEM. One thread at a time may call it, while others connect.
 */
int lb_sources_set(struct lb_backend *b, const struct lb_sources_env *env,
		   const struct lb_addr *own, size_t count, bool client);
/* Frees all sources that were ever set for <b>. No thread may connect to <b> any more. */
void lb_sources_free(struct lb_backend *b);

/* Forgets which addresses this host has, so that the next use asks it again. Any thread. */
void lb_sources_look_again(struct lb_sources *s);
/*
 * Lists the sources whose address this host has at the moment, beginning with the one whose turn it
 * is. If there is none, lists the source without an address. Returns their number, at least one.
 * Any thread.
 */
uint32_t lb_sources_list(struct lb_sources *s, struct lb_source *ret[LB_SOURCES_MAX]);
/*
 * Returns the source for health checks: the first one whose address this host has, else the one
 * without an address. Any thread.
 */
struct lb_source *lb_sources_first(struct lb_sources *s);

/*
 * Returns the source with the address <own>, whose port is 0; else the one without an address. Any
 * thread.
 */
struct lb_source *lb_sources_find(struct lb_sources *s, const struct lb_addr *own);

/*
 * With `cluster.heir` all sources float: they move between the nodes. While a source is away,
 * connections leave from another address, which a backend may refuse. Neither that nor the move
 * itself counts against the backend. Any thread may call these functions.
 */
void lb_sources_set_floating(bool on);
bool lb_sources_float(void);
/* A floating source has come or gone. The next connection of each backend notices that. */
void lb_sources_note_move(void);
/* When that last happened; 0: never. */
uint64_t lb_sources_moved_ns(void);
/*
 * Whether flows from <s> may have failed because of a floating source: this host has none of their
 * addresses, or a source has moved in the last <within_ms>. <s> may be NULL.
 */
bool lb_sources_explain_failures(struct lb_sources *s, uint64_t within_ms);

/* Sets up a socket before it is bound. Returns 0 or -errno. */
typedef int (*lb_source_prepare)(int fd, void *arg);
/*
 * Prepares a handshake that the server's program never sees. The socket holds the last ACK back for
 * 200 ms (tcp_rcv_synsent_state_process()), and close(2) sends a reset in its place.
 */
int lb_source_prepare_unseen(int fd, void *arg);

/*
 * Starts a connection to <to> from <port> of the source; 0 lets the kernel pick the port. <prepare>
 * may be NULL. Returns a non-blocking socket, or -errno: -EADDRINUSE or -EADDRNOTAVAIL if the port
 * is taken, -ENXIO if this host no longer has the source address.
 */
int lb_source_connect_port(struct lb_source *s, uint16_t port, const struct lb_addr *to,
			   lb_source_prepare prepare, void *arg);
/*
 * Like lb_source_connect_port(), but finds a free port, outside of those for grafts. Returns
 * -EADDRNOTAVAIL if there is none.
 */
int lb_source_connect(struct lb_source *s, const struct lb_addr *to, lb_source_prepare prepare,
		      void *arg);
/*
 * Returns a non-blocking UDP socket that is connected to <to> and reports all ICMP errors, or
 * -errno like lb_source_connect_port().
 */
int lb_source_connect_udp(struct lb_source *s, const struct lb_addr *to);

#endif
