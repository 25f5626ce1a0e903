/* SPDX-License-Identifier: MIT */
/*
 * The clients and backends of the generator. They have no sockets of their own, so the number of
 * descriptors does not limit them. bench_packets_net.py has the same addresses.
 */
#ifndef PACKETS_FLOWS_H
#define PACKETS_FLOWS_H

#include "frame.h"

#define FLOWS_MAX 1000000u

struct flow;

struct flows {
	struct wire_format format;
	bool translated; /* false: packets arrive with the addresses that they were sent with */
	const struct wire_port *ports; /* by leg */
	int sockets[WIRE_LEGS];        /* packet sockets; one interface has the same twice */
	struct flow *all;
	uint32_t count;
	uint32_t last;    /* the flow that has sent the last packet of the load */
	uint32_t waiting; /* flows whose request has no answer yet */
	uint32_t settled; /* flows that had an answer in the last flows_settle() */
	uint32_t clock;   /* milliseconds, for timestamps */
};

/* Forgets all flows, without a packet. */
void flows_forget(struct flows *f);
/* Opens flows until there are <count>. False: some got no answer. */
bool flows_open(struct flows *f, uint32_t count);
/* Writes the next packet of the load, of another flow than the last. Returns its length. */
size_t flows_write_load(struct flows *f, struct frame *frame);
/*
 * Each flow that has sent load sends a request, and the backend acknowledges everything. So the
 * load balancer sees living flows, and no stalled ones. False: some got no answer.
 */
bool flows_settle(struct flows *f);

#endif
