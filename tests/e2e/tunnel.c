/* SPDX-License-Identifier: MIT */
/*
 * Joins two network namespaces as a VPN in userspace does, without encryption:
 *
 *   tunnel NAME NAMESPACE NAMESPACE
 *
 * Makes the tun device NAME in both namespaces, which are paths, and prints "ready". Then it copies
 * packets between the devices. They accept checksum and segmentation offloads.
 */
#include <err.h>
#include <fcntl.h>
#include <linux/if_tun.h>
#include <net/if.h>
#include <pthread.h>
#include <sched.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <unistd.h>

#define PACKET_MAX (66u * 1024u) /* the largest IP packet, with the header of the offloads */

struct direction {
	int from, to;
};

static int open_device(const char *name, const char *namespace)
{
	struct ifreq request = {.ifr_flags = IFF_TUN | IFF_NO_PI | IFF_VNET_HDR};
	int there = open(namespace, O_RDONLY), fd;

	if (there < 0 || setns(there, CLONE_NEWNET))
		err(1, "%s", namespace);
	close(there);
	snprintf(request.ifr_name, sizeof(request.ifr_name), "%s", name);
	fd = open("/dev/net/tun", O_RDWR);
	if (fd < 0 || ioctl(fd, TUNSETIFF, &request) ||
	    ioctl(fd, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4))
		err(1, "cannot make %s", name);
	return fd;
}

static void *copy(void *direction)
{
	const struct direction *d = direction;
	char packet[PACKET_MAX];

	/* A device that is still down refuses packets. They are lost, as on a cable. */
	for (ssize_t n; (n = read(d->from, packet, sizeof(packet))) > 0;)
		(void)!write(d->to, packet, (size_t)n);
	err(1, "cannot read a packet");
}

int main(int argc, char **argv)
{
	static struct direction there, back;
	pthread_t thread;

	if (argc != 4)
		errx(2, "usage: tunnel NAME NAMESPACE NAMESPACE");
	there.from = back.to = open_device(argv[1], argv[2]);
	there.to = back.from = open_device(argv[1], argv[3]);
	if (pthread_create(&thread, NULL, copy, &back))
		errx(1, "cannot start a thread");
	puts("ready");
	fflush(stdout);
	copy(&there);
}
