/* SPDX-License-Identifier: MIT */
/*
 * Functions that all test tools need: servers, numbers on the command line and signals.
 * Not part of the load balancer.
 */
#ifndef LB_TOOLS_TOOL_H
#define LB_TOOLS_TOOL_H

#include <stdbool.h>
#include <stdint.h>

#include "base/addr.h"
#include "base/list.h"
#include "loop/loop.h"

/* Exit codes, as in the load balancer. FAILED means that the transferred bytes were wrong. */
enum lb_tool_exit {
	LB_TOOL_OK = 0,
	LB_TOOL_FAILED = 1,
	LB_TOOL_USAGE = 2,
	LB_TOOL_SYSTEM = 3,
};

/* Returns a non-blocking, listening TCP socket, or -errno. IPv6 sockets accept only IPv6. */
int lb_tool_listen(const struct lb_addr *addr);

/* Accepts connections, non-blocking and with TCP_NODELAY, and owns them. */
struct lb_tool_server {
	struct lb_loop *loop; /* NULL: not started */
	struct lb_watch watch;
	/* Armed after accept(2) has run out of descriptors or memory; then accepts again. */
	struct lb_timer pause;
	struct lb_list conns;
	size_t conn_size;
	lb_watch_fn on_conn;
	unsigned int open;
	uint64_t accepted;
};

/* The first member of a service's own struct for a connection. */
struct lb_tool_conn {
	struct lb_watch watch;
	struct lb_task free;
	struct lb_list node;
	struct lb_tool_server *server;
	uint8_t *buffer; /* from malloc(3), and freed with the connection; or NULL */
};

/*
 * Listens at <addr>. Each connection gets <conn_size> bytes of zeros, and <on_conn> is called when
 * it is readable. Returns 0 or -errno.
 */
int lb_tool_server_start(struct lb_tool_server *s, struct lb_loop *loop, const struct lb_addr *addr,
			 size_t conn_size, lb_watch_fn on_conn);
/* Closes all sockets, after the loop has stopped. Harmless on a server that is all zero. */
void lb_tool_server_stop(struct lb_tool_server *s);
void lb_tool_conn_close(struct lb_tool_conn *c);

/*
 * Parses "4096", "64KiB", "10MB" or "1GiB" into bytes. Returns 0, or -EINVAL with *ret untouched,
 * also for 0 bytes.
 */
int lb_tool_parse_size(const char *text, uint64_t *ret);

/* Parses a decimal number from <min> to <max>. Returns 0, or -EINVAL with *ret untouched. */
int lb_tool_parse_number(const char *text, uint64_t min, uint64_t max, uint64_t *ret);

/*
 * Makes CAP_NET_ADMIN effective. In the image it comes from the program's file, and is only
 * permitted. False: the process lacks it.
 */
bool lb_tool_use_net_admin(void);

/*
 * Ends the watch and closes its descriptor, which must have no other copy. The descriptor may be
 * -1.
 */
void lb_tool_close(struct lb_loop *loop, struct lb_watch *w);

/*
 * Makes a loop that SIGINT and SIGTERM stop, and ignores SIGPIPE. Call it before other threads
 * exist. Returns 0 or -errno; free *loop in both cases. One descriptor stays open for good.
 */
int lb_tool_loop_new(struct lb_loop **loop);

#endif
