/* SPDX-License-Identifier: MIT */
/* See plain_ports.h. No port may be plain while the host's rules are unknown. */
#include "tcp/nat/plain_ports.h"

#include <string.h>

#include "base/cleanup.h"
#include "config/portless.h"
#include "host/ip_rules.h"
#include "host/iptables.h"
#include "rule/paths.h"

bool lb_nat_plain_ports_are_wanted(const struct lb_config *config)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (lb_rule_suits_tcp_nat(&config->rules[i]) &&
		    lb_config_has_portless(&config->rules[i]))
			return true;
	return false;
}

void lb_nat_plain_ports_follow(struct lb_nat *nat, struct lb_firewall *f, unsigned int questions,
			       struct lb_port_set *before)
{
	bool known = questions & LB_FIREWALL_PORTS && !lb_iptables_has_rules();
	struct lb_nat_terms *terms = lb_nat_terms(nat);
	struct lb_port_set ports;

	if (lb_firewall_is_outdated(f, known ? questions : questions & ~LB_FIREWALL_PORTS)) {
		if (known)
			memset(terms->plain, 0, sizeof(terms->plain));
		lb_firewall_read(f);
	}
	/* Masqueraded connections outlive their rule, so this is never taken back. */
	if (f->facts.ports.masquerades)
		__atomic_store_n(&terms->masquerades, 1, __ATOMIC_SEQ_CST);
	ports = f->facts.ports.special;
	known = known && !lb_ip_rules_add_ports(&ports);
	for (size_t i = 0; i < LB_ARRAY_SIZE(ports.words); i++)
		ports.words[i] = known ? ~ports.words[i] : 0;
	/* A lease may be from a port that is special now. Without plain ports, none is earned. */
	if (f->known && memcmp(before->words, ports.words, sizeof(ports.words)) != 0) {
		memset(terms->plain, 0, sizeof(terms->plain));
		lb_nat_void_leases(nat);
		*before = ports;
	}
	if (memcmp(terms->plain, ports.words, sizeof(terms->plain)) != 0)
		memcpy(terms->plain, ports.words, sizeof(terms->plain));
}
