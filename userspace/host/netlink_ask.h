/* SPDX-License-Identifier: MIT */
/*
 * Sends requests to the kernel over netlink and reads their whole answers, and receives
 * notifications, in the network namespace of the caller. Only for the files of this folder;
 * netlink.h has the queries themselves.
 */
#ifndef LB_HOST_NETLINK_ASK_H
#define LB_HOST_NETLINK_ASK_H

#include <stdbool.h>
#include <stdint.h>

#include <libmnl/libmnl.h>

/* Element type of a buffer for a request: aligned for the netlink header. */
#define LB_NETLINK_REQUEST _Alignas(struct nlmsghdr) char

/* Begins a request in <buf>. <flags> are added to NLM_F_REQUEST. */
struct nlmsghdr *lb_netlink_request(void *buf, uint16_t type, uint16_t flags);

/*
 * Sends <request> on a socket of its own and hands each message of the answer to <fn>, which may
 * stop reading by returning MNL_CB_STOP. <bus>: NETLINK_*. 0; -EINTR: something changed during a
 * dump, and the answer may lack entries; otherwise -errno, which may be the error that the kernel
 * answered.
 */
int lb_netlink_ask(int bus, const struct nlmsghdr *request, mnl_cb_t fn, void *arg);
/* Like lb_netlink_ask(), for a dump that the kernel is to filter by the request's header. */
int lb_netlink_ask_filtered(int bus, const struct nlmsghdr *request, mnl_cb_t fn, void *arg);
/*
 * Like lb_netlink_ask(), for a dump. When a change interrupts the dump, the request is sent again,
 * a few times. <restart> (may be NULL) runs before each attempt, to discard the entries of the
 * previous one.
 */
int lb_netlink_dump(int bus, const struct nlmsghdr *request, mnl_cb_t fn,
		    void (*restart)(void *arg), void *arg);

/*
 * Opens a non-blocking socket that receives the notifications of <groups> (RTMGRP_*, XFRMGRP_*). 0
 * or -errno.
 */
int lb_netlink_listen(int bus, unsigned int groups, struct mnl_socket **ret);
/*
 * Hands every pending message to <fn>. Those that come meanwhile may stay for the next call. False:
 * the kernel had to drop some.
 */
bool lb_netlink_hear(struct mnl_socket *s, mnl_cb_t fn, void *arg);

/* The attribute <type> of a message whose own header has <header_bytes>; NULL: there is none. */
const struct nlattr *lb_netlink_attribute(const struct nlmsghdr *n, size_t header_bytes,
					  uint16_t type);
/* The attribute <type> inside <nest>, which may be NULL; NULL: there is none. */
const struct nlattr *lb_netlink_inside(const struct nlattr *nest, uint16_t type);
/* Copies the address that begins at <offset> of <a>'s value. False: there is none that fits. */
bool lb_netlink_address(const struct nlattr *a, size_t offset, __be32 ret[4]);

/* Closes the socket; a cleanup function for LB_AUTO(). */
void lb_netlink_close(struct mnl_socket **s);

#endif
