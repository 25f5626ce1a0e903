/* SPDX-License-Identifier: MIT */
/*
 * The local ports of UDP flows. Each port in use has one socket, bound to all addresses, which the
 * flows to different backends share. So the kernel decides whether another program has a port, and
 * fragments and ICMP errors of any flow find a socket.
 *
 * Ports are drawn at random (RFC 5452). A backend may remember a port's last client for minutes, so
 * a flow gets one of the free ports that its backend has not seen for longest (port_history.h).
 * Sockets without flows are closed, unless flows begin so fast that opening them would cost much.
 *
 * All shards draw from the same ports. Each has a struct lb_udp_ports of its own, and reads and
 * closes the sockets that it has opened. The functions take lb_udp_ports_lock() themselves.
 */
#ifndef LB_UDP_PORTS_H
#define LB_UDP_PORTS_H

#include "base/fd_budget.h"
#include "base/port_set.h"
#include "loop/loop.h"
#include "udp/io.h"
#include "udp/lock.h"
#include "udp/table/table.h"

struct lb_udp_ports;

struct lb_udp_port {
	struct lb_watch watch;
	struct lb_list node;        /* among the sockets of <ports> */
	struct lb_udp_ports *ports; /* atomic: those that read its socket; NULL: it has none */
	struct lb_udp_socket socket;
	uint64_t foreign_until_ms; /* so long it counts as the port of another program */
	uint64_t range_until_ms;   /* so long clients of a range may send to its socket */
	uint64_t emptied_ns; /* atomic: all datagrams from before this time are with their shards */
	uint32_t parcels;    /* atomic: so many wait to be sent by its socket */
	uint32_t flows;      /* resting ones too */
	uint16_t open_at;    /* its index among the ports that have a socket */
	uint16_t number;
	bool is_being_read; /* atomic: datagrams may be on their way from the socket to a shard */
	bool is_prepared;   /* atomic: see lb_udp_port_prepare() */
	bool behind;        /* the last batch, or a pause, may have left datagrams there */
	bool yielded; /* to a listener, which may get its answers; no further flow gets the port */
	bool transparent;  /* its socket may send from the addresses of clients */
	bool binds_freely; /* its socket has IP_FREEBIND, to answer for a range */
};

/* The socket of a port, on its way from one daemon to the next. */
struct lb_udp_port_fd {
	int fd;
	uint16_t number;
};
#define LB_UDP_PORTS_MAX (UINT16_MAX + 1u)

struct lb_udp_ports_opts {
	struct lb_loop *loop;
	struct lb_udp_table table;
	struct lb_fd_budget *fds;
	uint16_t min, max;
	/* Is called when the socket of <port> has datagrams or errors. */
	void (*ready)(void *arg, struct lb_udp_port *port, uint32_t events);
	/* Whether a flow has <key> at its socket, but another in the table. May be NULL. */
	bool (*is_hidden)(void *arg, const struct lb_udp_key *key);
	void *arg;
	int history_fd;               /* for lb_udp_port_histories_open() */
	struct lb_port_set ephemeral; /* the ports that the kernel gives to other sockets */
};

/* Returns 0 or -errno. */
int lb_udp_ports_new(struct lb_udp_ports **ret, const struct lb_udp_ports_opts *opts);
/* Lets another shard use the ports of <first>, with its own <loop> and <arg>. 0 or -ENOMEM. */
int lb_udp_ports_share(struct lb_udp_ports **ret, struct lb_udp_ports *first, struct lb_loop *loop,
		       void *arg);
/* Closes its sockets. The first ports must be freed last. Does nothing for NULL inside. */
void lb_udp_ports_free(struct lb_udp_ports **p);
/* While a thread has this lock, no socket of a port is opened or closed. */
pthread_mutex_t *lb_udp_ports_lock(struct lb_udp_ports *p);
/* Returns the <arg> of the shard that reads the socket of <port>. */
void *lb_udp_port_reader(const struct lb_udp_port *port);

/*
 * Sets key->own_port so that no flow has <key> at its leg 1, and counts a flow at that port. Unless
 * <entry> is LB_UDP_NO_ENTRY, <key> is that of its leg 1, and is in the index before another shard
 * can draw. Only a flow from its client's address has no <entry>. Returns NULL if there is no such
 * port, or no descriptor for it.
 */
struct lb_udp_port *lb_udp_ports_draw(struct lb_udp_ports *p, struct lb_udp_key *key,
				      uint32_t entry);
/* Returns the port <number> if it has a socket, else NULL. It does not take the lock. */
struct lb_udp_port *lb_udp_ports_find(struct lb_udp_ports *p, uint16_t number);
/*
 * The flow with <key> has given up its port. <from_client>: it has its client's address. Does
 * nothing for NULL inside.
 */
void lb_udp_ports_release(struct lb_udp_port **pp, const struct lb_udp_key *key, bool from_client);

/*
 * A new socket is only fit to send one question, and to hold one answer. Often the kernel forwards
 * that, and the socket is closed unread. Call this before any other use. Any thread.
 */
void lb_udp_port_prepare(struct lb_udp_port *port);

/* Whether a new flow could get <port>. */
bool lb_udp_port_may_be_drawn(const struct lb_udp_port *port);
/* Like lb_udp_ports_draw(), but it tries only <port>. */
struct lb_udp_port *lb_udp_ports_draw_again(struct lb_udp_ports *p, uint16_t number,
					    struct lb_udp_key *key, uint32_t entry);
/* False while the sockets are on their way to the next daemon. */
bool lb_udp_ports_may_close(struct lb_udp_ports *p);
/*
 * Closes the socket of the port <number> if it is unused and <p> reads it. Returns the <arg> of
 * another shard that reads it, or else NULL. Only from a timer.
 */
void *lb_udp_ports_close_unused(struct lb_udp_ports *p, uint16_t number);
/* Lets <p> look for unused sockets in its next event-loop iteration. */
void lb_udp_ports_trim_soon(struct lb_udp_ports *p);

/* --- from one daemon to the next -------------------------------------------------------------- */

/* Lets the next daemon open a listener at a port that a flow has: lb_listening_offer(). */
void lb_udp_ports_offer(struct lb_udp_ports *p, bool on);
/* While the ports are paused, no socket is read or closed. No other shard may run. */
void lb_udp_ports_pause(struct lb_udp_ports *p, bool on);
/*
 * Writes the sockets to <ret>, without the first <skip>, and returns their number. They stay ours,
 * and are prepared. Until lb_udp_ports_pause(false), none is closed, and new ones come last.
 */
uint32_t lb_udp_ports_list(struct lb_udp_ports *p, uint32_t skip, struct lb_udp_port_fd *ret);
/* Closes all sockets that <p> reads, with flows or not. */
void lb_udp_ports_close_all(struct lb_udp_ports *p);
/* Takes <socket> over, or closes it on failure. Returns 0; -EEXIST: the port has one; or -errno. */
int lb_udp_ports_add(struct lb_udp_ports *p, struct lb_udp_port_fd socket);
/*
 * Counts a flow that already has the port of <key>, which may be outside of the range. Returns NULL
 * if another program has the port now, or if there is no descriptor for it.
 */
struct lb_udp_port *lb_udp_ports_adopt(struct lb_udp_ports *p, struct lb_udp_key key,
				       bool from_client);

/*
 * Silences a socket that has become ready during a pause. So a pause begins at once, however many
 * sockets there are. EPOLLERR cannot be masked, but with EPOLLET each error is reported once.
 */
static inline void lb_udp_watch_pause(struct lb_loop *loop, struct lb_watch *w)
{
	if (w->events == EPOLLIN)
		(void)lb_watch_modify(loop, w, EPOLLET);
}

static inline void lb_udp_watch_resume(struct lb_loop *loop, struct lb_watch *w)
{
	if (w->events != EPOLLIN)
		(void)lb_watch_modify(loop, w, EPOLLIN);
}

#endif
