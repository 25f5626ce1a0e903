/* SPDX-License-Identifier: MIT */
/*
 * Allocates local ports for connections to backends. A grafted flow has no socket any more, so the
 * kernel would give its port to a new connection, and the packets of both would mix. Connections
 * that may be grafted therefore get their port here, and a port stays reserved while a graft uses
 * it.
 *
 * struct lb_ports holds the ports for one pair of addresses: the backend's, and the own address
 * that connections leave from (`source`). All rules and workers with the same pair share it. struct
 * lb_port_pool holds all of them. Any thread may call these functions.
 */
#ifndef LB_BACKEND_SOURCE_PORTS_H
#define LB_BACKEND_SOURCE_PORTS_H

#include <stdbool.h>
#include <stdint.h>

#include "base/addr.h"
#include "base/port_set.h"

struct lb_ports;
struct lb_port_pool;

/* Returns 0 or -ENOMEM. */
int lb_port_pool_new(struct lb_port_pool **ret);
/*
 * Frees the pool with all its ports. No worker may use them any more. Does nothing for NULL inside.
 */
void lb_port_pool_free(struct lb_port_pool **port_pool);
/* Number of address pairs in the pool. */
uint32_t lb_port_pool_count(struct lb_port_pool *port_pool);

/*
 * Excludes ports that the kernel may give to other connections: lb_ports_next() never returns them,
 * and no graft may use them. One thread at a time adds to them, also while workers run.
 */
void lb_port_pool_bar(struct lb_port_pool *port_pool, const struct lb_port_set *ports);
const struct lb_port_set *lb_port_pool_barred(const struct lb_port_pool *port_pool);

/*
 * Sets the ports that the kernel gives to connections of all kinds. Connections that are never
 * grafted may reuse such a port while it is in TIME_WAIT. May be called while workers run.
 */
void lb_port_pool_share(struct lb_port_pool *port_pool, const struct lb_port_set *ports);
/* Number of ports that the kernel gives out (lb_port_pool_share()). */
uint32_t lb_ports_shared_count(const struct lb_ports *p);

/*
 * Returns the ports towards <backend> for connections from the address <own>, whose port is
 * ignored, and takes a reference. If <own> is NULL or has no family, the kernel picks the address.
 * Makes the ports if there are none yet, with the range <min>..<max>, both included.
 * lb_ports_close() drops the reference. Returns 0 or -ENOMEM.
 */
int lb_ports_open_from(struct lb_port_pool *port_pool, const struct lb_addr *own,
		       const struct lb_addr *backend, uint16_t min, uint16_t max,
		       struct lb_ports **ret);
/* The same, with the own address and the range of <like>. Returns NULL without memory. */
struct lb_ports *lb_ports_open_like(const struct lb_ports *like, const struct lb_addr *backend);
/* Takes one more reference and returns <p>. */
struct lb_ports *lb_ports_hold(struct lb_ports *p);
/*
 * Drops a reference. The last one frees the ports, which no graft may use any more. Does nothing
 * for NULL inside.
 */
void lb_ports_close(struct lb_ports **p);

/* The next port that no graft uses, in host byte order; 0 if all are taken or excluded. */
uint16_t lb_ports_next(struct lb_ports *p);
/*
 * Call this when the port of lb_ports_next() was in use: the next one is then far away from it.
 * After a restart, ports in TIME_WAIT are next to each other, as they were allocated.
 */
void lb_ports_skip(struct lb_ports *p);
/* Number of ports in the range. */
uint32_t lb_ports_count(const struct lb_ports *p);
/* The next port of the range, also if a graft uses it or it is excluded. */
uint16_t lb_ports_next_of_all(struct lb_ports *p);
/* The port that comes <step> positions after <port> in the range, wrapping around. */
uint16_t lb_ports_after(const struct lb_ports *p, uint16_t port, uint32_t step);
/* The next port after <port> that the kernel gives out, wrapping around; 0: there is none. */
uint16_t lb_ports_next_shared(const struct lb_ports *p, uint16_t port);
/* A graft begins or stops to use <port>. Ports outside of the range are ignored. */
void lb_ports_take(struct lb_ports *p, uint16_t port);
void lb_ports_release(struct lb_ports *p, uint16_t port);
/* Whether <port> is in the range, not excluded, and not used by a graft. */
bool lb_ports_may_graft(const struct lb_ports *p, uint16_t port);

#endif
