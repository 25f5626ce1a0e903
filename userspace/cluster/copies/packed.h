/* SPDX-License-Identifier: MIT */
/* A struct lb_copy in memory without its unused bytes, which are most of it. */
#ifndef LB_COPIES_PACKED_H
#define LB_COPIES_PACKED_H

#include <stddef.h>
#include <string.h>

#include "flow/copy.h"

#define LB_COPY_HEAD_BYTES offsetof(struct lb_copy, bytes)

static inline size_t lb_copy_packed_size(const struct lb_copy *copy)
{
	return LB_COPY_HEAD_BYTES + copy->len;
}

static inline void lb_copy_pack(uint8_t *packed, const struct lb_copy *copy)
{
	memcpy(packed, copy, lb_copy_packed_size(copy));
}

static inline void lb_copy_unpack(struct lb_copy *ret, const uint8_t *packed)
{
	memcpy(ret, packed, LB_COPY_HEAD_BYTES);
	memcpy(ret->bytes, packed + LB_COPY_HEAD_BYTES, ret->len);
}

#endif
