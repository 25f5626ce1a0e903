/* SPDX-License-Identifier: MIT */
/*
 * The clients and the backends of `make bench-threads`. They have no sockets and answer packets by
 * their numbers alone, so one core makes many connections, however long these last.
 *
 *   mirror_load tcp|udp CLIENTS BACKENDS MAC ADDR PORT FIRST
 *
 * CLIENTS and BACKENDS are the paths of two network namespaces, each with an eth0. Clients have the
 * 65,536 addresses from FIRST on, and send to ADDR and PORT by way of MAC. The backends answer
 * whatever reaches their eth0. The stacks of both namespaces must ignore these packets.
 *
 * A client sends one byte, and its backend sends it back. Over TCP, the client closes HOLD seconds
 * after its SYN, or at the answer if HOLD is 0. Nothing is sent again.
 *
 * Each line of the input starts a run: "SECONDS RATE HOLD". At its end the program prints one JSON
 * object: the flows that have `begun`, were `answered`, and have `ended` in good order.
 */
#include <arpa/inet.h>
#include <err.h>
#include <fcntl.h>
#include <linux/if_packet.h>
#include <net/if.h>
#include <netinet/ether.h>
#include <netinet/ip.h>
#include <netinet/tcp.h>
#include <netinet/udp.h>
#include <sched.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#define FLOWS_MAX  (1u << 22) /* of all runs together */
#define ADDRESSES  65536u
#define FIRST_PORT 30000u
#define BURST      32  /* flows that begin or end before the answers are read */
#define REST_US    200 /* when there is nothing to do */
#define WAIT_S     0.5 /* for the last answers */
#define MSS_OPTION 0x020405b4u
#define NO_OPTION  0x01010101u

/* A client's sequence number is the number of its flow, shifted, plus what it has sent. */
#define FLOW_SHIFT 2
#define BEFORE_FIN 2 /* the SYN and the byte */

/* The layout of the packets that are sent. Received segments may have other options. */
struct packet {
	struct iphdr ip;
	union {
		struct udphdr udp;
		struct tcphdr tcp;
	};
	uint32_t option;
	char more[64];
};

struct side {
	int fd;
	struct sockaddr_ll hop; /* the load balancer's interface */
};

struct load {
	bool udp, holds;
	struct side clients, backends;
	struct sockaddr_in to;
	uint32_t first_address;   /* in host order */
	uint32_t next;            /* the number of the next flow */
	uint32_t answered, ended; /* in the present run */
	uint32_t acks[FLOWS_MAX]; /* by flow: what its FIN acknowledges; 0: it has no answer */
};

static double now(void)
{
	struct timespec ts;

	clock_gettime(CLOCK_MONOTONIC, &ts);
	return (double)ts.tv_sec + (double)ts.tv_nsec / 1e9;
}

/* --- sending ---------------------------------------------------------------------------------- */

/* The Internet checksum of <start> and of <size> bytes, behind which a zero must follow. */
static uint16_t checksum(const void *data, size_t size, uint32_t start)
{
	for (size_t at = 0; at < size; at += 2) {
		uint16_t word;

		memcpy(&word, (const char *)data + at, sizeof(word));
		start += word;
	}
	start = (start & 0xffff) + (start >> 16);
	return (uint16_t) ~(start + (start >> 16));
}

/* Completes and sends <p>, which has addresses, protocol, and <size> bytes behind its IP header. */
static void transmit(const struct side *side, struct packet *p, size_t size)
{
	uint16_t addresses = (uint16_t)~checksum(&p->ip.saddr, 2 * sizeof(p->ip.saddr), 0);
	uint32_t pseudo = (uint32_t)addresses + htons((uint16_t)(p->ip.protocol + size));

	if (p->ip.protocol == IPPROTO_TCP)
		p->tcp.th_sum = checksum(&p->tcp, size, pseudo);
	else
		p->udp.uh_sum = checksum(&p->udp, size, pseudo);
	p->ip.version = IPVERSION;
	p->ip.ihl = sizeof(p->ip) / 4;
	p->ip.tot_len = htons((uint16_t)(sizeof(p->ip) + size));
	p->ip.frag_off = htons(IP_DF);
	p->ip.ttl = IPDEFTTL;
	p->ip.check = checksum(&p->ip, sizeof(p->ip), 0);
	/* A packet that a full queue drops is missing from the counts. */
	(void)sendto(side->fd, p, sizeof(p->ip) + size, 0, (const struct sockaddr *)&side->hop,
		     sizeof(side->hop));
}

/* <p> has only addresses and ports, here and in send_segment(). Its payload is a zero. */
static void send_datagram(const struct side *side, struct packet p)
{
	p.ip.protocol = IPPROTO_UDP;
	p.udp.uh_ulen = htons(sizeof(p.udp) + 1);
	transmit(side, &p, sizeof(p.udp) + 1);
}

/* A segment with TH_PUSH has one byte. */
static void send_segment(const struct side *side, struct packet p, uint8_t flags, uint32_t seq,
			 uint32_t ack)
{
	const size_t header = sizeof(p.tcp) + sizeof(p.option);

	p.ip.protocol = IPPROTO_TCP;
	p.tcp.th_seq = htonl(seq);
	p.tcp.th_ack = htonl(ack);
	p.tcp.th_off = header / 4;
	p.tcp.th_flags = flags;
	p.tcp.th_win = UINT16_MAX;
	p.option = htonl(flags & TH_SYN ? MSS_OPTION : NO_OPTION);
	transmit(side, &p, header + (flags & TH_PUSH ? 1 : 0));
}

static struct packet between(in_addr_t from, in_port_t from_port, in_addr_t to, in_port_t to_port)
{
	struct packet p;

	memset(&p, 0, sizeof(p));
	p.ip.saddr = from;
	p.ip.daddr = to;
	p.udp.uh_sport = from_port; /* TCP has its ports in the same place */
	p.udp.uh_dport = to_port;
	return p;
}

static struct packet of_flow(const struct load *l, uint32_t flow)
{
	return between(htonl(l->first_address + flow % ADDRESSES),
		       htons((uint16_t)(FIRST_PORT + flow / ADDRESSES)), l->to.sin_addr.s_addr,
		       l->to.sin_port);
}

static struct packet reply_to(const struct packet *p)
{
	return between(p->ip.daddr, p->udp.uh_dport, p->ip.saddr, p->udp.uh_sport);
}

/* --- answering -------------------------------------------------------------------------------- */

static uint32_t payload_of(const struct packet *p)
{
	return (uint32_t)(ntohs(p->ip.tot_len) - 4 * (p->ip.ihl + p->tcp.th_off));
}

/* The sequence number that follows the segment <p>. */
static uint32_t end_of(const struct packet *p)
{
	return ntohl(p->tcp.th_seq) + payload_of(p) + (p->tcp.th_flags & (TH_SYN | TH_FIN) ? 1 : 0);
}

/* A backend sends back what it gets: a SYN, a byte, a FIN. */
static void as_backend(struct load *l, const struct packet *p)
{
	uint8_t flags;

	if (l->udp) {
		send_datagram(&l->backends, reply_to(p));
		return;
	}
	flags = (p->tcp.th_flags & (TH_SYN | TH_FIN)) | (payload_of(p) ? TH_PUSH : 0);
	if (flags)
		send_segment(&l->backends, reply_to(p), flags | TH_ACK,
			     flags & TH_SYN ? ~ntohl(p->tcp.th_seq) : ntohl(p->tcp.th_ack),
			     end_of(p));
}

static void as_client(struct load *l, const struct packet *p)
{
	uint8_t flags = TH_ACK;
	uint32_t seq;

	if (l->udp) {
		l->answered++;
		l->ended++;
		return;
	}
	seq = ntohl(p->tcp.th_ack);
	if (p->tcp.th_flags & TH_SYN) {
		flags |= TH_PUSH;
	} else if (p->tcp.th_flags & TH_FIN) {
		l->ended++;
	} else if (payload_of(p)) {
		l->answered++;
		l->acks[(seq >> FLOW_SHIFT) % FLOWS_MAX] = end_of(p);
		flags |= l->holds ? 0 : TH_FIN;
	} else {
		return;
	}
	send_segment(&l->clients, reply_to(p), flags, seq, end_of(p));
}

/* Answers the packets that wait at <side>. Returns their number. */
static int receive(struct load *l, struct side *side,
		   void (*answer)(struct load *, const struct packet *))
{
	struct sockaddr_ll from;
	socklen_t size = sizeof(from);
	struct packet p;
	int count = 0;

	for (; recvfrom(side->fd, &p, sizeof(p), 0, (struct sockaddr *)&from, &size) > 0; count++) {
		memcpy(side->hop.sll_addr, from.sll_addr, ETH_ALEN);
		if (l->udp ? p.ip.protocol == IPPROTO_UDP
			   : p.ip.protocol == IPPROTO_TCP && !(p.tcp.th_flags & TH_RST))
			answer(l, &p);
	}
	return count;
}

/* --- runs ------------------------------------------------------------------------------------- */

static void begin_flow(struct load *l, uint32_t flow)
{
	if (l->udp)
		send_datagram(&l->clients, of_flow(l, flow));
	else
		send_segment(&l->clients, of_flow(l, flow), TH_SYN, flow << FLOW_SHIFT, 0);
}

static void end_flow(struct load *l, uint32_t flow)
{
	if (l->acks[flow])
		send_segment(&l->clients, of_flow(l, flow), TH_FIN | TH_ACK,
			     (flow << FLOW_SHIFT) + BEFORE_FIN, l->acks[flow]);
}

/* A run that falls behind its <rate> has fewer flows. */
static void run(struct load *l, double seconds, double rate, double hold)
{
	const uint32_t first = l->next;
	const double start = now();
	uint32_t closed = first;

	l->answered = l->ended = 0;
	l->holds = hold > 0;
	for (double at; (at = now() - start) < seconds + hold + WAIT_S;) {
		for (int i = 0; i < BURST; i++) {
			if (at < seconds && l->next - first < at * rate && l->next < FLOWS_MAX)
				begin_flow(l, l->next++);
			if (l->holds && closed < l->next && closed - first < (at - hold) * rate)
				end_flow(l, closed++);
		}
		if (at > seconds && l->ended == l->next - first)
			break;
		if (!(receive(l, &l->backends, as_backend) + receive(l, &l->clients, as_client)))
			usleep(REST_US);
	}
	printf("{\"begun\": %u, \"answered\": %u, \"ended\": %u}\n", l->next - first, l->answered,
	       l->ended);
	fflush(stdout);
}

static void open_side(struct side *side, const char *namespace)
{
	const int there = open(namespace, O_RDONLY), space = 16 << 20;

	if (there < 0 || setns(there, CLONE_NEWNET))
		err(1, "%s", namespace);
	close(there);
	side->hop = (struct sockaddr_ll){.sll_family = AF_PACKET,
					 .sll_protocol = htons(ETH_P_IP),
					 .sll_ifindex = (int)if_nametoindex("eth0"),
					 .sll_halen = ETH_ALEN};
	side->fd = socket(AF_PACKET, SOCK_DGRAM | SOCK_NONBLOCK, 0);
	if (!side->hop.sll_ifindex || side->fd < 0 ||
	    setsockopt(side->fd, SOL_SOCKET, SO_RCVBUFFORCE, &space, sizeof(space)) ||
	    bind(side->fd, (struct sockaddr *)&side->hop, sizeof(side->hop)))
		err(1, "cannot open eth0 of %s", namespace);
}

int main(int argc, char **argv)
{
	static struct load l;
	struct ether_addr mac;
	struct in_addr first;
	char line[80];

	if (argc != 8 || !ether_aton_r(argv[4], &mac) || !inet_aton(argv[5], &l.to.sin_addr) ||
	    !inet_aton(argv[7], &first))
		errx(2, "usage: mirror_load tcp|udp CLIENTS BACKENDS MAC ADDR PORT FIRST");
	l.udp = !strcmp(argv[1], "udp");
	l.to.sin_port = htons((uint16_t)strtoul(argv[6], NULL, 10));
	l.first_address = ntohl(first.s_addr);
	open_side(&l.clients, argv[2]);
	open_side(&l.backends, argv[3]);
	memcpy(l.clients.hop.sll_addr, &mac, ETH_ALEN);
	while (fgets(line, sizeof(line), stdin)) {
		char *rest;
		double seconds = strtod(line, &rest), rate = strtod(rest, &rest);

		run(&l, seconds, rate, strtod(rest, NULL));
	}
	return 0;
}
