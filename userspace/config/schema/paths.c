/* SPDX-License-Identifier: MIT */
/* Finds the keys of a rule that some forwarding path does not honour. rule/paths.h has the rest. */
#include "config/schema/schema.h"

/* Of several reasons, the lowest rank is reported. After these two, lb/whys.def has the order. */
static unsigned int paths_rank(enum lb_why why)
{
	if (why == LB_WHY_TLS)
		return 0;
	return why == LB_WHY_LIMITED ? 1 : 2 + (unsigned int)why;
}

static void paths_note(const struct lb_schema_key *key, enum lb_why ret[LB_CARRIER_MAX_])
{
	for (unsigned int i = key->paths; i < LB_CARRIER_MAX_; i++)
		if (!ret[i] || paths_rank(key->why) < paths_rank(ret[i]))
			ret[i] = key->why;
}

void lb_schema_find_obstacles(const struct lb_schema_block *block, const void *base,
			      enum lb_why ret[LB_CARRIER_MAX_])
{
	for (size_t i = 0; i < block->count; i++) {
		const struct lb_schema_key *key = &block->keys[i];
		const void *field = (const char *)base + key->offset;
		bool is_mapping = key->block && !key->list;

		if (is_mapping && lb_schema_is_disabled(key->block, field))
			continue;
		if (key->why && !lb_schema_is_default(key, base))
			paths_note(key, ret);
		if (is_mapping)
			lb_schema_find_obstacles(key->block, field, ret);
		else if (key->block)
			for (size_t j = 0; j < lb_schema_list_count(key, base); j++)
				lb_schema_find_obstacles(key->block,
							 lb_schema_list_item(key, base, j), ret);
	}
}

bool lb_schema_gives_why(const struct lb_schema_block *block, enum lb_why why)
{
	for (size_t i = 0; i < block->count; i++) {
		const struct lb_schema_key *key = &block->keys[i];

		if (key->why == why || (key->block && lb_schema_gives_why(key->block, why)))
			return true;
	}
	return false;
}
