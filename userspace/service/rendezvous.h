/* SPDX-License-Identifier: MIT */
/*
 * Lets a daemon with --share-listeners find the one that it replaces. Their containers share the
 * network namespace and a BPF file system, which cannot hold sockets. So the socket for takeovers
 * has an abstract name, and a folder beside the instance's pins has symbolic links as notes:
 *
 *   socket    the name
 *   password  what the next daemon must send, because any process can connect to such a name
 *   place     the index of the place (place.h) whose pins have the flows; it outlives a crash
 *   stops     exists when the daemon that serves was told to stop
 *
 * The daemon that serves has a lock on the folder. Main thread.
 */
#ifndef LB_SERVICE_RENDEZVOUS_H
#define LB_SERVICE_RENDEZVOUS_H

#include <stdbool.h>
#include <stdint.h>

#include "kernel/pin.h"

#define LB_RENDEZVOUS_NOTE_MAX 33

struct lb_rendezvous {
	int root_fd; /* the BPF file system */
	int dir_fd;  /* the folder; -1: another daemon has taken over */
	int socket;  /* listens, after lb_rendezvous_claim(), until the caller takes it; else -1 */
	char name[LB_PIN_NAME_MAX + 8];
	char password[LB_RENDEZVOUS_NOTE_MAX];
	uint32_t place;
};

/* Opens the folder of <instance>, and creates it if needed. NULL: there can be no pins. */
struct lb_rendezvous *lb_rendezvous_open(const char *instance);
/* Closes it, and with <remove> removes it. NULL inside is fine. */
void lb_rendezvous_close(struct lb_rendezvous **r, bool remove);
/* Removes what a dead daemon has left. */
void lb_rendezvous_unload(const char *instance);

/* Takes the lock, and opens the socket. 0; -EBUSY: another daemon has the lock; or -errno. */
int lb_rendezvous_claim(struct lb_rendezvous *r);
/* Connects to the daemon that has the lock. Returns the socket, or -errno. */
int lb_rendezvous_connect(struct lb_rendezvous *r);
/*
 * Shares the lock <dir_fd>, which that daemon has handed over, and owns the descriptor. False: it
 * is not the folder, so a stranger has answered.
 */
bool lb_rendezvous_adopt(struct lb_rendezvous *r, int dir_fd);

/* These note what the daemon does, and do nothing for NULL. */
void lb_rendezvous_set_place(struct lb_rendezvous *r, uint32_t place);
void lb_rendezvous_set_stopping(struct lb_rendezvous *r, bool stopping);

/* Whether no daemon serves, or the one that does was told to stop. */
bool lb_rendezvous_is_vacant(const struct lb_rendezvous *r);

#endif
