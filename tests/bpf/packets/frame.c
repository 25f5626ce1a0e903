/* SPDX-License-Identifier: MIT */
/* See frame.h. */
#include "frame.h"

#include <netinet/in.h>
#include <netinet/tcp.h>
#include <string.h>

#define IPV6_PREFIX 0x20010002u
/* Linux begins at 64, so the hop limit tells who has written a packet. */
#define HOPS       200u
#define HOPS_LEAST 190u

#define OPTION_TIMESTAMPS 0x0101080au
#define OPTION_MSS        0x020405a0u /* 1440 */
#define OPTION_SCALE      0x0103030eu /* the largest: a flow may send 1 GiB before an answer */
#define OPTION_SACK       0x01010402u

static uint32_t frame_protocol(struct wire_format format)
{
	return format.udp ? IPPROTO_UDP : IPPROTO_TCP;
}

/* Returns the number of words. */
static uint32_t frame_write_tcp(uint32_t *th, const struct packet *p)
{
	uint32_t words = p->flags & TH_SYN ? 11 : 8;

	th[1] = htonl(p->seq);
	th[2] = htonl(p->ack);
	th[3] = htonl(words << 28 | (uint32_t)p->flags << 16 | 0xffff);
	th[5] = htonl(OPTION_TIMESTAMPS);
	th[6] = htonl(p->clock);
	th[7] = htonl(p->echo);
	if (p->flags & TH_SYN) {
		th[8] = htonl(OPTION_MSS);
		th[9] = htonl(OPTION_SCALE);
		th[10] = htonl(OPTION_SACK);
	}
	return words;
}

/* <bytes> follow the header. */
static void frame_write_ip(uint32_t *ip, struct wire_format format, const struct packet *p,
			   uint32_t bytes)
{
	if (format.ipv6) {
		ip[0] = htonl(6u << 28);
		ip[1] = htonl(bytes << 16 | frame_protocol(format) << 8 | HOPS);
		ip[2] = ip[6] = htonl(IPV6_PREFIX);
		ip[5] = htonl(p->from);
		ip[9] = htonl(p->to);
		return;
	}
	ip[0] = htonl(0x45000000 | (20 + bytes));
	ip[1] = htonl(0x4000); /* don't fragment */
	ip[2] = htonl(HOPS << 24 | frame_protocol(format) << 16);
	ip[3] = htonl(p->from);
	ip[4] = htonl(p->to);
	ip[2] |= htonl(ntohs((uint16_t)~wire_sum(ip, 5, 0)));
}

size_t frame_write(struct frame *f, struct wire_format format, const struct wire_port *port,
		   const struct packet *p)
{
	const uint32_t head = wire_ip_words(format), source = wire_source_at(format);
	uint32_t *transport = f->ip + head, words, check;

	memset(f, 0, sizeof(*f));
	memcpy(&f->eth, port->macs, sizeof(port->macs));
	f->eth.h_proto = htons(format.ipv6 ? ETH_P_IPV6 : ETH_P_IP);
	transport[0] = htonl((uint32_t)p->from_port << 16 | p->to_port);
	words = format.udp ? wire_transport_words(format) : frame_write_tcp(transport, p);
	if (p->has_payload) {
		memcpy(transport + words, &p->payload, sizeof(p->payload));
		words += sizeof(p->payload) / 4;
	}
	if (format.udp)
		transport[1] = htonl(words * 4 << 16);
	frame_write_ip(f->ip, format, p, words * 4);
	check = ntohs((uint16_t)~wire_sum(f->ip + source, head - source + words,
					  htonl(frame_protocol(format) + words * 4)));
	if (format.udp)
		transport[1] |= htonl(check ? check : 0xffff);
	else
		transport[4] = htonl(check << 16);
	return ETH_HLEN + (head + words) * 4;
}

static void frame_read_tcp(const uint32_t *th, uint32_t words, struct packet *p)
{
	p->seq = ntohl(th[1]);
	p->ack = ntohl(th[2]);
	p->flags = (uint8_t)(ntohl(th[3]) >> 16);
	/* Every common layout aligns the timestamps, after two bytes of other options. */
	for (uint32_t i = 5; i + 2 < words; i++)
		if ((uint16_t)ntohl(th[i]) == (uint16_t)OPTION_TIMESTAMPS) {
			p->clock = ntohl(th[i + 1]);
			return;
		}
}

bool frame_read(const struct frame *f, size_t length, struct wire_format format, struct packet *p)
{
	const uint32_t head = wire_ip_words(format), *ip = f->ip, *transport = ip + head;
	uint32_t total, protocol, hops, words;

	if (length < ETH_HLEN + (head + 2) * 4 ||
	    f->eth.h_proto != htons(format.ipv6 ? ETH_P_IPV6 : ETH_P_IP))
		return false;
	total = format.ipv6 ? head * 4 + (ntohl(ip[1]) >> 16) : ntohl(ip[0]) & 0xffff;
	protocol = (format.ipv6 ? ntohl(ip[1]) >> 8 : ntohl(ip[2]) >> 16) & 0xff;
	hops = format.ipv6 ? ntohl(ip[1]) & 0xff : ntohl(ip[2]) >> 24;
	words = format.udp ? wire_transport_words(format) : ntohl(transport[3]) >> 28;
	if (protocol != frame_protocol(format) || ETH_HLEN + total > length ||
	    (head + words) * 4 > total)
		return false;
	*p = (struct packet){
		.from = ntohl(ip[format.ipv6 ? 5 : 3]),
		.to = ntohl(ip[head - 1]),
		.from_port = (uint16_t)(ntohl(transport[0]) >> 16),
		.to_port = (uint16_t)ntohl(transport[0]),
		.has_payload = total == (head + words) * 4 + sizeof(p->payload),
		.forwarded = hops >= HOPS_LEAST,
		.digest = wire_digest(ip, format),
	};
	if (!format.udp)
		frame_read_tcp(transport, words, p);
	if (p->has_payload)
		memcpy(&p->payload, transport + words, sizeof(p->payload));
	return true;
}
