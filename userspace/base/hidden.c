/* SPDX-License-Identifier: MIT */
/*
 * See hidden.h. The label is kept in the two timestamps of the socket's inode. They travel with
 * each copy of the descriptor, also through systemd, and the network stack never looks at them.
 * Every socket option that is wide enough has an effect, which accepted connections would inherit.
 */
#include "base/hidden.h"

#include <errno.h>
#include <string.h>
#include <sys/random.h>
#include <sys/stat.h>

#include "base/cleanup.h"

/* Even with all listeners open, fewer than one of 10,000 IPv4 addresses is taken. */
#define TRIES    8
#define TAG_BITS 13

/*
 * Each timestamp holds nine bytes: seven in tv_sec, whose extreme values the kernel would change
 * (timestamp_truncate), and two in tv_nsec. The rest of tv_nsec is a tag with bits of the inode's
 * number, because a new socket may have the timestamps of a closed one (sock_alloc sets none).
 */
union label {
	struct {
		uint8_t addr[16];
		uint16_t port;
	};
	uint8_t halves[2][9];
};

static long hidden_tag(const struct stat *st, int half)
{
	return (long)(~st->st_ino >> half * TAG_BITS & ((1u << TAG_BITS) - 1));
}

static struct timespec hidden_pack(const uint8_t half[9], long tag)
{
	struct timespec t = {.tv_nsec = tag << 16 | half[7] << 8 | half[8]};

	for (int i = 0; i < 7; i++)
		t.tv_sec = t.tv_sec << 8 | half[i];
	return t;
}

/* Returns the tag. */
static long hidden_unpack(struct timespec t, uint8_t half[9])
{
	for (int i = 0; i < 7; i++)
		half[i] = (uint8_t)(t.tv_sec >> 8 * (6 - i));
	half[7] = (uint8_t)(t.tv_nsec >> 8);
	half[8] = (uint8_t)t.tv_nsec;
	return t.tv_nsec >> 16;
}

static bool hidden_is_address(const struct lb_addr *a)
{
	if (a->sa.sa_family == AF_INET)
		return IN_BADCLASS(ntohl(a->in4.sin_addr.s_addr));
	return a->sa.sa_family == AF_INET6 &&
	       !memcmp(&a->in6.sin6_addr, (const uint8_t[8]){0x01}, 8);
}

/* Draws an address of 240.0.0.0/4 (RFC 1112, 4) or of 100::/64 (RFC 6666). */
static int hidden_draw(int family, uint16_t port, struct lb_addr *ret)
{
	uint8_t bytes[16] = {0x01};

	if (getrandom(bytes + 8, 8, GRND_INSECURE) != 8)
		return -EIO;
	if (family == AF_INET) {
		memcpy(bytes, (const uint8_t[12]){[10] = 0xff, 0xff}, 12);
		bytes[12] |= 0xf0;
		bytes[15] &= 0xfe; /* 255.255.255.255 is the broadcast address */
	}
	lb_addr_from_bytes(ret, bytes, port);
	return 0;
}

bool lb_hidden_is_address(const struct lb_addr *addr)
{
	if (addr->sa.sa_family == AF_INET)
		return IN_BADCLASS(ntohl(addr->in4.sin_addr.s_addr));
	return !memcmp(&addr->in6.sin6_addr, (const uint8_t[8]){0x01}, 8);
}

int lb_hidden_find(int type, int family, uint16_t port, struct lb_addr *ret)
{
	LB_AUTO_CLOSE int probe = socket(family, type | SOCK_CLOEXEC, 0);
	int err = -EADDRINUSE;
	struct lb_addr at;

	if (probe < 0 || setsockopt(probe, IPPROTO_IP, IP_FREEBIND, &(int){1}, sizeof(int)))
		return -errno;
	for (int i = 0; i < TRIES && err == -EADDRINUSE; i++) {
		err = hidden_draw(family, port, &at);
		if (!err && bind(probe, &at.sa, lb_addr_len(&at)))
			err = -errno;
	}
	if (!err)
		*ret = at;
	return err;
}

int lb_hidden_label(int fd, const struct lb_addr *addr)
{
	union label label = {.port = lb_addr_port(addr)};
	struct timespec times[2];
	struct stat st;

	if (fstat(fd, &st))
		return -errno;
	lb_addr_to_bytes(addr, label.addr);
	for (int i = 0; i < 2; i++)
		times[i] = hidden_pack(label.halves[i], hidden_tag(&st, i));
	return futimens(fd, times) ? -errno : 0;
}

uint16_t lb_hidden_port(int fd, struct lb_addr *ret)
{
	struct lb_addr at = {0};
	socklen_t len = sizeof(at);
	union label label;
	struct stat st;

	if (getsockname(fd, &at.sa, &len) || !hidden_is_address(&at) || fstat(fd, &st) ||
	    hidden_unpack(st.st_atim, label.halves[0]) != hidden_tag(&st, 0) ||
	    hidden_unpack(st.st_mtim, label.halves[1]) != hidden_tag(&st, 1))
		return 0;
	if (ret)
		lb_addr_from_bytes(ret, label.addr, label.port);
	return lb_addr_port(&at);
}
