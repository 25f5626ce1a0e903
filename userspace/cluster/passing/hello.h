/* SPDX-License-Identifier: MIT */
/*
 * The hello, in which a node tells another how to pass packets to it: the section LB_WIRE_PASSING.
 * All numbers are big-endian. Later versions may add bytes at the end. Pure.
 *
 *	format 1 | flags 1 | version 8 | heard 8 | boot 8 | moves 4 | reset_s 4
 *	count 1 | (MAC address 6 | hash of the interface's name 2)*
 *	count 2 | (hash of a shared address 4)*
 */
#ifndef LB_PASSING_HELLO_H
#define LB_PASSING_HELLO_H

#include <stddef.h>
#include <stdint.h>

#include <lb/passing.h>

#define LB_HELLO_BYTES_MAX (37 + 8 * LB_PASSING_NETWORKS + 4 * LB_PASSING_SHARED_MAX)

struct lb_hello {
	/* The upper half is random for each daemon. The lower half rises with each change. */
	uint64_t version;
	uint64_t heard;   /* the receiver's version that the sender has; 0: none */
	bool asks;        /* the receiver has not confirmed <version> yet */
	uint64_t boot;    /* lb_passing_state.boot: it changes when the kernel's state is lost */
	uint32_t moves;   /* how often the sender has inherited flows */
	uint32_t reset_s; /* for how long lost connections are still to be reset */
	uint32_t ifaces_count, shared_count;
	struct lb_hello_iface {
		lb_mac_word mac;
		uint16_t name; /* lb_hello_hash_name() */
	} ifaces[LB_PASSING_NETWORKS];
	uint32_t shared[LB_PASSING_SHARED_MAX]; /* lb_hello_hash_address(), rising */
};

uint16_t lb_hello_hash_name(const char *interface);
uint32_t lb_hello_hash_address(const lb_mapped_ip addr);
/* Adds a shared address, unless it is there or the list is full. */
void lb_hello_share(struct lb_hello *h, const lb_mapped_ip addr);
bool lb_hello_shares(const struct lb_hello *h, const lb_mapped_ip addr);
bool lb_hello_shares_the_same(const struct lb_hello *a, const struct lb_hello *b);
bool lb_hello_has_mac(const struct lb_hello *h, lb_mac_word mac);

/* Returns the length. */
size_t lb_hello_write(const struct lb_hello *h, uint8_t bytes[LB_HELLO_BYTES_MAX]);
/* 0; -EPROTONOSUPPORT for another format; -EBADMSG. After an error *ret is unchanged. */
int lb_hello_read(struct lb_hello *ret, const uint8_t *bytes, size_t len);

#endif
