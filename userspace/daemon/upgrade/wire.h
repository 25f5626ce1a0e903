/* SPDX-License-Identifier: MIT */
/*
 * What two daemons say to each other while one takes over from the other: messages of a
 * SOCK_SEQPACKET unix socket, each a head, a body of bounded size, and descriptors (SCM_RIGHTS).
 *
 *     the new daemon                    the daemon that serves
 *          ---- HELLO ------------------------->
 *          <--- WELCOME, or REFUSE -------------
 *          <--- LISTENERS*, OWN*, OFFERED ------      * any number of them
 *          ---- READY ------------------------->  grafts, pins and links are released
 *          <--- FROZEN -------------------------
 *          ---- KEEPS*, TAKEN ----------------->  the commit: from here on the new daemon serves
 *          <--- PORTS*, SYNC -------------------  only if both daemons have UDP
 *          ---- SYNC -------------------------->
 *          <--- RATES*, STICKY*, PORTS* --------  UDP is paused; the ports that are new
 *          <--- YOURS, with the state ----------
 *          <--- FLOW*, WAITER* -----------------  flows and waiting clients that can go over
 *          ---- TOOK* ------------------------->
 *          <--- DRAINS*, STATE* ----------------  until the last flow has ended
 *
 * Until TAKEN has arrived, either side may vanish or send something else. Then the connection is
 * closed, and the daemon that serves goes on as before. A message whose length, kind or number of
 * descriptors is not as written here is refused, and its descriptors are closed.
 */
#ifndef LB_UPGRADE_WIRE_H
#define LB_UPGRADE_WIRE_H

#include <stddef.h>
#include <stdint.h>

#include "base/addr.h"

/*
 * Daemons with different numbers cannot take over from each other. The shapes of HELLO and REFUSE
 * never change.
 */
#define LB_TAKEOVER_PROTOCOL 1u

#define LB_TAKEOVER_BODY_MAX 4096u
#define LB_TAKEOVER_FDS_MAX  64u
#define LB_TAKEOVER_TEXT_MAX 256u
#define LB_TAKEOVER_NAME_MAX 64u
/* Largest size of the state, which is not in a message but in memory of its own (memfd). */
#define LB_TAKEOVER_STATE_MAX (64u << 20)

enum lb_takeover_kind {
	LB_TAKEOVER_HELLO = 1,
	LB_TAKEOVER_WELCOME,
	LB_TAKEOVER_REFUSE,    /* from either daemon: a text; ends the takeover */
	LB_TAKEOVER_LISTENERS, /* struct lb_takeover_address, one for each descriptor */
	LB_TAKEOVER_OWN,       /* struct lb_takeover_own and one descriptor */
	LB_TAKEOVER_OFFERED,   /* the offer is complete */
	LB_TAKEOVER_READY,
	LB_TAKEOVER_FROZEN,
	LB_TAKEOVER_KEEPS, /* struct lb_takeover_address: the new daemon goes on listening there */
	LB_TAKEOVER_TAKEN, /* struct lb_takeover_taken */
	/* struct lb_takeover_rule; many struct lb_rate_limit_record in a sealed memfd */
	LB_TAKEOVER_RATES,
	LB_TAKEOVER_YOURS,  /* with the whole state, in a sealed memfd: state.h */
	LB_TAKEOVER_DRAINS, /* struct lb_takeover_drains */
	LB_TAKEOVER_STATE,  /* with the counters, in a sealed memfd: state.h */
	/*
	 * A flow (tcp/session/handover.h): its record and two descriptors. A record that is too
	 * long is in a sealed memfd, which is the third descriptor.
	 */
	LB_TAKEOVER_FLOW,
	LB_TAKEOVER_TOOK, /* struct lb_takeover_took: the answer to each FLOW and WAITER */
	/* struct lb_takeover_rule; many struct lb_sticky_record in a sealed memfd */
	LB_TAKEOVER_STICKY,
	/* struct lb_takeover_port, one for each descriptor; only after LB_TAKEOVER_UDP_FLOWS */
	LB_TAKEOVER_PORTS,
	LB_TAKEOVER_SYNC,   /* the new daemon sends it back when it has taken the ports so far */
	LB_TAKEOVER_WAITER, /* struct lb_takeover_waiter and the client's descriptor */
	LB_TAKEOVER_KIND_MAX_
};

/* The body of HELLO and WELCOME. */
struct lb_takeover_hello {
	uint32_t protocol;
	int32_t pid;
	char version[LB_TAKEOVER_NAME_MAX - 4]; /* ends with NUL, as all texts here */
	uint8_t knows_waiters;                  /* 1: it takes messages of the kind WAITER */
	uint8_t stands_in;    /* 1: the stand-in of a restart; <pid> is that of the main process */
	uint8_t knows_sticky; /* 1: it takes messages of the kind STICKY */
	uint8_t knows_chunks; /* 1: it can adopt a table of grafts that grows in chunks */
	char instance[LB_TAKEOVER_NAME_MAX]; /* or the password of a rendezvous */
};

struct lb_takeover_address {
	struct lb_addr addr;
};

/* A local port of UDP flows. */
struct lb_takeover_port {
	uint16_t number;
};

#define LB_TAKEOVER_RULE_MAX 384u
struct lb_takeover_rule {
	char name[LB_TAKEOVER_RULE_MAX];
};

/* A client that waits in a queue. The fields are those of struct lb_handover. */
struct lb_takeover_waiter {
	uint64_t accept_ns, until_ms;
	struct lb_addr client, destination;
	uint32_t lead_in;
	uint8_t client_named, has_slot;
	uint8_t pad[2];
	struct lb_takeover_rule rule;
};
_Static_assert(sizeof(struct lb_takeover_waiter) == 464, "other versions expect this size");

enum lb_takeover_what {
	LB_TAKEOVER_UDP_FLOWS, /* in struct lb_takeover_taken only; older daemons leave it 0 */
	LB_TAKEOVER_LOCK,      /* the lock of the instance */
	LB_TAKEOVER_ADMIN,     /* listening socket of the admin interface */
	LB_TAKEOVER_METRICS,
	LB_TAKEOVER_SOCKET, /* the listening socket for takeovers */
	/*
	 * The three descriptors below show where the tables of grafts are pinned, whatever is
	 * mounted there now.
	 */
	LB_TAKEOVER_PINS_ROOT, /* the BPF file system */
	LB_TAKEOVER_PINS,      /* the directory of this instance in it, with the lock on it */
	/* the socket that shows others that grafts of this instance are served */
	LB_TAKEOVER_GRAFTS,
	LB_TAKEOVER_UDP_TABLE, /* lb_udp_store_fd(); not in struct lb_takeover_taken */
	LB_TAKEOVER_NAMES,     /* a sealed memfd: names.h; not in struct lb_takeover_taken */
	/* Only between daemons with --share-listeners, which keep their LOCK and ADMIN: */
	LB_TAKEOVER_RENDEZVOUS, /* the folder of service/rendezvous.h, with the lock on it */
	LB_TAKEOVER_PLACE,      /* the socket of service/place.h */
	LB_TAKEOVER_EDITS,      /* between all daemons: a sealed memfd, see state.h */
	LB_TAKEOVER_WHAT_MAX_
};
struct lb_takeover_own {
	uint32_t what;
	uint32_t pad;
};

/*
 * Which descriptors the new daemon goes on with. The old daemon closes the others as at any stop.
 */
struct lb_takeover_taken {
	uint8_t has[8]; /* by enum lb_takeover_what; 1: the new daemon goes on with it */
};

struct lb_takeover_drains {
	uint64_t flows;
	uint64_t cut_in_ms; /* time until the last flow is cut */
};

struct lb_takeover_took {
	uint32_t taken; /* 1: the flow goes on in the new daemon; 0: it stays in the old one */
	uint32_t pad;
};

struct lb_takeover_message {
	enum lb_takeover_kind kind;
	uint32_t bytes;
	unsigned char body[LB_TAKEOVER_BODY_MAX];
	uint32_t fds_count;
	int fds[LB_TAKEOVER_FDS_MAX]; /* owned; -1: the descriptor was taken out */
};

/*
 * Sends a message. Waits as long as the socket's SO_SNDTIMEO says. Returns 0; -ETIMEDOUT; or
 * another -errno, such as -EPIPE.
 */
int lb_takeover_send(int fd, enum lb_takeover_kind kind, const void *body, size_t bytes,
		     const int *fds, uint32_t fds_count);
/* Sends the descriptor <own> of <what>, unless it is negative. */
int lb_takeover_send_own(int fd, enum lb_takeover_what what, int own);
/*
 * Receives the next message, to be freed with lb_takeover_message_fini(). Returns 0; -ETIMEDOUT by
 * SO_RCVTIMEO, or at once when the socket does not block; -ECONNRESET when the other daemon has
 * closed the connection; -EPROTO when it has sent something that it should not; or another -errno.
 */
int lb_takeover_recv(int fd, struct lb_takeover_message *m);
void lb_takeover_message_fini(struct lb_takeover_message *m);

/*
 * Returns the body as a text that ends with NUL, whatever was sent. Control characters become "?".
 */
const char *lb_takeover_text(struct lb_takeover_message *m);
/* Reads a greeting from <m>. Returns 0, or -EPROTO if <m> holds no valid greeting. */
int lb_takeover_read_hello(const struct lb_takeover_message *m, struct lb_takeover_hello *ret);
void lb_takeover_make_hello(struct lb_takeover_hello *ret, const char *instance);
/*
 * Returns NULL when these two versions can take over from each other; otherwise the reason why not,
 * in <text>, as <us> tells it.
 */
const char *lb_takeover_check_hello(const struct lb_takeover_hello *us,
				    const struct lb_takeover_hello *them,
				    char text[LB_TAKEOVER_TEXT_MAX]);
/* Sets how long a send or a receive may wait; 0: without limit. Returns 0 or -errno. */
int lb_takeover_set_timeout(int fd, uint32_t ms);

/* Copies <bytes> to sealed memory (memfd) called <name>. Returns its descriptor or -errno. */
int lb_takeover_seal(const char *name, const void *bytes, size_t size);
/*
 * Maps the memory of lb_takeover_seal() for reading, until munmap(2). NULL: it is not sealed, is
 * empty or larger than <max>, or cannot be mapped.
 */
void *lb_takeover_map(int fd, size_t max, size_t *size);

#endif
