/* SPDX-License-Identifier: MIT */
/*
 * The generator and sink of `make bench-packets`, and its bare redirect.
 *
 *	packets CLIENTS BACKENDS [FEED FEED_PEER]
 *
 * CLIENTS and BACKENDS are the interfaces of the two legs, and may be the same. With the veth pair
 * FEED, the load enters the ring behind the veth CLIENTS as XDP frames. The program prints the MAC
 * addresses of both legs. Then it reads commands, and answers each with `ok` and its figures:
 *
 *	aim MAC MAC IPV6 UDP TRANSLATED   the other ends of both links, and three times 0 or 1
 *	open FLOWS                        until there are so many -> flows that were opened
 *	load PACKETS                      -> packets that have arrived, were checked, were wrong
 *	settle                            see flows_settle() -> flows that were answered
 *	redirect                          forward between the legs instead
 *
 * It ends with its input, or with an answer that says what has failed. Nothing stays attached.
 */
#include <err.h>
#include <errno.h>
#include <linux/if_packet.h>
#include <net/if.h>
#include <netinet/ether.h>
#include <netinet/in.h>
#include <sched.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include <bpf/bpf.h>
#include <linux/if_link.h>

#include "flows.h"
#include "packets.skel.h"

/* The ring of a veth has 256 slots, which the kernel frees 16 at a time. */
#define BURST    240u
#define LOAD_MAX (1u << 24)
#define QUIET_MS 50 /* after this time without an arrival, the rest of a load is lost */

struct generator {
	struct packets *bpf;
	struct wire_port *ports;
	struct flows flows;
	int links[WIRE_LEGS];
	int feed; /* a packet socket, or -1 */
};

__attribute__((noreturn, format(printf, 1, 2))) static void packets_fail(const char *format, ...)
{
	va_list args;

	va_start(args, format);
	vprintf(format, args);
	va_end(args);
	putchar('\n');
	exit(1);
}

static int packets_must(int result, const char *what)
{
	if (result < 0)
		packets_fail("cannot %s: %m", what);
	return result;
}

static uint32_t packets_ifindex(const char *name)
{
	uint32_t ifindex = if_nametoindex(name);

	if (!ifindex)
		packets_fail("finds no interface %s", name);
	return ifindex;
}

/* <protocol> is what the socket receives. */
static int packets_socket(uint32_t ifindex, uint16_t protocol)
{
	struct sockaddr_ll at = {AF_PACKET, htons(protocol), (int)ifindex};
	int fd = packets_must(socket(AF_PACKET, SOCK_RAW, 0), "open a packet socket");
	const int on = 1, room = 4 << 20;

	packets_must(setsockopt(fd, SOL_PACKET, PACKET_IGNORE_OUTGOING, &on, sizeof(on)) |
			     setsockopt(fd, SOL_SOCKET, SO_RCVBUFFORCE, &room, sizeof(room)) |
			     bind(fd, (struct sockaddr *)&at, sizeof(at)),
		     "set up a packet socket");
	return fd;
}

/* Returns a link, which ends with the process. */
static int packets_attach(const struct bpf_program *program, uint32_t ifindex)
{
	LIBBPF_OPTS(bpf_link_create_opts, native, .flags = XDP_FLAGS_DRV_MODE);

	return packets_must(
		bpf_link_create(bpf_program__fd(program), (int)ifindex, BPF_XDP, &native),
		"attach a program to XDP in the driver");
}

static void packets_open_leg(struct generator *g, enum wire_leg leg, const char *name)
{
	struct wire_port *port = &g->ports[leg];
	struct ifreq request = {};

	port->ifindex = packets_ifindex(name);
	if (leg == WIRE_BACKENDS && port->ifindex == g->ports[WIRE_CLIENTS].ifindex) {
		g->flows.sockets[leg] = g->flows.sockets[WIRE_CLIENTS];
		g->links[leg] = g->links[WIRE_CLIENTS];
	} else {
		g->flows.sockets[leg] = packets_socket(port->ifindex, ETH_P_ALL);
		g->links[leg] = packets_attach(g->bpf->progs.packets_sink, port->ifindex);
	}
	snprintf(request.ifr_name, sizeof(request.ifr_name), "%s", name);
	packets_must(ioctl(g->flows.sockets[leg], SIOCGIFHWADDR, &request), "read a MAC address");
	memcpy(port->macs + ETH_ALEN, request.ifr_hwaddr.sa_data, ETH_ALEN);
}

static void packets_aim(struct generator *g, char macs[WIRE_LEGS][18], const int flags[3])
{
	for (int leg = 0; leg < WIRE_LEGS; leg++) {
		struct ether_addr mac;

		if (!ether_aton_r(macs[leg], &mac))
			packets_fail("cannot read the MAC address %s", macs[leg]);
		memcpy(g->ports[leg].macs, &mac, ETH_ALEN);
	}
	flows_forget(&g->flows);
	g->bpf->bss->format = g->flows.format = (struct wire_format){flags[0], flags[1]};
	g->flows.translated = flags[2];
	puts("ok");
}

static void packets_redirect(const struct generator *g)
{
	for (uint32_t leg = 0; leg < WIRE_LEGS; leg++) {
		packets_must(bpf_map_update_elem(bpf_map__fd(g->bpf->maps.exits), &leg,
						 &g->ports[leg].ifindex, BPF_ANY),
			     "redirect to an interface");
		packets_must(bpf_link_update(g->links[leg],
					     bpf_program__fd(g->bpf->progs.packets_bare), NULL),
			     "exchange the XDP program");
	}
	puts("ok");
}

/* What the sink has counted since <before>. */
static void packets_collect(const struct generator *g, struct wire_counts *sum,
			    const struct wire_counts *before)
{
	const int cpus = packets_must(libbpf_num_possible_cpus(), "count the CPUs");
	struct wire_counts *each = calloc((size_t)cpus, sizeof(*each));
	const uint32_t zero = 0;

	if (!each || bpf_map_lookup_elem(bpf_map__fd(g->bpf->maps.counts), &zero, each))
		packets_fail("cannot read the sink's counts: %m");
	*sum = (struct wire_counts){-before->arrived, -before->checked, -before->wrong};
	for (int cpu = 0; cpu < cpus; cpu++) {
		sum->arrived += each[cpu].arrived;
		sum->checked += each[cpu].checked;
		sum->wrong += each[cpu].wrong;
	}
	free(each);
}

/* A full queue loses the rest, which then does not count as forwarded. */
static void packets_send_burst(struct generator *g, int fd, uint32_t count)
{
	static struct frame frames[BURST];
	static struct iovec vectors[BURST];
	static struct mmsghdr messages[BURST];

	for (uint32_t i = 0; i < count; i++) {
		vectors[i] =
			(struct iovec){&frames[i].eth, flows_write_load(&g->flows, &frames[i])};
		messages[i].msg_hdr = (struct msghdr){.msg_iov = &vectors[i], .msg_iovlen = 1};
	}
	if (sendmmsg(fd, messages, count, 0) < 0 && errno != ENOBUFS)
		packets_fail("cannot send: %m");
}

static void packets_set_policy(int policy)
{
	packets_must(sched_setscheduler(0, policy, &(struct sched_param){policy == SCHED_FIFO}),
		     "change the scheduling policy");
}

/*
 * With a feed, the thread that polls the ring has this CPU and the same real-time priority. So it
 * runs only when the ring is full, and until the ring is empty.
 */
static void packets_load(struct generator *g, uint32_t count)
{
	struct wire_counts before, seen;
	uint64_t arrived = 0;

	packets_collect(g, &before, &(struct wire_counts){});
	if (g->feed >= 0)
		packets_set_policy(SCHED_FIFO);
	for (uint32_t sent = 0; sent < count; sent += BURST) {
		packets_send_burst(g, g->feed >= 0 ? g->feed : g->flows.sockets[WIRE_CLIENTS],
				   count - sent < BURST ? count - sent : BURST);
		sched_yield();
	}
	if (g->feed >= 0)
		packets_set_policy(SCHED_OTHER);
	for (int quiet = 0; quiet < QUIET_MS; quiet++) {
		packets_collect(g, &seen, &before);
		if (seen.arrived >= count)
			break;
		if (seen.arrived != arrived)
			quiet = 0;
		arrived = seen.arrived;
		usleep(1000);
	}
	printf("ok %llu %llu %llu\n", seen.arrived, seen.checked, seen.wrong);
}

static void packets_report_settled(const struct flows *flows, bool answered)
{
	if (!answered)
		packets_fail("has %u flows that get no answer", flows->waiting);
	printf("ok %u\n", flows->settled);
}

static void packets_obey(struct generator *g, const char *line)
{
	char macs[WIRE_LEGS][18];
	unsigned int number;
	int flags[3];

	if (sscanf(line, "aim %17s %17s %1d %1d %1d", macs[0], macs[1], &flags[0], &flags[1],
		   &flags[2]) == 5)
		packets_aim(g, macs, flags);
	else if (sscanf(line, "open %9u", &number) == 1 && number > g->flows.count &&
		 number <= FLOWS_MAX)
		packets_report_settled(&g->flows, flows_open(&g->flows, number));
	else if (sscanf(line, "load %9u", &number) == 1 && number <= LOAD_MAX && g->flows.count)
		packets_load(g, number);
	else if (!strcmp(line, "settle\n"))
		packets_report_settled(&g->flows, flows_settle(&g->flows));
	else if (!strcmp(line, "redirect\n"))
		packets_redirect(g);
	else
		packets_fail("does not understand a command");
}

int main(int argc, char **argv)
{
	struct generator g = {.feed = -1};
	char line[128];

	if (argc != 3 && argc != 5)
		errx(2, "usage: packets CLIENTS BACKENDS [FEED FEED_PEER]");
	setlinebuf(stdout);
	g.bpf = packets__open_and_load();
	if (!g.bpf)
		packets_fail("cannot load the BPF programs: %m");
	g.flows.ports = g.ports = g.bpf->bss->ports;
	for (int leg = 0; leg < WIRE_LEGS; leg++)
		packets_open_leg(&g, leg, argv[1 + leg]);
	if (argc == 5) {
		g.feed = packets_socket(packets_ifindex(argv[3]), 0);
		packets_attach(g.bpf->progs.packets_feed, packets_ifindex(argv[4]));
	}
	fputs("ok", stdout);
	for (int leg = 0; leg < WIRE_LEGS; leg++)
		printf(" %s", ether_ntoa((struct ether_addr *)(g.ports[leg].macs + ETH_ALEN)));
	putchar('\n');
	while (fgets(line, sizeof(line), stdin))
		packets_obey(&g, line);
	flows_forget(&g.flows);
	packets__destroy(g.bpf);
	return 0;
}
