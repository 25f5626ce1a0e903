/* SPDX-License-Identifier: MIT */
/* See udp.h. */
#include "service/udp.h"

#include <string.h>

#include "base/log.h"
#include "udp/store.h"
#include "udp/udp.h"
#include "worker.h"

static bool udp_is_wanted(const struct lb_config *config)
{
	for (size_t i = 0; i < config->rules_count; i++)
		if (lb_config_is_udp(&config->rules[i]))
			return true;
	return false;
}

int lb_service_open_udp(struct lb_service *s, const struct lb_config *config)
{
	int err;

	if (s->udp_store || !udp_is_wanted(config))
		return 0;
	err = lb_udp_store_open(&s->udp_store, config->udp.max_flows);
	if (err)
		lb_err("udp.max_flows: no table for %u flows: %s", config->udp.max_flows,
		       strerror(-err));
	return err;
}

int lb_service_run_udp(struct lb_service *s)
{
	struct lb_flow_env *env = s->envs[lb_service_udp_worker(s)];
	struct lb_udp_opts opts = {
		.account = &env->account,
		.fds = &s->limits.fds,
		.port_min = s->config->udp.port_min,
		.port_max = s->config->udp.port_max,
	};
	int err;

	if (!s->udp_store || env->udp)
		return 0;
	opts.table = s->udp_store->table;
	err = lb_udp_new(&env->udp, &opts);
	if (err)
		lb_err("udp: %s", strerror(-err));
	return err;
}
