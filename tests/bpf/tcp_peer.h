/* SPDX-License-Identifier: MIT */
/*
 * One end of a TCP connection (RFC 9293, RFC 5961), as small as a model needs it. It has no timers:
 * peer_repeat() stands for a timeout. Each segment carries all that is unacknowledged.
 *
 * The window of every segment is the tag of the client's connection. It tells whose segment has
 * arrived somewhere: the programs only take the length of a PROXY header from that of a SYN-ACK.
 */
#ifndef TESTS_BPF_TCP_PEER_H
#define TESTS_BPF_TCP_PEER_H

#include "packet.h"

enum peer_state { PEER_CLOSED, PEER_SYN_SENT, PEER_SYN_RECEIVED, PEER_OPEN };

struct peer {
	enum peer_state state;
	bool ipv6;
	struct end own, other;
	uint16_t tag;
	uint32_t iss, irs; /* the first sequence numbers of this end and of the other one */
	uint32_t sent;     /* bytes of payload */
	uint32_t acked;    /* how many of them are acknowledged; the FIN counts as one more */
	uint32_t got;
	bool sent_fin, got_fin;
};

/* Puts a segment on the network. The test defines it. */
static void peer_output(const struct segment *s);

static inline uint32_t peer_expects(const struct peer *p)
{
	return p->irs + 1 + p->got + p->got_fin;
}

static inline struct segment peer_segment(const struct peer *p, uint8_t flags)
{
	return (struct segment){.ipv6 = p->ipv6,
				.from = p->own,
				.to = p->other,
				.ttl = 64,
				.frag = 0x4000,
				.seq = flags & SYN ? p->iss : p->iss + 1 + p->sent + p->sent_fin,
				.ack = flags & ACK ? peer_expects(p) : 0,
				.flags = flags,
				.window = p->tag};
}

static inline void peer_say(const struct peer *p, uint8_t flags)
{
	const struct segment s = peer_segment(p, flags);

	peer_output(&s);
}

/* What a host answers to a segment of no connection. */
static inline void peer_reject(const struct segment *s)
{
	struct segment rst = {.ipv6 = s->ipv6,
			      .from = s->to,
			      .to = s->from,
			      .ttl = 64,
			      .frag = 0x4000,
			      .seq = s->flags & ACK ? s->ack : 0,
			      .ack = s->flags & ACK ? 0 : s->seq + 1,
			      .flags = s->flags & ACK ? RST : RST | ACK};

	if (!(s->flags & RST))
		peer_output(&rst);
}

static inline void peer_repeat(const struct peer *p)
{
	struct segment s = peer_segment(p, p->sent_fin ? FIN | ACK : ACK);

	if (p->state == PEER_SYN_SENT)
		peer_say(p, SYN);
	if (p->state == PEER_SYN_RECEIVED)
		peer_say(p, SYN | ACK);
	if (p->state != PEER_OPEN || p->acked == p->sent + p->sent_fin)
		return;
	s.seq = p->iss + 1 + p->acked;
	s.payload = p->sent - p->acked;
	peer_output(&s);
}

static inline void peer_write(struct peer *p, uint32_t bytes, bool fin)
{
	if (p->state != PEER_OPEN || p->sent_fin)
		return;
	p->sent += bytes;
	p->sent_fin = fin;
	peer_repeat(p);
}

static inline void peer_abort(struct peer *p)
{
	if (p->state != PEER_CLOSED)
		peer_say(p, RST);
	p->state = PEER_CLOSED;
}

static inline void peer_on_answer(struct peer *p, const struct segment *s)
{
	if (!(s->flags & ACK))
		return;
	if (s->ack != p->iss + 1) {
		peer_reject(s);
	} else if (s->flags & RST) {
		p->state = PEER_CLOSED;
	} else if (s->flags & SYN) {
		p->state = PEER_OPEN;
		p->irs = s->seq;
		peer_say(p, ACK);
	}
}

static inline void peer_on_data(struct peer *p, const struct segment *s)
{
	uint32_t acked = s->ack - p->iss - 1, at = s->seq - p->irs - 1;

	if (acked > p->sent + p->sent_fin)
		return;
	if (acked > p->acked)
		p->acked = acked;
	if (!s->payload && !(s->flags & FIN))
		return;
	if (!p->got_fin && at <= p->got && at + s->payload >= p->got) {
		p->got = at + (uint32_t)s->payload;
		p->got_fin = s->flags & FIN;
	}
	peer_say(p, ACK);
}

static inline void peer_input(struct peer *p, const struct segment *s)
{
	if (p->state == PEER_CLOSED) {
		peer_reject(s);
	} else if (p->state == PEER_SYN_SENT) {
		peer_on_answer(p, s);
	} else if (s->flags & RST) {
		if (s->seq == peer_expects(p))
			p->state = PEER_CLOSED;
	} else if (s->flags & SYN) {
		peer_say(p, p->state == PEER_SYN_RECEIVED && s->seq == p->irs ? SYN | ACK : ACK);
	} else if (p->state == PEER_SYN_RECEIVED && s->ack != p->iss + 1) {
		peer_reject(s);
	} else {
		p->state = PEER_OPEN;
		peer_on_data(p, s);
	}
}

#endif
