/* SPDX-License-Identifier: MIT */
/* See ban_maps.h. */
#include "kernel/ban_maps.h"

#include <string.h>

#include <bpf/bpf.h>

#include <lb/hash.h>

static uint64_t ban_maps_scope_of(const char *rule)
{
	return rule ? lb_hash(rule, strlen(rule)) : LB_BAN_ALL_RULES;
}

static struct lb_ban_key ban_maps_key_of(const struct lb_prefix *prefix, const char *rule)
{
	struct lb_ban_key key = {.bits = LB_BAN_HEAD_BITS + prefix->bits,
				 .ipv6 = prefix->family == AF_INET6,
				 .scope = ban_maps_scope_of(rule)};

	if (key.ipv6) {
		memcpy(key.addr, &prefix->in6, sizeof(key.addr));
	} else {
		lb_ip_map(key.addr, prefix->in4.s_addr);
		key.bits += 128 - 32;
	}
	return key;
}

static int ban_maps_count(struct lb_ban_maps *m, const char *rule, int more)
{
	const uint32_t zero = 0;

	*(rule ? &m->counts.in_one_rule : &m->counts.in_all_rules) += (uint32_t)more;
	return bpf_map_update_elem(lb_object_fd(m->object, "lb_ban_counts"), &zero, &m->counts,
				   BPF_ANY);
}

int lb_ban_maps_name_rule(const struct lb_ban_maps *m, uint32_t index, const char *rule)
{
	const uint64_t scope = ban_maps_scope_of(rule);

	if (!m->object)
		return 0;
	return bpf_map_update_elem(lb_object_fd(m->object, "lb_ban_scopes"), &index, &scope,
				   BPF_ANY);
}

int lb_ban_maps_add(struct lb_ban_maps *m, const struct lb_prefix *prefix, const char *rule)
{
	const struct lb_ban_key key = ban_maps_key_of(prefix, rule);
	const uint8_t nothing = 0;

	if (!m->object)
		return 0;
	return bpf_map_update_elem(lb_object_fd(m->object, "lb_bans"), &key, &nothing, BPF_ANY)
		       ?: ban_maps_count(m, rule, 1);
}

void lb_ban_maps_remove(struct lb_ban_maps *m, const struct lb_prefix *prefix, const char *rule)
{
	const struct lb_ban_key key = ban_maps_key_of(prefix, rule);

	if (m->object && !bpf_map_delete_elem(lb_object_fd(m->object, "lb_bans"), &key))
		(void)ban_maps_count(m, rule, -1);
}
