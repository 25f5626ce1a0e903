/* SPDX-License-Identifier: MIT */
/*
 * The listening sockets of a worker. While it runs, sockets may be added, move to another rule, and
 * be closed. The worker's thread only, unless a comment says otherwise.
 */
#ifndef LB_TCP_SESSION_LISTENER_H
#define LB_TCP_SESSION_LISTENER_H

#include "tcp/session/env.h"

struct lb_listener;

/*
 * Makes a listener of <rule> at <addr> with the listening socket <fd>, which it takes over on
 * success. lb_listener_start() starts it. Returns 0 or -ENOMEM. Any thread.
 */
int lb_listener_new(struct lb_listener **ret, const struct lb_rule *rule,
		    const struct lb_addr *addr, int fd);
/*
 * Frees a listener that was not started, and closes its socket. Does nothing if *pl is NULL. Any
 * thread.
 */
void lb_listener_free(struct lb_listener **pl);

/* Returns the socket of a listener that was not started. Any thread. */
int lb_listener_fd(const struct lb_listener *l);
/*
 * Makes the clients of a listener send no larger segments than <mss>. The listener must not be
 * started yet. <at_start>: another daemon still uses the socket, and may go on. Any thread.
 */
void lb_listener_limit_segments(struct lb_listener *l, int mss, bool at_start);

/*
 * Accepts connections from now on. On success *pl becomes NULL, and the listener is in <listeners>.
 * Returns 0 or -errno. It may be called before the worker runs.
 */
int lb_listener_start(struct lb_listener **pl, struct lb_flow_env *env, struct lb_list *listeners);
/* Closes all listeners. With <drain>, first accepts the connections in their backlogs. */
void lb_listeners_stop(struct lb_list *listeners, bool drain);
/* Calls fn(arg, addr, fd) for each listener. */
void lb_listeners_visit(struct lb_list *listeners,
			void (*fn)(void *arg, const struct lb_addr *addr, int fd), void *arg);
/*
 * Calls fn(arg, rule, fd, filter) for each listener. In *filter, which is 0 at first, <fn> may note
 * which filter it has attached to the socket.
 */
void lb_listeners_visit_rules(struct lb_list *listeners,
			      void (*fn)(void *arg, const struct lb_rule *rule, int fd,
					 uint8_t *filter),
			      void *arg);
/*
 * Closes all listeners because another daemon takes over. is_kept(addr, arg) says whether that
 * daemon has the sockets at <addr> too: then it accepts the connections in their backlogs.
 * Otherwise these connections are accepted here first.
 */
void lb_listeners_hand_over(struct lb_list *listeners,
			    bool (*is_kept)(const struct lb_addr *addr, void *arg), void *arg);
/*
 * Moves the listeners to other rules. successor(addr, arg) returns the rule that the listeners at
 * <addr> belong to from now on. NULL: they accept the connections in their backlogs and are closed.
 */
void lb_listeners_hand(struct lb_list *listeners,
		       const struct lb_rule *(*successor)(const struct lb_addr *addr, void *arg),
		       void *arg);
/*
 * Closes the listeners for which is_replaced(rule, via, arg) holds, after accepting the connections
 * in their backlogs. <via> is lb_hidden_port() of the socket.
 */
void lb_listeners_close_replaced(struct lb_list *listeners,
				 bool (*is_replaced)(const struct lb_rule *rule, uint16_t via,
						     void *arg),
				 void *arg);
/* lb_accept_admit() at a listener of the rule with <rule_index>, if there is one. */
bool lb_listeners_admit(struct lb_list *listeners, uint32_t rule_index, int fd,
			const struct lb_addr *client);
/* lb_accept_freeze() for the listeners of rules with `sticky`. */
void lb_listeners_freeze_sticky(struct lb_list *listeners, bool on);

#endif
