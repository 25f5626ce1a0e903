/* SPDX-License-Identifier: MIT */
/*
 * Notices changes of nftables rules and of TC filters and qdiscs, in the network namespace of the
 * caller. The kernel reports neither changes by legacy iptables nor changes of tcx programs. One
 * thread.
 */
#ifndef LB_HOST_WATCH_H
#define LB_HOST_WATCH_H

#include <stdbool.h>
#include <stdint.h>

struct lb_filter_news;
struct mnl_socket;

/* Starts to listen for changes. 0 or -errno. */
int lb_filter_news_open(struct lb_filter_news **ret);
/* NULL is fine. */
void lb_filter_news_close(struct lb_filter_news **news);
/* Descriptor that is readable when lb_filter_news_read() has notifications to read. */
int lb_filter_news_fd(const struct lb_filter_news *news);
/* Reads all pending notifications. True: rules, filters or qdiscs have changed. */
bool lb_filter_news_read(struct lb_filter_news *news);

/* --- TC alone --------------------------------------------------------------------------------- */

/*
 * Opens a non-blocking socket that is readable when a qdisc or a filter was added, changed or
 * removed. 0 or -errno.
 */
int lb_tc_news_open(struct mnl_socket **ret);

/*
 * Reads all pending notifications and calls <fn> with the interface of each, often with the same
 * one several times in a row. 0; -ENOBUFS: the kernel dropped some, and any interface may have
 * changed.
 */
int lb_tc_news_read(struct mnl_socket *s, void (*fn)(void *arg, uint32_t ifindex), void *arg);

#endif
