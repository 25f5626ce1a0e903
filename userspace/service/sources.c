/* SPDX-License-Identifier: MIT */
/* See sources.h. An address is good when bind(2) takes it, as for listeners. */
#include "service/sources.h"

#include <errno.h>
#include <string.h>
#include <sys/socket.h>

#include "base/cleanup.h"
#include "base/log.h"
#include "config/shared.h"
#include "host/route.h"
#include "service/difference.h"

/* Tests whether bind(2) takes <addr>. Returns 0 or -errno. */
static int sources_bind(const struct lb_addr *addr)
{
	LB_AUTO_CLOSE int fd = socket(addr->sa.sa_family, SOCK_STREAM | SOCK_CLOEXEC, 0);

	return fd < 0 || bind(fd, &addr->sa, lb_addr_len(addr)) ? -errno : 0;
}

/* <backend>: the backend that has these addresses; NULL: the rule has them. */
static int sources_check_list(const char *rule, const char *backend, const struct lb_addr *all,
			      size_t count, bool floating)
{
	const char *of = backend ? ", backend " : "", *name = backend ? backend : "";
	char addr[LB_ADDR_STR_MAX];
	int err = 0;

	for (size_t i = 0; i < count; i++) {
		int one = sources_bind(&all[i]);

		if (floating && (!one || one == -EADDRNOTAVAIL))
			continue;
		lb_addr_format_host(&all[i], addr);
		if (one == -EADDRNOTAVAIL)
			lb_err("rule %s%s%s: source %s is no address of this host; for one that "
			       "comes later: net.%s.ip_nonlocal_bind=1",
			       rule, of, name, addr,
			       all[i].sa.sa_family == AF_INET ? "ipv4" : "ipv6");
		else if (one)
			lb_err("rule %s%s%s: source %s: %s", rule, of, name, addr, strerror(-one));
		else if (!lb_own_address_is_here(&all[i]))
			lb_warn("rule %s%s%s: source %s is no address of this host yet: "
				"connections leave from others until it is",
				rule, of, name, addr);
		err = err ? err : one;
	}
	return err;
}

int lb_sources_check(const struct lb_config *config)
{
	const bool floating = lb_config_has_heir(config);
	int err = 0;

	for (size_t i = 0; i < lb_config_all_count(config); i++) {
		const struct lb_rule_config *rule = lb_config_all_at(config, i);
		/* Source addresses that an SNI route inherits are checked once, with its rule. */
		int one = rule->of && lb_difference_is_same(rule, rule->of, "source")
				  ? 0
				  : sources_check_list(rule->name, NULL, rule->source,
						       rule->source_count, floating);

		err = err ? err : one;
		for (size_t j = 0; j < rule->backends_count && !rule->has_one_source; j++) {
			const struct lb_backend_config *b = &rule->backends[j];

			one = sources_check_list(rule->name, b->addr, b->source, b->source_count,
						 floating);
			err = err ? err : one;
		}
	}
	return err;
}
