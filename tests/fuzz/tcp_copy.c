/* SPDX-License-Identifier: MIT */
/*
 * Input: the key and the source of a copy of a TCP entry, and then its bytes. What the decoder
 * accepts is fit for the table, and survives another encoding unchanged.
 */
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include "tcp/table/copy_format.h"

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

#define demand(cond) ((cond) ? (void)0 : complain(#cond))

static void complain(const char *what)
{
	fprintf(stderr, "broken promise: %s\n", what);
	abort();
}

static void is_sound(const struct lb_tcp_copy *c)
{
	const uint32_t of_this_host = LB_GRAFT_HOP_MASK | LB_GRAFT_RST | LB_GRAFT_GONE;

	demand(!c->g.stage && !c->g.owner && !c->g.end_reason);
	demand(strnlen(c->sni, sizeof(c->sni)) < sizeof(c->sni));
	demand(c->failed.count <= LB_FAILED_TRIES_MAX);
	demand(!(c->g.leg[1].flags & (LB_GRAFT_TRANSPARENT | LB_GRAFT_UNHOOKED)));
	for (unsigned int i = 0; i < 2; i++)
		demand(!c->g.leg[i].ifindex && !(c->g.leg[i].flags & of_this_host));
	for (uint32_t i = 0; i < c->failed.count; i++)
		demand(c->failed.all[i].failure < LB_TRY_FAILURES_MAX_);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
	struct lb_copy copy = {.id = 1, .kind = LB_COPY_TCP}, again = copy;
	const size_t head = sizeof(copy.key) + sizeof(copy.source);
	struct lb_tcp_copy c, same;
	int err;

	if (size < head || size > head + sizeof(copy.bytes))
		return 0;
	memcpy(&copy.key, data, sizeof(copy.key));
	memcpy(copy.source, data + sizeof(copy.key), sizeof(copy.source));
	copy.len = (uint16_t)(size - head);
	memcpy(copy.bytes, data + head, copy.len);
	err = lb_tcp_copy_decode(&copy, &c);
	demand(!err || err == -EPROTO);
	if (err)
		return 0;
	is_sound(&c);
	lb_tcp_copy_encode(&c, &again);
	demand(again.len <= copy.len && !memcmp(&again.key, &copy.key, sizeof(copy.key)));
	demand(!lb_tcp_copy_decode(&again, &same));
	demand(!memcmp(&c.g, &same.g, sizeof(c.g)) && !strcmp(c.sni, same.sni));
	demand(c.failed.count + c.failed.more == same.failed.count + same.failed.more);
	return 0;
}
