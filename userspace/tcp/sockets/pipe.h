/* SPDX-License-Identifier: MIT */
/*
 * Pipes for splice(2), pooled per worker. A pipe in the pool is empty; one that still holds bytes
 * is closed, never pooled. Worker's thread only.
 */
#ifndef LB_TCP_SOCKETS_PIPE_H
#define LB_TCP_SOCKETS_PIPE_H

#include <stddef.h>

#include "base/fd_budget.h"

/* Asked for with F_SETPIPE_SZ; the kernel may give less. */
#define LB_PIPE_BYTES (256u * 1024u)
/* Idle pipes that a pool keeps at most; further ones are closed when they are returned. */
#define LB_PIPE_POOL_MAX 64u

struct lb_pipe {
	int in, out; /* read end, write end */
	struct lb_pipe *next;
};

struct lb_pipe_pool {
	struct lb_pipe *idle;
	unsigned int count;
	struct lb_fd_budget *budget; /* borrowed; NULL: no limit */
};

/*
 * Returns an empty pipe, or NULL without descriptors or memory: the caller uses recv/send instead.
 */
struct lb_pipe *lb_pipe_get(struct lb_pipe_pool *pool);
/*
 * Returns <pipe> to the pool. <held>: bytes that are still in it; if there are any, it is closed.
 */
void lb_pipe_put(struct lb_pipe_pool *pool, struct lb_pipe *pipe, size_t held);
/* Closes the idle pipes. The pool stays usable. */
void lb_pipe_pool_fini(struct lb_pipe_pool *pool);

#endif
