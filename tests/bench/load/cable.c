/* SPDX-License-Identifier: MIT */
/*
 * A long cable between two new tap devices, for kernels without netem. Each port of the client has
 * a round trip of 30 to 80 ms and 100 Mbit/s in each direction. Large packets (TSO) stay whole.
 */
#include <err.h>
#include <fcntl.h>
#include <math.h>
#include <net/if.h>
#include <sched.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/ioctl.h>
#include <unistd.h>

#include <linux/if_ether.h>
#include <linux/if_tun.h>
#include <linux/virtio_net.h>

#include "load.h"

#define FRAME_MAX        70000
#define PORTS_AT         (sizeof(struct virtio_net_hdr) + ETH_HLEN + 20) /* over IPv4 */
#define SECONDS_PER_BYTE (8 / 100e6)
#define DELAY_MIN_MS     15 /* one way */
#define DELAY_STEPS      26 /* of 1 ms */

struct end {
	int fd;
	size_t client_port_at;             /* in the frames that enter here */
	double busy_until[UINT16_MAX + 1]; /* for each port of the client */
};

struct frame {
	int to;
	size_t length;
	uint8_t bytes[];
};

static int cable_open_tap(const char *namespace, const char *name)
{
	struct ifreq request = {.ifr_flags = IFF_TAP | IFF_NO_PI | IFF_VNET_HDR};
	int fd = open(namespace, O_RDONLY);

	if (fd < 0 || setns(fd, CLONE_NEWNET))
		err(1, "%s", namespace);
	close(fd);
	snprintf(request.ifr_name, sizeof(request.ifr_name), "%s", name);
	fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
	if (fd < 0 || ioctl(fd, TUNSETIFF, &request) ||
	    ioctl(fd, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4))
		err(1, "tap device %s", name);
	return fd;
}

/* Returns when a frame leaves the cable. Linux gives even ports to connect(), hence the half. */
static double cable_arrival(struct end *from, const uint8_t *bytes, size_t length)
{
	size_t at = from->client_port_at;
	int port = length >= at + 2 ? bytes[at] << 8 | bytes[at + 1] : 0;
	int delay_ms = DELAY_MIN_MS + port / 2 % DELAY_STEPS;
	double *busy_until = &from->busy_until[port];

	*busy_until = fmax(*busy_until, now()) + (double)length * SECONDS_PER_BYTE;
	return *busy_until + delay_ms / 1e3;
}

static void cable_take(struct end *from, int to)
{
	static uint8_t bytes[FRAME_MAX];

	for (int i = 0; i < EVENTS_MAX; i++) {
		ssize_t length = read(from->fd, bytes, sizeof(bytes));
		struct frame *frame;

		if (length <= 0)
			return;
		frame = malloc(sizeof(*frame) + (size_t)length);
		if (!frame)
			err(1, "malloc");
		frame->to = to;
		frame->length = (size_t)length;
		memcpy(frame->bytes, bytes, frame->length);
		if (!timers_add(cable_arrival(from, bytes, frame->length), frame))
			errx(1, "the cable is full");
	}
}

static void cable_deliver(void)
{
	struct frame *frame;

	for (int i = 0; i < EVENTS_MAX && (frame = timers_take()); i++) {
		if (write(frame->to, frame->bytes, frame->length) < 0)
			warn("a frame is lost");
		free(frame);
	}
}

int cable_main(char **words)
{
	static struct end ends[2];

	ends[0].fd = cable_open_tap(words[0], words[1]);
	ends[0].client_port_at = PORTS_AT + 2;
	ends[1].fd = cable_open_tap(words[2], words[3]);
	ends[1].client_port_at = PORTS_AT;
	puts("{}");
	for (;;) {
		struct pollfd fds[2] = {{ends[0].fd, POLLIN, 0}, {ends[1].fd, POLLIN, 0}};

		poll_until(fds, 2, timers_next());
		for (int i = 0; i < 2; i++)
			if (fds[i].revents)
				cable_take(&ends[i], ends[!i].fd);
		cable_deliver();
	}
}
