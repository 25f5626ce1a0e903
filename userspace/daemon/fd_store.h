/* SPDX-License-Identifier: MIT */
/*
 * Keeps copies of the listeners in systemd's store (FileDescriptorStoreMax= in systemd.service(5)).
 * While no daemon runs, new clients then wait in the backlog instead of being refused, and systemd
 * passes the sockets to the next daemon. Main thread.
 */
#ifndef LB_DAEMON_FD_STORE_H
#define LB_DAEMON_FD_STORE_H

struct lb_service;

/* Stores the listeners. From now on the store follows reloads, up to the drain. */
void lb_fd_store_open(struct lb_service *s);
/* Repeats a change that has failed because no supervisor ran. Does nothing otherwise. */
void lb_fd_store_catch_up(struct lb_service *s);
/* For a restart with a drain: stores them without a limit. Call it before they are closed. */
void lb_fd_store_keep_all(struct lb_service *s);
/* Empties the store, and waits until systemd has closed its copies. Returns 0 or -errno. */
int lb_fd_store_clear(void);

#endif
