/* SPDX-License-Identifier: MIT */
/*
 * Input: a byte that selects the family of the source, and then any bytes, as the copy of a UDP
 * flow from another node. What the reader accepts has numbers in bounds, and survives being written
 * and read again.
 */
#include <errno.h>
#include <netinet/in.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "udp/copy/record.h"

#define STAMP_AT 2

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define demand(cond) ((cond) ? (void)0 : complain(#cond))

static void complain(const char *what)
{
	fprintf(stderr, "broken promise: %s\n", what);
	abort();
}

static void is_sound(const struct lb_udp_record *r)
{
	demand(r->stamp && r->age_us <= LB_UDP_RECORD_US_MAX && r->first_answer_us <= r->age_us);
	for (unsigned int d = 0; d < 2; d++) {
		demand(r->key[d].own_port && !r->key[d].variant);
		demand(lb_ip_is_mapped(r->key[d].own) == lb_ip_is_mapped(r->key[d].peer));
		demand(r->leg[d].silent_us <= r->age_us);
		demand(r->leg[d].all.bytes <= LB_UDP_RECORD_COUNT_MAX);
		demand(r->leg[d].known.bytes <= r->leg[d].all.bytes);
	}
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	const struct lb_udp_key client = {{1}, {2}, 3, 4, 0};
	struct lb_copy copy = {.kind = LB_COPY_UDP, .key = lb_udp_record_key(&client)};
	struct lb_udp_record r, again;
	uint32_t stamp;
	int err;

	if (!size || size - 1 > LB_COPY_BYTES_MAX)
		return 0;
	lb_ip_map(copy.source, 5);
	copy.source[0] = data[0] & 1;
	copy.len = (uint16_t)(size - 1);
	memcpy(copy.bytes, data + 1, copy.len);
	memcpy(&stamp, copy.bytes + STAMP_AT, sizeof(stamp));
	copy.id = lb_udp_record_id(&client, ntohl(stamp));
	err = lb_udp_record_read(&copy, &r);
	demand(!err || err == -EPROTO);
	if (err)
		return 0;
	is_sound(&r);
	lb_udp_record_write(&r, &copy);
	demand(copy.len < size && !lb_udp_record_read(&copy, &again));
	demand(!memcmp(r.key, again.key, sizeof(r.key)) && r.age_us == again.age_us);
	demand(!memcmp(r.leg, again.leg, sizeof(r.leg)));
	return 0;
}
