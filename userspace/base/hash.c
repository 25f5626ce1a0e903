/* SPDX-License-Identifier: MIT */
/* See hash.h. */
#include "base/hash.h"

uint32_t lb_hash_name(const char *name)
{
	uint32_t h = 2166136261u;

	for (; *name; name++)
		h = (h ^ (uint8_t)*name) * 16777619u;
	return h;
}
