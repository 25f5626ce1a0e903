/* SPDX-License-Identifier: MIT */
/*
 * Input: any bytes, as messages of a peer about its UDP flows. Two bytes before each message
 * contain its length. Whatever they say, this node sends only messages that it would accept, and
 * keeps the flow of another peer. When the first peer has gone, nothing of it is left.
 */
#include <stdio.h>
#include <stdlib.h>

#include "cluster/passing/conversations.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define demand(cond) ((cond) ? (void)0 : complain(#cond))

enum { LIAR = 1, HONEST };

static struct lb_filter_bucket buckets[1u << LB_FILTER_BITS_MIN];
static struct lb_conversations *listener;

static void complain(const char *what)
{
	fprintf(stderr, "broken promise: %s\n", what);
	abort();
}

static void sent(void *arg, uint64_t id, const uint8_t *bytes, size_t len)
{
	demand(len <= LB_CONVERSATIONS_MESSAGE_MAX);
	demand(!lb_conversations_receive(listener, HONEST, bytes, len));
}

static struct lb_conversations *node(void)
{
	struct lb_conversations *c;

	demand(!lb_conversations_new(&c, sent, NULL));
	lb_conversations_set_peer(c, 0, HONEST);
	return c;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	static const uint8_t flow_9[] = {1, 5, 1, 0, 0, 0, 0, 9};
	/* A node is large, so all inputs use one. */
	static struct lb_conversations *c;
	static uint64_t now_ms;

	if (!c) {
		listener = node();
		c = node();
		lb_conversations_set_filter(c, buckets, LB_FILTER_BITS_MIN);
		demand(!lb_conversations_receive(c, HONEST, flow_9, sizeof(flow_9)));
		for (uint32_t low = 0; low < 1000; low++)
			lb_announced_add(lb_conversations_own(c), lb_hash_at(low % 4 / 3, low));
	}
	lb_conversations_set_peer(c, LB_FILTER_PEERS - 1, LIAR);
	while (size >= 2) {
		size_t len = (size_t)data[0] << 8 | data[1];

		data += 2;
		size -= 2;
		len = len < size ? len : size;
		if (!lb_conversations_receive(c, LIAR, data, len))
			lb_conversations_tick(c, now_ms += LB_CONVERSATIONS_TICK_MS);
		demand(lb_filter_peers(&buckets[0], 9) & 1);
		data += len;
		size -= len;
	}
	lb_conversations_set_peer(c, LB_FILTER_PEERS - 1, 0);
	demand(!buckets[0].overflowed);
	for (uint32_t i = 1; i < LB_FILTER_SLOTS; i++)
		demand(!buckets[0].slot[i]);
	return 0;
}
