/* SPDX-License-Identifier: MIT */
/*
 * Parses the entries of access lists. The parser must never accept a text that it does not
 * understand completely: a misread entry could admit clients that should be refused.
 */
#include "config/prefix.h"

#include <arpa/inet.h>
#include <errno.h>
#include <stdio.h>
#include <string.h>

#include "config/units.h"

static const uint8_t mapped[12] = {[10] = 0xff, [11] = 0xff};

static void prefix_clear_host_bits(struct lb_prefix *p)
{
	size_t whole = p->bits / 8;

	if (p->bits % 8) {
		p->bytes[whole] &= (uint8_t)(0xff << (8 - p->bits % 8));
		whole++;
	}
	memset(p->bytes + whole, 0, sizeof(p->bytes) - whole);
}

/*
 * Turns an IPv4-mapped prefix into IPv4: ::ffff:10.0.0.0/104 names IPv4 clients, and their
 * addresses appear as IPv4 here.
 */
static void prefix_unmap(struct lb_prefix *p)
{
	if (p->family != AF_INET6 || p->bits < 96 || memcmp(p->bytes, mapped, sizeof(mapped)) != 0)
		return;
	p->family = AF_INET;
	p->bits -= 96;
	memmove(p->bytes, p->bytes + 12, 4);
	memset(p->bytes + 4, 0, 12);
}

/* Parses a prefix and keeps its host bits. 0 or -EINVAL. */
static int prefix_read_text(const char *text, struct lb_prefix *ret)
{
	struct lb_prefix p = {0};
	char host[INET6_ADDRSTRLEN];
	size_t length = strcspn(text, "/");
	uint64_t bits;

	if (length >= sizeof(host))
		return -EINVAL;
	memcpy(host, text, length);
	host[length] = '\0';
	if (inet_pton(AF_INET, host, &p.in4) == 1)
		p.family = AF_INET;
	else if (inet_pton(AF_INET6, host, &p.in6) == 1)
		p.family = AF_INET6;
	else
		return -EINVAL;

	bits = p.family == AF_INET ? 32 : 128;
	if (text[length] == '/') {
		uint64_t n;

		if (lb_units_parse_number(text + length + 1, &n) || n > bits)
			return -EINVAL;
		bits = n;
	}
	p.bits = (uint8_t)bits;
	prefix_unmap(&p);
	*ret = p;
	return 0;
}

int lb_prefix_parse(const char *text, struct lb_prefix *ret)
{
	struct lb_prefix p;

	if (prefix_read_text(text, &p))
		return -EINVAL;
	prefix_clear_host_bits(&p);
	*ret = p;
	return 0;
}

bool lb_prefix_has_host_bits(const char *text)
{
	struct lb_prefix p, cut;

	if (prefix_read_text(text, &p))
		return false;
	cut = p;
	prefix_clear_host_bits(&cut);
	return memcmp(cut.bytes, p.bytes, sizeof(p.bytes)) != 0;
}

int lb_prefix_parse_netmask(const char *text, struct lb_prefix *ret)
{
	const char *slash = strchr(text, '/');
	char plain[LB_PREFIX_STR_MAX];
	struct in_addr mask;
	uint32_t bits;

	if (!slash || inet_pton(AF_INET, slash + 1, &mask) != 1)
		return -EINVAL;
	bits = ntohl(mask.s_addr);
	/* All ones come first: one more than the zeros behind them is a power of two. */
	if (~bits & (~bits + 1))
		return -EINVAL;
	snprintf(plain, sizeof(plain), "%.*s/%d", (int)(slash - text), text,
		 __builtin_popcount(bits));
	return lb_prefix_parse(plain, ret);
}

const char *lb_prefix_format(const struct lb_prefix *p, char buf[LB_PREFIX_STR_MAX])
{
	char host[INET6_ADDRSTRLEN];

	inet_ntop(p->family, p->bytes, host, sizeof(host));
	snprintf(buf, LB_PREFIX_STR_MAX, "%s/%u", host, p->bits);
	return buf;
}

bool lb_prefix_contains(const struct lb_prefix *outer, const struct lb_prefix *inner)
{
	struct lb_prefix cut = *inner;

	if (outer->family != inner->family || outer->bits > inner->bits)
		return false;
	cut.bits = outer->bits;
	prefix_clear_host_bits(&cut);
	return memcmp(cut.bytes, outer->bytes, sizeof(cut.bytes)) == 0;
}

static struct lb_prefix prefix_of_one(struct lb_addr addr)
{
	lb_addr_unmap(&addr);
	if (addr.sa.sa_family == AF_INET6)
		return (struct lb_prefix){AF_INET6, 128, .in6 = addr.in6.sin6_addr};
	return (struct lb_prefix){AF_INET, 32, .in4 = addr.in4.sin_addr};
}

const struct lb_prefix *lb_prefix_find(const struct lb_prefix *list, size_t count,
				       const struct lb_addr *addr)
{
	const struct lb_prefix one = prefix_of_one(*addr), *longest = NULL;

	for (size_t i = 0; i < count; i++)
		if ((!longest || list[i].bits > longest->bits) &&
		    lb_prefix_contains(&list[i], &one))
			longest = &list[i];
	return longest;
}
