/* SPDX-License-Identifier: MIT */
/* The tables that a test has opened as a daemon does, and the two legs of its flow. */
#ifndef TESTS_BPF_LEGS_H
#define TESTS_BPF_LEGS_H

#include "graft.h"

#include "packet.h"

static struct lb_graft_table *grafts;
static bool ipv6;
/* The peer and this host, for each leg. */
static struct end peers[2], owns[2];

/* An IPv4 address is mapped. */
static inline struct end end_of(uint8_t net, uint8_t host, uint16_t port)
{
	if (ipv6)
		return (struct end){{0xfd, [7] = net, [15] = host}, port};
	return (struct end){{[10] = 0xff, 0xff, 10, net, 0, host}, port};
}

#endif
