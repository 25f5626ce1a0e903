/* SPDX-License-Identifier: MIT */
/* tc_graft with a real socket of ours behind leg 0: a connection over loopback. */
#ifndef TESTS_BPF_TC_GRAFT_SOCKET_H
#define TESTS_BPF_TC_GRAFT_SOCKET_H

#include "tc_graft.h"

#define SENT 100u /* bytes that the peer has sent to our socket */

/* The connection that is leg 0 of the pair: peer ~~~> ours. */
struct connection {
	bool ipv6;
	int peer, ours;
	struct end peer_end, our_end;
	uint32_t expected; /* the sequence number that our socket expects next */
	uint32_t written;  /* the sequence number after the last byte that our socket has sent */
};

static inline struct end end_of(bool ipv6, int fd)
{
	struct lb_addr addr = {};
	socklen_t len = sizeof(addr);
	struct end e = {};

	assert_int_equal(getsockname(fd, &addr.sa, &len), 0);
	if (ipv6)
		memcpy(e.addr, &addr.in6.sin6_addr, 16);
	else
		memcpy(e.addr + 12, &addr.in4.sin_addr, 4);
	e.port = ntohs(ipv6 ? addr.in6.sin6_port : addr.in4.sin_port);
	return e;
}

static inline struct connection connection_open(bool ipv6, uint32_t stage)
{
	struct connection c = {.ipv6 = ipv6};
	uint8_t bytes[SENT] = {};

	if (ipv6)
		sandbox_connect_v6(&c.peer, &c.ours);
	else
		sandbox_connect(65536, &c.peer, &c.ours);
	assert_int_equal(send(c.peer, bytes, sizeof(bytes), 0), sizeof(bytes));
	assert_true(sandbox_readable(c.ours, 5000));
	c.peer_end = end_of(ipv6, c.peer);
	c.our_end = end_of(ipv6, c.ours);
	c.expected = sandbox_queue_seq(c.ours, TCP_RECV_QUEUE);
	c.written = sandbox_queue_seq(c.ours, TCP_SEND_QUEUE);
	pair_open(ipv6, stage);
	add_key(ipv6, &c.peer_end, &c.our_end, PAIR * 2);
	return c;
}

static inline void connection_close(struct connection *c)
{
	union key key = key_of(c->ipv6, &c->peer_end, &c->our_end);

	bpf_map_delete_elem(key_fd(c->ipv6), &key);
	lb_cleanup_close(&c->peer);
	lb_cleanup_close(&c->ours);
}

static inline struct segment segment_on(const struct connection *c, size_t payload)
{
	struct segment s = segment_of(c->ipv6, 0, payload);

	s.from = c->peer_end;
	s.to = c->our_end;
	s.seq = c->expected;
	s.ack = c->written;
	return s;
}

#endif
