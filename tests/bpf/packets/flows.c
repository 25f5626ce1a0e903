/* SPDX-License-Identifier: MIT */
/* See flows.h. A backend keeps no state: it sends no data, and acknowledges whatever arrives. */
#include "flows.h"

#include <err.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <poll.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>

#define SERVICE       0xc6120101u /* 198.18.1.1 */
#define SERVICE_PORT  80u
#define BALANCER      0xc6120201u /* 198.18.2.1, towards the backends */
#define BACKEND_FIRST 0xc6120210u /* 198.18.2.16 */
#define BACKENDS      8u
#define BACKEND_PORT  81u
#define BACKEND_SEQ   1000u
#define CLIENT_FIRST  0xc6130001u /* 198.19.0.1 */
#define CLIENT_PORT   2000u
#define CLIENT_PORTS  1000u

#define BATCH      64u /* flows that wait for an answer together */
#define REPEAT_MS  200
#define GIVE_UP_MS 20000u
/* A prime above FLOWS_MAX. Steps of it meet all flows, in no order that a prefetcher follows. */
#define STRIDE 2654435761ull

enum flow_state { FLOW_NEW, FLOW_UNSETTLED, FLOW_SETTLED };

struct flow {
	uint32_t seq, ack, echo;
	/* How the flow's packets arrive at the backend. */
	uint32_t digest, ports, seq_shift;
	uint8_t state;
};

static uint32_t flows_now_ms(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return (uint32_t)(now.tv_sec * 1000 + now.tv_nsec / 1000000);
}

/* A packet that cannot be sent is lost, and its flow asks again. */
static void flows_send(const struct flows *f, enum wire_leg leg, const struct packet *p)
{
	struct frame frame;
	size_t length = frame_write(&frame, f->format, &f->ports[leg], p);

	send(f->sockets[leg], &frame.eth, length, 0);
}

static struct packet flows_packet_of(const struct flows *f, uint32_t number, uint8_t flags)
{
	const struct flow *flow = &f->all[number];

	return (struct packet){
		.from = CLIENT_FIRST + number / CLIENT_PORTS,
		.from_port = (uint16_t)(CLIENT_PORT + number % CLIENT_PORTS),
		.to = SERVICE,
		.to_port = SERVICE_PORT,
		.seq = flow->seq - !!(flags & TH_SYN),
		.ack = flow->ack,
		.clock = f->clock,
		.echo = flow->echo,
		.flags = flags,
		.has_payload = flags & TH_PUSH,
	};
}

/* Sends what the flow needs an answer to: its SYN, or a request. */
static void flows_ask(const struct flows *f, uint32_t number)
{
	bool connects = f->all[number].state == FLOW_NEW;
	struct packet p = flows_packet_of(f, number, connects ? TH_SYN : TH_ACK | TH_PUSH);

	p.payload = (struct wire_payload){.mark = WIRE_REQUEST, .flow = number};
	flows_send(f, WIRE_CLIENTS, &p);
}

static void flows_take_syn_ack(struct flows *f, uint32_t number, const struct packet *in)
{
	struct flow *flow = &f->all[number];
	struct packet p;

	if (!in->forwarded) {
		/* The daemon's listener has answered. The next SYN may take the path `nat`. */
		p = flows_packet_of(f, number, TH_RST);
		flows_send(f, WIRE_CLIENTS, &p);
		return;
	}
	flow->ack = in->seq + 1;
	flow->echo = in->clock;
	flow->state = FLOW_UNSETTLED;
	p = flows_packet_of(f, number, TH_ACK);
	flows_send(f, WIRE_CLIENTS, &p);
	flows_ask(f, number);
}

static void flows_take_at_client(struct flows *f, const struct packet *in)
{
	uint32_t number = (in->to - CLIENT_FIRST) * CLIENT_PORTS + in->to_port - CLIENT_PORT;
	struct flow *flow;

	if (number >= f->count || in->from != SERVICE || in->from_port != SERVICE_PORT)
		return;
	flow = &f->all[number];
	if (flow->state == FLOW_NEW && in->flags & TH_SYN && in->ack == flow->seq) {
		flows_take_syn_ack(f, number, in);
	} else if (flow->state == FLOW_UNSETTLED &&
		   (f->format.udp ||
		    (in->flags == TH_ACK && in->ack == flow->seq + sizeof(in->payload)))) {
		flow->seq += sizeof(in->payload);
		flow->echo = in->clock;
		flow->state = FLOW_SETTLED;
		f->waiting--;
		f->settled++;
	}
}

static bool flows_is_for_backend(const struct flows *f, const struct packet *in)
{
	if (!f->translated)
		return in->to == SERVICE && in->to_port == SERVICE_PORT;
	return in->from == BALANCER && in->to - BACKEND_FIRST < BACKENDS &&
	       in->to_port == BACKEND_PORT;
}

static void flows_take_at_backend(struct flows *f, const struct packet *in)
{
	struct packet answer = {
		.from = in->to,
		.from_port = in->to_port,
		.to = in->from,
		.to_port = in->from_port,
		.seq = BACKEND_SEQ + 1,
		.ack = in->seq + (uint32_t)sizeof(in->payload),
		.clock = f->clock,
		.echo = in->clock,
		.flags = TH_ACK,
		.has_payload = f->format.udp,
	};
	struct flow *flow;

	if (in->flags & TH_SYN) {
		answer.seq = BACKEND_SEQ;
		answer.ack = in->seq + 1;
		answer.flags |= TH_SYN;
		flows_send(f, WIRE_BACKENDS, &answer);
		return;
	}
	if (in->payload.mark != WIRE_REQUEST || in->payload.flow >= f->count)
		return;
	flow = &f->all[in->payload.flow];
	if (flow->state != FLOW_UNSETTLED)
		return;
	flow->digest = in->digest;
	flow->ports = htonl((uint32_t)in->from_port << 16 | in->to_port);
	flow->seq_shift = in->seq - flow->seq;
	flows_send(f, WIRE_BACKENDS, &answer);
}

/* Plays both ends until no flow waits, or for REPEAT_MS. */
static void flows_serve(struct flows *f)
{
	struct pollfd fds[] = {{f->sockets[0], POLLIN, 0}, {f->sockets[1], POLLIN, 0}};
	const uint32_t start = flows_now_ms();

	while (f->waiting && flows_now_ms() - start < REPEAT_MS && poll(fds, 2, REPEAT_MS) > 0)
		for (int leg = 0; leg < WIRE_LEGS; leg++)
			for (uint32_t i = 0; i < BATCH; i++) {
				struct frame frame = {};
				struct packet in;
				ssize_t length = recv(f->sockets[leg], &frame.eth,
						      ETH_HLEN + sizeof(frame.ip), MSG_DONTWAIT);

				if (length < 0)
					break;
				if (!frame_read(&frame, (size_t)length, f->format, &in))
					continue;
				if (in.to >> 16 == CLIENT_FIRST >> 16)
					flows_take_at_client(f, &in);
				else if (flows_is_for_backend(f, &in))
					flows_take_at_backend(f, &in);
			}
}

static bool flows_settle_batch(struct flows *f, const uint32_t *numbers, uint32_t count)
{
	const uint32_t start = flows_now_ms();

	f->waiting = count;
	while (f->waiting && (f->clock = flows_now_ms()) - start < GIVE_UP_MS) {
		for (uint32_t i = 0; i < count; i++)
			if (f->all[numbers[i]].state != FLOW_SETTLED)
				flows_ask(f, numbers[i]);
		flows_serve(f);
	}
	return !f->waiting;
}

bool flows_settle(struct flows *f)
{
	uint32_t numbers[BATCH], count = 0;

	f->settled = 0;
	for (uint32_t number = 0; number < f->count; number++) {
		if (f->all[number].state != FLOW_SETTLED)
			numbers[count++] = number;
		if (count == BATCH || number + 1 == f->count) {
			if (!flows_settle_batch(f, numbers, count))
				return false;
			count = 0;
		}
	}
	return true;
}

bool flows_open(struct flows *f, uint32_t count)
{
	f->all = reallocarray(f->all, count, sizeof(*f->all));
	if (!f->all)
		err(1, "no memory for %u flows", count);
	for (; f->count < count; f->count++)
		f->all[f->count] = (struct flow){
			.seq = (uint32_t)(f->count * STRIDE),
			.state = f->format.udp ? FLOW_UNSETTLED : FLOW_NEW,
		};
	return flows_settle(f);
}

void flows_forget(struct flows *f)
{
	free(f->all);
	f->all = NULL;
	f->count = f->last = 0;
}

size_t flows_write_load(struct flows *f, struct frame *frame)
{
	const uint32_t number = (uint32_t)((f->last + STRIDE) % f->count);
	/* PSH keeps GRO from joining the segments of one flow. */
	struct packet p = flows_packet_of(f, number, TH_ACK | TH_PUSH);
	struct flow *flow = &f->all[number];

	p.payload = (struct wire_payload){
		.mark = WIRE_LOAD,
		.addresses = flow->digest,
		.ports = flow->ports,
		.seq = htonl(flow->seq + flow->seq_shift),
	};
	flow->seq += sizeof(p.payload);
	flow->state = FLOW_UNSETTLED;
	f->last = number;
	return frame_write(frame, f->format, &f->ports[WIRE_CLIENTS], &p);
}
