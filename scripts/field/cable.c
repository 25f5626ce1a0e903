// SPDX-License-Identifier: MIT
/*
 * A long cable between two network namespaces, for kernels without netem. It creates the tap device
 * DEVICE in both, prints a line, and then delays and loses the frames of each direction.
 *
 *   cable DEVICE NAMESPACE-FILE NAMESPACE-FILE DELAY-MS LOSS-PERCENT
 */
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <poll.h>
#include <sched.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <time.h>
#include <unistd.h>

#define FRAMES 8192u /* under way in one direction; further frames wait in the device */
#define BURST  64    /* frames of one direction before the other has its turn */

struct frame {
	int64_t due_ms;
	ssize_t length;
	char bytes[ETH_FRAME_LEN];
};

struct direction {
	int from, to;
	unsigned int taken, delivered;
	struct frame frames[FRAMES];
};

static int64_t cable_now_ms(void)
{
	struct timespec now;

	clock_gettime(CLOCK_MONOTONIC, &now);
	return now.tv_sec * 1000 + now.tv_nsec / 1000000;
}

static int cable_plug(const char *device, const char *netns)
{
	struct ifreq request = {.ifr_flags = IFF_TAP | IFF_NO_PI};
	int fd = open(netns, O_RDONLY);

	if (fd < 0 || setns(fd, CLONE_NEWNET))
		err(1, "%s", netns);
	close(fd);
	snprintf(request.ifr_name, sizeof(request.ifr_name), "%s", device);
	fd = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
	if (fd < 0 || ioctl(fd, TUNSETIFF, &request))
		err(1, "/dev/net/tun");
	return fd;
}

static void cable_take(struct direction *d, int64_t due_ms, double loss)
{
	for (int i = 0; i < BURST && d->taken - d->delivered < FRAMES; i++) {
		struct frame *frame = &d->frames[d->taken % FRAMES];

		frame->length = read(d->from, frame->bytes, sizeof(frame->bytes));
		if (frame->length <= 0)
			return;
		frame->due_ms = due_ms;
		if (drand48() >= loss)
			d->taken++;
	}
}

/* Returns the milliseconds until the next frame is due, or a second if there is none. */
static int cable_deliver(struct direction *d, int64_t now_ms)
{
	for (int i = 0; i < BURST; i++, d->delivered++) {
		const struct frame *frame = &d->frames[d->delivered % FRAMES];

		if (d->delivered == d->taken)
			return 1000;
		if (frame->due_ms > now_ms)
			return (int)(frame->due_ms - now_ms);
		if (write(d->to, frame->bytes, (size_t)frame->length) < 0)
			warn("a frame is lost");
	}
	return 0;
}

int main(int argc, char **argv)
{
	static struct direction ways[2];
	struct pollfd ends[2];
	int wait_ms[2] = {0, 0};
	long delay_ms;
	double loss;

	if (argc != 6)
		errx(2, "usage: cable DEVICE NAMESPACE-FILE NAMESPACE-FILE DELAY-MS LOSS-PERCENT");
	delay_ms = strtol(argv[4], NULL, 10);
	loss = strtod(argv[5], NULL) / 100;
	srand48(getpid());
	for (int i = 0; i < 2; i++) {
		ways[i].from = ways[!i].to = cable_plug(argv[1], argv[2 + i]);
		ends[i] = (struct pollfd){.fd = ways[i].from, .events = POLLIN};
	}
	puts("ready");
	fflush(stdout);

	while (poll(ends, 2, wait_ms[wait_ms[1] < wait_ms[0]]) >= 0) {
		for (int i = 0; i < 2; i++) {
			if (ends[i].revents & POLLERR)
				errx(1, "the device is gone");
			if (ends[i].revents)
				cable_take(&ways[i], cable_now_ms() + delay_ms, loss);
			wait_ms[i] = cable_deliver(&ways[i], cable_now_ms());
		}
	}
	err(1, "poll");
}
