/* SPDX-License-Identifier: MIT */
/* See plain_ports.h. No port may be plain while the host's rules are unknown. */
#include "tcp/nat/plain_ports.h"

#include <string.h>

#include "base/cleanup.h"
#include "config/portless.h"
#include "host/ip_rules.h"
#include "host/nftables.h"
#include "rule/paths.h"

void lb_nat_plain_ports_configure(struct lb_nat_plain_ports *p, const struct lb_config *config)
{
	p->wanted = false;
	for (size_t i = 0; i < config->rules_count && !p->wanted; i++)
		p->wanted = lb_rule_suits_tcp_nat(&config->rules[i]) &&
			    lb_config_has_portless(&config->rules[i]);
}

/* Returns false if the special ports are unknown. */
static bool plain_find_special(struct lb_nat_plain_ports *p, struct lb_nat_terms *terms,
			       struct lb_port_set *ret)
{
	uint32_t generation;

	if (!p->wanted || lb_port_rules_have_legacy() || lb_nftables_generation(&generation))
		return false;
	if (!p->known || generation != p->generation) {
		memset(terms->plain, 0, sizeof(terms->plain));
		p->known = !lb_port_rules_read(&p->rules);
		p->generation = generation;
	}
	/* Masqueraded connections outlive their rule, so this is never taken back. */
	if (p->rules.masquerades)
		__atomic_store_n(&terms->masquerades, 1, __ATOMIC_SEQ_CST);
	*ret = p->rules.special;
	return p->known && !lb_ip_rules_add_ports(ret);
}

void lb_nat_plain_ports_follow(struct lb_nat_plain_ports *p, struct lb_nat *nat)
{
	struct lb_nat_terms *terms = lb_nat_terms(nat);
	struct lb_port_set ports = {};
	bool known = plain_find_special(p, terms, &ports);

	for (size_t i = 0; i < LB_ARRAY_SIZE(ports.words); i++)
		ports.words[i] = known ? ~ports.words[i] : 0;
	if (!memcmp(terms->plain, ports.words, sizeof(terms->plain)))
		return;
	/* A lease may be from a port that is special now. Without plain ports, none is earned. */
	memset(terms->plain, 0, sizeof(terms->plain));
	lb_nat_void_leases(nat);
	memcpy(terms->plain, ports.words, sizeof(terms->plain));
}
