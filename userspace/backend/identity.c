/* SPDX-License-Identifier: MIT */
/*
 * See identity.h. An address is hashed in its usual notation. A host name with a single address is
 * hashed by its name in lower case: its address may change, or differ between nodes.
 */
#include "backend/identity.h"

#include <ctype.h>
#include <string.h>

#include "backend/label.h"
#include "base/hash.h"
#include "base/server_addr.h"

/* A host name of 253 characters and a port fit. */
#define NAME_BYTES 260

static uint64_t identity_of_text(const char *text)
{
	return lb_hash(text, strlen(text));
}

void lb_identity_init(struct lb_backend *b, const struct lb_rule_config *rule)
{
	const char *written = b->config->addr;
	char text[NAME_BYTES + 1] = "";
	struct lb_addr numeric;

	if (b->has_siblings || !lb_server_addr_parse(written, &numeric)) {
		b->identity = identity_of_text(lb_addr_format(&b->addr, text));
		b->host_identity = identity_of_text(lb_addr_format_host(&b->addr, text));
	} else {
		for (size_t i = 0; i < NAME_BYTES && written[i]; i++)
			text[i] = (char)tolower((unsigned char)written[i]);
		b->identity = identity_of_text(text);
		b->host_identity = lb_hash(text, strcspn(text, ":"));
	}
	if (!lb_addr_port(&b->addr))
		b->identity = b->host_identity;
	lb_identity_follow(b, rule);
}

void lb_identity_follow(struct lb_backend *b, const struct lb_rule_config *rule)
{
	const char *name = b->has_siblings ? NULL : lb_backend_name(b);

	__atomic_store_n(&b->name_identity, name ? identity_of_text(name) : b->host_identity,
			 __ATOMIC_RELAXED);
	__atomic_store_n(&b->hash_by, rule->hash_by, __ATOMIC_RELAXED);
}
